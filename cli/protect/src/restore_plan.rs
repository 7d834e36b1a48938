//! Decides which files `tenon runs restore` changes in a directory. Compares the states before the
//! run, after the run, and now.
//!
//! If an entry has not changed since the run, it gets its former state back. If someone has edited,
//! removed or replaced it since then, it stays as it is, and its former version is stored next to
//! it under another name. This module does not access the disk.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use tenon_blobs::{Fingerprint, Inventory};

use crate::entry_states::EntryStates;
use crate::repositories::{Repositories, is_index};

/// The maximum length of a file name in Linux, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// The suffixes of SQLite's auxiliary files. They must be removed when an older database is
/// restored, because SQLite could otherwise fail to read it.
const SQLITE_SUFFIXES: [&[u8]; 3] = [b"-wal", b"-journal", b"-shm"];

/// The states of a directory that are compared to decide what a restore changes.
pub struct PlanInput<'a> {
    /// The files and directories of the snapshot that is restored.
    pub wanted: &'a Inventory,
    /// The final state of each path that the run changed. For an undo, this describes the changes
    /// of the restore being undone instead.
    pub end: &'a EntryStates,
    /// The current state of all files and directories that matter for the restore.
    pub current: &'a Inventory,
    /// The version control repositories in the directory. Each one is only restored as a whole.
    pub repositories: &'a Repositories,
    /// Whether files that did not exist before the run are removed.
    pub removes_added: bool,
    /// The file name suffix for old versions that are written next to files that are not
    /// overwritten.
    pub suffix: &'a str,
}

/// The changes that a restore makes in a directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The files and directories that are reverted to their state in the snapshot.
    pub restored: BTreeSet<PathBuf>,
    /// The files and directories that the restore removes.
    pub removed: BTreeSet<PathBuf>,
    /// The files and directories that the restore does not replace, because someone has changed
    /// them since the run.
    pub kept: Vec<KeptEntry>,
}

/// A file or directory that the restore does not replace, because someone has changed it since the
/// run.
#[derive(Debug, PartialEq, Eq)]
pub struct KeptEntry {
    /// The path of the file or directory that is not replaced.
    pub path: PathBuf,
    /// The path to which the pre-run version is written instead. `None` if the file did not exist
    /// before the run.
    pub former: Option<PathBuf>,
    /// Whether an earlier restore already wrote the old version to `former`.
    pub is_there: bool,
}

impl Plan {
    /// Returns whether the restore has nothing to do.
    pub fn is_empty(&self) -> bool {
        let is_done = |kept: &KeptEntry| kept.former.is_none() || kept.is_there;
        self.restored.is_empty() && self.removed.is_empty() && self.kept.iter().all(is_done)
    }
}

/// Decides which files a restore of a directory changes, removes and keeps.
pub fn create_plan(situation: &PlanInput<'_>) -> Plan {
    let mut planner = Planner { it: situation, plan: Plan::default(), kept: BTreeSet::new() };
    for repository in situation.repositories.iter() {
        planner.repository(repository);
    }
    for (path, end) in &situation.end.0 {
        let is_kept = path.ancestors().any(|above| planner.kept.contains(above));
        if !is_kept && situation.repositories.containing(path).is_none() {
            planner.entry(path, *end);
        }
    }
    planner.add_database_files();
    planner.add_missing_parents();
    planner.keep_used_directories();
    planner.plan
}

struct Planner<'a> {
    it: &'a PlanInput<'a>,
    plan: Plan,
    /// The paths of all files and directories that must not be replaced, because someone has
    /// changed them.
    kept: BTreeSet<PathBuf>,
}

