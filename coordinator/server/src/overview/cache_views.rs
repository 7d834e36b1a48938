//! How an attempt has used the caches. The keys are those of the event `task-end`, without the IDs
//! of snapshots, because the page of a run can be public.

use schemars::JsonSchema;
use serde::Serialize;
use tenon_engine::Event;

/// How an attempt has used the cache of task results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheView {
    /// `hit` if the task used a cached result, `stored` if its result was cached, or `not-cached`.
    pub status: String,
    /// The ID of the run that produced the cached result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_run: Option<String>,
    /// The time that the hit has saved, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_ms: Option<i64>,
    /// The reason why no cached result was used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub miss: Option<String>,
    /// The reason why the result was not cached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl CacheView {
    pub fn from_event(event: &Event) -> Option<CacheView> {
        event.cache.as_ref().map(|cache| CacheView {
            status: cache.status.as_str().to_owned(),
            source_run: cache.source_run.as_ref().map(ToString::to_string),
            saved_ms: cache.saved_ms,
            miss: cache.miss.clone(),
            message: cache.message.clone(),
        })
    }
}

/// How a directory of `tenon.dev/cache-paths` was prepared for an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DirectoryCacheView {
    /// The path as the task lists it. Empty if the annotation is invalid.
    pub path: String,
    /// `hit` if the directory started with cached files, and otherwise `miss`.
    pub status: String,
    /// The cache that provided the files, such as `the main branch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The total size of the restored files, in bytes.
    pub bytes: u64,
    /// The time that the preparation took, in milliseconds.
    pub duration_ms: i64,
    /// The problem that has prevented the use of a cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl DirectoryCacheView {
    pub fn from_event(event: &Event) -> Vec<DirectoryCacheView> {
        let views = event.directory_caches.iter().map(|directory| DirectoryCacheView {
            path: directory.path.clone(),
            status: directory.status.as_str().to_owned(),
            source: directory.source.clone(),
            bytes: directory.bytes,
            duration_ms: directory.duration_ms,
            message: directory.message.clone(),
        });
        views.collect()
    }
}
