//! Cached directories (`tenon.dev/cache-paths`): what an attempt asks for, and what agents report.
//!
//! The engine only shows the use of these directories in events. The coordinator keeps the snapshots,
//! because they outlive the runs.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::declared_paths::{BuildCaches, MAX_CACHE_PATHS, MAX_PATH_BYTES};
use crate::event::{Event, Status};
use crate::preparation::MAX_DURATION_MS;
use crate::report::{MAX_ID_BYTES, MAX_MESSAGE_BYTES, truncate};
use crate::task_cache::{CacheMode, CacheStatus};
use crate::{AttemptId, Engine, VerifiedOrigin};

/// The cached directories of an attempt, and everything that selects their caches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryCachePlan<'a> {
    /// The paths, which are unique and contain no variables. There is at least one.
    pub paths: Vec<String>,
    pub build: Option<&'a BuildCaches>,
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
    /// The duration of the task when it last started with empty directories, in milliseconds and
    /// without image pulls. Only known for a hit on a cache of the same task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cold_task_ms: Option<i64>,
}

impl Event {
    /// Returns the duration of a successful attempt in milliseconds, if all of its cached directories
    /// started empty.
    pub fn cold_task_ms(&self) -> Option<i64> {
        let is_empty = |used: &DirectoryCacheUse| used.status == DirectoryCacheStatus::Miss;
        self.duration_after_pulls_ms().filter(|_| self.directory_caches.iter().all(is_empty))
    }

    /// Returns the value for [`Event::directory_caches_saved_ms`].
    pub(crate) fn estimate_saved_ms(&self) -> Option<i64> {
        let cold_ms = self.directory_caches.iter().filter_map(|used| used.cold_task_ms).min()?;
        Some((cold_ms - self.duration_after_pulls_ms()?).max(0))
    }

    /// Returns `None` unless the steps have run and succeeded. Pulls do not count, because an agent
    /// without caches often has no images either.
    fn duration_after_pulls_ms(&self) -> Option<i64> {
        let is_skipped = self.cache.as_ref().is_some_and(|it| it.status == CacheStatus::Hit);
        let has_run = self.status == Some(Status::Succeeded) && !is_skipped;
        let pulls = self.prepared.iter().flat_map(|prepared| &prepared.pulls);
        let pulled_ms = pulls.map(|pull| pull.after_ms + pull.duration_ms).max().unwrap_or(0);
        self.duration_ms.filter(|_| has_run).map(|duration_ms| (duration_ms - pulled_ms).max(0))
    }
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
        let paths = task_run.cache_paths().ok().filter(|paths| !paths.is_empty())?;
        let origin = run.materials.origin.as_deref()?;
        let steps = &self.pod(attempt)?.steps;
        Some(DirectoryCachePlan {
            paths: paths.to_vec(),
            build: task_run.build_caches(),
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the end of an attempt that has taken 10 seconds, of which it pulled images for 6.
    fn task_end(status: &str, directories: &Value) -> Event {
        let pulls = json!([{"durationMs": 2_000}, {"afterMs": 1_000, "durationMs": 5_000}]);
        let event = json!({
            "kind": "task-end", "time": "2026-01-02T03:04:05.678Z", "seq": 1, "status": status,
            "durationMs": 10_000, "prepared": {"pulls": pulls}, "directoryCaches": directories,
        });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn the_saved_time_compares_successful_attempts_without_their_pulls() {
        let cold = task_end("succeeded", &json!([{"status": "miss"}]));
        assert_eq!((cold.cold_task_ms(), cold.estimate_saved_ms()), (Some(4_000), None));
        let after = |cold_ms: i64| json!([{"status": "hit", "coldTaskMs": cold_ms}, {}]);
        let warm = task_end("succeeded", &after(9_000));
        assert_eq!((warm.cold_task_ms(), warm.estimate_saved_ms()), (None, Some(5_000)));
        assert_eq!(task_end("succeeded", &after(3_000)).estimate_saved_ms(), Some(0));
        assert_eq!(task_end("failed", &after(9_000)).estimate_saved_ms(), None);
    }
}
