//! Saves the changes of a directory as a layer, in three steps: hash the changed files, compare the
//! result with the original snapshot, and store the files whose content differs.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use tenon_confined::ConfinedDir;

use super::Marks;
use super::git_index::IndexComparison;
use super::tree::{Content, Entry, EntryBudget, TreePath, TreeReader, TreeWriter};
use crate::inventory::DiscardingStore;
use crate::manifest::Meta;
use crate::{
    ChunkId, ChunkStore, Description, EncodedChunk, Error, Filter, Options, Result, SaveResult,
    SearchCost, SnapshotId, SnapshotIndex, save, sys,
};

/// The entries of a layer by their paths.
type Changes = BTreeMap<TreePath, (Entry, Marks)>;

/// Saves the changes of a directory since the snapshot `start` was restored into it, or since it
/// was empty. Changes of the paths in [`Options::ignore`] are left out.
///
/// `previous` is the index of the directory. In the result, only the ID, the manifest and the sizes
/// in bytes refer to the layer. The other values describe the whole directory.
///
/// # Errors
///
/// As for [`save`]. An entry that cannot be read is an error too, unless it is in a directory with a
/// file `CACHEDIR.TAG`.
pub fn save_layer(
    dir: &Path,
    start: Option<SnapshotId>,
    store: &dyn ChunkStore,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<SaveResult> {
    let Some(start) = start else {
        let saved = save(dir, store, None, options)?;
        return check_readable(dir, &saved).map(|()| saved);
    };
    // Hashing transfers nothing, so it must not count as progress.
    let hashing = Options { progress: Default::default(), ..options.clone() };
    let whole = save(dir, &DiscardingStore, previous, &hashing)?;
    check_readable(dir, &whole)?;
    let read_both = |budget| -> Result<_> {
        Ok((
            TreeReader::new(start, store, budget)?,
            TreeReader::new(whole.id, &whole.description, budget)?,
        ))
    };
    let (links_budget, budget) = Default::default();
    let relinked =
        read_both(&links_budget).and_then(|(before, after)| find_relinked(before, after))?;
    let directory = &ConfinedDir::open(dir).map_err(Error::io("open", dir))?;
    let indexes = IndexComparison { directory, start, store };
    let mut changes = compare(read_both(&budget)?, &relinked, &indexes, options)?;
    store_content(dir, &mut changes, store, options)?;
    let layer = TreeWriter::write(|writer| {
        changes.into_values().try_for_each(|(mut entry, marks)| {
            marks.add_to(&mut entry.meta);
            writer.add(entry)
        })
    })?;
    layer.description.store(layer.id, store)?;
    Ok(SaveResult {
        id: layer.id,
        description: layer.description,
        bytes: layer.bytes,
        new_bytes: options.progress.transferred.load(Ordering::Relaxed),
        ..whole
    })
}

/// Fails if a save has skipped an entry that later tasks may need.
fn check_readable(dir: &Path, saved: &SaveResult) -> Result<()> {
    let confined = ConfinedDir::open(dir).map_err(Error::io("open", dir))?;
    let is_cache = |directory: &Path| confined.metadata(directory.join("CACHEDIR.TAG")).is_ok();
    match saved.unreadable.iter().find(|path| !path.ancestors().skip(1).any(is_cache)) {
        Some(path) => Err(Error::io("read", path)(rustix::io::Errno::ACCESS)),
        None => Ok(()),
    }
}

/// Returns the entries that differ, with the directories that contain them.
fn compare(
    (mut before, mut after): (TreeReader<'_>, TreeReader<'_>),
    relinked: &HashSet<TreePath>,
    indexes: &IndexComparison<'_>,
    options: &Options,
) -> Result<Changes> {
    let (mut changes, mut cost) = (Changes::new(), SearchCost::default());
    // The directories that contain the current path, and are not in the layer yet.
    let mut unchanged: Vec<(Entry, Marks)> = Vec::new();
    let (mut old, mut new) = (before.next()?, after.next()?);
    while let Some(path) =
        [&old, &new].into_iter().flatten().map(|entry| &entry.path).min().cloned()
    {
        options.check()?;
        let was = old.take_if(|entry| entry.path == path);
        let is = new.take_if(|entry| entry.path == path);
        let is_directory = is.as_ref().is_some_and(|entry| entry.content.is_directory());
        if is.is_some() {
            new = after.next()?;
        }
        if was.is_some() {
            old = before.next()?;
            while !is_directory && old.as_ref().is_some_and(|entry| path.contains(&entry.path)) {
                old = before.next()?;
            }
        }
        while unchanged.pop_if(|(directory, _)| !directory.path.contains(&path)).is_some() {}
        let (entry, marks, is_changed) = match (was, is) {
            (Some(was), Some(is))
                if was.content != is.content && indexes.is_only_refreshed(&was)? =>
            {
                continue;
            }
            (Some(was), Some(is)) => compare_entries(&was, is, relinked.contains(&path)),
            (None, Some(is)) => (is, Marks::default(), true),
            (Some(was), None) if !is_left_out(&was, options, &mut cost) => {
                let marks = Marks::REMOVED.with_if(Marks::CLEARED, was.content.is_directory());
                (Entry { meta: Meta::default(), content: Content::Fifo, ..was }, marks, true)
            }
            (_, None) => continue,
        };
        // A snapshot needs a root, even if nothing has changed.
        if is_changed || path == TreePath::default() {
            for (entry, marks) in unchanged.drain(..).chain([(entry, marks)]) {
                after.charge(&entry)?;
                changes.insert(entry.path.clone(), (entry, marks));
            }
        } else if is_directory {
            unchanged.push((entry, marks));
        }
    }
    Ok(changes)
}

/// Returns the entry for the layer with its marks, and whether anything has changed.
fn compare_entries(was: &Entry, mut is: Entry, is_relinked: bool) -> (Entry, Marks, bool) {
    let is_same_content = was.content == is.content && !is_relinked;
    // All paths of a linked file have the same marks, so it counts as new.
    let is_new = !is_same_content && matches!(is.content, Content::File { inode: Some(_), .. });
    let (old, new, is_same_kind) =
        (&was.meta, &is.meta, was.content.has_kind_of(&is.content) && !is_new);
    let is_same_mode = is_same_kind && old.mode == new.mode;
    // Only root can restore owners and all attributes.
    let is_same_owner = is_same_kind
        && ((old.uid, old.gid, &old.xattrs) == (new.uid, new.gid, &new.xattrs) || !sys::is_root());
    let is_changed = !is_same_content || !is_same_mode || !is_same_owner || old.mtime != new.mtime;
    let marks = Marks::default()
        .with_if(Marks::SAME_CONTENT, is_same_content)
        .with_if(Marks::SAME_MODE, is_same_mode)
        .with_if(Marks::SAME_OWNER, is_same_owner)
        .with_if(Marks::CLEARED, was.content.is_directory() && !is.content.is_directory());
    if is_same_content && !is.content.is_directory() {
        is.content = Content::Fifo;
    }
    (is, marks, is_changed)
}

/// Returns whether a save omits an entry although it may exist.
fn is_left_out(entry: &Entry, options: &Options, cost: &mut SearchCost) -> bool {
    let is_ignored =
        options.ignore.decide(&entry.path.to_path(), entry.content.is_directory(), cost);
    is_ignored == Some(true) || (matches!(entry.content, Content::Device { .. }) && !sys::is_root())
}

/// Returns the paths that are hard links to other paths than before. A layer contains all of them.
fn find_relinked(before: TreeReader<'_>, after: TreeReader<'_>) -> Result<HashSet<TreePath>> {
    let (before, after) = (find_links(before)?, find_links(after)?);
    Ok(before.symmetric_difference(&after).flatten().cloned().collect())
}

/// Returns the paths of each file that has several.
fn find_links(mut reader: TreeReader<'_>) -> Result<HashSet<Vec<TreePath>>> {
    let mut groups: HashMap<_, Vec<TreePath>> = HashMap::new();
    while let Some(entry) = reader.next()? {
        if let Content::File { inode: Some(inode), .. } = entry.content {
            reader.charge(&entry)?;
            groups.entry(inode).or_default().push(entry.path);
        }
    }
    Ok(groups.into_values().filter(|paths| paths.len() > 1).collect())
}

/// Stores the files of a layer, and lets its entries refer to the stored chunks.
fn store_content(
    dir: &Path,
    changes: &mut Changes,
    store: &dyn ChunkStore,
    options: &Options,
) -> Result<()> {
    let is_file = |entry: &Entry| matches!(entry.content, Content::File { .. });
    let entries = changes.values().map(|(entry, _)| entry);
    let entries = entries.filter(|entry| is_file(entry) || entry.content.is_directory());
    let wanted: HashSet<PathBuf> = entries.map(|entry| entry.path.to_path()).collect();
    let filter = Filter::new(move |found| wanted.contains(found.path));
    let saved = save(dir, &ContentOnly(store), None, &Options { filter, ..options.clone() })?;
    let budget = EntryBudget::default();
    let mut reader = TreeReader::new(saved.id, &saved.description, &budget)?;
    let mut stored = reader.next()?;
    for (entry, _) in changes.values_mut().filter(|(entry, _)| is_file(entry)) {
        while stored.as_ref().is_some_and(|stored| stored.path < entry.path) {
            stored = reader.next()?;
        }
        let found = stored.as_ref().filter(|stored| stored.path == entry.path);
        let gone = || Error::io("read", &entry.path.to_path())(rustix::io::Errno::NOENT);
        entry.content = found.ok_or_else(gone)?.content.clone();
    }
    Ok(())
}

/// A store that takes the chunks of a save, but leaves the snapshot open for another manifest.
struct ContentOnly<'a>(&'a dyn ChunkStore);

impl ChunkStore for ContentOnly<'_> {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        self.0.missing(ids)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.0.put(chunks)
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        self.0.get(ids)
    }

    fn begin_save(&self, previous: Option<SnapshotId>) -> Result<()> {
        self.0.begin_save(previous)
    }

    fn finish_save(&self, _: &EncodedChunk, _: &Description) -> Result<bool> {
        Ok(true)
    }
}
