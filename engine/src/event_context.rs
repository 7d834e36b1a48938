//! The parts of events that say where a run comes from and what its tasks have uploaded.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::origin::StarterKind;
use crate::{RunId, Time};

/// Who or what started a run, and for which commit. Unknown values are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventOrigin {
    /// The way in which the run was started.
    pub trigger: StarterKind,
    /// The name of the person or token, or the login name on the Git server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_by: Option<String>,
    /// The name of the repository in the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// The URL of the repository, without credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository_url: Option<String>,
    /// The full name of the branch or tag, such as `refs/heads/main`. Absent for a pull request.
    #[serde(rename = "ref", default, skip_serializing_if = "Option::is_none")]
    pub git_ref: Option<String>,
    /// The name of the branch, or of the source branch of a pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// The name of the tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// `true` if `ref` is the default branch of the repository.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub main_branch: bool,
    /// The ID of the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The time of the commit, by the committer's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_time: Option<Time>,
    /// The name of the commit's author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The first line of the commit message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The number of the pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// `true` if the run's definition comes from a fork.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fork: bool,
    /// The name of the schedule that started the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The name of the EventListener that started the run. It has the form `NAMESPACE/NAME` if the
    /// listener is in another namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    /// The run whose task started this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_run: Option<RunId>,
    /// The task of `parentRun` that started this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_task: Option<String>,
    /// The run that this run repeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rerun_of: Option<RunId>,
}

/// The upload of all artifacts of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArtifactUpload {
    /// How long after the start of the attempt the upload began.
    pub after_ms: i64,
    /// The duration of the upload.
    pub duration_ms: i64,
    /// The number of saved files.
    pub files: u64,
    /// The total size of the saved files.
    pub bytes: u64,
}
