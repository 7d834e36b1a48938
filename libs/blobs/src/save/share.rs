//! Stores large files by sharing their disk blocks, instead of copying their content.

use std::os::fd::AsFd;

use super::walk::{Item, ItemKind};
use crate::manifest::Segment;
use crate::{ChunkStore, Result, SharedChunk, sys};

/// Minimum size in bytes for a file to be stored as a reflink copy. Smaller files go into pack
/// files, which is faster than creating a copy of each.
const MIN_SHARED_FILE: u64 = 1 << 20;

/// Creates reflink copies of the large new or changed files, if the store supports reflinks.
pub(super) fn share_files(
    items: &mut [Item],
    top: impl AsFd,
    store: &dyn ChunkStore,
) -> Result<()> {
    for item in items {
        let ItemKind::File(file) = &mut item.what else { continue };
        if !file.uncertain || file.sparse || file.seen.size < MIN_SHARED_FILE {
            continue;
        }
        let dir = sys::open_beneath(&top, &file.dir);
        // If the file cannot be opened, this is reported when it is read.
        let Ok(opened) = dir.and_then(|dir| sys::open_file(dir, &item.name)) else { continue };
        match store.share(&opened)? {
            Some(shared) => file.shared = Some(shared),
            None => break,
        }
    }
    Ok(())
}

/// Adds the reflink copies to the store, once they have been split into chunks.
pub(super) fn keep_files(items: &mut [Item], store: &dyn ChunkStore) -> Result<()> {
    for item in items {
        let ItemKind::File(file) = &mut item.what else { continue };
        let Some(shared) = file.shared.take() else { continue };
        let mut offset = 0;
        let mut chunks = Vec::with_capacity(file.content.len());
        for segment in &file.content {
            if let Segment::Chunk { id, length } = segment {
                // `share` returns no files with larger offsets.
                chunks.push(SharedChunk { id: *id, offset: offset as u32, length: *length });
            }
            offset += segment.length();
        }
        store.keep_shared(shared, &chunks)?;
    }
    Ok(())
}