impl Planner<'_> {
    fn repository(&mut self, top: &Path) {
        let PlanInput { wanted, end, current, repositories, .. } = *self.it;
        if !repositories.is_changed(top, end) {
            return self.index(top);
        }
        let all: BTreeSet<&Path> = wanted
            .subtree(top)
            .chain(current.subtree(top))
            .map(|(path, _)| path)
            .chain(end.0.keys().map(PathBuf::as_path).filter(|path| path.starts_with(top)))
            .collect();
        let is_directory = |state: Option<Fingerprint>| state.is_none_or(Fingerprint::is_directory);
        // Git creates directories and writes its index even if the user changes nothing.
        let counts = |path: &Path, other: Option<Fingerprint>| {
            !(is_index(path) || is_directory(current.get(path)) && is_directory(other))
        };
        let differs = |path: &&&Path, other: Option<Fingerprint>| {
            current.get(path) != other && counts(path, other)
        };
        if !all.iter().any(|path| differs(&path, wanted.get(path))) {
            return;
        }
        if let Some(file) = self.file_above(top) {
            return self.keep(&file);
        }
        if all.iter().any(|path| differs(&path, end.state(path, wanted))) {
            return self.keep(top);
        }
        for path in all {
            match (wanted.get(path), current.get(path)) {
                (wanted, current) if wanted == current => {}
                (Some(_), _) => self.restore(path),
                (None, _) => {
                    self.plan.removed.insert(path.to_owned());
                }
            }
        }
    }

    /// Restores the index file of a Git repository if the run has changed nothing else in the
    /// repository.
    fn index(&mut self, top: &Path) {
        let PlanInput { wanted, end, current, .. } = *self.it;
        for (path, state) in end.0.iter().filter(|(path, _)| path.starts_with(top)) {
            let is_same = wanted.get(path) == *state || wanted.get(path).is_none();
            if !is_same && current.get(path) == *state && self.file_above(path).is_none() {
                self.restore(path);
            }
        }
    }

    fn entry(&mut self, path: &Path, end: Option<Fingerprint>) {
        let current = self.it.current.get(path);
        let Some(wanted) = self.it.wanted.get(path) else {
            return self.added(path, end);
        };
        if current == Some(wanted) {
            return;
        }
        if let Some(file) = self.file_above(path) {
            return self.keep(&file);
        }
        let is_directory =
            |state: Option<Fingerprint>| state.is_some_and(Fingerprint::is_directory);
        if wanted.is_directory() {
            match current {
                // The run has only changed the permissions of this directory, and someone has
                // removed it since.
                None if is_directory(end) => {}
                // Someone has changed the permissions of this directory since the run.
                Some(current) if current.is_directory() && Some(current) != end => {}
                Some(current) if Some(current) != end => self.keep(path),
                _ => self.restore(path),
            }
            return;
        }
        if current != end {
            return self.keep(path);
        }
        if is_directory(current) {
            // The run has replaced a file with a directory.
            let inside = || self.it.current.subtree(path).skip(1);
            if inside().any(|(inner, state)| self.it.end.0.get(inner) != Some(&Some(state))) {
                return self.keep(path);
            }
            self.plan.removed.extend(inside().map(|(inner, _)| inner.to_owned()));
        }
        self.restore(path);
    }

    fn restore(&mut self, path: &Path) {
        self.plan.restored.insert(path.to_owned());
    }

    /// Decides whether to remove an entry that did not exist before the run.
    fn added(&mut self, path: &Path, end: Option<Fingerprint>) {
        let Some(current) = self.it.current.get(path).filter(|_| self.it.removes_added) else {
            return;
        };
        if Some(current) == end {
            self.plan.removed.insert(path.to_owned());
        } else if !current.is_directory() {
            self.keep(path);
        }
    }

    /// Marks `path` as not to be overwritten. Its old version is written next to it under a
    /// different name.
    fn keep(&mut self, path: &Path) {
        if !self.kept.insert(path.to_owned()) {
            return;
        }
        let PlanInput { wanted, current, .. } = *self.it;
        let states = |inventory: &Inventory, top: &Path| -> Vec<(PathBuf, Fingerprint)> {
            let below = inventory.subtree(top);
            below
                .map(|(path, it)| (path.strip_prefix(top).unwrap_or(path).to_owned(), it))
                .collect()
        };
        let former = states(wanted, path);
        if former.is_empty() {
            let path = path.to_owned();
            return self.plan.kept.push(KeptEntry { path, former: None, is_there: false });
        }
        let mut number = 1;
        let (name, is_there) = loop {
            let name = former_path(path, self.it.suffix, number);
            let there = states(current, &name);
            if there.is_empty() || there == former {
                break (name, !there.is_empty());
            }
            number += 1;
        };
        self.plan.kept.push(KeptEntry { path: path.to_owned(), former: Some(name), is_there });
    }

    /// Finds a file or symbolic link that has replaced one of the parent directories of `path`
    /// since the run.
    fn file_above(&self, path: &Path) -> Option<PathBuf> {
        let PlanInput { wanted, end, current, .. } = *self.it;
        let above = path
            .ancestors()
            .skip(1)
            .find(|above| current.get(above).is_some_and(|current| !current.is_directory()))?;
        (current.get(above) != end.state(above, wanted)).then(|| above.to_owned())
    }

    /// Plans the removal of the auxiliary files that the run created for each restored SQLite
    /// database. They would not match the older database.
    fn add_database_files(&mut self) {
        let PlanInput { wanted, end, current, .. } = *self.it;
        for (path, state) in end.0.iter().filter(|(path, _)| wanted.get(path).is_none()) {
            let is_of_restored =
                database_of(path).is_some_and(|it| self.plan.restored.contains(&it));
            if is_of_restored && state.is_some() && current.get(path) == *state {
                self.plan.removed.insert(path.clone());
            }
        }
    }

    /// Adds the missing parent directories of all restored files to the plan, so that they get
    /// their former permissions.
    fn add_missing_parents(&mut self) {
        let missing = |path: &&Path| {
            self.it.current.get(path).is_none() && self.it.wanted.get(path).is_some()
        };
        let parents = self.plan.restored.iter().flat_map(|path| path.ancestors().skip(1));
        let parents: Vec<PathBuf> = parents.filter(missing).map(Path::to_owned).collect();
        self.plan.restored.extend(parents);
    }

    /// Cancels the planned removal of directories that still contain files to keep.
    fn keep_used_directories(&mut self) {
        let current = self.it.current;
        let removed = &self.plan.removed;
        let is_used = |path: &&PathBuf| {
            current.get(path).is_some_and(Fingerprint::is_directory)
                && current.subtree(path).skip(1).any(|(inner, _)| !removed.contains(inner))
        };
        let used: BTreeSet<PathBuf> = removed.iter().filter(is_used).cloned().collect();
        self.plan.removed.retain(|path| !used.contains(path));
    }
}

