//! The gRPC service `tenon.agent.v1.Agents`: transfers the messages of a session between an agent
//! and the coordinator.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use prost::Message as _;
use tenon_fault::{Fault, Result, codes};
use tenon_node::{SendingEnd, SessionChannels};
use tenon_proto::agent::v1::agents_server::Agents;
use tenon_proto::agent::v1::{
    AgentMessage, CoordinatorMessage, Hello, MemberAddresses, WatchMembersRequest, agent_message,
    coordinator_message,
};
use tenon_trust::Subject;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{ResponseStream, Service, caller};
use crate::fault::to_status;
use crate::snapshot_access::{remove_foreign_snapshots, restricted_holder};

/// Maximum size of an agent's hello message, in bytes. The limit exists because every coordinator
/// keeps the content in memory.
const MAX_HELLO_BYTES: usize = 1 << 20;
/// Maximum length of the ID of an agent's spool (its on-disk queue of undelivered reports). The ID
/// is normally a ULID.
const MAX_INCARNATION_LENGTH: usize = 64;
/// The time for which a session stays open after its reports could not be checked. The agent can then
/// receive the response to an earlier heartbeat, and keeps its lease while it retries.
const FAILED_CHECK_DELAY: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Agents for Service {
    type SessionStream = ResponseStream<CoordinatorMessage>;
    type WatchMembersStream = ResponseStream<MemberAddresses>;

    async fn watch_members(
        &self,
        _: Request<WatchMembersRequest>,
    ) -> Result<Response<Self::WatchMembersStream>, Status> {
        let addresses = self.api.node.watch_member_addresses().map_err(to_status)?;
        let shutdown = self.api.shutdown.clone().cancelled_owned();
        Ok(Response::new(Box::pin(addresses.map(Ok).take_until(shutdown))))
    }

    async fn session(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let caller = caller(&request);
        let mut inbound = request.into_inner();
        let open = async {
            let mut hello = receive_hello(&mut inbound, self.api.limits.hello_timeout).await?;
            caller.add_audit_detail(format!("as agent {}", hello.name));
            caller.check_agent_name(&hello.name)?;
            self.api.enforce_pool_limits(&caller, &mut hello)?;
            let (agent, shells) = (hello.name.clone(), hello.shells);
            let limits_hosts = hello.limits_hosts;
            let session = self.api.node.begin_session(hello).await?;
            Ok((session, self.api.shells.register_agent(agent, shells, limits_hosts)))
        };
        let (session, calls) = self.with_metrics("agent_session", open).await?;
        let SessionChannels { to_node, from_node } = session;
        let shutdown = self.api.shutdown.clone();
        let (node, holder) = (self.api.node.clone(), restricted_holder(&caller));
        let inbound = inbound.then(move |mut message| {
            let (node, holder) = (node.clone(), holder.clone());
            async move {
                if let (Ok(message), Some(holder)) = (&mut message, &holder)
                    && let Err(fault) = remove_foreign_snapshots(&node, holder, message).await
                {
                    tracing::warn!(?holder, %fault, "cannot check the snapshots of an agent");
                    tokio::time::sleep(FAILED_CHECK_DELAY).await;
                    return Err(to_status(fault));
                }
                message
            }
        });
        self.tasks.spawn(forward_messages(inbound, to_node, shutdown.clone()));
        let state = Some((from_node, calls, shutdown));
        let messages = stream::unfold(state, |state| async {
            let (mut from_node, mut calls, shutdown) = state?;
            let said = tokio::select! {
                biased;
                // The coordinator's first message is already available and must come before any
                // other.
                said = from_node.next() => said,
                Some(call) = calls.recv() => {
                    let message = Some(coordinator_message::Message::Shell(call));
                    Some(Ok(CoordinatorMessage { message }))
                }
                () = shutdown.cancelled() => None,
            };
            Some(match said.unwrap_or_else(|| Err(session_ended_error())) {
                Ok(message) => (Ok(message), Some((from_node, calls, shutdown))),
                Err(fault) => (Err(to_status(fault)), None),
            })
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

/// Creates the error that closes an agent or executor session when this coordinator stops or loses
/// leadership. Without it, the client would assume that the session ended normally.
pub(super) fn session_ended_error() -> Fault {
    Fault::new(
        codes::UNAVAILABLE_STOPPING,
        "this coordinator has ended its sessions, because it is stopping or no longer the leader",
    )
    .hint("connect to the new leader")
}

async fn receive_hello(inbound: &mut Streaming<AgentMessage>, limit: Duration) -> Result<Hello> {
    let first = tokio::time::timeout(limit, inbound.message()).await;
    let wrong = |message: &str| Fault::new(codes::INVALID_HELLO, message);
    match first {
        Ok(Ok(Some(AgentMessage { message: Some(agent_message::Message::Hello(hello)) }))) => {
            check_hello(hello)
        }
        Ok(Ok(_)) => Err(wrong("the first message of a session must be a hello")),
        Ok(Err(status)) => Err(wrong(status.message())),
        Err(_) => Err(wrong("timeout while waiting for the first message of the session, a hello")),
    }
}

/// Validates an agent's hello message and returns it. Validation is needed because the content is
/// stored on every coordinator and shown to users.
fn check_hello(hello: Hello) -> Result<Hello> {
    let wrong = |message: String| Err(Fault::new(codes::INVALID_HELLO, message));
    let size = hello.encoded_len();
    if size > MAX_HELLO_BYTES {
        let message = format!("the hello has {size} bytes; the limit is {MAX_HELLO_BYTES} bytes");
        return Err(Fault::new(codes::TOO_LARGE_HELLO, message));
    }
    if let Err(error) = Subject::check_agent(&hello.name) {
        return Err(Fault::new(error.code(), error.to_string()).field("name"));
    }
    if hello.incarnation.len() > MAX_INCARNATION_LENGTH
        || hello.incarnation.chars().any(char::is_control)
    {
        return wrong("invalid incarnation in the hello of the agent".to_owned());
    }
    let said = hello.labels.iter().flat_map(|(key, value)| [key, value]);
    let said = said.chain(&hello.backends).chain(&hello.taints).chain([&hello.software]);
    let shows_nothing = said.flat_map(|text| text.chars()).any(char::is_control);
    match shows_nothing {
        true => wrong(
            "labels, taints, backends and the software name must not contain control characters"
                .to_owned(),
        ),
        false => Ok(hello),
    }
}

/// Forwards the messages of an agent until either side or the server ends the session.
async fn forward_messages(
    inbound: impl Stream<Item = Result<AgentMessage, Status>>,
    to_node: SendingEnd<AgentMessage>,
    shutdown: CancellationToken,
) {
    let mut inbound = std::pin::pin!(inbound);
    loop {
        let message = tokio::select! {
            message = inbound.next() => message,
            () = to_node.session_ended().cancelled() => break,
            () = shutdown.cancelled() => break,
        };
        let Some(Ok(message)) = message else { break };
        if !to_node.send(message).await {
            break;
        }
    }
}
