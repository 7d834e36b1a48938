//! Tests that each run has one complete trace, even if the leader changes.

mod content;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use crate::support::tls::Tls;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";

const PIPELINE: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: traced, labels: {team: payments}}
spec:
  pipelineSpec:
    tasks:
    - name: build
      retries: 1
      taskSpec:
        steps:
        - name: compile
          image: busybox
          script: |
            echo parent=$TRACEPARENT
            test $(context.task.retry-count) = 1
";

/// The received spans by their ID, and the protocols that were used.
#[derive(Clone, Default)]
struct Received {
    spans: Arc<Mutex<BTreeMap<String, Span>>>,
    ways: Arc<Mutex<BTreeSet<&'static str>>>,
}

#[tonic::async_trait]
impl TraceService for Received {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        match self.take("gRPC", request.into_inner()) {
            true => Ok(Response::new(ExportTraceServiceResponse::default())),
            false => Err(Status::invalid_argument("these spans are no good")),
        }
    }
}

impl Received {
    /// Stores spans. If one of them has the name `refused`, stores none and returns false.
    fn take(&self, way: &'static str, request: ExportTraceServiceRequest) -> bool {
        let resources = request.resource_spans.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_spans);
        let new: Vec<Span> = scopes.flat_map(|scope| scope.spans).collect();
        let is_good = new.iter().all(|span| span.name != "refused");
        self.ways.lock().unwrap().insert(if is_good { way } else { "refused" });
        if is_good {
            let mut spans = self.spans.lock().unwrap();
            spans.extend(new.into_iter().map(|span| (hex(&span.span_id), span)));
        }
        is_good
    }

    /// Listens on a free port of this machine, for OTLP over gRPC, and over HTTP below `/otlp`.
    fn listen() -> (Received, String, tokio::runtime::Runtime) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (received, router) = Received::router();
        runtime.spawn(axum::serve(listener, router).into_future());
        (received, url, runtime)
    }

    /// Starts a backend with TLS. Also returns its certificate.
    fn listen_with_tls() -> (Received, String, String, tokio::runtime::Runtime) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let (listener, certificate) = Tls::new(listener, &["h2", "http/1.1"]);
        let (received, router) = Received::router();
        runtime.spawn(axum::serve(listener, router).into_future());
        (received, url, certificate, runtime)
    }

    fn router() -> (Received, axum::Router) {
        let received = Received::default();
        let service = TraceServiceServer::new(received.clone());
        let service = service.accept_compressed(CompressionEncoding::Gzip);
        let over_http = |State(received): State<Received>, body: Bytes| async move {
            match received.take("HTTP", ExportTraceServiceRequest::decode(body).unwrap()) {
                true => StatusCode::OK,
                false => StatusCode::BAD_REQUEST,
            }
        };
        let router = Routes::new(service).into_axum_router();
        let http = axum::Router::new().route("/otlp/v1/traces", post(over_http));
        let router = router.merge(http.with_state(received.clone()));
        (received, router)
    }

    /// Returns `parent > name` for each span of a run, task, attempt or step. For a root span, the
    /// parent is an ID instead of a name.
    fn tree(&self) -> Vec<String> {
        let spans = self.spans.lock().unwrap();
        let mut tree: Vec<String> = spans
            .values()
            .filter(|span| !is_overhead(&span.name))
            .map(|span| {
                let parent = hex(&span.parent_span_id);
                let above = spans.get(&parent).map_or(parent, |above| above.name.clone());
                format!("{above} > {}", span.name)
            })
            .collect();
        tree.sort();
        tree
    }

    fn all(&self) -> Vec<Span> {
        self.spans.lock().unwrap().values().cloned().collect()
    }

    fn traces(&self) -> Vec<String> {
        let mut traces: Vec<String> =
            self.spans.lock().unwrap().values().map(|span| hex(&span.trace_id)).collect();
        traces.dedup();
        traces
    }
}

