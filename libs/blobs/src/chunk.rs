//! Chunks: their IDs, and the format in which they are sent and stored.
//!
//! An encoded chunk starts with a byte for the format:
//! - 0: the content follows without compression.
//! - 1: the length of the content (`u32`, little endian) and a zstd frame follow.
//!
//! Received chunks are not trusted: the length is limited, and the hash of the content must match
//! the ID.

use std::cell::RefCell;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use crate::{Error, Result};

/// Size limit for the content of a chunk, in bytes.
pub const MAX_CHUNK: usize = 1 << 20;

/// Size limit for an encoded chunk, in bytes.
pub const MAX_PACKED: usize = MAX_CHUNK + 1;

/// The zstd compression level for chunks. The fastest level is used, because chunks usually travel
/// over a fast network.
const LEVEL: i32 = 1;

const PLAIN: u8 = 0;
const ZSTD: u8 = 1;

/// Size of the header of a compressed chunk, in bytes. It contains the format and the length of the
/// content.
const ZSTD_HEAD: usize = 5;

/// The ID of a chunk: the BLAKE3 hash of its content. Its text form consists of 64 hexadecimal
/// digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkId(pub [u8; 32]);

impl ChunkId {
    /// Returns the ID of a chunk with this content.
    pub fn of(content: &[u8]) -> ChunkId {
        ChunkId(*blake3::hash(content).as_bytes())
    }

    /// Creates an ID from its bytes. Returns `None` if there are not exactly 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<ChunkId> {
        bytes.try_into().ok().map(ChunkId)
    }
}

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error returned when a string is not a valid ID.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ID of a chunk or snapshot must have 64 hexadecimal digits")]
pub struct InvalidId;

impl FromStr for ChunkId {
    type Err = InvalidId;

    fn from_str(text: &str) -> std::result::Result<ChunkId, InvalidId> {
        hex::FromHex::from_hex(text).map(ChunkId).map_err(|_| InvalidId)
    }
}

/// The ID of a snapshot (a saved directory). It equals the ID of the first chunk of the snapshot's
/// manifest.
///
/// Identical directories can get different IDs, because earlier saves affect how small files are
/// grouped into chunks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId(pub ChunkId);

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for SnapshotId {
    type Err = InvalidId;

    fn from_str(text: &str) -> std::result::Result<SnapshotId, InvalidId> {
        text.parse().map(SnapshotId)
    }
}

/// A chunk in the format in which it is sent and stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedChunk {
    /// The ID of the chunk.
    pub id: ChunkId,
    /// The encoded content of the chunk.
    pub bytes: Bytes,
}

thread_local! {
    // These are reused because creating one takes as long as compressing a small chunk.
    static COMPRESSOR: RefCell<Option<zstd::bulk::Compressor<'static>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<zstd::bulk::Decompressor<'static>>> = const { RefCell::new(None) };
}

impl EncodedChunk {
    /// Encodes `content` as the chunk `id`. The content must not exceed [`MAX_CHUNK`] bytes. It
    /// stays uncompressed if compression would save less than 1/32 of its size.
    pub(crate) fn pack(id: ChunkId, content: &[u8]) -> EncodedChunk {
        debug_assert!(content.len() <= MAX_CHUNK, "a chunk of {} bytes", content.len());
        let worthwhile = content.len() - content.len() / 32;
        // The buffer is only as large as a useful result. The compressor fails if the result does
        // not fit.
        let mut packed = vec![0; ZSTD_HEAD + worthwhile];
        let frame = COMPRESSOR.with_borrow_mut(|slot| {
            if slot.is_none() {
                *slot = zstd::bulk::Compressor::new(LEVEL).ok();
            }
            slot.as_mut()?.compress_to_buffer(content, &mut packed[ZSTD_HEAD..]).ok()
        });
        match frame {
            Some(length) if ZSTD_HEAD + length <= worthwhile => {
                packed.truncate(ZSTD_HEAD + length);
                packed[0] = ZSTD;
                packed[1..ZSTD_HEAD].copy_from_slice(&(content.len() as u32).to_le_bytes());
                packed.shrink_to_fit();
            }
            _ => return EncodedChunk::plain(id, content),
        }
        EncodedChunk { id, bytes: packed.into() }
    }

    /// Encodes the content of a chunk without compression.
    pub(crate) fn plain(id: ChunkId, content: &[u8]) -> EncodedChunk {
        EncodedChunk { id, bytes: [&[PLAIN], content].concat().into() }
    }

    /// Encodes the content of a chunk. Returns an error if it is longer than [`MAX_CHUNK`] bytes.
    pub fn new(content: &[u8]) -> Result<EncodedChunk> {
        let id = ChunkId::of(content);
        if content.len() > MAX_CHUNK {
            return Err(Error::Damaged { id, reason: "it exceeds the size limit for chunks" });
        }
        Ok(EncodedChunk::pack(id, content))
    }

    /// Creates a chunk from received bytes. Returns an error if the content does not match the ID.
    pub fn received(id: ChunkId, bytes: Bytes) -> Result<EncodedChunk> {
        let packed = EncodedChunk { id, bytes };
        packed.unpack(&mut Vec::new())?;
        Ok(packed)
    }

