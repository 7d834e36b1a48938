//! The file `synced`, which contains the number of the last synced batch.
//!
//! If the log of sled is damaged, sled silently returns to an earlier state. To detect this, each
//! sync stores the number of the last synced batch. If the database has only older batches when it
//! is opened, it is damaged.
//!
//! The file has two slots, which are written alternately, so that the valid slot is never
//! overwritten. Each slot contains the number of its database directory. A replacement can
//! therefore write its slot before `current` refers to the new directory.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use tenon_journal::disk::{Disk, DiskFile};

use super::io_error;
use crate::{Error, Result};

const FILE_NAME: &str = "synced";
/// Distance in bytes between the file's two record slots. It puts them in different disk sectors,
/// so that a torn write to one slot cannot damage the other.
const SLOT_DISTANCE: u64 = 512;
const SLOT_SIZE: usize = 20;

/// The open file `synced`, which contains the number of the last synced batch.
pub(super) struct SyncFile {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    /// The content of the slot that was written last, and its position (0 or 1).
    last: Mutex<(Slot, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    /// The number of the database directory.
    number: u64,
    /// The number of the last synced batch in this directory.
    batch: u64,
}

impl Slot {
    fn encode(self) -> [u8; SLOT_SIZE] {
        let mut bytes = [0; SLOT_SIZE];
        bytes[..8].copy_from_slice(&self.number.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.batch.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..16]);
        bytes[16..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: [u8; SLOT_SIZE]) -> Option<Slot> {
        let word = |at: usize| bytes[at..].first_chunk().map(|word| u64::from_le_bytes(*word));
        let slot = Slot { number: word(0)?, batch: word(8)? };
        (slot.encode() == bytes).then_some(slot)
    }
}

impl SyncFile {
    /// Creates the sync marker file for a new database directory, recording that no batch is synced
    /// yet. The caller must sync `dir`.
    pub fn create(disk: &dyn Disk, dir: &Path, number: u64) -> Result<()> {
        let path = dir.join(FILE_NAME);
        let create = || {
            let file = disk.create(&path)?;
            file.set_len(2 * SLOT_DISTANCE)?;
            file.write_all_at(&Slot { number, batch: 0 }.encode(), 0)?;
            file.sync_data()
        };
        create().map_err(io_error("write the file", &path))
    }

    /// Opens the sync marker file. Also returns the number of the last synced batch, which the
    /// database directory `number` must contain.
    pub fn open(disk: &dyn Disk, dir: &Path, number: u64) -> Result<(SyncFile, u64)> {
        let path = dir.join(FILE_NAME);
        let damaged = |reason: &str| Error::Damaged {
            dir: dir.to_owned(),
            reason: format!("the file {} {reason}", path.display()),
        };
        if !disk.exists(&path) {
            return Err(damaged("is missing"));
        }
        let file = disk.open_write(&path).map_err(io_error("open the file", &path))?;
        let mut newest: Option<(Slot, u64)> = None;
        for position in [0, 1] {
            let mut bytes = [0; SLOT_SIZE];
            let read = file.read_full_at(&mut bytes, position * SLOT_DISTANCE);
            read.map_err(io_error("read the file", &path))?;
            let slot = Slot::decode(bytes).filter(|slot| slot.number == number);
            if let Some(slot) =
                slot.filter(|slot| newest.is_none_or(|(newest, _)| slot.batch > newest.batch))
            {
                newest = Some((slot, position));
            }
        }
        let (slot, position) = newest.ok_or_else(|| damaged("has invalid content"))?;
        Ok((SyncFile { path, file, last: Mutex::new((slot, position)) }, slot.batch))
    }

    /// Durably records that the database directory `number` is synced up to `batch`.
    pub fn write(&self, number: u64, batch: u64) -> Result<()> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = Slot { number, batch };
        // This sync belongs to a directory that was replaced, or a later sync was stored already.
        if number < last.0.number || (last.0.number == number && last.0.batch >= batch) {
            return Ok(());
        }
        let position = 1 - last.1;
        let written = self.file.write_all_at(&slot.encode(), position * SLOT_DISTANCE);
        written
            .and_then(|()| self.file.sync_data())
            .map_err(io_error("write the file", &self.path))?;
        *last = (slot, position);
        Ok(())
    }
}
