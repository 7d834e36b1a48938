//! Garbage collection: removes packs without needed chunks, and rewrites packs with many unneeded
//! ones.
//!
//! Unneeded chunks are first removed from the index, so that no new snapshot uses them. The other
//! chunks of a pack are then copied to the newest pack and synced. After that, the index refers to
//! the copies, and the old pack is removed. After a crash, a chunk may exist twice, or an unneeded
//! chunk may be back. Both are harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use super::{ChunkIndex, LocalStore, lock, pack};
use crate::{ChunkId, EncodedChunk, Error, Result};

/// Number of bytes that garbage collection copies into other pack files between two syncs.
const COPY_BYTES: usize = 8 << 20;

/// Maximum percentage of unneeded data in a pack. If there is more, [`LocalStore::sweep`] rewrites
/// the pack.
const MAX_DEAD_PERCENT: u64 = 50;
/// Maximum percentage of unneeded data that [`LocalStore::compact`] tolerates in a pack file. Packs
/// above this limit are rewritten.
const MAX_DEAD_PERCENT_AFTER_COMPACT: u64 = 5;

/// Number of bytes that a pack file needs for each chunk in addition to its content.
const CHUNK_OVERHEAD: u64 = (pack::RECORD_HEADER_SIZE + pack::TRAILER_ENTRY_SIZE) as u64;

/// The result of a garbage collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SweepResult {
    /// The number of removed packs.
    pub packs: u64,
    /// The net number of bytes freed: the size of the removed pack files minus the chunks copied
    /// out of them.
    pub freed: u64,
    /// The total size in bytes of the live chunks that were moved out of the removed pack files.
    pub copied: u64,
    /// The number of removed chunks.
    pub chunks: u64,
}

impl LocalStore {
    /// Collects garbage in pack files that are more than half unneeded data. `live` tells whether a
    /// chunk is still needed.
    ///
    /// Chunks that were written or requested within the grace period `unasked` are kept too. A save
    /// in progress relies on such chunks before `live` knows about them, so `unasked` must be
    /// longer than any save. Opening the store counts as a request for every chunk.
    pub fn sweep(&self, live: &dyn Fn(&ChunkId) -> bool, unasked: Duration) -> Result<SweepResult> {
        self.sweep_packs(live, unasked, MAX_DEAD_PERCENT)
    }

    /// Removes unneeded chunks like [`LocalStore::sweep`], but leaves at most 5 % of unneeded data
    /// in a pack. No save may use the store at the same time.
    pub fn compact(&self, live: &dyn Fn(&ChunkId) -> bool) -> Result<SweepResult> {
        self.sweep_packs(live, Duration::ZERO, MAX_DEAD_PERCENT_AFTER_COMPACT)
    }

    /// Returns the number of bytes on the disk that [`LocalStore::compact`] would free.
    pub fn reclaimable(&self, live: &dyn Fn(&ChunkId) -> bool) -> u64 {
        let index = lock(&self.index);
        let live_bytes = live_bytes(&index, &|id, _| live(id));
        let shared = shared_packs(&index);
        let packs = index.packs.iter().map(|(number, pack)| {
            let live = live_bytes.get(number).copied().unwrap_or(0);
            match shared.contains(number) {
                true if live > 0 => 0,
                true => pack.own_bytes(),
                false => match pack.length().saturating_sub(live) {
                    dead if dead * 100 > pack.length() * MAX_DEAD_PERCENT_AFTER_COMPACT => dead,
                    _ => 0,
                },
            }
        });
        packs.sum()
    }

