//! The file `values` of a database directory, which keeps large values out of sled's cache.
//!
//! Sled 0.34 does not enforce the size limit of its cache. It can keep about 16,000 pages with 16
//! values each before it evicts one, and it ignores the size of pages above 128 KiB. Therefore, sled
//! stores only values of up to 1 KiB. For a larger value, it stores a reference into this file.
//!
//! The file contains the large values without separators. It only grows, until the store copies its
//! content to a new database directory. A reference consists of [`MARKER`], the offset (8 bytes),
//! the length (8 bytes) and the CRC-32C of the value (4 bytes). The numbers are big-endian.

use std::borrow::Cow;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use tenon_journal::disk::{Disk, DiskFile};

use crate::Change;

const FILE_NAME: &str = "values";
/// The size of the largest value that sled stores itself, in bytes.
pub(super) const MAX_INLINE_BYTES: usize = 1 << 10;
/// The first bytes of every reference.
const MARKER: &[u8; 16] = b"\xff\0tenon value 1\0";

/// The location and checksum of a value in the file.
struct Reference {
    offset: u64,
    length: u64,
    checksum: u32,
}

impl Reference {
    fn encode(&self) -> Vec<u8> {
        let (offset, length) = (self.offset.to_be_bytes(), self.length.to_be_bytes());
        [MARKER.as_slice(), &offset, &length, &self.checksum.to_be_bytes()].concat()
    }

    /// Returns `None` if `stored` is a value instead of a reference.
    fn decode(stored: &[u8]) -> Option<Reference> {
        let (offset, rest) = stored.strip_prefix(MARKER)?.split_first_chunk()?;
        let (length, checksum) = rest.split_first_chunk()?;
        Some(Reference {
            offset: u64::from_be_bytes(*offset),
            length: u64::from_be_bytes(*length),
            checksum: u32::from_be_bytes(checksum.try_into().ok()?),
        })
    }
}

/// Returns the length of the value that `stored` refers to, or 0 if it is not a reference.
pub(super) fn referenced_bytes(stored: &[u8]) -> u64 {
    Reference::decode(stored).map_or(0, |reference| reference.length)
}

/// The open file with the large values of one database directory.
pub(super) struct ValueFile {
    file: Box<dyn DiskFile>,
    /// The offset at which the next value is written.
    end: AtomicU64,
}

impl ValueFile {
    /// Opens the file in a database directory. Creates the file if it is missing, as in a new
    /// database or in one that an older version of Tenon has written.
    pub fn open(disk: &dyn Disk, dir: &Path) -> io::Result<ValueFile> {
        let path = dir.join(FILE_NAME);
        let file = match disk.open_write(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create_new(&path)?,
            opened => opened?,
        };
        disk.sync_dir(dir)?;
        Ok(ValueFile { end: AtomicU64::new(file.len()?), file })
    }

    /// Appends each value above [`MAX_INLINE_BYTES`] to the file. In `changes`, replaces the value
    /// with its position in the file, encoded as a [`Reference`].
    ///
    /// The values are synced, because sled can write the references to the disk at any time.
    pub fn move_large_values(&self, changes: &mut [Change]) -> io::Result<()> {
        let mut needs_sync = false;
        for value in changes.iter_mut().filter_map(|(_, value)| value.as_mut()) {
            // A small value that starts with the marker would be mistaken for a reference.
            if value.len() > MAX_INLINE_BYTES || value.starts_with(MARKER) {
                let length = value.len() as u64;
                let offset = self.end.fetch_add(length, Ordering::SeqCst);
                self.file.write_all_at(value, offset)?;
                *value = Reference { offset, length, checksum: crc32c::crc32c(value) }.encode();
                needs_sync = true;
            }
        }
        if needs_sync { self.file.sync_data() } else { Ok(()) }
    }

    /// Returns the value for bytes that sled has stored: the bytes themselves, or the value that
    /// they refer to. Fails with [`io::ErrorKind::InvalidData`] if the file is damaged.
    pub fn resolve<'a>(&self, stored: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        let Some(Reference { offset, length, checksum }) = Reference::decode(stored) else {
            return Ok(Cow::Borrowed(stored));
        };
        let damaged = |problem: &str| {
            let message = format!("the value at byte {offset} of the file {FILE_NAME} {problem}");
            io::Error::new(io::ErrorKind::InvalidData, message)
        };
        if offset.saturating_add(length) > self.end.load(Ordering::SeqCst) {
            return Err(damaged("is incomplete"));
        }
        let mut value = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.file.read_full_at(&mut value, offset)?;
        if crc32c::crc32c(&value) != checksum {
            return Err(damaged("has a wrong checksum"));
        }
        Ok(Cow::Owned(value))
    }
}
