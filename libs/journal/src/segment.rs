//! The names and the 32-byte header of segment files.
//!
//! | file name | content |
//! |---|---|
//! | `<first index, 20 digits>.log` | Records, one after the other |
//! | `<first index, 20 digits>.zst` | A sealed segment: compressed blocks, each with several whole records |
//! | `<first index, 20 digits>.reset` | A segment that replaces all others; see `Journal::reset` |
//! | `….tmp` | An unfinished file, which is never read |
//!
//! All segments of a journal have the same random salt, which is part of each checksum. If a
//! payload contains records of another journal, the salt prevents them from being mistaken for
//! records of this one.

use std::path::{Path, PathBuf};

use crate::Error;
use crate::disk::{Disk, DiskFile};

/// Size of a segment header, in bytes. The first record or block follows the header.
pub(crate) const SEGMENT_HEADER_SIZE: u64 = 32;
const MAGIC: &[u8; 8] = b"TNNJRNL1";
const SEALED: u32 = 1;

/// The name of a segment file in the directory of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentFile {
    pub first: u64,
    pub sealed: bool,
    pub path: PathBuf,
}

impl SegmentFile {
    /// Returns the file of the segment whose first record has the index `first`.
    pub fn new(dir: &Path, first: u64, sealed: bool) -> SegmentFile {
        let suffix = if sealed { "zst" } else { "log" };
        SegmentFile { first, sealed, path: dir.join(format!("{first:020}.{suffix}")) }
    }

    /// Returns this segment's temporary `.reset` file name, which is used until a journal reset is
    /// complete.
    pub fn reset_file(&self) -> SegmentFile {
        SegmentFile { path: self.path.with_extension("reset"), ..self.clone() }
    }

    /// Parses the path of a segment with the suffix `.reset`. Returns `None` for all other files.
    pub fn parse_reset_file(path: &Path) -> Option<SegmentFile> {
        let (stem, suffix) = path.file_name()?.to_str()?.split_once('.')?;
        let first = (stem.len() == 20 && suffix == "reset").then(|| stem.parse().ok())??;
        Some(SegmentFile { first, sealed: false, path: path.to_owned() })
    }

    fn parse(path: &Path) -> Option<SegmentFile> {
        let (stem, suffix) = path.file_name()?.to_str()?.split_once('.')?;
        let sealed = match suffix {
            "log" => false,
            "zst" => true,
            _ => return None,
        };
        let first = (stem.len() == 20).then(|| stem.parse().ok())??;
        Some(SegmentFile { first, sealed, path: path.to_owned() })
    }

    /// Returns an error that reports damage in this file.
    pub fn damaged(&self, offset: u64, reason: impl Into<String>) -> Error {
        Error::Damaged { file: self.path.clone(), offset, reason: reason.into() }
    }

    /// Opens the file for reading.
    pub fn open(&self, disk: &dyn Disk) -> Result<Box<dyn DiskFile>, Error> {
        disk.open_read(&self.path).map_err(Error::io("open the file", &self.path))
    }
}

/// The header of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub salt: u32,
    pub first: u64,
    pub sealed: bool,
}

impl SegmentHeader {
    /// Returns the encoded header.
    pub fn encode(&self) -> [u8; SEGMENT_HEADER_SIZE as usize] {
        let mut bytes = [0; SEGMENT_HEADER_SIZE as usize];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&if self.sealed { SEALED } else { 0 }.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.salt.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.first.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..28]);
        bytes[28..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Reads and checks the header of a file. Returns `Ok(None)` if the file was created, but its
    /// header was never written to the disk.
    pub fn read(
        segment: &SegmentFile,
        file: &dyn DiskFile,
    ) -> Result<Option<SegmentHeader>, Error> {
        let mut bytes = [0; SEGMENT_HEADER_SIZE as usize];
        let read = file.read_full_at(&mut bytes, 0);
        let read = read.map_err(Error::io("read the file", &segment.path))?;
        if read < bytes.len() || bytes == [0; SEGMENT_HEADER_SIZE as usize] {
            return Ok(None);
        }
        let word = |at: usize| {
            u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
        };
        if word(28) != crc32c::crc32c(&bytes[..28]) {
            return Err(segment.damaged(0, "the file header has a wrong checksum"));
        }
        if &bytes[..8] != MAGIC {
            return Err(segment.damaged(
                0,
                "this file is not a journal, or was written by a newer version of Tenon",
            ));
        }
        let first = u64::from(word(16)) | u64::from(word(20)) << 32;
        let head = SegmentHeader { salt: word(12), first, sealed: word(8) == SEALED };
        if head.first != segment.first || head.sealed != segment.sealed {
            return Err(segment.damaged(
                0,
                "the file name does not match the file header; the file may have been renamed",
            ));
        }
        Ok(Some(head))
    }
}

/// Returns all segments of a directory, ordered by their first index. After a crash, a segment can
/// exist both as a `.zst` and as a `.log` file. Then only the `.zst` file is returned, which is
/// always complete.
pub(crate) fn list_segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentFile>, Error> {
    let paths = disk.read_dir(dir).map_err(Error::io("read the directory", dir))?;
    let mut found: Vec<_> = paths.iter().filter_map(|path| SegmentFile::parse(path)).collect();
    found.sort_by_key(|segment| (segment.first, !segment.sealed));
    found.dedup_by_key(|segment| segment.first);
    Ok(found)
}