    /// Returns the number of bytes on the disk that these chunks use.
    pub fn bytes_of<'a>(&self, ids: impl IntoIterator<Item = &'a ChunkId>) -> u64 {
        let index = lock(&self.index);
        // A shared file only needs disk space for blocks that the original file does not have any
        // more.
        let own: BTreeMap<u32, (u64, u64)> = shared_packs(&index)
            .into_iter()
            .filter_map(|number| {
                let pack = index.packs.get(&number)?;
                Some((number, (pack.own_bytes(), pack.length().max(1))))
            })
            .collect();
        let places = ids.into_iter().filter_map(|id| index.places.get(id));
        let bytes = places.map(|place| match own.get(&place.pack) {
            Some((own, all)) => {
                (u128::from(place.length) * u128::from(*own) / u128::from(*all)) as u64
            }
            None => u64::from(place.length) + CHUNK_OVERHEAD,
        });
        bytes.sum()
    }

    fn sweep_packs(
        &self,
        live: &dyn Fn(&ChunkId) -> bool,
        unasked: Duration,
        dead_share: u64,
    ) -> Result<SweepResult> {
        let _one_at_a_time = lock(&self.sweeping);
        let unasked = u32::try_from(unasked.as_secs()).unwrap_or(u32::MAX);
        let is_dead =
            |id: &ChunkId, touched: u32| self.now().saturating_sub(touched) >= unasked && !live(id);
        let mut swept = SweepResult::default();
        for (number, chunks) in self.mostly_dead(&is_dead, dead_share)? {
            self.sweep_pack(number, chunks, &is_dead, &mut swept)?;
        }
        Ok(swept)
    }

    /// Selects the pack files to garbage-collect, and returns each with its chunks. Packs with the
    /// least data to copy come first. The pack currently being written is sealed if it is selected.
    fn mostly_dead(
        &self,
        is_dead: &dyn Fn(&ChunkId, u32) -> bool,
        dead_share: u64,
    ) -> Result<Vec<(u32, Vec<ChunkId>)>> {
        let index = lock(&self.index);
        let live_bytes = live_bytes(&index, &|id, touched| !is_dead(id, touched));
        let shared = shared_packs(&index);
        let live_in = |number: &u32| live_bytes.get(number).copied().unwrap_or(0);
        let lengths: Vec<(u32, u64)> =
            index.packs.iter().map(|(number, pack)| (*number, pack.length())).collect();
        drop(index);
        let mut packs = Vec::new();
        for (number, length) in lengths {
            // It would be useless to replace an empty pack.
            let dead = length.saturating_sub(live_in(&number));
            // A copy of some chunks would need more disk space than the whole shared file.
            let is_shared_and_live = shared.contains(&number) && live_in(&number) > 0;
            if length <= pack::MAGIC.len() as u64
                || dead * 100 <= length * dead_share
                || is_shared_and_live
            {
                continue;
            }
            let mut appender = lock(&self.appender);
            if appender.pack.as_ref().is_some_and(|pack| pack.number == number) {
                match self.seal(&mut appender) {
                    // The pack stays without a trailer. All its records are read when the store is
                    // opened.
                    Err(Error::NoSpace { .. }) => appender.pack = None,
                    sealed => sealed?,
                }
            }
            packs.push(number);
        }
        packs.sort_by_key(live_in);
        // No more chunks are appended to these packs. This lock waits until the latest chunks are
        // in the index.
        drop(self.putting.write().unwrap_or_else(PoisonError::into_inner));
        let wanted: BTreeSet<u32> = packs.iter().copied().collect();
        let mut chunks: BTreeMap<u32, Vec<ChunkId>> = BTreeMap::new();
        for (id, place) in &lock(&self.index).places {
            if wanted.contains(&place.pack) {
                chunks.entry(place.pack).or_default().push(*id);
            }
        }
        Ok(packs
            .into_iter()
            .map(|number| (number, chunks.remove(&number).unwrap_or_default()))
            .collect())
    }

    fn sweep_pack(
        &self,
        number: u32,
        chunks: Vec<ChunkId>,
        is_dead: &dyn Fn(&ChunkId, u32) -> bool,
        swept: &mut SweepResult,
    ) -> Result<()> {
        let mut kept = Vec::new();
        let mut index = lock(&self.index);
        let Some(old) = index.packs.get(&number).cloned() else { return Ok(()) };
        for id in chunks {
            let Some(place) = index.places.get(&id).copied().filter(|place| place.pack == number)
            else {
                continue;
            };
            // The chunk may have been requested in the meantime.
            if is_dead(&id, place.touched) {
                index.places.remove(&id);
                swept.chunks += 1;
            } else {
                kept.push((id, place));
            }
        }
        drop(index);
        kept.sort_by_key(|(_, place)| place.offset);
        let mut copied = 0;
        while !kept.is_empty() {
            let mut bytes = 0;
            let some = kept.iter().take_while(|(_, place)| {
                bytes += place.length as usize;
                bytes <= COPY_BYTES
            });
            let some = some.count().max(1);
            let mut chunks: Vec<EncodedChunk> = Vec::new();
            for (id, place) in kept.drain(..some) {
                match self.read(id, place, &old) {
                    Ok(chunk) => chunks.push(chunk),
                    // `read` has already recorded the damage, and removed the chunk from the index.
                    Err(Error::Damaged { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            let chunks: Vec<&EncodedChunk> = chunks.iter().collect();
            let places = self.append(&chunks)?;
            let mut index = lock(&self.index);
            for (chunk, place) in chunks.iter().zip(places) {
                copied += u64::from(place.length);
                if let Some(now) = index.places.get_mut(&chunk.id).filter(|now| now.pack == number)
                {
                    *now = super::ChunkLocation { touched: now.touched, ..place };
                }
            }
        }
        lock(&self.index).packs.remove(&number);
        std::fs::remove_file(&old.path).map_err(Error::io("remove", &old.path))?;
        swept.packs += 1;
        swept.copied += copied;
        swept.freed += old.length().saturating_sub(copied);
        Ok(())
    }
}

/// Returns the size of the needed chunks in each pack, in bytes.
fn live_bytes(index: &ChunkIndex, is_live: &dyn Fn(&ChunkId, u32) -> bool) -> BTreeMap<u32, u64> {
    let mut bytes: BTreeMap<u32, u64> = BTreeMap::new();
    for (_, place) in index.places.iter().filter(|(id, place)| is_live(id, place.touched)) {
        *bytes.entry(place.pack).or_default() += u64::from(place.length) + CHUNK_OVERHEAD;
    }
    bytes
}

/// Returns the numbers of the pack files that are reflink copies of saved files.
fn shared_packs(index: &ChunkIndex) -> BTreeSet<u32> {
    index.places.values().filter(|place| place.is_plain).map(|place| place.pack).collect()
}
