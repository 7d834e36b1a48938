//! Converts chunks of workspace snapshots from and to protobuf messages, and checks them.

use tenon_blobs::{ChunkId, EncodedChunk, Error};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::{ChunkIds, Chunks, PackedChunk};

/// Verifies that each chunk's ID matches the hash of its content, and returns the chunks.
pub fn verify_chunks(chunks: Vec<EncodedChunk>) -> Result<Vec<EncodedChunk>> {
    let verified = |chunk: EncodedChunk| EncodedChunk::received(chunk.id, chunk.bytes);
    chunks
        .into_iter()
        .map(verified)
        .collect::<tenon_blobs::Result<_>>()
        .map_err(|error| to_fault(&error))
}

/// Converts the chunk IDs in a protobuf message. Fails if an ID has the wrong length.
pub fn ids_from_wire(ids: ChunkIds) -> Result<Vec<ChunkId>> {
    let id = |id: Vec<u8>| ChunkId::from_bytes(&id).ok_or_else(not_an_id);
    ids.ids.into_iter().map(id).collect()
}

/// Converts the chunks in a protobuf message. Does not check whether their content matches their
/// IDs.
pub fn from_wire(chunks: Chunks) -> Result<Vec<EncodedChunk>> {
    let chunk = |chunk: PackedChunk| {
        let id = ChunkId::from_bytes(&chunk.id).ok_or_else(not_an_id)?;
        Ok(EncodedChunk { id, bytes: chunk.packed })
    };
    chunks.chunks.into_iter().map(chunk).collect()
}

/// Converts chunks to a protobuf message.
pub fn to_wire(chunks: Vec<EncodedChunk>) -> Chunks {
    let chunk =
        |chunk: EncodedChunk| PackedChunk { id: chunk.id.0.to_vec().into(), packed: chunk.bytes };
    Chunks { chunks: chunks.into_iter().map(chunk).collect() }
}

fn not_an_id() -> Fault {
    Fault::new(codes::INVALID_CHUNK, "invalid chunk ID: it must have 32 bytes")
}

/// Converts an error of the chunk store to an API error.
pub fn to_fault(error: &Error) -> Fault {
    let code = match error {
        Error::Missing { .. } => codes::NOT_FOUND_CHUNK,
        Error::Damaged { .. } => codes::INVALID_CHUNK,
        Error::NoSpace { .. } => codes::OVERLOADED_BLOBS_FULL,
        Error::TooLarge { .. } => codes::TOO_LARGE_SNAPSHOT,
        Error::Remote { .. } => codes::UNAVAILABLE_BLOBS,
        _ => codes::INTERNAL_BLOBS,
    };
    Fault::new(code, error.to_string())
}

/// Fails if a request has more chunks, packs or bytes than `limit`.
pub fn check_limit(count: usize, limit: usize) -> Result<()> {
    if count <= limit {
        return Ok(());
    }
    Err(Fault::new(
        codes::TOO_LARGE_CHUNKS,
        format!("the request is too large: {count}; the limit is {limit}"),
    ))
}
