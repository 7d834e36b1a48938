//! The API server of a coordinator. One port serves gRPC (for agents, executors, other coordinators
//! and clients), an HTTP API with JSON, and a part of the Kubernetes API for Tekton's own tools.
//!
//! The server parses requests, checks permissions and limits, and formats responses. The
//! coordinator executes the requests through its [`Handle`].

#![forbid(unsafe_code)]

pub mod access;
mod active_requests;
mod agents;
mod api;
mod artifacts;
mod audit;
mod background_tasks;
mod cluster;
mod deadline;
pub mod events;
mod fault;
mod former_members;
mod grpc;
mod host_lists;
mod http;
mod identity;
mod json_response;
mod kubernetes;
mod logs;
mod object_cache;
mod overview;
mod pools;
mod quotas;
mod results;
mod runs;
mod secrets;
mod sign_in;
mod sinks;
mod snapshot_access;
mod statistics;
mod storage;
mod stored_objects;
mod triggers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::{FutureExt, TryFutureExt, TryStreamExt};
use tenon_fault::{Fault, Result, codes};
use tenon_git::GitService;
use tenon_limits::{EvictingPool, EvictionOrder, Limit};
use tenon_node::Handle;
use tenon_node::audit::Audit;
use tenon_service::NAMESPACE_OBJECT_BYTES;
use tenon_signin::SignIn;
use tenon_trust::{PublicCertificate, SharedIdentity};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::{Connected, TcpIncoming};

use access::{
    AnonymousRequests, Authorization, Clients, ConnectionBudgets, FailedLogins, ReverseProxies,
    http1, listen,
};
use api::Api;
use background_tasks::BackgroundTasks;
use events::stream_limits::new_stream_shares;

pub use former_members::listen_for_former_members;
pub use http::{generate_openapi_document, routes};

/// Limits and timeouts of the server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of the manifest of a run, in bytes.
    pub manifest_bytes: usize,
    /// Maximum total size of the stored objects of one kind in a namespace, in bytes. The cluster
    /// has room for 16 times this size. For definitions such as Pipelines, the factors are 4 and 32.
    pub namespace_object_bytes: usize,
    /// Maximum payload of a `Probe` request, in bytes.
    pub probe_bytes: usize,
    /// Maximum number of concurrent event streams.
    pub max_event_streams: i64,
    /// The interval between keep-alive messages on an idle event stream.
    pub idle_interval: Duration,
    /// Maximum number of concurrent connections. Further connections are closed immediately.
    pub connections: usize,
    /// The maximum number of connections that have not sent their first request. Each can hold 64 KiB
    /// of a TLS handshake. A further connection closes the oldest.
    pub handshakes: usize,
    /// Timeout for the TLS handshake, and for the first bytes that the client sends after it.
    pub handshake_timeout: Duration,
    /// The timeout for the hello message that an agent or executor must send after opening a
    /// stream.
    pub hello_timeout: Duration,
    /// Validity period of the certificates of agents.
    pub agent_certificate_validity: Duration,
    /// Time after which the server ends a stream if data is available, but the client does not read
    /// it.
    pub stall_timeout: Duration,
    /// How long an idle event stream stays open after this coordinator loses contact with the
    /// cluster. The client then resumes on another coordinator.
    pub not_ready_timeout: Duration,
    /// The number of threads that the requests of one client can use at the same time.
    pub client_threads: usize,
    /// The memory, in bytes, for one client's requests in progress. The responses that the client
    /// has not read can take the same amount.
    pub client_bytes: usize,
    /// The memory, in bytes, that all anonymous requests share.
    pub anonymous_bytes: usize,
    /// The longest time that the body of an anonymous request may take to arrive.
    pub anonymous_body_timeout: Duration,
    /// The interval at which an address with many failed logins gets responses to further ones.
    pub failed_login_interval: Duration,
}

