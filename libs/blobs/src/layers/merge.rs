//! Applies layers to a snapshot. The layers are kept in memory, and the snapshot is read once.
//!
//! A layer replaces the changes of the layers that it follows. Independent layers can make the same
//! change. If they make different ones, the result lacks the entry, and names it as a conflict.
//! In the cache of a tool, the last layer wins instead, as if the tasks had run one after the other.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::Marks;
use super::caches::Caches;
use super::register::{Follows, Register};
use super::tree::{Content, Entry, EntryBudget, TreePath, TreeReader, TreeWriter};
use crate::manifest::Meta;
use crate::{ChunkStore, Description, Result, SnapshotId};

/// The time of a change, in seconds and nanoseconds.
type Time = (i64, u32);

/// An entry that two independent layers have changed in different ways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The path of the entry, relative to the directory.
    pub path: PathBuf,
    /// The indexes of the two layers.
    pub layers: [usize; 2],
    /// Whether the entry is in a cache of a tool. The result then has the last layer's version.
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
    /// The entries with a conflict, sorted by path.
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
        while let Some(mut entry) = reader.next()? {
            share_or_charge(&changes, &mut entry, &budget)?;
            add_change(&mut changes, layer, entry, follows);
        }
    }
    let caches = Caches::find(base, changes.keys(), store)?;
    backdate_outdated_caches(&mut changes, &caches, layers.len(), follows);
    let mut base = base.map(|id| TreeReader::new(id, store, &budget)).transpose()?;
    let mut read_base = || base.as_mut().map_or(Ok(None), TreeReader::next);
    let mut resolver = Resolver { follows, caches, ancestors: Vec::new(), conflicts: Vec::new() };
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
            if let Some(entry) = resolver.resolve(path, before, change) {
                writer.add(entry)?;
            }
        }
    })?;
    let conflicts = resolver.conflicts;
    Ok(MergedSnapshot { id: tree.id, description: tree.description, bytes: tree.bytes, conflicts })
}

/// The changes of all layers to one path.
#[derive(Default)]
struct Change {
    /// `None` is the removal of the entry.
    content: Register<Option<Content>>,
    mode: Register<u16>,
    /// Only the owner and the attributes count. They depend on the users of a task, and never conflict.
    owner: Register<Meta>,
    time: Register<Time>,
    /// The layers that have changed the content of an existing file, each with its new time.
    edited_by: Vec<(usize, Time)>,
    /// The layers that have removed a directory with this path.
    cleared_by: Vec<usize>,
}

impl Change {
    fn clear(&mut self, layer: usize, follows: Follows<'_>) {
        self.content.clear(layer, follows);
        self.mode.clear(layer, follows);
        self.owner.clear(layer, follows);
        self.time.clear(layer, follows);
    }

    /// Discards all values but the last ones. Returns two layers that disagree, if there are any.
    fn keep_last_layer(&mut self) -> Option<[usize; 2]> {
        self.time.keep_last();
        let (content, mode) = (self.content.keep_last(), self.mode.keep_last());
        content.or(mode)
    }
}

/// Counts the memory of an entry. The rows of a matrix often write the same files, which share it.
fn share_or_charge(
    changes: &BTreeMap<TreePath, Change>,
    entry: &mut Entry,
    budget: &EntryBudget,
) -> Result<()> {
    let earlier =
        changes.get(&entry.path).and_then(|change| change.content.iter().next()?.1.as_ref());
    match (earlier.filter(|earlier| **earlier == entry.content), &mut entry.content) {
        (Some(Content::File { segments: shared, .. }), Content::File { segments, .. }) => {
            segments.clone_from(shared);
        }
        (Some(Content::Directory), _) => {}
        _ => return budget.charge(entry),
    }
    budget.charge_repetition(&entry.meta)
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
        return change.content.write(layer, None, follows);
    }
    if !marks.has(Marks::SAME_CONTENT) {
        let existed = marks.has(Marks::SAME_MODE) || marks.has(Marks::SAME_OWNER);
        change.edited_by.extend(existed.then_some((layer, meta.mtime)));
        change.content.write(layer, Some(content), follows);
    }
    change.time.write(layer, meta.mtime, follows);
    if !marks.has(Marks::SAME_MODE) {
        change.mode.write(layer, meta.mode, follows);
    }
    if !marks.has(Marks::SAME_OWNER) {
        change.owner.write(layer, meta, follows);
    }
}

