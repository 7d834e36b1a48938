//! The snapshots of local runs with separate workspaces. They are deleted with the directory of the
//! process. Most runs have none, so the store is created when it is first used.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, LocalStore, MergedSnapshot, Result};
use tenon_engine::claims::MergeJob;

/// The disk space in bytes that the snapshots leave free for the events of the run.
const MIN_FREE_BYTES: u64 = 100_000_000;

pub(crate) struct ClaimStore {
    dir: PathBuf,
    opened: Mutex<Option<Arc<LocalStore>>>,
}

impl ClaimStore {
    pub(crate) fn new(dir: PathBuf) -> ClaimStore {
        ClaimStore { dir, opened: Mutex::default() }
    }

    /// Merges the snapshots of a job, and stores the result.
    pub(crate) async fn merge(
        self: Arc<Self>,
        job: MergeJob,
    ) -> std::result::Result<MergedSnapshot, String> {
        let work = move || {
            let merged = tenon_common::merges::merge(&job, &*self)?;
            merged.description.store(merged.id, &*self).map(|()| merged)
        };
        let merged = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?;
        merged.map_err(|error| format!("{error} [{}]", error.code()))
    }

    fn open(&self) -> Result<Arc<LocalStore>> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        match &*opened {
            Some(store) => Ok(store.clone()),
            None => {
                Ok(opened.insert(Arc::new(LocalStore::open(&self.dir, MIN_FREE_BYTES)?)).clone())
            }
        }
    }
}

impl ChunkStore for ClaimStore {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        self.open()?.missing(ids)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.open()?.put(chunks)
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        self.open()?.get(ids)
    }
}
