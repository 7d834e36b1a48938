//! Ends an attempt whose steps have succeeded, but whose artifacts or workspaces were not saved.

use super::blame::Cause;
use super::{TaskRunOutcome, TaskRunOutcomeKind, TaskRunState};
use crate::artifacts::SavedArtifact;
use crate::codes;
use crate::report::{MAX_MESSAGE_BYTES, truncate};
use crate::work::StopReason;

pub(super) const ARTIFACT_REASON: &str = "ArtifactNotSaved";
const WORKSPACE_REASON: &str = "WorkspaceNotSaved";
/// The beginning of the problem that agents of all releases report for an artifact without files.
/// The agent itself fails the attempt if such an artifact is required.
const NO_MATCH_PREFIX: &str = "no file matches ";

impl TaskRunOutcome {
    /// Returns whether the attempt has only failed because its files were not saved.
    pub(super) fn is_about_unsaved_files(&self) -> bool {
        [ARTIFACT_REASON, WORKSPACE_REASON].contains(&self.reason.as_str())
    }
}

impl TaskRunState {
    /// Records the first artifact that could not be saved, for the outcome of the attempt.
    pub(super) fn record_unsaved_artifact(&mut self, all: &[SavedArtifact]) {
        if self.attempt.unsaved_artifact.is_some() {
            return;
        }
        let mut unsaved = all.iter().filter(|artifact| artifact.snapshot.is_none());
        self.attempt.unsaved_artifact = unsaved.find_map(|artifact| {
            let problem =
                artifact.problem.as_ref().filter(|it| !it.starts_with(NO_MATCH_PREFIX))?;
            Some(describe("artifact", &artifact.name, problem))
        });
    }

    /// Turns a success into a failure if files of the attempt were not saved.
    pub(super) fn require_saved_files(&self, verdict: TaskRunOutcome) -> TaskRunOutcome {
        if verdict.kind != TaskRunOutcomeKind::Succeeded {
            return verdict;
        }
        let mut unsaved = self.attempt.workspaces.iter().filter(|used| used.saved.is_none());
        let workspace = unsaved
            .find_map(|used| Some(describe("workspace", &used.claim, used.message.as_ref()?)));
        let (reason, cause, code) = match (workspace, self.attempt.unsaved_artifact.clone()) {
            (Some(cause), _) => (WORKSPACE_REASON, cause, codes::CLAIM_NOT_SAVED),
            (None, Some(cause)) => (ARTIFACT_REASON, cause, codes::ARTIFACTS_NOT_SAVED),
            (None, None) => return verdict,
        };
        let is_cancelled = self.attempt.stopping == Some(StopReason::Cancelled);
        if is_cancelled {
            return self.stopped_verdict(StopReason::Cancelled);
        }
        let message = format!(
            "{cause}; the steps have succeeded, so fix this problem and repeat the task with \
             `tenon runs rerun` [{code}]"
        );
        Cause::UnsavedFiles(&cause).outcome(reason, message)
    }
}

fn describe(kind: &str, name: &str, problem: &str) -> String {
    let mut cause = format!("{kind} {name} was not saved: {problem}");
    truncate(&mut cause, MAX_MESSAGE_BYTES);
    cause
}
