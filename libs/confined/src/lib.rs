//! Access to a directory whose content somebody else controls, such as a volume of a task.
//!
//! A [`ConfinedDir`] is an open directory. Its methods never leave it, even if another process
//! replaces files with symbolic links during the call. They only open regular files, so a named pipe
//! cannot block them and a device is never read.

#![forbid(unsafe_code)]

mod holes;
mod resolve;
mod selection;
#[cfg(test)]
mod tests;
mod tree;
mod walk;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

pub use holes::has_data_of_size;
use resolve::Missing;
pub use selection::{SelectedContent, SelectedEntry, SelectedFile, Selection, SelectionReader};
pub use tree::MAX_MEASURED_LEVELS;
pub use walk::{Visit, Visitor, WalkEntry, WalkLimits};

/// An open directory, which confines all paths to itself.
///
/// A leading slash in a path is ignored. Relative symbolic links are followed as long as they stay
/// inside. A path that contains `..`, an absolute link or a link to the outside fails with
/// [`ErrorKind::InvalidInput`].
#[derive(Debug)]
pub struct ConfinedDir(File);

/// An open handle of a file of any type. It keeps referring to this file if the path changes.
#[derive(Debug)]
pub struct Entry {
    handle: File,
    /// The path at which the file was found, relative to the directory and without symbolic links.
    pub path: PathBuf,
    pub metadata: Metadata,
}

/// Returns a path that refers to an open file for as long as it stays open, for functions that
/// accept no descriptors.
pub fn descriptor_path(file: impl AsFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_fd().as_raw_fd()))
}

