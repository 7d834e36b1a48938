//! Sends Raft messages to the other members over gRPC streams. Messages can be lost, because Raft
//! repeats them if necessary. If a stream breaks, a new one is opened after a backoff.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use tenon_backoff::Backoff;
use tenon_client::Access;
use tenon_consensus::{NodeId, Outgoing};
use tenon_fault::{Fault, codes};
use tenon_proto::control::v1::StatusRequest;
use tenon_proto::control::v1::cluster_client::ClusterClient;
use tenon_proto::raft::v1::peers_client::PeersClient;
use tenon_proto::raft::v1::{
    Batch, Chunk, FetchRequest, Header, PeerMessage, PeerReply, peer_message, peer_reply,
};
use tenon_replica::replica::Member;
use tenon_replica::threads::raft_thread::RaftInput;
use tenon_trust::SharedIdentity;
use tenon_trust::tls::ExpectedCoordinator;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// The maximum number of queued Raft messages per member. Excess messages are dropped, since Raft
/// resends them if necessary.
const MAX_QUEUED_MESSAGES: usize = 4096;
/// The approximate maximum size of a batch of Raft messages, in bytes.
const BATCH_BYTES: usize = 1 << 20;
/// The maximum number of batches of Raft messages that wait in the stream to a member.
const MAX_QUEUED_BATCHES: usize = 16;
/// The delays between consecutive attempts to reach a member.
const BACKOFF: Backoff = Backoff::from_millis(25, 250);
/// The number of consecutive connection failures to tolerate before logging, since the member may
/// just be restarting.
const UNLOGGED_FAILURES: u32 = 3;
/// The timeout for a connection to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for fetching one part of a Raft snapshot.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends Raft messages to the other members of the cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Transport {
    header: Arc<dyn Fn(NodeId) -> Header + Send + Sync>,
    certificate: Arc<dyn Fn() -> Option<SharedIdentity> + Send + Sync>,
    members: watch::Receiver<BTreeMap<NodeId, Member>>,
    peers: Arc<Mutex<BTreeMap<NodeId, mpsc::Sender<Outgoing>>>>,
    raft: Sender<RaftInput>,
    runtime: tokio::runtime::Handle,
}

impl Transport {
    /// Creates the transport. `header` returns the header for messages to a member, `certificate` returns
    /// the node's certificate, and `members` contains the URLs of the members.
    pub fn new(
        header: Arc<dyn Fn(NodeId) -> Header + Send + Sync>,
        certificate: Arc<dyn Fn() -> Option<SharedIdentity> + Send + Sync>,
        members: watch::Receiver<BTreeMap<NodeId, Member>>,
        raft: Sender<RaftInput>,
        runtime: tokio::runtime::Handle,
    ) -> Transport {
        Transport { header, certificate, members, peers: Arc::default(), raft, runtime }
    }

