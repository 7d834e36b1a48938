//! A cursor that reads the records of one segment file, compressed or not.
//!
//! The cursor returns whole records with a valid checksum, or the reason why there is none. The
//! caller decides whether a missing or invalid record means that there is no more data yet, that a
//! write was incomplete, or that the file is damaged. The cursor needs as much memory as the
//! largest record or block.

use std::io;
use std::ops::Range;

use crate::Error;
use crate::disk::DiskFile;
use crate::frame::{HEADER_SIZE, MAX_RECORD, RecordHeader};
use crate::segment::{SEGMENT_HEADER_SIZE, SegmentFile};

/// Number of bytes that are read at once from an uncompressed segment.
const READ_SIZE: usize = 256 << 10;
/// Minimum size of a block in a compressed segment, in bytes before compression. Reading can start
/// at the beginning of each block.
pub(crate) const MIN_BLOCK_SIZE: usize = 256 << 10;
/// Size of the header of a compressed block, in bytes. Fields: CRC-32C of everything after it,
/// compressed length, uncompressed length (`u32` each), and the index of the first record (`u64`).
pub(crate) const BLOCK_HEADER_SIZE: usize = 20;

/// Returns whether all bytes are zero. Such bytes cannot be the header of a record, because no
/// record has the index 0.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// The result of reading the next record of a segment.
#[derive(Debug)]
pub(crate) enum CursorItem {
    /// A valid record. Its payload is this range of [`RecordCursor::bytes`].
    Record(Range<usize>),
    /// There are no more records: the cursor has reached the end of the file or its preallocated
    /// zeros.
    End,
    /// The next bytes are not a valid record. Contains the reason.
    Invalid(String),
}

/// Reads the records of one segment in order.
pub(crate) struct RecordCursor {
    segment: SegmentFile,
    file: Box<dyn DiskFile>,
    salt: u32,
    buffer: Vec<u8>,
    /// The position in `buffer` at which the next record starts.
    at: usize,
    /// The file offset just past the data in `buffer`.
    file_offset: u64,
    /// The position in the file of the compressed block whose content is in `buffer`.
    block_start: u64,
    next_index: u64,
}

impl RecordCursor {
    /// Creates a cursor that starts reading at record `index`, located at file offset `offset`. In
    /// a compressed segment, `offset` must be the start of a block that begins with this record.
    pub fn new(
        segment: SegmentFile,
        file: Box<dyn DiskFile>,
        salt: u32,
        index: u64,
        offset: u64,
    ) -> RecordCursor {
        let offset = offset.max(SEGMENT_HEADER_SIZE);
        RecordCursor {
            segment,
            file,
            salt,
            buffer: Vec::new(),
            at: 0,
            file_offset: offset,
            block_start: offset,
            next_index: index,
        }
    }

    /// Returns the segment that is read.
    pub fn segment(&self) -> &SegmentFile {
        &self.segment
    }

    /// Returns the journal's salt, a random number that is mixed into all of its checksums.
    pub fn salt(&self) -> u32 {
        self.salt
    }

    /// Returns the open file.
    pub fn file(&self) -> &dyn DiskFile {
        &*self.file
    }

    /// Returns the index of the next record.
    pub fn next_index(&self) -> u64 {
        self.next_index
    }

    /// Returns the position of the next record in the file. In a compressed segment, this is the
    /// position of its block.
    pub fn offset(&self) -> u64 {
        match self.segment.sealed {
            false => self.file_offset - (self.buffer.len() - self.at) as u64,
            true if self.at == self.buffer.len() => self.file_offset,
            true => self.block_start,
        }
    }

    /// Returns whether a new cursor could start at the next record. This is true at any record of
    /// an uncompressed segment, and only at block boundaries in a compressed segment.
    pub fn at_seek_point(&self) -> bool {
        !self.segment.sealed || self.at == self.buffer.len()
    }

    /// Returns the buffer that contains the payload of the latest record. The range in
    /// [`CursorItem::Record`] refers to this buffer.
    pub fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// Discards data that was read ahead, so that the next call reads the current content of the
    /// file.
    pub fn discard_read_ahead(&mut self) {
        if !self.segment.sealed {
            self.file_offset = self.offset();
            self.buffer.clear();
            self.at = 0;
        }
    }

