//! The option `--on-failure shell` of `tenon run`: opens a shell when a step fails. The run waits
//! until the user exits the shell.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_task::shell::{FailedStep, OnFailure, ShellRequest, StepShells};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::terminal::{connect_terminal, create_order, is_interactive};
use super::terminal_lock::TerminalLock;
use crate::args::{OnFailureArgs, OnFailureChoice};
use crate::codes;

/// Fails if `--on-failure shell` cannot work, because there is no terminal or the run is on a
/// cluster.
pub fn check_terminal(args: &OnFailureArgs, server: Option<&str>) -> Result<(), Failure> {
    if args.on_failure == OnFailureChoice::End {
        return Ok(());
    }
    if server.is_some() {
        let message = "--on-failure shell only works for runs of this machine";
        return Err(
            Failure::new(Exit::Usage, message).hint("use --server '' to run it on this machine")
        );
    }
    if !is_interactive() {
        let message = "--on-failure shell requires a terminal for standard input and output";
        return Err(Failure::new(Exit::Usage, message)
            .hint("omit this flag, and open a shell after the run with `tenon shell`"));
    }
    Ok(())
}

/// Opens a shell for each step that fails, one after the other.
#[derive(Debug, Default)]
pub struct FailureShells {
    /// Makes other output wait while a shell uses the terminal.
    pub terminal: Arc<TerminalLock>,
    /// A token that is cancelled when the user cancels the run. This closes any open shell and
    /// prevents new ones.
    pub cancelled: CancellationToken,
    turn: Mutex<()>,
}

impl OnFailure for FailureShells {
    fn failed<'a>(&'a self, step: FailedStep, door: &'a dyn StepShells) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            if self.cancelled.is_cancelled() {
                return;
            }
            let _held = self.terminal.lock().await;
            let FailedStep { attempt, step, exit_code, script } = step;
            terminal::note(&format!(
                "step {step} of {} ended with exit code {exit_code}: this shell has the same environment, and the run continues \
                 when you exit it",
                attempt.task_run
            ));
            if let Some(script) = script {
                terminal::note(&format!("{script} runs the step again"));
            }
            let order = ShellRequest { step, ..create_order() };
            let opened = connect_terminal(&order, self.cancelled.cancelled(), |streams| {
                door.open(order.clone(), streams)
            });
            match opened.await {
                Err(error) if error.code != codes::SHELL_STOPPED => {
                    terminal::note(&format!("cannot open a shell: {}", error.message));
                }
                _ => terminal::note("the run continues"),
            }
        })
    }
}
