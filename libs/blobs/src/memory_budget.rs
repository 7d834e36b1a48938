//! Limits the memory that a save or restore needs for the entries of a directory. Many entries can
//! share their data on the disk, so the size of a directory does not limit it.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::Dir;
use rustix::io::Errno;
use tenon_limits::{Limit, Meter};

use crate::manifest::Xattrs;
use crate::{Error, Result};

const MAX_BYTES: Limit =
    Limit::bytes("the memory of entries, link targets and extended attributes", 1 << 30);
/// The memory in bytes of an entry, without its name.
const ENTRY_BYTES: usize = 300;
/// The memory in bytes of an extended attribute, without its name and value.
const ATTRIBUTE_BYTES: usize = 128;
/// The memory in bytes of a part of a file's content.
const SEGMENT_BYTES: usize = 128;
/// The number of copies of each text: in the list of entries, the manifest, the index and its file.
const COPIES: usize = 4;

/// The estimated memory, in bytes, that one save or restore uses. Its threads share this counter.
#[derive(Debug)]
pub(crate) struct MemoryBudget(Meter);

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget(Meter::new(MAX_BYTES))
    }
}

impl MemoryBudget {
    /// Returns the names of all entries in a directory, sorted bytewise, and charges the entries.
    /// `failed` converts an error of the system.
    pub fn list(&self, dir: &OwnedFd, failed: impl Fn(Errno) -> Error) -> Result<Vec<Vec<u8>>> {
        self.list_stream(&mut Dir::read_from(dir).map_err(&failed)?, failed)
    }

    /// Like [`MemoryBudget::list`], for a directory that has just been opened.
    pub fn list_stream(
        &self,
        dir: &mut Dir,
        failed: impl Fn(Errno) -> Error,
    ) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        for entry in dir {
            let entry = entry.map_err(&failed)?;
            let name = entry.file_name().to_bytes();
            if name != b"." && name != b".." {
                self.0.charge(ENTRY_BYTES + COPIES * name.len())?;
                names.push(name.to_vec());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Charges the path of an entry that [`MemoryBudget::list`] has returned.
    pub fn charge_path(&self, path: &Path) -> Result<()> {
        Ok(self.0.charge(path.as_os_str().len())?)
    }

    /// Charges an entry of a snapshot.
    pub fn charge_entry(&self, path: &[u8]) -> Result<()> {
        Ok(self.0.charge(ENTRY_BYTES + path.len())?)
    }

    pub fn charge_segment(&self) -> Result<()> {
        Ok(self.0.charge(SEGMENT_BYTES)?)
    }

    pub fn charge_link_target(&self, target: &[u8]) -> Result<()> {
        Ok(self.0.charge(COPIES * target.len())?)
    }

    pub fn charge_attributes(&self, attributes: &Xattrs) -> Result<()> {
        let sizes = attributes.iter().map(|(name, value)| name.len() + value.len());
        Ok(self.0.charge(sizes.map(|size| ATTRIBUTE_BYTES + COPIES * size).sum())?)
    }

    #[cfg(test)]
    pub fn with_room(value: u64) -> MemoryBudget {
        MemoryBudget(Meter::new(Limit { value, ..MAX_BYTES }))
    }
}
