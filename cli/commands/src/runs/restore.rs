//! The command `tenon runs restore`, which the crate `protect` implements.

use std::path::Path;
use std::sync::Arc;

use tenon_engine::RunId;
use tenon_history::Store;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_protect::{RestoreRequest, restore};
use tenon_task::backend::Backend;
use tokio::runtime::Runtime;

use crate::args::RunsRestoreArgs;
use crate::backend::open_backend;
use crate::output::print_output;
use crate::run_source::find_run;
use crate::stored_request::StoredRequest;

/// Executes `tenon runs restore` for a run of this machine.
pub fn execute_restore(args: &RunsRestoreArgs, state_dir: &Path) -> Result<Exit, Failure> {
    let store = Store::new(state_dir);
    let run = args.run.as_ref().map(|name| find_run(&store, name)).transpose()?;
    let request = RestoreRequest {
        run: run.map(|run| run.id),
        to: args.to.clone(),
        only: args.only.clone(),
        exact: args.exact,
        undo: args.undo,
        dry_run: args.dry_run,
    };
    let report = restore(&store, state_dir, &request, &|run, runtime| {
        open_stored_backend(&store, state_dir, run, runtime)
    })?;
    print_output(args.output, &report.to_json(), || report.to_text())?;
    report.print_summary(state_dir);
    Ok(Exit::Success)
}

/// Starts the backend that has executed a run. Returns `None` if it is unknown or unavailable.
fn open_stored_backend(
    store: &Store,
    state_dir: &Path,
    run: RunId,
    runtime: &Runtime,
) -> Result<Option<Arc<dyn Backend>>, Failure> {
    let Some(request) = StoredRequest::load(store, run)? else { return Ok(None) };
    let stored = request.backend(state_dir, run)?;
    let opened = runtime.block_on(open_backend(&stored.to_config()));
    if let Err(failure) = &opened {
        terminal::note(&format!("steps of run {run} may still be running: {}", failure.message));
    }
    Ok(opened.ok())
}

/// Returns the error for users who try `tenon runs restore` with a run of a cluster. The command
/// only works for runs of this machine.
pub fn requires_local_run() -> Failure {
    Failure::new(Exit::Usage, "runs on a cluster only change copies of your files, so there is nothing to restore").hint(
        "`tenon runs files` downloads the files of such a run; --server \"\" selects the runs of this machine",
    )
}
