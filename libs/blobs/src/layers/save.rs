//! Saves the changes of a directory as a layer, in three steps: hash the changed files, compare the
//! result with the original snapshot, and store the files whose content differs.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use tenon_confined::ConfinedDir;

use super::data::{Layout, StoredFile};
use super::equivalence::MAX_PARSED_BYTES;
use super::marks::{Flag, Marks};
use super::tree::{Content, Entry, EntryBudget, TreePath, TreeReader, TreeWriter};
use super::{git, grants};
use crate::inventory::DiscardingStore;
use crate::manifest::Meta;
use crate::restore::ESCAPED_MARKER;
use crate::{
    ChunkId, ChunkStore, Description, EncodedChunk, Error, Filter, FoundEntry, MARKER, Options,
    Result, SaveResult, SearchCost, SnapshotId, SnapshotIndex, is_marked_unfinished, is_unfinished,
    save, sys,
};

/// The files in which package managers record the versions of dependencies.
const LOCK_FILES: [&[u8]; 11] = [
    b"Cargo.lock",
    b"Gemfile.lock",
    b"bun.lock",
    b"composer.lock",
    b"go.sum",
    b"go.work.sum",
    b"package-lock.json",
    b"pnpm-lock.yaml",
    b"poetry.lock",
    b"uv.lock",
    b"yarn.lock",
];

/// The entries of a layer by their paths.
type Changes = BTreeMap<TreePath, (Entry, Marks)>;

/// Saves the changes of a directory since the snapshot `start` was restored into it, or since it
/// was empty. Changes of the paths in [`Options::ignore`] are left out, and so are
/// [`Options::grants`]. An entry of the steps with the name [`MARKER`] is renamed in the directory.
///
/// `previous` is the index of the directory. [`Options::filter`] may exclude entries that the caller
/// knows to be unchanged since `start`, so that they are not examined. In the result, only the ID, the
/// manifest and the sizes in bytes refer to the layer. The other values describe the examined entries.
///
/// # Errors
///
/// As for [`save`]. An entry that cannot be read is an error too, unless it is in a directory with a
/// file `CACHEDIR.TAG` that is no Python environment.
pub fn save_layer(
    dir: &Path,
    start: Option<SnapshotId>,
    store: &dyn ChunkStore,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<SaveResult> {
    let directory = &ConfinedDir::open(dir).map_err(Error::io("open", dir))?;
    let has_marker = is_unfinished(dir) && !is_marked_unfinished(dir);
    if has_marker {
        directory.rename(MARKER, ESCAPED_MARKER).map_err(Error::io("rename", &dir.join(MARKER)))?;
    }
    let Some(start) = start else {
        let options = Options { filter: Filter::default(), ..options.clone() };
        let saved = save(dir, store, None, &options)?;
        return check_readable(directory, &saved).map(|()| saved);
    };
    let (links_budget, budget) = Default::default();
    let mut old_links = find_links(TreeReader::new(start, store, &links_budget)?)?;
    // A change through one hard link also changes the other paths of the file.
    let may_differ = |path: &TreePath| is_included(&options.filter, path, false);
    let filter = if has_marker || old_links.iter().flatten().any(may_differ) {
        Filter::default()
    } else {
        old_links.clear();
        options.filter.clone()
    };
    // Hashing transfers nothing, so it must not count as progress.
    let hashing =
        Options { progress: Default::default(), filter: filter.clone(), ..options.clone() };
    let whole = save(dir, &DiscardingStore, previous, &hashing)?;
    check_readable(directory, &whole)?;
    let new_links = find_links(TreeReader::new(whole.id, &whole.description, &links_budget)?)?;
    let relinked = old_links.symmetric_difference(&new_links).flatten().cloned().collect();
    let comparison = Comparison { directory, start, store, relinked, options };
    let before = FilteredReader { reader: TreeReader::new(start, store, &budget)?, filter };
    let after = TreeReader::new(whole.id, &whole.description, &budget)?;
    let mut changes = compare(before, after, &comparison)?;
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
fn check_readable(confined: &ConfinedDir, saved: &SaveResult) -> Result<()> {
    let is_cache = |directory: &Path| {
        let contains = |name: &str| confined.metadata(directory.join(name)).is_ok();
        contains("CACHEDIR.TAG") && !contains("pyvenv.cfg")
    };
    match saved.unreadable.iter().find(|path| !path.ancestors().skip(1).any(is_cache)) {
        Some(path) => Err(Error::io("read", path)(rustix::io::Errno::ACCESS)),
        None => Ok(()),
    }
}

fn is_included(filter: &Filter, path: &TreePath, is_directory: bool) -> bool {
    *path == TreePath::default()
        || filter.includes(&FoundEntry { path: &path.to_path(), is_directory, bytes: 0 })
}

/// Reads the entries of a snapshot that a save with the same filter would examine.
struct FilteredReader<'a> {
    reader: TreeReader<'a>,
    filter: Filter,
}

impl FilteredReader<'_> {
    fn next(&mut self) -> Result<Option<Entry>> {
        let mut excluded: Option<TreePath> = None;
        while let Some(entry) = self.reader.next()? {
            if excluded.as_ref().is_some_and(|directory| directory.contains(&entry.path)) {
                continue;
            }
            if is_included(&self.filter, &entry.path, entry.content.is_directory()) {
                return Ok(Some(entry));
            }
            excluded = Some(entry.path);
        }
        Ok(None)
    }
}

