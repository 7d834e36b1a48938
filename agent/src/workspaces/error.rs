//! The failures of an attempt's workspaces, and the outcomes that they give it.

use tenon_blobs::Error;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{Infra, Stopped};
use tenon_task::error::BackendError;

use crate::codes;

/// The reason why an attempt cannot use its claims.
#[derive(Debug)]
pub(super) enum ClaimError {
    Stopped,
    BadName,
    Lost,
    NoStore,
    Rebooted,
    Backend(BackendError),
    Files(std::io::Error),
    Restore(Error),
}

impl From<std::io::Error> for ClaimError {
    fn from(error: std::io::Error) -> ClaimError {
        ClaimError::Files(error)
    }
}

impl ClaimError {
    pub fn into_outcome(self, claim: &str) -> Outcome {
        let infra = |reason: &str, message: String| {
            Outcome::Infra(Infra { reason: reason.to_owned(), message })
        };
        match self {
            ClaimError::Stopped => Outcome::Stopped(Stopped {}),
            ClaimError::BadName => infra(
                codes::INFRA_WORKSPACE_RESTORE,
                format!("{claim} is not a valid name of a claim"),
            ),
            ClaimError::Lost => infra(
                codes::INFRA_WORKSPACE_LOST,
                format!(
                    "the files of workspace {claim} are lost, because only this agent had a copy: \
                     repeat the tasks that created them; if it is in `tenon claims list`, remove \
                     the claim and create it again"
                ),
            ),
            ClaimError::NoStore => infra(
                codes::INFRA_WORKSPACE_RESTORE,
                format!(
                    "cannot copy workspace {claim}, because the Docker daemon is on another machine: \
                     use a local daemon, or set tenon.dev/separate-workspaces to \"false\""
                ),
            ),
            ClaimError::Rebooted => infra(
                codes::INFRA_AGENT_RESTARTED,
                "the machine was restarted before the task's workspaces were saved".to_owned(),
            ),
            ClaimError::Backend(error) => {
                infra(error.code, format!("cannot reset workspace {claim}: {}", error.message))
            }
            ClaimError::Files(error) => {
                infra(codes::INFRA_AGENT_FILES, format!("cannot create workspace {claim}: {error}"))
            }
            ClaimError::Restore(error @ (Error::Missing { .. } | Error::Damaged { .. })) => infra(
                codes::INFRA_WORKSPACE_RESTORE,
                format!(
                    "the cluster has lost files of workspace {claim}: start a new run, or repeat all \
                     tasks with `tenon runs rerun` without --from-failed [{}]",
                    error.code()
                ),
            ),
            ClaimError::Restore(error) => infra(
                codes::INFRA_WORKSPACE_RESTORE,
                format!("cannot restore workspace {claim}: {error} [{}]", error.code()),
            ),
        }
    }
}
