//! Writes the new chunks of one snapshot to packs.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::list::{ENTRIES_PER_TABLE_CHUNK, encode_places};
use super::{PACK_BYTES, Pack, PackList, PackedSnapshot, Place, Places, ReadPack, WritePack};
use crate::{ChunkId, ChunkStore, EncodedChunk, Error, Result, SnapshotId, sorted_chunks_of};

/// A pack is small if it has fewer bytes than this.
const SMALL_PACK_BYTES: u32 = 512 << 10;
/// If a snapshot would inherit more small packs than this, they are merged.
const MAX_SMALL_PACKS: usize = 16;
/// The number of chunks that are copied from old packs at once.
const COPY_BATCH_SIZE: usize = 32;

/// Collects the chunks of one snapshot. Several threads can use it at once.
///
/// After an error, the save can be repeated with the same writer, and only sends what is missing.
#[derive(Debug)]
pub struct PackWriter {
    base: Option<Arc<PackedSnapshot>>,
    state: Mutex<NewPacks>,
}

/// The packs that a writer has begun. They are numbered from 0.
#[derive(Debug, Default)]
struct NewPacks {
    places: HashMap<ChunkId, Place>,
    /// The content of the newest pack, whose number is `closed_count`.
    open: Vec<u8>,
    closed_count: u32,
    /// The complete packs that no thread is sending.
    unsent: Vec<(u32, Bytes)>,
    stored: HashMap<u32, Pack>,
}

/// A pack of the new snapshot, by its number in the base or in the writer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Base(u32),
    New(u32),
}

impl NewPacks {
    fn append(&mut self, chunk: &EncodedChunk) -> Place {
        if let Some(place) = self.places.get(&chunk.id) {
            return *place;
        }
        let (offset, length) = (self.open.len() as u32, chunk.bytes.len() as u32);
        let place = Place { pack: self.closed_count, offset, length };
        self.places.insert(chunk.id, place);
        self.open.extend_from_slice(&chunk.bytes);
        if self.open.len() >= PACK_BYTES {
            self.close();
        }
        place
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            let next = Vec::with_capacity(self.open.capacity());
            self.unsent.push((self.closed_count, std::mem::replace(&mut self.open, next).into()));
            self.closed_count += 1;
        }
    }
}

impl PackWriter {
    /// Creates a writer. The new snapshot can use the packs of `base`.
    pub fn new(base: Option<Arc<PackedSnapshot>>) -> PackWriter {
        PackWriter { base, state: Mutex::default() }
    }

    /// Returns the snapshot whose packs the new one can use.
    pub fn base(&self) -> Option<SnapshotId> {
        self.base.as_ref().map(|base| base.list().snapshot())
    }

    /// Lets the new snapshot use the packs of `source` for those of the `needed` chunks that it
    /// contains, and removes these from the set. Must be called before any chunk is added.
    #[cfg(feature = "object-store")]
    pub(crate) fn inherit(
        &self,
        source: &PackedSnapshot,
        needed: &mut std::collections::HashSet<ChunkId>,
    ) {
        let mut state = self.lock();
        let first = state.closed_count;
        state.stored.extend((first..).zip(source.list().packs().iter().copied()));
        state.closed_count += source.list().packs().len() as u32;
        for (id, place) in source.table().iter().filter(|(id, _)| needed.remove(id)) {
            state.places.insert(*id, Place { pack: first + place.pack, ..*place });
        }
    }

    /// Returns the IDs of the chunks that must be added. This needs no request.
    pub fn missing(&self, ids: &[ChunkId]) -> Vec<ChunkId> {
        let state = self.lock();
        ids.iter().filter(|id| self.find(&state, id).is_none()).copied().collect()
    }

    /// Adds chunks, and stores the packs that are complete.
    pub fn put(&self, chunks: &[EncodedChunk], write: WritePack<'_>) -> Result<()> {
        // While the store fails, no further chunks are accepted, so that the memory stays limited.
        self.send(write)?;
        let mut state = self.lock();
        for chunk in chunks {
            state.append(chunk);
        }
        drop(state);
        self.send(write)
    }

