//! Restores the files that a run has removed or changed, for `tenon runs restore`.
//!
//! Before the first change, the replaced files are saved and the planned changes are recorded.
//! Therefore, an interrupted restore can be repeated, and each restore can be undone.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tenon_blobs::{
    EntryKind, Ignore, Inventory, LocalStore, Options, SnapshotId, SnapshotIndex, restore_into,
};
use tenon_engine::{RunId, Time};
use tenon_history::Store;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;

use crate::apply_restore::Restoration;
use crate::change_report::count_changes;
use crate::entry_states::EntryStates;
use crate::interrupted_run::record_interrupted_run;
use crate::record::{ChangeCounts, Record, Restore, SavedDirectory};
use crate::repositories::Repositories;
use crate::restore_output::{RestoreOutcome, RestoreReport};
use crate::restore_plan::{Plan, PlanInput, create_plan};
use crate::save_filter::SaveFilter;
use crate::scan::{ScanScope, bound_directory_options, estimate_end, exclude_state_directory};
use crate::store::ProtectionStore;
use crate::undo::undo_restore;
use crate::{Destination, OpenBackend};

/// The files and directories that the user has selected with `--only`. A directory includes
/// everything inside it.
pub type Selection = BTreeSet<PathBuf>;

/// The options of `tenon runs restore`.
pub struct RestoreRequest {
    /// `None` selects the newest run that has changed the current project.
    pub run: Option<RunId>,
    /// A new directory for the saved files. `None` restores them at their original paths.
    pub to: Option<PathBuf>,
    /// The files and directories to restore. Empty for all of them.
    pub only: Vec<PathBuf>,
    /// Whether files that did not exist before the run are deleted.
    pub exact: bool,
    /// Whether the latest restore is reverted instead.
    pub undo: bool,
    pub dry_run: bool,
}

/// The backup store and settings shared by all restore operations.
pub struct RestoreContext<'a> {
    pub store: ProtectionStore,
    pub packs: LocalStore,
    pub state_dir: &'a Path,
    pub request: &'a RestoreRequest,
}

/// Restores the files of a run, or reverts a restore. `open_backend` is only called if the process of
/// the run was killed.
pub fn restore<'a>(
    runs: &Store,
    state_dir: &Path,
    request: &'a RestoreRequest,
    open_backend: &OpenBackend<'_>,
) -> Result<RestoreReport<'a>, Failure> {
    let store = ProtectionStore::new(state_dir);
    let packs = store.open_chunks(&AtomicBool::new(false))?;
    let context = RestoreContext { store, packs, state_dir, request };
    let (record, outcomes) = match request.undo {
        true => undo_restore(&context, request.run)?,
        false => restore_run(&context, runs, open_backend)?,
    };
    context.packs.close()?;
    Ok(RestoreReport { run: record.run, request, outcomes })
}

fn restore_run(
    context: &RestoreContext<'_>,
    runs: &Store,
    open_backend: &OpenBackend<'_>,
) -> Result<(Record, Vec<RestoreOutcome>), Failure> {
    let request = context.request;
    let mut record = match request.run {
        Some(run) => context.record(run)?,
        None => context.newest_change()?,
    };
    if request.to.is_none() && !request.dry_run {
        context.refuse_while_used(&record)?;
        record_interrupted_run(context, runs, open_backend, &mut record)?;
    }
    let selected = select_directories(context, &record, |directory| vec![&directory.snapshot])?;
    let time = terminal::now();
    let mut outcomes = Vec::new();
    for (at, only) in selected {
        outcomes.push(match &request.to {
            Some(to) => restore_to_new_directory(context, &record, at, only.as_ref(), to)?,
            None => restore_in_place(context, &mut record, at, only.as_ref(), time)?,
        });
    }
    Ok((record, outcomes))
}

