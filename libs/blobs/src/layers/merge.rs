//! Applies layers to a snapshot. The layers are kept in memory, and the snapshot is read once.
//!
//! A layer replaces the changes of the layers that it follows. Independent layers can make the same
//! change. If they make different ones, the result lacks the entry, and names it as a conflict.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use super::Marks;
use super::register::{Follows, Register};
use super::tree::{Content, Entry, EntryBudget, TreePath, TreeReader, TreeWriter};
use crate::manifest::Meta;
use crate::{ChunkStore, Description, Result, SnapshotId};

/// The file with which a tool declares that it can recreate a directory.
const CACHE_TAG: &[u8] = b"CACHEDIR.TAG";
/// The names of caches that have no such file.
const CACHE_NAMES: [&[u8]; 2] = [b"__pycache__", b".cache"];

/// An entry that two independent layers have changed in different ways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The path of the entry, relative to the directory.
    pub path: PathBuf,
    /// The indexes of the two layers.
    pub layers: [usize; 2],
    /// Whether the entry is in a cache of a tool, which recreates missing files.
    pub is_in_cache: bool,
}

/// The result of a merge. Its files are in the chunks of the merged snapshots.
#[derive(Debug)]
pub struct MergedSnapshot {
    /// The ID of the new snapshot.
    pub id: SnapshotId,
    /// The manifest, which is not stored yet.
    pub description: Description,
    /// The total size of the files in bytes.
    pub bytes: u64,
    /// The entries that the snapshot lacks because of a conflict, sorted by path.
    pub conflicts: Vec<Conflict>,
}

/// Applies layers to the snapshot `base`, or to an empty directory.
///
/// `follows(a, b)` returns whether layer `a` started with the changes of layer `b`, which must then
/// come earlier in `layers`. All layers must have started with the files of `base`.
///
/// # Errors
///
/// Returns an error if a manifest cannot be read, or if the layers or the result exceed a limit.
pub fn merge(
    base: Option<SnapshotId>,
    layers: &[SnapshotId],
    follows: &dyn Fn(usize, usize) -> bool,
    store: &dyn ChunkStore,
) -> Result<MergedSnapshot> {
    let budget = EntryBudget::default();
    let mut changes = BTreeMap::new();
    for (layer, id) in layers.iter().enumerate() {
        let mut reader = TreeReader::new(*id, store, &budget)?;
        while let Some(entry) = reader.next()? {
            budget.charge(&entry)?;
            add_change(&mut changes, layer, entry, follows);
        }
    }
    let mut base = base.map(|id| TreeReader::new(id, store, &budget)).transpose()?;
    let mut read_base = || base.as_mut().map_or(Ok(None), TreeReader::next);
    let mut resolver = Resolver { follows, ancestors: Vec::new(), conflicts: Vec::new() };
    let mut tagged = HashSet::new();
    let tree = TreeWriter::write(|writer| {
        let (mut changes, mut original) = (changes.into_iter().peekable(), read_base()?);
        loop {
            let is_due = |(path, _): &(TreePath, _)| {
                original.as_ref().is_none_or(|original| *path <= original.path)
            };
            let (path, change) = match (changes.next_if(is_due), &original) {
                (Some(change), _) => change,
                (None, Some(original)) => (original.path.clone(), Change::default()),
                (None, None) => return Ok(()),
            };
            let before = original.take_if(|original| original.path == path);
            if before.is_some() {
                original = read_base()?;
            }
            if path.name() == CACHE_TAG {
                tagged.extend(path.parent());
            }
            if let Some(entry) = resolver.resolve(path, before, change) {
                writer.add(entry)?;
            }
        }
    })?;
    let conflicts = resolver.conflicts.into_iter().map(|(path, layers)| Conflict {
        is_in_cache: path.names().any(|name| CACHE_NAMES.contains(&name))
            || path.ancestors().any(|directory| tagged.contains(&directory)),
        path: path.to_path(),
        layers,
    });
    let conflicts = conflicts.collect();
    Ok(MergedSnapshot { id: tree.id, description: tree.description, bytes: tree.bytes, conflicts })
}

/// The changes of all layers to one path.
#[derive(Default)]
struct Change {
    content: Register<NewContent>,
    permissions: Register<NewPermissions>,
    time: Register<(i64, u32)>,
    /// The layers that have removed a directory with this path.
    cleared_by: Vec<usize>,
}

struct NewContent {
    /// `None` if the entry was removed.
    content: Option<Content>,
    is_weak: bool,
}

struct NewPermissions {
    meta: Meta,
    /// Whether the entry was written too. Its owner then only depends on the user of the writer.
    is_written: bool,
}

impl NewPermissions {
    fn agrees_with(&self, other: &NewPermissions) -> bool {
        let (own, others) = (&self.meta, &other.meta);
        let is_same_owner =
            (own.uid, own.gid, &own.xattrs) == (others.uid, others.gid, &others.xattrs);
        own.mode == others.mode && (is_same_owner || self.is_written || other.is_written)
    }
}

