//! The command `tenon runs restore --undo`: reverts what earlier `tenon runs restore` commands have
//! changed, starting with the latest.

use std::path::Path;
use std::sync::Arc;

use tenon_blobs::Inventory;
use tenon_engine::{RunId, Time};
use tenon_process::exit::{Exit, Failure};

use crate::apply_restore::Restoration;
use crate::entry_states::EntryStates;
use crate::record::{Record, Restore, SavedDirectory};
use crate::repositories::Repositories;
use crate::restore::{
    RestoreContext, Selection, former_version_suffix, is_selected, parse_snapshot,
    select_directories, working_directory,
};
use crate::restore_output::RestoreOutcome;
use crate::restore_plan::{PlanInput, create_plan};
use crate::scan::ScanScope;

/// Reverts the latest restore of files for a run. If the user has not named a run, reverts the
/// latest restore in the current project.
pub fn undo_restore(
    context: &RestoreContext<'_>,
    run: Option<RunId>,
) -> Result<(Record, Vec<RestoreOutcome>), Failure> {
    let (mut record, time) = find_latest(context, run)?;
    if !context.request.dry_run {
        context.refuse_while_used(&record)?;
    }
    let mut outcomes = Vec::new();
    for (at, only) in select_directories(context, &record, |it| changed_snapshots(it, time))? {
        let is_part = |it: &SavedDirectory| it.restores.last().is_some_and(|it| it.time == time);
        if is_part(&record.directories[at]) {
            outcomes.push(undo_directory(context, &mut record, at, only.as_ref())?);
        }
    }
    Ok((record, outcomes))
}

/// Returns the IDs of the snapshots needed to undo the restore that started at `time`.
fn changed_snapshots(directory: &SavedDirectory, time: Time) -> Vec<&str> {
    let last = directory.restores.last().filter(|restore| restore.time == time);
    last.map_or(Vec::new(), |restore| vec![&directory.snapshot, &restore.before])
}

/// Returns the latest restore that can still be undone: the record that contains it, and its time.
fn find_latest(
    context: &RestoreContext<'_>,
    run: Option<RunId>,
) -> Result<(Record, Time), Failure> {
    let mut latest: Option<(Record, Time)> = None;
    let here = if run.is_some() { None } else { Some(working_directory()?) };
    let runs = run.map_or_else(|| context.store.ids(), |run| vec![run]);
    for run in runs {
        let Some(record) = context.store.read_record(run)? else { continue };
        let related = record
            .directories
            .iter()
            .filter(|directory| here.as_ref().is_none_or(|here| directory.is_related(here)));
        let time = related.filter_map(|it| it.restores.last()).map(|it| it.time).max();
        if let Some(time) = time.filter(|time| latest.as_ref().is_none_or(|(_, it)| it < time)) {
            latest = Some((record, time));
        }
    }
    latest.ok_or_else(|| {
        let place = here.map_or_else(String::new, |here| format!(" in {}", here.display()));
        Failure::new(Exit::Usage, format!("there is no restore to undo{place}"))
    })
}

fn undo_directory(
    context: &RestoreContext<'_>,
    record: &mut Record,
    at: usize,
    only: Option<&Selection>,
) -> Result<RestoreOutcome, Failure> {
    let RestoreContext { store, packs, state_dir, request } = context;
    let path = record.directories[at].path.clone();
    let Some(last) = record.directories[at].restores.last().cloned() else {
        return Ok(RestoreOutcome::unchanged(&path));
    };
    crate::check_bound_directory(&path)?;
    let snapshot = parse_snapshot(&last.before)?;
    let wanted = Arc::new(Inventory::of_snapshot(snapshot, packs)?);
    let all = match &last.end {
        Some(end) => end.clone(),
        None => reconstruct_end(context, &path, &last, &wanted)?,
    };
    let mut end = all.clone();
    end.0.retain(|path, _| is_selected(path, only));
    let mut repositories = find_repositories(&wanted, &all);
    repositories.retain(|repository| is_selected(repository, only));
    let suffix = former_version_suffix("restore", record.run);
    let scope = ScanScope {
        wanted: Arc::clone(&wanted),
        end: Arc::new(end.clone()),
        repositories: Arc::new(find_repositories(&wanted, &all)),
        suffix: suffix.clone(),
    };
    let index = context.index(&path);
    let current = scope.scan(&path, state_dir, index.as_ref(), &Arc::default())?;
    let plan = create_plan(&PlanInput {
        wanted: &wanted,
        end: &end,
        current: &current,
        repositories: &repositories,
        removes_added: true,
        suffix: &suffix,
    });
    if !request.dry_run {
        let restoration =
            Restoration { path: &path, snapshot, wanted: &wanted, packs, plan: &plan };
        restoration.apply(index.as_ref())?;
        let mut rest = all;
        rest.0.retain(|path, _| !is_selected(path, only));
        let restores = &mut record.directories[at].restores;
        restores.pop();
        if !rest.0.is_empty() {
            restores.push(Restore { end: Some(rest), ..last });
        }
        store.write_record(record)?;
    }
    Ok(RestoreOutcome::new(&path, &path, plan, &current, &wanted))
}

/// Finds the version control repositories that either existed before a restore or were recreated by
/// it.
fn find_repositories(wanted: &Inventory, end: &EntryStates) -> Repositories {
    let mut all = wanted.clone();
    for (path, state) in &end.0 {
        if let Some(state) = state {
            all.insert(path, *state);
        }
    }
    Repositories::find(&all)
}

/// Reconstructs which files a restore changed, for records from older releases that lack this
/// information. Those releases restored every file that differed from the snapshot.
fn reconstruct_end(
    context: &RestoreContext<'_>,
    path: &Path,
    restore: &Restore,
    before: &Inventory,
) -> Result<EntryStates, Failure> {
    let restored = Inventory::of_snapshot(parse_snapshot(&restore.restored)?, &context.packs)?;
    let mut end = EntryStates::changed(before, &restored);
    // New entries were kept, unless the restore used `--exact`.
    end.0.retain(|entry, state| state.is_some() || path.join(entry).symlink_metadata().is_err());
    Ok(end)
}