impl ConfinedDir {
    /// Opens a directory. This follows all links, so nobody else may control any part of `path`.
    pub fn open(path: &Path) -> io::Result<ConfinedDir> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(ConfinedDir(rustix::fs::open(path, flags, Mode::empty())?.into()))
    }

    /// Duplicates the handle of an open directory.
    pub fn from_handle(directory: impl AsFd) -> io::Result<ConfinedDir> {
        Ok(ConfinedDir(directory.as_fd().try_clone_to_owned()?.into()))
    }

    /// Opens a directory by its absolute path. Fails if any part of the path is a symbolic link.
    pub fn open_without_links(path: &Path) -> io::Result<ConfinedDir> {
        resolve::open_without_links(path, Missing::Fail)
    }

    /// Like [`ConfinedDir::open_without_links`], but creates the missing directories.
    pub fn create_without_links(path: &Path) -> io::Result<ConfinedDir> {
        resolve::open_without_links(path, Missing::Create)
    }

    /// Opens the directory that contains a file, and also returns the file's name. Somebody else
    /// may control the last part of `path`, but no other part.
    pub fn containing(path: &Path) -> io::Result<(ConfinedDir, &OsStr)> {
        let (parent, name) = split(path)?;
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        Ok((ConfinedDir::open(parent)?, name))
    }

    /// Finds a file of any type.
    pub fn find(&self, path: impl AsRef<Path>) -> io::Result<Entry> {
        resolve::resolve(self, path.as_ref(), Missing::Fail)
    }

    /// Opens one entry of this directory. For a link, this is a handle of the link itself.
    pub fn entry(&self, name: &OsStr) -> io::Result<Entry> {
        let path = PathBuf::from(name);
        if path.file_name() != Some(name) {
            return Err(invalid_path(&path, "is not a file name"));
        }
        let handle = resolve::open_entry(self, name)?;
        Ok(Entry { metadata: handle.metadata()?, handle, path })
    }

    /// Finds a file by a path that is already resolved. Fails if it now contains a symbolic link.
    pub fn find_without_links(&self, path: impl AsRef<Path>) -> io::Result<Entry> {
        let path = path.as_ref();
        let entry = self.find(path)?;
        if entry.path.iter().eq(path.iter().filter(|name| *name != "/" && *name != ".")) {
            Ok(entry)
        } else {
            Err(invalid_path(path, "contains a symbolic link"))
        }
    }

    /// Finds a file of any type, and creates the missing parts of its path as directories.
    pub fn find_or_create(&self, path: impl AsRef<Path>) -> io::Result<Entry> {
        resolve::resolve(self, path.as_ref(), Missing::Create)
    }

    /// Like [`ConfinedDir::find_or_create`], but all users can write to the new directories.
    pub fn find_or_create_shared(&self, path: impl AsRef<Path>) -> io::Result<Entry> {
        resolve::resolve(self, path.as_ref(), Missing::CreateShared)
    }

    /// Opens a subdirectory.
    pub fn subdirectory(&self, path: impl AsRef<Path>) -> io::Result<ConfinedDir> {
        self.find(path)?.into_directory()
    }

    /// Opens a regular file for reading.
    pub fn open_file(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.find(path)?.open_file()
    }

    /// Opens a regular file for reading and writing.
    pub fn open_writable(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.find(path)?.open(OFlags::RDWR)
    }

    /// Reads a regular file. Fails with [`ErrorKind::FileTooLarge`] if it has more than `max_bytes`.
    pub fn read(&self, path: impl AsRef<Path>, max_bytes: u64) -> io::Result<Vec<u8>> {
        let (file, mut bytes) = (self.open_file(path)?, Vec::new());
        // The file can still grow after its length was checked.
        if file.metadata()?.len() > max_bytes
            || file.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)? as u64 > max_bytes
        {
            let message = format!("the file is larger than {max_bytes} bytes");
            return Err(io::Error::new(ErrorKind::FileTooLarge, message));
        }
        Ok(bytes)
    }

    /// Returns the metadata of a file. If the last part of the path is a link, it is not followed.
    pub fn metadata(&self, path: impl AsRef<Path>) -> io::Result<Metadata> {
        let (parent, name) = self.parent_of(path.as_ref())?;
        resolve::open_entry(&parent, name)?.metadata()
    }

    /// Returns the target of a symbolic link.
    pub fn read_link(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let (parent, name) = self.parent_of(path.as_ref())?;
        fs::read_link(descriptor_path(&parent).join(name))
    }

    /// Creates a file with exactly the permissions `mode`. Fails if anything has this name.
    pub fn create_new(&self, path: impl AsRef<Path>, mode: u32) -> io::Result<File> {
        let (parent, name) = self.parent_of(path.as_ref())?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(&parent, name, flags, Mode::from_raw_mode(mode))?);
        file.set_permissions(Permissions::from_mode(mode))?;
        Ok(file)
    }

    /// Writes a new file with the permissions `mode`, after removing whatever has this name.
    pub fn write(&self, path: impl AsRef<Path>, content: &[u8], mode: u32) -> io::Result<()> {
        self.remove_tree(&path)?;
        self.create_new(path, mode)?.write_all(content)
    }

    /// Renames a file, and replaces the file that has the new name.
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        let (old_parent, old_name) = self.parent_of(from.as_ref())?;
        let (new_parent, new_name) = self.parent_of(to.as_ref())?;
        Ok(rustix::fs::renameat(&old_parent, old_name, &new_parent, new_name)?)
    }

    /// Gives an open file another name in this directory.
    pub fn hard_link(&self, original: &Entry, path: impl AsRef<Path>) -> io::Result<()> {
        let (parent, name) = self.parent_of(path.as_ref())?;
        let original = descriptor_path(original);
        Ok(rustix::fs::linkat(rustix::fs::CWD, original, &parent, name, AtFlags::SYMLINK_FOLLOW)?)
    }

    /// Lists the names in this directory with their metadata, without following links. Skips files
    /// that are removed in the meantime.
    pub fn entries(&self) -> io::Result<impl Iterator<Item = (OsString, Metadata)> + use<>> {
        let entries = fs::read_dir(descriptor_path(self))?.map_while(Result::ok);
        Ok(entries.filter_map(|entry| Some((entry.file_name(), entry.metadata().ok()?))))
    }

    fn parent_of<'a>(&self, path: &'a Path) -> io::Result<(ConfinedDir, &'a OsStr)> {
        let (parent, name) = split(path)?;
        Ok((self.subdirectory(parent)?, name))
    }
}

impl Entry {
    /// Converts the handle of a directory. Fails for other types of files.
    pub fn into_directory(self) -> io::Result<ConfinedDir> {
        if self.metadata.is_dir() {
            Ok(ConfinedDir(self.handle))
        } else {
            Err(Errno::NOTDIR.into())
        }
    }

    /// Opens a regular file for reading. Fails for other types of files.
    pub fn open_file(&self) -> io::Result<File> {
        self.open(OFlags::RDONLY)
    }

    fn open(&self, access: OFlags) -> io::Result<File> {
        if !self.metadata.is_file() {
            return Err(invalid_path(&self.path, "is not a regular file"));
        }
        // Without `NONBLOCK`, a step that holds a lease on the file would delay this by 45 seconds.
        let flags = access | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(rustix::fs::open(descriptor_path(self), flags, Mode::empty())?.into())
    }
}

impl From<Entry> for File {
    fn from(entry: Entry) -> File {
        entry.handle
    }
}

impl AsFd for ConfinedDir {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsFd for Entry {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    path.parent().zip(path.file_name()).ok_or_else(|| invalid_path(path, "has no file name"))
}

fn invalid_path(path: &Path, problem: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, format!("{path:?} {problem}"))
}
