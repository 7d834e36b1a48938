//! Determines which of the saved files a run has changed, and prints a summary after the run.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenon_blobs::{Inventory, LocalStore};
use tenon_engine::RunId;
use tenon_process::command_text::{quote, state_dir_flag};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tokio::sync::oneshot;

use crate::entry_states::EntryStates;
use crate::ownership::reclaim_ownership;
use crate::record::{ChangeCounts, Record, SavedDirectory};
use crate::save::SavedState;
use crate::scan::{ScanScope, estimate_end};
use crate::store::ProtectionStore;

impl SavedState {
    /// Records and prints which backed-up files the run changed. Call this when the run ends or
    /// when this process stops waiting for it.
    ///
    /// A signal skips the comparison for now. `is_watched` is true for a run of `tenon run --watch`.
    pub async fn finish(self, state_dir: &Path, is_watched: bool, signals: &mut Signals) {
        let is_running = self.store.is_running(self.run);
        let has_changes = is_running || reclaim_ownership(&*self.backend).await;
        let has_changes = has_changes && !self.store.has_started_nothing(self.run);
        for (name, copy) in self.copies.iter().filter(|_| has_changes) {
            terminal::note(&format!(
                "the steps changed a copy of workspace {name}, which is in {}; `tenon runs files {} {} --to DIR` copies its files",
                copy.display(),
                self.run,
                quote(name)
            ));
        }
        if self.saved.is_empty() {
            return;
        }
        let (run, cancel) = (self.run, Arc::<AtomicBool>::default());
        let command = restore_command(state_dir, run);
        if is_running {
            terminal::note(&format!("after the run has ended, `{command}` reverts its changes"));
            return;
        }
        // If the comparison is interrupted, this time still separates the changes of the run from
        // later ones.
        self.heartbeat.iter().for_each(|heartbeat| heartbeat.mark_end());
        let (done, ended) = oneshot::channel();
        let (stop, state_dir) = (Arc::clone(&cancel), state_dir.to_owned());
        std::thread::spawn(move || drop(done.send(self.record_end(&state_dir, &stop))));
        let record = tokio::select! {
            recorded = ended => recorded.ok(),
            _ = signals.next() => None,
        };
        cancel.store(true, Ordering::Relaxed);
        match record {
            Some(Ok(record)) if is_watched => print_watched_changes(&record, &command, signals),
            Some(Ok(record)) => print_changes(&record, &command),
            Some(Err(Failure { message, .. })) if !message.is_empty() => {
                terminal::note(&format!(
                    "cannot record which files the run has changed: {message}"
                ));
                terminal::note(&format!("`{command}` reverts its changes"));
            }
            _ => terminal::note(&format!("`{command}` reverts the changes of the run")),
        }
    }

    fn record_end(self, state_dir: &Path, cancel: &Arc<AtomicBool>) -> Result<Record, Failure> {
        let mut record = self.store.read_record(self.run)?.ok_or_else(|| {
            Failure::new(
                Exit::Environment,
                "a step has deleted the files that were saved before the run",
            )
        })?;
        let is_untouched = self.writing_attempts.is_some()
            && self.writing_attempts == self.backend.count_writing_attempts();
        for ((path, saved), directory) in self.saved.iter().zip(&mut record.directories) {
            if is_untouched {
                (directory.changes, directory.end) =
                    (Some(Default::default()), Some(Default::default()));
                continue;
            }
            crate::check_bound_directory(path)?;
            let before = Arc::new(Inventory::of_snapshot(saved.id, &saved.description)?);
            let scope = ScanScope::of_snapshot(&before, "");
            // The stored index also knows the changes that gave steps access to the files.
            let after = scope.scan(path, state_dir, Some(&self.store.index(path)), cancel)?;
            let end = EntryStates::changed(&before, &after);
            directory.changes = Some(ChangeCounts::count(&before, &end, &directory.ignored));
            directory.end = Some(end);
        }
        self.store.write_record(&record)?;
        if let Some(heartbeat) = self.heartbeat {
            heartbeat.remove();
        }
        self.store.enforce_limit(self.limits.max_total_bytes)?;
        Ok(record)
    }
}

/// Prints which files a completed run removed or changed. If the run's process was killed before
/// recording this, the changes are computed now.
pub fn report_changes(state_dir: &Path, run: RunId) -> Result<(), Failure> {
    let store = ProtectionStore::new(state_dir);
    let Some(mut record) = store.read_record(run)? else { return Ok(()) };
    if record.changes().is_none() {
        let packs = store.open_chunks(&AtomicBool::new(false))?;
        count_changes(&store, &packs, state_dir, &mut record)?;
    }
    print_changes(&record, &restore_command(state_dir, run));
    Ok(())
}

/// Counts and stores the changes that a run made in each backed-up directory. Skips directories
/// that were already counted.
pub fn count_changes(
    store: &ProtectionStore,
    packs: &LocalStore,
    state_dir: &Path,
    record: &mut Record,
) -> Result<(), Failure> {
    let last_sign = store.last_sign_of(record.run);
    for directory in record.directories.iter_mut().filter(|it| it.changes.is_none()) {
        let Ok(snapshot) = directory.snapshot.parse() else { continue };
        crate::check_bound_directory(&directory.path)?;
        let before = Arc::new(Inventory::of_snapshot(snapshot, packs)?);
        let index = store.index(&directory.path);
        let scope = ScanScope::of_snapshot(&before, "");
        let now = scope.scan(&directory.path, state_dir, Some(&index), &Arc::default())?;
        let end = estimate_end(&directory.path, &before, &now, last_sign);
        directory.changes = Some(ChangeCounts::count(&before, &end, &directory.ignored));
    }
    store.write_record(record)
}

fn print_changes(record: &Record, command: &str) {
    let changes = record.changes().unwrap_or_default();
    if !changes.has_no_notable_changes() {
        let place = describe_changed_directories(record);
        terminal::note(&format!("the run has {} in {place}", changes.describe()));
        terminal::note(&format!("`{command}` restores the files"));
    }
}

/// Reports the files that changed during a `tenon run --watch` run.
///
/// Prints nothing if the run was cancelled and no file was deleted, because the changes are then
/// probably the user's own edits.
fn print_watched_changes(record: &Record, command: &str, signals: &Signals) {
    let changes = record.changes().unwrap_or_default();
    if !changes.has_no_notable_changes() && (!signals.any() || changes.removed > 0) {
        let (changes, place) = (changes.describe(), describe_changed_directories(record));
        terminal::note(&format!("you or the steps have {changes} in {place} during the run"));
        terminal::note(&format!("`{command}` reverts all of these changes"));
    }
}

/// Lists, as text, the directories in which the run made notable changes or deletions.
fn describe_changed_directories(record: &Record) -> String {
    let is_remarkable =
        |it: &&SavedDirectory| it.changes.is_some_and(|it| !it.has_no_notable_changes());
    let mut changed = record.directories.iter().filter(is_remarkable);
    let first = changed.next().map(|it| it.path.display().to_string()).unwrap_or_default();
    match changed.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Returns the command with which the user can restore the files that a run has removed or changed.
pub fn restore_command(state_dir: &Path, run: RunId) -> String {
    format!("tenon runs restore {run}{}", state_dir_flag(state_dir))
}
