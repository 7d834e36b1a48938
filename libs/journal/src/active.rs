//! The segment file to which new records are written.
//!
//! Invariant: all bytes between `offset` and `length` are zeros, which readers interpret as the end
//! of the records.

use std::path::PathBuf;

use crate::Error;
use crate::disk::{Disk, DiskFile};
use crate::segment::SegmentFile;

/// The segment file to which new records are written.
pub(crate) struct ActiveSegment {
    pub file: Box<dyn DiskFile>,
    pub path: PathBuf,
    /// The position of the next record in the file.
    pub offset: u64,
    /// The length of the file. It exceeds `offset` if space was preallocated with zeros.
    pub length: u64,
}

impl ActiveSegment {
    pub fn open(disk: &dyn Disk, segment: &SegmentFile) -> Result<ActiveSegment, Error> {
        let path = segment.path.clone();
        let file = disk.open_write(&path).map_err(Error::io("open the file", &path))?;
        let offset = file.len().map_err(Error::io("stat the file", &path))?;
        Ok(ActiveSegment { file, path, offset, length: offset })
    }

    /// Preallocates `bytes` zeros beyond the end of the next write, which is `piece` bytes long.
    /// Does nothing if that write fits in the space already allocated. The file never grows past
    /// `segment_bytes`.
    pub fn write_zeros(&mut self, piece: u64, bytes: u64, segment_bytes: u64) {
        let end = self.offset + piece;
        let until = (end + bytes).min(segment_bytes);
        if bytes == 0 || end <= self.length || until <= end {
            return;
        }
        let zeros = vec![0; usize::try_from(until - end).unwrap_or(0)];
        match self.file.write_all_at(&zeros, end) {
            Ok(()) => self.length = until,
            // The zeros only save time, so an error here is ignored. If the disk is full, the
            // following write of the records fails too.
            Err(_) => drop(self.shorten()),
        }
    }

    /// Truncates the file after the last record, removing the preallocated zeros.
    pub fn shorten(&mut self) -> std::io::Result<()> {
        self.file.set_len(self.offset)?;
        self.length = self.offset;
        Ok(())
    }
}
