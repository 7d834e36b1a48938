//! Describes a user's directory in which steps of other users work.
//!
//! When the steps have ended, all files that they created get the user as their owner. Files that
//! belonged to others before must not change. They are therefore listed before the steps start, and
//! their contents are excluded as well. User IDs are not stored, because they can be different in a
//! container.

mod changes;
mod walk;

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::UNIX_EPOCH;

use tenon_confined::{ConfinedDir, descriptor_path};

pub use self::changes::{ChangeLog, ListChange, log_path};
pub use self::walk::{FoundFile, walk};
use crate::wire::{DecodeError, Decoder, Encoder};

const MAGIC: &[u8; 8] = b"TENLENT1";
/// The group ID used to give steps that run as other users access to the host user's directories.
/// Debian and systemd never assign this ID, and it is available in unprivileged user namespaces.
pub const GROUP: u32 = 65_530;
/// The environment variable that holds the ID of [`GROUP`] as seen outside the steps' user
/// namespace.
pub const GROUP_VARIABLE: &str = "TENON_LENT_GROUP";

/// A directory of the host user that is temporarily shared with steps running as other users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LentDirectory {
    /// The name of the process or agent whose steps currently use the directory. Empty if the steps
    /// have ended.
    pub borrower: String,
    pub path: PathBuf,
    /// Whether file permissions may have been changed, and therefore need to be restored.
    pub open: bool,
    /// The files that belonged to other users before the steps started. Their owner must not
    /// change.
    pub others: FilesOfOthers,
    /// Whether the directory itself belonged to the user before the steps started.
    pub belongs_to_user: bool,
    /// The directory that [`LentDirectory::pin`] has found. `None` if steps cannot replace it.
    pub pinned: Option<DirectoryId>,
}

/// Identifies an open directory, also for a helper in a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryId {
    device: u64,
    inode: u64,
    creation_time: u64,
}

/// A set of files owned by other users, as a map from inode number to creation time in nanoseconds.
/// The creation time tells files apart when an inode number is reused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesOfOthers(HashMap<u64, u64>);

impl LentDirectory {
    /// Records which files in a directory belong to other users, before steps work there. `user` is
    /// the ID of the user to whom new files will belong.
    ///
    /// # Errors
    /// Fails if the directory itself cannot be listed.
    pub fn look(path: &Path, borrower: &str, user: u32) -> io::Result<Self> {
        let others = Mutex::new(HashMap::new());
        let directory = ConfinedDir::open(path)?;
        let top = directory.find(".")?.metadata;
        walk(&descriptor_path(&directory), &|file| {
            let is_others = file.is_closed || !is_owned_by(file.metadata, &top, user);
            if is_others {
                let mut others = others.lock().unwrap_or_else(PoisonError::into_inner);
                others.insert(file.metadata.ino(), creation_time(file.metadata));
            }
            !is_others
        })?;
        let others = FilesOfOthers(others.into_inner().unwrap_or_else(PoisonError::into_inner));
        let (borrower, path) = (borrower.to_owned(), path.to_owned());
        let belongs_to_user = top.uid() == user;
        Ok(Self { borrower, path, open: false, others, belongs_to_user, pinned: None })
    }

    /// Opens the directory without following links, and records it for [`Self::open_pinned`]. The
    /// handle must stay open until the helper has ended.
    ///
    /// # Errors
    /// Fails if the directory is missing, or if a step has replaced it with a link.
    pub fn pin(&mut self) -> io::Result<ConfinedDir> {
        let directory = ConfinedDir::open_without_links(&self.path)?;
        let meta = fs::metadata(descriptor_path(&directory))?;
        let creation_time = creation_time(&meta);
        self.pinned = Some(DirectoryId { device: meta.dev(), inode: meta.ino(), creation_time });
        Ok(directory)
    }

    /// Opens the pinned directory at `path`, which is a mount point if the caller runs in a container.
    /// A step with access to a parent can replace the directory at any time, so callers must only work
    /// through the returned handle.
    ///
    /// # Errors
    /// Fails if `path` now leads to another directory, or to none.
    pub fn open_pinned(&self, path: &Path) -> io::Result<ConfinedDir> {
        let directory = ConfinedDir::open(path)?;
        let found = fs::metadata(descriptor_path(&directory))?;
        // The device differs in a virtual machine, and overlayfs can change the creation time.
        let is_same = |pinned: DirectoryId| {
            found.ino() == pinned.inode
                && (found.dev() == pinned.device || has_creation_time(&found, pinned.creation_time))
        };
        if !self.pinned.is_none_or(is_same) {
            return Err(io::Error::other("the directory has been replaced"));
        }
        Ok(directory)
    }

