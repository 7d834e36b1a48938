//! Applies layers to a snapshot. The layers are kept in memory, and the snapshot is read as a stream.
//!
//! Independent layers can make the same change. If they make different ones, the result lacks the
//! entry, and names it as a conflict. Their versions are then in a separate directory.

use std::collections::HashSet;

use super::caches::Caches;
use super::changes::{self, Change};
use super::conflicts::{self, Conflict};
use super::equivalence::Equivalence;
use super::links::Links;
use super::register::Follows;
use super::tree::{Content, Entry, EntryBudget, TreePath, TreeReader, TreeWriter};
use super::{times, versions};
use crate::manifest::Meta;
use crate::{ChunkStore, Description, Result, SnapshotId};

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
/// come earlier in `layers`. All layers must have started with the files of `base`. `names` has a
/// name for each layer, for its directory in [`VERSIONS_DIRECTORY`](versions::VERSIONS_DIRECTORY).
///
/// # Errors
///
/// Returns an error if a snapshot cannot be read, or if the layers or the result exceed a limit.
pub fn merge(
    base: Option<SnapshotId>,
    layers: &[SnapshotId],
    names: &[String],
    follows: &dyn Fn(usize, usize) -> bool,
    store: &dyn ChunkStore,
) -> Result<MergedSnapshot> {
    let budget = EntryBudget::default();
    let mut changes = changes::collect(layers, follows, store, &budget)?;
    let caches = Caches::find(base, changes.keys(), store)?;
    let conflicts = conflicts::find(&changes, &caches, &Equivalence::new(layers, store), follows)?;
    times::order(&mut changes, &caches, layers.len(), follows);
    versions::add(&mut changes, &conflicts.found, names);
    let mut base = base.map(|id| TreeReader::new(id, store, &budget)).transpose()?;
    let mut read_base = || base.as_mut().map_or(Ok(None), TreeReader::next);
    let (links, omitted) = (Links::new(&changes, follows), conflicts.omitted);
    let mut resolver = Resolver { follows, links, omitted, ancestors: Vec::new() };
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
            if let Some(entry) = resolver.resolve(path, before, &change) {
                writer.add(entry)?;
            }
        }
    })?;
    let conflicts = conflicts.found;
    Ok(MergedSnapshot { id: tree.id, description: tree.description, bytes: tree.bytes, conflicts })
}

/// Decides on the entries of the result, in the order of their paths.
struct Resolver<'a> {
    follows: Follows<'a>,
    links: Links,
    omitted: HashSet<TreePath>,
    /// The paths that contain the current one.
    ancestors: Vec<Ancestor>,
}

struct Ancestor {
    path: TreePath,
    is_directory: bool,
    /// Whether a layer has removed or created this directory or one around it.
    hides_base: bool,
}

impl Resolver<'_> {
    /// Returns the entry that the result has at a path. `before` is the entry of the base.
    fn resolve(&mut self, path: TreePath, before: Option<Entry>, change: &Change) -> Option<Entry> {
        while self.ancestors.pop_if(|ancestor| !ancestor.path.contains(&path)).is_some() {}
        let parent = self.ancestors.last();
        if parent.is_some_and(|parent| !parent.is_directory) {
            return None;
        }
        let is_hidden = parent.is_some_and(|parent| parent.hides_base);
        let is_root = path == TreePath::default();
        let combined = self.combine(before.filter(|_| !is_hidden), change);
        let mut combined = combined.filter(|_| !self.omitted.contains(&path));
        if is_root && combined.is_none() {
            // Even with a conflict, a snapshot needs a root.
            combined = Some((Meta { mode: 0o777, ..Meta::default() }, Content::Directory));
        }
        self.ancestors.push(Ancestor {
            path: path.clone(),
            is_directory: combined.as_ref().is_some_and(|(_, content)| content.is_directory()),
            hides_base: is_hidden || (!is_root && !change.content.is_empty()),
        });
        combined.map(|(meta, content)| Entry { path, meta, content })
    }

    /// Applies the changes of one path, which must have no conflict.
    fn combine(&mut self, before: Option<Entry>, change: &Change) -> Option<(Meta, Content)> {
        let (original_meta, original) = before.map(|entry| (entry.meta, entry.content)).unzip();
        let version = change.content.iter().next().map(|(_, version)| version.content.clone());
        let mut content = version.unwrap_or(original)?;
        if let Content::File { inode, .. } = &mut content {
            *inode = self.links.inode(change, *inode, self.follows);
        }
        let mut meta = original_meta.unwrap_or_default();
        // Owners depend on the users of a task, and never conflict. Root can use any user's files.
        let owners = change.owner.iter().map(|(_, owner)| owner);
        if let Some(owner) = owners.min_by_key(|owner| (owner.is_granted, owner.meta.uid == 0)) {
            let new = &owner.meta;
            (meta.uid, meta.gid, meta.xattrs) = (new.uid, new.gid, new.xattrs.clone());
        }
        meta.mode = change.combined_mode().ok()?.unwrap_or(meta.mode);
        meta.mtime = change.time.iter().map(|(_, stamp)| stamp.time).max().unwrap_or(meta.mtime);
        Some((meta, content))
    }
}
