//! Connects the agent to the leader of a cluster, and reconnects when the session breaks.
//!
//! This module transfers messages between the coordinator and the agent's main loop. It does not
//! know anything about attempts or report numbers; the main loop keeps this state across sessions.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use tenon_client::Error;
use tenon_client::connect::{MAX_MESSAGE, connect_for_session, random};
use tenon_client::route::Route;
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::{
    AgentMessage, CoordinatorMessage, DiskSpace, Goodbye, Heartbeat, Welcome, agent_message,
    coordinator_message,
};
use tenon_task::clock::now_ms;
use tenon_task::lease::SentHeartbeats;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

use crate::codes;
use crate::main_loop::Session;
use crate::serve_options::ServeOptions;
use crate::spool::SpoolError;
use crate::user_shells::UserShells;

/// The message for the user if the certificate of the agent has expired.
const CERTIFICATE_EXPIRED: &str = "the certificate of this agent has expired: create a token with \
    `tenon tokens join`, and start the agent with --join TOKEN to join the cluster again";
/// The capacity in messages of the queues between the connection to the coordinator and the agent's
/// main loop.
const QUEUE_CAPACITY: usize = 64;
/// How long the agent waits for a coordinator to answer its first message.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the agent waits for a heartbeat response before closing the connection. Checked before
/// each new heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// The grace period for a late heartbeat response. If this process was suspended, the response may
/// have arrived but not been read yet.
const HEARTBEAT_GRACE: Duration = Duration::from_millis(100);

/// The interval between connection attempts after the agent's certificate has expired. A retry can
/// only succeed if a wrong clock caused the expiry.
const EXPIRED_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A change of the agent's connection to the cluster that the user should see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionChange {
    /// The agent is connected to a coordinator.
    Connected {
        /// The URL of the coordinator.
        url: String,
        /// The name of the coordinator.
        node: String,
    },
    /// The agent cannot connect to any coordinator and keeps retrying. Reported once per outage.
    Alone {
        /// The error of the last connection attempt.
        why: String,
    },
    /// Another cluster has replaced the agent's cluster, for example after a restore. It lacks the
    /// agent's earlier reports, so the agent can only continue as a new incarnation.
    Replaced {
        /// The ID of the other cluster.
        cluster: String,
    },
}

/// A permanent error that ends the agent: the cluster has rejected it, or the agent itself cannot
/// continue.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SessionError {
    /// A stable code that identifies the kind of error. It comes from the cluster or from the
    /// agent.
    pub code: String,
    /// The error message for the user.
    pub message: String,
    /// A suggestion for fixing the problem. Empty if there is none.
    pub hint: String,
}

impl From<SpoolError> for SessionError {
    fn from(error: SpoolError) -> SessionError {
        SessionError {
            code: error.code().to_owned(),
            message: error.to_string(),
            hint: String::new(),
        }
    }
}

/// Keeps the agent connected to the leader of the cluster. Returns only if the cluster has
/// permanently rejected the agent, which is an error, or if it was replaced.
pub(crate) async fn run_sessions(
    options: ServeOptions,
    sessions: mpsc::Sender<Session>,
    shells: &Arc<UserShells>,
    mut on_change: impl FnMut(ConnectionChange),
) -> Result<(), SessionError> {
    let mut route = Route::new(options.coordinators.urls(), random());
    let mut cluster = options.cluster.clone();
    let mut told = false;
    loop {
        route.learn(options.coordinators.urls());
        let next = route.next_try();
        tokio::time::sleep(next.pause).await;
        let mut welcomed = |welcome: &Welcome| {
            options.coordinators.set_session(&next.url);
            on_change(ConnectionChange::Connected {
                url: next.url.clone(),
                node: welcome.node_name.clone(),
            });
        };
        let lost =
            run_session(&next.url, &options, &sessions, shells, &mut cluster, &mut welcomed).await;
        let error = match lost {
            SessionEnd::Never(error) => error,
            SessionEnd::Replaced(cluster) => {
                on_change(ConnectionChange::Replaced { cluster });
                return Ok(());
            }
            SessionEnd::Closed => {
                route.worked(&next.url);
                continue;
            }
            SessionEnd::After(error) => {
                route.worked(&next.url);
                told = false;
                error
            }
        };
        if let Some(refusal) = permanent_error(&error) {
            return Err(refusal);
        }
        route.failed(&next.url, error.leader_url());
        if options.access.certificate_expiry().is_some_and(|expiry| expiry <= now_ms()) {
            if !std::mem::replace(&mut told, true) {
                on_change(ConnectionChange::Alone { why: CERTIFICATE_EXPIRED.to_owned() });
            }
            tokio::time::sleep(EXPIRED_RETRY_INTERVAL).await;
            continue;
        }
        // A coordinator that is not the leader but knows the leader is not a problem.
        if !told && error.leader_url().is_none() {
            told = true;
            on_change(ConnectionChange::Alone { why: error.to_string() });
        }
    }
}

