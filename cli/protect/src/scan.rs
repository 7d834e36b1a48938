//! Reads the current state of a directory before a restore. Only examines the files that the
//! restore may change.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tenon_blobs::{Filter, FoundEntry, Ignore, Inventory, Options, SnapshotIndex};
use tenon_process::exit::Failure;

use crate::entry_states::EntryStates;
use crate::repositories::Repositories;
use crate::restore_plan::database_of;

/// A time stamp of a file, as seconds and nanoseconds since the Unix epoch.
pub type FileTime = (i64, i64);

/// The set of files that must be scanned to plan a restore.
#[derive(Clone)]
pub struct ScanScope {
    /// The files and directories in the snapshot that may be restored.
    pub wanted: Arc<Inventory>,
    /// The files and directories that the run or an earlier restore has changed.
    pub end: Arc<EntryStates>,
    /// The version control repositories in the directory. All files in them are examined.
    pub repositories: Arc<Repositories>,
    /// The file name suffix of old versions written by earlier restores. Files with this suffix are
    /// also scanned.
    pub suffix: String,
}

impl ScanScope {
    /// Selects all files and directories of a snapshot, and everything in its repositories.
    pub fn of_snapshot(wanted: &Arc<Inventory>, suffix: &str) -> ScanScope {
        ScanScope {
            wanted: Arc::clone(wanted),
            end: Arc::default(),
            repositories: Arc::new(Repositories::find(wanted)),
            suffix: suffix.to_owned(),
        }
    }

    /// Reads the current state of the selected files in a directory. Returns no files if the
    /// directory does not exist.
    pub fn scan(
        self,
        directory: &Path,
        state_dir: &Path,
        index: Option<&SnapshotIndex>,
        cancel: &Arc<AtomicBool>,
    ) -> Result<Inventory, Failure> {
        if !directory.exists() {
            return Ok(Inventory::default());
        }
        let options = Options {
            ignore: exclude_state_directory(Ignore::default(), state_dir, directory),
            filter: Filter::new(move |entry| self.includes(entry)),
            cancel: Arc::clone(cancel),
            ..bound_directory_options()
        };
        Ok(Inventory::of_directory(directory, index, &options)?)
    }

    fn includes(&self, entry: &FoundEntry<'_>) -> bool {
        let path = entry.path;
        if self.wanted.get(path).is_some() || self.end.0.contains_key(path) {
            return true;
        }
        // If something has replaced a file, or is inside a repository or a former version, all of
        // its content matters.
        let parent = path.parent().and_then(|parent| self.wanted.get(parent));
        let is_new = parent.is_some_and(|parent| parent.is_directory());
        !is_new || self.repositories.containing(path).is_some() || self.is_of_former_version(path)
    }

    fn is_of_former_version(&self, path: &Path) -> bool {
        let is_former = path.file_name().is_some_and(|name| {
            !self.suffix.is_empty() && name.to_string_lossy().contains(&self.suffix)
        });
        is_former || database_of(path).is_some_and(|database| self.wanted.get(&database).is_some())
    }
}

/// Estimates which files a run changed when its process was killed before recording them.
///
/// Changes before `last_sign`, the last heartbeat, are attributed to the run. Later changes may be
/// the user's, so such a file is treated as removed by the run and recreated by the user.
pub fn estimate_end(
    directory: &Path,
    wanted: &Inventory,
    current: &Inventory,
    last_sign: Option<FileTime>,
) -> EntryStates {
    let changed = EntryStates::changed(wanted, current);
    let is_of_run = |path: &PathBuf| {
        let found = directory.join(path).symlink_metadata();
        let changed = found.map(|meta| (meta.ctime(), meta.ctime_nsec()));
        changed.is_ok_and(|changed| last_sign.is_some_and(|last_sign| changed < last_sign))
    };
    let estimate = |(path, state): (PathBuf, _)| match is_of_run(&path) {
        true => (path, state),
        false => (path, None),
    };
    EntryStates(changed.0.into_iter().map(estimate).collect())
}

/// Returns the options for saving or restoring a bound directory. They refuse links in the
/// directory's path, which a step may have created, and accept an interrupted restore.
pub fn bound_directory_options() -> Options {
    Options { unfinished: true, refuses_links: true, ..Options::default() }
}

/// Excludes Tenon's state directory from a backup of `directory`, so that existing backups are not
/// backed up again.
pub fn exclude_state_directory(ignore: Ignore, state_dir: &Path, directory: &Path) -> Ignore {
    let state_dir = state_dir.canonicalize().unwrap_or_else(|_| state_dir.to_owned());
    match state_dir.strip_prefix(directory) {
        Ok(inner) => ignore.and(inner),
        Err(_) => ignore,
    }
}
