//! Copies a snapshot from one store to another.

use crate::{ChunkStore, Error, Result, SnapshotId, sorted_chunks_of};

/// The number of chunks that are in memory at the same time.
const BATCH_SIZE: usize = 32;

/// Makes a snapshot of the store `from` available in the store `to`, by copying the missing chunks.
/// If both are the same store, this checks that the snapshot is complete.
///
/// # Errors
///
/// Returns an error if a chunk is missing or damaged, or if a store returns an error.
pub fn copy_snapshot(id: SnapshotId, from: &dyn ChunkStore, to: &dyn ChunkStore) -> Result<()> {
    let mut missing = to.missing(&sorted_chunks_of(id, from)?)?;
    // The root is stored last, because its presence means that the snapshot is complete.
    missing.sort_by_key(|chunk| *chunk == id.0);
    let mut buffer = Vec::new();
    for batch in missing.chunks(BATCH_SIZE) {
        let chunks = from.get(batch)?;
        if let Some(absent) = batch.get(chunks.len()) {
            return Err(Error::Missing { id: *absent });
        }
        for chunk in &chunks {
            chunk.unpack(&mut buffer)?;
        }
        to.put(&chunks)?;
    }
    Ok(())
}