    /// Sends a Raft message. Drops the message if the receiver is unknown or its queue is full.
    pub fn send(&self, message: Outgoing) {
        let to = message.to;
        let is_snapshot = message.is_snapshot;
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.entry(to).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(MAX_QUEUED_MESSAGES);
            self.runtime.spawn(self.clone().send_queue(to, receiver));
            sender
        });
        if peer.try_send(message).is_err() {
            drop(peers);
            self.report_unreachable(to, is_snapshot);
        }
    }

    fn report_unreachable(&self, to: NodeId, is_snapshot: bool) {
        // An error means that the raft thread has stopped, because the node is stopping.
        let _ = self.raft.send(RaftInput::Unreachable(to));
        if is_snapshot {
            let _ = self.raft.send(RaftInput::SnapshotReport(to, false));
        }
    }

    fn url(&self, to: NodeId) -> Option<String> {
        self.members.borrow().get(&to).map(|member| member.url.clone())
    }

    /// Sends the queued messages to a member. Opens a stream if there is a message, and reopens it
    /// after failures.
    async fn send_queue(self, to: NodeId, mut queue: mpsc::Receiver<Outgoing>) {
        let mut failures = 0u32;
        let mut logged = String::new();
        while let Some(first) = queue.recv().await {
            let snapshot = first.is_snapshot;
            match self.run_stream(to, first, &mut queue).await {
                StreamEnd::Stopping => return,
                StreamEnd::Disconnected => {
                    failures = 0;
                    logged.clear();
                }
                StreamEnd::Refused(why) => {
                    failures = failures.saturating_add(1);
                    if failures > UNLOGGED_FAILURES && why != logged {
                        tracing::warn!(to, "cannot reach another coordinator: {why}");
                        logged = why;
                    }
                }
            }
            self.report_unreachable(to, snapshot);
            tokio::time::sleep(BACKOFF.delay(failures)).await;
            // The queued messages are outdated by now. Raft sends the current ones.
            while let Ok(message) = queue.try_recv() {
                if message.is_snapshot {
                    self.report_unreachable(to, true);
                }
            }
        }
    }

    async fn run_stream(
        &self,
        to: NodeId,
        first: Outgoing,
        queue: &mut mpsc::Receiver<Outgoing>,
    ) -> StreamEnd {
        let Some(url) = self.url(to) else {
            return StreamEnd::Refused("its address is unknown".to_owned());
        };
        let mut client = match connect(&url, to, (self.certificate)().as_ref()).await {
            Ok(client) => client,
            Err(why) => return StreamEnd::Refused(why),
        };
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
        let header =
            PeerMessage { message: Some(peer_message::Message::Header((self.header)(to))) };
        if sender.send(header).await.is_err() {
            return StreamEnd::Refused("the connection was closed".to_owned());
        }
        let mut replies = match client.exchange(ReceiverStream::new(receiver)).await {
            Ok(replies) => replies.into_inner(),
            Err(status) => return StreamEnd::Refused(describe_status(&status)),
        };
        match replies.message().await {
            Ok(Some(PeerReply { reply: Some(peer_reply::Reply::Refused(refused)) })) => {
                return StreamEnd::Refused(format!("{} ({})", refused.message, refused.code));
            }
            Ok(Some(_)) => {}
            Ok(None) => return StreamEnd::Refused("it closed the connection".to_owned()),
            Err(status) => return StreamEnd::Refused(describe_status(&status)),
        }
        let mut next = Some(first);
        loop {
            let message = match next.take() {
                Some(message) => message,
                None => tokio::select! {
                    message = queue.recv() => match message {
                        Some(message) => message,
                        None => return StreamEnd::Stopping,
                    },
                    // After the first reply, a further reply means that the stream has ended or was
                    // refused.
                    _ = replies.message() => return StreamEnd::Disconnected,
                },
            };
            let mut bytes = message.bytes.len();
            let mut messages = vec![message.bytes];
            while bytes < BATCH_BYTES
                && let Ok(message) = queue.try_recv()
            {
                bytes += message.bytes.len();
                messages.push(message.bytes);
            }
            let messages = messages.into_iter().map(Into::into).collect();
            let batch = peer_message::Message::Batch(Batch { messages });
            if sender.send(PeerMessage { message: Some(batch) }).await.is_err() {
                return StreamEnd::Disconnected;
            }
            if self.url(to).as_deref() != Some(url.as_str()) {
                return StreamEnd::Disconnected;
            }
        }
    }

    /// Requests a part of a Raft snapshot from a member. `take` is called for each received chunk,
    /// and returns whether to continue.
    pub async fn fetch(
        &self,
        from: NodeId,
        mut request: FetchRequest,
        mut take: impl FnMut(Chunk) -> bool,
    ) -> Result<(), String> {
        let url = self.url(from).ok_or("its address is unknown")?;
        let mut client = connect(&url, from, (self.certificate)().as_ref()).await?;
        request.header = Some((self.header)(from));
        let chunks = tokio::time::timeout(FETCH_TIMEOUT, client.fetch(request)).await;
        let chunks = chunks.map_err(|_| "it did not respond in time")?;
        let mut chunks = chunks.map_err(|status| status.message().to_owned())?.into_inner();
        loop {
            let chunk = tokio::time::timeout(FETCH_TIMEOUT, chunks.message()).await;
            let chunk = chunk.map_err(|_| "the transfer was interrupted")?;
            match chunk.map_err(|status| status.message().to_owned())? {
                Some(chunk) => {
                    if !take(chunk) {
                        return Ok(());
                    }
                }
                None => return Ok(()),
            }
        }
    }
}

