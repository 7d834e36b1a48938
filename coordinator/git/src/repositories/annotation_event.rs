//! Converts a Git event to the form against which the annotations of PipelineRuns are matched.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_forge::{CommentCommand, Delivery, Event, EventKind, Repository};
use tenon_intake::as_code::{ChangedFiles, TriggerEvent, TriggerKind, WebhookPayload};
use tenon_service::StepError;
use tenon_tekton::load::Source;

use super::checkout::Checkout;
use super::comment_text::event_params;

/// A Git event with the data that annotations and placeholders can use.
/// The payload and the changed files remain text until they reach a parser process.
#[derive(Serialize, Deserialize)]
pub struct AnnotationEvent {
    pub event: Event,
    params: BTreeMap<String, String>,
    /// The headers and the body of the webhook request.
    payload: Option<String>,
    /// The result of [`Checkout::find_changed_files`].
    changed_files: String,
}

impl AnnotationEvent {
    /// Creates an event without a webhook payload and without changed files.
    pub fn new(repository: &Repository, event: &Event) -> AnnotationEvent {
        let params = event_params(repository, event);
        AnnotationEvent {
            event: event.clone(),
            params,
            payload: None,
            changed_files: String::new(),
        }
    }

    /// Creates an event with the webhook payload and, if `sources` need them, the changed files.
    pub async fn complete(
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        sources: &[Source],
        checkout: &Checkout,
    ) -> Result<AnnotationEvent, StepError> {
        let mut complete = AnnotationEvent::new(repository, event);
        complete.payload = delivery.payload.as_deref().map(str::to_owned);
        let words = ["on-path-change", "pathChanged", "files."];
        if sources.iter().any(|source| words.iter().any(|word| source.text.contains(word))) {
            complete.changed_files = checkout.find_changed_files(event).await?;
        }
        Ok(complete)
    }

    pub fn decode(&self) -> TriggerEvent {
        let event = &self.event;
        let kind = match event.kind {
            EventKind::Push => TriggerKind::Push,
            _ => TriggerKind::PullRequest,
        };
        let is_comment =
            event.kind == EventKind::Comment && CommentCommand::parse(&event.comment).is_none();
        TriggerEvent {
            event_type: event.event_type.clone(),
            source_branch: event.source_branch.clone(),
            title: event.title.clone(),
            target_url: event.target_url.clone(),
            source_url: event.source_url.clone(),
            labels: event.labels.clone(),
            payload: self.payload.as_deref().and_then(|text| WebhookPayload::parse(text).ok()),
            params: self.params.clone(),
            comment: is_comment.then(|| event.comment.clone()),
            files: ChangedFiles::of_diff(&self.changed_files).into(),
            ..TriggerEvent::new(kind, &event.target_branch)
        }
    }
}
