//! Reads stored data to find damage, and makes damaged chunks count as absent.
//!
//! A damaged pack gets a marker ([`super::damage`]). A damaged chunk that is an object of its own is
//! deleted, so that the next save writes it again. Both need two reads that show the damage. A
//! request that fails is never damage.

use std::collections::HashSet;

use super::ObjectStore;
use super::damage::version_of;
use crate::{
    ChunkId, ChunkStore as _, EncodedChunk, Error, Pack, PackedSnapshot, Result, SnapshotId,
};

impl ObjectStore {
    /// Reads all chunks in the packs of a snapshot, and records the damage. Returns whether the
    /// snapshot is stored in packs and is intact. Only its table and one pack are in memory at a time.
    pub fn verify_packs(
        &self,
        snapshot: SnapshotId,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<bool> {
        let Some(stored) = self.read_list(snapshot)? else { return Ok(false) };
        let list = &stored.list;
        let absent = self.absent_packs(list.packs())?;
        if !absent.is_empty() {
            self.check_available()?;
        }
        for pack in &absent {
            self.write_marker(pack.name, "", &[])?;
        }
        let read = |name, range| self.read_pack(name, range);
        // The cached table would hide damage of the stored one.
        let packed = match PackedSnapshot::open(list.clone(), &read) {
            Err(error) if error.is_broken_snapshot() => None,
            packed => Some(packed?),
        };
        let mut is_intact = absent.is_empty() && packed.is_some();
        let contents =
            packed.as_ref().map_or_else(|| list.table_contents(), PackedSnapshot::contents);
        for content in contents.iter().filter(|content| !absent.contains(&content.pack)) {
            if is_cancelled() {
                return Err(Error::Cancelled);
            }
            if !content.find_damaged(&read)?.is_empty() {
                is_intact &= !self.confirm_damage(content.pack, || content.find_damaged(&read))?;
            }
        }
        Ok(is_intact)
    }

    /// Returns the requested chunks that are intact objects of their own, in any order. Deletes those
    /// that are damaged.
    pub fn read_verified(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let mut wanted = ids.to_vec();
        let mut suspects = HashSet::new();
        let mut chunks = loop {
            match self.get(&wanted) {
                Err(Error::Damaged { id, .. }) => {
                    wanted.retain(|other| *other != id);
                    suspects.insert(id);
                }
                Err(Error::Missing { id }) => {
                    let absent = self.absent_chunks(&wanted)?;
                    wanted.retain(|other| *other != id && !absent.contains(other));
                }
                chunks => break chunks?,
            }
        };
        let mut buffer = Vec::new();
        let damaged = chunks.extract_if(.., |chunk| chunk.unpack(&mut buffer).is_err());
        suspects.extend(damaged.map(|chunk| chunk.id));
        if !suspects.is_empty() {
            // Another server may have responded at the address of the store.
            self.check_available()?;
        }
        for id in suspects {
            chunks.extend(self.read_or_delete(id)?);
        }
        Ok(chunks)
    }

    /// Reads a pack again, and stores a marker if it is still damaged. Returns whether it is.
    fn confirm_damage(
        &self,
        pack: Pack,
        find_damaged: impl Fn() -> Result<Vec<ChunkId>>,
    ) -> Result<bool> {
        // If the pack is replaced during the read, the marker does not apply to the new object.
        let Some(object) = self.find_pack_object(pack.name)? else {
            return self.write_marker(pack.name, "", &[]).map(|()| true);
        };
        let damaged = find_damaged()?;
        if !damaged.is_empty() {
            self.write_marker(pack.name, &version_of(&object), &damaged)?;
        }
        Ok(!damaged.is_empty())
    }

    /// Reads a chunk again, because a save may have replaced it. Deletes it if it is still damaged.
    fn read_or_delete(&self, id: ChunkId) -> Result<Option<EncodedChunk>> {
        let _no_writes = self.deletion_locks.exclude_writes(&id);
        let verify = |chunk: EncodedChunk| EncodedChunk::received(id, chunk.bytes);
        match self.get(&[id]).and_then(|mut chunks| chunks.pop().map(verify).transpose()) {
            Err(Error::Damaged { .. }) => {
                self.delete_if_written_before(i64::MAX, &[id]).map(|_| None)
            }
            Err(Error::Missing { .. }) => Ok(None),
            result => result,
        }
    }
}
