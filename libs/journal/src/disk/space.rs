//! The free space of a file system.

use std::io;
use std::path::Path;

/// The size of a file system, and its used and free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The number of bytes that this process can still write. This excludes blocks that are
    /// reserved for root.
    pub free: u64,
    /// The number of used bytes.
    pub used: u64,
    /// The size of the file system in bytes.
    pub total: u64,
}

impl Space {
    /// Returns the size and free space of the file system that contains `path`.
    pub fn for_path(path: &Path) -> io::Result<Space> {
        let found = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Space {
            free: bytes(found.f_bavail),
            used: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            total: bytes(found.f_blocks),
        })
    }

    /// Returns the used space in percent, rounded up. Like `df`, it ignores the space that is
    /// reserved for root.
    pub fn used_percent(&self) -> u8 {
        let (used, free) = (u128::from(self.used), u128::from(self.free));
        let percent = (used * 100).div_ceil((used + free).max(1));
        u8::try_from(percent).unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_space_of_file_system() {
        let space = Space::for_path(Path::new("/")).unwrap();
        assert!(space.total > 0 && space.free <= space.total);
        assert!(Space::for_path(Path::new("/no/such/path")).is_err());
    }

    #[test]
    fn used_percent_ignores_blocks_reserved_for_root() {
        for (used, free, percent) in [
            (0, 100, 0),
            (1, 99, 1),
            (99, 1, 99),
            (95, 0, 100),
            (45, 45, 50),
            (1, 999, 1),
            (0, 0, 0),
        ] {
            assert_eq!(Space { free, used, total: 100 }.used_percent(), percent);
        }
    }
}
