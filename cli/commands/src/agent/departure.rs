//! The options and signals that make `tenon agent` exit.

use tenon_agent::DepartureOptions;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::listen;
use tokio::signal::unix::{Signal, SignalKind};
use tokio_util::sync::CancellationToken;

use crate::args::{AgentArgs, BackendChoice};

/// Fails if the options for exiting cannot be used with the selected backend.
pub(super) fn check_flags(args: &AgentArgs) -> Result<(), Failure> {
    if args.backend == BackendChoice::Cluster && args.exit_after_tasks.is_some() {
        let message = "--exit-after-tasks cannot be used with --backend cluster, because such an \
                       agent receives whole runs";
        return Err(Failure::new(Exit::Usage, message).hint("use --exit-when-idle instead"));
    }
    Ok(())
}

/// Returns the conditions under which the agent leaves the cluster. Cancelling `request` makes the
/// agent finish its tasks and exit.
pub(super) fn options(args: &AgentArgs, request: CancellationToken) -> DepartureOptions {
    DepartureOptions {
        idle_timeout: args.exit_when_idle,
        task_limit: args.exit_after_tasks.map(|tasks| tasks as usize),
        // An empty command would succeed immediately.
        interruption_command: args.interruption_command.clone().filter(|it| !it.trim().is_empty()),
        request,
        ..DepartureOptions::default()
    }
}

/// Listens for the signals that stop an agent.
pub(super) struct AgentSignals {
    terminate: Signal,
    interrupt: Signal,
    finish: Signal,
    /// Whether the next SIGTERM lets running tasks finish, like SIGUSR1.
    finish_on_sigterm: bool,
}

impl AgentSignals {
    pub(super) fn listen(finish_on_sigterm: bool) -> Result<AgentSignals, Failure> {
        Ok(AgentSignals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            finish: listen(SignalKind::user_defined1())?,
            finish_on_sigterm,
        })
    }

    /// Waits for a signal that stops the running tasks. Signals that let the tasks finish cancel
    /// `finish` instead, and the wait continues.
    pub(super) async fn wait_for_stop(&mut self, finish: &CancellationToken) {
        loop {
            tokio::select! {
                _ = self.finish.recv() => {}
                _ = self.interrupt.recv() => return,
                _ = self.terminate.recv() => if !std::mem::take(&mut self.finish_on_sigterm) {
                    return;
                },
            }
            finish.cancel();
        }
    }
}
