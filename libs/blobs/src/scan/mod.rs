//! Lists the entries of a directory tree with one `stat` for each, without following links.
//!
//! A [`Scan`] is also a selection: its entries can be changed, and generated files and entries of
//! other directories can be added. It can then be hashed or saved.

mod snapshot;
#[cfg(test)]
mod tests;
mod walk;

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::FileType;

use crate::index::{FileState, IndexEntry, wait_until_settled};
use crate::memory_budget::MemoryBudget;
use crate::options::MAX_DEPTH;
use crate::{ChunkId, Error, Meta, Result, sys};

/// The entries of a directory tree.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The entries in the order of [`Path`], so that a directory is followed by its content. The
    /// first one is the directory itself, with the empty path.
    pub entries: Vec<ScanEntry>,
    /// The entries that the selector has left out, without their content. An index keeps what it
    /// knows about them, so an entry that a caller removes from `entries` belongs here.
    pub left_out: Vec<PathBuf>,
    /// The entries that the current user has no permission to read. They are not in `entries`.
    pub unreadable: Vec<PathBuf>,
    /// The number of entries that were removed or replaced during the scan.
    pub changed: u64,
    pub(crate) memory: Arc<MemoryBudget>,
}

/// A file, link or directory in a [`Scan`].
#[derive(Clone, Debug)]
pub struct ScanEntry {
    /// The path, relative to the scanned directory. A caller may change it, but not its last name.
    pub path: PathBuf,
    /// The type of the entry.
    pub kind: ScanKind,
    /// The attributes that a save records, which a caller may change. The extended attributes of a
    /// file are only known after [`hash_files`](crate::hash_files).
    pub meta: Meta,
    /// The size, inode and times.
    pub state: FileState,
    /// The device that contains the entry.
    pub device: u64,
    /// The number of hard links. With 1, a save records the file as separate from its other names.
    pub links: u64,
    /// The disk usage in bytes, but at most the size.
    pub disk_bytes: u64,
    pub(crate) source: Source,
    pub(crate) content: Option<Arc<IndexEntry>>,
}

/// The type of a [`ScanEntry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanKind {
    /// A directory.
    Directory,
    /// A regular file.
    File,
    /// A symbolic link, with its target.
    Symlink(PathBuf),
    /// A FIFO.
    Fifo,
    /// A device node.
    Device {
        /// Whether it is a block device.
        block: bool,
        /// The major and minor number.
        device: u64,
    },
    /// A socket, which no snapshot contains.
    Socket,
}

/// The place from which the content of a file is read.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    None,
    Directory(Arc<SourceDirectory>),
    Generated(Bytes),
    /// The file no longer exists, but a store should have its chunks.
    Stored,
}

impl Source {
    /// Returns whether the same scan has found both entries.
    pub fn has_root_of(&self, other: &Source) -> bool {
        matches!((self, other), (Source::Directory(one), Source::Directory(other))
            if Arc::ptr_eq(&one.root, &other.root))
    }

    /// Returns the full path of an entry in the same directory, for messages.
    pub fn path_of(&self, name: &[u8]) -> PathBuf {
        match self {
            Source::Directory(directory) => directory.path_of(name),
            _ => OsStr::from_bytes(name).into(),
        }
    }
}

/// A directory in a scanned tree.
#[derive(Debug)]
pub(crate) struct SourceDirectory {
    /// The open root of the tree, and its path for messages.
    root: Arc<(OwnedFd, PathBuf)>,
    path: PathBuf,
    /// See [`sys::hides_changes`].
    pub hides_changes: bool,
}

impl SourceDirectory {
    pub fn open(&self) -> rustix::io::Result<OwnedFd> {
        sys::open_beneath(&self.root.0, self.path.as_os_str().as_bytes())
    }

    /// Returns the full path of an entry, for messages.
    pub fn path_of(&self, name: &[u8]) -> PathBuf {
        sys::path_of(&self.root.1.join(&self.path), name)
    }
}

