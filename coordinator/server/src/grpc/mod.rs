//! The gRPC services. Each method converts its request, calls the API, and converts the response.

mod agents;
mod blobs;
mod derived;
mod events;
mod executor_streams;
mod executors;
mod health;
mod peers;
mod results;
mod shells;
mod streams;

use std::pin::Pin;
use std::sync::Arc;

use axum::http::HeaderMap;
use axum::middleware::from_fn_with_state;
use futures_util::Stream;
use tenon_fault::{Fault, Result};
use tenon_proto::DESCRIPTORS;
use tenon_proto::agent::v1::{agents_server, blobs_server};
use tenon_proto::control::v1::{
    control_server, events_server, files_server, logs_server, schedules_server, trust_server,
};
use tenon_proto::executor::v1::executors_server;
use tenon_proto::raft::v1::peers_server;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Status};
use tonic_health::pb::health_server::HealthServer;

use super::access::{Authorization, Caller, authorize};
use super::api::{Api, RequestContext};
use super::background_tasks::BackgroundTasks;
use super::deadline;
use super::fault::to_status;

/// The response type of gRPC methods that return a stream.
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Maximum size, in bytes, of a message to a service that has no limit of its own.
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// Maximum size, in bytes, of a message from an agent. A message contains either about 256 KiB of
/// reports, or a single report with up to 8 MiB of output.
const MAX_AGENT_MESSAGE_BYTES: usize = 16 << 20;
/// Maximum size, in bytes, of a message from an executor. It can contain state, results and log
/// lines.
const MAX_EXECUTOR_MESSAGE_BYTES: usize = 4 << 20;
/// Maximum size, in bytes, of a message from another coordinator. It contains several Raft
/// messages, and each of their entries can be as large as a manifest.
const MAX_PEER_MESSAGE_BYTES: usize = 128 << 20;
/// Maximum size, in bytes, of a message with chunks of workspace snapshots.
const MAX_CHUNKS_MESSAGE_BYTES: usize = 20 << 20;
/// Maximum size of a request in bytes, excluding its manifest, which has a separate limit.
const MAX_OVERHEAD_BYTES: usize = 1 << 20;
/// The services that compress their responses, if the client accepts this.
const COMPRESSED_SERVICES: [&str; 2] = [events_server::SERVICE_NAME, logs_server::SERVICE_NAME];
/// The gRPC metadata key that a client sets to allow stale reads, which need no quorum.
const STALE_READ_KEY: &str = "tenon-stale";

/// The state that all gRPC services share.
#[derive(Clone)]
struct Service {
    api: Api,
    tasks: Arc<BackgroundTasks>,
}

impl Service {
    /// Executes a gRPC request, and records its duration and result in the metrics.
    fn with_metrics<T>(
        &self,
        operation: &'static str,
        answer: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T, Status>> {
        let answer = self.api.with_metrics("grpc", operation, answer);
        async move { answer.await.map_err(to_status) }
    }
}

/// Adds the gRPC services to the HTTP routes. Also adds the middleware that identifies the client
/// of each request.
pub fn add_services(
    mut routes: Routes,
    api: &Api,
    tasks: &Arc<BackgroundTasks>,
    authorization: Authorization,
) -> Result<Routes> {
    let service = Service { api: api.clone(), tasks: tasks.clone() };
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    macro_rules! add_servers {
        ($($name:literal => $server:ty;)*) => {$(
            let limit = max_request_bytes($name, api.limits.manifest_bytes);
            let mut server = <$server>::new(service.clone()).max_decoding_message_size(limit);
            if COMPRESSED_SERVICES.contains(&$name) {
                server = server.send_compressed(CompressionEncoding::Zstd);
            }
            routes = routes.add_service(server);
        )*};
    }
    tenon_proto::grpc_servers!(add_servers);
    let routes = routes
        .add_service(HealthServer::new(service))
        .add_service(reflection().build_v1().map_err(Fault::internal)?)
        .add_service(reflection().build_v1alpha().map_err(Fault::internal)?)
        .prepare();
    Ok(routes.into_axum_router().layer(from_fn_with_state(authorization, authorize)).into())
}

/// Returns the maximum size, in bytes, of a message to a gRPC service.
fn max_request_bytes(service: &str, manifest_bytes: usize) -> usize {
    match service {
        control_server::SERVICE_NAME | schedules_server::SERVICE_NAME => {
            manifest_bytes + MAX_OVERHEAD_BYTES
        }
        trust_server::SERVICE_NAME => MAX_OVERHEAD_BYTES,
        agents_server::SERVICE_NAME => MAX_AGENT_MESSAGE_BYTES,
        executors_server::SERVICE_NAME => MAX_EXECUTOR_MESSAGE_BYTES,
        blobs_server::SERVICE_NAME | files_server::SERVICE_NAME => MAX_CHUNKS_MESSAGE_BYTES,
        peers_server::SERVICE_NAME => MAX_PEER_MESSAGE_BYTES,
        _ => MAX_MESSAGE_BYTES,
    }
}

/// Returns the caller of a request, as identified by the authentication middleware.
fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get::<Caller>().cloned().unwrap_or_else(Caller::unrestricted)
}

/// Extracts the context of a request: its deadline, its caller and whether stale reads are allowed.
fn request_context<T>(request: &Request<T>) -> Result<RequestContext> {
    let headers: &HeaderMap = request.metadata().as_ref();
    let stale = headers.get(STALE_READ_KEY).is_some_and(|value| value == "true");
    Ok(RequestContext {
        deadline: deadline::from_headers(headers)?,
        stale,
        caller: caller(request),
    })
}