    /// Returns whether the directory contains files whose owner or permissions must be restored
    /// after the steps. Returns false if the directory has been removed or replaced with a link.
    ///
    /// # Errors
    /// Fails if the directory itself cannot be listed.
    pub fn has_left(&self, user: u32) -> io::Result<bool> {
        let Ok(directory) = ConfinedDir::open_without_links(&self.path) else { return Ok(false) };
        if self.open {
            return Ok(true);
        }
        let path = descriptor_path(&directory);
        let (top, found) = (fs::metadata(&path)?, AtomicBool::new(false));
        if self.belongs_to_user && top.uid() != user {
            return Ok(true);
        }
        walk(&path, &|file| {
            let is_others = self.others.has(file.metadata);
            if !is_others && (file.is_closed || !is_owned_by(file.metadata, &top, user)) {
                found.store(true, Ordering::Relaxed);
            }
            !is_others && !found.load(Ordering::Relaxed)
        })?;
        Ok(found.into_inner())
    }

    /// Encodes the description of the directory for storing it in a file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        use std::os::unix::ffi::OsStrExt;
        let mut e = Encoder::default();
        e.bytes.extend_from_slice(MAGIC);
        e.str(&self.borrower);
        e.bytes(self.path.as_os_str().as_bytes());
        e.bool(self.open);
        let others: Vec<_> = self.others.0.iter().collect();
        e.list(&others, |e, (number, creation_time)| {
            e.u64(**number);
            e.u64(**creation_time);
        });
        e.bool(self.belongs_to_user);
        e.option(self.pinned, |e, id| {
            [id.device, id.inode, id.creation_time].into_iter().for_each(|number| e.u64(number));
        });
        e.bytes
    }

    /// Decodes the description of a directory.
    ///
    /// # Errors
    /// Fails if the bytes are incomplete, damaged, or from another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        use std::os::unix::ffi::OsStrExt;
        let mut d = Decoder::new(bytes);
        if d.take(MAGIC.len())? != MAGIC {
            return Err(DecodeError(
                "the record of the shared directory has an unsupported version",
            ));
        }
        let mut lent = Self {
            borrower: d.str()?,
            path: PathBuf::from(std::ffi::OsStr::from_bytes(d.bytes()?)),
            open: d.bool()?,
            others: FilesOfOthers(d.list(|d| Ok((d.u64()?, d.u64()?)))?.into_iter().collect()),
            ..Self::default()
        };
        // The records of older releases end here.
        if !d.is_at_end() {
            lent.belongs_to_user = d.bool()?;
            lent.pinned = d.option(|d| {
                Ok(DirectoryId { device: d.u64()?, inode: d.u64()?, creation_time: d.u64()? })
            })?;
        }
        d.end()?;
        Ok(lent)
    }
}

impl FilesOfOthers {
    /// Returns whether the file with this metadata is in the set.
    #[must_use]
    pub fn has(&self, meta: &Metadata) -> bool {
        self.0.get(&meta.ino()).is_some_and(|created| has_creation_time(meta, *created))
    }
}

fn has_creation_time(meta: &Metadata, expected: u64) -> bool {
    // Not all file systems store creation times, and some containers cannot read them. The value is
    // 0 in this case.
    creation_time(meta) == expected || expected == 0 || creation_time(meta) == 0
}

/// Returns whether a file is owned by `user` or by the owner of the top-level directory `top`.
#[must_use]
pub fn is_owned_by(meta: &Metadata, top: &Metadata, user: u32) -> bool {
    meta.uid() == user || meta.uid() == top.uid()
}

fn creation_time(meta: &Metadata) -> u64 {
    let creation_time = meta.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    creation_time.and_then(|since| u64::try_from(since.as_nanos()).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    #[ignore = "system test: needs root"]
    fn existing_files_of_others_are_distinguished_from_new_ones() {
        let base = tempfile::tempdir().unwrap();
        let dir = base.path().join("project");
        fs::create_dir_all(dir.join("src/data")).unwrap();
        fs::write(dir.join("src/data/table"), "").unwrap();
        symlink("/etc", dir.join("link")).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().uid(), 0, "this test must run as root");
        // All files belong to the user 1000, except those in one directory.
        for path in ["", "src", "link"] {
            std::os::unix::fs::lchown(dir.join(path), Some(1000), Some(1000)).unwrap();
        }
        chown(dir.join("src/data"), Some(999), None).unwrap();
        let lent = LentDirectory::look(&dir, "me", 1000).unwrap();
        assert_eq!(lent.others.0.len(), 1);
        assert_eq!(LentDirectory::decode(&lent.encode()), Ok(lent.clone()));
        assert!(!lent.has_left(1000).unwrap());
        fs::write(dir.join("src/data/made"), "").unwrap();
        assert!(!lent.has_left(1000).unwrap(), "what is in it is no business of the user's");
        fs::rename(dir.join("src/data"), dir.join("moved")).unwrap();
        assert!(!lent.has_left(1000).unwrap());
        fs::write(dir.join("src/left"), "").unwrap();
        assert!(lent.has_left(1000).unwrap());
    }

    #[test]
    fn an_incomplete_file_is_rejected() {
        let others = FilesOfOthers([(7, 8)].into());
        let (borrower, path) = ("b".into(), "/x".into());
        let bytes = LentDirectory { borrower, path, others, ..LentDirectory::default() }.encode();
        let older_length = bytes.len() - 2;
        for length in 0..bytes.len() {
            let is_accepted = LentDirectory::decode(&bytes[..length]).is_ok();
            assert_eq!(is_accepted, length == older_length, "cut at {length}");
        }
    }
}