/// Returns the entries that differ, with the directories that contain them.
fn compare(
    mut before: FilteredReader<'_>,
    mut after: TreeReader<'_>,
    comparison: &Comparison<'_>,
) -> Result<Changes> {
    let options = comparison.options;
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
            (Some(was), Some(is)) if comparison.is_refreshed_index(&was, &is)? => continue,
            (Some(was), Some(is)) if was.content.has_kind_of(&is.content) => {
                comparison.compare_entries(&was, is)?
            }
            (was, Some(is)) => {
                let is_cleared = was.is_some_and(|was| was.content.is_directory());
                let marks = marks_with_link(&is).with_if(Flag::Cleared, is_cleared);
                (is, marks, true)
            }
            (Some(was), None) if !is_left_out(&was, options, &mut cost) => {
                let marks = Marks::default().with_if(Flag::Removed, true);
                let marks = marks.with_if(Flag::Cleared, was.content.is_directory());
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

/// Returns marks that only contain the hard link of an entry.
pub(super) fn marks_with_link(entry: &Entry) -> Marks {
    let mut marks = Marks::default();
    if let Content::File { inode: Some((_, number)), .. } = entry.content {
        marks.link = number as u32 + 1;
    }
    marks
}

/// Finds a task's changes, by comparing its directory with the snapshot with which it started.
struct Comparison<'a> {
    directory: &'a ConfinedDir,
    start: SnapshotId,
    store: &'a dyn ChunkStore,
    /// The files whose set of hard links has changed.
    relinked: HashSet<TreePath>,
    options: &'a Options,
}

/// How the content of an entry has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ContentChange {
    None,
    Appended,
    Other,
}

/// Returns the marks of an entry that has had the same kind and the attributes `old`, and whether
/// anything has changed. Removes the content of the entry if it is the same.
pub(super) fn mark_change(
    old: &Meta,
    is: &mut Entry,
    content: ContentChange,
    is_relinked: bool,
) -> (Marks, bool) {
    let (new, is_directory) = (&is.meta, is.content.is_directory());
    let is_same_content = content == ContentChange::None;
    // Only root can restore owners and all attributes.
    let is_same_owner =
        (old.uid, old.gid, &old.xattrs) == (new.uid, new.gid, &new.xattrs) || !sys::is_root();
    let is_same_time = is_same_content && old.mtime == new.mtime;
    let is_changed = !is_same_time || old.mode != new.mode || !is_same_owner || is_relinked;
    let marks =
        if is_same_content && !is_relinked { Marks::default() } else { marks_with_link(is) };
    let marks = marks
        .with_if(Flag::SameContent, is_same_content)
        .with_if(Flag::SameMode, old.mode == new.mode)
        .with_if(Flag::SameOwner, is_same_owner)
        .with_if(Flag::SameTime, is_same_time)
        .with_if(Flag::Relinked, is_relinked)
        .with_if(Flag::Edited, !is_directory && (!is_same_content || new.mtime > old.mtime))
        .with_if(
            Flag::Appended,
            content == ContentChange::Appended && !is_always_rewritten(&is.path),
        );
    if is_same_content && !is_directory {
        is.content = Content::Fifo;
    }
    (marks, is_changed)
}

