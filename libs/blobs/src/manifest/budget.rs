//! The limits of a snapshot, which bound the time and memory that reading its manifest takes.
//!
//! A manifest can repeat chunks and compresses well, so a small upload can describe billions of
//! records. The reader and the writer apply the same limits, so every saved snapshot can be read.

use tenon_limits::{Limit, Meter};

use super::{Meta, Record};
use crate::{ChunkId, Result};

const MAX_RECORDS: Limit =
    Limit::count("entries, parts of files and attributes", 10_000_000, "records");
/// Limits the references to chunks with file content. Consecutive references to the same chunk count
/// once.
const MAX_CHUNK_REFERENCES: Limit =
    Limit::count("file content (about 500 GB)", 4_000_000, "chunks");
/// Applies to the whole encoded record, but only extended attributes can make it this large.
const MAX_RECORD_BYTES: Limit = Limit::bytes("the extended attributes of one entry", 4 << 20);
/// Applies to the chunks of a manifest.
const MAX_MANIFEST_BYTES: Limit = Limit::bytes("names and metadata", 1 << 30);
/// A chunk of a manifest is small if it has fewer bytes than this. A normal manifest has few of them.
const SMALL_CHUNK_BYTES: usize = 8 << 10;
/// The size in bytes that a small chunk is charged. Each chunk needs a request to the store, so this
/// limits the number of requests.
const SMALL_CHUNK_COST: usize = 256 << 10;
/// A manifest contains each name once, but a path repeats the names of all its directories.
const MAX_PATH_BYTES: Limit = Limit::bytes("all paths", 1 << 30);
/// Paths above this size in bytes also count towards [`MAX_LONG_PATH_BYTES`].
const LONG_PATH_BYTES: usize = 1 << 10;
const MAX_LONG_PATH_BYTES: Limit = Limit::bytes("all paths that are longer than 1 KiB", 64 << 20);

/// Counts the parts of one snapshot. Each method fails with `Error::TooLarge` above a limit.
pub(crate) struct SnapshotBudget {
    records: Meter,
    chunk_references: Meter,
    last_chunk: Option<ChunkId>,
    manifest_bytes: Meter,
    path_bytes: Meter,
    long_path_bytes: Meter,
    /// The lengths of the paths of the current directory and its ancestors.
    directories: Vec<usize>,
}

impl Default for SnapshotBudget {
    fn default() -> SnapshotBudget {
        SnapshotBudget {
            records: Meter::new(MAX_RECORDS),
            chunk_references: Meter::new(MAX_CHUNK_REFERENCES),
            last_chunk: None,
            manifest_bytes: Meter::new(MAX_MANIFEST_BYTES),
            path_bytes: Meter::new(MAX_PATH_BYTES),
            long_path_bytes: Meter::new(MAX_LONG_PATH_BYTES),
            directories: Vec::new(),
        }
    }
}

impl SnapshotBudget {
    /// Counts a chunk of the manifest with `size` bytes.
    pub fn charge_chunk(&mut self, size: usize) -> Result<()> {
        let cost = if size < SMALL_CHUNK_BYTES { SMALL_CHUNK_COST } else { size };
        Ok(self.manifest_bytes.charge(cost)?)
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
        Ok(self.records.charge(1)?)
    }

    /// Counts the path of an entry with `length` bytes.
    pub fn charge_path(&mut self, length: usize) -> Result<()> {
        if length > LONG_PATH_BYTES {
            self.long_path_bytes.charge(length)?;
        }
        Ok(self.path_bytes.charge(length)?)
    }

    /// Fails if a record with at least `size` bytes is too large.
    pub fn check_record_size(size: usize) -> Result<()> {
        Ok(MAX_RECORD_BYTES.check(size as u64)?)
    }

    fn charge_meta(&mut self, meta: &Meta, record_size: usize) -> Result<()> {
        SnapshotBudget::check_record_size(record_size)?;
        Ok(self.records.charge(meta.xattrs.len())?)
    }

    /// Counts the path of an entry in the current directory, and returns its length.
    fn charge_name(&mut self, name: &[u8]) -> Result<usize> {
        let length = self.directories.last().map_or(0, |directory| directory + 1 + name.len());
        self.charge_path(length).map(|()| length)
    }

    fn charge_reference(&mut self, chunk: ChunkId) -> Result<()> {
        let is_new = self.last_chunk.replace(chunk) != Some(chunk);
        Ok(self.chunk_references.charge(usize::from(is_new))?)
    }
}
