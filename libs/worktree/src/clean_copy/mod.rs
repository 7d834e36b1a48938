//! Selects the files of a working tree, so that their copy equals a fresh clone with the uncommitted
//! changes.
//!
//! Only Git's own small files are read. If it is uncertain which files Git tracks or ignores, the
//! selection fails.

mod history;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_confined::{
    ConfinedDir, SelectedContent, SelectedEntry, Selection, Visit, Visitor, WalkEntry,
};

use crate::entry_list::{EntryList, unless_missing};
use crate::{CopyLimits, IgnoreRules, Scope};

/// The file that lists the tracked files of a copy without `.git`, with a null byte after each path.
const TRACKED_LIST: &str = ".tenon-tracked";
/// The maximum length of this file, in bytes.
const MAX_LIST_BYTES: u64 = 256 << 20;
/// The directory through which the tasks of imported pipelines exchange files.
const EXCHANGE_DIRECTORY: &str = ".tenon-artifacts";
/// Only so many bytes of a `.gitattributes` are searched for the filter of Git LFS.
const MAX_ATTRIBUTES_BYTES: u64 = 1 << 20;

const SPARSE_WARNING: &str = "it is a sparse checkout, so a clone has more files";
const SUBMODULE_WARNING: &str =
    "a submodule is empty; `git submodule update --init --recursive` fetches it";
const LFS_WARNING: &str = "some files are only Git LFS pointers; `git lfs pull` fetches them";
const EXCLUDES_WARNING: &str = "the copy can contain files that core.excludesFile ignores; move \
                                these patterns to .git/info/exclude";

/// The files that Git tracks or does not ignore, and their repositories.
#[derive(Debug, Default)]
pub struct CleanFiles {
    pub selection: Selection,
    /// The known differences from a fresh clone, as messages for the user.
    pub warnings: BTreeSet<&'static str>,
}

impl CleanFiles {
    /// Selects the files of `source`, which is an absolute path without links. `is_excluded` leaves out
    /// further entries, by their relative path and whether they are directories.
    pub fn select(
        source: &Path,
        scope: &Scope,
        limits: CopyLimits,
        is_excluded: &mut dyn FnMut(&Path, bool) -> bool,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<CleanFiles> {
        let root = ConfinedDir::open_without_links(source)?;
        let listed = unless_missing(root.read(TRACKED_LIST, MAX_LIST_BYTES))?;
        let tracked = listed.iter().flat_map(|list| list.split(|byte| *byte == 0));
        let tracked = tracked.take(limits.entries).map(<[u8]>::to_vec).collect();
        let mut rules = IgnoreRules::new(scope.clone());
        let has_repository = rules.add_top_directory_with_files(source, tracked);
        let list = EntryList::new(source, limits, is_cancelled);
        let warnings = BTreeSet::new();
        let mut walk =
            CleanWalk { source, scope, is_excluded, list, rules, has_repository, warnings };
        root.walk(walk.list.walk_limits(), &mut walk)?;
        walk.rules.check_complete()?;
        let is_local = walk.is_local();
        let mut warnings = walk.warnings;
        let selection = Selection { root: source.to_owned(), entries: walk.list.entries };
        warnings.extend(walk.rules.has_unread_excludes().then_some(EXCLUDES_WARNING));
        warnings.extend((is_local && has_lfs_pointers(&selection)).then_some(LFS_WARNING));
        selection.wait_for_later_time();
        Ok(CleanFiles { selection, warnings })
    }
}

/// Ensures that a clean copy of a selection's copy has the same files. Without `.git`, it would
/// otherwise lack the tracked files that match a pattern in `.gitignore`.
pub fn mark_as_tracked(entries: &mut Vec<SelectedEntry>) {
    let find = |name: &str| entries.binary_search_by(|entry| (*entry.path).cmp(Path::new(name)));
    let (Err(_), Err(position)) = (find(".git"), find(TRACKED_LIST)) else { return };
    let files = entries.iter().filter(|entry| entry.content != SelectedContent::Directory);
    let paths = files.flat_map(|entry| entry.path.as_os_str().as_bytes().iter().chain(&[0]));
    let content = SelectedContent::Generated(paths.copied().collect());
    let list = SelectedEntry {
        path: TRACKED_LIST.into(),
        mode: 0o644,
        modified_ns: 0,
        owner: None,
        content,
    };
    entries.insert(position, list);
}

/// Returns the sorted entries of a repository that depends on no other directory, and has neither
/// hooks nor credentials. `git_path` is the path of the original `.git` relative to `root`, the root of
/// the selection.
pub fn select_repository(
    root: &Path,
    git_path: &Path,
    scope: &Scope,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<CleanFiles> {
    let mut list = EntryList::new(root, CopyLimits::default(), is_cancelled);
    let is_sparse = history::select_history(&find_tree(root, git_path), scope, git_path, &mut list)
        .map_err(|error| add_path(git_path, &error))?;
    Ok(CleanFiles {
        selection: Selection { root: root.to_owned(), entries: list.entries },
        warnings: is_sparse.then_some(SPARSE_WARNING).into_iter().collect(),
    })
}

struct CleanWalk<'a> {
    source: &'a Path,
    scope: &'a Scope,
    is_excluded: &'a mut dyn FnMut(&Path, bool) -> bool,
    list: EntryList<'a>,
    rules: IgnoreRules,
    /// Whether the top directory belongs to a repository.
    has_repository: bool,
    warnings: BTreeSet<&'static str>,
}

impl Visitor for CleanWalk<'_> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        self.select_entry(entry).map_err(|error| add_path(entry.path, &error))
    }

    /// The only empty directories of a clone are submodules that are not checked out.
    fn leave(&mut self, directory: &WalkEntry<'_>) -> io::Result<()> {
        if self.list.entries.last().is_none_or(|last| last.path != directory.path) {
            return Ok(());
        }
        if !self.rules.is_in_index(&self.source.join(directory.path)) {
            self.list.entries.pop();
        } else if self.is_local() {
            self.warnings.insert(SUBMODULE_WARNING);
        }
        Ok(())
    }
}

