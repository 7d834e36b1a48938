//! Shells and commands in the environment of a step, for users who want to find out why the step
//! failed.

use std::fmt::Debug;
use std::path::Path;

use futures_util::stream::{Stream, StreamExt as _};
pub use tenon_entrypoint::{TerminalInput, TerminalSize};
use tenon_proto::agent::v1::{AttemptId, ended::Outcome};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

use crate::cancel::Cancel;
use crate::codes;
use crate::error::BackendError;
use crate::failure::Failure;
use futures_util::future::BoxFuture;

/// The command that a shell runs if the user specifies none. It starts bash if the image contains
/// it, and sh otherwise.
const DEFAULT_COMMAND: [&str; 3] =
    ["sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"];

/// A request to run a shell or a command in the environment of a step.
#[derive(Clone, Debug, Default)]
pub struct ShellRequest {
    /// The name of the step in whose image and environment the command runs.
    pub step: String,
    /// The command and its arguments. Empty if the user wants an interactive shell.
    pub command: Vec<String>,
    /// The size of the user's terminal, or `None` if the command runs without a terminal.
    pub terminal: Option<TerminalSize>,
    /// The value of the variable `TERM`, which names the type of the user's terminal.
    pub term: Option<String>,
    /// The files that the steps wrote under `/tekton`, as pairs of path and content. Used if the
    /// task attempt's directories no longer exist.
    pub left: Vec<(String, Vec<u8>)>,
    /// The name of the directory holding this shell's copies of the run's workspaces. It is deleted
    /// when the shell closes. `None` if the shell uses the originals.
    pub claims: Option<String>,
    /// Allows the caller to stop the command, even before it has started.
    pub cancel: Cancel,
}

impl ShellRequest {
    pub(crate) fn command_line(&self) -> Vec<String> {
        match self.command.is_empty() {
            true => DEFAULT_COMMAND.map(str::to_owned).to_vec(),
            false => self.command.clone(),
        }
    }
}

/// A piece of the output of a command that a user has started in a shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TerminalOutput {
    /// Bytes for the terminal, or for standard output if there is no terminal.
    Output(Vec<u8>),
    /// Bytes for standard error. Only used if there is no terminal.
    Error(Vec<u8>),
}

/// The input and output channels between the user and a command. Dropping the sender of `typed`
/// kills the command.
pub struct Streams {
    /// Receives what the user types, and changes of the terminal.
    pub typed: mpsc::Receiver<TerminalInput>,
    /// Sends the output of the command to the user.
    pub shown: mpsc::Sender<TerminalOutput>,
}

/// A step that has just failed, and whose containers and files still exist.
#[derive(Clone, Debug)]
pub struct FailedStep {
    /// The attempt that the failed step belongs to.
    pub attempt: AttemptId,
    /// The name of the step that has failed.
    pub step: String,
    /// The exit code of the failed step.
    pub exit_code: i32,
    /// The path of the step's script inside the container, or `None` if the step does not consist
    /// of a single script.
    pub script: Option<String>,
}

/// A handler that is called when a step fails, before its containers and files are removed.
pub trait OnFailure: Debug + Send + Sync {
    /// Handles the failure of a step. The attempt ends when this function returns.
    fn failed<'a>(&'a self, step: FailedStep, door: &'a dyn StepShells) -> BoxFuture<'a, ()>;
}

/// Opens shells in the environment of a step that has failed.
pub trait StepShells: Send + Sync {
    /// Runs a command for the user in the environment of the failed step, and returns its exit
    /// code.
    fn open<'a>(
        &'a self,
        order: ShellRequest,
        streams: Streams,
    ) -> BoxFuture<'a, Result<i32, BackendError>>;
}

/// Forwards input and output between the user and a command until the command has ended. Returns
/// false if the user has disconnected before that.
pub async fn transfer(
    streams: Streams,
    input: impl AsyncWrite + Send,
    output: impl Stream<Item = TerminalOutput> + Send,
) -> bool {
    let Streams { mut typed, shown } = streams;
    let typing = async {
        let mut input = std::pin::pin!(input);
        while let Some(frame) = typed.recv().await {
            let sent = async {
                input.write_all(&frame.encode()).await?;
                input.flush().await
            };
            if sent.await.is_err() {
                // The command has ended, but some of its output may still arrive.
                std::future::pending::<()>().await;
            }
        }
    };
    let showing = async {
        let mut output = std::pin::pin!(output);
        while let Some(one) = output.next().await {
            if shown.send(one).await.is_err() {
                return false;
            }
        }
        true
    };
    tokio::select! {
        () = typing => false,
        () = shown.closed() => false,
        is_over = showing => is_over,
    }
}

impl Failure {
    /// Converts the failure to the error that the user sees when a shell cannot be opened.
    pub(crate) fn into_shell_error(self, data_dir: &Path) -> BackendError {
        let code = match &self {
            Failure::Infra { reason, .. } => reason,
            Failure::Stopped => codes::SHELL_STOPPED,
            _ => codes::SHELL_REFUSED,
        };
        let message = match self.into_outcome(data_dir) {
            Outcome::Refused(refused) => refused.message,
            Outcome::Infra(infra) => infra.message,
            Outcome::Stopped(_) | Outcome::Ran(_) | Outcome::Known(_) => {
                "the shell was stopped".to_owned()
            }
        };
        BackendError { code, message }
    }
}
