//! Stores a sequence of bytes as chunks, and reads it again.
//!
//! The content determines where a chunk ends. A log that has grown at its end, or lost its
//! beginning, therefore shares nearly all chunks with its earlier version.

use std::io::{self, Cursor, Read};

use serde::{Deserialize, Serialize};
use tenon_blobs::{ChunkId, EncodedChunk, ObjectStore, split_file};

use super::copy::{ChunkSource, Target};
use super::error::Result;
use super::serve::MAX_CHUNKS_PER_REQUEST;

/// The number of bytes that are collected before they are split into chunks.
const BUFFER_BYTES: usize = 8 << 20;

/// The ID of a chunk, which is stored as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct StoredId(pub ChunkId);

impl TryFrom<String> for StoredId {
    type Error = <ChunkId as std::str::FromStr>::Err;

    fn try_from(text: String) -> Result<StoredId, Self::Error> {
        text.parse().map(StoredId)
    }
}

impl From<StoredId> for String {
    fn from(id: StoredId) -> String {
        id.0.to_string()
    }
}

/// The chunks of a sequence of bytes, in their order.
pub(super) type StoredStream = Vec<StoredId>;

/// Splits bytes into chunks, and writes those that a store lacks or that are damaged there.
///
/// One damaged chunk of the events prevents a restore, so later backups must not inherit it.
pub(super) struct StreamWriter<'a> {
    target: &'a Target<'a>,
    buffer: Vec<u8>,
    chunks: StoredStream,
}

impl<'a> StreamWriter<'a> {
    pub fn new(target: &'a Target<'a>) -> StreamWriter<'a> {
        StreamWriter { target, buffer: Vec::new(), chunks: Vec::new() }
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES { self.store(false) } else { Ok(()) }
    }

    pub fn finish(mut self) -> Result<StoredStream> {
        self.store(true)?;
        Ok(self.chunks)
    }

    fn store(&mut self, is_end: bool) -> Result<()> {
        let mut ranges = split_file(&self.buffer);
        if !is_end {
            // The last chunk may continue after the end of the buffer.
            ranges.pop();
        }
        let stored_bytes = ranges.last().map_or(0, |range| range.end);
        let ids: Vec<ChunkId> =
            ranges.iter().map(|range| ChunkId::of(&self.buffer[range.clone()])).collect();
        let intact = self.target.find_intact(&ids)?;
        let mut new = Vec::new();
        for (id, range) in ids.into_iter().zip(ranges) {
            self.chunks.push(StoredId(id));
            if !intact.contains(&id) {
                new.push(EncodedChunk::new(&self.buffer[range])?);
            }
        }
        self.buffer.drain(..stored_bytes);
        self.target.put(&new)
    }
}

/// Reads the bytes of a [`StoredStream`].
pub(super) struct StreamReader<'a> {
    source: ChunkSource<'a>,
    remaining: &'a [StoredId],
    content: Cursor<Vec<u8>>,
    /// The bytes that replace a missing or damaged chunk. Without them, such a chunk is an error.
    replacement: Option<&'static [u8]>,
}

impl<'a> StreamReader<'a> {
    pub fn new(stream: &'a [StoredId], source: ChunkSource<'a>) -> StreamReader<'a> {
        StreamReader { source, remaining: stream, content: Cursor::default(), replacement: None }
    }

    /// Makes the reader return `replacement` instead of each missing or damaged chunk.
    pub fn replace_defects(self, replacement: &'static [u8]) -> StreamReader<'a> {
        StreamReader { replacement: Some(replacement), ..self }
    }

    fn load_next_chunks(&mut self) -> io::Result<()> {
        let count = self.remaining.len().min(MAX_CHUNKS_PER_REQUEST);
        let (batch, remaining) = self.remaining.split_at(count);
        let ids: Vec<ChunkId> = batch.iter().map(|id| id.0).collect();
        let chunks = (self.source)(&ids).map_err(io::Error::other)?;
        let mut content = Vec::new();
        let mut buffer = Vec::new();
        for id in &ids {
            let part = match chunks.iter().find(|chunk| chunk.id == *id) {
                Some(chunk) => chunk.unpack(&mut buffer).map_err(io::Error::other)?,
                None => self.replacement.ok_or_else(|| {
                    let file = ObjectStore::chunk_file(id);
                    io::Error::other(format!("{file} is missing or damaged"))
                })?,
            };
            content.extend_from_slice(part);
        }
        self.remaining = remaining;
        self.content = Cursor::new(content);
        Ok(())
    }
}

impl Read for StreamReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.content.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.remaining.is_empty() {
                return Ok(count);
            }
            self.load_next_chunks()?;
        }
    }
}
