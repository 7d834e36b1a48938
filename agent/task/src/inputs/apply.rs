//! Applies the changes of a task to the real workspace, which the user and other tasks can change at
//! the same time.
//!
//! Only paths that the task has changed are touched. Each file is replaced atomically, and a
//! directory is only removed if it is empty. Applying the same changes again has no further effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, mkdirat, renameat, unlinkat};
use rustix::io::Errno;

use super::listing::{Change, Entry, Kind};
use super::node::{Node, SET_ID_BITS, Sharing, Tree, at};
use super::workspace::Workspace;

/// The start of the name under which a file is written before it replaces its predecessor.
pub const TEMPORARY_PREFIX: &str = ".tenon-partial-";

/// Applies the changes of one task to one workspace.
pub struct Applier<'a> {
    workspace: &'a Workspace,
    /// Opens the content of a new or changed file.
    open: &'a mut dyn FnMut(&Entry) -> io::Result<File>,
    sharing: Sharing,
    temporary: String,
    /// The states that directories get at the end, because they must be writable until then.
    directories: BTreeMap<PathBuf, Entry>,
    /// The paths that somebody else has changed since the task started, and that were left alone.
    conflicts: Vec<PathBuf>,
}

impl<'a> Applier<'a> {
    /// `id` must be unique among the attempts that use the workspace.
    pub fn new(
        workspace: &'a Workspace,
        open: &'a mut dyn FnMut(&Entry) -> io::Result<File>,
        id: &str,
    ) -> Applier<'a> {
        Applier {
            workspace,
            open,
            sharing: Sharing::IntendedOwner,
            temporary: format!("{TEMPORARY_PREFIX}{id}"),
            directories: BTreeMap::new(),
            conflicts: Vec::new(),
        }
    }

    /// Applies changes that are sorted by their paths. Returns the paths that were skipped, because
    /// somebody else has changed them.
    pub fn apply(mut self, changes: &[Change]) -> io::Result<Vec<PathBuf>> {
        let mut tree = self.workspace.open()?;
        if self.workspace.is_lent {
            self.sharing = tree.root.sharing_of_lent_directory();
        }
        let result = self.change_entries(&mut tree, changes);
        for (path, entry) in self.directories.iter().rev() {
            if let Some(node) = tree.root.find(path)?.filter(|it| it.metadata.is_dir()) {
                node.set_access(entry, self.sharing).map_err(at(path))?;
            }
        }
        result.map(|()| self.conflicts)
    }

    /// Removes entries as late as possible, so that a moved file is not lost if a write fails.
    fn change_entries(&mut self, tree: &mut Tree, changes: &[Change]) -> io::Result<()> {
        let written = || changes.iter().filter_map(|it| Some((it, it.after.as_ref()?)));
        // A file system can ignore the case of names.
        let folded = |path: &Path| path.to_string_lossy().to_lowercase();
        let is_replacement = |(change, after): &(&Change, &Entry)| {
            !(after.is_directory() && change.before.is_some())
        };
        let replaced: BTreeSet<_> =
            written().filter(is_replacement).map(|(_, after)| folded(after.path())).collect();
        let removed = changes.iter().rev().filter(|change| change.after.is_none());
        let (early, late): (Vec<&Entry>, Vec<_>) = removed
            .filter_map(|change| change.before.as_ref())
            .partition(|it| it.path().ancestors().any(|path| replaced.contains(&folded(path))));
        for before in early {
            self.remove(tree, before).map_err(at(before.path()))?;
        }
        for (change, after) in written() {
            self.write(tree, change.before.as_ref(), after).map_err(at(after.path()))?;
        }
        late.into_iter().try_for_each(|before| self.remove(tree, before).map_err(at(before.path())))
    }

    fn remove(&mut self, tree: &mut Tree, before: &Entry) -> io::Result<()> {
        let Some((parent, name)) = tree.parent_of(before.path())? else { return Ok(()) };
        let Some(node) = parent.child(name)? else { return Ok(()) };
        let current = read_state(&node, before.path(), &[Some(before)])?;
        if !current.has_content_of(before) {
            self.conflicts.push(before.path().to_owned());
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

    fn write(&mut self, tree: &mut Tree, before: Option<&Entry>, after: &Entry) -> io::Result<()> {
        let path = after.path();
        let keeps_content = before.is_some_and(|before| before.has_content_of(after));
        let Some((parent, name)) = tree.parent_of(path)? else {
            self.conflicts.extend((!keeps_content).then(|| path.to_owned()));
            return Ok(());
        };
        let mut wanted = after.clone();
        // A step could otherwise leave a program that gives its rights to all users of the machine.
        let forbidden =
            if self.workspace.has_user_data && after.is_file() { SET_ID_BITS } else { 0 };
        wanted.mode &= !forbidden;
        let Some(node) = parent.child(name)? else {
            if before.is_some() {
                self.conflicts.extend((!keeps_content).then(|| path.to_owned()));
                return Ok(());
            }
            return self.create(parent, name, &wanted);
        };
        let current = read_state(&node, path, &[before, Some(after)])?;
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
            if before.is_some() && node.is_own() {
                self.directories.insert(path.to_owned(), wanted);
            }
            return Ok(());
        }
        if current.has_content_of(after) {
            return self.update(parent, name, &node, &current, &wanted);
        }
        if keeps_content {
            // The task has only changed attributes, and somebody else the content.
            let can_merge = current.kind == after.kind && node.is_own();
            return if can_merge { node.set_access(&wanted, self.sharing) } else { Ok(()) };
        }
        if current.kind() != Kind::Special && !before.is_some_and(|it| current.has_content_of(it)) {
            self.conflicts.push(path.to_owned());
            return Ok(());
        }
        self.make_writable(parent, path)?;
        if current.is_directory() {
            unlinkat(parent, name, AtFlags::REMOVEDIR)?;
        } else if after.is_directory() {
            remove_file(parent, name)?;
        }
        self.create(parent, name, &wanted)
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
            return self.create(parent, name, wanted);
        }
        if needs_access {
            node.set_access(wanted, self.sharing)?;
        }
        if needs_time { parent.set_time_of(name, wanted.modified_ns) } else { Ok(()) }
    }

    /// Creates a directory, or creates or replaces a file or link.
    fn create(&mut self, parent: &Node, name: &OsStr, wanted: &Entry) -> io::Result<()> {
        self.make_writable(parent, wanted.path())?;
        if wanted.is_directory() {
            match mkdirat(parent, name, Mode::RWXU) {
                // Another task has created the directory in the meantime.
                Err(Errno::EXIST) => return Ok(()),
                created => created?,
            }
            // The directory is usable at once, even if the agent is killed before the end.
            let writable = Entry { mode: wanted.mode | 0o700, ..wanted.clone() };
            parent.child(name)?.ok_or(ErrorKind::NotFound)?.set_access(&writable, self.sharing)?;
            if writable.mode != wanted.mode {
                self.directories.insert(wanted.path().to_owned(), wanted.clone());
            }
            return Ok(());
        }
        let temporary = OsStr::new(&self.temporary);
        remove_file(parent, temporary)?;
        let created = parent
            .create(temporary, wanted, self.sharing, || (self.open)(wanted))
            .and_then(|()| Ok(renameat(parent, temporary, parent, name)?));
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
        self.directories.entry(path.to_owned()).or_insert(state);
        parent.set_mode(parent.metadata.mode() | 0o700)
    }
}

fn remove_file(parent: &Node, name: &OsStr) -> io::Result<()> {
    match unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the state of an entry. A file is only read if it can be equal to one of `expected`.
pub fn read_state(node: &Node, path: &Path, expected: &[Option<&Entry>]) -> io::Result<Entry> {
    let mut state = node.describe(path)?;
    let may_be_equal = |other: &&Entry| other.is_file() && other.size == state.size;
    if state.is_file() && expected.iter().flatten().any(may_be_equal) {
        state.content = match node.hash() {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            hash => hash?,
        };
    }
    Ok(state)
}

/// Returns the new and changed files whose content the workspace does not have yet.
pub fn find_missing_files<'a>(
    workspace: &Workspace,
    changes: &'a [Change],
) -> io::Result<Vec<&'a Entry>> {
    let mut tree = workspace.open()?;
    let files = changes.iter().filter_map(Change::file).filter(|file| {
        let node = tree.find(file.path()).ok().flatten();
        let state = node.and_then(|node| read_state(&node, file.path(), &[Some(*file)]).ok());
        !state.is_some_and(|state| state.has_content_of(file))
    });
    Ok(files.collect())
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
