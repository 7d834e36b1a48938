//! An index from the state of each file in a directory to its content, so that unchanged files do
//! not need to be read again.
//!
//! A file counts as changed if its size, times or inode differ. Two changes within the same tick of
//! the file system's clock would look the same. Therefore, the index only contains files whose last
//! change is older than the moment at which they were examined.

mod directory;
mod file;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use directory::IndexDirectory;
use indexmap::IndexMap;

use crate::manifest::{Encode, Segment, Xattrs};
use crate::scan::Source;
use crate::{ChunkId, Meta, Scan, ScanEntry, ScanKind, SnapshotId, sys};

/// Maximum number of files and their segments in an index, which caps its memory use at about 500 MB.
/// Files that do not fit in the index are read again by every save.
const MAX_SEGMENTS: usize = 4 << 20;
/// Maximum size of the extended attributes of a file in an index, in bytes.
const MAX_XATTR_BYTES: usize = 4 << 10;
/// The longest tick of the kernel's clock for files.
const MAX_TICK: Duration = Duration::from_millis(10);

/// An index for skipping unchanged files in a directory. For each file, it records the size,
/// timestamps, inode and content chunks. A clone shares its memory.
///
/// An index only helps for the directory it was built from. In any other directory, all files look
/// changed.
#[derive(Clone, Debug, Default)]
pub struct SnapshotIndex {
    /// The entries by path. An `IndexMap` visits and frees them in the order of their allocation,
    /// which causes fewer cache misses than the random order of a `HashMap`.
    files: Arc<IndexMap<Arc<[u8]>, Arc<IndexEntry>>>,
    segments: usize,
    snapshot: Option<SnapshotId>,
    notes: Arc<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// The checksum of the file from which the index was loaded.
    loaded_from: Option<ChunkId>,
    /// Whether the index differs from that file.
    is_changed: bool,
}

/// The state and content of a file when it was last read or restored. A store need not have its chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub seen: FileState,
    pub xattrs: Xattrs,
    pub content: Vec<Segment>,
}

/// The attributes of a file that show whether it was changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct FileState {
    /// The size in bytes.
    pub size: u64,
    /// The number of the inode.
    pub inode: u64,
    /// The modification time, as seconds and nanoseconds.
    pub mtime: (i64, u32),
    /// The time of the last change of the content or the attributes.
    pub ctime: (i64, u32),
}

impl From<&Metadata> for FileState {
    fn from(found: &Metadata) -> FileState {
        FileState {
            size: found.len(),
            inode: found.ino(),
            mtime: (found.mtime(), found.mtime_nsec() as u32),
            ctime: (found.ctime(), found.ctime_nsec() as u32),
        }
    }
}

impl FileState {
    /// Returns whether any change after `moment` gives the file another state.
    pub fn is_settled(&self, moment: (i64, u32)) -> bool {
        // Some file systems round their times down to a multiple of two seconds, or of 10 ms.
        let latest = match self.ctime {
            (seconds, 0) => (seconds.saturating_add(1), 999_999_999),
            (seconds, part) if part.is_multiple_of(10_000_000) => (seconds, part + 9_999_999),
            exact => exact,
        };
        latest < moment
    }
}

/// Waits for at most two ticks of the clock, until all states are settled.
pub(crate) fn wait_until_settled(states: impl Iterator<Item = FileState>) {
    let deadline = std::time::Instant::now() + 2 * MAX_TICK;
    let Some(newest) = states.max_by_key(|state| state.ctime) else { return };
    while !newest.is_settled(sys::file_clock()) && std::time::Instant::now() < deadline {
        std::thread::park_timeout(MAX_TICK / 10);
    }
}

/// A change of one extended attribute, which has left the content of a file as it was.
#[derive(Clone, Copy, Debug)]
pub struct AttributeChange<'a> {
    /// The number of the file's inode.
    pub inode: u64,
    /// The change time of the file immediately before the change.
    pub before: (i64, u32),
    /// The change time of the file immediately after it.
    pub after: (i64, u32),
    /// The name of the attribute.
    pub name: &'a [u8],
    /// The new value, or `None` if the attribute was removed.
    pub value: Option<&'a [u8]>,
}

