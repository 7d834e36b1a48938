//! Changes of the replicated state that are kept in memory until they are written to the store.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

/// Changes that may not be in the store yet, by key. New changes are kept apart from those that are
/// being written, so that adding a change never waits for the disk.
#[derive(Debug)]
pub(super) struct PendingChanges<K, V> {
    /// The changes that were made after the latest write to the store had started.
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

    /// Returns the latest change of a key, or `None` if the store contains the current value.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.newer.get(key).or_else(|| self.being_written.get(key))
    }

    /// Returns the latest change of each key in a range. Other keys have their current value in the
    /// store.
    pub fn in_range(&self, range: impl RangeBounds<K> + Clone) -> BTreeMap<K, V> {
        let copy = |(key, change): (&K, &V)| (key.clone(), change.clone());
        let mut changes: BTreeMap<K, V> =
            self.being_written.range(range.clone()).map(copy).collect();
        changes.extend(self.newer.range(range).map(copy));
        changes
    }

    /// Returns all changes that must be written to the store now. The previous write must be
    /// finished.
    pub fn begin_write(&mut self) -> Arc<BTreeMap<K, V>> {
        self.being_written = Arc::new(std::mem::take(&mut self.newer));
        self.being_written.clone()
    }

    /// Removes the changes that are now in the store. Later changes are kept.
    pub fn finish_write(&mut self) {
        self.being_written = Arc::default();
    }

    /// Removes all changes, because the content of the store was replaced.
    pub fn clear(&mut self) {
        *self = PendingChanges::default();
    }
}
