//! The command `tenon shell`: opens a shell in the environment of a step.
//!
//! If the run has ended, the environment is created again from the stored run. If the run is still
//! in progress, the shell uses the existing environment ([`crate::step_shell::on_failure`]).

mod breakpoint;
mod cluster_shell;

use std::path::Path;
use std::sync::Mutex;

use futures_util::future::BoxFuture;
use tenon_common::ended_run::EndedRun;
use tenon_history::{RunFile, RunStatus, Store, Summary};
use tenon_process::exit::{Exit, Failure};
use tenon_process::runtime;
use tenon_process::signals::Signals;
use tenon_proto::agent::v1::{TaskInvocation, report};
use tenon_task::backend::Sink;
use tenon_task::error::BackendError;
use tenon_task::record::PendingMark;
use tenon_task::shell::ShellRequest;

use crate::args::ShellArgs;
use crate::run_source::{find_run, latest_placement};
use crate::step_shell::select_step::select_step;
use crate::step_shell::terminal;
use crate::stored_request::secrets::load_secrets;
use crate::stored_request::{StoredBackend, StoredRequest};
use crate::{backend, codes};

/// Executes the command `tenon shell`.
pub fn execute_shell(
    args: &ShellArgs,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    let code = match server {
        Some(server) => cluster_shell::open(args, server)?,
        None => {
            let store = Store::new(state_dir);
            let run = find_run(&store, &args.run)?;
            match breakpoint::find_stopped_attempt(state_dir, &run)? {
                Some(attempt) => breakpoint::open(args, state_dir, &store, &run, attempt)?,
                None => open_for_ended_run(
                    args,
                    state_dir,
                    &store,
                    &run,
                    load_ended_run(&store, &run)?,
                )?,
            }
        }
    };
    // The command can return any exit code, which `Exit` cannot represent. No cleanup is left at
    // this point.
    std::process::exit(code)
}

/// Loads the stored request of a finished run, from which a step's environment can be recreated.
/// Fails if the run is still in progress.
fn load_ended_run(store: &Store, run: &Summary) -> Result<StoredRequest, Failure> {
    let refuse = |why: &str| Failure::new(Exit::Usage, format!("run {} {why}", run.id));
    match run.status {
        RunStatus::Running | RunStatus::Pending => {
            let more = "; `tenon run --on-failure shell` opens a shell during the run";
            return Err(in_progress_failure(&run.id.to_string(), more));
        }
        RunStatus::Interrupted => {
            return Err(refuse("was interrupted, because its process was killed")
                .hint("the next `tenon run` records its end; after that, `tenon shell` works"));
        }
        _ => {}
    }
    let request = StoredRequest::load(store, run.id)?;
    request.ok_or_else(|| {
        refuse("has no stored request, so its steps cannot be recreated")
            .hint("start the run again")
    })
}

fn in_progress_failure(run: &str, more: &str) -> Failure {
    let message = format!("run {run} is still in progress");
    let hint = format!("`tenon runs wait {run}` waits for its end{more}");
    Failure::new(Exit::Usage, message).hint(hint)
}

fn open_for_ended_run(
    args: &ShellArgs,
    state_dir: &Path,
    store: &Store,
    run: &Summary,
    request: StoredRequest,
) -> Result<i32, Failure> {
    let stored = store.get(run.id, RunFile::Objects)?;
    let shown = store.objects(run.id)?.unwrap_or_default();
    tenon_protect::check_bound_directories(&request.original.submission)?;
    let stored_backend = request.backend(state_dir, run.id)?;
    let claim_access = request.claim_access(run);
    claim_access.check(state_dir, &request.original.submission)?;
    let bound: Vec<_> = tenon_protect::uncopied_directories(&request.original.submission).collect();
    if request.original.submission.has_separate_workspaces() {
        tenon_process::terminal::wrapped_note(
            "the separate workspaces of this run were deleted at its end, and are empty in this shell; \
             `tenon run --on-failure shell` opens a shell with the files of a failed task",
        );
    }
    let past = EndedRun::new(request.original, stored.as_deref(), &shown);
    let past = past.map_err(|error| Failure::new(Exit::Internal, error))?;
    let selected = select_step(past.objects(), &tenon_common::shown::summary(run), args)?;
    let secrets = load_secrets(past.secrets(), &args.file, &bound)?;
    let (claims, _held) = claim_access.directories(state_dir)?;
    let name = &selected.task_run.metadata.name;
    let number = (selected.attempt, latest_placement(state_dir, run.id, name, selected.attempt));
    let told = past.attempt(selected.task_run, number, secrets, &claims).map_err(|why| {
        Failure::new(
            Exit::Usage,
            format!("cannot recreate task {}: {}", selected.task, why.message),
        )
    })?;
    let order = ShellRequest {
        step: selected.step.clone(),
        command: args.command.clone(),
        left: told.left,
        ..terminal::create_order()
    };
    open_on_backend(&stored_backend, &told.task, &order, &selected.name(), || {
        selected.print_selection(&order);
    })
}

/// Starts a backend on this machine, opens a shell for a step in it, and returns the exit code of
/// the shell. Calls `begins` when the backend has started.
fn open_on_backend(
    stored_backend: &StoredBackend,
    task: &TaskInvocation,
    order: &ShellRequest,
    name: &str,
    begins: impl FnOnce(),
) -> Result<i32, Failure> {
    runtime()?.block_on(async {
        let mut signals = Signals::listen()?;
        let backend = backend::open_backend(&stored_backend.to_config()).await?;
        begins();
        let voice = BackendNotes::default();
        let stop = async {
            signals.next().await;
        };
        let code = terminal::connect_terminal(order, stop, |streams| {
            backend.shell(task, order, streams, &voice)
        });
        code.await.map_err(|error| shell_failure(&error, name))
    })
}

/// Creates the error for the user if a shell could not be opened, or ended unexpectedly.
fn shell_failure(error: &BackendError, step: &str) -> Failure {
    if error.code == codes::SHELL_STOPPED {
        return Failure::silent(Exit::Cancelled);
    }
    let what =
        if error.code == codes::SHELL_LOST { "lost the shell" } else { "cannot open a shell" };
    let message = format!("{what} in {step}: {}", error.message);
    Failure::new(Exit::Environment, message)
}

/// Prints notes and the progress of image downloads while a shell is being prepared.
#[derive(Default)]
struct BackendNotes {
    /// The operation whose progress was printed last, so that it is not printed again.
    last: Mutex<String>,
}

impl Sink for BackendNotes {
    fn report(&self, _: i64, _: report::What, _: Option<PendingMark>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn progress(&self, what: &str, _done: u64, total: u64) {
        let mut last = self.last.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if total > 0 && *last != what {
            what.clone_into(&mut last);
            tenon_process::terminal::note(what);
        }
    }

    fn note<'a>(&'a self, what: &'a str) -> BoxFuture<'a, ()> {
        tenon_process::terminal::note(what);
        Box::pin(async {})
    }
}
