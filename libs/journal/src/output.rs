//! The compressed format of step output: one chunk contains many lines.
//!
//! An agent compresses lines as soon as it reads them. The chunk is sent and stored as opaque bytes
//! until somebody reads the log.
//!
//! Format of a chunk: the uncompressed length (`u32`), followed by zstd data with:
//! - the version (`u8`), the number of lines (`u32`) and the length of the line table (`u32`)
//! - the line table with two varints for each line: the zigzag-encoded time since the previous
//!   line, and `length << 2 | partial << 1 | stderr`
//! - the text of all lines, without separators
//!
//! Invariant: `unpack` checks all data, allocates at most [`MAX_RAW`] bytes, and never panics.
//!
//! This module does not split lines, mask secrets or remove control characters. The agent does
//! that.

mod dropped;
mod sum;

use std::cell::RefCell;
use std::io;

use zstd::bulk::{Compressor, Decompressor};

use crate::codes;

pub use dropped::{Dropped, format_size};
pub use sum::{ChunkSummary, is_log_command};

/// Size limit of an uncompressed chunk, in bytes.
pub const MAX_RAW: usize = 8 << 20;

const VERSION: u8 = 1;
const PREFIX: usize = 1 + 4 + 4;
const LEVEL: i32 = 1;
/// Maximum size in bytes of one entry in a chunk's line table: two varints of up to ten bytes each.
const MAX_TABLE_ENTRY: usize = 20;
/// Minimum uncompressed size in bytes for a chunk to get a [`ChunkSummary`]. Smaller chunks are
/// cheap to decompress, so they need no summary.
const MIN_SUMMARY_SIZE: usize = 4 << 10;

thread_local! {
    /// The decompressor of this thread. It is reused because it is slow to create.
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

/// The output stream of a process to which a line was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A line of an unpacked [`Chunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// The time at which the line was read, as Unix time in milliseconds.
    pub time_ms: i64,
    /// The stream to which the process wrote the line.
    pub stream: Stream,
    /// Whether this is a fragment of an overlong line that continues in the next line.
    pub partial: bool,
    /// The text of the line without its newline character.
    pub text: &'a str,
}

/// The reason why a chunk of output is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutputError {
    /// The uncompressed chunk would be larger than [`MAX_RAW`].
    #[error("a chunk of step output has {0} bytes, which exceeds the limit of {MAX_RAW} bytes")]
    TooLarge(usize),
    /// The chunk's data is inconsistent. The value describes the problem.
    #[error("a chunk of step output is damaged: {0}")]
    Damaged(&'static str),
}

impl OutputError {
    /// Returns the stable identifier of this kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            OutputError::TooLarge(_) => codes::OUTPUT_TOO_LARGE,
            OutputError::Damaged(_) => codes::OUTPUT_DAMAGED,
        }
    }
}

/// The error returned when a chunk has no room for another line. Call [`ChunkBuilder::finish`] to
/// start a new chunk, then add the line again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the output chunk is full")]
pub struct ChunkFull;

/// Collects lines of output and compresses them to chunks.
pub struct ChunkBuilder {
    meta: Vec<u8>,
    text: Vec<u8>,
    raw: Vec<u8>,
    sum: ChunkSummary,
    last_time: i64,
    compressor: Compressor<'static>,
}

impl Default for ChunkBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl ChunkBuilder {
    /// Creates an empty builder. Use the same builder for many chunks, because it reuses its
    /// buffers.
    pub fn new() -> Self {
        let compressor =
            Compressor::new(LEVEL).expect("level 1 is valid because zstd accepts 1 to 22");
        ChunkBuilder {
            meta: Vec::new(),
            text: Vec::new(),
            raw: Vec::new(),
            sum: ChunkSummary::default(),
            last_time: 0,
            compressor,
        }
    }

    /// Adds a line to the chunk. If the line does not fit, returns [`ChunkFull`] and leaves the
    /// chunk unchanged. An empty chunk accepts lines up to a few bytes short of [`MAX_RAW`].
    pub fn push(
        &mut self,
        time_ms: i64,
        stream: Stream,
        partial: bool,
        line: &str,
    ) -> Result<(), ChunkFull> {
        if self.raw_len() + MAX_TABLE_ENTRY + line.len() > MAX_RAW {
            return Err(ChunkFull);
        }
        let difference = time_ms.wrapping_sub(self.last_time);
        put_varint(&mut self.meta, ((difference << 1) ^ (difference >> 63)) as u64);
        let flags = u64::from(partial) << 1 | u64::from(stream == Stream::Stderr);
        put_varint(&mut self.meta, (line.len() as u64) << 2 | flags);
        self.text.extend_from_slice(line.as_bytes());
        self.last_time = time_ms;
        self.sum.add_line(partial, stream == Stream::Stderr, line);
        Ok(())
    }

    /// Returns the current size of the chunk before compression, in bytes.
    pub fn raw_len(&self) -> usize {
        PREFIX + self.meta.len() + self.text.len()
    }

    /// Returns the current number of lines.
    pub fn lines(&self) -> u32 {
        self.sum.lines
    }