/// Decides which entries a scan contains. Several threads call it for different directories, in no
/// fixed order. An error ends the scan.
///
/// A function from an entry to `bool` is a selector too.
pub trait Selector: Sync {
    /// What the selector knows about one directory, such as the ignore rules that apply in it.
    type State: Send;

    /// Receives each directory before its entries.
    fn enter(&self, _directory: &OpenDirectory<'_>, _state: &mut Self::State) -> io::Result<()> {
        Ok(())
    }

    /// Decides about an entry of the directory `parent`, which has the state `state`.
    fn select(
        &self,
        entry: &ScanEntry,
        parent: &OpenDirectory<'_>,
        state: &mut Self::State,
    ) -> io::Result<Choice<Self::State>>;
}

impl<F: Fn(&ScanEntry) -> bool + Sync> Selector for F {
    type State = ();

    fn select(&self, entry: &ScanEntry, _: &OpenDirectory<'_>, (): &mut ()) -> io::Result<Choice> {
        Ok(if self(entry) { Choice::Enter(()) } else { Choice::Skip })
    }
}

/// A selector's decision about an entry.
#[derive(Clone, Copy, Debug)]
pub enum Choice<State = ()> {
    /// Leaves out the entry.
    Skip,
    /// Includes the entry, but not the content of a directory.
    Keep,
    /// Includes the entry, and lists a directory with this state.
    Enter(State),
}

/// A directory whose entries a scan is examining.
#[derive(Clone, Copy, Debug)]
pub struct OpenDirectory<'a> {
    /// The handle of the directory, which is open for reading.
    pub handle: BorrowedFd<'a>,
    /// The path, relative to the scanned directory.
    pub path: &'a Path,
    names: &'a [Vec<u8>],
}

impl OpenDirectory<'_> {
    /// Returns whether the directory has an entry with this name. Needs no system call.
    pub fn contains(&self, name: impl AsRef<OsStr>) -> bool {
        self.names.binary_search_by(|it| it[..].cmp(name.as_ref().as_bytes())).is_ok()
    }
}

/// The limits of a scan. Exceeding one is an error.
#[derive(Clone, Copy)]
pub struct ScanLimits<'a> {
    /// The number of entries in the directories that are entered, including skipped ones.
    pub entries: usize,
    /// The number of nested directories.
    pub depth: usize,
    /// Ends the scan with [`Error::Cancelled`] when it returns `true`.
    pub is_cancelled: &'a (dyn Fn() -> bool + Sync),
}

impl Default for ScanLimits<'_> {
    fn default() -> Self {
        ScanLimits { entries: usize::MAX, depth: MAX_DEPTH, is_cancelled: &|| false }
    }
}

impl Scan {
    /// Lists the entries of an open directory that `selector` chooses. `state` belongs to the
    /// directory itself, and `path` only appears in messages.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be listed, or exceeds a limit. An error of the
    /// selector is the `source` of [`Error::Io`].
    pub fn of<S: Selector>(
        directory: impl AsFd,
        path: &Path,
        selector: &S,
        state: S::State,
        limits: ScanLimits<'_>,
    ) -> Result<Scan> {
        let top = sys::open_dir(directory, b".").map_err(Error::io("open", path))?;
        walk::walk(Arc::new((top, path.to_owned())), selector, state, limits, Arc::default())
    }

    /// Creates a selection from generated entries, or from those of an earlier scan.
    pub fn from_entries(entries: Vec<ScanEntry>) -> Scan {
        let mut scan = Scan {
            entries,
            left_out: Vec::new(),
            unreadable: Vec::new(),
            changed: 0,
            memory: Arc::default(),
        };
        scan.sort();
        scan
    }

