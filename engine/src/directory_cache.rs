//! Cached directories (`tenon.dev/cache-paths`): what an attempt asks for, and what agents report.
//!
//! The engine only shows the use of these directories in events. The coordinator keeps the snapshots,
//! because they outlive the runs.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::declared_paths::{MAX_CACHE_PATHS, MAX_PATH_BYTES};
use crate::preparation::MAX_DURATION_MS;
use crate::report::{MAX_ID_BYTES, MAX_MESSAGE_BYTES, truncate};
use crate::task_cache::CacheMode;
use crate::{AttemptId, Engine, VerifiedOrigin};

/// The cached directories of an attempt, and everything that selects their caches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryCachePlan<'a> {
    /// The paths, which are unique and contain no variables. There is at least one.
    pub paths: Vec<String>,
    pub namespace: &'a str,
    pub origin: &'a VerifiedOrigin,
    /// The scope whose caches the attempt updates. Manual runs of a namespace share `None`.
    pub scope: Option<String>,
    /// The scope of the main branch. `None` for runs without a repository.
    pub main_scope: Option<String>,
    /// The name that all runs of the pipeline share.
    pub pipeline: &'a str,
    /// The name of the task with its matrix combination, such as `test (os=linux)`.
    pub task: String,
    pub has_matrix: bool,
    /// The names of the images of the steps.
    pub images: BTreeSet<&'a str>,
    /// The working directories of the steps.
    pub working_directories: BTreeSet<&'a str>,
    pub mode: CacheMode,
}

/// How an agent has prepared a cached directory for an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DirectoryCacheUse {
    /// The path in `tenon.dev/cache-paths`. Empty if the annotation is invalid.
    pub path: String,
    /// Whether the directory started with cached files.
    pub status: DirectoryCacheStatus,
    /// The cache that provided the files, as a text for people, such as `the main branch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The ID of the snapshot that was restored. Missing if the cache comes from a task with Secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The total size of the restored files, in bytes.
    pub bytes: u64,
    /// The number of bytes that were downloaded, after compression.
    pub new_bytes: u64,
    /// The time that the preparation of the directory took, in milliseconds.
    pub duration_ms: i64,
    /// The problem that has prevented the use of a cache, or its previous save.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Whether a cached directory started with files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DirectoryCacheStatus {
    /// The directory started with the files of an earlier task.
    Hit,
    /// The directory started empty.
    #[default]
    Miss,
}

impl DirectoryCacheStatus {
    /// Returns the status as it appears in events.
    pub fn as_str(self) -> &'static str {
        match self {
            DirectoryCacheStatus::Hit => "hit",
            DirectoryCacheStatus::Miss => "miss",
        }
    }
}

/// A cached directory that an agent has saved, or tried to save.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SavedDirectoryCache {
    /// The key that the leader has sent for the directory.
    pub key: String,
    /// The ID of the snapshot, or `None` if the directory was not saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The total size of the files in bytes.
    pub bytes: u64,
    pub files: u64,
    /// The reason why the directory was not saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Limits the number and the size of the entries that an agent has reported.
pub(crate) fn limit_uses(uses: &mut Vec<DirectoryCacheUse>) {
    uses.truncate(MAX_CACHE_PATHS);
    for used in uses {
        truncate(&mut used.path, MAX_PATH_BYTES);
        used.snapshot.take_if(|id| id.len() > MAX_ID_BYTES);
        let texts = used.source.iter_mut().chain(&mut used.message);
        texts.for_each(|text| truncate(text, MAX_MESSAGE_BYTES));
        used.duration_ms = used.duration_ms.clamp(0, MAX_DURATION_MS);
    }
}

/// Limits the number and the size of the entries that an agent has reported.
pub(crate) fn limit_saved(caches: &mut Vec<SavedDirectoryCache>) {
    caches.truncate(MAX_CACHE_PATHS);
    caches.retain(|saved| saved.key.len() <= MAX_ID_BYTES);
    for saved in caches {
        saved.snapshot.take_if(|id| id.len() > MAX_ID_BYTES);
        saved.problem.iter_mut().for_each(|text| truncate(text, MAX_MESSAGE_BYTES));
    }
}

impl Engine {
    /// Returns the cached directories of an attempt that waits for an agent or is on one. `None` if
    /// it has none, or if its annotation is invalid.
    pub fn directory_cache_plan(&self, attempt: &AttemptId) -> Option<DirectoryCachePlan<'_>> {
        let run = self.runs.get(&attempt.run)?;
        let task_run = run.task_run(&attempt.task_run)?;
        let paths = run.cache_paths(task_run).ok().filter(|paths| !paths.is_empty())?;
        let origin = run.materials.origin.as_deref()?;
        let steps = &self.pod(attempt)?.steps;
        Some(DirectoryCachePlan {
            paths,
            namespace: &run.header.namespace,
            origin,
            scope: origin.cache_scope(),
            main_scope: origin.main_cache_scope(),
            pipeline: run.header.pipeline_name(),
            task: task_run.name_with_combination(),
            has_matrix: task_run.matrix.is_some(),
            images: steps.iter().map(|step| step.image.as_str()).collect(),
            working_directories: steps.iter().map(|step| step.working_dir.as_str()).collect(),
            mode: task_run.cache_mode(),
        })
    }
}
