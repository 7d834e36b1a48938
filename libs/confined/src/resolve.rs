//! Resolves a path below an open directory, one name at a time.
//!
//! The kernel only ever looks up a single name, and never follows a link or `..`. The rules are
//! those of `openat2` with `RESOLVE_BENEATH`, which old kernels and seccomp profiles lack, and which
//! can neither create missing directories nor return the resolved path.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::{ConfinedDir, Entry, descriptor_path, invalid_path};

/// Maximum number of symbolic links in one path, as in Linux.
const MAX_LINKS: usize = 40;
/// Maximum number of directories in a resolved path. Each of them stays open during the lookup.
const MAX_DEPTH: usize = 256;
/// Maximum number of names in a path and the targets of its links.
const MAX_NAMES: usize = 1024;

/// The action for a part of a path that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    Fail,
    Create,
    CreateShared,
}

pub(crate) fn resolve(root: &ConfinedDir, path: &Path, missing: Missing) -> io::Result<Entry> {
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(invalid_path(path, "contains `..`"));
    }
    let leads_outside =
        || invalid_path(path, "contains a link that leads outside of its directory");
    let mut pending: Vec<OsString> = reversed_names(path).collect();
    let mut opened: Vec<File> = Vec::new();
    let mut resolved = PathBuf::new();
    let (mut links, mut names) = (0, 0);
    while let Some(name) = pending.pop() {
        names += 1;
        if name == ".." {
            opened.pop().ok_or_else(leads_outside)?;
            resolved.pop();
            continue;
        }
        let handle = open_or_create(opened.last().unwrap_or(&root.0), &name, missing)?;
        if handle.metadata()?.is_symlink() {
            let target = rustix::fs::readlinkat(&handle, "", Vec::new())?;
            let target = PathBuf::from(OsString::from_vec(target.into_bytes()));
            if target.is_absolute() {
                return Err(leads_outside());
            }
            pending.extend(reversed_names(&target));
            links += 1;
        } else {
            opened.push(handle);
            resolved.push(name);
        }
        if links > MAX_LINKS || opened.len() > MAX_DEPTH || names > MAX_NAMES {
            return Err(invalid_path(path, "contains too many links or directories"));
        }
    }
    let handle = opened.pop().map_or_else(|| root.0.try_clone(), Ok)?;
    Ok(Entry { metadata: handle.metadata()?, handle, path: resolved })
}

pub(crate) fn open_without_links(path: &Path, missing: Missing) -> io::Result<ConfinedDir> {
    if !path.is_absolute() {
        return Err(invalid_path(path, "is not absolute"));
    }
    path.iter().skip(1).try_fold(ConfinedDir::open(Path::new("/"))?, |parent, name| {
        let handle = open_or_create(&parent.0, name, missing)?;
        let metadata = handle.metadata()?;
        if metadata.is_symlink() {
            return Err(invalid_path(path, "contains a symbolic link"));
        }
        Entry { handle, metadata, path: PathBuf::new() }.into_directory()
    })
}

fn reversed_names(path: &Path) -> impl Iterator<Item = OsString> {
    let parts = path.components().rev();
    parts
        .filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir))
        .map(|part| part.as_os_str().to_owned())
}

/// Returns a handle of one entry of a directory. For a link, it is a handle of the link itself.
pub(crate) fn open_entry(parent: impl AsFd, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(parent, name, flags, Mode::empty())?.into())
}

fn open_or_create(parent: &File, name: &OsStr, missing: Missing) -> io::Result<File> {
    match open_entry(parent, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && missing != Missing::Fail => {}
        opened => return opened,
    }
    let is_new = match rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(0o777)) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(error) => return Err(error.into()),
    };
    let handle = open_entry(parent, name)?;
    if is_new && missing == Missing::CreateShared && handle.metadata()?.is_dir() {
        fs::set_permissions(descriptor_path(&handle), Permissions::from_mode(0o777))?;
    }
    Ok(handle)
}
