//! The interface of a store for chunks.

use std::fs::File;
use std::path::PathBuf;

use crate::{ChunkId, Description, EncodedChunk, Result, SnapshotId};

/// A content-addressed store for chunks.
///
/// All methods block, and may be called from several threads at once. Garbage collection may delete
/// chunks that belong to no snapshot, unless they were written or requested recently. The caller of
/// the garbage collection chooses this grace period.
pub trait ChunkStore: Send + Sync {
    /// Returns the IDs in `ids` that are missing from the store, in their original order. The
    /// chunks that are present are protected from deletion for a while, so that a new snapshot can
    /// use them.
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>>;

    /// Stores chunks and syncs them. Ignores chunks that exist already. The caller must check that
    /// the content of each chunk matches its ID; see [`EncodedChunk::received`].
    fn put(&self, chunks: &[EncodedChunk]) -> Result<()>;

    /// Fetches the chunks with these IDs, in the same order. Fails with
    /// [`Error::Missing`](crate::Error::Missing) if any chunk is absent.
    ///
    /// The content is not verified until a chunk is unpacked. Callers should limit the number of
    /// IDs, because each chunk can be up to [`MAX_PACKED`](crate::MAX_PACKED) bytes long.
    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>>;

    /// Selects the snapshot whose chunks the following calls of `get` request. A store that keeps
    /// chunks in packs can only find them through their snapshot.
    fn select_snapshot(&self, _id: SnapshotId) -> Result<()> {
        Ok(())
    }

    /// Begins a new snapshot, to which the following calls of `missing` and `put` belong. `previous`
    /// is the last snapshot of the same directory. Until `finish_save`, `put` may buffer chunks.
    fn begin_save(&self, _previous: Option<SnapshotId>) -> Result<()> {
        Ok(())
    }

    /// Completes a snapshot whose other chunks were passed to the store. Returns `false` if the
    /// caller must store the root like any other chunk.
    fn finish_save(&self, _root: &EncodedChunk, _manifest: &Description) -> Result<bool> {
        Ok(false)
    }

    /// Creates a copy of a file that shares its disk blocks (a reflink). Returns `None` if the file
    /// system does not support this.
    fn share(&self, _file: &File) -> Result<Option<SharedFile>> {
        Ok(None)
    }

    /// Durably stores the chunks of a reflink copy that `share` has created.
    fn keep_shared(&self, _file: SharedFile, _chunks: &[SharedChunk]) -> Result<()> {
        Ok(())
    }
}

/// A reflink (copy-on-write) copy of a file. Dropping this value deletes the copy, unless its
/// chunks were added to the store.
#[derive(Debug)]
pub struct SharedFile {
    /// The copy, which is never changed.
    pub file: File,
    pub(crate) path: PathBuf,
}

/// The location and ID of a chunk within a reflink copy of a file.
#[derive(Clone, Copy, Debug)]
pub struct SharedChunk {
    /// The hash of the content.
    pub id: ChunkId,
    /// The position of the chunk in the file, in bytes.
    pub offset: u32,
    /// The length of the chunk in bytes.
    pub length: u32,
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        // If the chunks were stored, the file was renamed, and is not removed here.
        let _ = std::fs::remove_file(&self.path);
    }
}

impl<S: ChunkStore + ?Sized> ChunkStore for std::sync::Arc<S> {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        (**self).missing(ids)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        (**self).put(chunks)
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        (**self).get(ids)
    }

    fn select_snapshot(&self, id: SnapshotId) -> Result<()> {
        (**self).select_snapshot(id)
    }

    fn begin_save(&self, previous: Option<SnapshotId>) -> Result<()> {
        (**self).begin_save(previous)
    }

    fn finish_save(&self, root: &EncodedChunk, manifest: &Description) -> Result<bool> {
        (**self).finish_save(root, manifest)
    }

    fn share(&self, file: &File) -> Result<Option<SharedFile>> {
        (**self).share(file)
    }

    fn keep_shared(&self, file: SharedFile, chunks: &[SharedChunk]) -> Result<()> {
        (**self).keep_shared(file, chunks)
    }
}
