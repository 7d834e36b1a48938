//! File operations for directories that steps control. None of them follows a symbolic link.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;
use tenon_blobs::{FileState, SnapshotIndex, hash_file, hides_changes};
use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_entrypoint::lent::GROUP;

use super::access::{Delegate, apply_delegate, read_access_list, write_delegate};
use super::listing::{Entry, Kind, to_nanoseconds};
use crate::directories::user;

const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// The bits of a mode with which a program runs as its owner or group.
pub const SET_ID_BITS: u32 = 0o6000;

/// Determines who else gets the permissions of the owner on new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    Nobody,
    /// The user who should own the file, if the agent cannot change owners.
    IntendedOwner,
    /// The group of the steps, while a directory of the user is lent to them.
    Group(u32),
}

/// An open handle of a file of any kind. It keeps referring to this file if the path changes.
pub struct Node {
    handle: File,
    pub metadata: Metadata,
}

impl Node {
    /// Opens the directory that `directory` refers to.
    pub fn of(directory: impl AsFd) -> io::Result<Node> {
        Node::new(directory.as_fd().try_clone_to_owned()?.into())
    }

    fn new(handle: File) -> io::Result<Node> {
        Ok(Node { metadata: handle.metadata()?, handle })
    }

    pub fn directory(&self) -> io::Result<ConfinedDir> {
        ConfinedDir::from_handle(self)
    }

