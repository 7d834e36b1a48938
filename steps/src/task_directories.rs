//! Restricts native steps to the directories of their task. Each is a [`ConfinedDir`], which no
//! path can leave through `..` or a symbolic link.
//!
//! New files and directories get the owner of their parent directory, and are writable for everyone
//! if the parent is. Later steps can therefore change them, even if they run as another user.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{self, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use tenon_confined::{ConfinedDir, descriptor_path};

use crate::codes;
use crate::error::{Error, Result};

/// Maximum size in bytes of a text file that a native step can read.
const MAX_TEXT_BYTES: u64 = 16 << 20;

/// The directories that a native step can access. Paths that lead to other directories are
/// rejected.
#[derive(Debug)]
pub struct TaskDirectories {
    /// The accessible directories with their paths, longest path first.
    roots: Vec<(String, ConfinedDir)>,
    /// The directory against which relative paths are resolved.
    base: String,
}

impl TaskDirectories {
    /// Allows access to the given directories, and ignores those that do not exist. Relative paths
    /// refer to `base`.
    pub fn new<'a>(roots: impl IntoIterator<Item = &'a str>, base: &str) -> TaskDirectories {
        let mut paths: Vec<String> = roots.into_iter().map(normalize_path).collect();
        paths.sort_by_key(String::len);
        let mut directories = TaskDirectories { roots: Vec::new(), base: normalize_path(base) };
        for path in paths {
            // Other steps control the way to a directory that is inside of another one.
            let opened = match directories.find(&path) {
                Ok((outer, rest)) => outer.subdirectory(rest),
                Err(_) => ConfinedDir::open(Path::new(&path)),
            };
            if let Ok(opened) = opened {
                directories.roots.insert(0, (path, opened));
            }
        }
        directories
    }

    /// Fails if a link leads from the mount path of a volume to the outside. The volume could then
    /// cover private files of the step.
    pub fn check_mount_path(&self, path: &str) -> Result<()> {
        match self.find(path).map(|(root, rest)| root.find(rest)) {
            Ok(Err(error)) if leads_outside(&error) => Err(path_error(path, error)),
            _ => Ok(()),
        }
    }

    /// Returns the accessible directory that contains a path, and the rest of the path.
    fn find(&self, path: &str) -> Result<(&ConfinedDir, String)> {
        let whole = match path.starts_with('/') {
            true => normalize_path(path),
            false => normalize_path(&format!("{}/{path}", self.base)),
        };
        let below = |root: &str| {
            let rest = whole.strip_prefix(root.trim_end_matches('/'))?;
            let rest = if rest.is_empty() { Some(".") } else { rest.strip_prefix('/') };
            rest.map(str::to_owned)
        };
        let found = self.roots.iter().find_map(|(root, opened)| Some((opened, below(root)?)));
        found.filter(|_| !path.is_empty()).ok_or_else(|| {
            let roots: Vec<&str> = self.roots.iter().map(|(root, _)| root.as_str()).collect();
            let message = format!(
                "\"{path}\" is outside the directories of the task; use a path in {}",
                roots.join(", ")
            );
            Error::new(codes::STEP_PATH, message)
        })
    }

    /// Opens an existing file or directory for a native step.
    pub(crate) fn open(&self, path: &str, flags: OFlags) -> Result<File> {
        let (root, rest) = self.find(path)?;
        open_beneath(root, &rest, flags).map(File::from).map_err(|error| path_error(path, error))
    }

    /// Opens a file for reading. The call does not block if the path is a named pipe.
    pub fn file(&self, path: &str) -> Result<File> {
        self.open(path, OFlags::RDONLY | OFlags::NONBLOCK)
    }

    /// Returns the content of a text file. Fails if the file is larger than 16 MiB.
    pub(crate) fn text(&self, path: &str) -> Result<String> {
        let mut bytes = Vec::new();
        let file = self.open(path, OFlags::RDONLY)?;
        let read = file.take(MAX_TEXT_BYTES + 1).read_to_end(&mut bytes);
        read.map_err(|error| Error::file(path, error))?;
        if bytes.len() as u64 > MAX_TEXT_BYTES {
            let message = format!("{path} is larger than {} MiB", MAX_TEXT_BYTES >> 20);
            return Err(Error::new(codes::STEP_TOO_LARGE, message));
        }
        String::from_utf8(bytes).map_err(|_| {
            Error::new(codes::STEP_NOT_TEXT, format!("{path} is not a UTF-8 text file"))
        })
    }

    /// Replaces the content of an existing file. The owner and the permissions of the file do not
    /// change.
    pub(crate) fn rewrite(&self, path: &str, text: &str) -> Result<()> {
        let mut file = self.open(path, OFlags::WRONLY | OFlags::TRUNC)?;
        file.write_all(text.as_bytes()).map_err(|error| Error::file(path, error))
    }

    /// Opens a directory for a native step. Fails if the directory does not exist.
    pub fn existing(&self, path: &str) -> Result<OwnedFd> {
        self.open(path, OFlags::RDONLY | OFlags::DIRECTORY).map(OwnedFd::from)
    }

    /// Opens a directory for a native step. Creates the directory and its parents if they do not
    /// exist.
    pub fn directory(&self, path: &str) -> Result<OwnedFd> {
        let (root, rest) = self.find(path)?;
        create_directories(root, &rest).map_err(|error| path_error(path, error))
    }

    /// Returns the parent directory of a path, and the last component of the path. If `may_create` is
    /// true, missing parent directories are created.
    pub(crate) fn parent(&self, path: &str, may_create: bool) -> Result<(OwnedFd, String)> {
        let (root, rest) = self.find(path)?;
        let (parent, name) = rest.rsplit_once('/').unwrap_or((".", &rest));
        if name == "." {
            let message = format!("{path} is a root directory of the task; use a path inside it");
            return Err(Error::new(codes::STEP_PATH, message));
        }
        let parent = match may_create {
            true => create_directories(root, parent),
            false => open_beneath(root, parent, OFlags::DIRECTORY),
        };
        Ok((parent.map_err(|error| path_error(path, error))?, name.to_owned()))
    }
}

