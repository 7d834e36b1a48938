//! The records of artifacts, which are files that tasks have saved for later download.
//!
//! The replicated state contains one record for each artifact. The files are a snapshot in the chunk
//! store, which keeps their chunks for as long as the record exists.

mod index;
mod limits;
pub(crate) mod wire;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tenon_engine::artifacts::{SavedArtifact, sanitize_name};
use tenon_engine::{RunId, Time};
use tenon_history::Store;
use tenon_proto::control::v1::{Artifact, LineCoverage};

pub use index::{ArtifactFilter, ArtifactIndex};
pub(crate) use limits::Share;
pub use limits::{ArtifactLimits, LimitChanges};

/// The cluster-wide limits for artifacts, and the counter for artifact IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ArtifactSettings {
    /// The ID of the latest artifact. IDs are never reused.
    pub last_id: u64,
    pub limits: ArtifactLimits,
}

impl ArtifactSettings {
    /// Returns whether the cluster has never had an artifact and uses the default limits.
    pub fn is_default(&self) -> bool {
        *self == ArtifactSettings::default()
    }
}

/// The stored record of an artifact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArtifactRecord {
    /// The ID of the artifact. Newer artifacts have higher IDs.
    pub id: u64,
    pub namespace: String,
    pub run: RunId,
    pub run_name: String,
    /// The name that the task has in events.
    pub task: String,
    pub task_run: String,
    /// The attempt of the task that has saved the artifact, starting at 1.
    pub attempt: u32,
    pub created: Time,
    pub expires: Time,
    /// The name and the files of the artifact, as the agent has reported them.
    pub saved: SavedArtifact,
    /// Whether the cluster no longer has all chunks of the files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

impl ArtifactRecord {
    /// Converts the record to the type that the API returns.
    pub fn to_api(&self) -> Artifact {
        let saved = &self.saved;
        Artifact {
            id: self.id,
            name: saved.name.clone(),
            namespace: self.namespace.clone(),
            run: self.run.to_string(),
            run_name: self.run_name.clone(),
            task: self.task.clone(),
            attempt: self.attempt,
            bytes: saved.bytes,
            files: saved.files,
            created_at: self.created.to_string(),
            expires_at: self.expires.to_string(),
            snapshot: saved.snapshot.clone(),
            page: saved.page.clone(),
            coverage: saved.coverage.map(|(covered, total)| LineCoverage { covered, total }),
            problem: saved.problem.clone(),
            lost: self.lost,
        }
    }
}

/// Returns the directory with the chunks of an artifact that `tenon run` has saved on this machine.
/// It is part of the run's directory, and is therefore deleted with the run.
pub fn local_directory(store: &Store, run: RunId, task_run: &str, name: &str) -> PathBuf {
    store.run_dir(run).join("artifacts").join(sanitize_name(task_run)).join(sanitize_name(name))
}
