//! Remembers which runs and stored objects have changed recently, for the watch requests of
//! clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_engine::RunId;
use tokio::sync::watch;

use super::Replica;
use super::objects::ObjectKey;

/// Maximum number of entries in the change list. Each run or stored object has one entry, for its
/// latest change.
const MAX_CHANGES: usize = 100_000;
/// The number of removed runs and objects that the list can always contain.
const MIN_REMOVALS: usize = 2_000;
/// The number of further removals that each other entry permits. The list thus grows with the stored
/// data, which a reader that has missed changes must read again, and not with the number of past runs.
const REMOVALS_PER_OTHER_CHANGE: usize = 2;

/// Identifies a run or stored object that has changed. It omits the new state to save memory, since
/// many changes are retained.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangedSubject {
    /// A stored object was created, changed or removed.
    Object(Arc<ObjectKey>),
    /// A run or one of its objects has changed.
    Run(RunId),
    /// A run was removed from the history together with its objects.
    Removed {
        /// The ID of the removed run.
        run: RunId,
        /// The kind, namespace and name of the removed run.
        key: Arc<ObjectKey>,
    },
}

/// The latest changes of runs and stored objects since the start of this process. Clones are cheap.
#[derive(Clone)]
pub struct Changes {
    recent: Arc<Mutex<RecentChanges>>,
    version: watch::Sender<u64>,
}

#[derive(Default)]
struct RecentChanges {
    /// The latest change of each run or object, sorted by log index.
    order: BTreeSet<(u64, ChangedSubject)>,
    latest: BTreeMap<ChangedSubject, LatestChange>,
    /// The number of entries for removed runs and objects.
    removals: usize,
    /// The list is complete for all changes after this log index. Earlier changes may have been
    /// evicted.
    complete_after: u64,
}

struct LatestChange {
    version: u64,
    is_removal: bool,
}

impl Changes {
    /// Creates an empty list of changes. Changes up to the log index `version` are unknown.
    pub fn after(version: u64) -> Changes {
        let recent = RecentChanges { complete_after: version, ..RecentChanges::default() };
        Changes { recent: Arc::new(Mutex::new(recent)), version: watch::channel(version).0 }
    }

    /// Returns the log index of the latest change. Any object read after this call reflects at
    /// least that index.
    pub fn version(&self) -> u64 {
        *self.version.borrow()
    }

    /// Returns a channel that always contains the log index of the latest change.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Returns the changes after the log index `version` in order, each with its log index. Returns
    /// `None` if the list does not go back so far.
    pub fn since(&self, version: u64) -> Option<Vec<(u64, ChangedSubject)>> {
        let recent = self.recent();
        // The default key sorts before all other keys.
        let first = (version + 1, ChangedSubject::Object(Arc::default()));
        (version >= recent.complete_after).then(|| recent.order.range(first..).cloned().collect())
    }

    /// Adds the changes that the log entry with the index `version` has made. `is_removed` returns
    /// whether a stored object no longer exists.
    pub fn note(
        &self,
        version: u64,
        changed: impl IntoIterator<Item = ChangedSubject>,
        is_removed: impl Fn(&ObjectKey) -> bool,
    ) {
        let mut recent = self.recent();
        for changed in changed {
            if recent.latest.get(&changed).is_some_and(|latest| latest.version == version) {
                continue;
            }
            if let ChangedSubject::Removed { run, .. } = &changed {
                recent.remove(&ChangedSubject::Run(*run));
            }
            recent.remove(&changed);
            let is_removal = match &changed {
                ChangedSubject::Object(key) => is_removed(key),
                ChangedSubject::Run(_) => false,
                ChangedSubject::Removed { .. } => true,
            };
            recent.removals += usize::from(is_removal);
            recent.order.insert((version, changed.clone()));
            recent.latest.insert(changed, LatestChange { version, is_removal });
        }
        while recent.is_too_long()
            && let Some((version, oldest)) = recent.order.first().cloned()
        {
            recent.remove(&oldest);
            recent.complete_after = version;
        }
        drop(recent);
        self.version.send_replace(version);
    }

    fn recent(&self) -> MutexGuard<'_, RecentChanges> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Replica {
    /// Clears the list of changes after the state was loaded, because earlier changes are unknown.
    pub(super) fn reset_changes(&self) {
        // The version must not be 0, which means "any version" in requests of clients.
        let version = self.meta.changed.max(1);
        *self.changes.recent() =
            RecentChanges { complete_after: version, ..RecentChanges::default() };
        self.changes.version.send_replace(version);
    }
}

impl RecentChanges {
    fn is_too_long(&self) -> bool {
        let others = self.order.len() - self.removals;
        self.order.len() > MAX_CHANGES
            || self.removals > MIN_REMOVALS + REMOVALS_PER_OTHER_CHANGE * others
    }

    fn remove(&mut self, changed: &ChangedSubject) {
        if let Some(LatestChange { version, is_removal }) = self.latest.remove(changed) {
            self.order.remove(&(version, changed.clone()));
            self.removals -= usize::from(is_removal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::forget_tests::id;

    #[test]
    fn the_list_grows_with_the_kept_runs_and_not_with_the_removed_ones() {
        const KEPT: u64 = 100;
        let changes = Changes::after(0);
        for number in KEPT..10_000 {
            let removed = ChangedSubject::Removed { run: id(number - KEPT), key: Arc::default() };
            changes.note(number, [ChangedSubject::Run(id(number)), removed], |_| false);
        }
        assert_eq!(changes.recent().order.len(), MIN_REMOVALS + 300);
        assert_eq!(changes.since(8_999).unwrap().len(), 1_100);
        assert_eq!(changes.since(5_000), None);
    }

    #[test]
    fn removed_objects_are_limited_like_removed_runs() {
        let changes = Changes::after(0);
        for number in 1..5_000 {
            let key = Arc::new(ObjectKey::new("Delivery", "", &number.to_string()));
            changes.note(2 * number, [ChangedSubject::Object(key.clone())], |_| false);
            changes.note(2 * number + 1, [ChangedSubject::Object(key)], |_| true);
        }
        assert_eq!(changes.recent().order.len(), MIN_REMOVALS);
    }
}
