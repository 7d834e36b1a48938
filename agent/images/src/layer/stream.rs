//! Reads tar archives: detects their compression, computes their digest, and limits their size.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::reader::header_too_large;
use crate::blocking::Cancellation;
use crate::digest::Digest;
use crate::progress::ByteCounter;
use crate::{Error, Limits, Result};

pub(crate) const BUFFER_SIZE: usize = 128 << 10;
/// Maximum size in bytes of the headers of one tar entry, which are kept in memory.
pub(super) const MAX_HEADER_SIZE: u64 = 1 << 20;

/// A part of a file, such as a layer inside of an image archive.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FileSection {
    pub(crate) path: PathBuf,
    pub(crate) offset: u64,
    pub(crate) size: u64,
}

impl FileSection {
    pub(crate) fn open(&self) -> Result<io::Take<File>> {
        let mut file = File::open(&self.path).map_err(Error::io("open", &self.path))?;
        file.seek(SeekFrom::Start(self.offset)).map_err(Error::io("read", &self.path))?;
        Ok(file.take(self.size))
    }
}

#[derive(PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    /// Reads the first bytes of a stream, and returns them with the compression that they indicate.
    pub(crate) fn detect(input: &mut impl Read) -> Result<(Compression, Vec<u8>)> {
        let mut start = Vec::new();
        input.take(10).read_to_end(&mut start).map_err(read_error)?;
        let compression = match start[..] {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            // A zstd stream starts with a normal frame or with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', ..] | [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => {
                return Err(Error::invalid("the archive is compressed with xz or bzip2")
                    .with_help("use gzip, zstd or no compression"));
            }
            _ => Compression::None,
        };
        Ok((compression, start))
    }
}

/// Returns a reader for the uncompressed content of a stream.
pub(crate) fn decompress<'a>(mut input: impl Read + 'a) -> Result<Box<dyn Read + 'a>> {
    let (compression, start) = Compression::detect(&mut input)?;
    let input = BufReader::with_capacity(BUFFER_SIZE, io::Cursor::new(start).chain(input));
    Ok(match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
        Compression::Zstd => Box::new(zstd::Decoder::with_buffer(input).map_err(read_error)?),
    })
}

/// Converts an error that occurred while an archive was read.
pub(crate) fn read_error(error: io::Error) -> Error {
    error.downcast().unwrap_or_else(|error: io::Error| {
        // The messages of the crate `tar` can end with the binary content of a header.
        let text = error.to_string();
        let reason = text.split([':', '\u{fffd}']).next().unwrap_or_default();
        Error::invalid(format!("the data is truncated or is not a tar archive ({reason})"))
    })
}

/// A reader that reports progress. It fails if the operation is cancelled or the size limit is
/// exceeded.
pub(crate) struct MeteredReader<'a, R> {
    input: R,
    bytes: u64,
    limits: Limits,
    progress: ByteCounter,
    cancellation: &'a Cancellation,
}

impl<'a, R> MeteredReader<'a, R> {
    pub(crate) fn new(
        input: R,
        limits: Limits,
        progress: ByteCounter,
        cancellation: &'a Cancellation,
    ) -> Self {
        MeteredReader { input, bytes: 0, limits, progress, cancellation }
    }
}

impl<R: Read> Read for MeteredReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.cancellation.check().map_err(io::Error::other)?;
        let count = self.input.read(buffer)?;
        self.bytes += count as u64;
        self.progress.set(self.bytes);
        self.limits.check_size(self.bytes, "the archive").map_err(io::Error::other)?;
        Ok(count)
    }
}

/// A reader that computes the digest of its input.
pub(crate) struct HashingReader<R> {
    input: R,
    hasher: Sha256,
}

impl<R: Read> HashingReader<R> {
    pub(crate) fn new(input: R) -> Self {
        HashingReader { input, hasher: Sha256::new() }
    }

    /// Reads the rest of the input, and returns the digest of the complete input.
    pub(crate) fn finish(mut self) -> Result<Digest> {
        let mut rest = BufReader::with_capacity(BUFFER_SIZE, &mut self);
        io::copy(&mut rest, &mut io::sink()).map_err(read_error)?;
        Ok(Digest::finish(self.hasher))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}

/// Limits how many bytes a tar parser can read for the headers of one entry.
pub(crate) struct HeaderBudget(Cell<u64>);

impl HeaderBudget {
    pub(crate) fn new() -> HeaderBudget {
        HeaderBudget(Cell::new(MAX_HEADER_SIZE))
    }

    /// Resets the read budget to cover the current entry's `content_size` bytes plus the next
    /// entry's headers.
    pub(crate) fn renew(&self, content_size: u64) {
        self.0.set(content_size.saturating_add(MAX_HEADER_SIZE));
    }

    pub(crate) fn apply<R>(&self, input: R) -> BudgetedReader<'_, R> {
        BudgetedReader { input, budget: self }
    }
}

/// A reader that fails when its [`HeaderBudget`] is used up.
pub(crate) struct BudgetedReader<'a, R> {
    input: R,
    budget: &'a HeaderBudget,
}

impl<R: Read> Read for BudgetedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let remaining = self
            .budget
            .0
            .get()
            .checked_sub(count as u64)
            .ok_or_else(|| io::Error::other(header_too_large()))?;
        self.budget.0.set(remaining);
        Ok(count)
    }
}

impl<R: io::Seek> io::Seek for BudgetedReader<'_, R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.input.seek(position)
    }
}
