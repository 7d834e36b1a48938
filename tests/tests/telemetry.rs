//! Tests that an OTLP backend receives the log lines of steps and the metrics of coordinators.

mod backend;
mod cluster_metrics;
mod step_spans;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_server::{
    LogsService, LogsServiceServer,
};
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_server::{
    MetricsService, MetricsServiceServer,
};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use prost::Message as _;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, http_get, wait_until};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

const TOKEN: &str = "token-of-the-backend";

const RUN: &str = "
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: hunter2-in-a-line}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: talks}
spec:
  pipelineSpec:
    tasks:
    - name: build
      taskSpec:
        steps:
        - name: compile
          image: busybox
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]
          script: |
            echo with $PASSWORD
            echo careful >&2
";

/// The data that a backend has received: log lines as `stream step span line`, metric names, and
/// the protocols that were used.
#[derive(Clone, Default)]
struct Received {
    lines: Arc<Mutex<BTreeSet<String>>>,
    metrics: Arc<Mutex<BTreeSet<String>>>,
    ways: Arc<Mutex<BTreeSet<&'static str>>>,
}

/// Rejects requests without the token.
fn admitted<T>(request: Request<T>) -> Result<T, Status> {
    let shown = request.metadata().get("authorization").is_some_and(|token| token == TOKEN);
    shown.then(|| request.into_inner()).ok_or_else(|| Status::unauthenticated("no token"))
}

#[tonic::async_trait]
impl LogsService for Received {
    async fn export(
        &self,
        request: Request<ExportLogsServiceRequest>,
    ) -> Result<Response<ExportLogsServiceResponse>, Status> {
        self.take("gRPC", admitted(request)?);
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl MetricsService for Received {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        let resources = admitted(request)?.resource_metrics.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_metrics);
        let names = scopes.flat_map(|scope| scope.metrics).map(|metric| metric.name);
        self.metrics.lock().unwrap().extend(names);
        Ok(Response::new(Default::default()))
    }
}

impl Received {
    /// Starts a backend on a free port. It accepts all signals over gRPC, and logs over HTTP at
    /// `/otlp`.
    fn listen() -> (Received, String, tokio::runtime::Runtime) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let received = Received::default();
        let routes = Routes::new(LogsServiceServer::new(received.clone()));
        let routes = routes.add_service(MetricsServiceServer::new(received.clone()));
        let over_http = |State(received): State<Received>, body: Bytes| async move {
            received.take("HTTP", ExportLogsServiceRequest::decode(body).unwrap());
        };
        let http = axum::Router::new().route("/otlp/v1/logs", post(over_http));
        let router = routes.into_axum_router().merge(http.with_state(received.clone()));
        runtime.spawn(axum::serve(listener, router).into_future());
        (received, url, runtime)
    }

    fn take(&self, way: &'static str, request: ExportLogsServiceRequest) {
        self.ways.lock().unwrap().insert(way);
        let resources = request.resource_logs.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_logs);
        let lines = scopes.flat_map(|scope| scope.log_records).map(|record| {
            let said = |name| text(&record.attributes, name);
            let body = record.body.and_then(|body| body.value);
            let span: String = record.span_id.iter().map(|byte| format!("{byte:02x}")).collect();
            let (stream, step) = (said("log.iostream"), said("tenon.step"));
            format!("{stream} {step} {span} {}", written(body.as_ref()))
        });
        self.lines.lock().unwrap().extend(lines);
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().iter().cloned().collect()
    }
}

fn text(attributes: &[KeyValue], name: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == name);
    written(found.and_then(|attribute| attribute.value.as_ref()?.value.as_ref()))
}

fn written(value: Option<&Value>) -> String {
    match value {
        Some(Value::StringValue(text)) => text.clone(),
        other => format!("{other:?}"),
    }
}

#[test]
fn lines_of_a_run_of_this_machine_know_their_span_and_no_secret() {
    let (received, url, _runtime) = Received::listen();
    for (protocol, path, way) in [("grpc", "", "gRPC"), ("http/protobuf", "/otlp", "HTTP")] {
        received.lines.lock().unwrap().clear();
        let tenon = |exporter| {
            Tenon::host()
                .with_env("OTEL_LOGS_EXPORTER", exporter)
                .with_env("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
                .with_env("OTEL_EXPORTER_OTLP_HEADERS", &format!("authorization={TOKEN}"))
                .with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("{url}{path}"))
                .with_env("OTEL_TRACES_EXPORTER", "none")
        };
        let said = tenon("otlp").run(RUN, &["-o", "json"]).expect(0);
        assert!(!said.stderr.contains("not sent"), "{protocol}: {}", said.stderr);
        let events = said.events();
        let end = events.iter().find(|event| event["kind"] == "step-end").unwrap();
        let span = end["spanId"].as_str().unwrap();
        let want =
            [format!("stderr compile {span} careful"), format!("stdout compile {span} with ***")];
        assert_eq!(received.lines(), want, "{protocol}");
        assert!(received.ways.lock().unwrap().contains(way));

        received.lines.lock().unwrap().clear();
        tenon("none").run(RUN, &[]).expect(0);
        assert_eq!(received.lines(), Vec::<String>::new());
    }
}

#[test]
fn a_backend_that_never_answers_holds_up_no_run_and_what_it_lacks_is_counted() {
    // This backend accepts connections, but never reads from them.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let tenon = Tenon::host().with_env("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", &url);
    let said = tenon.run(RUN, &["-o", "json"]).expect(0);
    assert!(said.stderr.contains("2 of 2 log lines of run "), "{}", said.stderr);
}

#[test]
fn a_cluster_sends_what_steps_print_and_what_its_page_of_metrics_shows() {
    let (received, url, _runtime) = Received::listen();
    let tenon = Tenon::host()
        .with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &url)
        .with_env("OTEL_EXPORTER_OTLP_HEADERS", &format!("authorization={TOKEN}"))
        .with_env("OTEL_LOGS_EXPORTER", "otlp")
        .with_env("OTEL_METRICS_EXPORTER", "otlp")
        .with_env("OTEL_METRIC_EXPORT_INTERVAL", "100");
    let fleet = Fleet::start_on(tenon, 1, &[]);
    let (_, run) = RUN.split_once("---").unwrap();
    let run = run.replace("env: [", "env: [] # ").replace("with $PASSWORD", "hello");
    // Lines that are printed before the new leader starts to export are not sent.
    wait_until("lines of a run", || {
        fleet.run(&run, &[]).expect(0);
        received.lines().iter().any(|line| line.ends_with(" hello"))
    });
    let node = fleet.coordinators[0].url.strip_prefix("http://").unwrap().to_owned();
    wait_until("the backend to have what the page has", || {
        let page = http_get(&node, "/metrics").unwrap();
        let counts_lines = page
            .lines()
            .any(|line| line.strip_prefix("tenon_lines_total ").is_some_and(|count| count != "0"));
        let known = received.metrics.lock().unwrap();
        let names = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let names = names.map(|(name, kind)| match kind {
            "counter" => format!("{name}_total"),
            _ => name.to_owned(),
        });
        // The state is written for the first time after ten seconds, and a cluster without TLS has no
        // certificates.
        let may_lack = ["tenon_persist_seconds", "tenon_certificate_expiry_timestamp_seconds"];
        let missing: Vec<_> = names.filter(|name| !known.contains(name)).collect();
        counts_lines && missing.iter().all(|name| may_lack.contains(&&**name))
    });
}
