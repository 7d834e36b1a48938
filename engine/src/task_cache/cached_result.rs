//! Cached task results, and the limits of the cache.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::report::StepEnd;
use crate::{RunId, Time};

/// The maximum number of results in the cache.
const MAX_RESULTS: usize = 1_000;
/// The time after which an unused result is removed, in milliseconds: 30 days.
const MAX_UNUSED_MS: i64 = 30 * 24 * 3_600_000;
/// The maximum total size of all cached results without their snapshots, in bytes.
const MAX_TOTAL_RESULT_BYTES: u64 = 16 << 20;
/// The maximum total size of the files in all snapshots of cached results, in bytes. Files that
/// several snapshots share are counted for each of them.
const MAX_TOTAL_SNAPSHOT_BYTES: u64 = 20 << 30;
/// The maximum size of the results of one task, in bytes. Larger results are not cached.
pub(crate) const MAX_RESULT_BYTES: u64 = 256 << 10;

/// A snapshot of the files that a task left in a workspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The ID of the snapshot.
    pub id: String,
    /// The total size of the files in the snapshot, in bytes.
    pub bytes: u64,
}

/// The cached result of a task that succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CachedResult {
    /// The cache key. Identical tasks have the same key.
    pub key: String,
    /// The namespace of the task. Only tasks of this namespace can use the result.
    pub namespace: String,
    /// The name of the task in its Pipeline.
    pub task: String,
    /// The run that produced the result.
    pub run: RunId,
    /// The name of the TaskRun that produced the result.
    pub task_run: String,
    /// The time at which the result was added to the cache.
    pub stored: Time,
    /// The time at which the result was last used or stored.
    pub used: Time,
    /// How often a task has used this result instead of running.
    pub hits: u64,
    /// When the task that produced this result was assigned to its agent. Its image names were
    /// resolved after this time.
    pub(crate) placed: Time,
    /// The IDs of the images that the task used, by the names of the images. Other tasks can only
    /// use the result with the same images.
    pub images: BTreeMap<String, String>,
    /// The exit codes, results and other details of the steps.
    pub(crate) steps: Vec<StepEnd>,
    /// The size of the cached results and other data of the steps, in bytes.
    pub bytes: u64,
    /// The files that the task left in its writable workspaces, by the names of the volumes.
    pub workspaces: BTreeMap<String, Snapshot>,
    /// The IDs of the snapshots in `workspaces` whose files are lost.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<String>,
}

impl CachedResult {
    /// Returns whether the result must be removed from the cache, because it has not been used for
    /// a long time.
    fn is_expired(&self, now: Time) -> bool {
        self.used.plus_millis(MAX_UNUSED_MS) < now
    }

    /// Returns whether a task can use the result instead of running.
    pub(super) fn is_usable(&self, now: Time) -> bool {
        !self.is_expired(now) && self.lost.is_empty()
    }

    /// Returns whether all images were specified by digest. Their content can then never change.
    pub(super) fn has_digests(&self) -> bool {
        self.images.keys().all(|name| image_digest(name).is_some())
    }

    pub(super) fn record_use(&mut self, now: Time) {
        self.used = self.used.max(now);
        self.hits += 1;
    }

    /// Returns the total size of the files in all snapshots of this result, in bytes.
    pub fn snapshot_bytes(&self) -> u64 {
        self.workspaces.values().map(|snapshot| snapshot.bytes).sum()
    }
}

/// Returns the SHA-256 digest from the name of an image. `None` if the name contains no valid
/// digest.
pub(crate) fn image_digest(image: &str) -> Option<&str> {
    image.split_once("@sha256:").map(|(_, digest)| digest).filter(|digest| digest.len() == 64)
}

/// Combines two lists of cached results. If both contain the same key, the result that was used
/// last is kept.
pub fn merge(known: Vec<CachedResult>, new: Vec<CachedResult>, now: Time) -> Vec<CachedResult> {
    let mut merged: BTreeMap<String, CachedResult> = BTreeMap::new();
    for outcome in known.into_iter().chain(new) {
        if merged.get(&outcome.key).is_none_or(|before| before.used <= outcome.used) {
            merged.insert(outcome.key.clone(), outcome);
        }
    }
    evict(&mut merged, now);
    merged.into_values().collect()
}

/// Removes expired results, and then the least recently used ones until the cache is within its
/// limits.
pub(super) fn evict(known: &mut BTreeMap<String, CachedResult>, now: Time) {
    known.retain(|_, it| !it.is_expired(now));
    let mut results: u64 = known.values().map(|it| it.bytes).sum();
    let mut files: u64 = known.values().map(CachedResult::snapshot_bytes).sum();
    while known.len() > MAX_RESULTS
        || results > MAX_TOTAL_RESULT_BYTES
        || files > MAX_TOTAL_SNAPSHOT_BYTES
    {
        let oldest = known.values().min_by_key(|it| (it.used, &it.key)).map(|it| it.key.clone());
        let Some(gone) = oldest.and_then(|key| known.remove(&key)) else { return };
        results -= gone.bytes;
        files -= gone.snapshot_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remembered(number: i64, bytes: u64) -> CachedResult {
        let snapshot = Snapshot { id: "s".to_owned(), bytes };
        CachedResult {
            key: format!("{number:04}"),
            namespace: "default".to_owned(),
            task: "t".to_owned(),
            run: RunId::default(),
            task_run: "r-t".to_owned(),
            stored: Time(number),
            used: Time(number),
            hits: 0,
            placed: Time(number),
            images: BTreeMap::new(),
            steps: Vec::new(),
            bytes: 1,
            workspaces: [("w".to_owned(), snapshot)].into(),
            lost: BTreeSet::new(),
        }
    }

    #[test]
    fn the_least_recently_used_results_are_removed_first() {
        let all = (0..1_003).map(|number| remembered(number, 0));
        let mut known: BTreeMap<String, CachedResult> =
            all.map(|it| (it.key.clone(), it)).collect();
        known.get_mut("0001").unwrap().record_use(Time(5_000));
        evict(&mut known, Time(5_000));
        assert_eq!(known.len(), MAX_RESULTS);
        assert_eq!(known.keys().take(2).collect::<Vec<_>>(), ["0001", "0004"]);

        known.insert("large".to_owned(), remembered(9_000, MAX_TOTAL_SNAPSHOT_BYTES - 5));
        known.get_mut("0999").unwrap().workspaces.get_mut("w").unwrap().bytes = 6;
        evict(&mut known, Time(9_000));
        assert!(!known.contains_key("0999") && known.contains_key("1002"));

        evict(&mut known, Time(9_001 + MAX_UNUSED_MS));
        assert!(known.is_empty());
    }

    #[test]
    fn the_digest_is_parsed_from_the_image_name() {
        let zeros = "0".repeat(64);
        assert_eq!(image_digest(&format!("r.example/a:1@sha256:{zeros}")), Some(&*zeros));
        assert_eq!((image_digest("busybox:1.36"), image_digest("a@sha256:0")), (None, None));
    }
}