impl Limits {
    /// Returns the connection limit divided by `parts`. The minimum of 8 suffices for one browser.
    fn share_of_connections(&self, parts: usize) -> usize {
        (self.connections / parts).max(8)
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            manifest_bytes: 16 << 20,
            namespace_object_bytes: NAMESPACE_OBJECT_BYTES,
            probe_bytes: 1 << 20,
            max_event_streams: 10_000,
            idle_interval: Duration::from_secs(15),
            connections: 20_000,
            handshakes: 2_048,
            handshake_timeout: Duration::from_secs(10),
            hello_timeout: Duration::from_secs(10),
            agent_certificate_validity: Duration::from_secs(30 * 24 * 3600),
            stall_timeout: Duration::from_secs(30),
            not_ready_timeout: Duration::from_secs(5),
            client_threads: std::thread::available_parallelism()
                .map_or(0, |cores| cores.get() / 2)
                .clamp(4, 16),
            client_bytes: 128 << 20,
            anonymous_bytes: 64 << 20,
            anonymous_body_timeout: Duration::from_secs(30),
            failed_login_interval: Duration::from_millis(100),
        }
    }
}

/// The configuration of the API server.
#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    /// Whether a server without authentication serves everybody, and may listen on an address that
    /// other machines can reach. Otherwise, it only serves its own user and root.
    pub insecure: bool,
    /// The certificate and key for TLS. If they are set, clients must authenticate. `None` disables
    /// both TLS and authentication.
    pub identity: Option<SharedIdentity>,
    /// An additional, publicly trusted certificate for browsers. It is served for the host names
    /// that it covers.
    pub public: Option<Arc<PublicCertificate>>,
    /// The configuration of single sign-on, or `None` if only API tokens are accepted.
    pub sign_in: Option<Arc<SignIn>>,
    /// The audit log, or `None` if the server has none.
    pub audit: Option<Audit>,
    /// The host names that browsers may use to reach the server when TLS is disabled. IP addresses,
    /// `localhost` and names without a dot are always allowed.
    pub names: Vec<String>,
    /// The networks of the reverse proxies in front of the server.
    pub trusted_proxies: Vec<ipnet::IpNet>,
    /// Additional HTTP routes for the web page.
    pub pages: Router,
    pub limits: Limits,
}

/// The grace period for in-flight requests when the server shuts down.
const REQUEST_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The grace period for sending the final responses when the server shuts down.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// HTTP/2 flow control window of each stream, in bytes. It is large, because agents and
/// coordinators send large amounts of data.
const STREAM_WINDOW: u32 = 4 << 20;
/// HTTP/2 flow control window of each connection, in bytes.
const CONNECTION_WINDOW: u32 = 16 << 20;
const MAX_UNREAD_BYTES: Limit = Limit::bytes("unread responses that no client pays for", 64 << 20);
/// The idle time after which the server pings a connection. It exceeds the agents' heartbeat
/// interval, so agent connections never need pings.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Time after which the server closes a connection if the client does not answer a ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS_PER_CONNECTION: u32 = 4096;

/// Refuses to expose an unauthenticated server to the network: fails if `address` is reachable from
/// other machines, unless `insecure` is set.
pub fn check_address(address: SocketAddr, insecure: bool) -> Result<()> {
    if address.ip().is_loopback() || insecure {
        return Ok(());
    }
    let message = format!(
        "other machines can reach {address}, and this coordinator has no authentication: anybody \
         could run any program on the agents"
    );
    Err(Fault::new(codes::DENIED_INSECURE, message).hint(
        "create a cluster with authentication (`tenon cluster init --data-dir`, or --bootstrap), \
         join one (--join), or listen on a loopback address. In a trusted network, --insecure \
         allows it",
    ))
}

