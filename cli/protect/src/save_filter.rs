//! Decides which files of a directory are saved before a run.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use tenon_blobs::{Filter, FoundEntry};
use tenon_worktree::{IgnoreRules, TrackedFiles};

use crate::build_output::is_build_output;
use crate::entry_states::PathSet;
use crate::repositories::is_in_repository;

/// The size limit in bytes for backing up a Git-ignored file. Smaller ignored files are backed up
/// because they may hold irreplaceable settings or databases.
const IGNORED_FILE_LIMIT: u64 = 100_000_000;

/// Decides which files of a directory are saved before a run. Excludes build output, and large
/// files that Git ignores.
pub struct SaveFilter {
    directory: PathBuf,
    tracked: TrackedFiles,
    choices: Mutex<FilterChoices>,
}

#[derive(Default)]
struct FilterChoices {
    rules: IgnoreRules,
    left_out: PathSet,
    ignored: PathSet,
}

impl SaveFilter {
    /// Creates a filter for the files of a directory.
    pub fn new(directory: &Path) -> Arc<SaveFilter> {
        let mut choices = FilterChoices::default();
        let tracked = choices.rules.tracked_files(directory);
        Arc::new(SaveFilter { directory: directory.to_owned(), tracked, choices: choices.into() })
    }

    /// Converts this filter to the `Filter` type used for taking snapshots.
    pub fn to_filter(self: &Arc<SaveFilter>) -> Filter {
        let filter = Arc::clone(self);
        Filter::new(move |entry| filter.includes(entry))
    }

    /// Returns the paths excluded from the backup, and the Git-ignored paths that were backed up
    /// anyway.
    pub fn choices(&self) -> (PathSet, PathSet) {
        let choices = self.choices.lock().unwrap_or_else(PoisonError::into_inner);
        (choices.left_out.clone(), choices.ignored.clone())
    }

    fn includes(&self, entry: &FoundEntry<'_>) -> bool {
        if self.tracked.contains(entry.path) || is_in_repository(entry.path) {
            return true;
        }
        let path = self.directory.join(entry.path);
        let mut choices = self.choices.lock().unwrap_or_else(PoisonError::into_inner);
        let is_ignored = choices.rules.is_ignored(&path, entry.is_directory);
        let is_left_out = match entry.is_directory {
            true => is_build_output(&path, is_ignored) && !choices.rules.is_tracked(&path),
            false => is_ignored && entry.bytes > IGNORED_FILE_LIMIT,
        };
        if is_left_out {
            choices.left_out.insert(entry.path);
        } else if is_ignored && !choices.ignored.covers(entry.path) {
            choices.ignored.insert(entry.path);
        }
        !is_left_out
    }
}
