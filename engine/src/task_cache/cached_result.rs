//! Cached task results, and the limits of the cache.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::inputs::MAX_CANDIDATES;
use super::{InputsKey, TaskTraits};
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
/// The part of each limit that the results of main branches can use. The rest is left for other
/// runs, which never evict these results.
const MAIN_BRANCH_PERCENT: u64 = 75;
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
    /// The files that the task left in its writable workspaces, by the names of the volumes. For a
    /// task that declares its inputs, these are the snapshots of [`super::InputsUse::snapshots`].
    pub workspaces: BTreeMap<String, Snapshot>,
    /// The IDs of the snapshots in `workspaces` whose files are lost.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<String>,
    /// `None` unless the task declares its inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<InputsKey>,
    /// The duration of the attempt that produced the result. `None` for runs without warm caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
    /// The task that produced the result. `None` for runs without warm caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) traits: Option<Box<TaskTraits>>,
}

impl CachedResult {
    /// Returns all snapshots that the result needs.
    pub fn snapshots(&self) -> impl Iterator<Item = &Snapshot> + '_ {
        self.workspaces.values()
    }

    fn is_of_main_branch(&self) -> bool {
        self.traits.as_ref().is_some_and(|traits| traits.is_main_branch())
    }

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
/// limits. Only other results of main branches can displace those of a main branch.
pub(super) fn evict(known: &mut BTreeMap<String, CachedResult>, now: Time) {
    known.retain(|_, it| !it.is_expired(now));
    evict_surplus_inputs(known);
    evict_oldest(known, true);
    evict_oldest(known, false);
}

/// Keeps only the most recently used results of each base key.
fn evict_surplus_inputs(known: &mut BTreeMap<String, CachedResult>) {
    let mut groups: BTreeMap<&str, Vec<&CachedResult>> = BTreeMap::new();
    for result in known.values() {
        if let Some(inputs) = &result.inputs {
            groups.entry(&inputs.base_key).or_default().push(result);
        }
    }
    let surplus = groups.into_values().flat_map(|mut results| {
        results.sort_by_key(|result| Reverse((result.used, result.stored)));
        results.into_iter().skip(MAX_CANDIDATES).map(|result| result.key.clone())
    });
    let surplus: BTreeSet<String> = surplus.collect();
    known.retain(|key, _| !surplus.contains(key));
}

/// Removes either results of main branches until they are within their part of the limits, or other
/// results until the whole cache is within the limits.
fn evict_oldest(known: &mut BTreeMap<String, CachedResult>, of_main_branch: bool) {
    let percent = if of_main_branch { MAIN_BRANCH_PERCENT } else { 100 };
    let exceeds = |value: u64, limit: u64| value > limit * percent / 100;
    let counted = known.values().filter(|it| !of_main_branch || it.is_of_main_branch());
    let mut count = counted.clone().count() as u64;
    let mut results: u64 = counted.clone().map(|it| it.bytes).sum();
    let mut files: u64 = counted.map(CachedResult::snapshot_bytes).sum();
    while exceeds(count, MAX_RESULTS as u64)
        || exceeds(results, MAX_TOTAL_RESULT_BYTES)
        || exceeds(files, MAX_TOTAL_SNAPSHOT_BYTES)
    {
        let evictable = known.values().filter(|it| it.is_of_main_branch() == of_main_branch);
        let oldest = evictable.min_by_key(|it| (it.used, &it.key)).map(|it| it.key.clone());
        let Some(gone) = oldest.and_then(|key| known.remove(&key)) else { return };
        count -= 1;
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
            inputs: None,
            duration_ms: None,
            traits: None,
        }
    }

    #[test]
    fn main_branches_keep_their_results_and_leave_room_for_others() {
        let scope = Some("main".to_owned());
        let main = TaskTraits { main_scope: scope.clone(), scope, ..TaskTraits::default() };
        let of_main =
            |it| CachedResult { traits: Some(Box::new(main.clone())), ..remembered(it, 1) };
        let mut all: Vec<CachedResult> = (0..800).map(of_main).collect();
        all.extend((800..3_000).map(|number| remembered(number, 1)));
        let kept = merge(all, Vec::new(), Time(3_000));
        let keys = [0, 749, 750].map(|index| kept[index].key.as_str());
        assert_eq!((kept.len(), keys), (MAX_RESULTS, ["0050", "0799", "2750"]));

        let large = remembered(4_000, MAX_TOTAL_SNAPSHOT_BYTES);
        let kept = merge(kept, vec![large], Time(4_000));
        assert_eq!(kept.iter().filter(|result| result.is_of_main_branch()).count(), 750);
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
