//! Directories and files during a restore.
//!
//! Each task that changes a directory or file holds a reference to it. When the last reference is
//! dropped, the owner, permissions and times are set. Earlier, they would be changed again by
//! writes and new entries.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use rustix::fs::{AtFlags, FileType, Mode, Stat, ftruncate, utimensat};
use tenon_confined::SelectedEntry;

use super::shared::{RestoreContext, lock};
use crate::index::IndexEntry;
use crate::manifest::{Meta, Segment};
use crate::{Error, Result, sys};

/// A directory that is being restored.
pub(super) struct DirectoryTarget<'a> {
    pub shared: &'a RestoreContext<'a>,
    pub fd: OwnedFd,
    pub path: Vec<u8>,
    /// The metadata to apply to the directory. `None` for the root of the restore, whose metadata
    /// is applied at the very end.
    pub meta: Option<Meta>,
    /// Keeps the parent directory alive, so that the parent's modification time is set after this
    /// directory's.
    pub _parent: Option<Arc<DirectoryTarget<'a>>>,
}

impl Drop for DirectoryTarget<'_> {
    fn drop(&mut self) {
        let Some(meta) = self.meta.take().filter(|_| !self.shared.has_failed()) else { return };
        let set = set_directory(self.shared, &self.fd, &self.path, &meta);
        let path = || self.shared.path(&self.path);
        self.shared.note(set.map_err(|error| Error::io("set the permissions", &path())(error)));
    }
}

/// Applies metadata to a directory. If the directory is merely an ancestor of the paths being
/// restored, only its modification time is set, and errors are ignored.
pub(super) fn set_directory(
    shared: &RestoreContext<'_>,
    fd: &OwnedFd,
    path: &[u8],
    meta: &Meta,
) -> rustix::io::Result<()> {
    let leads_only =
        |these: &Arc<BTreeSet<PathBuf>>| !these.contains(&sys::path_of("".as_ref(), path));
    if shared.options.only_paths.as_ref().is_some_and(leads_only) {
        let _ = rustix::fs::futimens(fd, &sys::times(meta));
        return Ok(());
    }
    sys::set_meta(fd, meta, false)
}

/// A file that is being restored.
pub(super) struct RestoredFile<'a> {
    pub directory: Arc<DirectoryTarget<'a>>,
    pub name: Vec<u8>,
    pub path: Vec<u8>,
    pub meta: Meta,
    pub size: u64,
    /// Whether the file gets further hard links.
    pub linked: bool,
    /// The entry whose content is copied, unless the content consists of segments.
    pub selected: Option<&'a SelectedEntry>,
    /// The metadata of the existing file, or `None` if it is missing or must be replaced.
    pub present: Option<Stat>,
    /// The index entry that an earlier save or restore recorded for the file on disk. `None` if the
    /// file has changed since then.
    pub known: Option<&'a IndexEntry>,
    /// The file's segments, collected up to a limit for the index that the restore returns.
    pub content: Mutex<Vec<Segment>>,
    pub file: Mutex<Option<Arc<File>>>,
    /// Whether the whole content of the file is known, so that it can be added to the index.
    pub complete: AtomicBool,
}

impl RestoredFile<'_> {
    /// Returns the open file. The first call opens or creates it.
    pub fn open(&self) -> Result<Arc<File>> {
        let mut slot = lock(&self.file);
        if let Some(file) = &*slot {
            return Ok(file.clone());
        }
        let at = &self.directory.fd;
        let opened = match &self.present {
            None => sys::create(at, &self.name),
            Some(present) => self.allow_access().and_then(|()| {
                let file = sys::open_to_change(at, &self.name)?;
                let now = rustix::fs::fstat(&file)?;
                let is_file = FileType::from_raw_mode(now.st_mode) == FileType::RegularFile;
                let has_other_names = now.st_nlink != 1 && !self.linked;
                if !is_file || now.st_ino != present.st_ino || has_other_names {
                    return Err(rustix::io::Errno::BUSY);
                }
                if now.st_size as u64 != self.size {
                    ftruncate(&file, self.size)?;
                }
                Ok(file)
            }),
        };
        let file = Arc::new(opened.map_err(|error| self.failed("create", error))?);
        *slot = Some(file.clone());
        Ok(file)
    }

    pub fn failed(&self, action: &'static str, error: impl Into<std::io::Error>) -> Error {
        Error::io(action, &self.directory.shared.path(&self.path))(error)
    }

    /// Lets the owner read and write the existing file. Root does not need this.
    fn allow_access(&self) -> rustix::io::Result<()> {
        if self.present.is_some_and(|stat| stat.st_mode & 0o600 != 0o600) && !sys::is_root() {
            sys::set_mode(&self.directory.fd, &self.name, Mode::RUSR | Mode::WUSR)?;
        }
        Ok(())
    }

    fn finish(&self) -> Result<()> {
        let stat = self.set_meta().map_err(|error| self.failed("set the permissions", error))?;
        let content = std::mem::take(&mut *lock(&self.content));
        let is_known = match self.selected {
            Some(_) => !content.is_empty(),
            None => content.iter().map(Segment::length).sum::<u64>() == self.size,
        };
        let (seen, shared) = (sys::file_state(&stat), self.directory.shared);
        if (stat.st_blocks as u64) * 512 < seen.size {
            shared.has_sparse_files.store(true, Ordering::Relaxed);
        }
        let known = IndexEntry { seen, xattrs: self.meta.xattrs.clone(), content };
        if is_known && self.linked {
            lock(&shared.linked_files).push((self.path.clone(), known));
        } else if is_known {
            shared.add_to_index(&self.path, known);
        }
        Ok(())
    }

    /// Gives the complete file its metadata, and returns the result.
    fn set_meta(&self) -> rustix::io::Result<Stat> {
        let (at, name) = (&self.directory.fd, &self.name[..]);
        let written = lock(&self.file).take();
        let file = match (written, &self.present, &self.known) {
            (Some(file), ..) => file,
            (None, Some(present), Some(known)) if self.has_access_of(present, known) => {
                if known.seen.mtime == self.meta.mtime {
                    return Ok(*present);
                }
                // Each checkout gives all files new times, so this must be fast.
                utimensat(at, name, &sys::times(&self.meta), AtFlags::SYMLINK_NOFOLLOW)?;
                return sys::stat(at, name);
            }
            (None, ..) => Arc::new(self.allow_access().and_then(|()| sys::open_file(at, name))?),
        };
        sys::set_meta(&file, &self.meta, self.present.is_none())?;
        rustix::fs::fstat(&file)
    }

    /// Returns whether the existing file has the right owner, permissions and extended attributes.
    fn has_access_of(&self, present: &Stat, known: &IndexEntry) -> bool {
        let now = sys::meta(present);
        let same_owner = (now.uid, now.gid) == (self.meta.uid, self.meta.gid) || !sys::is_root();
        same_owner && now.mode == self.meta.mode && known.xattrs == self.meta.xattrs
    }
}

impl Drop for RestoredFile<'_> {
    fn drop(&mut self) {
        let shared = self.directory.shared;
        if self.complete.load(Ordering::Acquire) && !shared.has_failed() {
            let finished = self.finish();
            shared.note(finished);
        }
    }
}