/// Runs the API server until `shutdown` is cancelled.
///
/// On shutdown, the server ends all streams with an error and rejects new requests. Connections to
/// the other coordinators stay open so that in-flight requests can finish.
pub async fn serve(
    node: Handle,
    git: GitService,
    listener: TcpListener,
    options: ServerOptions,
    shutdown: CancellationToken,
) -> Result<()> {
    let secured = options.identity.is_some();
    check_address(listener.local_addr().map_err(Fault::internal)?, options.insecure || secured)?;
    let connections = Arc::new(ConnectionBudgets::new(&options.limits));
    let authorization = Authorization {
        node: node.clone(),
        secured,
        insecure: options.insecure,
        has_sign_in: options.sign_in.is_some(),
        audit: options.audit.clone(),
        names: options.names.into(),
        anonymous: Arc::new(AnonymousRequests::new(&options.limits)),
        clients: Arc::new(Clients::new(options.limits)),
        unread: EvictingPool::new(EvictionOrder::Oldest, MAX_UNREAD_BYTES.as_usize(), usize::MAX),
        connections: connections.clone(),
        failed_logins: Arc::new(FailedLogins::new(options.limits.failed_login_interval)),
        proxies: Arc::new(ReverseProxies {
            networks: options.trusted_proxies,
            public_url: node.has_public_url().then(|| node.public_url()),
            identity: options.identity.clone(),
        }),
    };
    let closing = CancellationToken::new();
    let (active_requests, mut requests) = watch::channel(0);
    let api = Api {
        clients: authorization.clients.clone(),
        metrics: node.metrics().clone(),
        node,
        git,
        shutdown: shutdown.clone(),
        closing: closing.clone(),
        active_requests,
        limits: options.limits,
        audit: options.audit.clone(),
        sign_in: options.sign_in.clone(),
        has_pages: options.pages.has_routes(),
        shells: Arc::default(),
        log_indexes: Arc::default(),
        artifact_manifests: Arc::default(),
        download_slots: Arc::default(),
        stream_shares: Arc::new(new_stream_shares(options.limits.max_event_streams)),
        search_index: Arc::default(),
        recent_runs: Arc::default(),
        session_lock: Arc::default(),
        login_lock: Arc::default(),
        repository_access: object_cache::ObjectCache::new(tenon_service::object_keys::REPOSITORY),
        badges: object_cache::ObjectCache::new(statistics::badges::BADGE_KIND),
        public_task_view: Arc::new(tokio::sync::Semaphore::new(1)),
        downloads: Arc::default(),
    };
    let tasks = Arc::new(BackgroundTasks::default());
    tasks.spawn(api.search_index.clone().follow(api.node.clone(), shutdown.clone()));
    if let Some(config) = options.sign_in {
        tasks.spawn(sign_in::watch_rules(Arc::clone(&config)));
        tasks.spawn(sign_in::refresh_people(api.node.clone(), config));
    }
    let routes =
        grpc::add_services(http::router(&api, options.pages).into(), &api, &tasks, authorization)?;
    drop(api);
    let incoming = TcpIncoming::from(listener)
        .with_nodelay(Some(true))
        .with_keepalive(Some(KEEP_ALIVE_INTERVAL));
    let (http1, connections1) = mpsc::channel(listen::QUEUE_CAPACITY);
    let (http2, connections2) = mpsc::channel(listen::QUEUE_CAPACITY);
    let plain = http1::serve(
        connections1,
        routes.clone().into_axum_router(),
        &connections,
        closing.clone(),
    );
    let serving = tonic::transport::Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .add_routes(routes)
        .serve_with_incoming_shutdown(
            ReceiverStream::new(connections2).inspect_ok(|it: &listen::AcceptedConnection| {
                connections.admit(&it.connect_info());
            }),
            closing.clone().cancelled_owned(),
        );
    let stopping = async {
        shutdown.cancelled().await;
        let done = requests.wait_for(|requests| *requests == 0);
        // Slower requests fail, as they would after their own deadline.
        let _ = tokio::time::timeout(REQUEST_GRACE_PERIOD, done).await;
        closing.cancel();
        tokio::time::sleep(RESPONSE_GRACE_PERIOD).await;
    };
    let ready = listen::ConnectionSenders { http1, http2 };
    let (identity, public) = (options.identity, options.public);
    let owners = (!secured && !options.insecure).then(access::LocalUsers::of_this_process);
    let listening =
        listen::listen(incoming, identity, public, owners, options.limits, options.audit, ready);
    let plain = plain.map(Ok);
    let serving = async { tokio::try_join!(listening, plain, serving.map_err(Fault::internal)) };
    tokio::select! {
        served = serving => served.map(|_| ()),
        () = stopping => Ok(()),
    }
}

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;
