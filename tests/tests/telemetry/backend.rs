//! An OTLP backend for spans and metrics that a test can make fail.

use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::metrics::v1::Metric;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use tenon_tests::{Tenon, http_get};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{TOKEN, admitted};

#[derive(Default)]
pub struct Contents {
    pub is_down: bool,
    /// The backend rejects spans with this name.
    pub rejected_name: Option<&'static str>,
    /// The accepted spans. Their attributes include those of their resource.
    pub spans: Vec<Span>,
    /// The metrics of the latest export.
    pub metrics: Vec<Metric>,
}

#[derive(Clone, Default)]
struct Service(Arc<Mutex<Contents>>);

impl Service {
    /// Stores spans. Returns `None` if the backend is down.
    fn store(&self, request: ExportTraceServiceRequest) -> Option<ExportTraceServiceResponse> {
        let mut contents = self.0.lock().unwrap();
        if contents.is_down {
            return None;
        }
        let mut partial = ExportTracePartialSuccess::default();
        for group in request.resource_spans {
            let resource = group.resource.unwrap_or_default();
            for mut span in group.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                if contents.rejected_name == Some(span.name.as_str()) {
                    partial.rejected_spans += 1;
                    continue;
                }
                span.attributes.extend_from_slice(&resource.attributes);
                contents.spans.push(span);
            }
        }
        Some(ExportTraceServiceResponse { partial_success: Some(partial) })
    }
}

#[tonic::async_trait]
impl TraceService for Service {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let response = self.store(admitted(request)?);
        response.map(Response::new).ok_or_else(|| Status::unavailable("down"))
    }
}

async fn receive_spans(
    State(service): State<Service>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Vec<u8>, StatusCode> {
    if headers.get("authorization").is_none_or(|token| token != TOKEN) {
        return Err(StatusCode::UNAUTHORIZED);
    }
    let response = service.store(ExportTraceServiceRequest::decode(body).unwrap());
    response.map(|response| response.encode_to_vec()).ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

async fn receive_metrics(State(service): State<Service>, body: Bytes) {
    let resources = ExportMetricsServiceRequest::decode(body).unwrap().resource_metrics;
    let scopes = resources.into_iter().flat_map(|resource| resource.scope_metrics);
    service.0.lock().unwrap().metrics = scopes.flat_map(|scope| scope.metrics).collect();
}

/// A running backend. It accepts spans over gRPC and HTTP, and metrics over HTTP.
pub struct Backend {
    pub url: String,
    service: Service,
    _runtime: tokio::runtime::Runtime,
}

impl Backend {
    pub fn start() -> Backend {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let service = Service::default();
        let http = axum::Router::new()
            .route("/v1/traces", post(receive_spans))
            .route("/v1/metrics", post(receive_metrics))
            .with_state(service.clone());
        let grpc = Routes::new(TraceServiceServer::new(service.clone())).into_axum_router();
        runtime.spawn(axum::serve(listener, grpc.merge(http)).into_future());
        Backend { url, service, _runtime: runtime }
    }

    /// Sets the variables with which all processes of a test reach this backend.
    pub fn configure(&self, tenon: Tenon, protocol: &str) -> Tenon {
        tenon
            .with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &self.url)
            .with_env("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
            .with_env("OTEL_EXPORTER_OTLP_HEADERS", &format!("authorization={TOKEN}"))
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.service.0.lock().unwrap()
    }

    /// Returns the first accepted span with this name.
    pub fn span(&self, name: &str) -> Option<Span> {
        self.contents().spans.iter().find(|span| span.name == name).cloned()
    }
}

/// Returns the value of a time series on the page of metrics at `address`.
pub fn sample(address: &str, series: &str) -> Option<u64> {
    let page = http_get(address.trim_start_matches("http://"), "/metrics")?;
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}
