//! The progress of the delivery to a sink. It is replicated, so that a new leader can continue
//! there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

/// The maximum number of broken pipelines tracked for each chat. Beyond this limit, one is
/// forgotten and its recovery is not announced.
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
    /// The pipelines that were reported to a chat as broken: those of main branches, followed by the
    /// others. Each part begins with the oldest. Empty for other sinks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken: Vec<String>,
    /// The number of main-branch pipelines, which come first in the list `broken`. It is 0 if an
    /// older release has stored this record.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub broken_on_main: usize,
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// A change of a pipeline's state that a chat message announces: it is broken, or it works again.
#[derive(Clone, Debug)]
pub(crate) struct PipelineChange {
    /// The text of the pipeline's key, which begins with `NAMESPACE/`, or `schedule NAMESPACE/NAME`.
    pub pipeline: String,
    pub is_main_branch: bool,
    pub is_broken: bool,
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

    /// Records a pipeline as broken or fixed. Other pipelines never displace those of main branches.
    pub(crate) fn record(&mut self, change: PipelineChange) {
        let mut others = self.broken.split_off(self.broken_on_main.min(self.broken.len()));
        let main = &mut self.broken;
        main.retain(|known| *known != change.pipeline);
        others.retain(|known| *known != change.pipeline);
        match (change.is_broken, change.is_main_branch) {
            (true, true) => main.push(change.pipeline),
            (true, false) => others.push(change.pipeline),
            (false, _) => {}
        }
        if main.len() + others.len() > MAX_BROKEN_PIPELINES {
            forget_one(if others.is_empty() { &mut *main } else { &mut others });
        }
        self.broken_on_main = main.len();
        main.append(&mut others);
    }
}

/// Finds the namespace with the most pipelines in the list, and removes its oldest one.
fn forget_one(pipelines: &mut Vec<String>) {
    let namespaces = || pipelines.iter().map(|pipeline| pipeline.split('/').next());
    let mut counts = BTreeMap::new();
    for namespace in namespaces() {
        *counts.entry(namespace).or_insert(0_usize) += 1;
    }
    let most = counts.values().max();
    let oldest = namespaces().position(|namespace| counts.get(&namespace) == most);
    if let Some(oldest) = oldest {
        pipelines.remove(oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_broken_pipelines_displaces_its_own() {
        for is_main_branch in [false, true] {
            let mut progress = Progress::default();
            let many = (0..MAX_BROKEN_PIPELINES).map(|number| format!("noisy/{number}"));
            for pipeline in std::iter::once("web/build".to_owned()).chain(many) {
                progress.record(PipelineChange { pipeline, is_main_branch, is_broken: true });
            }
            assert_eq!(progress.broken.len(), MAX_BROKEN_PIPELINES);
            assert_eq!(progress.broken[..2], ["web/build", "noisy/1"]);
        }
    }
}
