//! Sends chunks to the store in batches. Only compresses and sends chunks that the store does not
//! have.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;

use crate::{ChunkId, ChunkStore, Description, EncodedChunk, Options, Result};

/// Maximum size of the chunks that are sent to the store at once, in bytes.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of chunks that are sent to the store at once.
const BATCH_CHUNKS: usize = 256;

/// Maximum number of chunk IDs in a single request to the store.
const IDS_PER_REQUEST: usize = 4096;

/// The data that all threads of a save share.
pub(crate) struct Upload<'a> {
    store: &'a dyn ChunkStore,
    options: &'a Options,
    /// The IDs of the chunks seen so far in this save. They ensure that the store is queried only
    /// once per chunk.
    met: Mutex<HashSet<ChunkId>>,
    /// The chunks of unchanged files. The snapshot needs them, although the files are not read.
    unchanged: Mutex<Vec<ChunkId>>,
    /// The time when the store was last asked whether it still has all chunks.
    asked: Mutex<Instant>,
    pub new_chunks: AtomicU64,
    pub new_bytes: AtomicU64,
}

impl<'a> Upload<'a> {
    pub fn new(store: &'a dyn ChunkStore, options: &'a Options) -> Upload<'a> {
        Upload {
            store,
            options,
            met: Mutex::default(),
            unchanged: Mutex::default(),
            asked: Mutex::new(Instant::now()),
            new_chunks: AtomicU64::new(0),
            new_bytes: AtomicU64::new(0),
        }
    }

    /// Returns which of the given chunks of unchanged files are missing from the store. Also
    /// remembers all of `ids`, so that `ask_again` can recheck them.
    pub fn find_missing(&self, ids: &[ChunkId]) -> Result<HashSet<ChunkId>> {
        let mut lacking = HashSet::new();
        for ids in ids.chunks(IDS_PER_REQUEST) {
            self.options.check()?;
            lacking.extend(self.store.missing(ids)?);
        }
        lock(&self.unchanged).extend(ids);
        Ok(lacking)
    }

    /// Periodically rechecks that the store still has the snapshot's chunks. The store reports
    /// chunks that are still being uploaded as missing; those reports are ignored.
    fn ask_again(&self) -> Result<()> {
        let mut asked = lock(&self.asked);
        if asked.elapsed() < self.options.ask_again {
            return Ok(());
        }
        *asked = Instant::now();
        drop(asked);
        let mut all: Vec<ChunkId> = lock(&self.met).iter().copied().collect();
        all.extend_from_slice(&lock(&self.unchanged));
        for ids in all.chunks(IDS_PER_REQUEST) {
            self.options.check()?;
            self.store.missing(ids)?;
        }
        Ok(())
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        if chunks.is_empty() {
            return Ok(());
        }
        self.store.put(chunks)?;
        let bytes: usize = chunks.iter().map(|chunk| chunk.bytes.len()).sum();
        self.new_chunks.fetch_add(chunks.len() as u64, Ordering::Relaxed);
        self.new_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.options.progress.transferred.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Stores the root chunk, after all others are stored.
    pub fn finish(&self, root: &EncodedChunk, manifest: &Description) -> Result<()> {
        self.ask_again()?;
        if self.store.finish_save(root, manifest)? {
            return Ok(());
        }
        match self.store.missing(&[root.id])?.is_empty() {
            true => Ok(()),
            false => self.put(std::slice::from_ref(root)),
        }
    }
}

/// A per-thread batch of chunks that are uploaded to the store together.
pub(crate) struct ChunkBatch<'a> {
    upload: &'a Upload<'a>,
    chunks: Vec<(ChunkId, Bytes)>,
    bytes: usize,
}

impl<'a> ChunkBatch<'a> {
    pub fn new(upload: &'a Upload<'a>) -> ChunkBatch<'a> {
        ChunkBatch { upload, chunks: Vec::new(), bytes: 0 }
    }

    /// Adds a chunk and returns its ID. The chunk is only stored after [`ChunkBatch::flush`] has
    /// returned.
    pub fn add(&mut self, content: Bytes) -> Result<ChunkId> {
        let id = ChunkId::of(&content);
        let is_new = lock(&self.upload.met).insert(id);
        if is_new {
            self.bytes += content.len();
            self.chunks.push((id, content));
            if self.bytes >= BATCH_BYTES || self.chunks.len() >= BATCH_CHUNKS {
                self.flush()?;
            }
        }
        Ok(id)
    }

    /// Sends the collected chunks that the store does not have.
    pub fn flush(&mut self) -> Result<()> {
        self.upload.options.check()?;
        self.bytes = 0;
        let chunks = std::mem::take(&mut self.chunks);
        if chunks.is_empty() {
            return Ok(());
        }
        let ids: Vec<ChunkId> = chunks.iter().map(|(id, _)| *id).collect();
        let missing: HashSet<ChunkId> = self.upload.store.missing(&ids)?.into_iter().collect();
        let packed: Vec<EncodedChunk> = chunks
            .iter()
            .filter(|(id, _)| missing.contains(id))
            .map(|(id, content)| EncodedChunk::pack(*id, content))
            .collect();
        drop(chunks);
        self.upload.put(&packed)?;
        self.upload.ask_again()
    }
}

/// Locks a mutex, ignoring poisoning. This is safe because a panic never leaves the protected
/// values inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
