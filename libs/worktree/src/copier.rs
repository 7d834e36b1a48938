//! Copies files that a step can control into a directory that no step can access yet.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use tenon_confined::{ConfinedDir, Entry, Visit, WalkEntry, WalkLimits};

const MAX_DEPTH: usize = 250;

/// The limits of a copy. Exceeding one is an error of the kind [`ErrorKind::FileTooLarge`].
#[derive(Clone, Copy, Debug)]
pub struct CopyLimits {
    /// The number of files and directories.
    pub entries: usize,
    pub total_bytes: u64,
    pub file_bytes: u64,
}

impl Default for CopyLimits {
    fn default() -> CopyLimits {
        CopyLimits { entries: 2_000_000, total_bytes: 64 << 30, file_bytes: 64 << 30 }
    }
}

/// Creates files and directories with the permissions that they would have in a new clone.
pub struct Copier<'a> {
    limits: CopyLimits,
    is_cancelled: &'a dyn Fn() -> bool,
    entries: usize,
    bytes: u64,
}

impl<'a> Copier<'a> {
    pub fn new(limits: CopyLimits, is_cancelled: &'a dyn Fn() -> bool) -> Copier<'a> {
        Copier { limits, is_cancelled, entries: 0, bytes: 0 }
    }

    pub(crate) fn walk_limits(&self) -> WalkLimits {
        WalkLimits { depth: MAX_DEPTH, entries: self.limits.entries }
    }

    /// Copies the files and trees at these paths, and skips missing ones. Fails for links.
    pub(crate) fn copy_all(
        &mut self,
        from: &ConfinedDir,
        paths: &[&str],
        to: &Path,
    ) -> io::Result<()> {
        for path in paths {
            let Some(entry) = unless_missing(from.find_without_links(path))? else { continue };
            let target = to.join(path);
            if entry.metadata.is_dir() {
                self.create_directory(&target)?;
                let is_lock = |path: &Path| path.extension().is_some_and(|end| end == "lock");
                self.copy_content(&entry.into_directory()?, &target, &is_lock)?;
            } else {
                self.copy_file(&entry, &target)?;
            }
        }
        Ok(())
    }

    /// Adds the content of a directory to `to`, and keeps existing files. Fails for links.
    pub(crate) fn copy_content(
        &mut self,
        from: &ConfinedDir,
        to: &Path,
        is_excluded: &dyn Fn(&Path) -> bool,
    ) -> io::Result<()> {
        from.walk(self.walk_limits(), &mut |entry: &WalkEntry<'_>| {
            if is_excluded(entry.path) {
                return Ok(Visit::Skip);
            }
            let target = to.join(entry.path);
            let copied = match unless_missing(entry.open())? {
                None => return Ok(Visit::Skip),
                Some(found) if found.metadata.is_dir() => self.create_directory(&target),
                Some(found) => self.copy_file(&found, &target),
            };
            match copied {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
                _ => Ok(Visit::Enter),
            }
        })
    }

    pub(crate) fn create_directory(&mut self, path: &Path) -> io::Result<()> {
        self.charge(0)?;
        fs::create_dir(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o755))
    }

    /// Copies a regular file with its modification time.
    pub(crate) fn copy_file(&mut self, from: &Entry, to: &Path) -> io::Result<()> {
        self.charge(from.metadata.len())?;
        let mut content = from.open_file()?.take(from.metadata.len());
        let mut file = File::create_new(to)?;
        // The kernel shares the blocks of both files if the file system supports this.
        io::copy(&mut content, &mut file)?;
        let is_program = from.metadata.permissions().mode() & 0o100 != 0;
        file.set_permissions(Permissions::from_mode(if is_program { 0o755 } else { 0o644 }))?;
        file.set_modified(from.metadata.modified()?)
    }

    /// Copies a symbolic link with its modification time.
    pub(crate) fn copy_link(&mut self, from: &WalkEntry<'_>, to: &Path) -> io::Result<()> {
        self.charge(0)?;
        symlink(from.read_link()?, to)?;
        let time = Timespec { tv_sec: from.metadata.mtime(), tv_nsec: from.metadata.mtime_nsec() };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(utimensat(CWD, to, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn charge(&mut self, bytes: u64) -> io::Result<()> {
        if (self.is_cancelled)() {
            return Err(io::Error::other("the copy was cancelled"));
        }
        self.entries += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        let limit = if self.entries > self.limits.entries {
            format!("{} entries", self.limits.entries)
        } else if self.bytes > self.limits.total_bytes {
            format!("{} MiB", self.limits.total_bytes >> 20)
        } else if bytes > self.limits.file_bytes {
            format!("{} MiB per file", self.limits.file_bytes >> 20)
        } else {
            return Ok(());
        };
        let message = format!("the files exceed the limit of {limit}");
        Err(io::Error::new(ErrorKind::FileTooLarge, message))
    }
}

pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