impl IndexEntry {
    /// Returns the hash of the file's content, which does not depend on the chunks that small files share.
    pub fn hash(&self) -> ChunkId {
        match &self.content[..] {
            [] => ChunkId::of(b""),
            [only] if let Some(hash) = only.hash() => hash,
            segments => {
                let mut list = Vec::new();
                for segment in segments {
                    list.number(segment.length());
                    list.bytes(segment.hash().as_ref().map_or(&[], |hash| &hash.0));
                }
                // With a key, no content has the same hash as a list.
                ChunkId(blake3::derive_key("tenon segments of a file", &list))
            }
        }
    }

    fn cost(&self) -> usize {
        1 + self.content.len()
    }
}

impl PartialEq for SnapshotIndex {
    fn eq(&self, other: &SnapshotIndex) -> bool {
        self.snapshot == other.snapshot && self.notes == other.notes && self.files == other.files
    }
}

impl Eq for SnapshotIndex {}

impl SnapshotIndex {
    pub(crate) fn get(&self, path: &[u8]) -> Option<&IndexEntry> {
        self.files.get(path).map(Arc::as_ref)
    }

    /// Returns what the index knows about a file, if the file has not changed.
    pub(crate) fn current(&self, path: &[u8], state: &FileState) -> Option<&Arc<IndexEntry>> {
        self.files.get(path).filter(|known| known.seen == *state)
    }

    /// Returns the hash of a file's content, if the index knows the file in this state.
    pub fn hash(&self, path: &Path, state: &FileState) -> Option<ChunkId> {
        self.current(path.as_os_str().as_bytes(), state).map(|known| known.hash())
    }

    pub(crate) fn insert(&mut self, path: &[u8], known: impl Into<Arc<IndexEntry>>) {
        let known = known.into();
        let xattr_bytes: usize =
            known.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        if self.segments + known.cost() <= MAX_SEGMENTS && xattr_bytes <= MAX_XATTR_BYTES {
            self.segments += known.cost();
            let replaced = Arc::make_mut(&mut self.files).insert(path.into(), known);
            self.segments -= replaced.map_or(0, |replaced| replaced.cost());
            self.is_changed = true;
        }
    }

    /// Records that the caller has written the content of `original`, which has a hash, to the file
    /// `path` without extended attributes. The file now has the state `state`.
    ///
    /// Nobody may change the file until [`SnapshotIndex::settle`] has returned.
    pub fn insert_copy(&mut self, path: &Path, state: FileState, original: &ScanEntry) {
        if let Some(original) = &original.content {
            let content = original.content.clone();
            let known = IndexEntry { seen: state, xattrs: Vec::new(), content };
            self.insert(path.as_os_str().as_bytes(), known);
        }
    }

    /// Returns an entry for a file that was saved at `path` with this hash, and has been deleted
    /// since. It can be saved again as long as the store has its chunks.
    pub fn recall(&self, path: &Path, hash: ChunkId, meta: Meta) -> Option<ScanEntry> {
        let known = self.files.get(path.as_os_str().as_bytes()).filter(|it| it.hash() == hash)?;
        let meta = Meta { mtime: known.seen.mtime, ..meta };
        Some(ScanEntry {
            state: known.seen,
            disk_bytes: known.seen.size,
            source: Source::Stored,
            content: Some(Arc::clone(known)),
            ..ScanEntry::new(path.to_owned(), ScanKind::File, meta)
        })
    }

    /// Returns what the user of the index has stored under a name, or no bytes.
    pub fn note(&self, name: &[u8]) -> &[u8] {
        self.notes.get(name).map_or(&[], Vec::as_slice)
    }

    /// Replaces all notes.
    pub fn set_notes(&mut self, notes: BTreeMap<Vec<u8>, Vec<u8>>) {
        self.is_changed |= *self.notes != notes;
        self.notes = Arc::new(notes);
    }

