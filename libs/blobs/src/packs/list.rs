//! The binary formats of a snapshot's list of packs, and of its table of chunks.
//!
//! A list consists of [`MAGIC`], the encoded root, the packs, the places of the table's chunks, and
//! a CRC-32C. A table is a sequence of chunk IDs with their places, sorted by ID. Numbers are encoded
//! as in manifests. Agents write both, so they are not trusted.

use super::{MAX_PACK_BYTES, Pack, PackName, Place, Places};
use crate::manifest::{Decoder, Encode};
use crate::{ChunkId, EncodedChunk, Error, MAX_PACKED, Result, SnapshotId};

/// The magic bytes at the start of a list. The last byte is the format version.
const MAGIC: [u8; 8] = *b"TNNPACK\x01";
/// The maximum number of chunks that a table consists of. It is enough for the largest snapshot.
const MAX_TABLE_CHUNKS: usize = 256;
/// The number of entries in each chunk of a table.
pub(super) const ENTRIES_PER_TABLE_CHUNK: usize = 20_000;

/// The root of a snapshot, and the packs that contain its other chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackList {
    pub(super) root: EncodedChunk,
    pub(super) packs: Vec<Pack>,
    pub(super) table: Places,
}

impl PackList {
    /// Returns the ID of the snapshot.
    pub fn snapshot(&self) -> SnapshotId {
        SnapshotId(self.root.id)
    }

    /// Returns the packs that the snapshot needs.
    pub fn packs(&self) -> &[Pack] {
        &self.packs
    }

    /// Returns the approximate memory of this value in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.root.bytes.len() + size_of_val(&self.packs[..])
    }

    /// Returns the format in which the list is sent and stored.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.bytes(&self.root.bytes);
        bytes.number(self.packs.len() as u64);
        for pack in &self.packs {
            bytes.extend_from_slice(&pack.name.0);
            bytes.number(u64::from(pack.size));
        }
        bytes.extend(encode_places(&self.table));
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes the list of a snapshot. Fails unless it contains the root of this snapshot.
    pub fn decode(snapshot: SnapshotId, bytes: &[u8]) -> Result<PackList> {
        let list = PackList::parse(snapshot, bytes).filter(|list| list.root.is_snapshot_root());
        list.ok_or(Error::Damaged { id: snapshot.0, reason: "its list of packs is invalid" })
    }

    fn parse(snapshot: SnapshotId, bytes: &[u8]) -> Option<PackList> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let mut rest = Decoder(body.strip_prefix(MAGIC.as_slice())?);
        let root = EncodedChunk { id: snapshot.0, bytes: rest.bytes(MAX_PACKED).ok()?.into() };
        let mut packs = Vec::new();
        for _ in 0..rest.number().ok()? {
            let name = PackName(take(&mut rest)?);
            let size = rest.small().ok().filter(|size| *size as usize <= MAX_PACK_BYTES)?;
            packs.push(Pack { name, size });
        }
        let table = decode_places(rest.0, &packs, MAX_TABLE_CHUNKS)?;
        Some(PackList { root, packs, table })
    }
}

pub(super) fn encode_places(places: &[(ChunkId, Place)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (id, place) in places {
        bytes.extend_from_slice(&id.0);
        for number in [place.pack, place.offset, place.length] {
            bytes.number(u64::from(number));
        }
    }
    bytes
}

/// Returns `None` if there are more than `limit` places, or if one is outside of its pack.
pub(super) fn decode_places(bytes: &[u8], packs: &[Pack], limit: usize) -> Option<Places> {
    let (mut rest, mut places) = (Decoder(bytes), Vec::new());
    while !rest.0.is_empty() {
        let id = ChunkId(take(&mut rest)?);
        let mut number = || rest.small().ok();
        let place = Place { pack: number()?, offset: number()?, length: number()? };
        let end = place.offset.checked_add(place.length)?;
        let is_valid = end <= packs.get(place.pack as usize)?.size
            && (1..=MAX_PACKED).contains(&(place.length as usize));
        if !is_valid || places.len() == limit {
            return None;
        }
        places.push((id, place));
    }
    Some(places)
}

fn take<const LENGTH: usize>(rest: &mut Decoder<'_>) -> Option<[u8; LENGTH]> {
    let (bytes, tail) = rest.0.split_first_chunk()?;
    rest.0 = tail;
    Some(*bytes)
}
