//! Reads and writes a manifest as a sorted sequence of entries with their whole paths.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tenon_limits::{Limit, Meter};

use crate::manifest::{ManifestReader, ManifestWriter, Meta, Record, Segment};
use crate::{ChunkId, ChunkStore, Description, Result, SnapshotId};

const MAX_MEMORY: Limit = Limit::bytes("the memory for merging the changes of tasks", 512 << 20);
/// The estimated memory in bytes of an entry, without its path and its variable parts.
const ENTRY_BYTES: usize = 700;
/// The estimated memory in bytes of an entry that shares its path and content with an earlier layer.
const REPETITION_BYTES: usize = 200;
/// The estimated memory in bytes of a segment or an attribute, without its texts.
const PART_BYTES: usize = 128;

/// A path in which a zero byte precedes each name. Such paths have the order of a manifest. The root
/// is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TreePath(Vec<u8>);

impl TreePath {
    /// Converts a relative path whose names are separated by single slashes.
    pub fn from_relative(path: &[u8]) -> TreePath {
        let names = path.iter().map(|byte| if *byte == b'/' { 0 } else { *byte });
        TreePath((!path.is_empty()).then_some(0).into_iter().chain(names).collect())
    }

    pub fn names(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.0.split(|byte| *byte == 0).filter(|name| !name.is_empty())
    }

    pub fn name(&self) -> &[u8] {
        self.names().next_back().unwrap_or_default()
    }

    pub fn parent(&self) -> Option<TreePath> {
        let end = self.0.iter().rposition(|byte| *byte == 0)?;
        Some(TreePath(self.0[..end].to_vec()))
    }

    pub fn ancestors(&self) -> impl Iterator<Item = TreePath> + use<> {
        std::iter::successors(self.parent(), TreePath::parent)
    }

    pub fn join(&self, name: &[u8]) -> TreePath {
        TreePath([&self.0[..], &[0], name].concat())
    }

    /// Returns whether `other` is inside this directory, at any depth.
    pub fn contains(&self, other: &TreePath) -> bool {
        other.0.strip_prefix(&self.0[..]).is_some_and(|rest| rest.first() == Some(&0))
    }

    /// Returns the range of all paths inside this directory.
    pub fn inside(&self) -> std::ops::Range<TreePath> {
        self.join(b"")..TreePath([&self.0[..], &[1]].concat())
    }

    pub fn to_path(&self) -> PathBuf {
        OsString::from_vec(self.names().collect::<Vec<_>>().join(&b'/')).into()
    }
}

/// Files with the same value are hard links to each other.
pub(super) type Inode = (SnapshotId, usize);

#[derive(Clone, Debug)]
pub(super) enum Content {
    Directory,
    File { segments: Arc<[Segment]>, inode: Option<Inode> },
    Symlink(Vec<u8>),
    Fifo,
    Device { block: bool, device: u64 },
}

impl Content {
    pub fn is_directory(&self) -> bool {
        matches!(self, Content::Directory)
    }

    pub fn has_kind_of(&self, other: &Content) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

/// Compares the segments, regardless of the chunks in which they are stored.
impl PartialEq for Content {
    fn eq(&self, other: &Content) -> bool {
        let identify = |segment: &Segment| (segment.length(), segment.hash());
        match (self, other) {
            (Content::File { segments: own, .. }, Content::File { segments: others, .. }) => {
                own.iter().map(identify).eq(others.iter().map(identify))
            }
            (Content::Symlink(own), Content::Symlink(target)) => own == target,
            (
                Content::Device { block, device },
                Content::Device { block: kind, device: number },
            ) => (block, device) == (kind, number),
            _ => self.has_kind_of(other),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub path: TreePath,
    pub meta: Meta,
    pub content: Content,
}

/// Limits the memory of the entries that one operation keeps.
pub(super) struct EntryBudget(Meter);

impl Default for EntryBudget {
    fn default() -> EntryBudget {
        EntryBudget(Meter::new(MAX_MEMORY))
    }
}

impl EntryBudget {
    /// Counts an entry that shares its path and its content with an earlier one.
    pub fn charge_repetition(&self, meta: &Meta) -> Result<()> {
        Ok(self.0.charge(REPETITION_BYTES + attribute_bytes(meta))?)
    }

    pub fn charge(&self, entry: &Entry) -> Result<()> {
        let content = match &entry.content {
            Content::File { segments, .. } => segments.len() * PART_BYTES,
            Content::Symlink(target) => target.len(),
            _ => 0,
        };
        Ok(self
            .0
            .charge(ENTRY_BYTES + entry.path.0.len() + attribute_bytes(&entry.meta) + content)?)
    }
}

fn attribute_bytes(meta: &Meta) -> usize {
    meta.xattrs.iter().map(|(name, value)| PART_BYTES + name.len() + value.len()).sum()
}

/// Reads the entries of a snapshot in order. Each hard link becomes a whole file.
pub(super) struct TreeReader<'a> {
    id: SnapshotId,
    manifest: ManifestReader<'a>,
    directory: TreePath,
    linked: Vec<Entry>,
    budget: &'a EntryBudget,
}

impl<'a> TreeReader<'a> {
    pub fn new(
        id: SnapshotId,
        store: &'a dyn ChunkStore,
        budget: &'a EntryBudget,
    ) -> Result<TreeReader<'a>> {
        let manifest = ManifestReader::new(id, store)?;
        Ok(TreeReader { id, manifest, directory: TreePath::default(), linked: Vec::new(), budget })
    }