    /// Keeps the files that have only had these changes since they were indexed.
    fn accept(&mut self, changes: &HashMap<u64, &AttributeChange<'_>>) {
        let find = |known: &IndexEntry| {
            changes.get(&known.seen.inode).copied().filter(|it| it.before == known.seen.ctime)
        };
        if !self.files.values().any(|known| find(known).is_some()) {
            return;
        }
        for known in Arc::make_mut(&mut self.files).values_mut() {
            let Some(change) = find(known) else { continue };
            let known = Arc::make_mut(known);
            known.seen.ctime = change.after;
            known.xattrs.retain(|(name, _)| name != change.name);
            known.xattrs.extend(change.value.map(|value| (change.name.to_vec(), value.to_vec())));
            known.xattrs.sort_unstable();
        }
        self.is_changed = true;
        self.settle();
    }

    /// Adds the files that only `other` knows, or knows in a later state.
    pub fn add_from(&mut self, other: &SnapshotIndex) {
        for (path, known) in other.files.iter() {
            if self.get(path).is_none_or(|own| own.seen.ctime < known.seen.ctime) {
                self.insert(path, Arc::clone(known));
            }
        }
    }

    /// Forgets the files that `other` does not know with the same state and hash.
    pub fn keep_only_known_by(&mut self, other: &SnapshotIndex) {
        self.retain(|path, known| {
            other.current(path, &known.seen).is_some_and(|it| it.hash() == known.hash())
        });
    }

    /// Waits for at most a few milliseconds, until any further change of a file in the index gives
    /// it another state. Drops the files for which this would take longer.
    pub fn settle(&mut self) {
        wait_until_settled(self.files.values().map(|known| known.seen));
        let moment = sys::file_clock();
        self.retain(|_, known| known.seen.is_settled(moment));
    }

    /// Returns the snapshot that was last saved or restored, if it is known.
    pub fn snapshot(&self) -> Option<SnapshotId> {
        self.snapshot
    }

    pub(crate) fn set_snapshot(&mut self, snapshot: SnapshotId) {
        self.is_changed |= self.snapshot.replace(snapshot) != Some(snapshot);
    }

    /// Records the snapshot, and drops the entries of files that changed at or after `moment`. Such
    /// a file could change again without getting a new timestamp, and the change would go unnoticed.
    pub(crate) fn finish(&mut self, snapshot: SnapshotId, moment: (i64, u32)) {
        self.set_snapshot(snapshot);
        self.retain(|_, known| known.seen.is_settled(moment));
    }

    /// Records the content of the files in a scan. Forgets all other files, except those that the
    /// scan has left out, because other selections of the directory may contain them.
    pub(crate) fn update(&mut self, scan: &Scan) {
        let certain = || {
            let files = scan.entries.iter().filter_map(|it| Some((it, it.content.as_ref()?)));
            files.filter(|(entry, known)| {
                known.seen == entry.state
                    && matches!(entry.source, Source::Directory(_) | Source::Stored)
            })
        };
        let mut count = 0;
        for (entry, known) in certain() {
            count += 1;
            if self.files.get(entry.path_bytes()) != Some(known) {
                self.insert(entry.path_bytes(), Arc::clone(known));
            }
        }
        if count == self.files.len() {
            return;
        }
        let left_out = scan.left_out.iter().map(|path| path.as_os_str().as_bytes());
        let wanted: HashSet<&[u8]> =
            certain().map(|(entry, _)| entry.path_bytes()).chain(left_out).collect();
        self.retain(|path, _| {
            let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/');
            wanted.contains(path) || ends.map(|(end, _)| &path[..end]).any(|it| wanted.contains(it))
        });
    }

    fn retain(&mut self, is_kept: impl Fn(&[u8], &IndexEntry) -> bool) {
        if self.files.iter().all(|(path, known)| is_kept(path, known)) {
            return;
        }
        Arc::make_mut(&mut self.files).retain(|path, known| is_kept(path, known));
        self.segments = self.files.values().map(|known| known.cost()).sum();
        self.is_changed = true;
    }
}
