//! Shells for users of a cluster.
//!
//! The coordinator requests a shell through the agent's session. Input and output then use a
//! separate connection. Otherwise a user who does not read the output could delay the agent's
//! heartbeats.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::poll_fn;
use tenon_client::Access;
use tenon_client::connect::{MAX_MESSAGE, connect};
use tenon_entrypoint::{TerminalInput, TypedReader};
use tenon_proto::agent::v1::shell_input::What as Typed;
use tenon_proto::agent::v1::shell_output::What;
use tenon_proto::agent::v1::shells_client::ShellsClient;
use tenon_proto::agent::v1::{
    Progress, ShellCall, ShellInput, ShellOrder, ShellOutput, ShellRefusal, TaskInvocation, report,
};
use tenon_task::backend::{Backend, Sink};
use tenon_task::cancel::Cancel;
use tenon_task::error::BackendError;
use tenon_task::record::PendingMark;
use tenon_task::shell::{ShellRequest, Streams, TerminalOutput, TerminalSize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use crate::codes;
use crate::own_thread::on_own_thread;
use crate::workspaces::Workspaces;

/// The capacity in messages of the queues for the input and the output of a shell.
const QUEUE_CAPACITY: usize = 64;
/// The time without input and output after which a shell is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// The maximum size of a partially received shell input message, in bytes.
const MAX_FRAME_BYTES: usize = 8 << 20;
/// How long the agent waits during shutdown for the coordinator to close a shell connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The shells that users of the cluster have opened on this agent.
pub(crate) struct UserShells {
    backend: Arc<dyn Backend>,
    workspaces: Workspaces,
    access: Access,
    max_shells: usize,
    open: tokio::sync::Mutex<JoinSet<()>>,
    /// Closes all shells when the agent shuts down.
    shutdown: CancellationToken,
}

impl UserShells {
    /// Creates the manager for the shells of users on this agent. At most `max_shells` can be open
    /// at the same time. All are closed when `shutdown` is cancelled.
    pub fn new(
        backend: Arc<dyn Backend>,
        workspaces: Workspaces,
        access: Access,
        max_shells: usize,
        shutdown: CancellationToken,
    ) -> Arc<UserShells> {
        let open = Default::default();
        Arc::new(UserShells { backend, workspaces, access, max_shells, open, shutdown })
    }

    /// Opens a shell that a user has requested through the coordinator at `url`. Returns
    /// immediately.
    pub async fn open(self: &Arc<Self>, url: &str, call: ShellCall) {
        let (shells, url) = (self.clone(), url.to_owned());
        let mut open = self.open.lock().await;
        while open.try_join_next().is_some() {}
        let has_room = open.len() < self.max_shells;
        open.spawn(on_own_thread(async move {
            if let Err(error) = shells.serve(&url, call, has_room).await {
                tracing::warn!(%error, "cannot open a shell");
            }
        }));
    }

    /// Closes all shells of users, and waits until their containers are removed.
    pub async fn end(&self) {
        self.shutdown.cancel();
        let mut open = self.open.lock().await;
        while open.join_next().await.is_some() {}
    }

    async fn serve(
        &self,
        url: &str,
        call: ShellCall,
        has_room: bool,
    ) -> Result<(), tenon_client::Error> {
        let channel = connect(url, &self.access).await?;
        let (say, mut said) = mpsc::channel(QUEUE_CAPACITY);
        let sender = ShellSender(say);
        sender.try_send(What::Id(call.id));
        let shown = poll_fn(move |context| said.poll_recv(context));
        let refused = |status: tonic::Status| tenon_client::Error::of_status(url, &status);
        let mut client = ShellsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let served = client.serve(shown).await;
        let mut typed = served.map_err(refused)?.into_inner();
        let first = typed.message().await.map_err(refused)?.and_then(|it| it.what);
        let Some(Typed::Order(order)) = first else { return Ok(()) };
        let ended = match has_room {
            true => self.run_command(order, &mut typed, &sender).await,
            false => {
                let message = format!(
                    "this agent allows at most {} shells at the same time",
                    self.max_shells
                );
                Err(BackendError { code: codes::SHELL_TOO_MANY, message })
            }
        };
        // If the agent ended the call first, the last message could be lost.
        let farewell = async {
            sender.say(result_message(ended)).await;
            drop(sender);
            while let Ok(Some(_)) = typed.message().await {}
        };
        let leaving = async {
            self.shutdown.cancelled().await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            () = farewell => {}
            () = leaving => {}
            () = tokio::time::sleep(IDLE_TIMEOUT) => {}
        }
        Ok(())
    }

    /// Runs the command of a shell, and forwards input and output until the command has ended.
    /// Stops the command if the user disconnects.
    async fn run_command(
        &self,
        order: ShellOrder,
        typed: &mut Streaming<ShellInput>,
        sender: &ShellSender,
    ) -> Result<i32, BackendError> {
        let (typing, keys) = mpsc::channel(QUEUE_CAPACITY);
        let (showing, mut shown) = mpsc::channel(QUEUE_CAPACITY);
        let (cancel, moved) = (Cancel::default(), LastActivity::default());
        let open = async {
            let streams = Streams { typed: keys, shown: showing };
            let (task, order) = self.prepare_command(order, sender, &cancel).await?;
            self.backend.shell(&task, &order, streams, sender).await
        };
        let show = async {
            while let Some(one) = shown.recv().await {
                moved.note();
                sender
                    .say(match one {
                        TerminalOutput::Output(bytes) => What::Output(bytes),
                        TerminalOutput::Error(bytes) => What::Error(bytes),
                    })
                    .await;
            }
        };
        let attended = async {
            // The command is killed when this sender is dropped.
            let typing = typing;
            tokio::select! {
                () = forward_input(typed, &typing, &moved) => "the user has disconnected",
                () = moved.wait_until_idle() => "there was no input or output for an hour",
                () = self.shutdown.cancelled() => "the agent is shutting down",
            }
        };
        let mut open = pin!(open);
        let why = tokio::select! {
            (ended, ()) = async { tokio::join!(&mut open, show) } => return ended,
            why = attended => why,
        };
        cancel.stop.cancel();
        // The container is removed when this future has finished.
        let _ = open.await;
        Err(BackendError { code: codes::SHELL_STOPPED, message: why.to_owned() })
    }

    async fn prepare_command(
        &self,
        order: ShellOrder,
        sender: &ShellSender,
        cancel: &Cancel,
    ) -> Result<(TaskInvocation, ShellRequest), BackendError> {
        let ShellOrder { request, task, left, snapshots } = order;
        let (request, task) = (request.unwrap_or_default(), task.unwrap_or_default());
        let run = task.attempt.as_ref().map(|attempt| attempt.run_id.as_str()).unwrap_or_default();
        let number = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
        let terminal = request.terminal.as_ref();
        let order = ShellRequest {
            step: request.step,
            command: request.command,
            terminal: terminal
                .map(|it| TerminalSize { columns: number(it.columns), rows: number(it.rows) }),
            term: terminal.map(|it| it.term.clone()).filter(|term| !term.is_empty()),
            left: left.into_iter().map(|file| (file.path, file.content)).collect(),
            // If the attempt is still running, its own claims are used.
            claims: match task.pod_json.is_empty() {
                true => None,
                false => self.workspaces.copy(run, &snapshots, sender, cancel).await?,
            },
            cancel: cancel.clone(),
        };
        Ok((task, order))
    }
}

/// Forwards the user's input to the command of the shell. Returns when the user has disconnected or
/// sends invalid data.
async fn forward_input(
    typed: &mut Streaming<ShellInput>,
    typing: &mpsc::Sender<TerminalInput>,
    moved: &LastActivity,
) {
    let (mut frames, mut incomplete) = (TypedReader::default(), 0);
    while let Ok(Some(ShellInput { what: Some(Typed::Typed(bytes)) })) = typed.message().await {
        moved.note();
        incomplete += bytes.len();
        if incomplete > MAX_FRAME_BYTES {
            return;
        }
        frames.push(&bytes);
        for frame in &mut frames {
            incomplete = 0;
            // If the command has ended, the input is ignored.
            let _ = typing.send(frame).await;
        }
    }
}

/// Converts the result of a shell, its exit code or an error, to the last message that the user
/// receives.
fn result_message(ended: Result<i32, BackendError>) -> What {
    match ended {
        Ok(code) => What::ExitCode(code),
        Err(BackendError { code, message }) => {
            What::Refused(ShellRefusal { code: code.to_owned(), message })
        }
    }
}

/// The time of the last input or output of a shell, which determines when an idle shell is closed.
struct LastActivity(Mutex<Instant>);

impl Default for LastActivity {
    fn default() -> LastActivity {
        LastActivity(Mutex::new(Instant::now()))
    }
}

impl LastActivity {
    fn last(&self) -> MutexGuard<'_, Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self) {
        *self.last() = Instant::now();
    }

    /// Waits until the shell has had no input and no output for the duration [`IDLE_TIMEOUT`].
    async fn wait_until_idle(&self) {
        loop {
            let due = *self.last() + IDLE_TIMEOUT;
            if due <= Instant::now() {
                return;
            }
            sleep_until(due).await;
        }
    }
}

/// Sends the output of a shell and messages from the agent to the user.
struct ShellSender(mpsc::Sender<ShellOutput>);

impl ShellSender {
    async fn say(&self, what: What) {
        // Ignore the error if the user has disconnected.
        let _ = self.0.send(ShellOutput { what: Some(what) }).await;
    }

    /// Sends an agent message to the user without blocking. The message is dropped if the queue is
    /// full, which is unlikely because such messages precede any command output.
    fn try_send(&self, what: What) {
        let _ = self.0.try_send(ShellOutput { what: Some(what) });
    }
}

impl Sink for ShellSender {
    fn report(&self, _: i64, _: report::What, _: Option<PendingMark>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn progress(&self, what: &str, done: u64, total: u64) {
        let what = what.to_owned();
        self.try_send(What::Remark(Progress { what, done, total, ..Progress::default() }));
    }

    fn note<'a>(&'a self, what: &'a str) -> BoxFuture<'a, ()> {
        let what = what.to_owned();
        self.try_send(What::Remark(Progress { what, note: true, ..Progress::default() }));
        Box::pin(async {})
    }
}
