//! Creates a layer or a whole snapshot from a list of edits, without a directory.
//!
//! The result is what a save would give after the edits were made in a restored directory. Its files
//! refer to the chunks of existing snapshots, so only its manifest is new.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use super::data::StoredFile;
use super::git;
use super::marks::{Flag, Marks};
use super::save::{ContentChange, mark_change, marks_with_link};
use super::tree::{Content, Entry, TreePath, TreeWriter};
use crate::manifest::{Meta, Segment};
use crate::scan::compare_paths;
use crate::{
    ChunkId, ChunkStore, Description, EncodedChunk, Error, Ignore, MARKER, Result, Scan, ScanEntry,
    ScanKind, SearchCost, SnapshotId, sys,
};

/// The number of chunks that are in memory at the same time.
const BATCH_SIZE: usize = 32;

/// The new state of one path.
#[derive(Clone, Debug)]
pub struct Edit {
    /// The path, relative to the root of the snapshot.
    pub path: PathBuf,
    /// `None` removes the entry. A file must come from [`Scan::of_snapshot`], and may have other
    /// attributes. Files with hard links must all come from the same snapshot.
    pub entry: Option<ScanEntry>,
    /// Whether the file starts with its earlier content.
    pub is_append: bool,
}

/// The kinds of results.
#[derive(Clone, Copy, Debug)]
pub enum Derivation<'a> {
    /// A snapshot with all files.
    Whole,
    /// A layer without the changes of the ignored paths, as from [`save_layer`](super::save_layer).
    Layer(&'a Ignore),
    /// Like `Layer`, for a directory that has started without a snapshot.
    FirstLayer(&'a Ignore),
}

/// A snapshot that is not stored yet.
#[derive(Debug)]
pub struct DerivedSnapshot {
    /// The ID of the new snapshot.
    pub id: SnapshotId,
    /// The total size of the files in bytes.
    pub bytes: u64,
    description: Description,
    /// The chunks of its files.
    chunks: HashSet<ChunkId>,
}

/// A snapshot from which a derived one has files.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    /// The ID of the snapshot.
    pub id: SnapshotId,
    /// The entries of the snapshot.
    pub scan: &'a Scan,
    /// The store that has its chunks. It must not be the value that receives the derived snapshot.
    pub store: &'a dyn ChunkStore,
}

impl Origin<'_> {
    /// Reads the content of all files from the store, and checks its hashes.
    ///
    /// # Errors
    ///
    /// Returns an error if a chunk is missing or damaged.
    pub fn verify(&self) -> Result<()> {
        self.read(&Vec::from_iter(self.chunks().into_keys()), |_| Ok(()))
    }

    /// Returns the content of one of the files. The caller must limit its size.
    ///
    /// # Errors
    ///
    /// Returns an error if a chunk is missing or damaged.
    pub fn read_file(&self, file: &ScanEntry) -> Result<Vec<u8>> {
        StoredFile::new(self.store, self.id, &file.path).read(segments_of(file))
    }

    /// Returns the chunks of the files, each with the number of bytes that they use.
    fn chunks(&self) -> BTreeMap<ChunkId, u64> {
        let mut chunks = BTreeMap::new();
        for segment in self.scan.entries.iter().flat_map(segments_of) {
            if let Some(id) = segment.chunk() {
                *chunks.entry(id).or_default() += segment.length();
            }
        }
        chunks
    }

    fn read(
        &self,
        ids: &[ChunkId],
        mut receive: impl FnMut(&[EncodedChunk]) -> Result<()>,
    ) -> Result<()> {
        let mut buffer = Vec::new();
        for batch in ids.chunks(BATCH_SIZE) {
            self.store.select_snapshot(self.id)?;
            let chunks = self.store.get(batch)?;
            if let Some(absent) = batch.get(chunks.len()) {
                return Err(Error::Missing { id: *absent });
            }
            chunks.iter().try_for_each(|chunk| chunk.unpack(&mut buffer).map(drop))?;
            receive(&chunks)?;
        }
        Ok(())
    }
}

impl DerivedSnapshot {
    /// Applies edits to the entries of `base`. They must be sorted by their paths, and the removal of a
    /// directory needs an edit for each entry in it.
    ///
    /// # Errors
    ///
    /// Returns an error if the edits do not fit the base, or if only a save could record them: a change
    /// of a file with hard links, or of an index of Git.
    pub fn new(base: &Scan, edits: &[Edit], kind: Derivation<'_>) -> Result<DerivedSnapshot> {
        let mut chunks = HashSet::new();
        let tree = TreeWriter::write(|writer| {
            let mut editor = Editor {
                writer,
                kind,
                chunks: &mut chunks,
                touched: find_touched_directories(base, edits),
                now: sys::file_clock(),
                parents: Vec::new(),
                cost: SearchCost::default(),
            };
            let (mut base, mut edits) = (base.entries.iter().peekable(), edits.iter().peekable());
            loop {
                let order = match (base.peek(), edits.peek()) {
                    (Some(entry), Some(edit)) => compare_paths(&entry.path, &edit.path),
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                    (None, None) => return Ok(()),
                };
                editor.add(base.next_if(|_| order.is_le()), edits.next_if(|_| order.is_ge()))?;
            }
        })?;
        Ok(DerivedSnapshot {
            id: tree.id,
            bytes: tree.bytes,
            description: tree.description,
            chunks,
        })
    }

