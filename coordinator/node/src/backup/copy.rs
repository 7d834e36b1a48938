//! Copies the chunks of snapshots that a store does not have yet, and finds incomplete snapshots.
//!
//! A backup copies from the cluster to its destination, a restore from the destination to the new
//! cluster, and a verification from the destination to [`NoStore`].

use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, SnapshotId, chunks_of};

use super::error::{BackupError, Result};
use super::serve::MAX_CHUNKS_PER_REQUEST;

/// The number of threads that transfer chunks.
const THREADS: usize = 6;

/// Returns those of the requested chunks that exist and match their IDs.
pub(super) type ChunkSource<'a> = &'a (dyn Fn(&[ChunkId]) -> Result<Vec<EncodedChunk>> + Sync);

/// Like [`ChunkSource`], for chunks of the given snapshot.
pub(super) type SnapshotChunkSource<'a> =
    &'a (dyn Fn(SnapshotId, &[ChunkId]) -> Result<Vec<EncodedChunk>> + Sync);

/// A store that receives chunks, and knows which ones it already has.
pub(super) struct Target<'a> {
    store: &'a dyn ChunkStore,
    had: &'a (dyn Fn(&ChunkId) -> bool + Sync),
    added: Mutex<HashSet<ChunkId>>,
    added_bytes: AtomicU64,
    progress: &'a (dyn Fn(u64) + Sync),
}

/// The result of [`Target::copy_snapshots`].
pub(super) struct Copied {
    /// The chunks of the snapshots that the target has now.
    pub chunks: BTreeSet<ChunkId>,
    /// The snapshots with a chunk that neither the source nor the target has.
    pub incomplete: BTreeSet<SnapshotId>,
}

impl<'a> Target<'a> {
    /// `had` tells whether the store had a chunk before. `progress` receives the number of bytes
    /// that were added so far.
    pub fn new(
        store: &'a dyn ChunkStore,
        had: &'a (dyn Fn(&ChunkId) -> bool + Sync),
        progress: &'a (dyn Fn(u64) + Sync),
    ) -> Target<'a> {
        Target { store, had, added: Mutex::default(), added_bytes: AtomicU64::new(0), progress }
    }

    pub fn has(&self, id: &ChunkId) -> bool {
        (self.had)(id) || lock(&self.added).contains(id)
    }

    /// Reads those of the chunks that the store has, and returns the IDs of the intact ones.
    pub fn find_intact(&self, ids: &[ChunkId]) -> Result<HashSet<ChunkId>> {
        let present: Vec<ChunkId> = ids.iter().filter(|id| self.has(id)).copied().collect();
        let intact = read_intact(self.store, &present, &|_, _| {})?;
        Ok(intact.iter().map(|chunk| chunk.id).collect())
    }

    pub fn added_bytes(&self) -> u64 {
        self.added_bytes.load(Ordering::Relaxed)
    }

    pub fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.store.put(chunks)?;
        let mut added = lock(&self.added);
        let new = chunks.iter().filter(|chunk| added.insert(chunk.id));
        let bytes: u64 = new.map(|chunk| chunk.bytes.len() as u64).sum();
        drop(added);
        (self.progress)(self.added_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes);
        Ok(())
    }

    /// Copies all chunks of these snapshots that the target lacks.
    pub fn copy_snapshots(
        &self,
        snapshots: &BTreeSet<SnapshotId>,
        source: SnapshotChunkSource<'_>,
    ) -> Result<Copied> {
        let snapshots: Vec<SnapshotId> = snapshots.iter().copied().collect();
        let needed = Mutex::new(BTreeSet::new());
        let incomplete = Mutex::new(BTreeSet::new());
        let groups = Mutex::new(Vec::new());
        in_parallel(&snapshots, |snapshot| {
            let (mut chunks, is_readable) = self.read_manifest(*snapshot, source)?;
            let mut needed = lock(&needed);
            chunks.retain(|id| needed.insert(*id) && !self.has(id));
            chunks.shrink_to_fit();
            lock(&groups).extend((!chunks.is_empty()).then_some((*snapshot, chunks)));
            if !is_readable {
                lock(&incomplete).insert(*snapshot);
            }
            Ok(())
        })?;
        let mut chunks: BTreeSet<ChunkId> = std::mem::take(&mut *lock(&needed));
        self.copy_groups(std::mem::take(&mut *lock(&groups)), source)?;
        let absent: HashSet<ChunkId> = chunks.iter().filter(|id| !self.has(id)).copied().collect();
        if !absent.is_empty() {
            // The manifests are read again, because their lists together can be very large.
            let find_absent = |snapshot: SnapshotId| -> Result<Vec<ChunkId>> {
                let (mut chunks, _) = self.read_manifest(snapshot, source)?;
                chunks.retain(|id| absent.contains(id) && !self.has(id));
                chunks.sort_unstable();
                chunks.dedup();
                Ok(chunks)
            };
            // Each chunk was requested from only one snapshot. Others may have their own copy of it.
            let affected = Mutex::new(Vec::new());
            in_parallel(&snapshots, |snapshot| {
                let ids = find_absent(*snapshot)?;
                lock(&affected).extend((!ids.is_empty()).then_some(*snapshot));
                let mut batches = ids.chunks(MAX_CHUNKS_PER_REQUEST);
                batches.try_for_each(|batch| self.put(&source(*snapshot, batch)?))
            })?;
            let affected = std::mem::take(&mut *lock(&affected));
            in_parallel(&affected, |snapshot| {
                if !find_absent(*snapshot)?.is_empty() {
                    lock(&incomplete).insert(*snapshot);
                }
                Ok(())
            })?;
            chunks.retain(|id| self.has(id));
        }
        let incomplete = std::mem::take(&mut *lock(&incomplete));
        Ok(Copied { chunks, incomplete })
    }

    /// Copies chunks snapshot by snapshot.
    fn copy_groups(
        &self,
        groups: Vec<(SnapshotId, Vec<ChunkId>)>,
        source: SnapshotChunkSource<'_>,
    ) -> Result<()> {
        let copy = |(snapshot, ids): &(SnapshotId, Vec<ChunkId>)| {
            self.copy_chunks(ids, &|batch| source(*snapshot, batch))
        };
        // A large group uses several threads by itself.
        let (small, large): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|(_, ids)| ids.len() <= MAX_CHUNKS_PER_REQUEST);
        in_parallel(&small, copy)?;
        large.iter().try_for_each(copy)
    }

    /// Copies those of the chunks that the source has.
    pub fn copy_chunks(&self, ids: &[ChunkId], source: ChunkSource<'_>) -> Result<()> {
        let batches: Vec<&[ChunkId]> = ids.chunks(MAX_CHUNKS_PER_REQUEST).collect();
        in_parallel(&batches, |batch| self.put(&source(batch)?))
    }

    /// Returns the chunks of a snapshot that are known, and whether its whole manifest was readable.
    fn read_manifest(
        &self,
        snapshot: SnapshotId,
        source: SnapshotChunkSource<'_>,
    ) -> Result<(Vec<ChunkId>, bool)> {
        let source = |ids: &[ChunkId]| source(snapshot, ids);
        let reader = CopyOnRead { target: self, source: &source, failure: Mutex::default() };
        let mut chunks = Vec::new();
        let result = chunks_of(snapshot, &reader, &mut |id| chunks.push(id));
        let failure = lock(&reader.failure).take();
        failure.map_or(Ok((chunks, result.is_ok())), Err)
    }
}