/// Returns whether a span covers time between tasks or steps. These spans are omitted if this time
/// is negligible.
fn is_overhead(name: &str) -> bool {
    ["wait for agent", "prepare", "start next step", "finish", "schedule tasks"].contains(&name)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

const TREE: [&str; 6] = [
    "RUN traced > build",
    "attempt 1 > compile",
    "attempt 2 > compile",
    "b7ad6b7169203331 > RUN traced",
    "build > attempt 1",
    "build > attempt 2",
];

#[test]
fn a_run_of_this_machine_is_one_trace_below_whoever_started_it() {
    let (received, url, _runtime) = Received::listen();
    let tenon = Tenon::host()
        .with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &url)
        .with_env("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip")
        .with_env("TRACEPARENT", &format!("00-{TRACE}-{PARENT}-01"));
    let said = tenon.run(PIPELINE, &["-o", "json"]).expect(0);
    assert_eq!(received.tree(), TREE, "{}", said.stderr);
    assert_eq!(received.traces(), [TRACE]);

    // Each step receives the ID of its span.
    let events = said.events();
    let logs = events.iter().filter(|event| event["kind"] == "step-log");
    let spans = received.spans.lock().unwrap();
    for log in logs {
        let id = log["spanId"].as_str().unwrap();
        assert_eq!(log["line"], format!("parent=00-{TRACE}-{id}-01"));
        assert!(spans.contains_key(id), "{log}");
    }
}

#[test]
fn a_trace_goes_over_http_where_the_environment_says_so() {
    let (received, url, _runtime) = Received::listen();
    let tenon = Tenon::host()
        .with_env("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
        .with_env("TRACEPARENT", &format!("00-{TRACE}-{PARENT}-01"));
    let said = tenon.run(PIPELINE, &["--otlp-endpoint", &format!("{url}/otlp")]).expect(0);
    assert_eq!(received.tree(), TREE, "{}", said.stderr);
    assert_eq!(*received.ways.lock().unwrap(), BTreeSet::from(["HTTP"]));
}

#[test]
fn a_backend_with_tls_is_trusted_by_the_certificate_that_the_environment_names() {
    for (protocol, path, way) in [("grpc", "", "gRPC"), ("http/protobuf", "/otlp", "HTTP")] {
        let (received, url, certificate, _runtime) = Received::listen_with_tls();
        let of_this = || {
            Tenon::host()
                .with_env("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
                .with_env("TRACEPARENT", &format!("00-{TRACE}-{PARENT}-01"))
        };
        let args = ["--otlp-endpoint", &format!("{url}{path}")];
        let tenon = of_this();
        let file = tenon.file("collector.pem", &certificate);
        let tenon = tenon.with_env("OTEL_EXPORTER_OTLP_CERTIFICATE", file.to_str().unwrap());
        let said = tenon.run(PIPELINE, &args).expect(0);
        assert_eq!(received.tree(), TREE, "{protocol}: {}", said.stderr);
        assert_eq!(*received.ways.lock().unwrap(), BTreeSet::from([way]));

        // The certificate of the backend is self-signed.
        received.spans.lock().unwrap().clear();
        let said = of_this().run(PIPELINE, &args).expect(0);
        assert!(said.stderr.contains("the trace of run"), "{protocol}: {}", said.stderr);
        assert!(received.tree().is_empty());
    }
}

#[test]
fn what_a_backend_refuses_for_good_holds_up_nothing() {
    for (protocol, path) in [("grpc", ""), ("http/protobuf", "/otlp")] {
        let (received, url, _runtime) = Received::listen();
        let tenon = Tenon::host()
            .with_env("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
            .with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("{url}{path}"));
        let fleet = Fleet::start_on(tenon, 1, &[]);
        let refused = PIPELINE.replace("name: compile", "name: refused");
        // Tasks that end before the new leader starts to export have no spans.
        wait_until("spans to be refused", || {
            fleet.run(&refused, &[]).expect(0);
            received.ways.lock().unwrap().contains("refused")
        });
        fleet.run(&PIPELINE.replace("name: traced", "name: later"), &[]).expect(0);
        wait_until("the spans of the next run", || {
            received.tree().iter().any(|span| span.ends_with("> RUN later"))
        });
    }
}

#[test]
fn what_is_refused_of_a_run_of_this_machine_costs_only_its_own_message() {
    let (received, url, _runtime) = Received::listen();
    let values: Vec<String> = (0..25).map(|value| format!("'{value}'")).collect();
    let yaml = format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {{name: large}}
spec:
  pipelineSpec:
    tasks:
    - {{name: first, taskSpec: {{steps: [{{name: refused, image: busybox, script: 'true'}}]}}}}
    - name: many
      runAfter: [first]
      matrix: {{params: [{{name: v, value: [{}]}}]}}
      taskSpec: {{params: [{{name: v}}], steps: [{{name: s, image: busybox, script: 'true'}}]}}
",
        values.join(", ")
    );
    let said = Tenon::host().run(&yaml, &["-o", "json", "--otlp-endpoint", &url]).expect(0);
    assert!(said.stderr.contains("is incomplete"), "{}", said.stderr);
    assert!(
        received.tree().iter().any(|span| span.ends_with("> RUN large")),
        "{:?}",
        received.tree()
    );
}

#[test]
fn a_backend_that_is_away_is_told_and_changes_nothing() {
    let tenon = Tenon::host();
    let said = tenon.run(PIPELINE, &["-o", "json", "--otlp-endpoint", "http://127.0.0.1:1"]);
    assert_eq!(said.code, 0, "{}", said.stderr);
    assert!(said.stderr.contains("the trace of run"), "{}", said.stderr);
}

#[test]
fn whoever_leads_goes_on_with_the_trace() {
    let (received, url, _runtime) = Received::listen();
    let mut fleet =
        Fleet::start_on(Tenon::host().with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &url), 3, &[]);
    let traceparent = format!("00-{TRACE}-{PARENT}-01");
    let yaml = PIPELINE.replace("echo parent", "echo begins; sleep 3; echo parent");
    let tenon = std::mem::replace(&mut fleet.tenon, Tenon::host());
    fleet.tenon = tenon.with_env("TRACEPARENT", &traceparent);
    let (mut run, out) = fleet.start_run(&yaml, &[]);
    wait_until("the step to print", || {
        std::fs::read_to_string(&out).is_ok_and(|text| text.contains("begins"))
    });
    let leader = fleet.leader();
    fleet.coordinators[leader].kill();
    assert!(run.wait().unwrap().success());
    wait_until("all spans", || received.tree().len() == TREE.len());
    assert_eq!(received.tree(), TREE);
    assert_eq!(received.traces(), [TRACE]);

    // Only the events from before the election have the labels and the start of the run.
    let spans = received.all();
    let task = content::find(&spans, "build");
    assert_eq!(content::attribute(task, "tenon.label.team").as_deref(), Some("payments"));
    content::assert_covered(&spans);
}

