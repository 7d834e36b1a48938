//! Describes a directory that does not exist yet: chosen entries of existing directories, and a few
//! generated files.
//!
//! Making a selection reads no content. Equal entries have equal content, so two selections can be
//! compared without reading it either.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::{ConfinedDir, split};

const SECOND_NS: i64 = 1_000_000_000;
/// The longest time for which the kernel gives all changes the same time, with a margin.
const CLOCK_TICK_NS: i64 = 20_000_000;

/// The entries of a directory that is described instead of copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The directory with the files that have no [`SelectedFile::origin`]. The path is absolute, and
    /// contains no links.
    pub root: PathBuf,
    /// Sorted by path, without duplicates. All parents of an entry are listed. The root is optional,
    /// and has an empty path.
    pub entries: Vec<SelectedEntry>,
}

/// A file, link or directory of a [`Selection`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SelectedEntry {
    /// The relative path in the described directory.
    pub path: PathBuf,
    /// The permissions, which can differ from those of the original.
    pub mode: u32,
    /// The modification time in nanoseconds since the Unix epoch. For a directory, 0 stands for the
    /// newest time of the selection.
    pub modified_ns: i64,
    /// The user and the group, or `None` for those of the described directory.
    pub owner: Option<(u32, u32)>,
    pub content: SelectedContent,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SelectedContent {
    Directory,
    File(SelectedFile),
    /// A symbolic link with this target.
    Link(PathBuf),
    /// A hard link to the file at this path, which comes earlier in the selection.
    HardLink(PathBuf),
    /// A regular file with this content.
    Generated(Vec<u8>),
}

/// The state of an existing regular file at the time of the selection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SelectedFile {
    /// The absolute path of the file without links, unless it has the entry's path in the root.
    pub origin: Option<PathBuf>,
    pub bytes: u64,
    pub inode: u64,
    /// The change time in nanoseconds since the Unix epoch.
    pub changed_ns: i64,
    /// Identifies the content, if it is known.
    pub hash: Option<[u8; 32]>,
}

impl SelectedEntry {
    pub fn directory(path: PathBuf) -> SelectedEntry {
        SelectedEntry {
            path,
            mode: 0o755,
            modified_ns: 0,
            owner: None,
            content: SelectedContent::Directory,
        }
    }

    /// Selects a regular file with the permissions that it would have in a new clone.
    pub fn file(path: PathBuf, origin: Option<PathBuf>, found: &Metadata) -> SelectedEntry {
        let changed_ns = to_nanoseconds(found.ctime(), found.ctime_nsec());
        let file =
            SelectedFile { origin, bytes: found.len(), inode: found.ino(), changed_ns, hash: None };
        SelectedEntry {
            path,
            mode: if found.mode() & 0o100 == 0 { 0o644 } else { 0o755 },
            modified_ns: to_nanoseconds(found.mtime(), found.mtime_nsec()),
            owner: None,
            content: SelectedContent::File(file),
        }
    }

    /// Creates an entry with the modification time of `found`.
    pub fn generated(path: PathBuf, content: Vec<u8>, found: &Metadata) -> SelectedEntry {
        let modified_ns = to_nanoseconds(found.mtime(), found.mtime_nsec());
        SelectedEntry {
            path,
            mode: 0o644,
            modified_ns,
            owner: None,
            content: SelectedContent::Generated(content),
        }
    }

    /// Returns the length of a regular file, or 0 for other entries.
    pub fn bytes(&self) -> u64 {
        match &self.content {
            SelectedContent::File(file) => file.bytes,
            SelectedContent::Generated(content) => content.len() as u64,
            SelectedContent::Directory
            | SelectedContent::Link(_)
            | SelectedContent::HardLink(_) => 0,
        }
    }
}

impl Selection {
    /// Waits until every further change of a selected file gives it another change time. Content that
    /// is read before could be replaced without a trace in a later selection.
    #[expect(clippy::disallowed_methods, reason = "no event announces the next tick of a clock")]
    pub fn wait_for_later_time(&self) {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX);
        let waits = self.entries.iter().filter_map(|entry| {
            let SelectedContent::File(SelectedFile { changed_ns, .. }) = entry.content else {
                return None;
            };
            // Some file systems only store even seconds.
            let tick = if changed_ns % SECOND_NS == 0 { 2 * SECOND_NS } else { CLOCK_TICK_NS };
            u64::try_from(changed_ns.saturating_add(tick).saturating_sub(now).min(tick)).ok()
        });
        std::thread::sleep(Duration::from_nanos(waits.max().unwrap_or(0)));
    }

    /// Returns a reader for the content of the selected files. Each thread needs its own.
    pub fn reader(&self) -> SelectionReader<'_> {
        SelectionReader { root: &self.root, parent: None }
    }
}

/// Opens the originals of selected files. It is fastest in the order of the entries.
pub struct SelectionReader<'a> {
    root: &'a Path,
    /// The directory of the previous file.
    parent: Option<(PathBuf, ConfinedDir)>,
}

impl SelectionReader<'_> {
    /// Opens the original of the entry `path`, without following links. Returns `None` if it has been
    /// removed. Its content can be newer than the selection.
    pub fn open(&mut self, path: &Path, file: &SelectedFile) -> io::Result<Option<File>> {
        let original = self.root.join(file.origin.as_deref().unwrap_or(path));
        match self.open_original(&original) {
            Ok(opened) => Ok(Some(opened)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), format!("{path:?}: {error}"))),
        }
    }

    fn open_original(&mut self, original: &Path) -> io::Result<File> {
        let (directory, name) = split(original)?;
        let parent = match self.parent.take() {
            Some(known) if known.0 == directory => known,
            _ => (directory.to_owned(), ConfinedDir::open_without_links(directory)?),
        };
        self.parent.insert(parent).1.entry(name)?.open_file()
    }
}

fn to_nanoseconds(seconds: i64, nanoseconds: i64) -> i64 {
    seconds.saturating_mul(SECOND_NS).saturating_add(nanoseconds)
}
