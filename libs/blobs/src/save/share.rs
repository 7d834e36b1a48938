//! Stores large files by sharing their disk blocks, instead of copying their content.

use super::plan::UnreadFile;
use crate::manifest::Segment;
use crate::{ChunkStore, Result, ScanEntry, SharedChunk};

/// Minimum size in bytes for a file to be stored as a reflink copy. Smaller files go into pack
/// files, which is faster than creating a copy of each.
const MIN_SHARED_FILE: u64 = 1 << 20;

/// Creates reflink copies of the large new or changed files, if the store supports reflinks.
pub(super) fn share_files(
    entries: &[ScanEntry],
    files: &mut [UnreadFile],
    store: &dyn ChunkStore,
) -> Result<()> {
    for file in files {
        let entry = &entries[file.entry];
        if file.is_sparse || entry.state.size < MIN_SHARED_FILE {
            continue;
        }
        // If the file cannot be opened, this is reported when it is read.
        let Ok(opened) = entry.open() else { continue };
        match store.share(&opened)? {
            Some(shared) => file.shared = Some(shared),
            None => break,
        }
    }
    Ok(())
}

/// Adds the reflink copy of a file to the store, once it has been split into chunks.
pub(super) fn keep_file(
    file: &mut UnreadFile,
    content: &[Segment],
    store: &dyn ChunkStore,
) -> Result<()> {
    let Some(shared) = file.shared.take() else { return Ok(()) };
    let mut offset = 0;
    let mut chunks = Vec::with_capacity(content.len());
    for segment in content {
        if let Segment::Chunk { id, length } = segment {
            // `share` returns no files with larger offsets.
            chunks.push(SharedChunk { id: *id, offset: offset as u32, length: *length });
        }
        offset += segment.length();
    }
    store.keep_shared(shared, &chunks)
}
