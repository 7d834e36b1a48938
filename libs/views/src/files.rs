//! File operations on the paths of a pool and of its views. No step controls their parents.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use crate::{Error, Result};

/// An exclusive lock on a file. It also ends with the process.
pub struct Lock(File);

impl Lock {
    /// Waits for the lock. Creates the file if necessary.
    pub fn wait(path: &Path) -> io::Result<Lock> {
        let file = File::options().write(true).create(true).truncate(false).open(path)?;
        file.lock().map(|()| Lock(file))
    }

    /// Returns `None` if the existing file is already locked.
    pub fn try_take(path: &Path) -> io::Result<Option<Lock>> {
        let file = File::options().write(true).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Lock(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a new child process still has a copy of the descriptor.
        let _ = self.0.unlock();
    }
}

/// Converts an I/O error, for use in `map_err`.
pub fn failed<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl FnOnce(E) -> Error {
    move |source| {
        let (source, path): (io::Error, _) = (source.into(), path.to_owned());
        match source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::NoSpace { path },
            _ => Error::Io { action, path, source },
        }
    }
}

/// Returns whether it is certain that nothing has this path.
pub fn is_missing(path: &Path) -> bool {
    let is_absence = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
    path.symlink_metadata().is_err_and(|error| is_absence(error.kind()))
}

/// Returns the path by which the pool knows a view.
pub fn resolve_parent(path: &Path) -> Result<PathBuf> {
    let resolved = std::path::absolute(path).and_then(|absolute| {
        let parts = absolute.parent().zip(absolute.file_name());
        let (parent, name) = parts.ok_or(ErrorKind::InvalidInput)?;
        Ok(parent.canonicalize()?.join(name))
    });
    resolved.map_err(failed("open", path))
}

/// Removes whatever has this path. An overlay is unmounted.
pub fn remove(path: &Path) -> Result<()> {
    match ConfinedDir::containing(path).and_then(|(parent, name)| parent.remove_tree(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed("remove", path)),
    }
}

/// Renames a directory, even if it is read-only.
pub fn move_directory(from: &Path, to: &Path) -> Result<()> {
    let moved = from.symlink_metadata().and_then(|found| {
        if !found.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        if found.mode() & 0o200 != 0 {
            return fs::rename(from, to);
        }
        fs::set_permissions(from, Permissions::from_mode(found.mode() | 0o200))?;
        fs::rename(from, to)?;
        fs::set_permissions(to, found.permissions())
    });
    moved.map_err(failed("move", from))
}