/// The reason why the agent's connection to a coordinator ended.
enum SessionEnd {
    /// The coordinator never accepted the agent.
    Never(Error),
    /// The connection broke after the coordinator had accepted the agent.
    After(Error),
    /// The agent's main loop closed the session, for example to announce fewer slots.
    Closed,
    /// The coordinator belongs to the cluster with this ID, which has replaced the agent's cluster.
    Replaced(String),
}

/// Connects the agent to the coordinator at `url`, and returns when the connection has ended.
async fn run_session(
    url: &str,
    options: &ServeOptions,
    sessions: &mpsc::Sender<Session>,
    shells: &Arc<UserShells>,
    cluster: &mut Option<String>,
    welcomed: &mut dyn FnMut(&Welcome),
) -> SessionEnd {
    let channel = match connect_for_session(url, &options.access).await {
        Ok(channel) => channel,
        Err(error) => return SessionEnd::Never(error),
    };
    let (outbox, mut said) = mpsc::channel::<AgentMessage>(QUEUE_CAPACITY);
    let (heard, inbox) = mpsc::channel(QUEUE_CAPACITY);
    let heartbeats = outbox.clone();
    let sent_heartbeats = Arc::new(SentHeartbeats::default());
    let session = Session { inbox, outbox, heartbeats: Some(sent_heartbeats.clone()) };
    if sessions.send(session).await.is_err() {
        // The main loop has ended, so the agent is shutting down.
        return SessionEnd::Never(connection_error(url, "the agent is shutting down"));
    }
    // The first heartbeat is sent directly after the hello message, without waiting for the
    // response.
    let (first, mut hello_said) = (sent_heartbeats.clone(), false);
    let reported = options.clone();
    let mut first_due = false;
    let said_goodbye = Arc::new(AtomicBool::new(false));
    let goodbye_flag = said_goodbye.clone();
    let known_cluster = cluster.clone().or_else(|| read_cluster(options.cluster_file.as_deref()?));
    let said = futures_util::stream::poll_fn(move |context| {
        if std::mem::take(&mut first_due) {
            return Poll::Ready(Some(heartbeat(&first, &reported)));
        }
        let mut next = said.poll_recv(context);
        if let Poll::Ready(Some(AgentMessage { message })) = &mut next
            && let Some(agent_message::Message::Hello(hello)) = message
        {
            hello.cluster_id = known_cluster.clone().unwrap_or_default();
        }
        if let Poll::Ready(Some(AgentMessage { message })) = &next
            && matches!(message, Some(agent_message::Message::Goodbye(_)))
        {
            goodbye_flag.store(true, Ordering::Relaxed);
        }
        if matches!(next, Poll::Ready(Some(_))) && !std::mem::replace(&mut hello_said, true) {
            first_due = true;
        }
        next
    });
    let mut client = AgentsClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE);
    let answer = timeout(WELCOME_TIMEOUT, async {
        let mut stream = client.session(said).await?.into_inner();
        let first = stream.message().await?;
        Ok::<_, tonic::Status>((stream, first))
    });
    let (mut stream, welcome) = match answer.await {
        Ok(Ok((stream, Some(first)))) => match first.message {
            Some(coordinator_message::Message::Welcome(welcome)) => (stream, welcome),
            _ => {
                return SessionEnd::Never(connection_error(
                    url,
                    "the coordinator did not accept the session",
                ));
            }
        },
        Ok(Ok((_, None))) => {
            return SessionEnd::Never(connection_error(url, "the coordinator closed the session"));
        }
        Ok(Err(status)) => return SessionEnd::Never(Error::of_status(url, &status)),
        Err(_) => {
            return SessionEnd::Never(connection_error(
                url,
                "the coordinator did not respond in time",
            ));
        }
    };
    // Cluster IDs are ULIDs, so a restored cluster has a greater ID than the original one. A
    // running agent never returns to a surviving coordinator of the original cluster.
    let id = &welcome.cluster_id;
    if let Some(known) = cluster.as_ref().filter(|known| *known > id) {
        let what = format!("the coordinator belongs to cluster {id}, not {known}");
        return SessionEnd::Never(Error::Answer { url: url.to_owned(), what });
    }
    let stored = options.cluster_file.as_deref().map(|file| read_or_store_cluster(file, id));
    if cluster.iter().chain(&stored).any(|known| known != id) {
        return SessionEnd::Replaced(id.clone());
    }
    *cluster = Some(id.clone());
    welcomed(&welcome);
    let every = Duration::from_millis(welcome.heartbeat_ms);
    let silence = ResponseTimer::default();
    let beating = send_heartbeats(&heartbeats, &sent_heartbeats, options, every, &silence);
    let listens = async {
        let mut next = Some(coordinator_message::Message::Welcome(welcome));
        loop {
            if let Some(message) = next.take() {
                let message = CoordinatorMessage { message: Some(message) };
                if heard.send(message).await.is_err() {
                    return connection_error(url, "the agent is shutting down");
                }
            }
            next = match stream.message().await {
                Ok(Some(message)) => {
                    silence.ends();
                    match message.message {
                        // Shells are handled here, because they do not belong to an attempt.
                        Some(coordinator_message::Message::Shell(call)) => {
                            shells.open(url, call).await;
                            None
                        }
                        other => other,
                    }
                }
                Ok(None) => return connection_error(url, "the coordinator closed the session"),
                Err(status) => return Error::of_status(url, &status),
            };
        }
    };
    tokio::select! {
        biased;
        () = heard.closed() => SessionEnd::Closed,
        error = listens => {
            // The cluster confirms the goodbye of a pool agent by deleting its certificate.
            if said_goodbye.load(Ordering::Relaxed) && error.code() == codes::UNAVAILABLE_DISTRUSTED {
                let message = Some(coordinator_message::Message::Goodbye(Goodbye {}));
                let _ = heard.send(CoordinatorMessage { message }).await;
                return SessionEnd::Closed;
            }
            SessionEnd::After(error)
        }
        why = beating => SessionEnd::After(connection_error(url, why)),
        never = options.coordinators.follow(channel, &options.access) => match never {},
    }
}

