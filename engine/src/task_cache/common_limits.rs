//! The eviction rules before generation 16, whose limits apply to all namespaces together. They must
//! not change, because the logs of older releases are replayed with them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::CachedResult;
use super::inputs::MAX_CANDIDATES;
use super::limits::MAIN_BRANCH_PERCENT;
use crate::Time;

/// The maximum number of results in the cache.
pub(super) const MAX_RESULTS: usize = 1_000;
/// The maximum total size of all cached results without their snapshots, in bytes.
const MAX_TOTAL_RESULT_BYTES: u64 = 16 << 20;
/// The maximum total size of the files in all snapshots of cached results, in bytes. Files that
/// several snapshots share are counted for each of them.
pub(super) const MAX_TOTAL_SNAPSHOT_BYTES: u64 = 20 << 30;

/// Returns the keys of the expired results, and of the least recently used ones that exceed the
/// limits. Only other results of main branches can displace those of a main branch.
pub(super) fn find_evicted(all: &BTreeMap<String, Arc<CachedResult>>, now: Time) -> Vec<String> {
    let unexpired = all.iter().filter(|(_, result)| !result.is_expired(now));
    let mut kept = unexpired.map(|(key, result)| (key.as_str(), &**result)).collect();
    evict_surplus_inputs(&mut kept);
    evict_oldest(&mut kept, true);
    evict_oldest(&mut kept, false);
    all.keys().filter(|key| !kept.contains_key(key.as_str())).cloned().collect()
}

/// Keeps only the most recently used results of each base key.
fn evict_surplus_inputs(known: &mut BTreeMap<&str, &CachedResult>) {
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
    known.retain(|key, _| !surplus.contains(*key));
}

/// Removes either results of main branches until they are within their part of the limits, or other
/// results until the whole cache is within the limits.
fn evict_oldest(known: &mut BTreeMap<&str, &CachedResult>, of_main_branch: bool) {
    let percent = if of_main_branch { MAIN_BRANCH_PERCENT } else { 100 };
    let exceeds = |value: u64, limit: u64| value > limit * percent / 100;
    let counted = known.values().filter(|it| !of_main_branch || it.is_of_main_branch());
    let mut count = counted.clone().count() as u64;
    let mut results: u64 = counted.clone().map(|it| it.bytes).sum();
    let mut files: u64 = counted.map(|it| it.snapshot_bytes()).sum();
    while exceeds(count, MAX_RESULTS as u64)
        || exceeds(results, MAX_TOTAL_RESULT_BYTES)
        || exceeds(files, MAX_TOTAL_SNAPSHOT_BYTES)
    {
        let evictable = known.values().filter(|it| it.is_of_main_branch() == of_main_branch);
        let oldest = evictable.min_by_key(|it| (it.used, &it.key)).map(|it| it.key.clone());
        let Some(gone) = oldest.and_then(|key| known.remove(key.as_str())) else { return };
        count -= 1;
        results -= gone.bytes;
        files -= gone.snapshot_bytes();
    }
}