impl RestoreContext<'_> {
    /// Loads the backup record of the given run, which lists the directories saved before it
    /// started.
    pub fn record(&self, run: RunId) -> Result<Record, Failure> {
        let record = self.store.read_record(run)?.filter(|record| !record.directories.is_empty());
        record.ok_or_else(|| {
            let message = format!("nothing was saved before run {run}");
            Failure::new(Exit::Usage, message).hint(
                "only directories that are bound with -w are saved, if a task may write into them; the oldest are deleted when \
                 the saved files take too much space",
            )
        })
    }

    /// Returns the backup record of the latest run that changed files in the current project. This
    /// covers backups of the working directory, its ancestors and its subdirectories.
    fn newest_change(&self) -> Result<Record, Failure> {
        let here = working_directory()?;
        let mut is_elsewhere = false;
        for run in self.store.ids() {
            let Some(mut record) = self.store.read_record(run)? else { continue };
            if !record.directories.iter().any(|directory| directory.is_related(&here)) {
                is_elsewhere = true;
                continue;
            }
            if record.changes().is_none() && !self.store.is_running(run) {
                count_changes(&self.store, &self.packs, self.state_dir, &mut record)?;
            }
            let mut changed = record.directories.iter().filter(|directory| directory.is_changed());
            if changed.any(|directory| directory.is_related(&here)) {
                return Ok(record);
            }
        }
        let message = format!("no run has removed or changed anything in {}", here.display());
        let failure = Failure::new(Exit::Usage, message);
        Err(match is_elsewhere {
            true => failure.hint(
                "to restore a run of another directory, change to that directory, or give the ID of the run: `tenon runs list`",
            ),
            false => failure,
        })
    }

    /// Fails if a running pipeline uses any of the record's directories, because a restore would
    /// change files under its steps.
    pub fn refuse_while_used(&self, record: &Record) -> Result<(), Failure> {
        for run in self.store.ids().into_iter().filter(|run| self.store.is_running(*run)) {
            let Some(other) = self.store.read_record(run)? else { continue };
            let is_used = |it: &&SavedDirectory| {
                other.directories.iter().any(|used| used.is_related(&it.path))
            };
            if let Some(used) = record.directories.iter().find(is_used) {
                let message = format!("run {run} is still using {}", used.path.display());
                return Err(Failure::new(Exit::Usage, message).hint(format!(
                    "wait for the end of the run, cancel it with `tenon runs cancel {run}`, or restore into another directory with --to DIR"
                )));
            }
        }
        Ok(())
    }

    /// Loads the index file of a saved directory. It shows which files have not changed since the
    /// last save, so that they need not be read again.
    pub fn index(&self, directory: &Path) -> Option<SnapshotIndex> {
        Some(self.store.index(directory))
    }
}

/// Returns the path of the working directory, even if a step has replaced the directory during a
/// run.
pub fn working_directory() -> Result<PathBuf, Failure> {
    let named = || std::env::var_os("PWD").map(PathBuf::from).filter(|path| path.is_absolute());
    std::env::current_dir().ok().or_else(named).ok_or_else(|| {
        Failure::new(Exit::Environment, "the working directory does not exist")
            .hint("give the ID of the run: `tenon runs list`")
    })
}

/// Parses the snapshot ID that a record contains.
pub fn parse_snapshot(id: &str) -> Result<SnapshotId, Failure> {
    id.parse().map_err(|error| Failure::new(Exit::Internal, format!("snapshot {id}: {error}")))
}

/// Returns the file name suffix for an old version restored next to the current file. It includes a
/// prefix of the run ID, so that users can find the run.
pub fn former_version_suffix(what: &str, run: RunId) -> String {
    format!("before-{what}-{:.10}", run.to_string())
}

/// Selects the directories to restore, based on the `--only` paths.
///
/// Returns each directory's index in the record and its selected paths (`None` means all). Fails if
/// an `--only` path is not in any snapshot.
pub fn select_directories<'a>(
    context: &RestoreContext<'_>,
    record: &'a Record,
    snapshots: impl Fn(&'a SavedDirectory) -> Vec<&'a str>,
) -> Result<Vec<(usize, Option<Selection>)>, Failure> {
    let only = &context.request.only;
    if only.is_empty() {
        return Ok((0..record.directories.len()).map(|at| (at, None)).collect());
    }
    let mut selected = Vec::new();
    let mut found: BTreeSet<&PathBuf> = BTreeSet::new();
    for (at, directory) in record.directories.iter().enumerate() {
        let mut paths = BTreeSet::new();
        for snapshot in snapshots(directory) {
            let entries = Inventory::of_snapshot(parse_snapshot(snapshot)?, &context.packs)?;
            for named in only {
                if let Some(path) = find_entry(&directory.path, named, &entries) {
                    paths.insert(path);
                    found.insert(named);
                }
            }
        }
        if !paths.is_empty() {
            selected.push((at, Some(paths)));
        }
    }
    match only.iter().find(|named| !found.contains(named)) {
        None => Ok(selected),
        Some(missing) => {
            let message = format!("{} did not exist before run {}", missing.display(), record.run);
            Err(Failure::new(Exit::Usage, message)
                .hint("--dry-run without --only lists what the run has removed or changed"))
        }
    }
}

/// Resolves an `--only` path to a backed-up file or directory. The path can be relative to the
/// working directory or to the backed-up directory.
fn find_entry(directory: &Path, named: &Path, entries: &Inventory) -> Option<PathBuf> {
    let normalize = |path: &Path| {
        path.components().fold(PathBuf::new(), |mut plain, part| {
            match part {
                Component::ParentDir => drop(plain.pop()),
                Component::CurDir => {}
                part => plain.push(part),
            }
            plain
        })
    };
    let from_here = std::path::absolute(named).ok().map(|path| normalize(&path));
    let from_here = from_here.and_then(|path| Some(path.strip_prefix(directory).ok()?.to_owned()));
    let from_top = (!named.is_absolute()).then(|| normalize(named));
    [from_here, from_top].into_iter().flatten().find(|path| entries.get(path).is_some())
}

/// Returns whether `--only` selects a file or directory. Without `--only`, everything is selected.
pub fn is_selected(path: &Path, only: Option<&Selection>) -> bool {
    only.is_none_or(|only| only.iter().any(|one| path.starts_with(one)))
}

