//! The progress of the delivery to a sink. It is replicated, so that a new leader can continue
//! there.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

/// The maximum number of broken pipelines tracked for each chat. Beyond this limit, the oldest are
/// forgotten and their recovery is not announced.
const MAX_BROKEN_PIPELINES: usize = 1000;

/// Whether a sink accepts messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Health {
    /// The sink accepted the last message, or no message has been sent yet.
    #[default]
    Working,
    /// The sink did not accept the last message.
    Failing {
        /// The time of the first failure.
        since: Time,
        /// The reason for the last failure.
        why: String,
    },
    /// The sink has asked to stop receiving messages by responding with HTTP 410.
    Off {
        /// The time when the sink ended the delivery.
        since: Time,
        /// A description of the sink's last response.
        why: String,
    },
}

/// The progress of the delivery to a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The index of the first record in the event log that is not completely sent.
    pub next: u64,
    /// Whether the sink accepts messages.
    #[serde(default)]
    pub health: Health,
    /// The last time when the sink accepted a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<Time>,
    /// The number of event log records that were deleted before they could be sent to the sink.
    #[serde(default)]
    pub lost: u64,
    /// The number of events that were skipped, because the sink always rejected them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub rejected: u64,
    /// The pipelines that were reported to a chat as broken, the oldest first. Empty for other
    /// sinks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken: Vec<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A sink's delivery progress, tagged with the version of the sink configuration that it belongs
/// to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SinkState {
    /// The version of the sink's configuration. Progress for an older version is ignored.
    pub version: u64,
    /// The progress of the delivery.
    pub progress: Progress,
}

impl Progress {
    /// Creates the initial progress for a sink whose delivery starts at the event log index `next`.
    pub fn from(next: u64) -> Progress {
        Progress { next, ..Progress::default() }
    }

    /// Records a pipeline as broken or fixed.
    pub(crate) fn set_broken(&mut self, pipeline: String, is_broken: bool) {
        self.broken.retain(|known| *known != pipeline);
        if is_broken {
            if self.broken.len() >= MAX_BROKEN_PIPELINES {
                self.broken.remove(0);
            }
            self.broken.push(pipeline);
        }
    }
}
