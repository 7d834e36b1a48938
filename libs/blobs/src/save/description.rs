//! The manifest of a saved directory in memory. It can be read without a store.

use std::collections::HashMap;

use bytes::Bytes;

use crate::{ChunkId, ChunkStore, EncodedChunk, Error, Result};

/// The chunks of a snapshot's manifest, held in memory. They can be read through the same interface
/// as a chunk store.
#[derive(Clone, Debug, Default)]
pub struct Description(HashMap<ChunkId, EncodedChunk>);

impl Description {
    pub(super) fn new(chunks: Vec<(ChunkId, Bytes)>, root: EncodedChunk) -> Description {
        let chunks =
            chunks.into_iter().map(|(id, content)| (id, EncodedChunk::plain(id, &content)));
        Description(chunks.chain([(root.id, root)]).collect())
    }
}

impl ChunkStore for Description {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        Ok(ids.iter().filter(|id| !self.0.contains_key(id)).copied().collect())
    }

    /// Does nothing, because this store is read-only.
    fn put(&self, _: &[EncodedChunk]) -> Result<()> {
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        ids.iter().map(|id| self.0.get(id).cloned().ok_or(Error::Missing { id: *id })).collect()
    }
}