/// Writes all saved files into a new directory, and leaves the original directory unchanged.
fn restore_to_new_directory(
    context: &RestoreContext<'_>,
    record: &Record,
    at: usize,
    only: Option<&Selection>,
    to: &Path,
) -> Result<RestoreOutcome, Failure> {
    let directory = &record.directories[at];
    // If several directories are restored, each one gets its own subdirectory.
    let subdirectory = directory.path.file_name().filter(|_| record.directories.len() > 1);
    let to = Destination::new(to, subdirectory)?;
    let snapshot = parse_snapshot(&directory.snapshot)?;
    let entries = Inventory::of_snapshot(snapshot, &context.packs)?;
    let paths = entries.iter().map(|(path, _)| path).filter(|path| is_selected(path, only));
    let restored: BTreeSet<PathBuf> = paths.map(Path::to_owned).collect();
    if !context.request.dry_run {
        let options =
            Options { only_paths: Some(Arc::new(restored.clone())), ..Options::default() };
        restore_into(snapshot, &to.create()?, to.path(), &context.packs, None, &options)?;
    }
    let plan = Plan { restored, ..Plan::default() };
    Ok(RestoreOutcome::new(&directory.path, to.path(), plan, &Inventory::default(), &entries))
}

/// Restores the files that the run has removed or changed, at their original paths.
fn restore_in_place(
    context: &RestoreContext<'_>,
    record: &mut Record,
    at: usize,
    only: Option<&Selection>,
    time: Time,
) -> Result<RestoreOutcome, Failure> {
    let RestoreContext { store, packs, state_dir, request } = context;
    let directory = &record.directories[at];
    let path = directory.path.clone();
    crate::check_bound_directory(&path)?;
    let snapshot = parse_snapshot(&directory.snapshot)?;
    let wanted = Arc::new(Inventory::of_snapshot(snapshot, packs)?);
    let suffix = former_version_suffix("run", record.run);
    let index = context.index(&path);
    let scope = ScanScope::of_snapshot(&wanted, &suffix);
    let current = scope.scan(&path, state_dir, index.as_ref(), &Arc::default())?;
    let mut end = match &directory.end {
        Some(end) => end.clone(),
        None if directory.changes == Some(ChangeCounts::default()) => EntryStates::default(),
        None => estimate_end(&path, &wanted, &current, store.last_sign_of(record.run)),
    };
    end.0.retain(|path, _| is_selected(path, only));
    let mut repositories = Repositories::find(&wanted);
    // If `--only` selects single files of a repository, they are restored like other files.
    repositories.retain(|repository| is_selected(repository, only));
    let situation = PlanInput {
        wanted: &wanted,
        end: &end,
        current: &current,
        repositories: &repositories,
        removes_added: false,
        suffix: &suffix,
    };
    let mut plan = create_plan(&situation);
    let mut present = current;
    if request.exact {
        let saved = &record.directories[at];
        present = add_new_entries(context, saved, &wanted, &mut plan, only, index.as_ref())?;
    }
    let outcome = |plan| RestoreOutcome::new(&path, &path, plan, &present, &wanted);
    if request.dry_run || plan.is_empty() {
        return Ok(outcome(plan));
    }
    let restoration = Restoration { path: &path, snapshot, wanted: &wanted, packs, plan: &plan };
    let touched = repositories.iter().filter(|repository| {
        plan.restored.iter().chain(&plan.removed).any(|path| path.starts_with(repository))
    });
    let touched = touched.map(Path::to_owned).collect();
    let replaced = restoration.save_replaced(state_dir, index.as_ref(), touched)?;
    let before = replaced.id.to_string();
    let entry = Restore { time, restored: before.clone(), before, end: Some(restoration.end()) };
    record.directories[at].restores.push(entry);
    store.write_record(record)?;
    restoration.apply(Some(&replaced.index))?;
    Ok(outcome(plan))
}

/// Extends the restore plan to remove all files that did not exist before the run, as `--exact`
/// requires. Files that are never backed up, such as build output and unreadable files, are kept.
fn add_new_entries(
    context: &RestoreContext<'_>,
    directory: &SavedDirectory,
    wanted: &Inventory,
    plan: &mut Plan,
    only: Option<&Selection>,
    index: Option<&SnapshotIndex>,
) -> Result<Inventory, Failure> {
    let options = Options {
        ignore: exclude_state_directory(Ignore::default(), context.state_dir, &directory.path),
        filter: SaveFilter::new(&directory.path).to_filter(),
        ..bound_directory_options()
    };
    let present = Inventory::of_directory(&directory.path, index, &options)?;
    let is_kept = |path: &Path| {
        plan.kept.iter().any(|kept| {
            let former = kept.former.as_ref();
            path.starts_with(&kept.path) || former.is_some_and(|former| path.starts_with(former))
        })
    };
    let new = present.iter().filter(|(path, entry)| {
        entry.kind != EntryKind::Unreadable
            && !directory.left_out.covers(path)
            && wanted.get(path).is_none()
            && is_selected(path, only)
            && !is_kept(path)
    });
    let new: Vec<PathBuf> = new.map(|(path, _)| path.to_owned()).collect();
    plan.removed.extend(new);
    Ok(present)
}
