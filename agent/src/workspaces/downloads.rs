//! Keeps the chunks that the agent has downloaded for claims. All copies of a snapshot share one
//! download, and a later snapshot, also of another run, only needs the chunks that differ.
//!
//! This is only a cache. If it fails or is full, chunks are downloaded again.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, LocalStore, Result, SnapshotId};
use tenon_task::directories::make_dir;

/// The size in bytes above which no chunks are added.
const MAX_BYTES: u64 = 10 << 30;
/// How long a downloaded chunk is kept after a restore has last used it.
const RETENTION: Duration = Duration::from_hours(24);
/// How long an unused chunk is kept while the cache is full.
const RETENTION_IF_FULL: Duration = Duration::from_mins(10);

pub(super) struct Downloads {
    dir: PathBuf,
    /// The disk space in bytes that the cache leaves free.
    min_free_bytes: u64,
    store: OnceLock<Option<LocalStore>>,
    /// The chunks that a thread is downloading.
    in_progress: Mutex<HashSet<ChunkId>>,
    has_progressed: Condvar,
}

impl Downloads {
    /// `floor` is the free disk space in bytes that the agent needs to accept tasks.
    pub fn new(dir: PathBuf, floor: u64) -> Downloads {
        let (store, in_progress, has_progressed) = Default::default();
        Downloads {
            dir,
            min_free_bytes: floor.saturating_mul(2),
            store,
            in_progress,
            has_progressed,
        }
    }

    /// Deletes the chunks that were not used recently, or all of them. Blocks the thread.
    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    pub fn evict(&self, deletes_all: bool) -> Result<()> {
        let Some(store) = self.dir.exists().then(|| self.store()).flatten() else { return Ok(()) };
        let retention = if deletes_all {
            Duration::ZERO
        } else if store.size().bytes >= MAX_BYTES {
            RETENTION_IF_FULL
        } else {
            RETENTION
        };
        store.sweep(&|_| false, retention).map(drop)
    }

    fn store(&self) -> Option<&LocalStore> {
        let open = || {
            let created = make_dir(&self.dir, 0o700).map_err(|error| error.to_string());
            let opened = created.and_then(|()| {
                LocalStore::open(&self.dir, self.min_free_bytes).map_err(|error| error.to_string())
            });
            opened.inspect_err(|error| tracing::warn!(error, "cannot keep downloaded files")).ok()
        };
        self.store.get_or_init(open).as_ref()
    }

    /// Waits until no other thread downloads one of these chunks, and reserves those that are missing.
    fn reserve_missing(&self, store: &LocalStore, ids: &[ChunkId]) -> Reservation<'_> {
        let is_busy = |busy: &mut HashSet<ChunkId>| ids.iter().any(|id| busy.contains(id));
        let busy = self.has_progressed.wait_while(lock(&self.in_progress), is_busy);
        let mut busy = busy.unwrap_or_else(PoisonError::into_inner);
        let missing = store.missing(ids).unwrap_or_else(|_| ids.to_vec());
        busy.extend(&missing);
        Reservation { downloads: self, ids: missing }
    }
}

/// The chunks that one thread downloads. Other threads wait for them until this value is dropped.
struct Reservation<'a> {
    downloads: &'a Downloads,
    ids: Vec<ChunkId>,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        lock(&self.downloads.in_progress).retain(|id| !self.ids.contains(id));
        self.downloads.has_progressed.notify_all();
    }
}

/// The store for one transfer. It only asks the cluster for the chunks that the cache lacks.
pub(super) struct CachedSource {
    downloads: Option<Arc<Downloads>>,
    cluster: Arc<dyn ChunkStore>,
    selected: Mutex<Option<SnapshotId>>,
    downloaded_bytes: AtomicU64,
}

impl CachedSource {
    pub fn new(downloads: Option<Arc<Downloads>>, cluster: Arc<dyn ChunkStore>) -> CachedSource {
        CachedSource { downloads, cluster, selected: Mutex::default(), downloaded_bytes: 0.into() }
    }

    /// Returns the size of the chunks that have come from the cluster.
    pub fn downloaded_bytes(&self) -> u64 {
        self.downloaded_bytes.load(Ordering::Relaxed)
    }

    fn download(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let selected = *lock(&self.selected);
        selected.map_or(Ok(()), |id| self.cluster.select_snapshot(id))?;
        let chunks = self.cluster.get(ids)?;
        let bytes = chunks.iter().map(|chunk| chunk.bytes.len() as u64).sum();
        self.downloaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(chunks)
    }
}

impl ChunkStore for CachedSource {
    fn select_snapshot(&self, id: SnapshotId) -> Result<()> {
        *lock(&self.selected) = Some(id);
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let cache =
            self.downloads.as_deref().and_then(|downloads| Some((downloads, downloads.store()?)));
        let Some((downloads, store)) = cache else { return self.download(ids) };
        let reservation = downloads.reserve_missing(store, ids);
        let new = self.download(&reservation.ids)?;
        if store.size().bytes < MAX_BYTES {
            let mut buffer = Vec::new();
            new.iter().try_for_each(|chunk| chunk.unpack(&mut buffer).map(drop))?;
            if let Err(error) = store.put(&new) {
                tracing::debug!(%error, "cannot keep downloaded files");
            }
        }
        drop(reservation);
        let mut found: HashMap<ChunkId, EncodedChunk> =
            new.into_iter().map(|chunk| (chunk.id, chunk)).collect();
        let cached = Vec::from_iter(ids.iter().filter(|id| !found.contains_key(id)).copied());
        // A chunk may have been evicted or damaged since it was looked up.
        let chunks = store.get(&cached).or_else(|_| self.download(&cached))?;
        found.extend(chunks.into_iter().map(|chunk| (chunk.id, chunk)));
        ids.iter().map(|id| found.get(id).cloned().ok_or(Error::Missing { id: *id })).collect()
    }

    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        self.cluster.missing(ids)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.cluster.put(chunks)
    }

    fn begin_save(&self, previous: Option<SnapshotId>) -> Result<()> {
        self.cluster.begin_save(previous)
    }

    fn finish_save(
        &self,
        root: &EncodedChunk,
        manifest: &tenon_blobs::Description,
    ) -> Result<bool> {
        self.cluster.finish_save(root, manifest)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
