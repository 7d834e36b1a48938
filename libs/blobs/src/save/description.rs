//! The manifest of a saved directory in memory. It can be read without a store.

use std::collections::HashMap;

use bytes::Bytes;

use crate::{ChunkId, ChunkStore, EncodedChunk, Error, Result, SnapshotId};

/// The number of chunks that are sent to a store at once.
const BATCH_SIZE: usize = 32;

/// The chunks of a snapshot's manifest, held in memory. They can be read through the same interface
/// as a chunk store.
#[derive(Clone, Debug, Default)]
pub struct Description(HashMap<ChunkId, EncodedChunk>);

impl Description {
    pub(crate) fn new(chunks: Vec<(ChunkId, Bytes)>, root: EncodedChunk) -> Description {
        let chunks =
            chunks.into_iter().map(|(id, content)| (id, EncodedChunk::plain(id, &content)));
        Description(chunks.chain([(root.id, root)]).collect())
    }

    /// Completes the snapshot `id` in a store that already has the content of its files.
    pub fn store(&self, id: SnapshotId, store: &dyn ChunkStore) -> Result<()> {
        let members: Vec<EncodedChunk> = self.encode_members(id).collect();
        for batch in members.chunks(BATCH_SIZE) {
            let missing = store.missing(&Vec::from_iter(batch.iter().map(|chunk| chunk.id)))?;
            let batch = batch.iter().filter(|chunk| missing.contains(&chunk.id));
            if !missing.is_empty() {
                store.put(&Vec::from_iter(batch.cloned()))?;
            }
        }
        let root = self.root(id)?;
        if store.finish_save(&root, self)? || store.missing(&[root.id])?.is_empty() {
            return Ok(());
        }
        store.put(&[root])
    }

    pub(crate) fn root(&self, id: SnapshotId) -> Result<EncodedChunk> {
        self.0.get(&id.0).cloned().ok_or(Error::Missing { id: id.0 })
    }

    /// Returns all chunks except the root of the snapshot `id`, in their compressed form.
    pub(crate) fn encode_members(&self, id: SnapshotId) -> impl Iterator<Item = EncodedChunk> {
        let mut buffer = Vec::new();
        self.0.values().filter(move |chunk| chunk.id != id.0).map(move |chunk| {
            let content = chunk.unpack(&mut buffer);
            content.map_or_else(|_| chunk.clone(), |content| EncodedChunk::pack(chunk.id, content))
        })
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
