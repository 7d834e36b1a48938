//! Applies the changes of a task to the real workspace, which the user and other tasks can change at
//! the same time.
//!
//! Only paths that the task has changed are touched. Each file is replaced atomically, and a
//! directory is only removed if it is empty. Applying the same changes again has no further effect.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::{AtFlags, Mode, mkdirat, renameat, unlinkat};
use rustix::io::Errno;
use tenon_blobs::{FileState, SnapshotIndex};

use super::contents::{Contents, copy_file};
use super::listing::{Change, Entry, Kind};
use super::node::{Node, SET_ID_BITS, Sharing, Tree, at};
use super::workspace::{Workspace, as_path};

/// The start of the name under which a file is written before it replaces its predecessor.
pub const TEMPORARY_PREFIX: &str = ".tenon-partial-";

/// The mode of a new directory until it gets its attributes. The sticky bit has no effect in a private
/// directory, so it shows a restarted agent that its predecessor was killed in between.
pub(super) const UNFINISHED_MODE: u32 = 0o1700;

/// The number of files for which another thread is worth its start.
const FILES_PER_THREAD: usize = 200;
const MAX_THREADS: usize = 8;

/// Applies changes that are sorted by their paths, and enters the new files in the index of the
/// workspace. Returns the paths that were skipped, because somebody else has changed them. `id` must be
/// unique among the attempts that use the workspace.
pub fn apply_changes(
    workspace: &Workspace,
    changes: &[Change],
    contents: &Contents,
    index: &mut SnapshotIndex,
    id: &str,
) -> io::Result<Vec<PathBuf>> {
    let mut tree = workspace.open()?;
    let lent = workspace.is_lent.then(|| tree.root.sharing_of_lent_directory());
    let sharing = lent.unwrap_or(Sharing::IntendedOwner);
    let temporary = &format!("{TEMPORARY_PREFIX}{id}");
    let progress = Progress::default();
    let mut applier = Applier { workspace, contents, index, sharing, temporary, progress };
    let result = applier.change_entries(&mut tree, changes);
    let Progress { directories, conflicts, written } = applier.progress;
    for (path, entry) in directories.iter().rev() {
        if let Some(node) = tree.root.find(path)?.filter(|it| it.metadata.is_dir()) {
            node.set_access(entry, sharing).map_err(at(path))?;
        }
    }
    for (file, state) in written {
        if let Some(original) = contents.original(&file) {
            index.insert_copy(file.path(), state, original);
        }
    }
    result.map(|()| conflicts)
}

/// Applies changes to one workspace on one thread.
struct Applier<'a> {
    workspace: &'a Workspace,
    contents: &'a Contents,
    index: &'a SnapshotIndex,
    sharing: Sharing,
    temporary: &'a str,
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    /// The states that directories get at the end, because they must be writable until then.
    directories: BTreeMap<PathBuf, Entry>,
    /// The paths that somebody else has changed since the task started, and that were left alone.
    conflicts: Vec<PathBuf>,
    /// The new files that an index can contain.
    written: Vec<(Entry, FileState)>,
}

