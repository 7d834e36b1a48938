//! The reasons for which an attempt can end before its steps have run, and their conversion to
//! reports.

use std::path::Path;

use tenon_proto::agent::v1::{Infra, Known, Refused, Stopped, ended::Outcome};

use crate::codes;
use crate::pod::{BuildError, PodRefusal};

/// The reason why an attempt ended before its steps have run.
#[derive(Debug)]
pub enum Failure {
    /// The TaskRun is invalid or is not allowed on this agent. A retry cannot help.
    Refused {
        /// The reason code of Tekton or Kubernetes for the rejection.
        reason: String,
        /// The error message for the user.
        message: String,
    },
    /// The agent or its environment has failed. The attempt might succeed on another agent.
    Infra {
        /// A stable code for the reason, which starts with `infra/` or with the name of the
        /// backend.
        reason: &'static str,
        /// The error message for the user.
        message: String,
    },
    /// The directory of the attempt cannot be created or written to.
    Files(std::io::Error),
    /// The attempt was cancelled before it had a result.
    Stopped,
    /// The attempt is skipped because a cached result exists for the same task and images.
    Known,
}

impl Failure {
    /// Converts the failure to the outcome that the agent reports to the coordinators. `data_dir`
    /// is the agent's directory, which appears in error messages about files.
    pub fn into_outcome(self, data_dir: &Path) -> Outcome {
        match self {
            Failure::Files(error) => file_failure(&error, data_dir).into_outcome(data_dir),
            Failure::Refused { reason, message } => Outcome::Refused(Refused { reason, message }),
            Failure::Infra { reason, message } => {
                Outcome::Infra(Infra { reason: reason.to_owned(), message })
            }
            Failure::Stopped => Outcome::Stopped(Stopped {}),
            Failure::Known => Outcome::Known(Known {}),
        }
    }

    /// Returns the failure of an attempt that cannot continue after a restart of the agent. `why`
    /// completes the sentence "the agent was restarted while the attempt was running, and ...".
    pub fn lost_after_restart(why: &str) -> Failure {
        Failure::Infra {
            reason: codes::INFRA_AGENT_RESTARTED,
            message: format!("the agent was restarted while the attempt was running, and {why}"),
        }
    }

    /// Returns the failure of an attempt whose specification was lost because the machine was
    /// rebooted.
    pub fn lost_specification() -> Failure {
        Failure::lost_after_restart(
            "the data of the attempt is lost: the machine was rebooted, or has no memory file \
             system",
        )
    }

    /// Returns the failure of an attempt in which something other than the agent has stopped
    /// `container`.
    pub fn stopped_from_outside(container: &str) -> Failure {
        Failure::Infra {
            reason: codes::INFRA_STEP_STOPPED,
            message: format!(
                "something other than Tenon stopped the container {container}, so its result does \
                 not count. Check whether the machine was shut down, or whether a user or another \
                 program stops containers"
            ),
        }
    }

    /// Returns the failure of an attempt whose output no longer fits on the disk.
    pub fn disk_full() -> Failure {
        Failure::Files(std::io::ErrorKind::StorageFull.into())
    }
}

impl From<PodRefusal> for Failure {
    fn from(refusal: PodRefusal) -> Failure {
        Failure::Refused { reason: refusal.reason.to_owned(), message: refusal.message }
    }
}

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Failure {
        match error {
            BuildError::Refused(refusal) | BuildError::MissingSecret(_, refusal) => refusal.into(),
            BuildError::Io(error) => error.into(),
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::Files(error)
    }
}

fn file_failure(error: &std::io::Error, data_dir: &Path) -> Failure {
    use std::io::ErrorKind;
    let data_dir = data_dir.display();
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Failure::Infra {
            reason: codes::INFRA_DISK_FULL,
            message: format!(
                "the disk is full: the task cannot write to {data_dir}; free some space, for example \
                 with `tenon runs prune`, or choose another disk with --state-dir"
            ),
        },
        _ => Failure::Infra {
            reason: codes::INFRA_AGENT_FILES,
            message: format!("cannot use the directory of an attempt in {data_dir}: {error}"),
        },
    }
}
