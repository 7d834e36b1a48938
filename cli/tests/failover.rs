//! Tests Tenon's main job with the real program: three coordinators and two agents run a matrix with
//! a retry while the leader is killed.
//!
//! The steps use the host backend, so the test needs no root, no Docker and no image.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::routing::post;
use libtest_mimic::{Arguments, Trial};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message as _;
use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, event_schema, finish, wait_until};

const NAME: &str = "a_matrix_with_a_retry_survives_the_death_of_the_leader";

const FIRST_TASK: &str = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: first}, \
    spec: {steps: [{image: busybox, script: 'true'}]}}";

/// Each combination waits for the file `open` in `GATE`. Then `linux/arm64` fails once.
const PIPELINE: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ci}
spec:
  pipelineSpec:
    tasks:
    - name: test
      retries: 1
      matrix:
        params:
        - {name: os, value: [linux, darwin]}
        - {name: arch, value: [amd64, arm64]}
      taskSpec:
        params: [{name: os}, {name: arch}]
        volumes: [{name: gate, hostPath: {path: GATE}}]
        steps:
        - name: check
          image: busybox
          volumeMounts: [{name: gate, mountPath: /gate}]
          script: |
            echo waiting
            until test -e /gate/open; do sleep 0.05; done
            echo finishing
            test $(params.os)/$(params.arch)/$(context.task.retry-count) != linux/arm64/0
"#;

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let probe = tenon_linux_backend::probe(tempfile::tempdir().unwrap().path());
    let test = Trial::test(NAME, || {
        run_matrix_and_kill_leader();
        Ok(())
    });
    let test = test.with_ignored_flag(probe.is_err());
    if let Err(error) = probe
        && !arguments.list
        && !arguments.is_filtered_out(&test)
    {
        println!("NOT RUN: {NAME}, because this machine cannot run steps without Docker: {error}");
    }
    libtest_mimic::run(&arguments, vec![test]).exit_code()
}