impl Applier<'_> {
    /// Removes entries as late as possible, so that a moved file is not lost if a write fails.
    fn change_entries(&mut self, tree: &mut Tree, changes: &[Change]) -> io::Result<()> {
        let (early, late) = order_removals(changes);
        for before in early {
            self.remove(tree, before).map_err(at(before.path()))?;
        }
        let (mut files, mut hard_links) = (Vec::new(), Vec::new());
        for change in changes {
            match &change.after {
                Some(after) if after.is_directory() => self.write(tree, change)?,
                Some(_) if change.hard_link.is_empty() => files.push(change),
                Some(_) => hard_links.push(change),
                None => {}
            }
        }
        self.write_files(files)?;
        hard_links.into_iter().try_for_each(|change| self.write(tree, change))?;
        late.into_iter().try_for_each(|before| self.remove(tree, before).map_err(at(before.path())))
    }

    /// Writes files and links in parallel. Only one thread changes each directory.
    fn write_files(&mut self, mut files: Vec<&Change>) -> io::Result<()> {
        files.sort_by_cached_key(|change| change.path().parent().map(Path::as_os_str));
        let groups: Vec<_> =
            files.chunk_by(|a, b| a.path().parent() == b.path().parent()).collect();
        let next = AtomicUsize::new(0);
        let work = || {
            let mut applier = Applier { progress: Progress::default(), ..*self };
            let result = self.workspace.open().and_then(|mut tree| {
                while let Some(group) = groups.get(next.fetch_add(1, Ordering::Relaxed)) {
                    group.iter().try_for_each(|change| applier.write(&mut tree, change))?;
                }
                Ok(())
            });
            // After an error, the other threads must not begin further directories.
            next.store(groups.len(), Ordering::Relaxed);
            (applier.progress, result)
        };
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (files.len() / FILES_PER_THREAD).min(processors).min(MAX_THREADS);
        let outcomes = std::thread::scope(|scope| {
            let start = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
            let others: Vec<_> = (1..threads).filter_map(start).collect();
            let mut outcomes = vec![work()];
            for thread in others {
                outcomes.push(thread.join().unwrap_or_else(|it| std::panic::resume_unwind(it)));
            }
            outcomes
        });
        let mut all = Ok(());
        for (progress, result) in outcomes {
            for (path, entry) in progress.directories {
                self.progress.directories.entry(path).or_insert(entry);
            }
            self.progress.conflicts.extend(progress.conflicts);
            self.progress.written.extend(progress.written);
            all = all.and(result);
        }
        all
    }

    fn remove(&mut self, tree: &mut Tree, before: &Entry) -> io::Result<()> {
        let Some((parent, name)) = tree.parent_of(before.path())? else { return Ok(()) };
        let Some(node) = parent.child(name)? else { return Ok(()) };
        let current = node.read_state(before.path(), &[Some(before)], self.index)?;
        if !current.has_content_of(before) {
            self.progress.conflicts.push(before.path().to_owned());
            return Ok(());
        }
        self.make_writable(parent, before.path())?;
        let flags = if current.is_directory() { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        match unlinkat(parent, name, flags) {
            // The directory is a mount point, or contains one.
            Ok(()) | Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST | Errno::BUSY) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn write(&mut self, tree: &mut Tree, change: &Change) -> io::Result<()> {
        let Some(after) = &change.after else { return Ok(()) };
        let original = self.find_original(tree, &change.hard_link, after);
        let written = self.write_entry(tree, change.before.as_ref(), after, original.as_ref());
        written.map_err(at(after.path()))
    }

    /// Returns the file of which `after` must become another name, if it is still equal to `after`.
    fn find_original(&self, tree: &Tree, hard_link: &[u8], after: &Entry) -> Option<Node> {
        let path = (!hard_link.is_empty()).then(|| as_path(hard_link))?;
        let node = tree.root.find(path).ok()??;
        let state = node.read_state(path, &[Some(after)], self.index).ok()?;
        state.is_equivalent(after).then_some(node)
    }

    fn write_entry(
        &mut self,
        tree: &mut Tree,
        before: Option<&Entry>,
        after: &Entry,
        original: Option<&Node>,
    ) -> io::Result<()> {
        let path = after.path();
        let keeps_content = before.is_some_and(|before| before.has_content_of(after));
        let Some((parent, name)) = tree.parent_of(path)? else {
            self.progress.conflicts.extend((!keeps_content).then(|| path.to_owned()));
            return Ok(());
        };
        let mut wanted = after.clone();
        // A step could otherwise leave a program that gives its rights to all users of the machine.
        let forbidden =
            if self.workspace.has_user_data && after.is_file() { SET_ID_BITS } else { 0 };
        wanted.mode &= !forbidden;
        let original = original.filter(|_| wanted.mode == after.mode);
        let Some(node) = parent.child(name)? else {
            if before.is_some() {
                self.progress.conflicts.extend((!keeps_content).then(|| path.to_owned()));
                return Ok(());
            }
            return self.create(parent, name, &wanted, original);
        };
        let current = node.read_state(path, &[before, Some(after)], self.index)?;
        if let Some(before) = before.filter(|before| before.kind == after.kind) {
            // Attributes that the task has not changed stay as they are now.
            if before.owner() == after.owner() {
                (wanted.uid, wanted.gid) = current.owner();
            }
            if before.mode == after.mode && current.kind == after.kind {
                wanted.mode = current.mode & !forbidden;
            }
        }
        if current.is_directory() && after.is_directory() {
            // A directory that the task could not see keeps its attributes, as with `mkdir -p`.
            let is_unfinished = node.metadata.mode() & 0o1777 == UNFINISHED_MODE;
            if (before.is_some() || is_unfinished) && node.is_own() {
                self.progress.directories.insert(path.to_owned(), wanted);
            }
            return Ok(());
        }
        if current.has_content_of(after) {
            let identity = |it: &Node| (it.metadata.dev(), it.metadata.ino());
            if let Some(original) = original
                && (identity(original) == identity(&node) || self.link(parent, path, original))
            {
                return Ok(());
            }
            return self.update(parent, name, &node, &current, &wanted);
        }
        if keeps_content {
            // The task has only changed attributes, and somebody else the content.
            let can_merge = current.kind == after.kind && node.is_own();
            return if can_merge { node.set_access(&wanted, self.sharing) } else { Ok(()) };
        }
        if current.kind() != Kind::Special && !before.is_some_and(|it| current.has_content_of(it)) {
            self.progress.conflicts.push(path.to_owned());
            return Ok(());
        }
        self.make_writable(parent, path)?;
        if current.is_directory() {
            unlinkat(parent, name, AtFlags::REMOVEDIR)?;
        } else if after.is_directory() {
            remove_file(parent, name)?;
        }
        self.create(parent, name, &wanted, original)
    }

    /// Sets the attributes of a file or link that already has the right content.
    fn update(
        &mut self,
        parent: &Node,
        name: &OsStr,
        node: &Node,
        current: &Entry,
        wanted: &Entry,
    ) -> io::Result<()> {
        let needs_time = current.modified_ns != wanted.modified_ns;
        let needs_access = current.mode != wanted.mode || current.owner() != wanted.owner();
        if !node.is_own() {
            if !needs_time && current.mode == wanted.mode {
                return Ok(());
            }
            self.make_writable(parent, wanted.path())?;
            let copy = |file: &File| copy_file(&node.read()?, file);
            let create = |temporary: &OsStr| parent.create(temporary, wanted, self.sharing, copy);
            return self.replace(parent, name, create).map(drop);
        }
        if needs_access {
            node.set_access(wanted, self.sharing)?;
        }
        if needs_time { parent.set_time_of(name, wanted.modified_ns) } else { Ok(()) }
    }

    /// Creates a directory, or creates or replaces a file or link. A file becomes another name of
    /// `original` if the file system allows this.
    fn create(
        &mut self,
        parent: &Node,
        name: &OsStr,
        wanted: &Entry,
        original: Option<&Node>,
    ) -> io::Result<()> {
        self.make_writable(parent, wanted.path())?;
        if wanted.is_directory() {
            match mkdirat(parent, name, Mode::from_raw_mode(UNFINISHED_MODE)) {
                // Another task has created the directory in the meantime.
                Err(Errno::EXIST) => return Ok(()),
                created => created?,
            }
            // The directory is usable at once, even if the agent is killed before the end.
            let writable = Entry { mode: wanted.mode | 0o700, ..wanted.clone() };
            parent.child(name)?.ok_or(ErrorKind::NotFound)?.set_access(&writable, self.sharing)?;
            if writable.mode != wanted.mode {
                self.progress.directories.insert(wanted.path().to_owned(), wanted.clone());
            }
            return Ok(());
        }
        if original.is_some_and(|original| self.link(parent, wanted.path(), original)) {
            return Ok(());
        }
        let fill = |file: &File| self.contents.write(wanted, file);
        let create = |temporary: &OsStr| parent.create(temporary, wanted, self.sharing, fill);
        let created = self.replace(parent, name, create)?;
        let state = wanted.is_file().then(|| created.state_for_index(wanted)).flatten();
        self.progress.written.extend(state.map(|state| (wanted.clone(), state)));
        Ok(())
    }

    /// Makes `path` another name of a file. Returns false if this is impossible.
    fn link(&mut self, parent: &Node, path: &Path, original: &Node) -> bool {
        let name = path.file_name().unwrap_or_default();
        self.make_writable(parent, path).is_ok()
            && self.replace(parent, name, |temporary| parent.link(original, temporary)).is_ok()
    }

    /// Replaces an entry atomically with the one that `create` makes under a temporary name.
    fn replace<T>(
        &self,
        parent: &Node,
        name: &OsStr,
        create: impl Fn(&OsStr) -> io::Result<T>,
    ) -> io::Result<T> {
        let temporary = OsStr::new(self.temporary);
        let created = match create(temporary) {
            // The agent was killed while it wrote this entry.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                remove_file(parent, temporary).and_then(|()| create(temporary))
            }
            created => created,
        };
        let created = created.and_then(|created| {
            renameat(parent, temporary, parent, name)?;
            Ok(created)
        });
        if created.is_err() {
            // The first error is more important than that of the removal.
            let _ = remove_file(parent, temporary);
        }
        created
    }

    /// Allows the agent to change the entries of the directory that contains `child`, until the end.
    fn make_writable(&mut self, parent: &Node, child: &Path) -> io::Result<()> {
        if parent.metadata.mode() & 0o700 == 0o700 || parent.is_writable() {
            return Ok(());
        }
        let path = child.parent().unwrap_or(Path::new(""));
        let state = parent.describe(path)?;
        self.progress.directories.entry(path.to_owned()).or_insert(state);
        parent.set_mode(parent.metadata.mode() | 0o700)
    }
}

