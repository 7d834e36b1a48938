//! A view of the key-value store that includes changes that are not written to it yet.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_store::{Batch, Range, Store, Visit};

use super::pending::PendingChanges;
use crate::error::Result;

/// Changed values by store key. `None` marks a deleted value.
pub(super) type ChangedValues = BTreeMap<Vec<u8>, Option<Arc<[u8]>>>;
type PendingValues = PendingChanges<Vec<u8>, Option<Arc<[u8]>>>;

/// A write buffer on top of the store: changed values stay in memory until they are flushed.
/// Intended for small values that change often. Cheap to clone.
#[derive(Clone)]
pub(super) struct Overlay {
    store: Arc<dyn Store>,
    pending_changes: Arc<Mutex<PendingValues>>,
}

impl Overlay {
    pub(super) fn new(store: Arc<dyn Store>) -> Overlay {
        Overlay { store, pending_changes: Arc::default() }
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Arc<[u8]>>> {
        // Memory must be read before the store. Otherwise, a value that is persisted at the same
        // moment could be missed.
        if let Some(newer) = self.pending_changes().get(key) {
            return Ok(newer.clone());
        }
        Ok(self.store.get(key)?.map(Arc::from))
    }

    /// Calls `visit` for all keys and values in a range, in ascending order of the keys, until
    /// `visit` returns `Break`.
    pub(super) fn scan(&self, range: Range, visit: &mut Visit<'_>) -> Result<()> {
        if tenon_store::is_empty(&range) {
            return Ok(());
        }
        let mut newer = self.pending_changes().in_range(range.clone()).into_iter().peekable();
        let mut flow = ControlFlow::Continue(());
        self.store.scan(range, false, &mut |key, value| {
            while let Some((before, value)) = newer.next_if(|(newer, _)| newer.as_slice() < key) {
                if let Some(value) = value {
                    flow = visit(&before, &value);
                }
                if flow.is_break() {
                    return flow;
                }
            }
            flow = match newer.next_if(|(newer, _)| newer.as_slice() == key) {
                Some((_, Some(newer))) => visit(key, &newer),
                Some((_, None)) => flow,
                None => visit(key, value),
            };
            flow
        })?;
        for (key, value) in newer {
            if flow.is_break() {
                break;
            }
            if let Some(value) = value {
                flow = visit(&key, &value);
            }
        }
        Ok(())
    }

    pub(super) fn put(&self, key: Vec<u8>, value: impl Into<Arc<[u8]>>) {
        self.pending_changes().insert(key, Some(value.into()));
    }

    pub(super) fn remove(&self, key: Vec<u8>) {
        self.pending_changes().insert(key, None);
    }

    /// Starts a flush and returns the changed values to write to the store.
    pub(super) fn begin_write(&self) -> Arc<ChangedValues> {
        self.pending_changes().begin_write()
    }

    /// Completes a flush by dropping the values that were written from memory.
    pub(super) fn finish_write(&self) {
        self.pending_changes().finish_write();
    }

    /// Discards all buffered changes. Called after the content of the store has been replaced.
    pub(super) fn clear(&self) {
        self.pending_changes().clear();
    }

    fn pending_changes(&self) -> MutexGuard<'_, PendingValues> {
        self.pending_changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the changed values to a write batch for the store.
pub(super) fn add_to_batch(changes: &ChangedValues, batch: &mut Batch) {
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(key.clone(), value.to_vec()),
            None => batch.delete(key.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_store::{MemoryStore, prefix};

    use super::*;

    /// Returns the visible keys and values as text. The scan stops after the key `last`.
    fn visible_entries(overlay: &Overlay, last: &str) -> String {
        let mut seen = String::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            seen +=
                &format!("{}={} ", String::from_utf8_lossy(key), String::from_utf8_lossy(value));
            if key == last.as_bytes() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        overlay.scan(prefix(b"a"), &mut visit).unwrap();
        seen
    }

    fn store_with(entries: &[&str]) -> (Arc<MemoryStore>, Overlay) {
        let store = Arc::new(MemoryStore::new());
        let mut batch = Batch::new();
        entries.iter().for_each(|key| batch.put(*key, "old"));
        store.write(batch).unwrap();
        (store.clone(), Overlay::new(store))
    }

    fn write(store: &MemoryStore, changes: &ChangedValues) {
        let mut batch = Batch::new();
        add_to_batch(changes, &mut batch);
        store.write(batch).unwrap();
    }

    #[test]
    fn changes_are_visible_before_and_after_they_are_stored() {
        let (store, overlay) = store_with(&["a2", "a4", "a5", "b"]);
        for key in ["a1", "a3", "a4", "a6"] {
            overlay.put(key.into(), *b"new");
        }
        overlay.remove(b"a5".to_vec());
        overlay.remove(b"a0".to_vec());
        let check = || {
            let all = "a1=new a2=old a3=new a4=new a6=new ";
            assert_eq!(visible_entries(&overlay, ""), all);
            for (at, last) in ["a1", "a2", "a3", "a4", "a6"].into_iter().enumerate() {
                assert_eq!(visible_entries(&overlay, last), all[..(at + 1) * 7]);
            }
            assert_eq!(overlay.get(b"a5").unwrap(), None);
            assert_eq!(overlay.get(b"a4").unwrap().as_deref(), Some(b"new".as_slice()));
        };
        check();
        let changes = overlay.begin_write();
        check();
        write(&store, &changes);
        check();
        overlay.finish_write();
        check();
        assert!(overlay.begin_write().is_empty());
    }

    #[test]
    fn changes_during_a_write_are_stored_by_the_next_one() {
        let (store, overlay) = store_with(&["a1", "a2", "a3"]);
        overlay.put(b"a1".to_vec(), *b"new");
        overlay.put(b"a2".to_vec(), *b"new");
        overlay.remove(b"a3".to_vec());
        let changes = overlay.begin_write();
        overlay.remove(b"a1".to_vec());
        overlay.put(b"a2".to_vec(), *b"2nd");
        overlay.put(b"a3".to_vec(), *b"2nd");
        for _ in 0..2 {
            assert_eq!(visible_entries(&overlay, ""), "a2=2nd a3=2nd ");
            assert_eq!(overlay.get(b"a1").unwrap(), None);
            write(&store, &changes);
        }
        overlay.finish_write();
        assert_eq!(visible_entries(&overlay, ""), "a2=2nd a3=2nd ");
        write(&store, &overlay.begin_write());
        overlay.finish_write();
        assert_eq!(visible_entries(&overlay, ""), "a2=2nd a3=2nd ");
        assert_eq!(store.get(b"a1").unwrap(), None);
    }
}