    /// Reads the next record.
    pub fn next(&mut self) -> Result<CursorItem, Error> {
        let has_read_ahead = self.at < self.buffer.len();
        match self.parse_next()? {
            // The data was read ahead before the writer completed the record, so it is read again.
            CursorItem::End | CursorItem::Invalid(_) if has_read_ahead && !self.segment.sealed => {
                self.discard_read_ahead();
                self.parse_next()
            }
            next => Ok(next),
        }
    }

    /// Moves back before the record that `next` has just returned, whose payload has this length.
    pub fn step_back(&mut self, payload_length: usize) {
        self.at -= HEADER_SIZE + payload_length;
        self.next_index -= 1;
    }

    fn parse_next(&mut self) -> Result<CursorItem, Error> {
        loop {
            let ahead = &self.buffer[self.at..];
            let mut wanted = HEADER_SIZE;
            if !self.segment.sealed && ahead.len() >= HEADER_SIZE && is_zero(&ahead[..HEADER_SIZE])
            {
                return Ok(CursorItem::End);
            }
            if let Some(head) = RecordHeader::parse(ahead) {
                if head.index != self.next_index {
                    return Ok(CursorItem::Invalid(format!(
                        "expected record {}, found {}",
                        self.next_index, head.index
                    )));
                }
                if head.length > MAX_RECORD {
                    return Ok(CursorItem::Invalid(format!(
                        "record {} has an invalid length",
                        head.index
                    )));
                }
                wanted = head.total_size();
                if let Some(record) = ahead.get(..wanted) {
                    if !head.has_valid_checksum(record, self.salt) {
                        return Ok(CursorItem::Invalid(format!(
                            "record {} has a wrong checksum",
                            head.index
                        )));
                    }
                    let payload = self.at + HEADER_SIZE..self.at + wanted;
                    self.at += wanted;
                    self.next_index += 1;
                    return Ok(CursorItem::Record(payload));
                }
            }
            let missing = wanted - ahead.len();
            let nothing_ahead = ahead.is_empty();
            match self.fill(missing)? {
                FillResult::More => {}
                FillResult::End { left } if nothing_ahead && self.only_zeros(left)? => {
                    return Ok(CursorItem::End);
                }
                FillResult::End { .. } => {
                    return Ok(CursorItem::Invalid(format!(
                        "record {} is incomplete",
                        self.next_index
                    )));
                }
                FillResult::Invalid(reason) => return Ok(CursorItem::Invalid(reason)),
            }
        }
    }

    /// Returns whether the rest of the file consists of zeros and is shorter than a record header.
    fn only_zeros(&self, left: u64) -> Result<bool, Error> {
        let mut rest = vec![0; usize::try_from(left).unwrap_or(usize::MAX).min(HEADER_SIZE)];
        let read = self.file.read_full_at(&mut rest, self.file_offset);
        read.map_err(Error::io("read the file", &self.segment.path))?;
        Ok(left < HEADER_SIZE as u64 && is_zero(&rest))
    }

    fn fill(&mut self, missing: usize) -> Result<FillResult, Error> {
        self.buffer.drain(..self.at);
        self.at = 0;
        if self.segment.sealed { self.fill_block() } else { self.fill_uncompressed(missing) }
    }

    fn fill_uncompressed(&mut self, missing: usize) -> Result<FillResult, Error> {
        let start = self.buffer.len();
        // The file length is checked first, because a damaged record length could otherwise cause a
        // huge allocation.
        let length = self.file.len().map_err(Error::io("stat the file", &self.segment.path))?;
        let left = length.saturating_sub(self.file_offset);
        if left < missing as u64 {
            return Ok(FillResult::End { left });
        }
        let wanted = left.min(missing.max(READ_SIZE) as u64) as usize;
        // In development builds, `resize` would write each zero separately.
        let mut grown = vec![0; start + wanted];
        grown[..start].copy_from_slice(&self.buffer);
        self.buffer = grown;
        let have = self
            .file
            .read_full_at(&mut self.buffer[start..], self.file_offset)
            .map_err(Error::io("read the file", &self.segment.path))?;
        self.buffer.truncate(start + have);
        self.file_offset += have as u64;
        Ok(if have < missing { FillResult::End { left } } else { FillResult::More })
    }