/// Returns the cluster ID that a file contains.
#[expect(clippy::disallowed_methods, reason = "no container mounts this file")]
fn read_cluster(file: &Path) -> Option<String> {
    // The newline shows that the file was written completely.
    Some(std::fs::read_to_string(file).ok()?.strip_suffix('\n')?.to_owned())
}

/// Returns the cluster ID that a file contains. If there is none, stores and returns `current`.
#[expect(clippy::disallowed_methods, reason = "no container mounts this file")]
fn read_or_store_cluster(file: &Path, current: &str) -> String {
    if let Some(cluster) = read_cluster(file) {
        return cluster;
    }
    if let Err(error) = std::fs::write(file, format!("{current}\n")) {
        tracing::warn!(%error, "cannot store the ID of the cluster");
    }
    current.to_owned()
}

/// Measures for how long the coordinator has not answered heartbeats. Contains the time of the
/// first unanswered heartbeat, or `None` if all were answered.
#[derive(Default)]
struct ResponseTimer(Cell<Option<Instant>>);

impl ResponseTimer {
    fn begins(&self) {
        self.0.set(self.0.get().or_else(|| Some(Instant::now())));
    }

    fn ends(&self) {
        self.0.set(None);
    }

    fn is_too_long(&self) -> bool {
        self.0.get().is_some_and(|since| since.elapsed() >= HEARTBEAT_TIMEOUT)
    }
}

/// Sends heartbeats until the session ends or the coordinator stops answering. Returns the reason
/// for the end.
async fn send_heartbeats(
    outbox: &mpsc::Sender<AgentMessage>,
    sent_heartbeats: &SentHeartbeats,
    options: &ServeOptions,
    every: Duration,
    silence: &ResponseTimer,
) -> &'static str {
    const ENDED: &str = "the session has ended";
    if every.is_zero() {
        outbox.closed().await;
        return ENDED;
    }
    let mut changes = options.health.changes();
    let mut store_waits = options.store_waits.changes();
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            // The sender exists until the agent exits.
            Ok(()) = changes.changed() => {}
            Ok(()) = store_waits.changed() => {}
        }
        if silence.is_too_long() {
            // If this process was suspended, responses may have arrived that were not processed
            // yet.
            tokio::time::sleep(HEARTBEAT_GRACE).await;
            if silence.is_too_long() {
                return "the coordinator has stopped responding";
            }
        }
        // The heartbeat is created before the queue has room, so its send time is never too late.
        if outbox.send(heartbeat(sent_heartbeats, options)).await.is_err() {
            return ENDED;
        }
        silence.begins();
    }
}

fn heartbeat(sent_heartbeats: &SentHeartbeats, options: &ServeOptions) -> AgentMessage {
    let disk = options.floor.fullest_disk();
    let heartbeat = Heartbeat {
        output_delay_ms: 0,
        disk_free_bytes: options.floor.free(),
        disk: disk.map(|disk| DiskSpace { free_bytes: disk.free, total_bytes: disk.total }),
        not_ready_because: options.floor.not_ready_because(options.health.trouble()),
        waiting_for_store: options.store_waits.waiting_for_store(),
        number: sent_heartbeats.next(),
    };
    AgentMessage { message: Some(agent_message::Message::Heartbeat(heartbeat)) }
}

fn connection_error(url: &str, message: &str) -> Error {
    Error::Unreachable { url: url.to_owned(), message: message.to_owned() }
}

/// Returns an error if the cluster has permanently rejected the agent, or `None` if a retry or
/// another coordinator can help.
fn permanent_error(error: &Error) -> Option<SessionError> {
    let Error::Refused(refusal) = error else { return None };
    let family = refusal.code.split('/').next().unwrap_or_default();
    matches!(family, "conflict" | "denied" | "invalid" | "unauthenticated").then(|| SessionError {
        code: refusal.code.clone(),
        message: refusal.message.clone(),
        hint: refusal.hint.clone(),
    })
}