#[test]
#[ignore = "needs a backend: `cargo xtask traces-backend` starts one"]
fn a_real_backend_has_the_whole_trace() {
    let variable = |name| std::env::var(name).expect("`cargo xtask traces-backend` sets it");
    let phoenix = variable("TENON_PHOENIX");
    look_into(&phoenix, &Tenon::host(), &variable("TENON_OTLP"));
    let over_http = Tenon::host().with_env("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    look_into(&phoenix, &over_http, &format!("http://{phoenix}"));
}

/// Runs the pipeline, and checks its trace through the API of Phoenix.
fn look_into(phoenix: &str, tenon: &Tenon, otlp: &str) {
    let said = tenon.run(PIPELINE, &["-o", "json", "--otlp-endpoint", otlp]).expect(0);
    let events = said.events();
    let trace = events[0]["traceId"].as_str().unwrap().to_owned();
    let mut tree = Vec::new();
    wait_until("the trace in the backend", || {
        let path = format!("/v1/projects/default/spans?limit=1000&trace_id={trace}");
        let answer = tenon_tests::http_get(phoenix, &path).unwrap_or_default();
        let answer: serde_json::Value = serde_json::from_str(&answer).unwrap_or_default();
        let spans = answer["data"].as_array().cloned().unwrap_or_default();
        let of_it = spans.iter().filter(|span| span["context"]["trace_id"] == *trace);
        let of_it: Vec<&serde_json::Value> = of_it.collect();
        let name_of = |id: &serde_json::Value| {
            let above = of_it.iter().find(|span| span["context"]["span_id"] == *id);
            above.map_or("nothing", |above| above["name"].as_str().unwrap()).to_owned()
        };
        tree = of_it
            .iter()
            .filter(|span| !is_overhead(span["name"].as_str().unwrap()))
            .map(|span| {
                let status = span["status_code"].as_str().unwrap();
                format!(
                    "{} > {} {status}",
                    name_of(&span["parent_id"]),
                    span["name"].as_str().unwrap()
                )
            })
            .collect();
        tree.sort();
        tree.len() == 6
    });
    assert_eq!(
        tree,
        [
            "RUN traced > build UNSET",
            "attempt 1 > compile ERROR",
            "attempt 2 > compile UNSET",
            "build > attempt 1 ERROR",
            "build > attempt 2 UNSET",
            "nothing > RUN traced UNSET",
        ]
    );
    // The trace ID and span ID connect events with spans.
    let path = format!("/v1/projects/default/spans?limit=1000&trace_id={trace}");
    let spans = tenon_tests::http_get(phoenix, &path).unwrap();
    for event in events.iter().filter(|event| event["kind"] == "step-end") {
        assert!(spans.contains(event["spanId"].as_str().unwrap()), "{event}");
    }
}