    /// Counts an entry that the caller keeps.
    pub fn charge(&self, entry: &Entry) -> Result<()> {
        self.budget.charge(entry)
    }

    pub fn next(&mut self) -> Result<Option<Entry>> {
        while let Some(record) = self.manifest.next()? {
            self.manifest.chunks.clear();
            // Only the root has an empty name.
            let name = record.name().filter(|name| !name.is_empty());
            let path = name.map_or_else(TreePath::default, |name| self.directory.join(name));
            let (meta, content) = match record {
                Record::End | Record::Segment(_) => {
                    self.directory = self.directory.parent().unwrap_or_default();
                    continue;
                }
                Record::Directory { meta, .. } => {
                    self.directory.clone_from(&path);
                    (meta, Content::Directory)
                }
                Record::File { meta, size, linked, .. } => {
                    return self.read_file(path, meta, size, linked).map(Some);
                }
                Record::Link { to, .. } => {
                    let first = usize::try_from(to).ok().and_then(|to| self.linked.get(to));
                    let first =
                        first.ok_or_else(|| self.manifest.bad("a hard link has no file"))?;
                    (first.meta.clone(), first.content.clone())
                }
                Record::Symlink { meta, target, .. } => (meta, Content::Symlink(target)),
                Record::Fifo { meta, .. } => (meta, Content::Fifo),
                Record::Device { meta, block, device, .. } => {
                    (meta, Content::Device { block, device })
                }
            };
            return Ok(Some(Entry { path, meta, content }));
        }
        Ok(None)
    }

    fn read_file(&mut self, path: TreePath, meta: Meta, size: u64, linked: bool) -> Result<Entry> {
        let (mut segments, mut length) = (Vec::new(), 0);
        while length < size {
            let Some(Record::Segment(segment)) = self.manifest.next()? else {
                return Err(self.manifest.bad("a file is incomplete"));
            };
            length += segment.length();
            segments.push(segment);
        }
        let inode = linked.then_some((self.id, self.linked.len()));
        let entry =
            Entry { path, meta, content: Content::File { segments: segments.into(), inode } };
        if linked {
            self.budget.charge(&entry)?;
            self.linked.push(entry.clone());
        }
        Ok(entry)
    }
}

/// Writes sorted entries to a manifest. Each directory must precede its content.
pub(super) struct TreeWriter<'a> {
    manifest: ManifestWriter<'a>,
    depth: usize,
    /// For each file with hard links: the number by which later links refer to it, and its content.
    /// Paths that have got other metadata are another file.
    inodes: HashMap<(Inode, Meta), (u64, Content)>,
    bytes: u64,
}

/// A manifest that is not stored yet.
pub(super) struct WrittenTree {
    pub description: Description,
    pub id: SnapshotId,
    /// The total size of the files.
    pub bytes: u64,
}

impl TreeWriter<'_> {
    /// Returns the manifest with the entries that `fill` adds.
    pub fn write(fill: impl FnOnce(&mut TreeWriter<'_>) -> Result<()>) -> Result<WrittenTree> {
        let mut chunks = Vec::new();
        let mut keep = |chunk: Bytes| {
            let id = ChunkId::of(&chunk);
            chunks.push((id, chunk));
            Ok(id)
        };
        let manifest = ManifestWriter::new(&mut keep);
        let mut writer = TreeWriter { manifest, depth: 0, inodes: HashMap::new(), bytes: 0 };
        fill(&mut writer)?;
        writer.close_directories(0)?;
        let (bytes, root) = (writer.bytes, writer.manifest.finish()?);
        Ok(WrittenTree {
            id: SnapshotId(root.id),
            description: Description::new(chunks, root),
            bytes,
        })
    }

    pub fn add(&mut self, Entry { path, meta, content }: Entry) -> Result<()> {
        self.close_directories(path.names().count())?;
        let name = path.name().to_vec();
        let record = match content {
            Content::Directory => {
                self.depth += 1;
                Record::Directory { name, meta }
            }
            Content::File { ref segments, inode } => {
                return self.add_file(name, meta, (&content, segments), inode);
            }
            Content::Symlink(target) => Record::Symlink { name, meta, target },
            Content::Fifo => Record::Fifo { name, meta },
            Content::Device { block, device } => Record::Device { name, meta, block, device },
        };
        self.manifest.push(&record)
    }

    fn add_file(
        &mut self,
        name: Vec<u8>,
        meta: Meta,
        (content, segments): (&Content, &[Segment]),
        inode: Option<Inode>,
    ) -> Result<()> {
        let key = inode.map(|inode| (inode, meta.clone()));
        let first = key.as_ref().and_then(|key| self.inodes.get(key));
        if let Some(&(to, _)) = first.filter(|(_, of_first)| of_first == content) {
            return self.manifest.push(&Record::Link { name, to });
        }
        let key = key.filter(|_| first.is_none());
        let linked = key.is_some();
        if let Some(key) = key {
            self.inodes.insert(key, (self.inodes.len() as u64, content.clone()));
        }
        let size = segments.iter().map(Segment::length).sum();
        self.manifest.push(&Record::File { name, meta, size, linked })?;
        for segment in segments {
            self.bytes += segment.chunk().map_or(0, |_| segment.length());
            self.manifest.push(&Record::Segment(segment.clone()))?;
        }
        Ok(())
    }

    fn close_directories(&mut self, depth: usize) -> Result<()> {
        while self.depth > depth {
            self.depth -= 1;
            self.manifest.push(&Record::End)?;
        }
        Ok(())
    }
}
