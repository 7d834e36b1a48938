//! The records of cached directories, which tasks list in `tenon.dev/cache-paths`.
//!
//! The records map each origin, task and path to a snapshot. When an attempt is placed, it gets a
//! [`CacheGrant`], which fixes its keys and the snapshots that it starts from. If the attempt
//! succeeds, the grant allows its agent to save the directories once, after it has reported the end.
//! A save only changes the caches of the attempt's own origin (invariant 15).
//!
//! [`CacheTable`] makes all decisions without I/O. A cluster has the table in its replicated state,
//! and local runs share it through a file ([`LocalCaches`]). No event depends on the table.

mod filter;
mod identity;
mod limits;
mod local;
mod secret_use;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use serde::{Deserialize, Serialize};
use tenon_engine::{AttemptId, RunId, Time};
use tenon_proto::control::v1::{CachedDirectory, ClearCachedDirectoriesResponse};

pub use filter::CacheFilter;
pub use identity::{CacheIdentity, Rank};
pub(crate) use identity::{CachingTask, abridge, family_of, hash_list};
pub use limits::{CacheLimitChanges, CacheLimits};
pub use local::{LocalCaches, LocalSaves, LocalState};
pub use secret_use::SecretUse;
pub(crate) use table::CacheChanges;
pub use table::CacheTable;

/// The latest saved content of one cached directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheRecord {
    pub identity: CacheIdentity,
    /// The ID of the snapshot with the directory's files, or `None` if all saves have failed.
    pub snapshot: Option<String>,
    /// The reason why the latest save has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The total size of the files in bytes, as the agent has reported it.
    pub bytes: u64,
    pub files: u64,
    /// The run whose task saved this snapshot.
    pub run: RunId,
    /// The time at which the saving attempt was placed. Earlier attempts cannot replace the content.
    pub started: Time,
    pub saved: Time,
    pub used: Time,
    /// The number of attempts that have started from this cache.
    pub hits: u64,
    /// The agents that probably have a copy, the most recent one first.
    pub agents: Vec<String>,
    /// The duration in milliseconds of the task's attempt that began this cache with empty directories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold_task_ms: Option<i64>,
}

/// The permission of an agent to read and save the cached directories of one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheGrant {
    pub attempt: AttemptId,
    pub agent: String,
    /// The time at which the attempt was placed.
    pub started: Time,
    /// The time at which the attempt succeeded, or `None` while it is running.
    pub succeeded: Option<Time>,
    pub directories: Vec<GrantedDirectory>,
}

/// One directory of a [`CacheGrant`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GrantedDirectory {
    /// The cache that the attempt updates.
    pub identity: CacheIdentity,
    /// The content that the directory starts with, or `None` if it starts empty.
    pub source: Option<CacheSource>,
    /// False if the run has turned caching off, or if the cache was cleared after the placement.
    pub may_save: bool,
    /// Tells users why a cache was withheld, or why it is outdated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// The [`CacheRecord::cold_task_ms`] that the saved cache gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold_task_ms: Option<i64>,
    /// The successful TaskRuns whose saves of this cache were still expected at the placement, as
    /// `RUN/TASK_RUN`. The agent may start from their files instead of `source`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_saves: Vec<String>,
}

/// The cache from which a directory starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheSource {
    pub key: String,
    pub snapshot: String,
    /// A text for users, such as `the main branch`.
    pub description: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_other_task: bool,
}

impl CacheGrant {
    /// Returns the snapshots from which the directories start.
    pub fn snapshots(&self) -> impl Iterator<Item = &str> {
        self.directories.iter().filter_map(|it| Some(it.source.as_ref()?.snapshot.as_str()))
    }
}

impl CacheRecord {
    /// Returns the number and the total size of deleted caches.
    pub fn summarize_removal(records: &[CacheRecord]) -> ClearCachedDirectoriesResponse {
        ClearCachedDirectoriesResponse {
            removed: u32::try_from(records.len()).unwrap_or(u32::MAX),
            bytes: records.iter().map(|record| record.bytes).fold(0, u64::saturating_add),
        }
    }

    /// Converts the record to the type that the API returns.
    pub fn to_api(&self) -> CachedDirectory {
        let identity = self.identity.clone();
        CachedDirectory {
            key: identity.key,
            namespace: identity.namespace,
            repository: identity.repository,
            branch: identity.branch,
            is_main_branch: identity.rank == Rank::MainBranch,
            pipeline: identity.pipeline,
            task: identity.task,
            path: identity::mask(identity.path),
            bytes: self.bytes,
            files: self.files,
            run_id: self.run.to_string(),
            saved_at: self.saved.to_string(),
            used_at: self.used.to_string(),
            hits: self.hits,
            agents: self.agents.clone(),
            project: identity.project,
            problem: self.problem.clone(),
        }
    }
}