    fn fill_block(&mut self) -> Result<FillResult, Error> {
        if !self.buffer.is_empty() {
            return Ok(FillResult::Invalid("a record exceeds the end of its block".to_owned()));
        }
        let start = self.file_offset;
        let mut head = [0; BLOCK_HEADER_SIZE];
        match self.file.read_full_at(&mut head, start) {
            Ok(0) => return Ok(FillResult::End { left: 0 }),
            Ok(BLOCK_HEADER_SIZE) => {}
            Ok(_) => {
                return Ok(FillResult::Invalid("the header of a block is incomplete".to_owned()));
            }
            Err(error) => return Err(Error::io("read the file", &self.segment.path)(error)),
        }
        let word =
            |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let (crc, packed_length, raw_length) = (word(0), word(4) as usize, word(8) as usize);
        let first = u64::from(word(12)) | u64::from(word(16)) << 32;
        let length = self.file.len().map_err(Error::io("stat the file", &self.segment.path))?;
        if packed_length as u64 > length - start.min(length)
            || raw_length > MIN_BLOCK_SIZE + HEADER_SIZE + MAX_RECORD
        {
            return Ok(FillResult::Invalid("a block has an invalid length".to_owned()));
        }
        let mut packed = vec![0; packed_length];
        let read = self.file.read_full_at(&mut packed, start + BLOCK_HEADER_SIZE as u64);
        let read = read.map_err(Error::io("read the file", &self.segment.path))?;
        if read < packed_length {
            return Ok(FillResult::Invalid("a block is incomplete".to_owned()));
        }
        let sum = crc32c::crc32c_append(crc32c::crc32c_append(self.salt, &head[4..]), &packed);
        if sum != crc || first != self.next_index {
            return Ok(FillResult::Invalid(format!(
                "the block of record {} has a wrong checksum",
                self.next_index
            )));
        }
        self.buffer = match zstd::bulk::decompress(&packed, raw_length) {
            Ok(raw) if raw.len() == raw_length && !raw.is_empty() => raw,
            _ => {
                return Ok(FillResult::Invalid(format!(
                    "the block of record {} cannot be decompressed",
                    self.next_index
                )));
            }
        };
        self.block_start = start;
        self.file_offset = start + (BLOCK_HEADER_SIZE + packed_length) as u64;
        Ok(FillResult::More)
    }
}

enum FillResult {
    More,
    /// The file ends in the middle of a record. The value is the number of bytes that remain.
    End {
        left: u64,
    },
    Invalid(String),
}

/// Finds the block of a compressed segment that contains the record `index`. Returns the index of
/// the block's first record, and its file offset.
///
/// Only block headers are read. Their checksums are verified when a cursor reads the block.
pub(crate) fn find_block(
    segment: &SegmentFile,
    file: &dyn DiskFile,
    index: u64,
) -> Result<(u64, u64), Error> {
    let mut found = (segment.first, SEGMENT_HEADER_SIZE);
    let mut offset = SEGMENT_HEADER_SIZE;
    while found.0 < index {
        let mut head = [0; BLOCK_HEADER_SIZE];
        let read = file.read_full_at(&mut head, offset);
        let read = read.map_err(Error::io("read the file", &segment.path))?;
        let [_, _, _, _, length0, length1, length2, length3, _, _, _, _, first @ ..] = head;
        let first = u64::from_le_bytes(first);
        if read < BLOCK_HEADER_SIZE || !(found.0..=index).contains(&first) {
            break;
        }
        found = (first, offset);
        let packed_length = u32::from_le_bytes([length0, length1, length2, length3]);
        offset += BLOCK_HEADER_SIZE as u64 + u64::from(packed_length);
    }
    Ok(found)
}

/// Compresses records and returns them as a block of a compressed segment.
pub(crate) fn encode_block(salt: u32, first: u64, raw: &[u8], level: i32) -> io::Result<Vec<u8>> {
    let packed = zstd::bulk::compress(raw, level)?;
    let mut block = vec![0; 4];
    block.extend_from_slice(&(packed.len() as u32).to_le_bytes());
    block.extend_from_slice(&(raw.len() as u32).to_le_bytes());
    block.extend_from_slice(&first.to_le_bytes());
    block.extend_from_slice(&packed);
    let crc = crc32c::crc32c_append(salt, &block[4..]);
    block[..4].copy_from_slice(&crc.to_le_bytes());
    Ok(block)
}
