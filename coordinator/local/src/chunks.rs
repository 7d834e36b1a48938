//! Garbage collection for the chunk store of local runs. The store contains the files of cached
//! directories, and of the results of tasks that declare their inputs.
//!
//! The chunks of a running process may not be listed anywhere yet. The collection therefore only
//! happens while no process has runs, and new processes wait for its end.

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use tenon_blobs::{ChunkId, LocalStore, SnapshotId, chunks_of};
use tenon_history::Store;
use tenon_replica::directory_caches::{LocalCaches, LocalState};
use tenon_replica::{Error, Result};

use crate::dir::{has_running_process, lock_all};

/// The store is collected after it has grown by half of its size, plus this number of bytes.
const MIN_GROWTH_BYTES: u64 = 256 << 20;

/// Returns whether caches were evicted, or the store has grown a lot, since the last collection.
pub fn needs_garbage_collection(state_dir: &Path) -> bool {
    let caches = LocalCaches::new(state_dir);
    let Ok(files) = fs::read_dir(caches.chunk_directory()) else { return false };
    let bytes: u64 = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
    caches.read().is_ok_and(|state| {
        state.has_garbage || bytes > state.collected_bytes / 2 * 3 + MIN_GROWTH_BYTES
    })
}

/// Deletes the chunks that no cache needs. Returns the number of freed bytes, or `None` if a run is
/// in progress. The next collection then deletes the chunks.
///
/// If `is_thorough`, pack files are rewritten even if most of their content is still needed.
pub fn collect_garbage(state_dir: &Path, is_thorough: bool) -> Result<Option<u64>> {
    let caches = LocalCaches::new(state_dir);
    if !caches.chunk_directory().exists() {
        return Ok(Some(0));
    }
    let _no_new_process = lock_all(state_dir)?;
    if has_running_process(state_dir)? {
        return Ok(None);
    }
    let store = match LocalStore::open(&caches.chunk_directory(), 0) {
        Err(tenon_blobs::Error::Locked { .. }) => return Ok(None),
        opened => opened.map_err(|error| to_error(&error))?,
    };
    // The remaining grants belong to processes that were killed.
    caches.change(|table| table.remove_grants(|_| true))?;
    let live = find_live_chunks(state_dir, &caches.read()?, &store)?;
    let is_live = |id: &ChunkId| live.contains(id);
    let swept =
        if is_thorough { store.compact(&is_live) } else { store.sweep(&is_live, Duration::ZERO) };
    let freed = swept.map_err(|error| to_error(&error))?.freed;
    caches.record_collection(store.size().bytes)?;
    Ok(Some(freed))
}

fn find_live_chunks(
    state_dir: &Path,
    state: &LocalState,
    store: &LocalStore,
) -> Result<HashSet<ChunkId>> {
    use tenon_blobs::Error::{Damaged, Manifest, Missing, TooLarge};
    let (table, results) = (state.table(), Store::new(state_dir).cached_results());
    let of_results = results.iter().flat_map(|result| result.snapshots()).map(|it| it.id.as_str());
    let ids = table.snapshots().map(|(_, id)| id).chain(of_results);
    let snapshots: HashSet<SnapshotId> = ids.filter_map(|id| id.parse().ok()).collect();
    let mut live = HashSet::new();
    for snapshot in snapshots {
        match chunks_of(snapshot, store, &mut |id| _ = live.insert(id)) {
            // Agents treat a snapshot that they cannot read as a cache miss.
            Ok(()) | Err(Missing { .. } | Damaged { .. } | Manifest { .. } | TooLarge { .. }) => {}
            Err(error) => return Err(to_error(&error)),
        }
    }
    Ok(live)
}

fn to_error(error: &tenon_blobs::Error) -> Error {
    Error::Blobs { code: error.code(), message: error.to_string() }
}
