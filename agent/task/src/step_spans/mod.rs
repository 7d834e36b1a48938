//! Forwards the spans that steps and sidecars send with OTLP to the tracing backend.
//!
//! The agent listens on a Unix socket in the private directory of each container. The entrypoint
//! connects a port of the container's loopback interface to this socket, so no network between the
//! container and the agent is needed. The URL contains a secret token, because tasks can share the
//! network of the machine.
//!
//! Everything that arrives is untrusted. It is decoded, limited ([`endpoint`]), and moved into the
//! trace of the run ([`rewrite`]). It then waits in a [`queue`] for its [`delivery`]. Steps never
//! wait for the backend, and never learn its address, credentials or messages.

mod delivery;
mod elements;
mod endpoint;
mod queue;
mod rewrite;

use std::collections::HashMap;
use std::sync::Arc;
use std::{fmt, io};

use futures_util::future::BoxFuture;
pub use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use serde::{Deserialize, Serialize};
use tenon_confined::ConfinedDir;
use tenon_entrypoint::SpanEndpoint;
use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tokio::net::UnixListener;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;

use crate::pod::{PodDir, PodPlan, SPEC_DIR};
use crate::record::{AttemptMasker, MaskFile};
use crate::{container_socket, http_server};
use delivery::Outbox;
pub use delivery::SpanDelivery;
use endpoint::{Budget, Endpoint};
use queue::Sender;
use rewrite::SpanOrigin;

/// The name of the socket in the directory of a container's spec file.
const SOCKET_FILE: &str = "otlp";
/// The private file with the [`Settings`] of an attempt, for a restarted agent.
const SETTINGS_FILE: &str = "otlp-settings";
const MAX_SETTINGS_BYTES: u64 = 1 << 20;
/// Maximum number of requests of all attempts that are decoded at the same time.
const MAX_DECODED_REQUESTS: usize = 4;

/// The tracing backend that receives the spans of steps.
pub trait SpanBackend: Send + Sync {
    /// Sends a request with `count` spans, and waits for the response.
    fn export<'a>(
        &'a self,
        request: &'a ExportTraceServiceRequest,
        count: u64,
    ) -> BoxFuture<'a, ExportOutcome>;
}

/// The response of a [`SpanBackend`]. Its messages are only for the log of the agent.
#[derive(Debug)]
pub enum ExportOutcome {
    /// The backend has accepted all spans.
    Accepted,
    /// The backend has permanently rejected `count` spans, and accepted the others.
    Rejected { count: u64, message: String },
    /// The request has failed, and can be repeated.
    Unavailable {
        message: String,
        /// The delay that the backend has requested.
        retry_after: Option<std::time::Duration>,
    },
}

/// The counters of a [`SpanForwarder`]. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct SpanMetrics {
    /// Spans that the tracing backend has accepted.
    pub spans: Counter,
    /// Spans that the agent has dropped, or the tracing backend has rejected.
    pub spans_lost: Counter,
    /// Spans that are neither accepted nor lost yet.
    pub spans_waiting: Gauge,
    /// Requests that have failed.
    pub span_failures: Counter,
}

/// Forwards the spans of all attempts of an agent.
#[derive(Clone)]
pub struct SpanForwarder {
    outbox: Arc<Outbox>,
    permits: Arc<Semaphore>,
}

impl fmt::Debug for SpanForwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpanForwarder").finish_non_exhaustive()
    }
}

/// The values that the endpoints of an attempt keep across a restart of the agent.
#[derive(Serialize, Deserialize)]
struct Settings {
    token: String,
    /// The trace contexts from the coordinator. A pipeline can override the variable `TRACEPARENT`,
    /// so the environment of a container must not be used instead.
    traceparents: HashMap<String, String>,
}

/// The servers for the containers of one attempt. They stop when this value is dropped.
#[derive(Default)]
pub(crate) struct SpanServers(JoinSet<()>);

impl SpanForwarder {
    /// Creates a forwarder that counts its work in `metrics`, and starts the tasks that send its
    /// spans. Must be called within a Tokio runtime.
    pub fn start(
        backend: Arc<dyn SpanBackend>,
        metrics: SpanMetrics,
    ) -> (SpanForwarder, SpanDelivery) {
        let delivery = SpanDelivery::start(backend, metrics);
        let permits = Arc::new(Semaphore::new(MAX_DECODED_REQUESTS));
        (SpanForwarder { outbox: delivery.outbox(), permits }, delivery)
    }

    /// Opens the endpoints of a new attempt, and adds them to its plan.
    pub(crate) fn open(
        &self,
        (id, dir): (&AttemptId, &PodDir),
        task: &TaskInvocation,
        plan: &mut PodPlan,
        masker: &AttemptMasker,
    ) -> io::Result<SpanServers> {
        let random: [u8; 16] = tenon_trust::random_bytes().map_err(io::Error::other)?;
        let settings =
            Settings { token: hex::encode(random), traceparents: task.traceparents.clone() };
        let private = ConfinedDir::open(dir.private())?;
        private.write(SETTINGS_FILE, &serde_json::to_vec(&settings)?, 0o600)?;
        self.listen((id, dir), &settings, plan, masker)
    }

    /// Opens the endpoints of an attempt again after a restart of the agent, if it had any.
    pub(crate) fn reopen(
        &self,
        (id, dir): (&AttemptId, &PodDir),
        plan: &mut PodPlan,
        masker: &AttemptMasker,
    ) -> io::Result<SpanServers> {
        match ConfinedDir::open(dir.private())?.read(SETTINGS_FILE, MAX_SETTINGS_BYTES) {
            Ok(json) => self.listen((id, dir), &serde_json::from_slice(&json)?, plan, masker),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SpanServers::default()),
            Err(error) => Err(error),
        }
    }

    fn listen(
        &self,
        (id, dir): (&AttemptId, &PodDir),
        settings: &Settings,
        plan: &mut PodPlan,
        masker: &AttemptMasker,
    ) -> io::Result<SpanServers> {
        let mut servers = SpanServers::default();
        let budget = Arc::new(Mutex::new(Budget::new()));
        for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
            let kind = if container.is_sidecar() { "sidecar" } else { "step" };
            let traceparent = settings.traceparents.get(&format!("{kind}-{}", container.name));
            let Some(traceparent) = traceparent else { continue };
            let origin = SpanOrigin::new(traceparent, id, kind, &container.name);
            let Some(origin) = origin else { continue };
            let listener =
                UnixListener::from_std(container_socket::create(dir, container, SOCKET_FILE)?)?;
            let endpoint = Arc::new(Endpoint {
                forwarder: self.clone(),
                token: settings.token.clone(),
                sender: Sender { run: id.run_id.clone(), container: traceparent.clone() },
                origin: Arc::new(origin),
                masker: masker.clone(),
                mask_file: Arc::new(std::sync::Mutex::new(MaskFile::beside(&container.record))),
                budget: Arc::clone(&budget),
            });
            servers.0.spawn(serve(listener, endpoint));
            let socket = format!("{SPEC_DIR}/{SOCKET_FILE}");
            container.spec.span_endpoint =
                Some(SpanEndpoint { socket, token: settings.token.clone() });
        }
        Ok(servers)
    }
}

/// Maximum number of open connections to the socket of a container.
const MAX_CONNECTIONS: usize = 4;

async fn serve(listener: UnixListener, endpoint: Arc<Endpoint>) {
    let limit = http_server::ConnectionLimit::Wait(MAX_CONNECTIONS);
    http_server::serve(move |context| listener.poll_accept(context), endpoint, limit).await;
}