fn run_matrix_and_kill_leader() {
    let collector = Collector::start();
    let tenon = Tenon::host()
        .allowing_its_directory()
        // The user may still have the address of the README's cluster in this variable.
        .with_env("TENON_SERVER", "")
        .with_env("TENON_AGENT_SLOTS", "2")
        .with_env("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector.url)
        .with_env("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    let gate = tenon.dir().join("gate");
    fs::create_dir(&gate).unwrap();
    let mut fleet = Fleet::start_on(tenon, 3, &[]);
    let _second_agent = fleet.agent("a2");
    fleet.until_up("a2");
    // The export starts shortly after the first election, and omits earlier events.
    wait_until("the first trace", || {
        fleet.run(FIRST_TASK, &[]).expect(0);
        !collector.spans.lock().unwrap().is_empty()
    });

    let (client, output) = fleet.start_run(&PIPELINE.replace("GATE", gate.to_str().unwrap()), &[]);
    let _guard = KillOnPanic(client.id());
    let read_output = || fs::read_to_string(&output).unwrap();
    wait_until("four running steps", || read_output().matches(r#""line":"waiting""#).count() == 4);
    let leader = fleet.leader();
    fleet.coordinators.remove(leader).kill();
    fs::write(gate.join("open"), "").unwrap();
    let ended = finish(client).expect(0);

    let live = CommandOutput { stdout: read_output(), ..ended };
    event_schema::assert_events_match_schema(&live.stdout);
    let events = live.events();
    check_events(&events);
    let run = events[0]["runId"].as_str().unwrap();
    for survivor in &fleet.coordinators {
        let stored = fleet.tenon.tenon(&["events", run, "--server", &survivor.url]).expect(0);
        assert_eq!(stored.events(), events, "the events of {}", survivor.name);
    }
    check_trace(&collector, &events);
}

fn check_events(events: &[Value]) {
    let numbers: Vec<u64> = events.iter().map(|event| event["runSeq"].as_u64().unwrap()).collect();
    assert!(numbers.iter().copied().eq(1..=numbers.len() as u64), "{numbers:?}");
    let last = events.last().unwrap();
    assert_eq!((&last["kind"], &last["status"]), (&json!("run-end"), &json!("succeeded")));

    let mut histories: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for event in events {
        let text = |key: &str| event[key].as_str().unwrap_or_default();
        let entry = match text("kind") {
            "step-log" => text("line").to_owned(),
            "task-start" | "task-retry" | "task-lost" => text("kind").to_owned(),
            "task-end" => format!("task-end {}", text("status")),
            _ => continue,
        };
        // Only the events of tasks name their combination.
        let start = events
            .iter()
            .find(|other| other["kind"] == "task-start" && other["taskRun"] == event["taskRun"]);
        let source = if text("kind") == "step-log" { start.unwrap() } else { event };
        let param = |name: &str| source["matrix"]["params"][name].as_str().unwrap();
        histories.entry(format!("{}/{}", param("os"), param("arch"))).or_default().push(entry);
    }
    let histories: Vec<String> =
        histories.iter().map(|(name, story)| format!("{name}: {}", story.join(", "))).collect();
    assert_eq!(
        histories,
        [
            "darwin/amd64: task-start, waiting, finishing, task-end succeeded",
            "darwin/arm64: task-start, waiting, finishing, task-end succeeded",
            "linux/amd64: task-start, waiting, finishing, task-end succeeded",
            "linux/arm64: task-start, waiting, finishing, task-retry, task-start, waiting, finishing, task-end succeeded",
        ]
    );
    let agents: BTreeSet<&str> =
        events.iter().filter_map(|event| event["agent"].as_str()).collect();
    assert_eq!(agents, BTreeSet::from(["a1", "a2"]));
}

/// Checks that the run is one trace, in which each step has the span that its events name.
fn check_trace(collector: &Collector, events: &[Value]) {
    let step_ends: Vec<&Value> =
        events.iter().filter(|event| event["kind"] == "step-end").collect();
    assert_eq!(step_ends.len(), 5);
    let find_paths = || -> Option<Vec<Vec<Span>>> {
        step_ends.iter().map(|event| collector.find_path(event["spanId"].as_str()?)).collect()
    };
    wait_until("the spans of all steps and their ancestors", || find_paths().is_some());
    for (event, path) in step_ends.iter().zip(find_paths().unwrap()) {
        let names: Vec<&str> = path.iter().map(|span| span.name.as_str()).collect();
        assert_eq!((names[0], names[names.len() - 1]), ("check", "RUN ci"), "{names:?}");
        assert!(path.iter().all(|span| event["traceId"] == hex::encode(&span.trace_id)), "{event}");
        let is_error =
            path[0].status.as_ref().is_some_and(|status| status.code() == StatusCode::Error);
        assert_eq!(is_error, event["status"] == "failed", "{event}");
    }
    assert_eq!(step_ends.iter().filter(|event| event["status"] == "failed").count(), 1);
}

/// A tracing backend that accepts OTLP over HTTP.
struct Collector {
    url: String,
    /// The received spans by their ID.
    spans: Arc<Mutex<BTreeMap<String, Span>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Collector {
    fn start() -> Collector {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}/v1/traces", listener.local_addr().unwrap());
        let spans: Arc<Mutex<BTreeMap<String, Span>>> = Arc::default();
        let received = Arc::clone(&spans);
        let receive = |body: Bytes| async move {
            let resources = ExportTraceServiceRequest::decode(body).unwrap().resource_spans;
            let scopes = resources.into_iter().flat_map(|resource| resource.scope_spans);
            let spans = scopes.flat_map(|scope| scope.spans);
            received.lock().unwrap().extend(spans.map(|span| (hex::encode(&span.span_id), span)));
        };
        let router = axum::Router::new().route("/v1/traces", post(receive));
        runtime.spawn(axum::serve(listener, router).into_future());
        Collector { url, spans, _runtime: runtime }
    }

    /// Returns a span and its ancestors up to the root, or `None` if one of them is missing.
    fn find_path(&self, id: &str) -> Option<Vec<Span>> {
        let spans = self.spans.lock().unwrap();
        let mut path = vec![spans.get(id)?.clone()];
        while let Some(child) = path.last().filter(|span| !span.parent_span_id.is_empty()) {
            path.push(spans.get(&hex::encode(&child.parent_span_id))?.clone());
        }
        Some(path)
    }
}
