//! The stored record of the directories that were saved before a run, and of the restores that can
//! be undone.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_blobs::{Inventory, SnapshotId};
use tenon_engine::{RunId, Time};

use crate::entry_states::{EntryStates, PathSet};
use crate::repositories::Repositories;

/// The directories that were saved before a run, as stored in `kept/runs/RUN.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The ID of the run.
    pub run: RunId,
    /// The directories into which the steps of the run could write. They were saved before the run.
    pub directories: Vec<SavedDirectory>,
}

/// A directory that was saved before a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedDirectory {
    /// The absolute path of the directory.
    pub path: PathBuf,
    /// The ID of the snapshot that contains the files as they were before the run.
    pub snapshot: String,
    /// Files and directories that Git ignores. The user gets no warning if a run changes them.
    #[serde(default, skip_serializing_if = "PathSet::is_empty")]
    pub ignored: PathSet,
    /// Files and directories that were not saved, such as build output. A restore never removes
    /// them.
    #[serde(default, skip_serializing_if = "PathSet::is_empty")]
    pub left_out: PathSet,
    /// How many files the run has changed or removed. `None` until the directory has been compared
    /// with its snapshot after the run.
    #[serde(default)]
    pub changes: Option<ChangeCounts>,
    /// The final state of each path that the run changed. `None` if the run's process was killed,
    /// or if an older release wrote the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<EntryStates>,
    /// The restores of this directory that can be undone, oldest first.
    #[serde(default)]
    pub restores: Vec<Restore>,
}

/// How many files, directories and repositories a run has removed or changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangeCounts {
    /// The number of removed files and links.
    pub removed: u64,
    /// The number of removed directories.
    pub removed_directories: u64,
    /// The number of changed files, links and directories.
    pub changed: u64,
    /// The number of changed Git repositories. Files inside them do not count in the other fields.
    pub repositories: u64,
    /// The number of changed or removed files that Git ignores. They do not count in the other
    /// fields.
    pub ignored: u64,
}

/// A restore of a directory, with the data that is needed to undo it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// When the restore command started. All directories restored by the same command share this
    /// time.
    pub time: Time,
    /// The ID of the backup snapshot of the files that this restore replaced or removed.
    pub before: String,
    /// The ID of the restored snapshot. Only meaningful if `end` is `None`; otherwise it equals
    /// `before`.
    pub restored: String,
    /// The resulting state of each path that the restore changed. `None` in records from older
    /// releases, where the `before` snapshot covers the whole directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<EntryStates>,
}

impl Record {
    /// Returns the total number of changes that the run has made in all saved directories, or
    /// `None` if it is not known for every directory yet.
    pub fn changes(&self) -> Option<ChangeCounts> {
        self.directories
            .iter()
            .try_fold(ChangeCounts::default(), |sum, directory| Some(sum.plus(directory.changes?)))
    }

    /// Returns the IDs of all snapshots that this record references.
    pub fn snapshots(&self) -> impl Iterator<Item = SnapshotId> {
        let ids = self.directories.iter().flat_map(|directory| {
            let restores = directory.restores.iter();
            let restores = restores.flat_map(|restore| [&restore.before, &restore.restored]);
            std::iter::once(&directory.snapshot).chain(restores)
        });
        ids.filter_map(|id| id.parse().ok())
    }
}

impl SavedDirectory {
    /// Returns whether the run is known to have changed this directory.
    pub fn is_changed(&self) -> bool {
        self.changes.is_some_and(|changes| changes != ChangeCounts::default())
    }

    /// Returns whether `place` and this directory are the same, or one contains the other.
    pub fn is_related(&self, place: &Path) -> bool {
        self.path.starts_with(place) || place.starts_with(&self.path)
    }
}

impl ChangeCounts {
    /// Counts what a run has changed in a directory. `before` is the state before the run, and
    /// `end` contains the entries that the run has changed.
    pub fn count(before: &Inventory, end: &EntryStates, ignored: &PathSet) -> ChangeCounts {
        let repositories = Repositories::find(before);
        let mut counts = ChangeCounts::default();
        for repository in repositories.iter() {
            counts.repositories += u64::from(repositories.is_changed(repository, end));
        }
        for (path, state) in &end.0 {
            let Some(was) = before.get(path).filter(|_| repositories.containing(path).is_none())
            else {
                continue;
            };
            match state {
                _ if ignored.covers(path) => counts.ignored += 1,
                None if was.is_directory() => counts.removed_directories += 1,
                None => counts.removed += 1,
                Some(_) => counts.changed += 1,
            }
        }
        counts
    }

    fn plus(self, other: ChangeCounts) -> ChangeCounts {
        ChangeCounts {
            removed: self.removed + other.removed,
            removed_directories: self.removed_directories + other.removed_directories,
            changed: self.changed + other.changed,
            repositories: self.repositories + other.repositories,
            ignored: self.ignored + other.ignored,
        }
    }

    /// Returns whether the run has changed nothing that the user should know about. Changes of
    /// files that Git ignores do not count.
    pub fn has_no_notable_changes(self) -> bool {
        ChangeCounts { ignored: 0, ..self } == ChangeCounts::default()
    }

    /// Describes the changes in words, such as `removed 12 files and changed 1 file`.
    pub fn describe(self) -> String {
        let counted = |count, one: &str, many: &str| match count {
            1 => format!("1 {one}"),
            _ => format!("{count} {many}"),
        };
        let removed = match (self.removed, self.removed_directories) {
            (0, 0) => None,
            (0, count) => Some(counted(count, "directory", "directories")),
            (count, _) => Some(counted(count, "file", "files")),
        };
        let files = (self.changed > 0).then(|| counted(self.changed, "file", "files"));
        let repositories = match self.repositories {
            0 => None,
            1 => Some("the Git repository".to_owned()),
            count => Some(format!("{count} Git repositories")),
        };
        let changed = match (files, repositories) {
            (Some(files), Some(repositories)) => Some(format!("{files} and {repositories}")),
            (files, repositories) => files.or(repositories),
        };
        match (removed, changed) {
            (Some(removed), Some(changed)) => format!("removed {removed} and changed {changed}"),
            (Some(removed), None) => format!("removed {removed}"),
            (None, Some(changed)) => format!("changed {changed}"),
            (None, None) => "changed nothing".to_owned(),
        }
    }
}