    /// Stores the snapshot, and copies the chunks that `store` lacks from the origins. In an object
    /// store, it shares the packs of the origin from which it has the most bytes. Returns the number of
    /// copied bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if a chunk is missing or damaged, or if a store returns an error.
    pub fn store(&self, origins: &[Origin<'_>], store: &dyn ChunkStore) -> Result<u64> {
        let mut used = Vec::from_iter(origins.iter().map(|origin| (origin, origin.chunks())));
        used.iter_mut().for_each(|(_, chunks)| chunks.retain(|id, _| self.chunks.contains(id)));
        let largest = used.iter().max_by_key(|(_, chunks)| chunks.values().sum::<u64>());
        store.begin_save(largest.map(|(origin, _)| origin.id))?;
        let needed = Vec::from_iter(self.chunks.iter().copied());
        let (mut missing, mut copied_bytes) = (store.missing(&needed)?, 0);
        missing.sort_unstable();
        for (origin, chunks) in used {
            let ids = Vec::from_iter(missing.extract_if(.., |id| chunks.contains_key(id)));
            origin.read(&ids, |chunks| {
                copied_bytes += chunks.iter().map(|chunk| chunk.bytes.len() as u64).sum::<u64>();
                store.put(chunks)
            })?;
        }
        if let Some(id) = missing.first() {
            return Err(Error::Missing { id: *id });
        }
        self.description.store(self.id, store).map(|()| copied_bytes)
    }
}

/// Returns the directories that get a new time, because entries are created, replaced or removed in them.
fn find_touched_directories<'a>(base: &Scan, edits: &'a [Edit]) -> HashSet<&'a Path> {
    let mut touched = HashSet::new();
    for edit in edits {
        let Some(parent) = edit.path.parent().filter(|it| !touched.contains(it)) else { continue };
        let is_kept = match (base.get(&edit.path), &edit.entry) {
            (Some(was), Some(is)) => has_same_content(was, is),
            (was, is) => was.is_none() && is.is_none(),
        };
        touched.extend((!is_kept).then_some(parent));
    }
    touched
}

/// Writes the entries of the result in the order of their paths.
struct Editor<'a, 'w> {
    writer: &'a mut TreeWriter<'w>,
    kind: Derivation<'a>,
    chunks: &'a mut HashSet<ChunkId>,
    touched: HashSet<&'a Path>,
    now: (i64, u32),
    /// The directories of the result that contain the current path.
    parents: Vec<Parent<'a>>,
    cost: SearchCost,
}

struct Parent<'a> {
    path: &'a Path,
    is_ignored: bool,
    /// An unchanged directory, which a layer only contains if something in it has changed.
    unwritten: Option<&'a ScanEntry>,
}

