//! Executors of custom tasks in the process of a coordinator. They use the same messages as
//! executors that connect through the network.
//!
//! [`ExecutorLink::pair`] creates both sides of a connection. One is passed to the coordinator, for
//! example with `LocalCoordinator::executor`. The other belongs to the executor, which
//! sends its hello message only once, even if the coordinator becomes the leader later or again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenon_executor::Executors;
use tenon_proto::executor::v1::{
    Answer, CoordinatorMessage, ExecutorMessage, Hello, executor_message::Message,
};
use tenon_replica::threads::apply_thread::{ApplyInput, SessionMessage};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Capacity of the channels between the coordinator and an executor, in messages.
const CHANNEL_CAPACITY: usize = 64;

/// The coordinator's side of a connection with an executor in the same process.
pub struct ExecutorLink {
    /// Messages from the executor. The first one is its hello message.
    pub from_executor: mpsc::Receiver<ExecutorMessage>,
    /// Messages to the executor. Each new session begins with a welcome message.
    pub to_executor: mpsc::Sender<CoordinatorMessage>,
}

/// The executor's side of a connection with a coordinator in the same process.
pub struct ExecutorEnd {
    /// Messages to the coordinator. The first one must be a hello message.
    pub to_coordinator: mpsc::Sender<ExecutorMessage>,
    /// Messages from the coordinator.
    pub from_coordinator: mpsc::Receiver<CoordinatorMessage>,
}

impl ExecutorLink {
    /// Creates both sides of a connection between the coordinator and an executor.
    pub fn pair() -> (ExecutorLink, ExecutorEnd) {
        let (to_coordinator, from_executor) = mpsc::channel(CHANNEL_CAPACITY);
        let (to_executor, from_coordinator) = mpsc::channel(CHANNEL_CAPACITY);
        (
            ExecutorLink { from_executor, to_executor },
            ExecutorEnd { to_coordinator, from_coordinator },
        )
    }
}

/// Extracts the answer to a call from a message, if it contains one.
pub trait ExtractAnswer {
    fn answer(self) -> Option<Answer>;
}

impl ExtractAnswer for ExecutorMessage {
    fn answer(self) -> Option<Answer> {
        match self.message {
            Some(Message::Answer(answer)) => Some(answer),
            Some(Message::Hello(_)) | None => None,
        }
    }
}

/// Waits for the hello message of an executor. Returns `None` if the executor has closed the
/// connection.
pub async fn first_hello(from_executor: &mut mpsc::Receiver<ExecutorMessage>) -> Option<Hello> {
    loop {
        if let Some(Message::Hello(hello)) = from_executor.recv().await?.message {
            return Some(hello);
        }
    }
}

/// Runs an executor's session with the local coordinator until either side closes it. Opening the
/// session is retried until the coordinator has become the leader.
pub async fn session(node: mpsc::Sender<ApplyInput>, mut link: ExecutorLink) {
    let Some(hello) = first_hello(&mut link.from_executor).await else { return };
    loop {
        let (to_executor, mut messages) = mpsc::unbounded_channel();
        let (session, number) = oneshot::channel();
        let (hello, namespaces) = (hello.clone(), BTreeSet::new());
        let attach = ApplyInput::AttachExecutor { hello, namespaces, to_executor, session };
        if node.send(attach).await.is_err() {
            return;
        }
        let Some(session) = answer_of(&node, number).await else { return };
        loop {
            tokio::select! {
                message = messages.recv() => match message {
                    Some(SessionMessage::Message(message)) => {
                        if link.to_executor.send(*message).await.is_err() {
                            return;
                        }
                    }
                    Some(SessionMessage::Close(_)) => break,
                    None => return,
                },
                message = link.from_executor.recv() => {
                    let Some(message) = message else {
                        let _ = node.send(ApplyInput::Detached(session)).await;
                        return;
                    };
                    if let Some(answer) = message.answer()
                        && node.send(ApplyInput::Answered(session, answer)).await.is_err()
                    {
                        return;
                    }
                }
            }
        }
        // This only happens until the coordinator has elected itself, which takes one `fsync` of
        // the log.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Lets executors communicate with the coordinator until the connection is closed.
pub async fn converse(executors: Executors, end: ExecutorEnd) {
    let ExecutorEnd { to_coordinator, from_coordinator } = end;
    let never = CancellationToken::new();
    Arc::new(executors).converse(from_coordinator, to_coordinator, &never).await;
}

/// Waits for the coordinator's response to a request. Returns `None` if the coordinator has
/// stopped, even if the request is still queued.
pub async fn answer_of<T>(
    node: &mpsc::Sender<ApplyInput>,
    answer: oneshot::Receiver<T>,
) -> Option<T> {
    tokio::select! {
        biased;
        answer = answer => answer.ok(),
        () = node.closed() => None,
    }
}