    /// Opens an entry of this directory, or returns `None`. `name` must be a file name of a [`Path`].
    pub fn child(&self, name: &OsStr) -> io::Result<Option<Node>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match fs::openat(self, name, flags, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            opened => Node::new(opened?.into()).map(Some),
        }
    }

    /// Opens an entry below this directory. Returns `None` if it does not exist, or if one of its
    /// parents is not a directory.
    pub fn find(&self, path: &Path) -> io::Result<Option<Node>> {
        let mut found: Option<Node> = None;
        for component in path.components() {
            let Component::Normal(name) = component else {
                return Err(io::Error::new(ErrorKind::InvalidInput, "the path is invalid"));
            };
            let parent = found.as_ref().unwrap_or(self);
            if !parent.metadata.is_dir() {
                return Ok(None);
            }
            let Some(child) = parent.child(name)? else { return Ok(None) };
            found = Some(child);
        }
        found.map_or_else(|| Node::of(self), Ok).map(Some)
    }

    /// Opens a regular file for reading.
    pub fn read(&self) -> io::Result<File> {
        if !self.metadata.is_file() {
            return Err(io::Error::new(ErrorKind::InvalidInput, "it is not a regular file"));
        }
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        Ok(fs::open(descriptor_path(self), flags, Mode::empty())?.into())
    }

    /// Returns the state of this entry. A file is only read if it can be equal to one of `expected`,
    /// and the index of the workspace does not know it.
    pub fn read_state(
        &self,
        path: &Path,
        expected: &[Option<&Entry>],
        index: &SnapshotIndex,
    ) -> io::Result<Entry> {
        let mut state = self.describe(path)?;
        let may_be_equal = |other: &&Entry| other.is_file() && other.size == state.size;
        if state.is_file() && expected.iter().flatten().any(may_be_equal) {
            let read =
                || hash_file(path.file_name().unwrap_or_default(), &self.read()?, state.size);
            let known = index.hash(path, &FileState::from(&self.metadata));
            let known = known.filter(|_| !hides_changes(&self.handle));
            state.content = match known.map_or_else(read, Ok) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
                hash => hash?.0.to_vec(),
            };
        }
        Ok(state)
    }

    /// Returns the state of this entry, without reading the content of a file.
    pub fn describe(&self, path: &Path) -> io::Result<Entry> {
        let metadata = &self.metadata;
        let seconds_ns = metadata.mtime().saturating_mul(NANOS_PER_SECOND);
        let mut entry = Entry {
            raw_path: path.as_os_str().as_bytes().to_vec(),
            uid: metadata.uid(),
            gid: metadata.gid(),
            modified_ns: seconds_ns.saturating_add(metadata.mtime_nsec()),
            ..Entry::default()
        };
        if metadata.is_symlink() {
            entry.set_kind(Kind::Link);
            entry.content = fs::readlinkat(self, "", Vec::new())?.into_bytes();
            return Ok(entry);
        } else if metadata.is_file() {
            entry.set_kind(Kind::File);
            entry.size = metadata.len();
        } else if metadata.is_dir() {
            entry.set_kind(Kind::Directory);
        } else {
            return Ok(entry);
        }
        entry.mode = metadata.mode() & 0o7777;
        if let Some(list) = self.access_list() {
            apply_delegate(&mut entry, &list);
        }
        Ok(entry)
    }

    fn access_list(&self) -> Option<Vec<u8>> {
        let mode = self.metadata.mode();
        // With a delegate, the group appears to have all permissions of the owner.
        let is_possible = (mode << 3) & mode & 0o700 == mode & 0o700;
        is_possible.then(|| read_access_list(&descriptor_path(self)))?
    }

    /// Returns how new files in this directory of the user must be shared, so that later steps can
    /// write to them.
    pub fn sharing_of_lent_directory(&self) -> Sharing {
        match self.access_list().and_then(|list| apply_delegate(&mut Entry::default(), &list)) {
            // In a user namespace, the group has a higher ID on the machine.
            Some(Delegate::Group(gid)) if gid >= GROUP => Sharing::Group(gid),
            _ => Sharing::Nobody,
        }
    }

    /// Returns whether the agent may change the permissions and times of this entry.
    pub fn is_own(&self) -> bool {
        user() == 0 || self.metadata.uid() == user()
    }

    /// Returns whether the agent may list this directory and change its entries.
    pub fn is_writable(&self) -> bool {
        let all = fs::Access::READ_OK | fs::Access::WRITE_OK | fs::Access::EXEC_OK;
        user() == 0 || fs::access(descriptor_path(self), all).is_ok()
    }

    /// Sets the permissions of a file or directory.
    pub fn set_mode(&self, mode: u32) -> io::Result<()> {
        if self.metadata.is_symlink() {
            return Ok(());
        }
        let mode = Mode::from_raw_mode(mode & 0o7777);
        match fs::fchmod(self, mode) {
            // The handle only refers to a path.
            Err(Errno::BADF) => Ok(fs::chmod(descriptor_path(self), mode)?),
            changed => Ok(changed?),
        }
    }

    /// Sets the owner as far as the agent may, and the permissions. Fails if a file has replaced the
    /// directory `entry`, because directories keep their set-ID bits.
    pub fn set_access(&self, entry: &Entry, sharing: Sharing) -> io::Result<()> {
        if entry.is_directory() && !self.metadata.is_dir() {
            return Err(Errno::NOTDIR.into());
        }
        let mut has_owner = self.metadata.uid() == entry.uid;
        if (self.metadata.uid(), self.metadata.gid()) != entry.owner() {
            let uid = (entry.uid != u32::MAX).then(|| Uid::from_raw(entry.uid));
            let gid = (entry.gid != u32::MAX).then(|| Gid::from_raw(entry.gid));
            match fs::chownat(self, "", uid, gid, AtFlags::EMPTY_PATH) {
                Ok(()) => has_owner = true,
                Err(Errno::PERM | Errno::INVAL) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if self.metadata.is_symlink() {
            return Ok(());
        }
        // A program of a step must not run with the IDs of the agent.
        let mode =
            if has_owner || entry.is_directory() { entry.mode } else { entry.mode & !SET_ID_BITS };
        self.set_mode(mode)?;
        let delegate = match sharing {
            Sharing::Group(gid) => Delegate::Group(gid),
            Sharing::IntendedOwner if !has_owner && entry.uid != 0 => Delegate::User(entry.uid),
            Sharing::IntendedOwner | Sharing::Nobody => return Ok(()),
        };
        write_delegate(&descriptor_path(self), mode, delegate)
    }

    /// Sets the modification time of an entry of this directory.
    pub fn set_time_of(&self, name: &OsStr, modified_ns: i64) -> io::Result<()> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT },
            last_modification: Timespec {
                tv_sec: modified_ns.div_euclid(NANOS_PER_SECOND),
                tv_nsec: modified_ns.rem_euclid(NANOS_PER_SECOND),
            },
        };
        Ok(fs::utimensat(self, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Creates a file in this directory that only the agent can access.
    fn create_file(&self, name: &OsStr) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        Ok(fs::openat(self, name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Creates a file or a link in this directory. `fill` writes the content of a file.
    pub fn create(
        &self,
        name: &OsStr,
        entry: &Entry,
        sharing: Sharing,
        fill: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<Node> {
        let created = if entry.is_file() {
            let file = self.create_file(name)?;
            fill(&file)?;
            Node::new(file)?
        } else {
            fs::symlinkat(OsStr::from_bytes(&entry.content), self, name)?;
            self.child(name)?.filter(|it| it.metadata.is_symlink()).ok_or(ErrorKind::NotFound)?
        };
        created.set_access(entry, sharing)?;
        self.set_time_of(name, entry.modified_ns)?;
        Ok(created)
    }

    /// Gives a file another name in this directory.
    pub fn link(&self, original: &Node, name: &OsStr) -> io::Result<()> {
        Ok(fs::linkat(fs::CWD, descriptor_path(original), self, name, AtFlags::SYMLINK_FOLLOW)?)
    }

    /// Returns the state of a file that [`Node::create`] has made from `entry`, if every later write
    /// gives it another state. This needs no waiting, because a write also moves the modification
    /// time, which lies before the current tick of the clock.
    pub fn state_for_index(&self, entry: &Entry) -> Option<FileState> {
        let state = FileState::from(&self.handle.metadata().ok()?);
        let modified_ns = to_nanoseconds(state.mtime);
        let is_intact = (state.size, modified_ns) == (entry.size, entry.modified_ns);
        // An index must contain the extended attributes too.
        let mut names = [0_u8; 32];
        let length = fs::flistxattr(self, &mut names[..]).ok()?;
        let is_plain = matches!(&names[..length], b"" | b"security.selinux\0");
        (is_intact && is_plain && state.mtime < state.ctime).then_some(state)
    }
}

impl AsFd for Node {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

/// A directory tree. The latest parent directory stays open, because paths are used in order.
pub struct Tree {
    pub root: Node,
    latest: Option<(PathBuf, Node)>,
}

impl Tree {
    pub fn new(root: Node) -> Tree {
        Tree { root, latest: None }
    }

    /// Opens a directory of the agent, whose path no step can change.
    pub fn open(path: &Path) -> io::Result<Tree> {
        Node::of(ConfinedDir::open(path)?).map(Tree::new)
    }

    /// Returns the directory that contains a path, and the name in it. Returns `None` if there is no
    /// such directory.
    pub fn parent_of<'p>(&mut self, path: &'p Path) -> io::Result<Option<(&Node, &'p OsStr)>> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
        if self.latest.as_ref().is_none_or(|(latest, _)| latest.as_os_str() != parent.as_os_str()) {
            let found = self.root.find(parent)?.filter(|found| found.metadata.is_dir());
            self.latest = found.map(|found| (parent.to_owned(), found));
        }
        Ok(self.latest.as_ref().map(|(_, directory)| (directory, name)))
    }

    /// Like [`Node::find`], for a path that is not empty.
    pub fn find(&mut self, path: &Path) -> io::Result<Option<Node>> {
        self.parent_of(path)?.map_or(Ok(None), |(parent, name)| parent.child(name))
    }

    /// Opens a regular file for reading.
    pub fn read(&mut self, path: &Path) -> io::Result<File> {
        self.find(path)?.ok_or(ErrorKind::NotFound)?.read()
    }
}

/// Adds a path to an error, for use in `map_err`.
pub fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_replaces_a_directory_does_not_get_its_permissions() {
        let home = tempfile::tempdir().unwrap();
        let root = Tree::open(home.path()).unwrap().root;
        let directory = Entry { mode: 0o6777, ..root.describe(Path::new("out")).unwrap() };
        let file = Node::new(root.create_file("out".as_ref()).unwrap()).unwrap();
        assert!(file.set_access(&directory, Sharing::Nobody).is_err());
        assert_eq!(file.handle.metadata().unwrap().mode() & 0o7777, 0o600);
    }
}