    /// Returns whether the chunk has no lines.
    pub fn is_empty(&self) -> bool {
        self.sum.lines == 0
    }

    /// Compresses the collected lines and resets the builder. Returns the line count and the
    /// compressed chunk.
    pub fn finish(&mut self) -> (u32, Vec<u8>) {
        self.raw.clear();
        self.raw.push(VERSION);
        let sum = std::mem::take(&mut self.sum);
        self.raw.extend_from_slice(&sum.lines.to_le_bytes());
        self.raw.extend_from_slice(&(self.meta.len() as u32).to_le_bytes());
        self.raw.extend_from_slice(&self.meta);
        self.raw.extend_from_slice(&self.text);
        let mut packed = vec![0; 4 + zstd::zstd_safe::compress_bound(self.raw.len())];
        packed[..4].copy_from_slice(&(self.raw.len() as u32).to_le_bytes());
        let written = self
            .compressor
            .compress_to_buffer(&self.raw, &mut packed[4..])
            .expect("compression cannot fail because the buffer has zstd's own worst-case size");
        packed.truncate(4 + written);
        if self.raw.len() >= MIN_SUMMARY_SIZE {
            sum.append(&mut packed);
        }
        packed.shrink_to_fit();
        self.meta.clear();
        self.text.clear();
        self.last_time = 0;
        (sum.lines, packed)
    }
}

/// A chunk that was decompressed and checked.
#[derive(Debug, PartialEq, Eq)]
pub struct Chunk {
    raw: Vec<u8>,
    text_start: usize,
    sum: ChunkSummary,
}

impl Chunk {
    /// Returns the number of lines.
    pub fn len(&self) -> usize {
        self.sum.lines as usize
    }

    /// Returns whether the chunk has no lines.
    pub fn is_empty(&self) -> bool {
        self.sum.lines == 0
    }

    /// Returns the summary of the lines, such as the number of lines from standard error.
    pub fn summary(&self) -> ChunkSummary {
        self.sum
    }

    /// Returns the text of all lines without separators.
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.raw[self.text_start..]).unwrap_or_default()
    }

    /// Returns the lines in their original order.
    pub fn lines(&self) -> Lines<'_> {
        let meta = &self.raw[PREFIX..self.text_start];
        Lines { meta, text: self.text(), time: 0, left: self.sum.lines }
    }
}

/// An iterator over the lines of a chunk.
#[derive(Clone, Debug)]
pub struct Lines<'a> {
    meta: &'a [u8],
    text: &'a str,
    time: i64,
    left: u32,
}

impl<'a> Lines<'a> {
    fn step(&mut self) -> Result<Line<'a>, OutputError> {
        let zigzag = take_varint(&mut self.meta)?;
        self.time = self.time.wrapping_add((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
        let head = take_varint(&mut self.meta)?;
        let length =
            usize::try_from(head >> 2).map_err(|_| OutputError::Damaged("invalid line length"))?;
        let Some((line, rest)) = self.text.split_at_checked(length) else {
            return Err(OutputError::Damaged("a line ends outside the text or inside a character"));
        };
        self.text = rest;
        let stream = if head & 1 == 1 { Stream::Stderr } else { Stream::Stdout };
        Ok(Line { time_ms: self.time, stream, partial: head & 2 == 2, text: line })
    }
}

impl<'a> Iterator for Lines<'a> {
    type Item = Line<'a>;