/// Makes the caches of each layer older than the edits of independent layers. Build tools compare
/// times, and would otherwise trust results that were built without these edits.
fn backdate_outdated_caches(
    changes: &mut BTreeMap<TreePath, Change>,
    caches: &Caches,
    layers: usize,
    follows: Follows<'_>,
) {
    let mut first_edits = BTreeMap::<usize, i64>::new();
    let sources = changes.iter().filter(|(path, _)| !caches.contains(path));
    for &(layer, (seconds, _)) in sources.flat_map(|(_, change)| &change.edited_by) {
        first_edits
            .entry(layer)
            .and_modify(|first| *first = seconds.min(*first))
            .or_insert(seconds);
    }
    let latest_time = |layer: usize| {
        let unseen = first_edits.iter().filter(|&(&editor, _)| {
            editor != layer && !follows(layer, editor) && !follows(editor, layer)
        });
        unseen.map(|(_, seconds)| (seconds.saturating_sub(1), 0)).min()
    };
    let mut latest_times: Vec<Option<Option<Time>>> = vec![None; layers];
    for (_, change) in changes.iter_mut().filter(|(path, _)| caches.contains(path)) {
        for (layer, time) in change.time.iter_mut() {
            if let Some(latest) = *latest_times[layer].get_or_insert_with(|| latest_time(layer)) {
                *time = latest.min(*time);
            }
        }
    }
}

/// Decides on the entries of the result, in the order of their paths.
struct Resolver<'a> {
    follows: Follows<'a>,
    caches: Caches,
    /// The paths that contain the current one.
    ancestors: Vec<Ancestor>,
    conflicts: Vec<Conflict>,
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
        let is_in_cache = change.time.iter().nth(1).is_some() && self.caches.contains(&path);
        let replaced = is_in_cache.then(|| change.keep_last_layer()).flatten();
        let combined = self.combine(before, change);
        let has_conflict = combined.is_err();
        if let Some(layers) = combined.as_ref().err().copied().or(replaced) {
            let is_in_cache = self.caches.contains(&path);
            self.conflicts.push(Conflict { path: path.to_path(), layers, is_in_cache });
        }
        let combined = combined.unwrap_or_default();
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
        Change { content, mode, owner, time, .. }: Change,
    ) -> std::result::Result<Option<(Meta, Content)>, [usize; 2]> {
        for &clearer in self.ancestors.iter().flat_map(|ancestor| &ancestor.cleared_by) {
            before = None;
            let mut writers = content.iter().filter(|(_, new)| new.is_some());
            if let Some((writer, _)) = writers.find(|(writer, _)| !(self.follows)(*writer, clearer))
            {
                return Err([clearer.min(writer), clearer.max(writer)]);
            }
        }
        let (original_meta, original) = before.map(|entry| (entry.meta, entry.content)).unzip();
        let Some(content) = content.resolve()?.unwrap_or(original) else { return Ok(None) };
        let mut meta = original_meta.unwrap_or_default();
        if let Some((_, new)) = owner.iter().next() {
            (meta.uid, meta.gid, meta.xattrs) = (new.uid, new.gid, new.xattrs.clone());
        }
        meta.mode = mode.resolve()?.unwrap_or(meta.mode);
        meta.mtime = time.iter().map(|(_, time)| *time).max().unwrap_or(meta.mtime);
        Ok(Some((meta, content)))
    }
}
