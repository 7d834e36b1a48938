//! Finds and removes the containers and directories of steps that `tenon run --keep` has kept, so
//! that users can inspect them.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use tenon_engine::RunId;
use tenon_history::Store;
use tenon_kubernetes_backend::find_kept_run;
use tenon_process::exit::{Exit, Failure};
use tenon_process::{runtime, terminal};
use tenon_protect::disk_usage;
use tenon_proto::agent::v1::AttemptId;
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::owner::Owner;
use tenon_task::policy::Policy;

use crate::args::BackendChoice;
use crate::backend::{self, BackendConfig};
use crate::stored_request::StoredRequest;

/// Returns the disk usage, in bytes, of the directories that `tenon run --keep` preserved for a
/// run.
pub fn kept_bytes(state_dir: &Path, run: RunId) -> u64 {
    let data_dir = state_dir.join("agent");
    let prefix = format!("{}-", run.to_string().to_lowercase());
    let attempts = fs::read_dir(data_dir.join("pods")).into_iter().flatten().flatten();
    let attempts =
        attempts.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    let of_run = disk_usage(&data_dir.join("runs").join(run.to_string()));
    of_run + attempts.map(|entry| disk_usage(&entry.path())).sum::<u64>()
}

/// Removes all containers and directories that `tenon run --keep` has kept for a run. Does nothing
/// if there are none. With `force`, objects in an unavailable Kubernetes cluster are left there.
pub fn remove_kept(
    state_dir: &Path,
    store: &Store,
    run: RunId,
    force: bool,
) -> Result<(), Failure> {
    let Some(record) = find_kept_run(&state_dir.join("agent"), &run.to_string()) else {
        return remove_with_backend(state_dir, store, run, false);
    };
    match remove_with_backend(state_dir, store, run, true) {
        Err(failure) if force => {
            terminal::note(&format!(
                "the objects with the label tenon.dev/run={run} stay in Kubernetes: {}",
                failure.message
            ));
            fs::remove_dir_all(&record).map_err(|error| {
                Failure::new(
                    Exit::Environment,
                    format!("cannot remove {}: {error}", record.display()),
                )
            })
        }
        removed => removed.map_err(|failure| {
            failure
                .hint(format!("`tenon runs remove --force {run}` leaves its objects in Kubernetes"))
        }),
    }
}

fn remove_with_backend(
    state_dir: &Path,
    store: &Store,
    run: RunId,
    is_on_kubernetes: bool,
) -> Result<(), Failure> {
    let data_dir = state_dir.join("agent");
    let of_run = data_dir.join("runs").join(run.to_string());
    let left = find_attempts(&data_dir, run);
    if left.is_empty() && !of_run.is_dir() && !is_on_kubernetes {
        return Ok(());
    }
    let request = StoredRequest::load(store, run).ok().flatten();
    let stored = request.as_ref().map_or(BackendChoice::Auto, |request| request.backend);
    let config = BackendConfig {
        data_dir,
        owner: Owner::Process,
        keep: false,
        image_map: None,
        backend: if is_on_kubernetes { BackendChoice::Cluster } else { stored },
        kube: request.map(|request| request.kube).unwrap_or_default(),
        policy: Policy::default(),
        house: HousekeepingOptions::default(),
        tell: false,
        on_failure: None,
    };
    let stays = |why: &dyn Display| {
        Failure::new(
            Exit::Environment,
            format!("cannot remove run {run} and its kept files: {why}"),
        )
    };
    runtime()?.block_on(async {
        let backend = backend::open_backend(&config).await?;
        backend.cleanup(&run.to_string(), false).await.map_err(|error| stays(&error))?;
        for attempt in &left {
            backend.forget(attempt).await;
        }
        match find_attempts(&config.data_dir, run).is_empty() {
            true => Ok(()),
            false => Err(stays(&"not all of its directories can be removed")),
        }
    })
}

/// Returns the highest placement number among a task attempt's preserved directories, or 1 if there
/// are none. The placement number increases when an attempt is reassigned after losing its agent.
pub fn latest_placement(state_dir: &Path, run: RunId, task_run: &str, attempt: u32) -> u32 {
    let left = find_attempts(&state_dir.join("agent"), run);
    let its = left.iter().filter(|it| it.task_run == task_run && it.attempt == attempt);
    its.map(|it| it.placement).max().unwrap_or(1)
}

/// Returns the task attempts of a run whose directories exist. The name of such a directory
/// consists of the run ID, the TaskRun, the number of the attempt, and the number of the placement.
pub fn find_attempts(data_dir: &Path, run: RunId) -> Vec<AttemptId> {
    let run_id = run.to_string();
    let entries = fs::read_dir(data_dir.join("pods")).into_iter().flatten().flatten();
    let attempt = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let rest = name.strip_prefix(&run_id.to_lowercase())?.strip_prefix('-')?;
        let mut parts = rest.rsplitn(3, '-');
        let placement = parts.next()?.parse().ok()?;
        let attempt = parts.next()?.parse().ok()?;
        let task_run = parts.next()?.to_owned();
        Some(AttemptId { run_id: run_id.clone(), task_run, attempt, placement })
    };
    entries.filter_map(attempt).collect()
}