/// The reason why the stream of messages to a member has ended.
enum StreamEnd {
    /// The node is stopping, so there are no more messages.
    Stopping,
    /// The connection was established, but has ended.
    Disconnected,
    /// The connection could not be established. Contains the reason.
    Refused(String),
}

/// Formats a gRPC status as an error message, including its whole chain of causes. For a rejected
/// certificate, only the innermost cause names the actual problem.
fn describe_status(status: &Status) -> String {
    let mut reason = status.message().to_owned();
    let mut cause = status.source();
    while let Some(next) = cause {
        let text = next.to_string();
        if !reason.contains(&text) {
            reason = format!("{reason}: {text}");
        }
        cause = next.source();
    }
    reason
}

/// Converts the failure of a request to a new node. A broken connection becomes an error that
/// clients may retry, and errors from the node itself stay unchanged.
pub(crate) fn new_node_error(url: &str, status: &Status) -> Fault {
    let error = tenon_proto::status::from_status(status);
    if !error.code.ends_with("/transport") && error.code != codes::UNAVAILABLE_CANCELLED {
        return Fault(Box::new(error));
    }
    let message =
        format!("the connection to the new node at {url} broke: {}", describe_status(status));
    Fault::new(codes::UNAVAILABLE_NEW_NODE, message)
        .hint("check that `tenon coordinator` is running there, and repeat the command")
}

/// Connects to the node with this ID. Uses TLS if this node has a certificate.
pub(crate) async fn connect(
    url: &str,
    id: NodeId,
    certificate: Option<&SharedIdentity>,
) -> Result<PeersClient<Channel>, String> {
    let channel = open_channel(url, ExpectedCoordinator::Node(id), certificate).await?;
    Ok(PeersClient::new(channel).max_decoding_message_size(64 << 20))
}

/// Connects to the client API of another node.
pub(crate) async fn connect_to_api(
    url: &str,
    id: NodeId,
    certificate: Option<&SharedIdentity>,
) -> Result<ClusterClient<Channel>, String> {
    let channel = open_channel(url, ExpectedCoordinator::Node(id), certificate).await?;
    Ok(ClusterClient::new(channel).max_decoding_message_size(64 << 20))
}

/// Returns the ID of the node at a URL. The node must have a certificate of the cluster.
pub(crate) async fn fetch_node_id(
    url: &str,
    certificate: &SharedIdentity,
) -> Result<NodeId, String> {
    let mut client = ClusterClient::new(
        open_channel(url, ExpectedCoordinator::AnyNode, Some(certificate)).await?,
    );
    let status = tokio::time::timeout(FETCH_TIMEOUT, client.status(StatusRequest {})).await;
    let status = status.map_err(|_| "it did not respond in time")?;
    Ok(status.map_err(|status| status.message().to_owned())?.into_inner().node)
}

pub(crate) async fn open_channel(
    url: &str,
    expect: ExpectedCoordinator,
    certificate: Option<&SharedIdentity>,
) -> Result<Channel, String> {
    let tune = |endpoint: Endpoint| {
        endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(8 << 20)
            .initial_connection_window_size(16 << 20)
    };
    let access = certificate.cloned().map(Access::of_machine).unwrap_or_default();
    // The box hides a large future, which the compiler would otherwise examine for each caller.
    access.dial(url, expect, tune).boxed().await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_connection_to_a_new_node_can_be_retried() {
        for broken in [Status::unknown("transport error"), Status::internal("h2 protocol error")] {
            assert_eq!(new_node_error("http://c2:7070", &broken).code(), "unavailable/new-node");
        }
        let refusal = tenon_proto::status::to_status(&Fault::new("conflict/protocol", "old").0);
        assert_eq!(new_node_error("http://c2:7070", &refusal).code(), "conflict/protocol");
    }
}