impl Change {
    fn clear(&mut self, layer: usize, follows: Follows<'_>) {
        self.content.clear(layer, follows);
        self.permissions.clear(layer, follows);
        self.time.clear(layer, follows);
    }
}

fn add_change(
    changes: &mut BTreeMap<TreePath, Change>,
    layer: usize,
    Entry { path, mut meta, content }: Entry,
    follows: Follows<'_>,
) {
    let marks = Marks::take_from(&mut meta);
    if marks.has(Marks::CLEARED) {
        changes.range_mut(path.inside()).for_each(|(_, inner)| inner.clear(layer, follows));
    }
    let change = changes.entry(path).or_default();
    change.cleared_by.extend(marks.has(Marks::CLEARED).then_some(layer));
    if marks.has(Marks::REMOVED) {
        change.clear(layer, follows);
        return change.content.write(layer, NewContent { content: None, is_weak: false }, follows);
    }
    let is_written = !marks.has(Marks::SAME_CONTENT);
    if is_written {
        let replaces_strong =
            change.content.iter().any(|(earlier, new)| !new.is_weak && follows(layer, earlier));
        let is_weak = marks.has(Marks::WEAK) && !replaces_strong;
        change.content.write(layer, NewContent { content: Some(content), is_weak }, follows);
    }
    change.time.write(layer, meta.mtime, follows);
    if !marks.has(Marks::SAME_PERMISSIONS) {
        change.permissions.write(layer, NewPermissions { meta, is_written }, follows);
    }
}

/// Decides on the entries of the result, in the order of their paths.
struct Resolver<'a> {
    follows: Follows<'a>,
    /// The paths that contain the current one.
    ancestors: Vec<Ancestor>,
    conflicts: Vec<(TreePath, [usize; 2])>,
}

struct Ancestor {
    path: TreePath,
    is_directory: bool,
    has_conflict: bool,
    cleared_by: Vec<usize>,
}

impl Resolver<'_> {
    /// Returns the entry that the result has at a path. `before` is the entry of the base.
    fn resolve(
        &mut self,
        path: TreePath,
        before: Option<Entry>,
        mut change: Change,
    ) -> Option<Entry> {
        while self.ancestors.pop_if(|ancestor| !ancestor.path.contains(&path)).is_some() {}
        if self.ancestors.last().is_some_and(|parent| parent.has_conflict) {
            return None;
        }
        let cleared_by = std::mem::take(&mut change.cleared_by);
        let combined = self.combine(before, change);
        let has_conflict = combined.is_err();
        let combined = combined.unwrap_or_else(|layers| {
            self.conflicts.push((path.clone(), layers));
            None
        });
        let has_parent = self.ancestors.last().is_none_or(|parent| parent.is_directory);
        let mut combined = combined.filter(|_| has_parent);
        if path == TreePath::default() && combined.is_none() {
            // Even with a conflict, a snapshot needs a root.
            combined = Some((Meta { mode: 0o777, ..Meta::default() }, Content::Directory));
        }
        let is_directory = combined.as_ref().is_some_and(|(_, content)| content.is_directory());
        let has_conflict = has_conflict && !is_directory;
        self.ancestors.push(Ancestor {
            path: path.clone(),
            is_directory,
            has_conflict,
            cleared_by,
        });
        combined.map(|(meta, content)| Entry { path, meta, content })
    }

    /// Applies the changes of one path. The error contains two layers that are in conflict.
    fn combine(
        &self,
        mut before: Option<Entry>,
        Change { mut content, permissions, time, .. }: Change,
    ) -> std::result::Result<Option<(Meta, Content)>, [usize; 2]> {
        for &clearer in self.ancestors.iter().flat_map(|ancestor| &ancestor.cleared_by) {
            before = None;
            let mut writers = content.iter().filter(|(_, new)| new.content.is_some());
            if let Some((writer, _)) = writers.find(|(writer, _)| !(self.follows)(*writer, clearer))
            {
                return Err([clearer.min(writer), clearer.max(writer)]);
            }
        }
        if content.iter().any(|(_, new)| !new.is_weak) {
            content.retain(|new| !new.is_weak);
        }
        let content = content.resolve(|one, other| one.is_weak || one.content == other.content)?;
        let (original_meta, original) = before.map(|entry| (entry.meta, entry.content)).unzip();
        let Some(content) = content.map_or(original, |new| new.content) else { return Ok(None) };
        let permissions = permissions.resolve(NewPermissions::agrees_with)?;
        let mut meta = permissions.map(|new| new.meta).or(original_meta).unwrap_or_default();
        meta.mtime = time.iter().map(|(_, time)| *time).max().unwrap_or(meta.mtime);
        Ok(Some((meta, content)))
    }
}
