//! The details of an attempt that only its events show, such as its time in the queue. They are only
//! recorded for runs with a context (see [`crate::run_context`]).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::TaskRunState;
use crate::Time;
use crate::artifacts::SavedArtifact;
use crate::event::{ArtifactUpload, Event, Kind};
use crate::run_context::{limit_size, non_empty_map};
use crate::usage::ResourceUsage;

/// The details of an attempt on its current agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PlacementDetails {
    /// The time at which the attempt began to wait for an agent or for an identical cached task.
    waiting_since: Time,
    /// The time at which the attempt was assigned to its agent.
    placed: Option<Time>,
    agent_labels: BTreeMap<String, String>,
    /// Whether `agent_labels` is incomplete.
    is_truncated: bool,
    /// The sum over all sidecars that have ended.
    sidecar_usage: ResourceUsage,
    artifact_upload: Option<ArtifactUpload>,
    #[serde(skip_serializing_if = "Option::is_none")]
    claim_wait_ms: Option<i64>,
}

impl TaskRunState {
    /// Starts to measure the time until the attempt gets its next agent.
    pub(crate) fn begin_waiting(&mut self, now: Time) {
        let details = PlacementDetails { waiting_since: now, ..PlacementDetails::default() };
        self.attempt.details = Some(Box::new(details));
    }

    /// Forgets the attempt's agent, so that its time there counts as time in the queue.
    pub(super) fn continue_waiting(&mut self) {
        if let Some(since) = self.attempt.details.as_ref().map(|details| details.waiting_since) {
            self.begin_waiting(since);
        }
    }

    /// Records that the attempt was assigned to an agent with these labels.
    pub(crate) fn end_waiting(
        &mut self,
        now: Time,
        agent_labels: &BTreeMap<String, String>,
        claim_wait_ms: Option<i64>,
    ) {
        if let Some(details) = &mut self.attempt.details {
            details.placed = Some(now);
            details.claim_wait_ms = claim_wait_ms;
            details.agent_labels = limit_size(agent_labels, String::len, &mut details.is_truncated);
        }
    }

    /// Adds the usage of a sidecar to the total, and returns the value for its `sidecar-end` event.
    pub(super) fn record_sidecar_usage(&mut self, usage: ResourceUsage) -> Option<ResourceUsage> {
        let details = self.attempt.details.as_mut()?;
        details.sidecar_usage = details.sidecar_usage.plus(usage);
        usage.known()
    }

    /// Records the upload of the artifacts, which has ended at `end` by the agent's clock.
    pub(super) fn record_upload(&mut self, end: Time, duration_ms: i64, saved: &[SavedArtifact]) {
        let start = self.attempt.agent_start.unwrap_or(end);
        let Some(details) = &mut self.attempt.details else { return };
        let saved = saved.iter().filter(|artifact| artifact.snapshot.is_some());
        details.artifact_upload = Some(ArtifactUpload {
            after_ms: (end.0 - duration_ms - start.0).max(0),
            duration_ms,
            files: saved.clone().map(|artifact| artifact.files).fold(0, u64::saturating_add),
            bytes: saved.map(|artifact| artifact.bytes).fold(0, u64::saturating_add),
        });
    }

    /// Adds the position of the task in its Pipeline and the details of the attempt to a `task-*`
    /// event. `now` is the coordinator's time.
    pub(super) fn add_details(&self, event: &mut Event, now: Time) {
        if let Some(position) = &self.position {
            position.add_to(event);
        }
        let Some(details) = &self.attempt.details else { return };
        event.truncated = details.is_truncated;
        let selector = &self.attempt.requirements.node_selector;
        let requested = limit_size(selector, String::len, &mut event.truncated);
        event.requested_labels = (!requested.is_empty()).then_some(requested);
        event.agent_labels = non_empty_map(&details.agent_labels);
        if event.kind != Kind::TaskQueued {
            let waited = details.placed.unwrap_or(now).0 - details.waiting_since.0;
            event.queued_ms = Some(if self.has_tekton_times() { 0 } else { waited.max(0) });
        }
        if event.kind == Kind::TaskStart {
            event.claim_wait_ms = details.claim_wait_ms;
        }
        if matches!(event.kind, Kind::TaskRetry | Kind::TaskEnd) {
            event.sidecar_usage = details.sidecar_usage.known().map(Box::new);
            event.artifact_upload = details.artifact_upload.clone().map(Box::new);
        }
    }
}
