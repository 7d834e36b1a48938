//! The Git event that started a run, as verified by the coordinator.

use serde::{Deserialize, Serialize};

/// The repository and the Git event that started a run.
///
/// Only the coordinator creates this record, from a webhook delivery that it has authenticated or
/// from a push that it has found itself. Unlike labels and annotations, it cannot be set in a
/// request, so access decisions can rely on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifiedOrigin {
    /// The name of the repository in the cluster.
    pub repository: String,
    /// The address of the repository without the protocol, such as `github.com/acme/app`.
    pub path: String,
    /// The ID that the forge has assigned to the repository. Empty if the event contains no ID.
    pub repository_id: String,
    /// The full name of the pushed branch or tag, such as `refs/heads/main`. Empty for a pull
    /// request.
    pub git_ref: String,
    /// The ID of the commit that contains the run's definition.
    pub commit: String,
    /// The number of the pull request, or `None` for a push.
    pub pull_request: Option<u64>,
    /// Whether the commit belongs to a pull request from a fork.
    pub from_fork: bool,
    /// The login name of the user who triggered the event. Empty if it is unknown.
    pub actor: String,
    /// The name of the PipelineRun in the repository's files.
    pub pipeline: String,
}
