//! Stores a merged snapshot in packs. It uses the packs of its sources, so that only its manifest and
//! its table are new.

use std::collections::HashSet;
use std::ops::Range;

use super::ObjectStore;
use crate::{
    ChunkId, ChunkStore, MergedSnapshot, PackName, PackWriter, Result, SnapshotId, sorted_chunks_of,
};

/// The number of chunks that are copied to a new pack at once.
const COPY_BATCH_SIZE: usize = 32;

impl ObjectStore {
    /// Completes the result of a merge. The caller must protect `sources` from garbage collection.
    ///
    /// Chunks that are not in their packs are copied from `others`. `new_name` must return a random
    /// name.
    pub fn write_merged(
        &self,
        merged: &MergedSnapshot,
        sources: &[SnapshotId],
        others: &dyn ChunkStore,
        new_name: &dyn Fn() -> PackName,
    ) -> Result<()> {
        let read = |name: PackName, range: Range<u32>| self.read_pack(name, range);
        let write = |content| {
            let name = new_name();
            self.write_pack(name, content).map(|()| name)
        };
        let writer = PackWriter::new(None);
        let mut needed: HashSet<ChunkId> =
            sorted_chunks_of(merged.id, &merged.description)?.into_iter().collect();
        needed.remove(&merged.id.0);
        let mut unpacked = Vec::new();
        for source in sources {
            match self.open_packed(*source)? {
                Some(packed) => writer.inherit(&packed, &mut needed),
                None => unpacked.push(*source),
            }
        }
        let manifest = merged.description.encode_members(merged.id);
        writer.put(&Vec::from_iter(manifest.filter(|chunk| needed.remove(&chunk.id))), &write)?;
        for source in unpacked {
            let mut ids = sorted_chunks_of(source, others)?;
            ids.retain(|id| needed.remove(id));
            for batch in ids.chunks(COPY_BATCH_SIZE) {
                writer.put(&others.get(batch)?, &write)?;
            }
        }
        let root = merged.description.root(merged.id)?;
        self.write_list(&writer.finish(&root, &merged.description, &read, &write)?, new_name())
    }
}