    /// Stores the remaining chunks and the table, and returns the snapshot's list. `manifest` must
    /// contain the chunks of the snapshot's manifest. No other thread may use the writer.
    pub fn finish(
        &self,
        root: &EncodedChunk,
        manifest: &dyn ChunkStore,
        read: ReadPack<'_>,
        write: WritePack<'_>,
    ) -> Result<PackList> {
        let id = SnapshotId(root.id);
        if let Some(base) = self.base.as_ref().filter(|base| base.list().snapshot() == id) {
            return Ok(base.list().clone());
        }
        let mut needed = sorted_chunks_of(id, manifest)?;
        needed.retain(|chunk| *chunk != root.id);
        self.copy_from_sparse_packs(&needed, read, write)?;
        let (sources, table) = self.append_table(&needed)?;
        self.send(write)?;
        let state = self.lock();
        let pack = |source: Source| match source {
            Source::Base(number) => self.base.as_ref()?.list().packs.get(number as usize).copied(),
            Source::New(number) => state.stored.get(&number).copied(),
        };
        let packs = sources.into_iter().map(pack).collect::<Option<_>>();
        Ok(PackList { root: root.clone(), packs: packs.ok_or(Error::Missing { id: id.0 })?, table })
    }

    /// Copies the needed chunks out of the base's packs that are less than half used, and out of
    /// its small packs if there are many. Otherwise, a directory that changes often would keep all
    /// its old packs, and need ever more requests.
    fn copy_from_sparse_packs(
        &self,
        needed: &[ChunkId],
        read: ReadPack<'_>,
        write: WritePack<'_>,
    ) -> Result<()> {
        let Some(base) = &self.base else { return Ok(()) };
        let mut inherited: BTreeMap<u32, Vec<(Place, ChunkId)>> = BTreeMap::new();
        let state = self.lock();
        for id in needed {
            if let Some((Source::Base(number), place)) = self.find(&state, id) {
                inherited.entry(number).or_default().push((place, *id));
            }
        }
        drop(state);
        let size_of = |number: &u32| base.list().packs[*number as usize].size;
        let is_small = |number: &u32| size_of(number) < SMALL_PACK_BYTES;
        let merges_small = inherited.keys().filter(|it| is_small(it)).count() > MAX_SMALL_PACKS;
        for (number, mut chunks) in inherited {
            let used: u64 = chunks.iter().map(|(place, _)| u64::from(place.length)).sum();
            if used * 2 >= u64::from(size_of(&number)) && !(merges_small && is_small(&number)) {
                continue;
            }
            chunks.sort_unstable();
            let ids: Vec<ChunkId> = chunks.into_iter().map(|(_, id)| id).collect();
            for batch in ids.chunks(COPY_BATCH_SIZE) {
                let found = base.read(batch, read)?;
                if found.len() < batch.len() {
                    return Err(Error::Missing { id: batch[0] });
                }
                let mut buffer = Vec::new();
                found.iter().try_for_each(|chunk| chunk.unpack(&mut buffer).map(drop))?;
                self.put(&found, write)?;
            }
        }
        Ok(())
    }

    /// Appends the table of the `needed` chunks, and closes the last pack. Returns the packs of the
    /// snapshot, and the places of the table's chunks.
    fn append_table(&self, needed: &[ChunkId]) -> Result<(Vec<Source>, Places)> {
        let (mut sources, mut indexes) = (Vec::new(), BTreeMap::new());
        let mut renumber = |source: Source, place: Place| {
            let pack = *indexes.entry(source).or_insert_with(|| {
                sources.push(source);
                sources.len() as u32 - 1
            });
            Place { pack, ..place }
        };
        let (mut state, mut table) = (self.lock(), Vec::new());
        for ids in needed.chunks(ENTRIES_PER_TABLE_CHUNK) {
            let mut places = Vec::with_capacity(ids.len());
            for id in ids {
                let (source, place) = self.find(&state, id).ok_or(Error::Missing { id: *id })?;
                places.push((*id, renumber(source, place)));
            }
            let part = EncodedChunk::new(&encode_places(&places))?;
            let place = state.append(&part);
            table.push((part.id, renumber(Source::New(place.pack), place)));
        }
        state.close();
        Ok((sources, table))
    }

    fn find(&self, state: &NewPacks, id: &ChunkId) -> Option<(Source, Place)> {
        let new = state.places.get(id).map(|place| (Source::New(place.pack), *place));
        new.or_else(|| {
            let place = self.base.as_ref()?.find_place(id)?;
            Some((Source::Base(place.pack), place))
        })
    }

    /// Stores the complete packs. A pack that fails is kept for the next call.
    fn send(&self, write: WritePack<'_>) -> Result<()> {
        loop {
            let Some((number, content)) = self.lock().unsent.pop() else { return Ok(()) };
            let size = content.len() as u32;
            match write(content.clone()) {
                Ok(name) => _ = self.lock().stored.insert(number, Pack { name, size }),
                Err(error) => {
                    self.lock().unsent.push((number, content));
                    return Err(error);
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, NewPacks> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
