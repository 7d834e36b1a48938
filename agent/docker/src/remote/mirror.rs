//! A local copy of a record file on the daemon's machine. When the reader frees the disk space of
//! data that it no longer needs, the original file is shortened in the same way.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::SystemTime;

use rustix::fs::{SeekFrom, seek};
use tenon_entrypoint::relay::RelayRequest;

/// The threshold for reclaiming disk space in the remote file. Space is reclaimed once this many
/// bytes have been freed in the local copy.
const MIN_FREED_BYTES: u64 = 1 << 20;

/// Writes the local copy of a record file whose original is on the Docker daemon's machine.
pub struct RecordMirror {
    remote_path: String,
    file: File,
    /// The offset in the file at which the next data is written.
    offset: u64,
    /// The offset up to which the disk space of the original file was freed.
    freed_to: u64,
}

impl RecordMirror {
    /// Creates the local copy of a remote record file, starting at offset `from`. Any existing
    /// local content is discarded: data before the offset is no longer needed, and data after it
    /// may have been damaged by a crash.
    #[expect(clippy::disallowed_methods, reason = "containers only see the original file")]
    pub fn open(remote_path: String, here: &Path, from: u64) -> io::Result<RecordMirror> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(here)?;
        file.set_len(from)?;
        Ok(RecordMirror { remote_path, file, offset: from, freed_to: from })
    }

    /// Returns the request that makes the remote host stream the rest of the record file. `number`
    /// identifies the file in the responses.
    pub fn follow(&self, number: usize) -> RelayRequest {
        let file = u32::try_from(number).unwrap_or(u32::MAX);
        RelayRequest::Follow { file, path: self.remote_path.clone(), from: self.offset }
    }

    /// Appends data read from the remote file at offset `at`. Returns the offset up to which the
    /// remote file can be freed, or `None` if too little can be freed since the last call.
    pub fn append(&mut self, at: u64, bytes: &[u8]) -> io::Result<Option<u64>> {
        // After a reconnect, data can arrive twice. Missing data would never arrive.
        let Some(skip) = self.offset.checked_sub(at) else {
            return Err(io::Error::other("a part of the data is missing"));
        };
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        if let Some(rest) = bytes.get(skip..) {
            self.file.write_all_at(rest, self.offset)?;
            self.offset += rest.len() as u64;
        }
        self.take_freed_offset(MIN_FREED_BYTES)
    }

    /// Handles a "disk full" notification from the remote host. Returns the offset up to which the
    /// remote file can be freed.
    pub fn handle_full_disk(&mut self) -> io::Result<Option<u64>> {
        self.file.set_modified(SystemTime::now())?;
        self.take_freed_offset(1)
    }

    fn take_freed_offset(&mut self, worth: u64) -> io::Result<Option<u64>> {
        // The file position is not used elsewhere.
        let data = seek(&self.file, SeekFrom::Data(0));
        // If the file contains no data, everything was freed.
        let hole = data.unwrap_or(self.offset).min(self.offset);
        if hole < self.freed_to + worth {
            return Ok(None);
        }
        self.freed_to = hole;
        Ok(Some(hole))
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{FallocateFlags, fallocate};

    use super::*;

    #[test]
    fn repeated_data_is_ignored_and_gaps_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        std::fs::write(&path, "older and longer").unwrap();
        let mut mirror = RecordMirror::open("/there".into(), &path, 4).unwrap();
        assert_eq!(mirror.append(4, b"abc").unwrap(), None);
        assert_eq!(mirror.append(5, b"bcd").unwrap(), None);
        assert_eq!(mirror.append(4, b"a").unwrap(), None);
        assert!(mirror.append(9, b"x").is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"\0\0\0\0abcd");
        let RelayRequest::Follow { from, .. } = mirror.follow(0) else { panic!() };
        assert_eq!(from, 8);
    }

    #[test]
    fn freed_disk_space_is_reported_to_the_other_machine() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        let mut mirror = RecordMirror::open("/there".into(), &path, 0).unwrap();
        assert_eq!(mirror.append(0, &vec![1; 3 << 20]).unwrap(), None);
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, 2 << 20)
            .unwrap();
        assert_eq!(mirror.append(3 << 20, b"x").unwrap(), Some(2 << 20));
        assert_eq!(mirror.handle_full_disk().unwrap(), None);
    }
}