fn leads_outside(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidInput && error.raw_os_error().is_none()
}

pub(crate) fn path_error(path: &str, error: io::Error) -> Error {
    if !leads_outside(&error) {
        return Error::file(path, error);
    }
    let why = "a symbolic link in this path leaves the directories of the task, or forms a loop";
    Error::new(codes::STEP_PATH, format!("{path}: {why}"))
}

/// Converts a path to an absolute path without `.`, `..` and duplicate slashes.
fn normalize_path(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

fn open_beneath(root: &ConfinedDir, path: impl AsRef<Path>, flags: OFlags) -> io::Result<OwnedFd> {
    let entry = root.find(path)?;
    Ok(fs::open(descriptor_path(&entry), flags | OFlags::CLOEXEC, Mode::empty())?)
}

/// Opens a directory below `root`. Creates the directory and its missing parents if necessary.
pub(crate) fn create_directories(
    root: &ConfinedDir,
    path: impl AsRef<Path>,
) -> io::Result<OwnedFd> {
    let mut at = open_beneath(root, ".", OFlags::DIRECTORY)?;
    let mut so_far = PathBuf::new();
    for part in path.as_ref().iter().filter(|part| *part != ".") {
        so_far.push(part);
        // Each path is opened from the root, because a symbolic link may point upwards as long as
        // it stays below the root.
        at = match open_beneath(root, &so_far, OFlags::DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_subdirectory(&at, part)?
            }
            opened => opened?,
        };
    }
    Ok(at)
}

