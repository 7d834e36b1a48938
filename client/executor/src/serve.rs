//! Connects executors to the leader of a cluster, and reconnects them after errors. Executors run
//! custom tasks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tenon_client::Error;
use tenon_client::connect::{MAX_MESSAGE, connect, random};
use tenon_client::route::Route;
use tenon_proto::executor::v1::coordinator_message::Message as Received;
use tenon_proto::executor::v1::executors_client::ExecutorsClient;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::executors::Executors;

/// Capacity of each message channel between the executors and a coordinator.
const CHANNEL_CAPACITY: usize = 64;
/// Timeout for receiving the coordinator's first message on a new connection.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// The grace period for calls that are still in progress at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for flushing the remaining responses to the coordinator at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A change in the state of the executors' connection to the cluster. It can be displayed to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The executors are connected to a coordinator.
    Connected {
        /// The URL of the coordinator.
        url: String,
        /// The name of the coordinator.
        node: String,
    },
    /// No coordinator accepts the connection, and the library keeps retrying. This is reported only
    /// once until a connection succeeds.
    Alone {
        /// The reason why the last coordinator did not accept the connection.
        why: String,
    },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Connected { url, node } => write!(f, "connected to {node} at {url}"),
            Change::Alone { why } => write!(f, "{why}; trying again"),
        }
    }
}

/// Waits for SIGTERM or SIGINT (Ctrl-C).
pub async fn told_to_end() {
    let listen = |kind| async move {
        match signal(kind) {
            Ok(mut signal) => drop(signal.recv().await),
            // Without a handler, the signal ends the process.
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        () = listen(SignalKind::terminate()) => {}
        () = listen(SignalKind::interrupt()) => {}
    }
}

/// The reason why a connection to a coordinator has ended.
enum SessionEnd {
    /// The coordinator has rejected the connection.
    Rejected(Error),
    /// The coordinator had accepted the connection, but it failed later.
    Failed(Error),
    /// The executors were shut down, and have sent all their responses.
    ShutDown,
}

impl Executors {
    /// Connects to the leader of the cluster, and executes the calls for custom tasks that it
    /// sends.
    ///
    /// Returns after `until` has completed and all running calls are finished. `on_change` is
    /// called when a connection is opened, and when no coordinator accepts one.
    ///
    /// # Errors
    /// Fails if the cluster rejects the executors permanently, so that a retry cannot help.
    pub async fn serve(
        self,
        cluster: &Cluster,
        until: impl Future<Output = ()>,
        on_change: impl FnMut(Change),
    ) -> Result<(), Error> {
        let over = CancellationToken::new();
        let this = Arc::new(self);
        let serving = this.run_sessions(cluster, &over, on_change);
        tokio::pin!(serving);
        tokio::select! {
            ended = &mut serving => return ended,
            () = until => over.cancel(),
        }
        timeout(SHUTDOWN_TIMEOUT, serving).await.unwrap_or(Ok(()))
    }

    async fn run_sessions(
        self: &Arc<Self>,
        cluster: &Cluster,
        over: &CancellationToken,
        mut on_change: impl FnMut(Change),
    ) -> Result<(), Error> {
        let mut route = Route::new(cluster.servers.clone(), random());
        let mut is_reported = false;
        while !over.is_cancelled() {
            let next = route.next_try();
            tokio::select! {
                () = tokio::time::sleep(next.pause) => {}
                () = over.cancelled() => break,
            }
            let end = self.session(&next.url, cluster, over, &mut on_change).await;
            let error = match end {
                SessionEnd::ShutDown => break,
                SessionEnd::Rejected(error) => error,
                SessionEnd::Failed(error) => {
                    route.worked(&next.url);
                    is_reported = false;
                    error
                }
            };
            if is_permanent(&error) {
                return Err(error);
            }
            route.failed(&next.url, error.leader_url());
            // It is normal that the contacted coordinator is not the leader.
            if !is_reported && error.leader_url().is_none() {
                is_reported = true;
                on_change(Change::Alone { why: error.to_string() });
            }
        }
        Ok(())
    }

    /// Connects to one coordinator, and executes its calls until the connection ends.
    async fn session(
        self: &Arc<Self>,
        url: &str,
        cluster: &Cluster,
        over: &CancellationToken,
        on_change: &mut impl FnMut(Change),
    ) -> SessionEnd {
        let connected = tokio::select! {
            connected = connect(url, &cluster.access) => connected,
            () = over.cancelled() => return SessionEnd::ShutDown,
        };
        let channel = match connected {
            Ok(channel) => channel,
            Err(error) => return SessionEnd::Rejected(error),
        };
        let (outbox, mut outgoing) = mpsc::channel(CHANNEL_CAPACITY);
        let (incoming, inbox) = mpsc::channel(CHANNEL_CAPACITY);
        let outgoing = futures_util::stream::poll_fn(move |context| outgoing.poll_recv(context));
        let mut request = tonic::Request::new(outgoing);
        if let Some(header) = cluster.access.header() {
            request.metadata_mut().insert("authorization", header.clone());
        }
        let listening = async {
            let mut client = ExecutorsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
            let answer = timeout(WELCOME_TIMEOUT, async {
                let mut stream = client.serve(request).await?.into_inner();
                let first = stream.message().await?;
                Ok::<_, tonic::Status>((stream, first.and_then(|first| first.message)))
            });
            let mut stream = match answer.await {
                Ok(Ok((stream, Some(Received::Welcome(welcome))))) => {
                    on_change(Change::Connected { url: url.to_owned(), node: welcome.node_name });
                    stream
                }
                Ok(Ok(_)) => {
                    return SessionEnd::Rejected(unreachable(
                        url,
                        "its first message is not a welcome message",
                    ));
                }
                Ok(Err(status)) => return SessionEnd::Rejected(Error::of_status(url, &status)),
                Err(_) => {
                    return SessionEnd::Rejected(unreachable(
                        url,
                        "it did not respond within 5 seconds",
                    ));
                }
            };
            loop {
                match stream.message().await {
                    // The receiver is closed if the executors were shut down.
                    Ok(Some(message)) => drop(incoming.send(message).await),
                    Ok(None) => {
                        return SessionEnd::Failed(unreachable(url, "it ended the session"));
                    }
                    Err(status) => return SessionEnd::Failed(Error::of_status(url, &status)),
                }
            }
        };
        tokio::pin!(listening);
        tokio::select! {
            end = &mut listening => return end,
            () = self.converse(inbox, outbox, over) => {}
        }
        if !over.is_cancelled() {
            // The channel to the coordinator is closed. Its response contains the reason.
            return listening.await;
        }
        // Wait until the last responses were sent.
        let _ = timeout(FLUSH_TIMEOUT, listening).await;
        SessionEnd::ShutDown
    }
}

fn unreachable(url: &str, message: &str) -> Error {
    Error::Unreachable { url: url.to_owned(), message: message.to_owned() }
}

/// Returns whether the error is permanent, meaning that retrying later or with another coordinator
/// cannot help.
fn is_permanent(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Deadline { .. } | Error::Answer { .. } => false,
        // Another coordinator may work, or an administrator may repair the reverse proxy.
        Error::Unverified { .. } | Error::NoGrpc { .. } => false,
        Error::Refused(refusal) => {
            let family = refusal.code.split('/').next().unwrap_or_default();
            matches!(family, "conflict" | "denied" | "invalid" | "unauthenticated")
        }
        _ => true,
    }
}