impl<'a> Editor<'a, '_> {
    fn add(&mut self, was: Option<&'a ScanEntry>, edit: Option<&'a Edit>) -> Result<()> {
        let path = edit.map(|edit| &*edit.path).or(was.map(|was| &*was.path));
        let (Some(path), is) = (path, edit.map_or(was, |edit| edit.entry.as_ref())) else {
            return Ok(());
        };
        while self.parents.pop_if(|parent| !is_below(path, parent.path)).is_some() {}
        if self.parents.last().map(|parent| parent.path) != path.parent() {
            // A removal is part of that of its directory.
            return if is.is_none() { Ok(()) } else { Err(refuse(path, "it has no directory")) };
        }
        let is_directory = is.is_some_and(ScanEntry::is_directory);
        let is_touched = is_directory && self.touched.contains(path);
        let (is_root, is_edited) = (self.parents.is_empty(), edit.is_some() || is_touched);
        let is_ignored = (is_directory || is_edited) && self.is_ignored(path, is.or(was));
        let is_whole = matches!(self.kind, Derivation::Whole);
        let is_written = !is_ignored && (is_whole || is_root || is_edited);
        if edit.is_some() {
            check_edit(path, was, is)?;
        }
        if is_written && let Some(state) = is.or(was) {
            let mut entry = to_entry(path, state, edit.is_some());
            if is_touched {
                entry.meta.mtime = self.now;
            }
            self.write(entry, was, is, edit.is_some_and(|edit| edit.is_append))?;
        }
        if is_directory {
            self.parents.push(Parent { path, is_ignored, unwritten: was.filter(|_| !is_written) });
        }
        Ok(())
    }

    fn is_ignored(&mut self, path: &Path, entry: Option<&ScanEntry>) -> bool {
        let (Derivation::Layer(ignore) | Derivation::FirstLayer(ignore)) = self.kind else {
            return false;
        };
        let is_directory = entry.is_some_and(ScanEntry::is_directory);
        self.parents.last().is_some_and(|parent| {
            parent.is_ignored || ignore.decide(path, is_directory, &mut self.cost) == Some(true)
        })
    }

    /// Writes the entry of a path that has the state `was` in the base, and `is` in the result.
    fn write(
        &mut self,
        mut entry: Entry,
        was: Option<&ScanEntry>,
        is: Option<&ScanEntry>,
        is_append: bool,
    ) -> Result<()> {
        if !matches!(self.kind, Derivation::Layer(_)) {
            return if is.is_some() { self.push(entry) } else { Ok(()) };
        }
        let is_cleared = was.is_some_and(ScanEntry::is_directory);
        let (marks, is_changed) = match (was, is) {
            (Some(was), Some(is)) if has_same_kind(was, is) => {
                let content = match (has_same_content(was, is), is_append) {
                    (true, _) => ContentChange::None,
                    (false, true) => ContentChange::Appended,
                    (false, false) => ContentChange::Other,
                };
                mark_change(&was.meta, &mut entry, content, false)
            }
            (_, Some(_)) => (marks_with_link(&entry).with_if(Flag::Cleared, is_cleared), true),
            (_, None) => {
                (entry.meta, entry.content) = (Meta::default(), Content::Fifo);
                let removed = Marks::default().with_if(Flag::Removed, true);
                (removed.with_if(Flag::Cleared, is_cleared), true)
            }
        };
        if !is_changed && !entry.content.is_directory() {
            return Ok(());
        }
        for index in 0..self.parents.len() {
            let Some(parent) = self.parents[index].unwritten.take() else { continue };
            let mut directory = to_entry(&parent.path, parent, false);
            let (marks, _) = mark_change(&parent.meta, &mut directory, ContentChange::None, false);
            marks.add_to(&mut directory.meta);
            self.push(directory)?;
        }
        marks.add_to(&mut entry.meta);
        self.push(entry)
    }

    fn push(&mut self, entry: Entry) -> Result<()> {
        if let Content::File { segments, .. } = &entry.content {
            self.chunks.extend(segments.iter().filter_map(Segment::chunk));
        }
        self.writer.add(entry)
    }
}

/// Fails for an edit whose effect depends on more than the manifest shows.
fn check_edit(path: &Path, was: Option<&ScanEntry>, is: Option<&ScanEntry>) -> Result<()> {
    let is_rewritten = was.zip(is).is_some_and(|(was, is)| !has_same_content(was, is));
    if was.is_some_and(|was| was.links > 1) {
        Err(refuse(path, "it has hard links"))
    } else if is_rewritten && git::is_index(&to_tree_path(path)) {
        Err(refuse(path, "it is an index of Git"))
    } else if path.as_os_str() == MARKER {
        Err(refuse(path, "its name is reserved"))
    } else {
        Ok(())
    }
}

fn refuse(path: &Path, why: &'static str) -> Error {
    Error::Io { action: "edit", path: path.to_owned(), source: io::Error::other(why) }
}

fn is_below(path: &Path, directory: &Path) -> bool {
    let [path, directory] = [path, directory].map(|it| it.as_os_str().as_encoded_bytes());
    directory.is_empty() || path.strip_prefix(directory).is_some_and(|it| it.starts_with(b"/"))
}

fn has_same_kind(one: &ScanEntry, other: &ScanEntry) -> bool {
    std::mem::discriminant(&one.kind) == std::mem::discriminant(&other.kind)
}

fn has_same_content(one: &ScanEntry, other: &ScanEntry) -> bool {
    one.kind == other.kind && one.hash() == other.hash()
}

fn segments_of(entry: &ScanEntry) -> &[Segment] {
    entry.content.as_ref().map_or(&[], |file| &file.content)
}

fn to_tree_path(path: &Path) -> TreePath {
    TreePath::from_relative(path.as_os_str().as_encoded_bytes())
}

/// `is_new` separates the hard links of the edits from those of the base.
fn to_entry(path: &Path, entry: &ScanEntry, is_new: bool) -> Entry {
    let content = match &entry.kind {
        ScanKind::Directory => Content::Directory,
        ScanKind::File => {
            let origin = SnapshotId(ChunkId([u8::from(is_new); 32]));
            let inode =
                (entry.links > 1).then(|| (origin, entry.state.inode.saturating_sub(1) as usize));
            Content::File { segments: segments_of(entry).into(), inode }
        }
        ScanKind::Symlink(target) => Content::Symlink(target.as_os_str().as_encoded_bytes().into()),
        ScanKind::Device { block, device } => Content::Device { block: *block, device: *device },
        // No snapshot contains a socket.
        ScanKind::Fifo | ScanKind::Socket => Content::Fifo,
    };
    Entry { path: to_tree_path(path), meta: entry.meta.clone(), content }
}
