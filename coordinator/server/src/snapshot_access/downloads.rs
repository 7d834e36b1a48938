//! Remembers which snapshots each client is downloading, and which chunks they contain. A download
//! consists of many requests, and only the first one has to search the replicated state.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_blobs::{ChunkId, EncodedChunk, SnapshotId};
use tenon_node::Holder;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The time without a request after which the access to a snapshot is checked again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of remembered downloads.
const MAX_DOWNLOADS: usize = 4096;
/// Maximum number of chunk IDs in all remembered downloads. The newest download is always kept.
const MAX_CHUNK_IDS: usize = 1 << 20;
/// Maximum number of concurrent searches for the snapshot that contains a chunk.
const MAX_SEARCHES: usize = 2;

/// The downloads in progress.
pub struct Downloads {
    /// The downloads, with the most recently used one at the front.
    recent: Mutex<VecDeque<Download>>,
    /// Limits the searches of users, which can read many manifests.
    pub(super) search_permits: Arc<Semaphore>,
}

struct Download {
    holder: Holder,
    snapshot: SnapshotId,
    /// The sorted IDs of the snapshot's chunks.
    chunks: Vec<ChunkId>,
    used: Instant,
}

/// A chunk that a client has requested.
#[derive(Clone, Copy)]
pub(super) struct WantedChunk {
    pub id: ChunkId,
    /// Whether the chunk is the root of a snapshot. Such a chunk belongs only to its own snapshot,
    /// even if another manifest lists it.
    pub is_root: bool,
}

impl WantedChunk {
    pub fn new(chunk: &EncodedChunk) -> WantedChunk {
        WantedChunk { id: chunk.id, is_root: chunk.is_snapshot_root() }
    }

    /// Returns whether the chunk belongs to a snapshot with these sorted chunks.
    pub fn belongs_to(self, snapshot: SnapshotId, chunks: &[ChunkId]) -> bool {
        if self.is_root { self.id == snapshot.0 } else { chunks.binary_search(&self.id).is_ok() }
    }
}

impl Default for Downloads {
    fn default() -> Downloads {
        let search_permits = Arc::new(Semaphore::new(MAX_SEARCHES));
        Downloads { recent: Mutex::default(), search_permits }
    }
}

impl Downloads {
    /// Returns whether a chunk belongs to a snapshot that `holder` is downloading.
    pub(super) fn covers(&self, holder: &Holder, chunk: WantedChunk) -> bool {
        let mut recent = self.lock();
        let position = recent.iter().position(|download| {
            download.holder == *holder && chunk.belongs_to(download.snapshot, &download.chunks)
        });
        let Some(download) = position.and_then(|at| recent.remove(at)) else { return false };
        recent.push_front(Download { used: Instant::now(), ..download });
        true
    }

    /// Records that `holder` may download a snapshot with these sorted chunks.
    pub(super) fn add(&self, holder: Holder, snapshot: SnapshotId, chunks: Vec<ChunkId>) {
        let mut recent = self.lock();
        recent.retain(|download| download.snapshot != snapshot || download.holder != holder);
        recent.push_front(Download { holder, snapshot, chunks, used: Instant::now() });
        let mut ids = 0;
        let fitting = recent.iter().take_while(|download| {
            ids += download.chunks.len();
            ids <= MAX_CHUNK_IDS
        });
        let count = fitting.count().clamp(1, MAX_DOWNLOADS);
        recent.truncate(count);
    }

    /// Locks the list, and removes the downloads that have been idle for too long.
    fn lock(&self) -> MutexGuard<'_, VecDeque<Download>> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        while recent.back().is_some_and(|download| download.used.elapsed() > IDLE_TIMEOUT) {
            recent.pop_back();
        }
        recent
    }
}
