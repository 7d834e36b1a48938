//! Lets an agent without root read the files that steps have made private, such as those of `mktemp`.
//!
//! Snapshots, artifacts and test reports are read inside [`read_with_access`]. For this time, a
//! helper that runs as the root user of containers adds the agent's user to the access control
//! list of each private file ([`tenon_entrypoint::private_access`]). It only runs if such a file exists.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use tenon_blobs::Meta;
use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_entrypoint::access_list::{ATTRIBUTE, AccessList};
use tenon_entrypoint::lent::{FilesOfOthers, walk};
use tenon_entrypoint::private_access::Reader;

use crate::cache_support::CacheSupport;
use crate::directories::user;
use crate::lending::{LentDirectories, OwnershipHelper, blocking};

/// Runs `read` while the agent can read all files of steps in `directories`. If access cannot be
/// granted, `read` meets the unreadable files and must report them.
pub async fn read_with_access<T>(
    backend: Option<&dyn CacheSupport>,
    directories: &[PathBuf],
    read: impl Future<Output = T>,
) -> T {
    let Some(backend) = backend.filter(|_| user() != 0) else { return read.await };
    for directory in directories {
        backend.change_private_access(directory, Access::Open).await;
    }
    let result = read.await;
    for directory in directories {
        backend.change_private_access(directory, Access::Close).await;
    }
    result
}

/// The beginning or the end of one reader's access to a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Open,
    Close,
}

/// The directories whose private files the agent is reading. Attempts can share a directory.
#[derive(Default)]
pub(crate) struct Readers {
    /// One entry for each reader of a directory.
    reading: Vec<PathBuf>,
    /// The directories in which the helper has changed files.
    opened: Vec<PathBuf>,
}

/// Implements [`CacheSupport::change_private_access`] for a backend.
pub async fn change_access(
    helper: &impl OwnershipHelper,
    lending: &LentDirectories,
    directory: &Path,
    access: Access,
) {
    if access == Access::Close {
        let mut readers = lending.readers.lock().await;
        for unused in readers.leave(directory) {
            lending.run_on_files_of_steps(helper, "close-private", &unused).await;
        }
        return;
    }
    lending.readers.lock().await.reading.push(directory.to_owned());
    let (path, others) = (directory.to_owned(), lending.files_of_others(directory).await);
    if blocking(move || has_private_files(&path, &others)).await.unwrap_or(false) {
        let mut readers = lending.readers.lock().await;
        if !readers.opened.iter().any(|opened| opened == directory) {
            readers.opened.push(directory.to_owned());
        }
        lending.run_on_files_of_steps(helper, "open-private", directory).await;
    }
}

impl Readers {
    /// Removes one reader, and returns the opened directories that nobody reads any more.
    fn leave(&mut self, directory: &Path) -> Vec<PathBuf> {
        if let Some(position) = self.reading.iter().position(|read| read == directory) {
            self.reading.swap_remove(position);
        }
        let is_unused = |opened: &mut PathBuf| {
            !self.reading.iter().any(|read| read.starts_with(&*opened) || opened.starts_with(read))
        };
        self.opened.extract_if(.., is_unused).collect()
    }
}

fn has_private_files(directory: &Path, others: &FilesOfOthers) -> io::Result<bool> {
    let (user, is_found) = (user(), AtomicBool::new(false));
    let searched = ConfinedDir::open_without_links(directory).and_then(|directory| {
        walk(&descriptor_path(&directory), &|file| {
            let is_of_steps = !others.has(file.metadata);
            let reader = Reader::for_file(user, file.metadata).filter(|_| is_of_steps);
            if reader.is_some_and(|reader| !reader.can_read(file.metadata.mode())) {
                is_found.store(true, Ordering::Relaxed);
            }
            is_of_steps && !is_found.load(Ordering::Relaxed)
        })
    });
    match searched {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(true),
        searched => searched.map(|()| is_found.into_inner()),
    }
}

/// Removes the agent's access from the attributes of an entry, so that a snapshot has it as the steps
/// have left it. Returns whether the entry is private.
pub fn restore_attributes(meta: &mut Meta, is_directory: bool) -> bool {
    let reader = Reader::new(user(), meta.uid, is_directory);
    let original = meta.xattrs.iter().enumerate().find_map(|(position, (name, value))| {
        let list = AccessList::decode(value).filter(|_| name == ATTRIBUTE.to_bytes())?;
        Some((position, u16::try_from(reader.original_mode(&list)?).ok()?))
    });
    if let Some((position, mode)) = original {
        meta.xattrs.remove(position);
        meta.mode = meta.mode & !0o777 | mode;
    }
    original.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_stays_open_until_its_last_reader_has_left() {
        let paths = |names: &[&str]| names.iter().map(PathBuf::from).collect::<Vec<_>>();
        let mut readers =
            Readers { reading: paths(&["/w", "/w", "/w/dist", "/x"]), opened: paths(&["/w"]) };
        assert_eq!(readers.leave("/w".as_ref()), paths(&[]));
        assert_eq!(readers.leave("/w".as_ref()), paths(&[]));
        assert_eq!(readers.leave("/w/dist".as_ref()), paths(&["/w"]));
        assert_eq!(readers.leave("/x".as_ref()), paths(&[]));
    }
}
