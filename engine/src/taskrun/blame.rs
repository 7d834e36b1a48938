//! Decides whose fault it is that an attempt has not succeeded.
//!
//! The status `failed` means that the user's code or pipeline is at fault. A fault of the machine
//! moves the attempt to another agent, or ends it as `infrafailed`.

use super::{TaskRunOutcome, TaskRunOutcomeKind};
use crate::codes::{INFRA_NO_AGENT, INFRA_NO_STORE, INFRA_WORKSPACE_NOT_RESET};

/// The codes of the problems with saving that the files themselves have. All other codes of the
/// chunk store describe the store, the network or the agent's disk.
const PROBLEMS_OF_FILES: [&str; 2] = ["too-large", "too-deep"];

/// Tekton's reasons for [`Cause::UnreachableServer`] and [`Cause::Wait`], and the reason of an
/// interrupted attempt that cannot start again.
const OWN_ENDS: [&str; 3] = ["StepFailed", "TaskRunTimeout", INFRA_WORKSPACE_NOT_RESET];

/// The reason why an attempt has not succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause<'a> {
    /// A step or sidecar has failed, or its results or test reports are invalid.
    Steps,
    /// A Git server or a registry has not responded, although the agent has retried the request.
    UnreachableServer,
    /// The task's timeout has expired while it waited in the queue with this reason.
    Wait(&'a str),
    /// The agent cannot run the task as it is written, or cannot find its image.
    Refusal,
    /// The steps have succeeded, but their files were not saved because of this problem.
    UnsavedFiles(&'a str),
    /// The agent, its disk, its container engine or a registry has failed in this placement.
    Machine { placement: u32 },
}

/// What happens to an attempt that has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consequence {
    Fail,
    /// The attempt ends as an infrastructure failure.
    GiveUp,
    /// The attempt gets another placement, which does not count as a retry.
    Move,
}

impl Cause<'_> {
    pub(super) fn consequence(self) -> Consequence {
        match self {
            Cause::Machine { placement } if placement <= super::MAX_REPLACEMENTS => {
                Consequence::Move
            }
            Cause::Machine { .. } => Consequence::GiveUp,
            // The agent has already waited for the store, and steps may not be safe to repeat.
            Cause::UnsavedFiles(problem) if is_problem_of_storage(problem) => Consequence::GiveUp,
            Cause::UnreachableServer | Cause::Wait(INFRA_NO_AGENT | INFRA_NO_STORE) => {
                Consequence::GiveUp
            }
            Cause::Steps | Cause::Refusal | Cause::UnsavedFiles(_) | Cause::Wait(_) => {
                Consequence::Fail
            }
        }
    }

    /// Returns the outcome of an attempt that ends for this reason.
    pub(super) fn outcome(self, reason: &str, message: String) -> TaskRunOutcome {
        let is_infra = self.consequence() != Consequence::Fail;
        let kind = if is_infra { TaskRunOutcomeKind::Infra } else { TaskRunOutcomeKind::Failed };
        TaskRunOutcome { kind, reason: reason.to_owned(), message }
    }
}

impl TaskRunOutcome {
    /// Returns whether the attempt was interrupted by its machine. Its files then do not count, and
    /// the task's `retries` do not apply.
    pub(crate) fn is_loss(&self) -> bool {
        let is_own_end = self.is_about_unsaved_files() || OWN_ENDS.contains(&self.reason.as_str());
        self.kind == TaskRunOutcomeKind::Infra && !is_own_end
    }
}

/// Agents of all releases end such a problem with the code of the chunk store's error.
fn is_problem_of_storage(problem: &str) -> bool {
    let code = problem.strip_suffix(']').and_then(|text| text.rsplit_once(" [blobs/"));
    code.is_some_and(|(_, code)| !PROBLEMS_OF_FILES.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::Cause::{Machine, Refusal, Steps, UnreachableServer, UnsavedFiles, Wait};
    use super::Consequence::{Fail, GiveUp, Move};

    #[test]
    fn only_the_faults_of_the_user_are_failures() {
        for (cause, expected) in [
            (Steps, Fail),
            (Refusal, Fail),
            (UnsavedFiles("no file matches dist"), Fail),
            (UnsavedFiles("its files have 9 GB, but the limit is 1 GB"), Fail),
            (UnsavedFiles("the snapshot exceeds the limit [blobs/too-large]"), Fail),
            (UnsavedFiles("a [blobs/remote] is too deep [blobs/too-deep]"), Fail),
            (UnsavedFiles("cannot store a pack: connection refused [blobs/remote]"), GiveUp),
            (UnsavedFiles("the store is full [overloaded/blobs-full] [blobs/io]"), GiveUp),
            (UnsavedFiles("No space left on device [blobs/no-space]"), GiveUp),
            (UnreachableServer, GiveUp),
            (Wait("infra/no-store"), GiveUp),
            (Wait("infra/no-agent"), GiveUp),
            (Wait("infra/no-room"), Fail),
            (Machine { placement: 1 }, Move),
            (Machine { placement: 3 }, Move),
            (Machine { placement: 4 }, GiveUp),
        ] {
            assert_eq!(cause.consequence(), expected, "{cause:?}");
        }
    }
}
