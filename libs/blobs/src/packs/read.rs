//! Reads the chunks of a snapshot from its packs. Neighbouring chunks share a request.

use std::collections::HashMap;

use bytes::Bytes;

use super::list::{ENTRIES_PER_TABLE_CHUNK, decode_places};
use super::{Pack, PackList, Place, Places, ReadPack};
use crate::{ChunkId, EncodedChunk, Error, Result};

/// The maximum number of unwanted bytes between two chunks that are read with one request.
const MAX_GAP_BYTES: u32 = 128 << 10;

/// A snapshot whose table of chunks was read.
#[derive(Debug)]
pub struct PackedSnapshot {
    list: PackList,
    /// The places of all chunks except the root, sorted by ID.
    pub(super) table: Places,
}

impl PackedSnapshot {
    /// Reads the table of a snapshot.
    pub fn open(list: PackList, read: ReadPack<'_>) -> Result<PackedSnapshot> {
        let invalid = || Error::Damaged { id: list.root.id, reason: "its table is invalid" };
        let mut parts = read_places(&list.packs, list.table.clone(), read)?;
        let (mut table, mut buffer) = (Vec::new(), Vec::new());
        for (id, _) in &list.table {
            let bytes = parts.remove(id).ok_or(Error::Missing { id: list.root.id })?;
            let part = EncodedChunk { id: *id, bytes };
            let places =
                decode_places(part.unpack(&mut buffer)?, &list.packs, ENTRIES_PER_TABLE_CHUNK);
            table.extend(places.ok_or_else(invalid)?);
        }
        if !table.is_sorted_by_key(|(id, _)| id) {
            return Err(invalid());
        }
        Ok(PackedSnapshot { list, table })
    }

    /// Returns the snapshot's list of packs.
    pub fn list(&self) -> &PackList {
        &self.list
    }

    /// Returns the approximate memory of this value in bytes.
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.table[..]) + self.list.memory_bytes()
    }

    /// Returns whether a chunk belongs to the snapshot.
    pub fn contains(&self, id: &ChunkId) -> bool {
        *id == self.list.root.id || self.find_place(id).is_some()
    }

    /// Returns the pack that contains a chunk. The root is in no pack.
    pub fn find_pack(&self, id: &ChunkId) -> Option<Pack> {
        Some(self.list.packs[self.find_place(id)?.pack as usize])
    }

    /// Returns the requested chunks in their order, except those that do not belong to the snapshot
    /// or whose pack is lost. Their content is not verified.
    pub fn read(&self, ids: &[ChunkId], read: ReadPack<'_>) -> Result<Vec<EncodedChunk>> {
        let places = ids.iter().filter_map(|id| Some((*id, self.find_place(id)?)));
        let mut found = read_places(&self.list.packs, places.collect(), read)?;
        found.insert(self.list.root.id, self.list.root.bytes.clone());
        let chunk = |id: &ChunkId| Some(EncodedChunk { id: *id, bytes: found.get(id)?.clone() });
        Ok(ids.iter().filter_map(chunk).collect())
    }

    #[cfg(feature = "object-store")]
    pub(super) fn table(&self) -> &Places {
        &self.table
    }

    pub(super) fn find_place(&self, id: &ChunkId) -> Option<Place> {
        let index = self.table.binary_search_by_key(&id, |(id, _)| id).ok()?;
        Some(self.table[index].1)
    }
}

/// Returns the content of the places whose packs exist.
pub(super) fn read_places(
    packs: &[Pack],
    mut places: Places,
    read: ReadPack<'_>,
) -> Result<HashMap<ChunkId, Bytes>> {
    let end_of = |place: &Place| place.offset + place.length;
    places.sort_unstable_by_key(|(_, place)| *place);
    let neighbours = places.chunk_by(|(_, first), (_, second)| {
        first.pack == second.pack && second.offset <= end_of(first) + MAX_GAP_BYTES
    });
    let mut found = HashMap::new();
    for group in neighbours {
        let Place { pack, offset: start, .. } = group[0].1;
        let end = group.iter().fold(start, |end, (_, place)| end.max(end_of(place)));
        let content = read(packs[pack as usize].name, start..end)?;
        let Some(content) = content.filter(|content| content.len() == (end - start) as usize)
        else {
            continue;
        };
        for (id, place) in group {
            let range = (place.offset - start) as usize..(end_of(place) - start) as usize;
            found.insert(*id, content.slice(range));
        }
    }
    Ok(found)
}
