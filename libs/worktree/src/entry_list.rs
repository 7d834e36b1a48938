//! Collects the entries of a selection within limits, from files that a step can control.

use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use tenon_blobs::{FileState, ScanEntry, ScanKind, ScanLimits};
use tenon_confined::{
    ConfinedDir, Entry, SelectedContent, SelectedEntry, SelectedFile, Visit, WalkEntry, WalkLimits,
};

const MAX_DEPTH: usize = 250;
/// The maximum total length of the paths and of the files that are held in memory, in bytes.
const MAX_MEMORY_BYTES: u64 = 768 << 20;

/// The limits of a copy. Exceeding one is an error of the kind [`ErrorKind::FileTooLarge`].
#[derive(Clone, Copy, Debug)]
pub struct CopyLimits {
    /// The number of files and directories.
    pub entries: usize,
    pub total_bytes: u64,
    pub file_bytes: u64,
}

impl Default for CopyLimits {
    fn default() -> CopyLimits {
        CopyLimits { entries: 2_000_000, total_bytes: 64 << 30, file_bytes: 64 << 30 }
    }
}

impl CopyLimits {
    pub(crate) fn for_scan(self, is_cancelled: &(dyn Fn() -> bool + Sync)) -> ScanLimits<'_> {
        ScanLimits { entries: self.entries, depth: MAX_DEPTH, is_cancelled }
    }
}

/// The entries of a selection that is being made.
pub(crate) struct EntryList<'a> {
    /// The root of the selection.
    root: &'a Path,
    limits: CopyLimits,
    is_cancelled: &'a dyn Fn() -> bool,
    pub entries: Vec<SelectedEntry>,
    total_bytes: u64,
    memory_bytes: u64,
}

impl<'a> EntryList<'a> {
    pub fn new(root: &'a Path, limits: CopyLimits, is_cancelled: &'a dyn Fn() -> bool) -> Self {
        let entries = Vec::new();
        EntryList { root, limits, is_cancelled, entries, total_bytes: 0, memory_bytes: 0 }
    }

    pub fn walk_limits(&self) -> WalkLimits {
        WalkLimits { depth: MAX_DEPTH, entries: self.limits.entries }
    }

    pub fn push(&mut self, entry: SelectedEntry) -> io::Result<()> {
        if (self.is_cancelled)() {
            return Err(io::Error::other("the copy was cancelled"));
        }
        self.charge_memory(entry.path.as_os_str().len() as u64)?;
        self.total_bytes = self.total_bytes.saturating_add(entry.bytes());
        let limit = if self.entries.len() >= self.limits.entries {
            format!("{} entries", self.limits.entries)
        } else if self.total_bytes > self.limits.total_bytes {
            format!("{} MiB", self.limits.total_bytes >> 20)
        } else if entry.bytes() > self.limits.file_bytes {
            format!("{} MiB per file", self.limits.file_bytes >> 20)
        } else {
            self.entries.push(entry);
            return Ok(());
        };
        Err(exceeded(&limit))
    }

    /// Returns the content of a regular file.
    pub fn read(&mut self, file: &Entry) -> io::Result<Vec<u8>> {
        self.charge_memory(file.metadata.len())?;
        let mut content = Vec::with_capacity(usize::try_from(file.metadata.len()).unwrap_or(0));
        file.open_file()?.take(file.metadata.len()).read_to_end(&mut content)?;
        Ok(content)
    }

    /// Adds a regular file with its present content, which later changes of the original do not affect.
    pub fn push_content(&mut self, file: &Entry, path: PathBuf) -> io::Result<()> {
        let content = self.read(file)?;
        self.push(SelectedEntry::generated(path, content, &file.metadata))
    }

    /// Adds the entries below the directory `from` at the path `to`. Fails for links and special files.
    pub fn push_tree(
        &mut self,
        from: &Path,
        to: &Path,
        is_excluded: &dyn Fn(&Path) -> bool,
    ) -> io::Result<()> {
        let is_in_place = from == self.root.join(to);
        let directory = ConfinedDir::open_without_links(from)?;
        directory.walk(self.walk_limits(), &mut |entry: &WalkEntry<'_>| {
            if is_excluded(entry.path) {
                return Ok(Visit::Skip);
            }
            let path = to.join(entry.path);
            if entry.metadata.is_dir() {
                self.push(SelectedEntry::directory(path))?;
            } else if entry.metadata.is_file() {
                let origin = (!is_in_place).then(|| from.join(entry.path));
                self.push(SelectedEntry::file(path, origin, entry.metadata))?;
            } else {
                let message = format!("{:?} is not a regular file", entry.path);
                return Err(io::Error::new(ErrorKind::InvalidInput, message));
            }
            Ok(Visit::Enter)
        })
    }

    /// Sorts the entries from the position `start` on. Of several with one path, the first one stays.
    pub fn sort_from(&mut self, start: usize) {
        let mut added = self.entries.split_off(start);
        added.sort_by(|one, other| one.path.cmp(&other.path));
        added.dedup_by(|later, earlier| later.path == earlier.path);
        self.entries.append(&mut added);
    }

    fn charge_memory(&mut self, bytes: u64) -> io::Result<()> {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        if self.memory_bytes > MAX_MEMORY_BYTES {
            let limit = MAX_MEMORY_BYTES >> 20;
            return Err(exceeded(&format!("{limit} MiB for paths, references and indexes")));
        }
        Ok(())
    }
}

/// Converts a file, link or directory.
pub(crate) fn to_selected(entry: ScanEntry) -> SelectedEntry {
    let to_nanoseconds = |(seconds, part): (i64, u32)| {
        seconds.saturating_mul(1_000_000_000).saturating_add(part.into())
    };
    let FileState { size: bytes, inode, mtime, ctime } = entry.state;
    let hash = entry.hash().map(|hash| hash.0);
    let content = match entry.kind {
        ScanKind::File => {
            let changed_ns = to_nanoseconds(ctime);
            SelectedContent::File(SelectedFile { origin: None, bytes, inode, changed_ns, hash })
        }
        ScanKind::Symlink(target) => SelectedContent::Link(target),
        _ => return SelectedEntry::directory(entry.path),
    };
    let (mode, modified_ns) = (entry.meta.mode.into(), to_nanoseconds(mtime));
    SelectedEntry { path: entry.path, mode, modified_ns, owner: None, content }
}

fn exceeded(limit: &str) -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("the files exceed the limit of {limit}"))
}

pub(crate) fn is_lock(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "lock")
}

pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
