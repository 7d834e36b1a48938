//! Copies a working tree, so that the result equals a fresh clone with the uncommitted changes.
//!
//! The copy never shares a file with the original. If it is uncertain which files Git tracks or
//! ignores, the copy fails.

mod history;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use tenon_confined::{ConfinedDir, Visit, Visitor, WalkEntry};

use crate::copier::unless_missing;
use crate::{Copier, GitDirectories, IgnoreRules, Scope};

/// The file that lists the tracked files of a copy without `.git`, with a null byte after each path.
const TRACKED_LIST: &str = ".tenon-tracked";
/// The maximum total length of the copied paths, in bytes.
const MAX_PATH_BYTES: usize = 256 << 20;
/// The directory through which the tasks of imported pipelines exchange files.
const EXCHANGE_DIRECTORY: &str = ".tenon-artifacts";

const SPARSE_WARNING: &str = "it is a sparse checkout, so a clone has more files";
const SUBMODULE_WARNING: &str =
    "a submodule is empty; `git submodule update --init --recursive` fetches it";
const LFS_WARNING: &str = "some files are only Git LFS pointers; `git lfs pull` fetches them";
const EXCLUDES_WARNING: &str = "the copy can contain files that core.excludesFile ignores; move \
                                these patterns to .git/info/exclude";

/// A request to copy the files that Git tracks or does not ignore, and their repositories.
pub struct CleanCopy<'a> {
    /// The absolute path of the original, without links.
    pub source: &'a Path,
    /// The absolute path of the new directory, without links. No step may have access to it yet.
    pub target: &'a Path,
    pub scope: Scope,
    /// Selects further entries to leave out, by their relative path and whether they are directories.
    pub is_excluded: &'a mut dyn FnMut(&Path, bool) -> bool,
}

/// The result of a [`CleanCopy`].
#[derive(Debug, Default)]
pub struct CopiedFiles {
    /// The known differences from a fresh clone, as messages for the user.
    pub warnings: BTreeSet<&'static str>,
    /// The relative paths, in the format of [`TRACKED_LIST`].
    paths: Vec<u8>,
}

impl CopiedFiles {
    /// Ensures that a clean copy of the copy in `target` has the same files. Without `.git`, it would
    /// otherwise lack the tracked files that match a pattern in `.gitignore`.
    pub fn mark_as_tracked(&self, target: &Path) -> io::Result<()> {
        let target = ConfinedDir::open(target)?;
        if target.metadata(".git").is_ok() {
            return Ok(());
        }
        target.write(TRACKED_LIST, &self.paths, 0o644)
    }
}

impl CleanCopy<'_> {
    pub fn create(self, copier: Copier<'_>) -> io::Result<CopiedFiles> {
        self.copy(copier, true)
    }

    /// Only cleans the repositories. `is_excluded` alone selects the other files and directories.
    pub fn create_with_selected_files(self, copier: Copier<'_>) -> io::Result<()> {
        self.copy(copier, false).map(drop)
    }

    fn copy(self, mut copier: Copier<'_>, is_like_clone: bool) -> io::Result<CopiedFiles> {
        let root = ConfinedDir::open_without_links(self.source)?;
        let listed = unless_missing(root.read(TRACKED_LIST, MAX_PATH_BYTES as u64))?;
        let limits = copier.walk_limits();
        let tracked = listed.iter().flat_map(|list| list.split(|byte| *byte == 0));
        let tracked = tracked.take(limits.entries).map(<[u8]>::to_vec).collect();
        let mut rules = IgnoreRules::new(self.scope.clone());
        let has_repository = rules.add_top_directory_with_files(self.source, tracked);
        copier.create_directory(self.target)?;
        let copied = CopiedFiles::default();
        let mut walk =
            CopyWalk { request: self, copier, rules, has_repository, is_like_clone, copied };
        root.walk(limits, &mut walk)?;
        walk.rules.check_complete()?;
        walk.copied.warnings.extend(walk.rules.has_unread_excludes().then_some(EXCLUDES_WARNING));
        Ok(walk.copied)
    }
}

struct CopyWalk<'a, 'b> {
    request: CleanCopy<'a>,
    copier: Copier<'b>,
    rules: IgnoreRules,
    /// Whether the top directory belongs to a repository.
    has_repository: bool,
    /// Whether the copy omits ignored files and empty directories.
    is_like_clone: bool,
    copied: CopiedFiles,
}

