//! Limits the memory that a save or restore needs for the entries of a directory. Many entries can
//! share their data on the disk, so the size of a directory does not limit it.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::io::Errno;

use crate::manifest::Xattrs;
use crate::{Error, Result};

const MAX_BYTES: usize = 1 << 30;
/// The memory in bytes of an entry, without its name.
const ENTRY_BYTES: usize = 300;
/// The memory in bytes of an extended attribute, without its name and value.
const ATTRIBUTE_BYTES: usize = 128;
/// The number of copies of each text: in the list of entries, the manifest, the index and its file.
const COPIES: usize = 4;

/// The estimated memory, in bytes, that one save or restore uses. Its threads share this counter.
#[derive(Default)]
pub(crate) struct MemoryBudget(AtomicUsize);

impl MemoryBudget {
    /// Returns the names of all entries in a directory, sorted bytewise, and charges the entries.
    /// `failed` converts an error of the system.
    pub fn list(&self, dir: &OwnedFd, failed: impl Fn(Errno) -> Error) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        for entry in rustix::fs::Dir::read_from(dir).map_err(&failed)? {
            let entry = entry.map_err(&failed)?;
            let name = entry.file_name().to_bytes();
            if name != b"." && name != b".." {
                self.charge(ENTRY_BYTES + COPIES * name.len())?;
                names.push(name.to_vec());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    pub fn charge_link_target(&self, target: &[u8]) -> Result<()> {
        self.charge(COPIES * target.len())
    }

    pub fn charge_attributes(&self, attributes: &Xattrs) -> Result<()> {
        let sizes = attributes.iter().map(|(name, value)| name.len() + value.len());
        self.charge(sizes.map(|size| ATTRIBUTE_BYTES + COPIES * size).sum())
    }

    fn charge(&self, bytes: usize) -> Result<()> {
        if self.0.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_BYTES {
            let limit = "1 GiB of memory for entries, link targets and extended attributes";
            return Err(Error::TooLarge { limit });
        }
        Ok(())
    }

    #[cfg(test)]
    pub fn with_room(bytes: usize) -> MemoryBudget {
        MemoryBudget(AtomicUsize::new(MAX_BYTES - bytes))
    }
}
