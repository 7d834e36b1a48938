//! Saves the changes of a directory as a layer, in three steps: hash the changed files, compare the
//! result with the original snapshot, and store the files whose content differs.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::Marks;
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
    let budget = EntryBudget::default();
    let before = TreeReader::new(start, store, &budget)?;
    let after = TreeReader::new(whole.id, &whole.description, &budget)?;
    let mut changes = compare(before, after, options, &budget)?;
    weaken_refreshed_git_indexes(&mut changes);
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
    let confined = tenon_confined::ConfinedDir::open(dir).map_err(Error::io("open", dir))?;
    let is_cache = |directory: &Path| confined.metadata(directory.join("CACHEDIR.TAG")).is_ok();
    match saved.unreadable.iter().find(|path| !path.ancestors().skip(1).any(is_cache)) {
        Some(path) => Err(Error::io("read", path)(rustix::io::Errno::ACCESS)),
        None => Ok(()),
    }
}

/// Returns the entries that differ, with the directories that contain them.
fn compare(
    mut before: TreeReader<'_>,
    mut after: TreeReader<'_>,
    options: &Options,
    budget: &EntryBudget,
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
            (Some(was), Some(is)) => compare_entries(&was, is),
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
                budget.charge(&entry)?;
                changes.insert(entry.path.clone(), (entry, marks));
            }
        } else if is_directory {
            unchanged.push((entry, marks));
        }
    }
    Ok(changes)
}

/// Returns the entry for the layer with its marks, and whether anything has changed.
fn compare_entries(was: &Entry, mut is: Entry) -> (Entry, Marks, bool) {
    let is_same_content = was.content == is.content;
    // Only root can restore owners and all attributes.
    let (old, new) = (&was.meta, &is.meta);
    let is_same_owner = (old.uid, old.gid, &old.xattrs) == (new.uid, new.gid, &new.xattrs);
    let is_same_permissions = was.content.has_kind_of(&is.content)
        && old.mode == new.mode
        && (is_same_owner || !sys::is_root());
    let is_changed = !is_same_content || !is_same_permissions || old.mtime != new.mtime;
    let marks = Marks::default()
        .with_if(Marks::SAME_CONTENT, is_same_content)
        .with_if(Marks::SAME_PERMISSIONS, is_same_permissions)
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

/// Marks each index of Git as weak unless another file of its repository has changed too. Commands
/// such as `git status` rewrite the index in every new copy, because it contains inode numbers.
fn weaken_refreshed_git_indexes(changes: &mut Changes) {
    let is_index =
        |path: &&TreePath| path.name() == b"index" && path.names().any(|name| name == b".git");
    let is_refreshed = |index: &&TreePath| {
        let mut others = changes.range(index.parent().unwrap_or_default().inside());
        others.all(|(path, (_, marks))| is_index(&path) || marks.has(Marks::SAME_CONTENT))
    };
    let refreshed: Vec<TreePath> =
        changes.keys().filter(is_index).filter(is_refreshed).cloned().collect();
    for index in refreshed {
        changes.entry(index).and_modify(|(_, marks)| *marks = marks.with_if(Marks::WEAK, true));
    }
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
