//! The gRPC services. Each method converts its request, calls the API, and converts the response.

/// Implements a gRPC service by delegating each listed method to the API method of the same name
/// and recording metrics. Methods that need custom code are written out after a `;`.
macro_rules! implement_service {
    (
        $service:ident: $($method:ident: $request:ty => $response:ty,)*
        $(; $($other:tt)*)?
    ) => {
        #[tonic::async_trait]
        impl $service for super::Service {
            $(async fn $method(
                &self,
                request: tonic::Request<$request>,
            ) -> Result<tonic::Response<$response>, tonic::Status> {
                let answer = async {
                    let context = super::request_context(&request)?;
                    self.api.$method(request.into_inner(), context).await
                };
                Ok(tonic::Response::new(self.with_metrics(stringify!($method), answer).await?))
            })*

            $($($other)*)?
        }
    };
}

mod agents;
mod artifacts;
mod blobs;
mod cluster;
mod control;
mod events;
mod executors;
mod fleet;
mod health;
mod id_tokens;
mod logs;
mod peers;
mod people;
mod pools;
mod quotas;
mod repositories;
mod results;
mod retention;
mod reviews;
mod schedules;
mod secrets;
mod shells;
mod sinks;
mod trends;
mod trust;

use std::pin::Pin;
use std::sync::Arc;

use axum::http::HeaderMap;
use axum::middleware::from_fn_with_state;
use futures_util::Stream;
use tenon_fault::{Fault, Result};
use tenon_proto::DESCRIPTORS;
use tenon_proto::agent::v1::agents_server::AgentsServer;
use tenon_proto::agent::v1::blobs_server::BlobsServer;
use tenon_proto::agent::v1::credentials_server::CredentialsServer;
use tenon_proto::agent::v1::departures_server::DeparturesServer;
use tenon_proto::agent::v1::shells_server::ShellsServer as AgentShellsServer;
use tenon_proto::control::v1::artifacts_server::ArtifactsServer;
use tenon_proto::control::v1::claims_server::ClaimsServer;
use tenon_proto::control::v1::cluster_server::ClusterServer;
use tenon_proto::control::v1::control_server::ControlServer;
use tenon_proto::control::v1::events_server::EventsServer;
use tenon_proto::control::v1::files_server::FilesServer;
use tenon_proto::control::v1::fleet_server::FleetServer;
use tenon_proto::control::v1::id_tokens_server::IdTokensServer;
use tenon_proto::control::v1::logs_server::LogsServer;
use tenon_proto::control::v1::people_server::PeopleServer;
use tenon_proto::control::v1::pools_server::PoolsServer;
use tenon_proto::control::v1::quotas_server::QuotasServer;
use tenon_proto::control::v1::repositories_server::RepositoriesServer;
use tenon_proto::control::v1::retention_server::RetentionServer;
use tenon_proto::control::v1::reviews_server::ReviewsServer;
use tenon_proto::control::v1::schedules_server::SchedulesServer;
use tenon_proto::control::v1::secrets_server::SecretsServer;
use tenon_proto::control::v1::shells_server::ShellsServer;
use tenon_proto::control::v1::sinks_server::SinksServer;
use tenon_proto::control::v1::trends_server::TrendsServer;
use tenon_proto::control::v1::trust_server::TrustServer;
use tenon_proto::executor::v1::executors_server::ExecutorsServer;
use tenon_proto::raft::v1::peers_server::PeersServer;
use tenon_proto::tekton::results::v1alpha2::logs_server::LogsServer as PastLogsServer;
use tenon_proto::tekton::results::v1alpha2::results_server::ResultsServer;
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
    async fn with_metrics<T>(
        &self,
        operation: &'static str,
        answer: impl Future<Output = Result<T>> + Send,
    ) -> Result<T, Status> {
        self.api.with_metrics("grpc", operation, answer).await.map_err(to_status)
    }
}

/// Adds the gRPC services to the HTTP routes. Also adds the middleware that identifies the client
/// of each request.
pub fn add_services(
    routes: Routes,
    api: &Api,
    tasks: &Arc<BackgroundTasks>,
    authorization: Authorization,
) -> Result<Routes> {
    let service = Service { api: api.clone(), tasks: tasks.clone() };
    let manifest = api.limits.manifest_bytes + MAX_OVERHEAD_BYTES;
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let events = EventsServer::new(service.clone());
    let routes = routes
        .add_service(ControlServer::new(service.clone()).max_decoding_message_size(manifest))
        .add_service(events.send_compressed(CompressionEncoding::Zstd))
        .add_service(ClusterServer::new(service.clone()))
        .add_service(LogsServer::new(service.clone()).send_compressed(CompressionEncoding::Zstd))
        .add_service(RetentionServer::new(service.clone()))
        .add_service(TrendsServer::new(service.clone()))
        .add_service(IdTokensServer::new(service.clone()))
        .add_service(CredentialsServer::new(service.clone()))
        .add_service(FleetServer::new(service.clone()))
        .add_service(ArtifactsServer::new(service.clone()))
        .add_service(PoolsServer::new(service.clone()))
        .add_service(DeparturesServer::new(service.clone()))
        .add_service(ClaimsServer::new(service.clone()))
        .add_service(QuotasServer::new(service.clone()))
        .add_service(RepositoriesServer::new(service.clone()))
        .add_service(ReviewsServer::new(service.clone()))
        .add_service(SecretsServer::new(service.clone()))
        .add_service(SchedulesServer::new(service.clone()).max_decoding_message_size(manifest))
        .add_service(SinksServer::new(service.clone()))
        .add_service(PeopleServer::new(service.clone()))
        .add_service(
            TrustServer::new(service.clone()).max_decoding_message_size(MAX_OVERHEAD_BYTES),
        )
        .add_service(
            AgentsServer::new(service.clone()).max_decoding_message_size(MAX_AGENT_MESSAGE_BYTES),
        )
        .add_service(
            ExecutorsServer::new(service.clone())
                .max_decoding_message_size(MAX_EXECUTOR_MESSAGE_BYTES),
        )
        .add_service(
            BlobsServer::new(service.clone()).max_decoding_message_size(MAX_CHUNKS_MESSAGE_BYTES),
        )
        .add_service(
            FilesServer::new(service.clone()).max_decoding_message_size(MAX_CHUNKS_MESSAGE_BYTES),
        )
        .add_service(AgentShellsServer::new(service.clone()))
        .add_service(ShellsServer::new(service.clone()))
        .add_service(
            PeersServer::new(service.clone()).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES),
        )
        .add_service(ResultsServer::new(service.clone()))
        .add_service(PastLogsServer::new(service.clone()))
        .add_service(HealthServer::new(service))
        .add_service(reflection().build_v1().map_err(Fault::internal)?)
        .add_service(reflection().build_v1alpha().map_err(Fault::internal)?)
        .prepare();
    Ok(routes.into_axum_router().layer(from_fn_with_state(authorization, authorize)).into())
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
