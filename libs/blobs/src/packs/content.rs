//! Groups the chunks of a snapshot by their packs, so that each pack can be verified separately.

use super::read::read_places;
use super::{Pack, PackList, PackedSnapshot, Place, Places, ReadPack};
use crate::{ChunkId, EncodedChunk, Result};

/// The chunks of one snapshot in one pack.
pub(crate) struct PackContent {
    pub pack: Pack,
    /// The places of the chunks. Their pack has the index 0.
    places: Places,
}

impl PackContent {
    /// Reads the chunks, and returns those that are incomplete or do not match their IDs.
    pub fn find_damaged(&self, read: ReadPack<'_>) -> Result<Vec<ChunkId>> {
        let found = read_places(&[self.pack], self.places.clone(), read)?;
        let mut buffer = Vec::new();
        let mut is_intact = |id: &ChunkId| {
            let chunk = found.get(id).map(|bytes| EncodedChunk { id: *id, bytes: bytes.clone() });
            chunk.is_some_and(|chunk| chunk.unpack(&mut buffer).is_ok())
        };
        Ok(self.places.iter().map(|(id, _)| *id).filter(|id| !is_intact(id)).collect())
    }
}

impl PackList {
    /// Returns the chunks of the snapshot's table, with their packs.
    pub(crate) fn table_chunks(&self) -> impl Iterator<Item = (ChunkId, Pack)> {
        self.table.iter().map(|(id, place)| (*id, self.packs[place.pack as usize]))
    }

    /// Returns the chunks of the snapshot's table, grouped by their packs.
    pub(crate) fn table_contents(&self) -> Vec<PackContent> {
        group_by_pack(&self.packs, &self.table)
    }
}

impl PackedSnapshot {
    /// Returns the chunks that the table lists, grouped by their packs.
    pub(crate) fn contents(&self) -> Vec<PackContent> {
        group_by_pack(self.list().packs(), &self.table)
    }
}

fn group_by_pack(packs: &[Pack], places: &[(ChunkId, Place)]) -> Vec<PackContent> {
    let mut contents: Vec<PackContent> =
        packs.iter().map(|pack| PackContent { pack: *pack, places: Vec::new() }).collect();
    for (id, place) in places {
        contents[place.pack as usize].places.push((*id, Place { pack: 0, ..*place }));
    }
    contents
}
