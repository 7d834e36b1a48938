//! Measures a set of cached results. Files that their snapshots share count once.
//!
//! The engine does not know the files of a snapshot. It only knows which snapshots are equal, and how
//! many bytes a task has added to its *base*, the snapshot with which it started. The other bytes
//! are charged to the base, even if no result contains the base itself. An eviction therefore never
//! hides files that another result still needs.
//!
//! The amounts depend only on the set of results, and not on the order in which they were added.

use std::collections::BTreeMap;

use super::CachedResult;
use super::limits::Amounts;

/// A snapshot counts with at least this fraction of its size. Agents do not report files as new if
/// the store has them for another reason, and the cache may keep such files for longer.
const MIN_NEW_FRACTION: u64 = 100;

/// The amounts that a set of results uses.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    results: u128,
    result_bytes: u128,
    file_bytes: u128,
    snapshots: BTreeMap<String, SnapshotUsage>,
}

/// The references to one snapshot. Both maps have the number of references for each size in bytes.
#[derive(Clone, Debug, Default)]
struct SnapshotUsage {
    /// The parts of the snapshot that results and later snapshots need.
    needed: BTreeMap<u64, usize>,
    /// The part that is charged to the base of the snapshot.
    inherited: BTreeMap<u64, usize>,
}

impl SnapshotUsage {
    fn bytes(&self) -> u128 {
        let needed = self.needed.keys().next_back().copied().unwrap_or(0);
        let inherited = self.inherited.keys().next().copied().unwrap_or(0);
        needed.saturating_sub(inherited).into()
    }
}

impl Usage {
    pub fn amounts(&self) -> Amounts {
        [self.results, self.result_bytes, self.file_bytes]
    }

    /// Returns whether a result contains this snapshot, or has it as a base.
    pub fn contains(&self, snapshot: &str) -> bool {
        self.snapshots.contains_key(snapshot)
    }

    pub fn add(&mut self, result: &CachedResult) {
        self.results += 1;
        self.result_bytes += u128::from(result.bytes);
        self.count_references(result, |sizes, bytes| *sizes.entry(bytes).or_default() += 1);
    }

    /// Reverts [`Usage::add`].
    pub fn remove(&mut self, result: &CachedResult) {
        self.results -= 1;
        self.result_bytes -= u128::from(result.bytes);
        self.count_references(result, |sizes, bytes| {
            if let Some(count @ 2..) = sizes.remove(&bytes) {
                sizes.insert(bytes, count - 1);
            }
        });
    }

    fn count_references(
        &mut self,
        result: &CachedResult,
        count: fn(&mut BTreeMap<u64, usize>, u64),
    ) {
        for (volume, snapshot) in &result.workspaces {
            self.change(&snapshot.id, |usage| count(&mut usage.needed, snapshot.bytes));
            let Some(base) = result.bases.get(volume) else { continue };
            let new_bytes = base.new_bytes.max(snapshot.bytes / MIN_NEW_FRACTION);
            let inherited = snapshot.bytes.saturating_sub(new_bytes);
            self.change(&snapshot.id, |usage| count(&mut usage.inherited, inherited));
            self.change(&base.id, |usage| count(&mut usage.needed, inherited));
        }
    }

    fn change(&mut self, snapshot: &str, change: impl FnOnce(&mut SnapshotUsage)) {
        let usage = self.snapshots.entry(snapshot.to_owned()).or_default();
        self.file_bytes -= usage.bytes();
        change(usage);
        self.file_bytes += usage.bytes();
        if usage.needed.is_empty() && usage.inherited.is_empty() {
            self.snapshots.remove(snapshot);
        }
    }
}
