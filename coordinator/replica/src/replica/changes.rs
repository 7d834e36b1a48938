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
    latest: BTreeMap<ChangedSubject, u64>,
    /// The list is complete for all changes after this log index. Earlier changes may have been
    /// evicted.
    complete_after: u64,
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

    /// Adds the changes that the log entry with the index `version` has made.
    pub fn note(&self, version: u64, changed: impl IntoIterator<Item = ChangedSubject>) {
        let mut recent = self.recent();
        for changed in changed {
            if recent.latest.get(&changed) == Some(&version) {
                continue;
            }
            if let ChangedSubject::Removed { run, .. } = &changed {
                recent.remove(&ChangedSubject::Run(*run));
            }
            recent.remove(&changed);
            recent.order.insert((version, changed.clone()));
            recent.latest.insert(changed, version);
        }
        while recent.order.len() > MAX_CHANGES
            && let Some((version, oldest)) = recent.order.pop_first()
        {
            recent.latest.remove(&oldest);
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
    fn remove(&mut self, changed: &ChangedSubject) {
        if let Some(version) = self.latest.remove(changed) {
            self.order.remove(&(version, changed.clone()));
        }
    }
}
