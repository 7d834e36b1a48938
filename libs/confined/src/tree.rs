//! Removes and measures directory trees, with a bounded stack and a bounded number of open files.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata, Permissions};
use std::hash::{BuildHasher as _, DefaultHasher, Hash as _, Hasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::{AtFlags, fstatfs, renameat, unlinkat};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};

use crate::resolve::open_entry;
use crate::{ConfinedDir, descriptor_path};

/// Maximum number of nested directories that are open at the same time.
const MAX_OPEN_LEVELS: usize = 64;
/// Maximum depth of a tree whose size can be measured.
pub const MAX_MEASURED_LEVELS: usize = 128;
/// The type of file system that `statfs` reports for an overlay.
const OVERLAY_MAGIC: rustix::fs::FsWord = 0x794c_7630;

impl ConfinedDir {
    /// Removes a file or a directory tree of any depth, if it exists. Read-only directories of the
    /// current user are made writable first. If the last part of the path is a link, it is not
    /// followed. Overlays are unmounted instead of emptied.
    pub fn remove_tree(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let removed = self.parent_of(path.as_ref()).and_then(|(parent, name)| {
            let Some(top) = parent.remove_file_or_open(name)? else { return Ok(()) };
            while top.remove_content(&top, 0)? {}
            Ok(unlinkat(&parent, name, AtFlags::REMOVEDIR)?)
        });
        ignore_missing(removed)
    }

    /// Returns whether an overlay is mounted on the subdirectory `name`.
    pub fn has_overlay_at(&self, name: &OsStr) -> io::Result<bool> {
        self.is_mounted_overlay(&self.child(name)?)
    }

    fn is_mounted_overlay(&self, child: &ConfinedDir) -> io::Result<bool> {
        Ok(fstatfs(child)?.f_type == OVERLAY_MAGIC
            && child.0.metadata()?.dev() != self.0.metadata()?.dev())
    }

    /// Returns the number of bytes that the files in this directory occupy. Directories that cannot
    /// be read are not counted. A tree deeper than [`MAX_MEASURED_LEVELS`] counts as `u64::MAX`
    /// bytes.
    pub fn used_bytes(&self) -> u64 {
        self.charged_bytes(0)
    }

    /// Returns the size of this tree, in which each file, link and directory counts at least
    /// `min_entry_bytes`. The limits of [`ConfinedDir::used_bytes`] apply.
    pub fn charged_bytes(&self, min_entry_bytes: u64) -> u64 {
        self.add_up(0, min_entry_bytes, &mut HashSet::new())
    }

    /// Returns a number that changes when an entry of this tree is added, removed or changed. It does
    /// not cover directories that cannot be read, or levels below [`MAX_MEASURED_LEVELS`].
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint_at(0)
    }

    fn fingerprint_at(&self, depth: usize) -> u64 {
        let hash_entry = |(name, metadata): (OsString, Metadata)| {
            let is_entered = metadata.is_dir() && depth < MAX_MEASURED_LEVELS;
            let inner = is_entered.then(|| self.child(&name).ok()).flatten();
            let content = inner.map(|inner| inner.fingerprint_at(depth + 1));
            let mut hasher = DefaultHasher::new();
            (name, metadata.len(), metadata.ctime(), metadata.ctime_nsec(), content)
                .hash(&mut hasher);
            hasher.finish()
        };
        self.entries().into_iter().flatten().map(hash_entry).fold(0, u64::wrapping_add)
    }

    fn add_up(&self, depth: usize, min_entry_bytes: u64, linked_files: &mut HashSet<u64>) -> u64 {
        let mut bytes = 0_u64;
        for (name, metadata) in self.entries().into_iter().flatten() {
            let is_new =
                metadata.is_dir() || metadata.nlink() == 1 || linked_files.insert(metadata.ino());
            let content = if is_new { metadata.blocks().saturating_mul(512) } else { 0 };
            bytes = bytes.saturating_add(content.max(min_entry_bytes));
            if metadata.is_dir() && depth == MAX_MEASURED_LEVELS {
                return u64::MAX;
            }
            if metadata.is_dir()
                && let Ok(inner) = self.child(&name)
            {
                bytes =
                    bytes.saturating_add(inner.add_up(depth + 1, min_entry_bytes, linked_files));
            }
        }
        bytes
    }

    /// Removes the content of this directory. Directories that are nested too deeply are moved to
    /// `top` instead. Returns whether there were such directories.
    fn remove_content(&self, top: &ConfinedDir, depth: usize) -> io::Result<bool> {
        let mut has_moved = false;
        for entry in fs::read_dir(descriptor_path(self))? {
            let name = entry?.file_name();
            let removed = self.remove_file_or_open(&name).and_then(|inner| {
                let Some(inner) = inner else { return Ok(()) };
                if depth == MAX_OPEN_LEVELS {
                    has_moved = true;
                    // The name is random, so that the owner of the tree cannot occupy it.
                    let unique_name = format!(".removed-{}", RandomState::new().hash_one(()));
                    return Ok(renameat(self, &name, top, unique_name)?);
                }
                has_moved |= inner.remove_content(top, depth + 1)?;
                Ok(unlinkat(self, &name, AtFlags::REMOVEDIR)?)
            });
            ignore_missing(removed)?;
        }
        Ok(has_moved)
    }

    /// Removes an entry, unless it is a directory. Returns a directory open and writable.
    fn remove_file_or_open(&self, name: &OsStr) -> io::Result<Option<ConfinedDir>> {
        match unlinkat(self, name, AtFlags::empty()) {
            Ok(()) => return Ok(None),
            Err(Errno::ISDIR) => {}
            Err(error) => return Err(error.into()),
        }
        let mut directory = self.child(name)?;
        while self.is_mounted_overlay(&directory)? {
            match unmount(descriptor_path(&directory), UnmountFlags::DETACH) {
                Ok(()) => {}
                // Another thread has unmounted it.
                Err(Errno::INVAL) if !self.has_overlay_at(name)? => {}
                Err(error) => return Err(error.into()),
            }
            directory = self.child(name)?;
        }
        if directory.0.metadata()?.mode() & 0o700 != 0o700 {
            // If the directory belongs to another user, removing its content reports the error.
            let _ = fs::set_permissions(descriptor_path(&directory), Permissions::from_mode(0o700));
        }
        Ok(Some(directory))
    }

    /// Opens a direct subdirectory, without following any link.
    pub(crate) fn child(&self, name: &OsStr) -> io::Result<ConfinedDir> {
        let handle = open_entry(self, name)?;
        if handle.metadata()?.is_dir() {
            Ok(ConfinedDir(handle))
        } else {
            Err(Errno::NOTDIR.into())
        }
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
