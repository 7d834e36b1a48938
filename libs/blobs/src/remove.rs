//! Removes single entries from a directory.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, fchmod, fstat, unlinkat};
use rustix::io::Errno;

use crate::{Error, Result, sys};

/// Removes the entries with these paths from a directory. Directories that still contain other
/// entries are not removed. The path of the directory must be absolute and contain no links.
///
/// # Errors
///
/// Returns an error if this user may not remove an entry.
pub fn remove(dir: &Path, paths: &BTreeSet<PathBuf>) -> Result<()> {
    let top = sys::open_top(dir, true).map_err(Error::io("open", dir))?;
    // In reverse order, the entries of a directory come before the directory itself.
    for path in paths.iter().rev() {
        let (Some(name), Some(parent)) = (path.file_name(), path.parent()) else { continue };
        let parent = sys::open_beneath(&top, parent.as_os_str().as_bytes());
        match parent.and_then(|parent| remove_entry(&parent, name.as_bytes())) {
            Ok(()) | Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST | Errno::NOTDIR) => {}
            Err(error) => return Err(Error::io("remove", &dir.join(path))(error)),
        }
    }
    Ok(())
}

/// Removes a file or an empty directory, even if the parent directory is read-only.
fn remove_entry(parent: &OwnedFd, name: &[u8]) -> rustix::io::Result<()> {
    let unlink = || match unlinkat(parent, name, AtFlags::empty()) {
        Err(Errno::ISDIR | Errno::PERM) => unlinkat(parent, name, AtFlags::REMOVEDIR),
        done => done,
    };
    match unlink() {
        Err(Errno::ACCESS) => {}
        done => return done,
    }
    let mode = Mode::from_raw_mode(fstat(parent)?.st_mode & 0o7777);
    fchmod(parent, mode | Mode::RWXU)?;
    let removed = unlink();
    fchmod(parent, mode)?;
    removed
}