impl Visitor for CopyWalk<'_, '_> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        self.copy_entry(entry)
            .map_err(|error| io::Error::new(error.kind(), format!("{:?}: {error}", entry.path)))
    }

    /// The only empty directories of a clone are submodules that are not checked out.
    fn leave(&mut self, directory: &WalkEntry<'_>) -> io::Result<()> {
        if !self.is_like_clone {
            return Ok(());
        }
        if self.rules.is_in_index(&self.request.source.join(directory.path)) {
            if self.is_local()
                && self.request.target.join(directory.path).read_dir()?.next().is_none()
            {
                self.copied.warnings.insert(SUBMODULE_WARNING);
            }
            return Ok(());
        }
        match fs::remove_dir(self.request.target.join(directory.path)) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            removed => removed,
        }
    }
}

impl CopyWalk<'_, '_> {
    fn copy_entry(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        let source = self.request.source.join(entry.path);
        let target = self.request.target.join(entry.path);
        let is_git = entry.name == ".git";
        if (self.request.is_excluded)(entry.path, is_git || entry.metadata.is_dir()) {
            return Ok(Visit::Skip);
        }
        if is_git {
            self.copy_repository(source.parent().unwrap_or(&source), &target)?;
            return Ok(Visit::Skip);
        }
        if self.is_like_clone && self.is_ignored(entry, &source) {
            return Ok(Visit::Skip);
        }
        if entry.metadata.is_dir() {
            self.copier.create_directory(&target)?;
        } else if let Some(found) = unless_missing(entry.open())? {
            if found.metadata.is_symlink() {
                self.copier.copy_link(entry, &target)?;
            } else if found.metadata.is_file() {
                self.copier.copy_file(&found, &target)?;
                if self.is_local() && is_lfs_pointer(&target, found.metadata.len()) {
                    self.copied.warnings.insert(LFS_WARNING);
                }
            }
            self.copied.paths.extend(entry.path.as_os_str().as_bytes().iter().chain(&[0]));
        }
        if self.copied.paths.len() > MAX_PATH_BYTES {
            let limit = MAX_PATH_BYTES >> 20;
            return Err(io::Error::other(format!("the paths exceed the limit of {limit} MiB")));
        }
        Ok(Visit::Enter)
    }

    /// In a checkout on a cluster, submodules and LFS files are only missing on request.
    fn is_local(&self) -> bool {
        matches!(self.request.scope, Scope::Machine)
    }

    fn is_ignored(&mut self, entry: &WalkEntry<'_>, source: &Path) -> bool {
        source == self.request.target
            || [TRACKED_LIST, EXCHANGE_DIRECTORY].map(Path::new).contains(&entry.path)
            || self.rules.is_ignored(source, entry.metadata.is_dir())
            || !self.has_repository && is_tool_output(entry) && !self.rules.is_tracked(source)
    }

    /// Copies the repository of the working tree that begins at `root`.
    fn copy_repository(&mut self, root: &Path, git_dir: &Path) -> io::Result<()> {
        let scope = &self.request.scope;
        let found = GitDirectories::find(root, scope).filter(|found| found.root == root);
        let original = found.ok_or_else(|| {
            io::Error::other(
                "it does not lead to a repository that this task can use; run in a normal clone, \
                 or remove this entry",
            )
        })?;
        // Git does not regard a directory without this file as a repository.
        if unless_missing(original.own.join("HEAD").symlink_metadata())?.is_some() {
            let is_sparse = history::copy_history(&original, scope, git_dir, &mut self.copier)?;
            self.copied.warnings.extend(is_sparse.then_some(SPARSE_WARNING));
        }
        Ok(())
    }
}

fn is_lfs_pointer(copy: &Path, bytes: u64) -> bool {
    (120..150).contains(&bytes)
        && fs::read(copy).is_ok_and(|text| text.starts_with(b"version https://git-lfs."))
}

/// Returns whether a package manager or a compiler has certainly created a directory.
fn is_tool_output(entry: &WalkEntry<'_>) -> bool {
    let contains = |marker: &str| entry.parent.metadata(Path::new(entry.name).join(marker)).is_ok();
    entry.metadata.is_dir()
        && (entry.name == "node_modules" || contains("CACHEDIR.TAG") || contains("pyvenv.cfg"))
}
