//! Lets an agent leave the cluster without losing tasks or files.
//!
//! 1. The main loop opens a new session with 0 slots, so that the leader assigns no more tasks.
//!    Tasks that the leader has already assigned still run.
//! 2. When the main loop has no more tasks, the agent asks the cluster what still depends on it,
//!    and saves the workspaces of which it has the only copy.
//! 3. The agent shuts down and says goodbye.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tenon_proto::agent::v1::{ClaimUse, PrepareExitRequest, claim_use};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::codes;
use crate::serve_options::ServeOptions;
use crate::session::SessionError;
use crate::workspaces::Workspaces;

/// The delay before a leaving agent asks the cluster again whether it can exit.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The delay between two executions of the command that checks for an interruption notice.
const INTERRUPTION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The conditions under which an agent finishes its tasks and exits.
#[derive(Clone, Debug, Default)]
pub struct DepartureOptions {
    /// The time without tasks after which the agent exits.
    pub idle_timeout: Option<Duration>,
    /// The number of tasks after which the agent exits.
    pub task_limit: Option<usize>,
    /// A shell command that exits with 0 if the machine is about to be shut down. The agent then
    /// stops its tasks, so that they start again on other agents, and exits.
    pub interruption_command: Option<String>,
    /// A token that the caller cancels to make the agent finish its tasks and exit.
    pub request: CancellationToken,
    /// A counter that the agent increases for each task that it starts.
    pub started_tasks: Arc<AtomicUsize>,
}

/// Runs the interruption command repeatedly until it succeeds, and then cancels `interrupted`.
pub(crate) async fn watch_for_interruption(command: String, interrupted: CancellationToken) {
    let mut has_warned = false;
    loop {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &command]).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
        let problem = match shell.status().await {
            Ok(status) if status.success() => break,
            // The shell returns these exit codes if it cannot find or execute a program.
            Ok(status) if matches!(status.code(), Some(126 | 127)) => Some(status.to_string()),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        };
        if let Some(problem) = problem.filter(|_| !has_warned) {
            has_warned = true;
            tracing::warn!("cannot run --interruption-command ({problem}); will retry");
        }
        tokio::time::sleep(INTERRUPTION_CHECK_INTERVAL).await;
    }
    tracing::warn!("this machine is about to be shut down; moving its tasks to other agents");
    interrupted.cancel();
}

/// Waits until a leaving agent has no more tasks, and saves the workspaces that only it has. The
/// main loop sets `drained` while the agent is leaving and runs no tasks. Returns early if
/// `shutdown` is cancelled.
pub(crate) async fn prepare_exit(
    mut request: PrepareExitRequest,
    options: ServeOptions,
    workspaces: Workspaces,
    mut drained: watch::Receiver<bool>,
    shutdown: &CancellationToken,
) -> Result<(), SessionError> {
    let mut missing = Vec::new();
    loop {
        let ask = async {
            drained.wait_for(|drained| *drained).await.ok()?;
            Some(async { options.create_client()?.prepare_exit(request.clone()).await }.await)
        };
        let Some(Some(response)) = shutdown.run_until_cancelled(ask).await else { return Ok(()) };
        match response {
            Ok(mut remaining) if remaining.attempts == 0 => {
                remaining.unsaved.retain(|claim| !missing.contains(claim));
                if remaining.unsaved.is_empty() {
                    return Ok(());
                }
                request.saved =
                    save_all(&workspaces, remaining.unsaved, &mut missing, shutdown).await?;
            }
            Ok(_) => request.saved.clear(),
            Err(error) if error.code().starts_with("denied/") => return Err(to_error(&error)),
            Err(error) => tracing::warn!(%error, "cannot prepare to exit; will retry"),
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// Saves workspaces and returns them with their snapshots. Workspaces whose files are not on this
/// agent are added to `missing`.
async fn save_all(
    workspaces: &Workspaces,
    claims: Vec<ClaimUse>,
    missing: &mut Vec<ClaimUse>,
    shutdown: &CancellationToken,
) -> Result<Vec<ClaimUse>, SessionError> {
    let mut saved = Vec::new();
    for claim in claims {
        let name = &claim.name;
        tracing::info!("saving workspace {name}, which exists only on this agent");
        let snapshot =
            workspaces.save_unused(&claim, shutdown).await.map_err(|error| SessionError {
                code: codes::AGENT_WORKSPACE_NOT_SAVED.to_owned(),
                message: format!("cannot save workspace {name} before exiting: {error}"),
                hint:
                    "this agent has the only copy of the files; start it again with the same data \
                   directory"
                        .to_owned(),
            })?;
        match snapshot {
            Some(id) => saved.push(ClaimUse { from: Some(claim_use::From::Snapshot(id)), ..claim }),
            None => {
                tracing::warn!("cannot save workspace {name}: its files are not on this agent");
                missing.push(claim);
            }
        }
    }
    Ok(saved)
}

fn to_error(error: &tenon_client::Error) -> SessionError {
    SessionError { code: error.code().to_owned(), message: error.to_string(), hint: String::new() }
}