    fn next(&mut self) -> Option<Line<'a>> {
        self.left = self.left.checked_sub(1)?;
        self.step().ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

impl ExactSizeIterator for Lines<'_> {}

fn decompress(
    kept: &mut Option<Decompressor<'static>>,
    packed: &[u8],
    raw_length: usize,
) -> io::Result<Vec<u8>> {
    let decompressor = match kept {
        Some(decompressor) => decompressor,
        None => kept.insert(Decompressor::new()?),
    };
    decompressor.decompress(packed, raw_length)
}

/// Returns the approximate size of a chunk's text in bytes, without decompressing it.
pub fn text_size(chunk: &[u8]) -> u64 {
    chunk.first_chunk::<4>().map_or(0, |length| u32::from_le_bytes(*length).into())
}

/// Decompresses a chunk and checks all of its content, so that reading its lines cannot fail.
pub fn unpack(bytes: &[u8]) -> Result<Chunk, OutputError> {
    let Some((raw_length, packed)) = bytes.split_first_chunk::<4>() else {
        return Err(OutputError::Damaged("it is shorter than its length field"));
    };
    let raw_length = u32::from_le_bytes(*raw_length) as usize;
    if raw_length > MAX_RAW {
        return Err(OutputError::TooLarge(raw_length));
    }
    // The length field may be wrong. Before memory is allocated, it is compared with the length in
    // the zstd frame.
    match zstd::zstd_safe::get_frame_content_size(packed) {
        Ok(Some(size)) if size == raw_length as u64 => {}
        _ => {
            return Err(OutputError::Damaged("the length field does not match the content"));
        }
    }
    let raw = DECOMPRESSOR
        .with_borrow_mut(|decompressor| decompress(decompressor, packed, raw_length))
        .map_err(|_| OutputError::Damaged("it cannot be decompressed"))?;
    if raw.len() != raw_length || raw.len() < PREFIX {
        return Err(OutputError::Damaged("it has the wrong length"));
    }
    if raw[0] != VERSION {
        return Err(OutputError::Damaged("it has an unknown version"));
    }
    let field = |at: usize| u32::from_le_bytes([raw[at], raw[at + 1], raw[at + 2], raw[at + 3]]);
    let (lines, meta_length) = (field(1), field(5) as usize);
    let Some(text_start) = PREFIX.checked_add(meta_length).filter(|end| *end <= raw.len()) else {
        return Err(OutputError::Damaged("the line table is longer than the chunk"));
    };
    let text = std::str::from_utf8(&raw[text_start..])
        .map_err(|_| OutputError::Damaged("the text is not valid UTF-8"))?;
    let mut check = Lines { meta: &raw[PREFIX..text_start], text, time: 0, left: lines };
    let mut sum = ChunkSummary::default();
    // Even if `lines` is wrong, the loop ends soon: every line needs two bytes of the line table.
    for _ in 0..lines {
        let line = check.step()?;
        sum.add_line(line.partial, line.stream == Stream::Stderr, line.text);
    }
    if !check.meta.is_empty() || !check.text.is_empty() {
        return Err(OutputError::Damaged("there are bytes after the last line"));
    }
    if ChunkSummary::from_chunk(bytes).is_some_and(|claimed| claimed != sum) {
        return Err(OutputError::Damaged("the summary does not match the content"));
    }
    Ok(Chunk { raw, text_start, sum })
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Result<u64, OutputError> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let Some((byte, rest)) = bytes.split_first() else {
            return Err(OutputError::Damaged("the line table is incomplete"));
        };
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(OutputError::Damaged("a number is too long"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pack(lines: &[(i64, Stream, bool, String)]) -> Vec<u8> {
        let mut builder = ChunkBuilder::new();
        for (time, stream, partial, text) in lines {
            builder.push(*time, *stream, *partial, text).unwrap();
        }
        builder.finish().1
    }

    fn any_line() -> impl Strategy<Value = (i64, Stream, bool, String)> {
        let stream = prop_oneof![Just(Stream::Stdout), Just(Stream::Stderr)];
        (any::<i64>(), stream, any::<bool>(), ".{0,40}")
    }

    proptest! {
        #[test]
        fn packed_lines_can_be_unpacked(lines in prop::collection::vec(any_line(), 0..60)) {
            let chunk = unpack(&pack(&lines)).unwrap();
            prop_assert_eq!(chunk.len(), lines.len());
            let back: Vec<_> = chunk.lines().map(|l| (l.time_ms, l.stream, l.partial, l.text.to_owned())).collect();
            prop_assert_eq!(back, lines);
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(chunk) = unpack(&bytes) {
                prop_assert!(chunk.lines().count() <= chunk.len());
            }
        }

        #[test]
        fn invalid_content_never_panics(mut inside in prop::collection::vec(any::<u8>(), 9..120), lines in 0u32..50, meta in 0u32..120) {
            inside[0] = VERSION;
            inside[1..5].copy_from_slice(&lines.to_le_bytes());
            inside[5..9].copy_from_slice(&meta.to_le_bytes());
            let mut bytes = (inside.len() as u32).to_le_bytes().to_vec();
            bytes.extend(zstd::bulk::compress(&inside, 1).unwrap());
            if let Ok(chunk) = unpack(&bytes) {
                prop_assert_eq!(chunk.lines().count(), lines as usize);
            }
        }
    }

    #[test]
    fn flipped_bits_never_panic() {
        let lines: Vec<_> =
            (0..50).map(|i| (i * 7, Stream::Stdout, false, format!("line {i} äöü"))).collect();
        let good = pack(&lines);
        for position in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[position] ^= 1 << bit;
                if let Ok(chunk) = unpack(&bad) {
                    assert_eq!(chunk.lines().count(), chunk.len());
                }
            }
            assert!(unpack(&good[..position]).is_err());
        }
    }

    #[test]
    fn decompression_bomb_is_rejected_without_unpacking() {
        let bomb = zstd::bulk::compress(&vec![0u8; 64 << 20], 1).unwrap();
        let claim = |length: u32| [&length.to_le_bytes()[..], &bomb].concat();
        assert_eq!(unpack(&claim(64 << 20)), Err(OutputError::TooLarge(64 << 20)));
        assert!(matches!(unpack(&claim(1000)), Err(OutputError::Damaged(_))));
    }

    #[test]
    fn full_chunk_accepts_line_after_finish() {
        let mut builder = ChunkBuilder::new();
        let line = "x".repeat(MAX_RAW / 2);
        builder.push(1, Stream::Stdout, false, &line).unwrap();
        assert_eq!(builder.push(2, Stream::Stdout, false, &line), Err(ChunkFull));
        assert_eq!(builder.finish().0, 1);
        builder.push(2, Stream::Stdout, false, &line).unwrap();
        let (lines, bytes) = builder.finish();
        assert_eq!((lines, unpack(&bytes).unwrap().lines().next().unwrap().time_ms), (1, 2));
    }
}
