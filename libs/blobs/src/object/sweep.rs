//! Garbage collection in an object store: deletes old data that no registered cluster needs.
//!
//! The store is listed page by page, so the memory depends on the needed data and not on the size of
//! the bucket. The needed snapshots are determined first. A snapshot that is saved later is safe,
//! because it only uses new objects, and those of snapshots that were needed or new at that time.

mod chunks;
mod packs;

use std::collections::BTreeSet;
use std::time::Duration;

pub(super) use chunks::DeletionLocks;

use super::ObjectStore;
use super::registrations::OtherClusters;
use crate::{Result, SnapshotId};

/// The time within which a save must be complete, and its snapshot registered. Younger packs and
/// lists are never deleted.
pub const GRACE_PERIOD: Duration = Duration::from_hours(2 * 24);
const GRACE_SECONDS: i64 = GRACE_PERIOD.as_secs() as i64;

/// The result of a garbage collection in an object store.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SweepOutcome {
    /// The number of deleted objects.
    pub deleted: u64,
    /// The URL of a file that records a cluster with unknown needs, if it has kept single chunks
    /// from being deleted. Such a cluster has an older release, and uses no packs.
    pub blocked_by: Option<String>,
}

/// One garbage collection.
struct Sweep<'a> {
    store: &'a ObjectStore,
    cluster: &'a str,
    others: OtherClusters,
    /// The snapshots that this cluster or another one needs.
    needed: BTreeSet<SnapshotId>,
    outcome: SweepOutcome,
    /// The error of the last deletion that has failed. One protected object must not keep all others
    /// from being deleted.
    failure: Option<crate::Error>,
}

impl ObjectStore {
    /// Deletes the old objects that neither `cluster` nor another cluster needs. `needed` must
    /// contain all snapshots that `cluster` needed immediately before the call.
    pub fn sweep(&self, cluster: &str, mut needed: BTreeSet<SnapshotId>) -> Result<SweepOutcome> {
        let others = self.read_other_clusters(cluster)?;
        needed.extend(others.known.iter().flat_map(|other| &other.snapshots));
        let outcome = SweepOutcome::default();
        let mut sweep = Sweep { store: self, cluster, others, needed, outcome, failure: None };
        sweep.delete_packs()?;
        sweep.delete_chunks()?;
        sweep.failure.map_or(Ok(sweep.outcome), Err)
    }
}

impl Sweep<'_> {
    /// Returns whether an object that was written at this time must be kept, even if no needed
    /// snapshot refers to it. Saves can reuse it for `min_age` seconds.
    fn is_protected(&self, written: i64, min_age: i64, began: i64) -> bool {
        // If another cluster is stopped, its last snapshots are not in its registration.
        let may_be_unregistered =
            |updated: i64| (updated - min_age..=updated + GRACE_SECONDS).contains(&written);
        written >= began - min_age
            || self.others.known.iter().any(|other| may_be_unregistered(other.updated))
    }

    /// Returns whether a cluster has registered during the sweep. A cluster that is being restored
    /// relies on old objects without writing them again, so nothing more may be deleted.
    fn must_stop(&self) -> Result<bool> {
        self.store.has_new_cluster(self.cluster, &self.others.known)
    }
}

#[cfg(test)]
mod tests;
