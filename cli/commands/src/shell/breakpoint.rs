//! Opens a shell for a step that has stopped at a breakpoint, while another process executes the
//! run.

use std::path::Path;

use tenon_history::{RunStatus, Store, Summary};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_task::pod::breakpoints::HeldStep;
use tenon_task::shell::ShellRequest;

use super::{in_progress_failure, open_on_backend};
use crate::args::ShellArgs;
use crate::run_source::find_attempts;
use crate::step_shell::terminal;
use crate::stored_request::StoredRequest;

/// Returns the task attempt of a run that has stopped at a breakpoint, or `None` if there is none.
pub fn find_stopped_attempt(state_dir: &Path, run: &Summary) -> Result<Option<AttemptId>, Failure> {
    if run.status != RunStatus::Running {
        return Ok(None);
    }
    let data_dir = state_dir.join("agent");
    for attempt in find_attempts(&data_dir, run.id) {
        let held = HeldStep::find(&data_dir, &attempt).map_err(|error| {
            let message =
                format!("cannot check whether run {} has stopped at a breakpoint: {error}", run.id);
            Failure::new(Exit::Environment, message)
        })?;
        if held.is_some() {
            return Ok(Some(attempt));
        }
    }
    Ok(None)
}

/// Opens a shell in the environment of a step that has stopped at a breakpoint, or runs a command
/// there. Returns the exit code of the shell or command.
pub fn open(
    args: &ShellArgs,
    state_dir: &Path,
    store: &Store,
    run: &Summary,
    attempt: AttemptId,
) -> Result<i32, Failure> {
    let request = StoredRequest::load(store, run.id)?;
    let request = request.ok_or_else(|| in_progress_failure(&run.id.to_string(), ""))?;
    let name = format!("a step of {}", attempt.task_run);
    let task = TaskInvocation { attempt: Some(attempt), ..TaskInvocation::default() };
    let step = args.step.clone().unwrap_or_default();
    let order = ShellRequest { step, command: args.command.clone(), ..terminal::create_order() };
    open_on_backend(&request.backend(state_dir, run.id)?, &task, &order, &name, || ())
}
