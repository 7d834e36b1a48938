//! The limits of a snapshot, which bound the time and memory that reading its manifest takes.
//!
//! A manifest can repeat chunks and compresses well, so a small upload can describe billions of
//! records. The reader and the writer apply the same limits, so every saved snapshot can be read.

use super::{Meta, Record};
use crate::{ChunkId, Error, Result};

/// Maximum number of directory entries, file segments and extended attributes together.
const MAX_RECORDS: usize = 10_000_000;
/// Maximum number of references to chunks with file content. Consecutive references to the same
/// chunk count once.
const MAX_CHUNK_REFERENCES: usize = 4_000_000;
/// Maximum size of one encoded record in bytes. Only extended attributes can make it this large.
const MAX_RECORD_BYTES: usize = 4 << 20;
/// Maximum total size of the chunks of a manifest in bytes.
const MAX_MANIFEST_BYTES: usize = 1 << 30;
/// A chunk of a manifest is small if it has fewer bytes than this. A normal manifest has few of them.
const SMALL_CHUNK_BYTES: usize = 8 << 10;
/// The size in bytes that a small chunk is charged. Each chunk needs a request to the store, so this
/// limits the number of requests.
const SMALL_CHUNK_COST: usize = 256 << 10;
/// Maximum total size of the paths of all entries in bytes. A manifest contains each name once, but
/// a path repeats the names of all its directories.
const MAX_PATH_BYTES: usize = 1 << 30;
/// Paths above this size in bytes also count towards [`MAX_LONG_PATH_BYTES`].
const LONG_PATH_BYTES: usize = 1 << 10;
const MAX_LONG_PATH_BYTES: usize = 64 << 20;

/// Counts the parts of one snapshot. Each method fails with [`Error::TooLarge`] above a limit.
#[derive(Default)]
pub(crate) struct SnapshotBudget {
    records: usize,
    chunk_references: usize,
    last_chunk: Option<ChunkId>,
    manifest_bytes: usize,
    path_bytes: usize,
    long_path_bytes: usize,
    /// The lengths of the paths of the current directory and its ancestors.
    directories: Vec<usize>,
}

impl SnapshotBudget {
    /// Counts a chunk of the manifest with `size` bytes.
    pub fn charge_chunk(&mut self, size: usize) -> Result<()> {
        self.manifest_bytes += if size < SMALL_CHUNK_BYTES { SMALL_CHUNK_COST } else { size };
        check_limit(self.manifest_bytes, MAX_MANIFEST_BYTES, "1 GiB of names and metadata")
    }

    /// Counts the next record, whose encoding has `size` bytes.
    pub fn charge_record(&mut self, record: &Record, size: usize) -> Result<()> {
        match record {
            Record::End => {
                self.directories.pop();
                return Ok(());
            }
            Record::Segment(segment) => {
                if let Some(chunk) = segment.chunk() {
                    self.charge_reference(chunk)?;
                }
            }
            Record::Link { name, .. } => _ = self.charge_name(name)?,
            Record::Directory { name, meta } => {
                self.charge_meta(meta, size)?;
                let length = self.charge_name(name)?;
                self.directories.push(length);
            }
            Record::File { name, meta, .. }
            | Record::Symlink { name, meta, .. }
            | Record::Fifo { name, meta }
            | Record::Device { name, meta, .. } => {
                self.charge_meta(meta, size)?;
                self.charge_name(name)?;
            }
        }
        self.count_record()
    }

    /// Counts an entry that has no record yet. Its path has `length` bytes.
    pub fn charge_entry(&mut self, length: usize) -> Result<()> {
        self.charge_path(length).and_then(|()| self.count_record())
    }

    fn count_record(&mut self) -> Result<()> {
        self.records += 1;
        check_limit(self.records, MAX_RECORDS, "10,000,000 entries, parts of files and attributes")
    }

    /// Counts the path of an entry with `length` bytes.
    pub fn charge_path(&mut self, length: usize) -> Result<()> {
        if length > LONG_PATH_BYTES {
            self.long_path_bytes += length;
            let limit = "64 MiB for all paths that are longer than 1 KiB";
            check_limit(self.long_path_bytes, MAX_LONG_PATH_BYTES, limit)?;
        }
        self.path_bytes += length;
        check_limit(self.path_bytes, MAX_PATH_BYTES, "1 GiB for all paths")
    }

    /// Fails if a record with at least `size` bytes is too large.
    pub fn check_record_size(size: usize) -> Result<()> {
        check_limit(size, MAX_RECORD_BYTES, "4 MiB for the extended attributes of one entry")
    }

    fn charge_meta(&mut self, meta: &Meta, record_size: usize) -> Result<()> {
        self.records += meta.xattrs.len();
        SnapshotBudget::check_record_size(record_size)
    }

    /// Counts the path of an entry in the current directory, and returns its length.
    fn charge_name(&mut self, name: &[u8]) -> Result<usize> {
        let length = self.directories.last().map_or(0, |directory| directory + 1 + name.len());
        self.charge_path(length).map(|()| length)
    }

    fn charge_reference(&mut self, chunk: ChunkId) -> Result<()> {
        self.chunk_references += usize::from(self.last_chunk.replace(chunk) != Some(chunk));
        let limit = "4,000,000 chunks (about 500 GB)";
        check_limit(self.chunk_references, MAX_CHUNK_REFERENCES, limit)
    }
}

/// Fails if `used` exceeds `maximum`. `limit` describes the maximum for the user.
pub(crate) fn check_limit(used: usize, maximum: usize, limit: &'static str) -> Result<()> {
    if used <= maximum { Ok(()) } else { Err(Error::TooLarge { limit }) }
}
