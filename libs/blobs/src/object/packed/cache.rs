//! Keeps the lists and tables of recently used snapshots in memory. A download consists of many
//! requests, and most of them name only chunks.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::StoredList;
use crate::{ChunkId, PackedSnapshot, SnapshotId};

/// The time after which a list is read again, because a save may have written a newer one.
const LIST_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum number of snapshots in the cache.
const MAX_SNAPSHOTS: usize = 1024;
/// The maximum memory of the cache in bytes. The newest snapshot is always kept.
const MAX_BYTES: usize = 64 << 20;

/// The cached snapshots, with the most recently used one at the front.
#[derive(Default)]
pub(crate) struct SnapshotCache(Mutex<VecDeque<Entry>>);

struct Entry {
    stored: Arc<StoredList>,
    read_at: Instant,
    table: Option<Arc<PackedSnapshot>>,
}

impl Entry {
    fn is_of(&self, snapshot: SnapshotId) -> bool {
        self.stored.list.snapshot() == snapshot
    }

    fn memory_bytes(&self) -> usize {
        self.stored.list.memory_bytes() + self.table.as_ref().map_or(0, |it| it.memory_bytes())
    }
}

impl SnapshotCache {
    pub fn find_list(&self, snapshot: SnapshotId) -> Option<Arc<StoredList>> {
        let entries = self.lock();
        let entry = entries.iter().find(|entry| entry.is_of(snapshot))?;
        (entry.read_at.elapsed() < LIST_LIFETIME).then(|| entry.stored.clone())
    }

    pub fn find_table(&self, snapshot: SnapshotId) -> Option<Arc<PackedSnapshot>> {
        self.lock().iter().find(|entry| entry.is_of(snapshot))?.table.clone()
    }

    /// Returns the tables that contain one of the chunks. With `only`, returns at most this one.
    pub fn find_containing(
        &self,
        only: Option<SnapshotId>,
        ids: &[ChunkId],
    ) -> Vec<Arc<PackedSnapshot>> {
        let find_table = |entry: &Entry| {
            let table = entry.table.as_ref().filter(|_| only.is_none_or(|id| entry.is_of(id)))?;
            ids.iter().any(|id| table.contains(id)).then(|| table.clone())
        };
        let mut entries = self.lock();
        let first = entries.iter().position(|entry| find_table(entry).is_some());
        if let Some(used) = first.and_then(|index| entries.remove(index)) {
            entries.push_front(used);
        }
        entries.iter().filter_map(find_table).collect()
    }

    /// Adds a list. The snapshot keeps its table if the list has not changed.
    pub fn insert(&self, stored: Arc<StoredList>) {
        let table = self.find_table(stored.list.snapshot());
        let table = table.filter(|table| *table.list() == stored.list);
        self.replace(Entry { stored, read_at: Instant::now(), table });
    }

    pub fn insert_table(
        &self,
        stored: Arc<StoredList>,
        table: PackedSnapshot,
    ) -> Arc<PackedSnapshot> {
        let table = Arc::new(table);
        self.replace(Entry { stored, read_at: Instant::now(), table: Some(table.clone()) });
        table
    }

    pub fn remove(&self, snapshot: SnapshotId) {
        self.lock().retain(|entry| !entry.is_of(snapshot));
    }

    fn replace(&self, new: Entry) {
        let mut entries = self.lock();
        entries.retain(|entry| !entry.is_of(new.stored.list.snapshot()));
        entries.push_front(new);
        let mut bytes = 0;
        let fitting = entries.iter().take_while(|entry| {
            bytes += entry.memory_bytes();
            bytes <= MAX_BYTES
        });
        let count = fitting.count().clamp(1, MAX_SNAPSHOTS);
        entries.truncate(count);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
