//! Implements the native steps `copy`, `delete` and `file-write`.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits};

use crate::codes;
use crate::config::{Copy, Delete, FileWrite};
use crate::error::{Error, Result};
use crate::task_directories::{TaskDirectories, create_file, create_subdirectory};

/// The limits for a directory that a native step copies or packs.
const LIMITS: WalkLimits = WalkLimits { depth: 512, entries: 100_000_000 };

/// Walks the content of an open directory.
pub(crate) fn walk(
    directory: &OwnedFd,
    mut visitor: impl FnMut(&WalkEntry<'_>) -> io::Result<Visit>,
) -> io::Result<()> {
    ConfinedDir::from_handle(directory)?.walk(LIMITS, &mut visitor)
}

/// Runs the native step `copy`.
pub(crate) fn copy(place: &TaskDirectories, config: &Copy) -> Result<String> {
    let Copy { in_path, out_path } = config;
    let source = place.open(in_path, OFlags::RDONLY)?;
    let is_directory = source.metadata().map_err(|error| Error::file(in_path, error))?.is_dir();
    let mut count = 0;
    if is_directory {
        let from = OwnedFd::from(source);
        let to = place.directory(out_path)?;
        if is_same_or_inside(&to, &from).map_err(|error| Error::file(out_path, error))? {
            let message = format!("cannot copy {in_path} into itself: {out_path} is inside it");
            return Err(Error::new(codes::STEP_PATH, message));
        }
        copy_directory(&from, &to, &mut count).map_err(|error| Error::file(in_path, error))?;
    } else {
        let (parent, name) = match place.existing(out_path) {
            // The destination is an existing directory: the copy gets the name of the source.
            Ok(directory) => {
                let name = in_path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
                (directory, name.to_owned())
            }
            Err(_) => place.parent(out_path, true)?,
        };
        copy_file(source, &parent, &name).map_err(|error| Error::file(out_path, error))?;
        count = 1;
    }
    let files = if count == 1 { "file" } else { "files" };
    Ok(format!("copied {count} {files} from {in_path} to {out_path}"))
}

/// Returns true if `directory` is the same directory as `other`, or is inside of it.
fn is_same_or_inside(directory: &OwnedFd, other: &OwnedFd) -> Result<bool, Errno> {
    let id = |fd: &OwnedFd| fs::fstat(fd).map(|found| (found.st_dev, found.st_ino));
    let wanted = id(other)?;
    let mut at = fs::openat(directory, ".", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    for _ in 0..LIMITS.depth {
        let here = id(&at)?;
        if here == wanted {
            return Ok(true);
        }
        at = fs::openat(&at, "..", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        if id(&at)? == here {
            return Ok(false);
        }
    }
    Ok(false)
}

/// Copies an open file to the directory `parent`. If the source is executable, the copy is
/// executable too.
pub(crate) fn copy_file(
    mut source: File,
    parent: &OwnedFd,
    name: impl AsRef<OsStr>,
) -> io::Result<()> {
    let mut target = create_file(parent, name)?;
    let mode = source.metadata()?.mode();
    io::copy(&mut source, &mut target)?;
    set_executable(&target, mode)
}

/// Makes `file` executable if the owner's execute bit is set in `mode`. Execute permission is
/// granted to everyone who can read the file.
pub(crate) fn set_executable(file: &File, mode: u32) -> io::Result<()> {
    if mode & 0o100 != 0 {
        let own = file.metadata()?.mode() & 0o777;
        fs::fchmod(file, Mode::from_raw_mode(own | (own & 0o444) >> 2))?;
    }
    Ok(())
}

/// Copies the content of a directory recursively. Symbolic links are copied as links, and never
/// followed. Named pipes, sockets and devices are skipped.
fn copy_directory(from: &OwnedFd, to: &OwnedFd, count: &mut u64) -> io::Result<()> {
    let mut copied_parents: Vec<OwnedFd> = Vec::new();
    walk(from, |entry| {
        copied_parents.truncate(entry.depth);
        let parent = copied_parents.last().unwrap_or(to);
        if entry.metadata.is_dir() {
            let copy = create_subdirectory(parent, entry.name)?;
            copied_parents.push(copy);
        } else if entry.metadata.is_file() {
            copy_file(entry.open_file()?, parent, entry.name)?;
            *count += 1;
        } else if entry.metadata.is_symlink() {
            create_symlink(entry.read_link()?.as_os_str().as_bytes(), parent, entry.name)?;
            *count += 1;
        }
        Ok(Visit::Enter)
    })
}

/// Creates a symbolic link in the directory `parent`. If there is already a file with this name, it
/// is replaced.
pub(crate) fn create_symlink(target: &[u8], parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(fs::symlinkat(target, parent, name)?),
        Err(error) => Err(error.into()),
    }
}

/// Runs the native step `delete`.
pub(crate) fn delete(place: &TaskDirectories, config: &Delete) -> Result<Vec<String>> {
    let mut said = Vec::new();
    for path in &config.paths {
        let removed = match place.parent(path, false) {
            Ok((parent, name)) => {
                remove_recursively(&parent, &name).map_err(|e| Error::file(path, e))?
            }
            Err(error) if error.code == codes::STEP_FILE => false,
            Err(error) => return Err(error),
        };
        match removed {
            true => said.push(format!("deleted {path}")),
            false if config.strict.0 => {
                return Err(Error::new(codes::STEP_MISSING, format!("{path} does not exist")));
            }
            false => said.push(format!("{path} does not exist")),
        }
    }
    Ok(said)
}

/// Deletes a file, or a directory with its contents. Returns false if there is no file with this
/// name.
fn remove_recursively(parent: &OwnedFd, name: &str) -> io::Result<bool> {
    let parent = ConfinedDir::from_handle(parent)?;
    match parent.metadata(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        _ => parent.remove_tree(name).map(|()| true),
    }
}

impl TaskDirectories {
    /// Gives all files in a directory the same owner as the directory, recursively. Does nothing if
    /// the process is not root.
    pub fn restore_owner(&self, directory: &OwnedFd) {
        if rustix::process::geteuid().is_root()
            && let Ok(owner) = fs::fstat(directory)
        {
            let owner = (Uid::from_raw(owner.st_uid), Gid::from_raw(owner.st_gid));
            // If the owner of an entry cannot be changed, the entry keeps its owner, like the files
            // of any other step.
            let _ = change_owner(directory, owner);
        }
    }

    /// Creates or opens a directory and ensures that it is empty. Existing files are deleted if
    /// `may_empty` is true, and are an error otherwise.
    pub fn empty_directory(&self, path: &str, may_empty: bool) -> Result<OwnedFd> {
        let directory = self.directory(path)?;
        let mut has_files = false;
        let emptied = walk(&directory, |entry| {
            has_files = true;
            if may_empty {
                entry.parent.remove_tree(entry.name)?;
            }
            Ok(Visit::Skip)
        });
        emptied.map_err(|error| Error::file(path, error))?;
        if has_files && !may_empty {
            let message = format!(
                "{path} is not empty; choose another path, or set deleteExisting to \"true\""
            );
            return Err(Error::new(codes::STEP_EXISTS, message));
        }
        Ok(directory)
    }
}

/// Changes the owner and group of all files in a directory recursively. This is necessary if
/// programs of another user have created them.
fn change_owner(directory: &OwnedFd, (user, group): (Uid, Gid)) -> io::Result<()> {
    walk(directory, |entry| {
        if entry.metadata.uid() != user.as_raw() || entry.metadata.gid() != group.as_raw() {
            let flags = AtFlags::SYMLINK_NOFOLLOW;
            fs::chownat(entry.parent, entry.name, Some(user), Some(group), flags)?;
        }
        Ok(Visit::Enter)
    })
}

/// Runs the native step `file-write`.
pub(crate) fn write(place: &TaskDirectories, config: &FileWrite) -> Result<String> {
    let FileWrite { path, contents, permissions, overwrite } = config;
    let permissions = match permissions.as_str() {
        "" => None,
        text => Some(u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777).ok_or_else(
            || {
                Error::new(
                    codes::STEP_CONFIG,
                    format!("permissions: \"{text}\" is not an octal mode such as 0644"),
                )
            },
        )?),
    };
    let (parent, name) = place.parent(path, true)?;
    if !overwrite.0 && fs::statat(&parent, &name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
        let message = format!("{path} already exists; set overwrite to \"true\" to replace it");
        return Err(Error::new(codes::STEP_EXISTS, message));
    }
    let written = create_file(&parent, &name).and_then(|mut file| {
        file.write_all(contents.as_bytes())?;
        match permissions {
            Some(mode) => Ok(fs::fchmod(&file, Mode::from_raw_mode(mode))?),
            None => Ok(()),
        }
    });
    if written.is_err() && !overwrite.0 {
        // After a full disk, the task starts again, and must not find its own incomplete file.
        let _ = fs::unlinkat(&parent, &name, AtFlags::empty());
    }
    written.map_err(|error| Error::file(path, error))?;
    Ok(format!("wrote {path} ({} bytes)", contents.len()))
}
