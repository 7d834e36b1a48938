//! Changes of the replicated state that are kept in memory until they are written to the store.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

/// A buffer of changes, by key, that may not have reached the store yet. New changes are kept
/// separate from the changes being flushed, so an insert never waits for the disk.
#[derive(Debug)]
pub(super) struct PendingChanges<K, V> {
    /// The changes made since the latest write to the store began.
    newer: BTreeMap<K, V>,
    /// The changes that are currently being written to the store. Empty if there is no write in
    /// progress.
    being_written: Arc<BTreeMap<K, V>>,
}

impl<K, V> Default for PendingChanges<K, V> {
    fn default() -> Self {
        PendingChanges { newer: BTreeMap::new(), being_written: Arc::default() }
    }
}

impl<K: Ord + Clone, V: Clone> PendingChanges<K, V> {
    /// Adds a change, which replaces earlier changes of the same key.
    pub fn insert(&mut self, key: K, change: V) {
        self.newer.insert(key, change);
    }

    /// Returns the latest pending change for a key, or `None` if the store is up to date for that
    /// key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.newer.get(key).or_else(|| self.being_written.get(key))
    }

    /// Returns the latest pending change for each key in a range. Keys that are up to date in the
    /// store are omitted.
    pub fn in_range(&self, range: impl RangeBounds<K> + Clone) -> BTreeMap<K, V> {
        let copy = |(key, change): (&K, &V)| (key.clone(), change.clone());
        let mut changes: BTreeMap<K, V> =
            self.being_written.range(range.clone()).map(copy).collect();
        changes.extend(self.newer.range(range).map(copy));
        changes
    }

    /// Starts a flush and returns the changes to write to the store. The previous flush must have
    /// finished.
    pub fn begin_write(&mut self) -> Arc<BTreeMap<K, V>> {
        self.being_written = Arc::new(std::mem::take(&mut self.newer));
        self.being_written.clone()
    }

    /// Completes a flush by dropping the changes that were written. Newer changes are kept.
    pub fn finish_write(&mut self) {
        self.being_written = Arc::default();
    }

    /// Discards all pending changes. Called after the content of the store has been replaced.
    pub fn clear(&mut self) {
        *self = PendingChanges::default();
    }
}