    /// Restores the order after entries were added. Of entries with the same path, the last one stays.
    pub fn sort(&mut self) {
        self.entries.sort_by(|one, other| compare_paths(&one.path, &other.path));
        self.entries.dedup_by(|later, earlier| {
            let is_same = later.path.as_os_str() == earlier.path.as_os_str();
            if is_same {
                std::mem::swap(later, earlier);
            }
            is_same
        });
    }

    /// Waits for at most a few milliseconds, so that an index can record files that were just written.
    pub fn settle(&self) {
        wait_until_settled(self.entries.iter().map(|entry| entry.state));
    }

    /// Returns the entry with this path.
    pub fn get(&self, path: &Path) -> Option<&ScanEntry> {
        let found = self.entries.binary_search_by(|entry| compare_paths(&entry.path, path));
        self.entries.get(found.ok()?)
    }
}

/// Compares relative paths without `.` or empty names. It has the result of `Path::cmp`, and is faster.
pub fn compare_paths(one: &Path, other: &Path) -> std::cmp::Ordering {
    let (one, other) = (one.as_os_str().as_bytes(), other.as_os_str().as_bytes());
    let common = one.iter().zip(other).take_while(|(one, other)| one == other).count();
    let next = |path: &[u8]| path.get(common).map(|byte| if *byte == b'/' { 0 } else { *byte });
    next(one).cmp(&next(other))
}

impl ScanEntry {
    /// Creates a directory or link that is not on the disk.
    pub fn new(path: PathBuf, kind: ScanKind, meta: Meta) -> ScanEntry {
        let (state, source) = (FileState::default(), Source::None);
        ScanEntry {
            path,
            kind,
            meta,
            state,
            device: 0,
            links: 1,
            disk_bytes: 0,
            source,
            content: None,
        }
    }

    /// Creates a file whose content is in memory.
    pub fn generated(path: PathBuf, content: impl Into<Bytes>, meta: Meta) -> ScanEntry {
        let content = content.into();
        let size = content.len() as u64;
        ScanEntry {
            state: FileState { size, ..FileState::default() },
            disk_bytes: size,
            source: Source::Generated(content),
            ..ScanEntry::new(path, ScanKind::File, meta)
        }
    }

    /// Returns whether the entry is a directory.
    pub fn is_directory(&self) -> bool {
        self.kind == ScanKind::Directory
    }

    /// Returns whether the entry is a regular file.
    pub fn is_file(&self) -> bool {
        self.kind == ScanKind::File
    }

    /// Returns the last name of the path. It is empty for the scanned directory.
    pub fn name(&self) -> &OsStr {
        let path = self.path.as_os_str().as_bytes();
        OsStr::from_bytes(path.rsplit(|byte| *byte == b'/').next().unwrap_or_default())
    }

    /// Returns the hash of a file's content, after [`hash_files`](crate::hash_files) or
    /// [`Scan::of_snapshot`].
    ///
    /// Files with the same hash have the same content. The same content has the same hash in a
    /// directory and in a snapshot, unless the holes differ, or only one file is named as a Git pack.
    pub fn hash(&self) -> Option<ChunkId> {
        self.content.as_ref().map(|content| content.hash())
    }

    /// Returns the content of a generated file.
    pub fn generated_content(&self) -> Option<&Bytes> {
        match &self.source {
            Source::Generated(content) => Some(content),
            _ => None,
        }
    }

    /// Opens a scanned file for reading, without following links.
    ///
    /// # Errors
    ///
    /// Returns an error of the kind `NotFound` if the file was removed, or is no regular file.
    pub fn open(&self) -> io::Result<File> {
        let Source::Directory(directory) = &self.source else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let opened = directory.open().and_then(|at| sys::open_file(at, self.name().as_bytes()));
        match opened {
            Ok(file) if FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode).is_file() => {
                Ok(file)
            }
            Err(error) if !sys::is_gone(error) => Err(error.into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(crate) fn path_bytes(&self) -> &[u8] {
        self.path.as_os_str().as_bytes()
    }
}
