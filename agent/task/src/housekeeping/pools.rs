//! Evicts the entries of [pools](crate::pool) that exceed the limits of this agent. The least
//! recently used entries go first.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::pool::{self, Pool, PoolEntry};

const MAX_ENTRIES_IN_POOL: usize = 16;
const MAX_ENTRIES: usize = 1_000;
const MAX_UNUSED_TIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// The share of the disk that all entries together may occupy, in percent.
const MAX_DISK_PERCENT: u64 = 20;
/// Entries are evicted while less than a twentieth of the disk is free, or less than this many
/// bytes on a large disk.
const MAX_RESERVE_BYTES: u64 = 10_000_000_000;

/// The facts about an entry that determine whether it is evicted.
struct Candidate {
    path: PathBuf,
    pool: usize,
    unused: Duration,
    bytes: u64,
}

/// Locks and returns the entries that must be removed. `floor` is the number of free bytes below
/// which the agent accepts no work.
pub fn lock_evicted(data_dir: &Path, floor: u64) -> Vec<PoolEntry> {
    let (now, mut candidates) = (SystemTime::now(), Vec::new());
    for (number, pool) in Pool::all(data_dir).iter().enumerate() {
        pool.remove_if_empty();
        for path in pool.entries() {
            let Some(last_use) = pool::last_use(&path) else { continue };
            let unused = now.duration_since(last_use).unwrap_or_default();
            candidates.push(Candidate { bytes: pool::size(&path), path, pool: number, unused });
        }
    }
    let Ok(disk) = rustix::fs::statvfs(data_dir) else { return Vec::new() };
    let [total, free] = [disk.f_blocks, disk.f_bavail].map(|it| it.saturating_mul(disk.f_frsize));
    let reserve = (total / 20).min(MAX_RESERVE_BYTES).max(floor.saturating_mul(2));
    let evicted = select(candidates, total / 100 * MAX_DISK_PERCENT, reserve.saturating_sub(free));
    evicted.iter().filter_map(|path| PoolEntry::try_lock(path)).collect()
}

/// Returns the entries to evict, so that the others occupy at most `max_bytes`, and at least
/// `missing_bytes` become free.
fn select(mut candidates: Vec<Candidate>, max_bytes: u64, missing_bytes: u64) -> Vec<PathBuf> {
    candidates.sort_by_key(|candidate| candidate.unused);
    let mut counts: HashMap<usize, usize> = HashMap::new();
    let (mut kept, mut evicted): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|candidate| {
        let count = counts.entry(candidate.pool).or_default();
        *count += 1;
        *count <= MAX_ENTRIES_IN_POOL
            && candidate.unused < MAX_UNUSED_TIME
            && candidate.bytes <= max_bytes
    });
    let sum = |all: &[Candidate]| all.iter().fold(0, |sum: u64, it| sum.saturating_add(it.bytes));
    let (mut kept_bytes, mut freed_bytes) = (sum(&kept), sum(&evicted));
    while (kept.len() > MAX_ENTRIES || kept_bytes > max_bytes || freed_bytes < missing_bytes)
        && let Some(oldest) = kept.pop()
    {
        kept_bytes = kept_bytes.saturating_sub(oldest.bytes);
        freed_bytes = freed_bytes.saturating_add(oldest.bytes);
        evicted.push(oldest);
    }
    evicted.sort_by_key(|candidate| Reverse(candidate.unused));
    evicted.into_iter().map(|candidate| candidate.path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the evicted entries of one pool. Each entry is named after its unused hours.
    fn evicted(entries: &[(u64, u64)], max_bytes: u64, missing_bytes: u64) -> String {
        let candidates = entries.iter().map(|&(hours, bytes)| Candidate {
            path: PathBuf::from(hours.to_string()),
            pool: 0,
            unused: Duration::from_secs(hours * 3600),
            bytes,
        });
        let paths = select(candidates.collect(), max_bytes, missing_bytes);
        paths.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn least_recently_used_pool_entries_are_evicted_first() {
        let entries = [(2, 40), (1, 40), (3, 10)];
        assert_eq!(evicted(&entries, 100, 0), "");
        assert_eq!(evicted(&entries, 50, 0), "3 2");
        assert_eq!(evicted(&entries, 100, 5), "3");
        assert_eq!(evicted(&[(1, 500), (2, 40)], 100, 0), "1", "one entry displaces all others");
        assert_eq!(evicted(&[(1, 1), (200, 1)], 100, 0), "200");
        let many: Vec<_> = (1..=18).map(|hours| (hours, 1)).collect();
        assert_eq!(evicted(&many, 100, 0), "18 17");
    }

    #[test]
    fn a_locked_pool_entry_is_not_evicted() {
        let data = tempfile::tempdir().unwrap();
        let pool = Pool::new(data.path(), "pool").unwrap();
        let _used = pool.lock("used").unwrap();
        drop(pool.lock("free").unwrap());
        let evicted = lock_evicted(data.path(), u64::MAX);
        assert_eq!(evicted.len(), 1);
        assert!(evicted[0].path().ends_with("free"));
    }
}