/// Returns the database that a SQLite auxiliary file belongs to, such as `data.db` for
/// `data.db-wal`. Returns `None` for all other files.
pub fn database_of(path: &Path) -> Option<PathBuf> {
    let bytes = path.as_os_str().as_bytes();
    let database = SQLITE_SUFFIXES.iter().find_map(|end| bytes.strip_suffix(*end))?;
    Some(OsString::from_vec(database.to_vec()).into())
}

/// Returns the path for an old version of a file by appending `.{suffix}` to its name. Also appends
/// `.{number}` if `number` is greater than 1.
fn former_path(path: &Path, suffix: &str, number: u32) -> PathBuf {
    let mut suffix = format!(".{suffix}");
    if number > 1 {
        suffix.push_str(&format!(".{number}"));
    }
    let mut name = path.file_name().unwrap_or_default().as_bytes().to_vec();
    name.truncate(MAX_NAME_BYTES - suffix.len());
    // The name must not end in the middle of a UTF-8 character.
    if let Err(error) = std::str::from_utf8(&name)
        && error.error_len().is_none()
    {
        name.truncate(error.valid_up_to());
    }
    name.extend_from_slice(suffix.as_bytes());
    path.with_file_name(OsString::from_vec(name))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tenon_blobs::Options;

    use super::*;

    /// Creates an inventory from texts of the form `path=content`. A path that ends with `/` is a
    /// directory.
    fn inventory(entries: &[&str]) -> Inventory {
        let dir = tempfile::tempdir().unwrap();
        for entry in entries {
            let (path, content) = entry.split_once('=').unwrap_or((entry, ""));
            let path = dir.path().join(path);
            if entry.ends_with('/') {
                fs::create_dir_all(path).unwrap();
                continue;
            }
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match content.strip_prefix("->") {
                Some(target) => symlink(target, path).unwrap(),
                None => fs::write(path, content).unwrap(),
            }
        }
        Inventory::of_directory(dir.path(), None, &Options::default()).unwrap()
    }

    /// Formats a plan as text: `+a` restores `a`, `-a` removes it, `!a` keeps it, and `!a>b` also
    /// stores its former version as `b`.
    fn planned(before: &[&str], after: &[&str], now: &[&str], removes_added: bool) -> String {
        let [wanted, after, current] = [before, after, now].map(inventory);
        let end = EntryStates::changed(&wanted, &after);
        let repositories = Repositories::find(&wanted);
        let plan = create_plan(&PlanInput {
            wanted: &wanted,
            end: &end,
            current: &current,
            repositories: &repositories,
            removes_added,
            suffix: "old",
        });
        let restored = plan.restored.iter().map(|path| format!("+{}", path.display()));
        let removed = plan.removed.iter().map(|path| format!("-{}", path.display()));
        let kept = plan.kept.iter().map(|kept| match &kept.former {
            Some(former) if !kept.is_there => {
                format!("!{}>{}", kept.path.display(), former.display())
            }
            _ => format!("!{}", kept.path.display()),
        });
        restored.chain(removed).chain(kept).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn changes_of_the_run_are_reverted_and_later_edits_are_kept() {
        let before = ["a=1", "d/b=1", "d/c=1"];
        for (after, now, expected) in [
            // Nobody has changed the files since the run.
            (&["a=2", "d/c=1"][..], &["a=2", "d/c=1"][..], "+a +d/b"),
            (&[], &[], "+a +d +d/b +d/c"),
            // The run has not changed these files, so they stay as the user left them.
            (&["d/b=1", "d/c=1"], &["d/b=2", "new=1"], "+a"),
            // After the run, the user has edited, created or deleted the file.
            (&["a=2", "d/b=1", "d/c=1"], &["a=3", "d/b=1", "d/c=1"], "!a>a.old"),
            (&["d/b=1", "d/c=1"], &["a=3", "d/b=1", "d/c=1"], "!a>a.old"),
            (&["a=2", "d/b=1", "d/c=1"], &["d/b=1", "d/c=1"], "!a>a.old"),
            // The file was restored before, by Tenon or by hand.
            (&["a=2", "d/b=1", "d/c=1"], &before, ""),
            (&["a=2"], &["a=3", "a.old=1", "d/b=1", "d/c=1"], "!a"),
            (&["a=2", "d/"], &["a=3", "a.old=2", "d/b=1", "d/c=1"], "!a>a.old.2"),
            // The run or the user has replaced a directory with something else.
            (&["a=1", "d=->a"], &["a=1", "d=->a"], "+d +d/b +d/c"),
            (&["a=1", "d/c=1"], &["a=1", "d=->a"], "!d>d.old"),
            // The run has replaced a file with a directory.
            (&["a/x=1", "d/b=1", "d/c=1"], &["a/x=1", "d/b=1", "d/c=1"], "+a -a/x"),
            (&["a/x=1", "d/b=1", "d/c=1"], &["a/x=1", "a/y=1", "d/b=1", "d/c=1"], "!a>a.old"),
        ] {
            assert_eq!(planned(&before, after, now, false), expected, "{after:?} {now:?}");
        }
    }

    #[test]
    fn a_repository_is_restored_as_a_whole_or_kept() {
        let before = ["a=1", ".git/HEAD=1", ".git/index=1", ".git/refs/x=1"];
        for (after, now, expected) in [
            (
                &["a=1", ".git/HEAD=2", ".git/shallow=1"][..],
                None,
                "+.git/index +.git/refs +.git/refs/x",
            ),
            // `git status` has written the index after the run.
            (
                &["a=1", ".git/HEAD=1", ".git/index=1", ".git/refs/x=2"],
                Some(&["a=1", ".git/HEAD=1", ".git/index=2", ".git/refs/x=2"][..]),
                "+.git/index +.git/refs/x",
            ),
            // The user has committed after the run.
            (
                &["a=1", ".git/HEAD=1", ".git/index=1", ".git/refs/x=2"],
                Some(&["a=1", ".git/HEAD=1", ".git/index=1", ".git/refs/x=3"]),
                "!.git>.git.old",
            ),
            // The run has only added files to the repository.
            (
                &["a=1", ".git/HEAD=1", ".git/index=1", ".git/refs/x=1", ".git/refs/y=1"],
                None,
                "-.git/refs/y",
            ),
            // The run has not changed the repository.
            (
                &[".git/HEAD=1", ".git/index=2", ".git/refs/x=1"],
                Some(&[".git/HEAD=1", ".git/index=3", ".git/refs/x=2"]),
                "+a",
            ),
        ] {
            let planned = planned(&before, after, now.unwrap_or(after), false);
            assert!(planned.contains(expected), "{after:?} {now:?}: {planned}");
        }
    }

    #[test]
    fn an_undo_also_removes_what_the_restore_has_added_unless_it_is_in_use() {
        let (before, after) = (["a=1"], ["a=2", "b=1", "d/c=1"]);
        assert_eq!(planned(&before, &after, &after, true), "+a -b -d -d/c");
        let now = ["a=2", "b=2", "d/c=1", "d/new=1"];
        assert_eq!(planned(&before, &after, &now, true), "+a -d/c !b");
    }

    #[test]
    fn sqlite_files_of_the_run_are_removed_with_the_restored_database() {
        let after = ["x.db=2", "x.db-wal=1", "y.db=1", "y.db-wal=1"];
        assert_eq!(planned(&["x.db=1", "y.db=1"], &after, &after, false), "+x.db -x.db-wal");
    }

    #[test]
    fn names_of_former_versions_are_not_too_long() {
        let long = format!("d/{}", "ä".repeat(127));
        let name = former_path(Path::new(&long), "before-run-01MA8Y6W6Y", 12);
        let name = name.strip_prefix("d").unwrap().to_str().unwrap();
        assert!(
            name.len() <= MAX_NAME_BYTES && name.ends_with("ä.before-run-01MA8Y6W6Y.12"),
            "{name}"
        );
    }
}
