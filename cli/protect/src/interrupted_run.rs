//! Stops the steps of a run whose process was killed, and records which files they have changed.
//!
//! Containers continue after the process is killed. Without this, they could change files while the
//! user restores them.

use std::path::PathBuf;
use std::sync::Arc;

use tenon_blobs::{EntryKind, Inventory};
use tenon_engine::RunId;
use tenon_history::{RunStatus, Store};
use tenon_process::exit::Failure;
use tenon_process::{runtime, terminal};
use tenon_task::backend::Backend;
use tokio::runtime::Runtime;

use crate::entry_states::EntryStates;
use crate::ownership::reclaim_ownership;
use crate::record::{ChangeCounts, Record, SavedDirectory};
use crate::restore::{RestoreContext, parse_snapshot};
use crate::scan::{ScanScope, estimate_end};

/// A function that starts the backend of a stored run. It returns `None` if this is not possible.
pub type OpenBackend<'a> =
    dyn Fn(RunId, &Runtime) -> Result<Option<Arc<dyn Backend>>, Failure> + 'a;

/// Stops the steps of a run whose process was killed, and records which files the run has changed.
/// Does nothing if this has already been done.
pub fn record_interrupted_run(
    context: &RestoreContext<'_>,
    runs: &Store,
    open_backend: &OpenBackend<'_>,
    record: &mut Record,
) -> Result<(), Failure> {
    let run = record.run;
    let is_interrupted =
        runs.summary(run).is_ok_and(|summary| summary.status == RunStatus::Interrupted);
    if !is_interrupted || record.directories.iter().all(|directory| directory.end.is_some()) {
        return Ok(());
    }
    let runtime = runtime()?;
    let Some(backend) = open_backend(run, &runtime)? else { return Ok(()) };
    if let Err(error) = runtime.block_on(backend.reap()) {
        terminal::note(&format!("steps of run {run} may still be running: {error}"));
    }
    // The changes of the run are distinguished from later ones by their times. Changing the owner
    // of a file also changes its time, so the directories are examined before and after.
    let ends = record.directories.iter().map(|_| EntryStates::default()).collect();
    let ends = estimate_ends(context, record, ends)?;
    runtime.block_on(reclaim_ownership(&*backend));
    let ends = estimate_ends(context, record, ends)?;
    for (directory, end) in record.directories.iter_mut().zip(ends) {
        let before = Inventory::of_snapshot(parse_snapshot(&directory.snapshot)?, &context.packs)?;
        directory.changes = Some(ChangeCounts::count(&before, &end, &directory.ignored));
        directory.end = Some(end);
    }
    context.store.write_record(record)
}

/// Estimates which files an interrupted run changed in each backed-up directory. If an estimate
/// already exists, only refreshes the state of the files it lists.
fn estimate_ends(
    context: &RestoreContext<'_>,
    record: &Record,
    earlier: Vec<EntryStates>,
) -> Result<Vec<EntryStates>, Failure> {
    let last_sign = context.store.last_sign_of(record.run);
    let directories = record.directories.iter().zip(earlier);
    let estimate = |(directory, earlier): (&SavedDirectory, EntryStates)| {
        let path = &directory.path;
        crate::check_bound_directory(path)?;
        let snapshot = parse_snapshot(&directory.snapshot)?;
        let wanted = Arc::new(Inventory::of_snapshot(snapshot, &context.packs)?);
        let index = context.index(path);
        let scope = ScanScope::of_snapshot(&wanted, "");
        let now = scope.scan(path, context.state_dir, index.as_ref(), &Arc::default())?;
        let mut end = estimate_end(path, &wanted, &now, last_sign);
        // The content of a previously unreadable directory also has new times.
        let unreadable = earlier
            .0
            .iter()
            .filter(|(_, state)| state.is_some_and(|state| state.kind == EntryKind::Unreadable));
        let unreadable: Vec<&PathBuf> = unreadable.map(|(path, _)| path).collect();
        for (path, state) in &mut end.0 {
            if unreadable.iter().any(|above| path.starts_with(above)) {
                *state = now.get(path);
            }
        }
        for (path, state) in &earlier.0 {
            end.0.insert(path.clone(), state.and_then(|_| now.get(path)));
        }
        Ok(end)
    };
    directories.map(estimate).collect()
}
