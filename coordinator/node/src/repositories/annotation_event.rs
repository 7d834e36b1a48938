//! Converts a Git event to the form against which the annotations of PipelineRuns are matched.

use tenon_forge::{CommentCommand, Delivery, Event, EventKind, Repository};
use tenon_intake::as_code::{self, WebhookPayload};
use tenon_tekton::load::Source;

use super::StepError;
use super::checkout::Checkout;
use super::comment_text::event_params;

/// Converts a Git event to the form used for matching PipelineRun annotations.
pub(super) fn to_annotation_event(
    repository: &Repository,
    event: &Event,
    payload: Option<WebhookPayload>,
) -> as_code::TriggerEvent {
    let kind = match event.kind {
        EventKind::Push => as_code::TriggerKind::Push,
        _ => as_code::TriggerKind::PullRequest,
    };
    as_code::TriggerEvent {
        event_type: event.event_type.clone(),
        source_branch: event.source_branch.clone(),
        title: event.title.clone(),
        target_url: event.target_url.clone(),
        source_url: event.source_url.clone(),
        labels: event.labels.clone(),
        payload,
        params: event_params(repository, event),
        ..as_code::TriggerEvent::new(kind, &event.target_branch)
    }
}

/// Like [`to_annotation_event`], but adds the webhook payload, the text of the comment and, if any
/// annotation needs them, the changed files.
pub(super) async fn to_complete_annotation_event(
    repository: &Repository,
    delivery: &Delivery,
    event: &Event,
    sources: &[Source],
    checkout: &Checkout,
) -> Result<as_code::TriggerEvent, StepError> {
    let payload = delivery.payload.as_deref().and_then(|text| WebhookPayload::parse(text).ok());
    let mut annotation_event = to_annotation_event(repository, event, payload);
    let is_comment =
        event.kind == EventKind::Comment && CommentCommand::parse(&event.comment).is_none();
    annotation_event.comment = is_comment.then(|| event.comment.clone());
    let words = ["on-path-change", "pathChanged", "files."];
    if sources.iter().any(|source| words.iter().any(|word| source.text.contains(word))) {
        annotation_event.files = checkout.find_changed_files(event).await?.into();
    }
    Ok(annotation_event)
}