fn remove_file(parent: &Node, name: &OsStr) -> io::Result<()> {
    match unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the entries that must be removed before the others are written, and those that can wait.
fn order_removals(changes: &[Change]) -> (Vec<&Entry>, Vec<&Entry>) {
    let removed = changes.iter().rev().filter(|change| change.after.is_none());
    let removed: Vec<&Entry> = removed.filter_map(|change| change.before.as_ref()).collect();
    if removed.is_empty() {
        return Default::default();
    }
    // A file system can ignore the case of names.
    let folded = |path: &Path| path.to_string_lossy().to_lowercase();
    let is_replacement = |change: &&Change| {
        change.after.as_ref().is_some_and(|it| !(it.is_directory() && change.before.is_some()))
    };
    let replaced: HashSet<_> =
        changes.iter().filter(is_replacement).map(|change| folded(change.path())).collect();
    removed
        .into_iter()
        .partition(|it| it.path().ancestors().any(|it| replaced.contains(&folded(it))))
}

/// Returns the directories of other users that prevent the agent from applying changes. If it cannot
/// enter one of them, there can be more below it.
pub fn find_foreign_directories(
    workspace: &Workspace,
    changes: &[Change],
) -> io::Result<Vec<Entry>> {
    let is_directory = |state: &Option<Entry>| state.as_ref().is_some_and(Entry::is_directory);
    let changed = changes.iter().filter(|it| is_directory(&it.before) && is_directory(&it.after));
    let changed: BTreeSet<&Path> = changed.map(Change::path).collect();
    let mut parents: BTreeSet<&Path> = changes.iter().filter_map(|it| it.path().parent()).collect();
    parents.extend(&changed);
    let (tree, mut foreign) = (workspace.open()?, Vec::new());
    for path in parents {
        let node = match tree.root.find(path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
            found => found?,
        };
        if let Some(node) = node.filter(|node| node.metadata.is_dir() && !node.is_own())
            && (changed.contains(path) || !node.is_writable())
        {
            foreign.push(node.describe(path)?);
        }
    }
    Ok(foreign)
}