/// Opens a subdirectory, and creates it if it does not exist.
pub(crate) fn create_subdirectory(parent: &OwnedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    let mode = directory_mode(parent)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fs::mkdirat(parent, name, mode) {
        Ok(()) => {
            let made = fs::openat(parent, name, flags, Mode::empty())?;
            // The umask of the process can have removed some permissions.
            fs::fchmod(&made, mode)?;
            copy_owner(parent, &made);
            Ok(made)
        }
        Err(Errno::EXIST) => fs::openat(parent, name, flags, Mode::empty()),
        Err(error) => Err(error),
    }
}

/// Creates an empty file. If there is already a file with this name, it is replaced.
pub(crate) fn create_file(parent: &OwnedFd, name: impl AsRef<OsStr>) -> io::Result<File> {
    let name = name.as_ref();
    match fs::unlinkat(parent, name, fs::AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(error) => return Err(error.into()),
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
    let file = fs::openat(parent, name, flags | OFlags::CLOEXEC, file_mode(parent)?)?;
    fs::fchmod(&file, file_mode(parent)?)?;
    copy_owner(parent, &file);
    Ok(File::from(file))
}

/// Changes the owner of a new file or directory to that of its parent, so that later steps can
/// modify it.
///
/// Does nothing unless this process is root. A non-root process already runs as the steps' user.
fn copy_owner(parent: &OwnedFd, made: &OwnedFd) {
    if rustix::process::geteuid().is_root()
        && let Ok(owner) = fs::fstat(parent)
    {
        let (user, group) = (Uid::from_raw(owner.st_uid), Gid::from_raw(owner.st_gid));
        let _ = fs::fchown(made, Some(user), Some(group));
    }
}

/// Returns true if all users can write to a directory. This is the case for the directories that
/// Tenon creates for tasks.
pub fn is_world_writable(directory: impl AsFd) -> bool {
    fs::fstat(directory).is_ok_and(|found| found.st_mode & 0o002 != 0)
}

fn directory_mode(parent: &OwnedFd) -> Result<Mode, Errno> {
    Ok(Mode::from_raw_mode(if is_world_writable(parent) { 0o777 } else { 0o755 }))
}

fn file_mode(parent: impl AsFd) -> Result<Mode, Errno> {
    Ok(Mode::from_raw_mode(if is_world_writable(parent) { 0o666 } else { 0o644 }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn paths_outside_the_roots_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        std::fs::create_dir_all(root.join("in")).unwrap();
        std::fs::write(dir.path().join("outside"), "x").unwrap();
        std::fs::write(root.join("in/file"), "inside").unwrap();
        symlink("../outside", root.join("up")).unwrap();
        symlink("/etc/hostname", root.join("away")).unwrap();
        symlink("..", root.join("parent")).unwrap();
        symlink("in/file", root.join("good")).unwrap();
        let root = root.to_str().unwrap();
        let place = TaskDirectories::new([root, "/not/there"], root);
        assert_eq!(place.text("good").unwrap(), "inside");
        assert_eq!(place.text(&format!("{root}/in/../in/file")).unwrap(), "inside");
        for path in ["up", "away", "parent/outside"] {
            let error = place.text(path).unwrap_err();
            assert!(error.message.contains("leaves the directories of the task"), "{error}");
        }
        for path in ["../outside", "/etc/hostname", ""] {
            let error = place.text(path).unwrap_err();
            assert!(error.message.contains("outside the directories of the task"), "{error}");
        }
        assert!(place.directory("parent/new").is_err());
        assert!(!dir.path().join("new").exists());
    }

    #[test]
    fn a_link_cannot_move_an_inner_root_to_the_outside() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir_all(path("private/keys")).unwrap();
        std::fs::create_dir(path("workspace")).unwrap();
        symlink("../private", path("workspace/a")).unwrap();
        let (inner, outer) = (path("workspace/a/keys"), path("workspace"));
        let directories = TaskDirectories::new([&*inner, &outer], &outer);
        assert!(directories.existing(&inner).is_err());
        assert!(directories.check_mount_path(&inner).is_err());
        assert!(directories.check_mount_path(&outer).is_ok());
    }
}
