//! Removes the old runs of a `tenon run --watch` command, together with the files that were saved
//! before them. Runs of other commands and runs on a cluster are not affected.

use std::path::{Path, PathBuf};

use tenon_engine::RunId;
use tenon_history::Store;
use tenon_process::exit::Failure;
use tenon_process::terminal;
use tenon_protect::ProtectionStore;

use crate::run_source::{self, RemovableRun};

/// The number of recent runs that are always kept.
const KEPT_RUNS: usize = 10;
/// The number of older runs to keep if files changed during them. The user may need their backups
/// to restore those files.
const KEPT_RUNS_WITH_CHANGES: usize = 100;
/// The batch size for removing old runs. Removals are batched because each one compacts the backup
/// store.
const BATCH_SIZE: usize = 5;

/// Tracks the local runs started by `tenon run --watch`, so that old ones can be removed.
pub struct HistoryLimit {
    state_dir: PathBuf,
    /// The most recent runs, oldest first.
    recent: Vec<RunId>,
    /// The older runs during which files have changed, oldest first.
    with_changes: Vec<RunId>,
}

impl HistoryLimit {
    pub fn new(state_dir: &Path) -> HistoryLimit {
        let state_dir = state_dir.to_owned();
        HistoryLimit { state_dir, recent: Vec::new(), with_changes: Vec::new() }
    }

    /// Adds the newest run.
    pub fn add(&mut self, run: RunId) {
        self.recent.push(run);
    }

    /// Removes the runs that exceed the limits, unless they are pinned. If this fails, only prints a
    /// note.
    pub async fn remove_old_runs(&mut self) {
        if self.recent.len() < KEPT_RUNS + BATCH_SIZE {
            return;
        }
        let saved = ProtectionStore::new(&self.state_dir);
        let is_harmless = |run: &RunId| match saved.read_record(*run) {
            Ok(Some(record)) => record.changes().is_some_and(|it| it.has_no_notable_changes()),
            Ok(None) => true,
            Err(_) => false,
        };
        let old = self.recent.drain(..self.recent.len() - KEPT_RUNS);
        let (mut removed, with_changes): (Vec<RunId>, Vec<RunId>) = old.partition(is_harmless);
        self.with_changes.extend(with_changes);
        let surplus = self.with_changes.len().saturating_sub(KEPT_RUNS_WITH_CHANGES);
        removed.extend(self.with_changes.drain(..surplus));
        let state_dir = self.state_dir.clone();
        // The removal of containers needs an async runtime of its own.
        let result = tokio::task::spawn_blocking(move || remove_runs(&state_dir, &removed)).await;
        if let Ok(Err(failure)) = result {
            terminal::note(&format!("cannot remove the old runs of --watch: {}", failure.message));
        }
    }
}

fn remove_runs(state_dir: &Path, ids: &[RunId]) -> Result<(), Failure> {
    let store = Store::new(state_dir);
    // A run does not exist if it was cancelled before its start, or if the user has removed it.
    let existing = ids.iter().filter_map(|id| store.summary(*id).ok());
    let existing =
        existing.map(|run| RemovableRun { run: tenon_common::shown::summary(&run), bytes: None });
    run_source::open(None, state_dir)?.remove(existing.collect(), false).map(drop)
}
