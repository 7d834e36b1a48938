//! Limits the link targets and extended attributes that a save keeps in memory. Many entries can
//! share them on the disk, so the size of a directory does not limit them.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::manifest::Xattrs;
use crate::{Error, Result};

const MAX_BYTES: usize = 256 << 20;
/// The memory in bytes of an extended attribute, without its name and value.
const ATTRIBUTE_OVERHEAD_BYTES: usize = 64;

/// The bytes that all threads of one save have read.
#[derive(Default)]
pub(crate) struct MetadataBudget(AtomicUsize);

impl MetadataBudget {
    pub fn charge(&self, bytes: usize) -> Result<()> {
        if self.0.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_BYTES {
            return Err(Error::TooLarge { limit: "256 MiB of link targets and attributes" });
        }
        Ok(())
    }

    pub fn charge_attributes(&self, attributes: &Xattrs) -> Result<()> {
        let sizes = attributes.iter().map(|(name, value)| name.len() + value.len());
        self.charge(sizes.map(|size| ATTRIBUTE_OVERHEAD_BYTES + size).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::super::walk::DirectoryWalk;
    use super::*;
    use crate::{Options, sys};

    #[test]
    fn the_targets_of_links_are_charged_while_a_directory_is_listed() {
        let dir = tempfile::tempdir().unwrap();
        let (top, options) = (sys::open_top(dir.path(), false).unwrap(), Options::default());
        std::os::unix::fs::symlink("x".repeat(600), dir.path().join("link")).unwrap();
        let budget = MetadataBudget(AtomicUsize::new(MAX_BYTES - 1_000));
        assert!(DirectoryWalk::of(dir.path(), &top, &options, &budget).is_ok());
        let second = DirectoryWalk::of(dir.path(), &top, &options, &budget);
        assert!(matches!(second, Err(Error::TooLarge { .. })));
    }
}
