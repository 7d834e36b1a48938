//! Who or what has cancelled a run. Tekton's conditions only say that a run was cancelled.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RunId;

/// Maximum length in bytes of the reason for cancelling a run.
pub const MAX_MESSAGE_BYTES: usize = 4096;
/// Maximum length in bytes of the name of the user who has cancelled a run.
const MAX_NAME_BYTES: usize = 256;

/// The kind of event that has cancelled a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CancelCause {
    /// A client has requested it, such as `tenon runs cancel`, kubectl, the web page, or `tenon run`
    /// after Ctrl-C.
    #[default]
    Request,
    /// The run was deleted while it was in progress.
    Deletion,
    /// A newer run of the same branch or pull request has replaced it.
    NewerRun,
    /// Its pull request was closed or merged.
    PullRequestClosed,
    /// Someone has commented `/cancel`.
    Comment,
    /// The merge queue has discarded its group.
    MergeQueue,
    /// Another run of its concurrency group has replaced it.
    ConcurrencyGroup,
    /// The next run of its schedule has replaced it.
    Schedule,
    /// The task of `origin.parentRun` that started it was stopped.
    ParentRun,
    /// One of its tasks was cancelled.
    Task,
    /// It was submitted with a `spec.status` that cancels it.
    Submission,
    /// It was cancelled on the Kubernetes cluster to which it was delegated.
    Kubernetes,
}

impl CancelCause {
    /// Returns the name of the cause in JSON.
    pub fn as_str(self) -> &'static str {
        self.name_and_explanation().0
    }

    /// Returns the cause with this name in JSON, if there is one.
    pub fn from_name(name: &str) -> Option<CancelCause> {
        serde_json::from_value(name.into()).ok()
    }

    /// Returns a text for people that names no user and no other run.
    pub fn explanation(self) -> &'static str {
        self.name_and_explanation().1
    }

    fn name_and_explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::Request => ("request", "cancelled on request"),
            Self::Deletion => ("deletion", "the run was deleted"),
            Self::NewerRun => ("newer-run", "replaced by a newer run"),
            Self::PullRequestClosed => ("pull-request-closed", "the pull request was closed"),
            Self::Comment => ("comment", "a user commented /cancel"),
            Self::MergeQueue => ("merge-queue", "the merge queue has discarded this group"),
            Self::ConcurrencyGroup => {
                ("concurrency-group", "replaced by a run of the same concurrency group")
            }
            Self::Schedule => ("schedule", "the next scheduled run is due"),
            Self::ParentRun => ("parent-run", "cancelled together with its parent run"),
            Self::Task => ("task", "one of its tasks was cancelled"),
            Self::Submission => {
                ("submission", "it was submitted with a spec.status that cancels it")
            }
            Self::Kubernetes => ("kubernetes", "cancelled on the Kubernetes cluster"),
        }
    }
}

/// Who or what cancels a run. Unlike the message of a cancellation, clients cannot choose it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canceller {
    /// The kind of event that cancels the run.
    pub cause: CancelCause,
    /// See [`Cancellation::by`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// See [`Cancellation::replaced_by`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<RunId>,
}

impl Canceller {
    /// Describes a cancellation by a user. `name` is empty if the user is unknown.
    pub fn user(cause: CancelCause, name: &str) -> Canceller {
        Canceller { by: shortened(name, MAX_NAME_BYTES), ..cause.into() }
    }

    /// Returns whether this is an anonymous request, which stored commands omit.
    pub fn is_default(&self) -> bool {
        *self == Canceller::default()
    }
}

impl From<CancelCause> for Canceller {
    fn from(cause: CancelCause) -> Canceller {
        Canceller { cause, by: None, replaced_by: None }
    }
}

/// Who or what has cancelled a run, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cancellation {
    /// The kind of event that has cancelled the run.
    pub cause: CancelCause,
    /// The name of the person or token, or the login name on the Git server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// A text for people, such as that of `tenon runs cancel --message`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The run that has replaced this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<RunId>,
}

impl Cancellation {
    /// Combines the canceller with its message, which may be empty.
    pub fn new(canceller: Canceller, message: &str) -> Cancellation {
        let Canceller { cause, by, replaced_by } = canceller;
        Cancellation { cause, by, message: shortened(message, MAX_MESSAGE_BYTES), replaced_by }
    }

    /// Returns the message, or else the explanation of the cause.
    pub fn reason(&self) -> &str {
        self.message.as_deref().unwrap_or(self.cause.explanation())
    }
}

impl fmt::Display for Cancellation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.reason())?;
        if let Some(name) = &self.by {
            write!(f, " (by {name})")?;
        }
        self.replaced_by.map_or(Ok(()), |run| write!(f, " (see run {run})"))
    }
}

/// Returns the beginning of a text, or `None` if the text is empty.
fn shortened(text: &str, max_bytes: usize) -> Option<String> {
    crate::event_buffer::non_empty(&text[..text.floor_char_boundary(max_bytes)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_the_same_name_in_events_and_in_the_api() {
        let schema = crate::event_schema::event_schema();
        let names = &schema["properties"]["cancellation"]["properties"]["cause"]["enum"];
        for name in names.as_array().unwrap().iter().map(|name| name.as_str().unwrap()) {
            assert_eq!(CancelCause::from_name(name).map(CancelCause::as_str), Some(name));
        }
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let long = "€".repeat(MAX_MESSAGE_BYTES);
        let cut = Cancellation::new(Canceller::user(CancelCause::Comment, &long), &long);
        assert_eq!((cut.by.unwrap().len(), cut.message.unwrap().len()), (255, 4095));
    }
}
