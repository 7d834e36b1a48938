//! Sessions of agents and executors, which connect the streams of the API server with the node's
//! apply thread.

mod task_tokens;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream;
use tenon_consensus::Role;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::{AgentMessage, CoordinatorMessage, Hello};
use tenon_proto::executor::v1 as executor;
use tenon_replica::SessionId;
use tenon_replica::command::Command;
use tenon_replica::coordinator::{CloseReason, Coordinator};
use tenon_replica::threads::apply_thread::{ApplyInput, SessionMessage};
use tenon_replica::wall_clock::now;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::membership::stopping_error;
use super::{Handle, ResultStream};

/// The maximum time that a session waits until a newly elected leader has taken over.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a session checks this.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum time that a session waits until its messages are applied, in milliseconds.
const APPLY_TIMEOUT_MS: i64 = 30_000;

/// The two directions of a connection between this coordinator and an agent or executor.
pub struct SessionChannels<Incoming = AgentMessage, Outgoing = CoordinatorMessage> {
    /// The sender for messages from the agent or executor, after the initial `Hello`. The server
    /// drops it when the connection is lost.
    pub to_node: SendingEnd<Incoming>,
    /// The messages to the agent or executor. An error ends the session.
    pub from_node: ResultStream<Outgoing>,
}

impl Handle {
    /// Starts a session with an agent. Fails with `unavailable/not-leader` and the URL of the
    /// leader if this coordinator is not the leader.
    pub async fn begin_session(&self, hello: Hello) -> Result<SessionChannels> {
        self.require_member()?;
        self.wait_for_takeover().await;
        let (id, messages) = self.attach(hello).await.ok_or_else(stopping_error)?;
        let mut session = self.create_session_ends(id, messages, ApplyInput::Said).await?;
        session.from_node = task_tokens::renew_tokens(self.clone(), session.from_node);
        Ok(session)
    }

    /// Starts a session with an executor of custom tasks. The executor only gets tasks from the
    /// given namespaces, or from all namespaces if the set is empty. Fails with
    /// `unavailable/not-leader` and the URL of the leader if this coordinator is not the leader.
    pub async fn begin_executor_session(
        &self,
        hello: executor::Hello,
        namespaces: BTreeSet<String>,
    ) -> Result<SessionChannels<executor::Answer, executor::CoordinatorMessage>> {
        let member = self.require_member()?;
        if member.standing.raft().role != Role::Leader {
            return Err(self.not_leader());
        }
        self.wait_for_takeover().await;
        let (to_executor, messages) = mpsc::unbounded_channel();
        let (session, id) = oneshot::channel();
        let attach = ApplyInput::AttachExecutor { hello, namespaces, to_executor, session };
        member.users.send(attach).await.map_err(|_| stopping_error())?;
        let id = id.await.map_err(|_| stopping_error())?;
        self.create_session_ends(id, messages, ApplyInput::Answered).await
    }

    /// Waits if this coordinator has won an election, but has not applied its first command yet.
    /// Until then, it would refuse a session, and name itself as the leader.
    async fn wait_for_takeover(&self) {
        let takeover = async {
            while self.leads_cluster() && self.query(Coordinator::is_leading).await == Some(false) {
                tokio::time::sleep(TAKEOVER_INTERVAL).await;
            }
        };
        // After the timeout, the session is refused, and the peer tries again.
        let _ = tokio::time::timeout(TAKEOVER_TIMEOUT, takeover).await;
    }

