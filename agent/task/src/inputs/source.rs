//! The files of a workspace in which a task looks for its inputs: a directory, or the manifest of a
//! snapshot. Both give the same listings for the same files.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_blobs::{Choice, OpenDirectory, Scan, ScanEntry, Selector, SnapshotIndex};
use tokio_util::sync::CancellationToken;

use super::apply::TEMPORARY_PREFIX;
use super::indexes::DirectoryIndex;
use super::listing::Entry;
use super::node::{Tree, at};
use super::patterns::{Decision, Selection};
use super::scan::{
    INPUT_LIMITS, MOUNT_POINT_MODE, describe, hash_scan, may_be_mount_point, scan_directory,
};
use super::workspace::Workspace;

/// Decides about an entry, given the decision for its directory.
type Choose<'a> = dyn Fn(&ScanEntry, Decision) -> io::Result<Choice<Decision>> + Sync + 'a;

pub enum Source {
    /// The directory of the workspace.
    Directory(DirectoryIndex),
    /// The entries that the directory would have.
    Snapshot(Scan),
}

impl Source {
    /// Returns the selected entries and their directories, sorted by their paths.
    pub fn select(
        &mut self,
        workspace: &Workspace,
        selection: &Selection<'_>,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Entry>> {
        let choose = |found: &ScanEntry, parent: Decision| -> io::Result<_> {
            selection.check_cost()?;
            let (path, decision) = (&found.path, selection.decide(&found.path, parent));
            let is_needed = selection.includes(path, decision)
                || found.is_directory() && selection.may_include_below(path, decision);
            Ok(if !is_needed || found.name().as_bytes().starts_with(TEMPORARY_PREFIX.as_bytes()) {
                Choice::Skip
            } else if found.is_directory() && !selection.is_covered(path) {
                Choice::Enter(decision)
            } else {
                Choice::Keep
            })
        };
        let mut selected: Vec<Entry> = Vec::new();
        for mut entry in self.list(workspace, &choose, cancel)?.into_iter().rev() {
            let path = entry.path();
            if entry.is_directory() && selection.is_covered(path) {
                // The steps see the permissions of the other volume instead.
                entry.mode = MOUNT_POINT_MODE;
            } else if entry.is_directory()
                && selected.last().is_none_or(|next| next.path().parent() != Some(path))
            {
                let is_incidental = may_be_mount_point(&entry) && !selection.is_required(path);
                if is_incidental || !selection.includes_file(path)? {
                    continue;
                }
            }
            selected.push(entry);
        }
        selected.reverse();
        INPUT_LIMITS.check(selected.iter().map(|entry| entry.size))?;
        Ok(selected)
    }

    /// Returns the wanted entries whose directories are wanted too, sorted by their paths.
    pub fn find_all(
        &mut self,
        workspace: &Workspace,
        is_wanted: impl Fn(&Path) -> bool + Sync,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Entry>> {
        let choose = |found: &ScanEntry, parent: Decision| -> io::Result<_> {
            Ok(if is_wanted(&found.path) { Choice::Enter(parent) } else { Choice::Skip })
        };
        self.list(workspace, &choose, cancel)
    }

    /// Returns the chosen entries with the hashes of their files.
    fn list(
        &mut self,
        workspace: &Workspace,
        choose: &Choose<'_>,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Entry>> {
        match self {
            Source::Directory(DirectoryIndex { index, .. }) => {
                let mut scan = scan_directory(&workspace.open()?.root, &Chooser(choose), cancel)?;
                INPUT_LIMITS.check_scan(&scan)?;
                hash_scan(&mut scan, index, cancel)
            }
            Source::Snapshot(scan) => choose_entries(scan, choose),
        }
    }

    /// Prepares to examine single paths.
    pub fn open(&self, workspace: &Workspace) -> io::Result<Finder<'_>> {
        Ok(match self {
            Source::Directory(known) => Finder::Directory(workspace.open()?.into(), &known.index),
            Source::Snapshot(scan) => Finder::Snapshot(scan),
        })
    }
}

struct Chooser<'a>(&'a Choose<'a>);

impl Selector for Chooser<'_> {
    type State = Decision;

    fn select(
        &self,
        entry: &ScanEntry,
        _parent: &OpenDirectory<'_>,
        decision: &mut Decision,
    ) -> io::Result<Choice<Decision>> {
        self.0(entry, *decision)
    }
}

/// Returns the entries of a snapshot that a scan of its directory would choose.
fn choose_entries(scan: &Scan, choose: &Choose<'_>) -> io::Result<Vec<Entry>> {
    // The decisions for the entered directories that contain the current entry.
    let (mut parents, mut chosen) = (vec![Decision::default()], Vec::new());
    for found in scan.entries.iter().skip(1) {
        let depth = found.path.as_os_str().as_bytes().iter().filter(|byte| **byte == b'/').count();
        let Some(&parent) = parents.get(depth) else { continue };
        parents.truncate(depth + 1);
        match choose(found, parent)? {
            Choice::Skip => continue,
            Choice::Keep => {}
            Choice::Enter(decision) => parents.push(decision),
        }
        chosen.extend(describe(found));
    }
    Ok(chosen)
}

/// Examines single paths of a [`Source`]. It is fastest in the order of the paths.
pub enum Finder<'a> {
    Directory(Box<Tree>, &'a SnapshotIndex),
    Snapshot(&'a Scan),
}

impl Finder<'_> {
    /// Returns the state of an entry. A file is only read if it can be equal to one of `expected`.
    pub fn find(&mut self, path: &Path, expected: &[Option<&Entry>]) -> io::Result<Option<Entry>> {
        match self {
            Finder::Directory(tree, index) => {
                let node = tree.find(path).map_err(at(path))?;
                node.map(|node| node.read_state(path, expected, index).map_err(at(path)))
                    .transpose()
            }
            Finder::Snapshot(scan) => Ok(scan.get(path).and_then(describe)),
        }
    }

    /// Returns whether the parent of a path is a directory.
    pub fn has_parent_of(&mut self, path: &Path) -> io::Result<bool> {
        Ok(match self {
            Finder::Directory(tree, _) => tree.parent_of(path)?.is_some(),
            Finder::Snapshot(scan) => {
                path.parent().and_then(|it| scan.get(it)).is_some_and(ScanEntry::is_directory)
            }
        })
    }

    /// Returns the paths below a directory, except for possible mount points of cached directories.
    pub fn list_below(
        &mut self,
        path: &Path,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<PathBuf>> {
        let is_listed = |entry: &Entry| !may_be_mount_point(entry);
        match self {
            Finder::Directory(tree, _) => {
                let Some(directory) = tree.find(path)? else { return Ok(Vec::new()) };
                let scan = scan_directory(&directory, &|_: &ScanEntry| true, cancel)?;
                let entries = scan.entries.iter().skip(1).filter_map(describe).filter(is_listed);
                let closed = scan.unreadable.iter().map(|closed| path.join(closed));
                Ok(entries.map(|entry| path.join(entry.path())).chain(closed).collect())
            }
            Finder::Snapshot(scan) => {
                let start = scan.entries.partition_point(|found| found.path.as_path() <= path);
                let below = scan.entries[start..].iter().take_while(|it| it.path.starts_with(path));
                let entries = below.filter_map(describe).filter(is_listed);
                Ok(entries.map(|entry| entry.path().to_owned()).collect())
            }
        }
    }
}