/// A store that reads chunks from the target. It first copies those that are missing or damaged.
struct CopyOnRead<'a> {
    target: &'a Target<'a>,
    source: ChunkSource<'a>,
    /// The error of the source or the target. Other errors mean that a snapshot is incomplete.
    failure: Mutex<Option<BackupError>>,
}

impl CopyOnRead<'_> {
    fn read(&self, id: ChunkId) -> Result<Option<EncodedChunk>> {
        if self.target.has(&id)
            && let Some(chunk) = read_intact(self.target.store, &[id], &|_, _| {})?.pop()
        {
            return Ok(Some(chunk));
        }
        let mut chunks = (self.source)(&[id])?;
        self.target.put(&chunks)?;
        Ok(chunks.pop())
    }
}

impl ChunkStore for CopyOnRead<'_> {
    fn missing(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<ChunkId>> {
        Ok(ids.iter().filter(|id| !self.target.has(id)).copied().collect())
    }

    fn put(&self, chunks: &[EncodedChunk]) -> tenon_blobs::Result<()> {
        self.target.store.put(chunks)
    }

    fn get(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<EncodedChunk>> {
        let read = |id: &ChunkId| match self.read(*id) {
            Ok(chunk) => chunk.ok_or(Error::Missing { id: *id }),
            Err(error) => {
                *lock(&self.failure) = Some(error);
                Err(Error::Cancelled)
            }
        };
        ids.iter().map(read).collect()
    }
}

/// A store that has no chunks, and discards those that it receives.
pub(super) struct NoStore;

impl ChunkStore for NoStore {
    fn missing(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<ChunkId>> {
        Ok(ids.to_vec())
    }

    fn put(&self, _: &[EncodedChunk]) -> tenon_blobs::Result<()> {
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<EncodedChunk>> {
        ids.first().map_or(Ok(Vec::new()), |id| Err(Error::Missing { id: *id }))
    }
}

/// The reason why a stored chunk cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    Missing,
    Damaged,
}

/// Returns the chunks that exist and match their IDs, and calls `report` for the others.
pub(super) fn read_intact(
    store: &dyn ChunkStore,
    ids: &[ChunkId],
    report: &dyn Fn(ChunkId, Defect),
) -> Result<Vec<EncodedChunk>> {
    let mut remaining = ids.to_vec();
    let mut chunks = loop {
        let (id, defect) = match store.get(&remaining) {
            Ok(chunks) => break chunks,
            Err(Error::Missing { id }) => (id, Defect::Missing),
            Err(Error::Damaged { id, .. }) => (id, Defect::Damaged),
            Err(error) => return Err(error.into()),
        };
        report(id, defect);
        remaining.retain(|other| *other != id);
    };
    let mut buffer = Vec::new();
    chunks.retain(|chunk| {
        let is_intact = chunk.unpack(&mut buffer).is_ok();
        if !is_intact {
            report(chunk.id, Defect::Damaged);
        }
        is_intact
    });
    Ok(chunks)
}

/// Calls `work` for each item on several threads. Stops after the first error.
fn in_parallel<T: Sync>(items: &[T], work: impl Fn(&T) -> Result<()> + Sync) -> Result<()> {
    let next = AtomicUsize::new(0);
    let failure = Mutex::new(None);
    std::thread::scope(|scope| {
        for _ in 0..THREADS.min(items.len()) {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if let Err(error) = work(item) {
                        next.store(items.len(), Ordering::Relaxed);
                        lock(&failure).get_or_insert(error);
                    }
                }
            });
        }
    });
    failure.into_inner().unwrap_or_else(PoisonError::into_inner).map_or(Ok(()), Err)
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