impl CleanWalk<'_> {
    fn select_entry(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        let is_git = entry.name == ".git";
        if (self.is_excluded)(entry.path, is_git || entry.metadata.is_dir()) {
            return Ok(Visit::Skip);
        }
        if is_git {
            let tree = find_tree(self.source, entry.path);
            let is_sparse = history::select_history(&tree, self.scope, entry.path, &mut self.list)?;
            self.warnings.extend(is_sparse.then_some(SPARSE_WARNING));
            return Ok(Visit::Skip);
        }
        if self.is_ignored(entry) {
            return Ok(Visit::Skip);
        }
        let path = entry.path.to_owned();
        if entry.metadata.is_dir() {
            self.list.push(SelectedEntry::directory(path))?;
        } else if entry.metadata.is_file() {
            self.list.push(SelectedEntry::file(path, None, entry.metadata))?;
        } else if entry.metadata.is_symlink()
            && let Some(target) = unless_missing(entry.read_link())?
        {
            self.list.push(SelectedEntry::link(path, target, entry.metadata))?;
        }
        Ok(Visit::Enter)
    }

    /// In a checkout on a cluster, submodules and LFS files are only missing on request.
    fn is_local(&self) -> bool {
        matches!(self.scope, Scope::Machine)
    }

    fn is_ignored(&mut self, entry: &WalkEntry<'_>) -> bool {
        let source = self.source.join(entry.path);
        entry.depth == 0 && (entry.name == TRACKED_LIST || entry.name == EXCHANGE_DIRECTORY)
            || self.rules.is_ignored(&source, entry.metadata.is_dir())
            || !self.has_repository && is_tool_output(entry) && !self.rules.is_tracked(&source)
    }
}

/// Returns the absolute path of the working tree that contains the entry `.git` at a relative path.
fn find_tree(root: &Path, git_path: &Path) -> PathBuf {
    root.iter().chain(git_path.parent().into_iter().flatten()).collect()
}

fn add_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path:?}: {error}"))
}

/// Returns whether a project uses Git LFS, and has a pointer in place of a file.
fn has_lfs_pointers(selection: &Selection) -> bool {
    let mut reader = selection.reader();
    let mut read = |entry: &SelectedEntry| {
        let mut text = Vec::new();
        if let SelectedContent::File(file) = &entry.content
            && let Ok(Some(file)) = reader.open(&entry.path, file)
        {
            // An unreadable file makes the copy fail.
            let _ = file.take(MAX_ATTRIBUTES_BYTES).read_to_end(&mut text);
        }
        text
    };
    let entries = || selection.entries.iter();
    entries()
        .filter(|entry| entry.path.as_os_str().as_bytes().ends_with(b".gitattributes"))
        .any(|entry| String::from_utf8_lossy(&read(entry)).contains("filter=lfs"))
        && entries()
            .filter(|entry| (120..150).contains(&entry.bytes()))
            .any(|entry| read(entry).starts_with(b"version https://git-lfs."))
}

/// Returns whether a package manager or a compiler has certainly created a directory.
fn is_tool_output(entry: &WalkEntry<'_>) -> bool {
    let contains = |marker: &str| entry.parent.metadata(Path::new(entry.name).join(marker)).is_ok();
    entry.metadata.is_dir()
        && (entry.name == "node_modules" || contains("CACHEDIR.TAG") || contains("pyvenv.cfg"))
}