    /// Splits a session's channel into a receiving end and a sending end. Waits for the first
    /// message, which may be a rejection of the session.
    async fn create_session_ends<FromPeer: Send + 'static, ToPeer: Send + 'static>(
        &self,
        id: SessionId,
        mut messages: mpsc::UnboundedReceiver<SessionMessage<ToPeer>>,
        wrap: fn(SessionId, FromPeer) -> ApplyInput,
    ) -> Result<SessionChannels<FromPeer, ToPeer>> {
        let over = CancellationToken::new();
        let sending_end = SendingEnd { handle: self.clone(), id, over: over.clone(), wrap };
        let first = match messages.recv().await.ok_or_else(stopping_error)? {
            SessionMessage::Close(reason) => return Err(self.close_error(reason)),
            message @ SessionMessage::Message(_) => message,
        };
        let ended = ReceivingEnd {
            first: Some(first),
            messages,
            handle: self.clone(),
            _over: over.drop_guard(),
        };
        let from_node = stream::unfold(Some(ended), |ends| async {
            let mut ends = ends?;
            let message = match ends.first.take() {
                Some(first) => Some(first),
                None => ends.messages.recv().await,
            };
            Some(match message {
                Some(SessionMessage::Message(message)) => (Ok(*message), Some(ends)),
                Some(SessionMessage::Close(reason)) => (Err(ends.handle.close_error(reason)), None),
                // The apply thread has stopped.
                None => (Err(stopping_error()), None),
            })
        });
        Ok(SessionChannels { to_node: sending_end, from_node: Box::pin(from_node) })
    }

    fn close_error(&self, reason: CloseReason) -> Fault {
        match reason {
            CloseReason::NotLeader => self.not_leader(),
            CloseReason::Superseded => Fault::new(
                codes::CONFLICT_AGENT_SUPERSEDED,
                "another process with the same name has started a session",
            )
            .hint("use a different --name for each agent and each executor"),
            CloseReason::Late => Fault::new(
                codes::UNAVAILABLE_AGAIN,
                "there is a newer session with this name; connect again",
            ),
            CloseReason::LifeOver => Fault::new(
                codes::CONFLICT_AGENT_LIFE_OVER,
                "another process has used the name of this agent meanwhile",
            )
            .hint("its old reports can no longer be accepted. Move `spool` in the agent's directory away, and restart the agent"),
            CloseReason::Again => Fault::new(
                codes::UNAVAILABLE_AGAIN,
                "some reports could not be stored; connect again and repeat them",
            ),
            CloseReason::TooManyKinds => Fault::new(
                codes::OVERLOADED_CLIENT,
                format!(
                    "the executors for these namespaces exceed the limit of {} kinds in total",
                    tenon_replica::MAX_OFFERED_KINDS
                ),
            )
            .hint("stop executors that are not needed: `tenon executors list` shows them"),
        }
    }
}

/// The receiving end of a session, with the messages for the agent or executor.
struct ReceivingEnd<ToPeer> {
    first: Option<SessionMessage<ToPeer>>,
    messages: mpsc::UnboundedReceiver<SessionMessage<ToPeer>>,
    handle: Handle,
    _over: DropGuard,
}

/// The sending end of a session, with the messages from the agent or executor. Dropping it ends the
/// session.
pub struct SendingEnd<FromPeer> {
    handle: Handle,
    id: SessionId,
    over: CancellationToken,
    wrap: fn(SessionId, FromPeer) -> ApplyInput,
}

impl<FromPeer> SendingEnd<FromPeer> {
    /// Passes a message from the agent or executor to the coordinator. Waits while the coordinator
    /// is overloaded. Returns `false` if the coordinator has stopped.
    pub async fn send(&self, message: FromPeer) -> bool {
        self.handle.forward((self.wrap)(self.id, message)).await
    }

    /// Waits until the changes from all earlier messages are applied. Returns `false` if the cluster
    /// does not confirm this in time.
    pub async fn wait_until_applied(&self) -> bool {
        // A probe changes nothing, and is applied after the commands from all earlier messages.
        let probe = Command::Probe { time: now(), payload: Vec::new() };
        self.handle.request(probe.into(), now().plus_millis(APPLY_TIMEOUT_MS)).await.is_ok()
    }

    /// Returns a token that is cancelled when the coordinator ends the session.
    pub fn session_ended(&self) -> &CancellationToken {
        &self.over
    }
}

impl<FromPeer> Drop for SendingEnd<FromPeer> {
    fn drop(&mut self) {
        let (handle, id) = (self.handle.clone(), self.id);
        let runtime = self.handle.shared.runtime.clone();
        runtime.spawn(async move { handle.detach(id).await });
    }
}