impl Comparison<'_> {
    /// Returns the entry for the layer with its marks, and whether anything has changed.
    fn compare_entries(&self, was: &Entry, mut is: Entry) -> Result<(Entry, Marks, bool)> {
        let content = self.compare_content(was, &is)?;
        let is_relinked = content == ContentChange::None && self.relinked.contains(&is.path);
        let granted = grants::undo(&self.options.grants, was, &mut is.meta);
        let (marks, is_changed) = mark_change(&was.meta, &mut is, content, is_relinked);
        let mut marks = marks.with_if(Flag::GrantedOwner, granted.is_owner);
        marks.granted_mode = granted.mode;
        Ok((is, marks, is_changed))
    }

    fn compare_content(&self, was: &Entry, is: &Entry) -> Result<ContentChange> {
        if was.content == is.content {
            return Ok(ContentChange::None);
        }
        let (Content::File { segments: old, .. }, Content::File { segments: new, .. }) =
            (&was.content, &is.content)
        else {
            return Ok(ContentChange::Other);
        };
        let (old, new) = (Layout::new(old), Layout::new(new));
        let has_grown = new.size() > old.size();
        // Equal files only have different segments if one of them has holes.
        if !has_grown && !old.has_holes() && !new.has_holes() {
            return Ok(ContentChange::Other);
        }
        let path = is.path.to_path();
        let file = self.directory.find_without_links(&path).and_then(|found| found.open_file());
        let file = file.map_err(Error::io("open", &path))?;
        let has_prefix = new.starts_with(&old, |range| {
            self.options.check()?;
            let mut bytes = vec![0; (range.end - range.start) as usize];
            file.read_exact_at(&mut bytes, range.start).map_err(Error::io("read", &path))?;
            Ok(Some(bytes))
        })?;
        Ok(match (has_prefix, has_grown) {
            (true, true) => ContentChange::Appended,
            (true, false) => ContentChange::None,
            (false, _) => ContentChange::Other,
        })
    }

    /// Returns whether an entry is an index of Git that has changed, but stages the same files.
    fn is_refreshed_index(&self, was: &Entry, is: &Entry) -> Result<bool> {
        let Content::File { segments, .. } = &was.content else { return Ok(false) };
        if !git::is_index(&was.path)
            || was.content == is.content
            || Layout::new(segments).size() > MAX_PARSED_BYTES
        {
            return Ok(false);
        }
        let path = was.path.to_path();
        let new = self.directory.read(&path, MAX_PARSED_BYTES).ok();
        let Some(new) = new.and_then(|new| git::staged_files(&new)) else { return Ok(false) };
        let old = StoredFile::new(self.store, self.start, &path).read(segments)?;
        Ok(git::staged_files(&old) == Some(new))
    }
}

/// Returns whether tools always write the whole file, even if it only grows at its end. Two equal
/// commands then have the effect of one.
fn is_always_rewritten(path: &TreePath) -> bool {
    git::is_in_repository(path) || LOCK_FILES.contains(&path.name())
}

/// Returns whether a save omits an entry although it may exist.
fn is_left_out(entry: &Entry, options: &Options, cost: &mut SearchCost) -> bool {
    let is_ignored =
        options.ignore.decide(&entry.path.to_path(), entry.content.is_directory(), cost);
    is_ignored == Some(true) || (matches!(entry.content, Content::Device { .. }) && !sys::is_root())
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