    /// Returns whether this is the first chunk of a manifest, whose ID is the ID of a snapshot.
    pub fn is_snapshot_root(&self) -> bool {
        self.unpack(&mut Vec::new()).is_ok_and(looks_like_root)
    }

    /// Unpacks a chunk that a manifest refers to. The root of a snapshot counts as missing.
    ///
    /// The ID of a snapshot is public, and is also the ID of its root. A crafted manifest could
    /// otherwise present a foreign root as the content of a file. This would reveal the IDs of the
    /// other chunks, which are secret.
    pub(crate) fn unpack_member<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Result<&'a [u8]> {
        let content = self.unpack(buffer)?;
        if looks_like_root(content) { Err(Error::Missing { id: self.id }) } else { Ok(content) }
    }

    /// Returns the chunk's content, decompressing it into `buffer` if necessary. Returns an error
    /// if the content does not match the chunk ID.
    pub fn unpack<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Result<&'a [u8]> {
        let damaged = |reason| Error::Damaged { id: self.id, reason };
        let (how, rest) = self.bytes.split_first().ok_or(damaged("it is empty"))?;
        let content = match *how {
            PLAIN => rest,
            ZSTD => {
                let (length, frame) =
                    rest.split_first_chunk().ok_or(damaged("it is incomplete"))?;
                let length = u32::from_le_bytes(*length) as usize;
                if length > MAX_CHUNK {
                    return Err(damaged("its length field exceeds the limit for chunks"));
                }
                buffer.clear();
                buffer.reserve_exact(length);
                let unpacked = DECOMPRESSOR.with_borrow_mut(|slot| {
                    if slot.is_none() {
                        *slot = zstd::bulk::Decompressor::new().ok();
                    }
                    slot.as_mut()?.decompress_to_buffer(frame, buffer).ok()
                });
                if unpacked != Some(length) {
                    return Err(damaged("it cannot be decompressed"));
                }
                buffer
            }
            _ => return Err(damaged("it has an unknown format")),
        };
        if content.len() > MAX_CHUNK {
            return Err(damaged("it exceeds the size limit for chunks"));
        }
        match ChunkId::of(content) == self.id {
            true => Ok(content),
            false => Err(damaged("its content does not match its ID")),
        }
    }
}

/// Returns whether a chunk with this content counts as the root of a snapshot. A save never creates
/// such a chunk from the content of files.
pub(crate) fn looks_like_root(content: &[u8]) -> bool {
    content.starts_with(&crate::manifest::MAGIC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_can_be_decoded_and_is_compressed_if_useful() {
        for content in [&b""[..], b"a", &[b'x'; 100_000], &noise(100_000)] {
            let packed = EncodedChunk::new(content).unwrap();
            assert_eq!(packed.unpack(&mut Vec::new()).unwrap(), content);
            assert!(packed.bytes.len() <= content.len() + 1);
        }
        assert!(EncodedChunk::new(&[b'x'; 100_000]).unwrap().bytes.len() < 200);
        assert_eq!(EncodedChunk::new(&noise(1000)).unwrap().bytes[0], PLAIN);
    }

    #[test]
    fn changed_or_truncated_chunks_are_detected() {
        let packed =
            EncodedChunk::new(&b"some words, some words, some words, some words".repeat(5))
                .unwrap();
        assert_eq!(packed.bytes[0], ZSTD);
        for at in 0..packed.bytes.len() {
            let mut bytes = packed.bytes.to_vec();
            bytes[at] ^= 0x41;
            // Some bits of a zstd header have no effect, so decoding can succeed. The content is
            // then correct.
            if let Ok(packed) = EncodedChunk::received(packed.id, bytes.into()) {
                assert!(packed.unpack(&mut Vec::new()).is_ok());
            }
            let error = EncodedChunk::received(packed.id, packed.bytes.slice(..at)).unwrap_err();
            assert_eq!(error.code(), "blobs/damaged-chunk");
        }
    }

    #[test]
    fn wrong_length_field_allocates_no_memory() {
        let bomb = zstd::bulk::compress(&vec![0; 64 << 20], 1).unwrap();
        for claim in [64 << 20, u32::MAX, MAX_CHUNK as u32, 0] {
            let mut bytes = vec![ZSTD];
            bytes.extend_from_slice(&claim.to_le_bytes());
            bytes.extend_from_slice(&bomb);
            let mut buffer = Vec::new();
            let packed = EncodedChunk { id: ChunkId::of(b""), bytes: bytes.into() };
            assert!(packed.unpack(&mut buffer).is_err());
            assert!(buffer.capacity() <= MAX_CHUNK);
        }
    }

    #[test]
    fn ids_can_be_parsed_from_their_text() {
        let id = ChunkId::of(b"x");
        assert_eq!(id.to_string().parse(), Ok(id));
        for text in ["", "00", &"g".repeat(64), &"é".repeat(32), &"0".repeat(65)] {
            assert_eq!(text.parse::<ChunkId>(), Err(InvalidId));
        }
    }

    fn noise(length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        bytes
    }
}
