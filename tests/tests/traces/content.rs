//! Tests that traces follow the semantic conventions, and explain the whole duration of a run.

use std::net::TcpListener;

use opentelemetry_proto::tonic::common::v1::any_value::Value as AnyValue;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::{Received, hex};
use crate::resolvers::git::run as git;

const PUBLIC_URL: &str = "https://ci.example.com";

pub(super) fn find<'a>(spans: &'a [Span], name: &str) -> &'a Span {
    let names = || spans.iter().map(|span| span.name.as_str()).collect::<Vec<_>>();
    spans.iter().find(|span| span.name == name).unwrap_or_else(|| panic!("{name}: {:?}", names()))
}

pub(super) fn attribute(span: &Span, name: &str) -> Option<String> {
    let value = span.attributes.iter().find(|pair| pair.key == name)?.value.clone()?.value?;
    Some(match value {
        AnyValue::StringValue(text) => text,
        AnyValue::IntValue(number) => number.to_string(),
        other => format!("{other:?}"),
    })
}

fn has_status(span: &Span, code: StatusCode) -> bool {
    span.status.as_ref().map_or(0, |status| status.code) == code as i32
}

/// Returns the names of a span and its ancestors, such as `RUN release > build > attempt 1`.
fn path(spans: &[Span], span: &Span) -> String {
    match spans.iter().find(|parent| parent.span_id == span.parent_span_id) {
        Some(parent) => format!("{} > {}", path(spans, parent), span.name),
        None => span.name.clone(),
    }
}

/// Asserts that the children of each span cover it, except for the 1 % that may be left out.
pub(super) fn assert_covered(spans: &[Span]) {
    for parent in spans {
        let children = spans.iter().filter(|child| child.parent_span_id == parent.span_id);
        let mut times: Vec<_> =
            children.map(|child| (child.start_time_unix_nano, child.end_time_unix_nano)).collect();
        let is_attempt = parent.name.starts_with("attempt ");
        if times.is_empty() && !is_attempt {
            continue;
        }
        times.sort_unstable();
        let (start, end) = (parent.start_time_unix_nano, parent.end_time_unix_nano);
        let (mut covered_until, mut uncovered) = (start, 0);
        for (from, until) in times.into_iter().chain([(end, end)]) {
            uncovered += from.min(end).saturating_sub(covered_until);
            covered_until = covered_until.max(until);
        }
        let name = path(spans, parent);
        assert!(uncovered * 100 <= end - start, "{name}: {uncovered} of {} ns", end - start);
    }
}

/// Starts a cluster that exports its spans. Returns when the export is running, because it does not
/// include the events from before its start.
fn start_fleet(received: &Received, url: &str) -> Fleet {
    let tenon = Tenon::host().with_env("OTEL_EXPORTER_OTLP_ENDPOINT", url);
    let fleet = Fleet::start_on(tenon, 1, &["--public-url", PUBLIC_URL]);
    let probe = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: probe-}, \
                 spec: {taskSpec: {steps: [{name: s, image: busybox, script: 'true'}]}}}";
    wait_until("the export to start", || {
        fleet.run(probe, &[]).expect(0);
        !received.all().is_empty()
    });
    fleet
}

const PUSHED: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations: {pipelinesascode.tekton.dev/on-event: '[push]', pipelinesascode.tekton.dev/on-target-branch: '[*]'}
spec:
  pipelineSpec:
    tasks:
    - {name: build, taskSpec: {steps: [{name: compile, image: busybox, script: 'true'}]}}
    - name: lint
      when: [{input: a, operator: in, values: [b]}]
      taskSpec: {steps: [{name: check, image: busybox, script: 'true'}]}
    - {name: test, runAfter: [build], taskSpec: {steps: [{name: unit, image: busybox, script: 'echo ERROR: 895 is not 896; echo bye; false'}]}}
";

#[test]
fn the_spans_of_a_push_follow_the_semantic_conventions() {
    let (received, url, _runtime) = Received::listen();
    let fleet = start_fleet(&received, &url);
    let (served, work) = (fleet.tenon.dir().join("app.git"), fleet.tenon.dir().join("work"));
    for path in [&served, &work.join(".tekton")] {
        std::fs::create_dir_all(path).unwrap();
    }
    git(&served, &["init", "--quiet", "--bare", "--initial-branch=main", "."]);
    git(&work, &["init", "--quiet", "--initial-branch=main", "."]);
    std::fs::write(work.join(".tekton/ci.yaml"), PUSHED).unwrap();
    git(&work, &["add", "--all"]);
    let push = || {
        git(&work, &["commit", "--quiet", "--allow-empty", "--message=Change it"]);
        git(&work, &["push", "--quiet", served.to_str().unwrap(), "HEAD:refs/heads/main"]);
    };
    push();
    fleet.ask(&["repos", "add", &format!("file://{}", served.display()), "--poll", "1s"]).expect(0);
    // The first comparison only records the branches. The test cannot see when it has happened.
    wait_until("a push to start a run", || {
        push();
        let runs = fleet.json(&["runs", "list"]);
        runs.as_array().unwrap().iter().any(|run| run["name"].as_str().unwrap().starts_with("ci"))
    });
    wait_until("the span of the run", || received.all().iter().any(|span| span.name == "RUN ci"));

    let mut spans = received.all();
    let trace = find(&spans, "RUN ci").trace_id.clone();
    spans.retain(|span| span.trace_id == trace);
    let id = attribute(find(&spans, "RUN ci"), "cicd.pipeline.run.id").unwrap();
    let runs = fleet.json(&["runs", "list"]);
    let run = runs.as_array().unwrap().iter().find(|run| run["id"] == id).unwrap();
    let name = run["name"].as_str().unwrap();
    let commit = run["labels"]["pipelinesascode.tekton.dev/sha"].as_str().unwrap();
    let page = format!("{PUBLIC_URL}/runs/{id}");
    let (task_run, task_page) = (format!("{name}-build"), format!("{page}/{name}-build/-"));
    let repository = format!("file://{}", served.with_extension("").display());
    let context = ["RUN ci", "build", "lint", "attempt 1"];
    let conventions: [(&[&str], &str, &str); 23] = [
        (&["RUN ci"], "cicd.pipeline.action.name", "RUN"),
        (&["RUN ci"], "cicd.pipeline.result", "failure"),
        (&["RUN ci"], "error.type", "Failed"),
        (&["test"], "error.type", "StepFailed"),
        (&["RUN ci", "build", "compile"], "cicd.pipeline.name", "ci"),
        (&["RUN ci", "build", "compile"], "cicd.pipeline.run.id", &id),
        (&context, "cicd.pipeline.run.url.full", &page),
        (&["build", "compile"], "cicd.pipeline.task.name", "build"),
        (&["build", "compile"], "cicd.pipeline.task.run.id", &task_run),
        (&["lint"], "cicd.pipeline.task.run.id", "lint"),
        (&["build"], "cicd.pipeline.task.run.result", "success"),
        (&["test"], "cicd.pipeline.task.run.result", "failure"),
        (&["lint"], "cicd.pipeline.task.run.result", "skip"),
        (&["build"], "cicd.pipeline.task.run.url.full", &task_page),
        (&["attempt 1", "compile"], "cicd.worker.id", "a1"),
        (&["attempt 1", "compile"], "cicd.worker.name", "a1"),
        (&["unit"], "process.exit.code", "1"),
        (&context, "vcs.repository.url.full", &repository),
        (&context, "vcs.repository.name", "app"),
        (&context, "vcs.ref.head.name", "main"),
        (&context, "vcs.ref.head.revision", commit),
        (&context, "vcs.ref.head.type", "branch"),
        (&context, "vcs.ref.type", "branch"),
    ];
    for (names, key, expected) in conventions {
        for name in names {
            let found = attribute(find(&spans, name), key);
            assert_eq!(found.as_deref(), Some(expected), "{key} of {name}");
        }
    }
    for span in &spans {
        let kind = if span.name == "RUN ci" { SpanKind::Server } else { SpanKind::Internal };
        assert_eq!(span.kind, kind as i32, "{}", span.name);
        let has_error = attribute(span, "error.type").is_some();
        let status = if has_error { StatusCode::Error } else { StatusCode::Unset };
        assert!(has_status(span, status), "{span:?}");
    }
    let status = find(&spans, "unit").status.as_ref().unwrap();
    assert_eq!(status.message, "exit code 1: ERROR: 895 is not 896");
}

const RELEASE: &str = r#"
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: deploy}
spec:
  tasks:
  - {name: apply, taskSpec: {steps: [{name: kubectl, image: busybox, script: 'true'}]}}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  generateName: release-
  annotations: {tenon.dev/concurrency-key: production}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: build
      displayName: Build it
      retries: 1
      workspaces: [{name: w}]
      taskSpec:
        metadata:
          annotations: {tenon.dev/artifacts: report.tap, tenon.dev/test-reports: report.tap}
        workspaces: [{name: w}]
        steps:
        - {name: flaky, image: busybox, script: 'test $(context.task.retry-count) = 1'}
        - name: report
          image: busybox
          workingDir: $(workspaces.w.path)
          script: printf '1..2\nok 1 a\nok 2 b\n' > report.tap
    - name: test
      matrix: {params: [{name: os, value: [linux, mac]}]}
      taskSpec:
        params: [{name: os}]
        steps: [{name: unit, image: busybox, script: 'echo $(params.os)'}]
    - name: never
      when: [{input: a, operator: in, values: [b]}]
      taskSpec: {steps: [{name: s, image: busybox, script: 'true'}]}
    - {name: go-live, runAfter: [build, test], taskRef: {apiVersion: tenon.dev/v1, kind: Approval}}
    - {name: nested, runAfter: [go-live], taskRef: {apiVersion: tenon.dev/v1, kind: Run, name: deploy}}
"#;

#[test]
fn a_trace_explains_the_whole_duration_of_a_run() {
    let (received, url, _runtime) = Received::listen();
    let fleet = start_fleet(&received, &url);
    let submit = || fleet.run(RELEASE, &["--detach"]).expect(0).stdout.trim().to_owned();
    // The first run holds the concurrency group.
    let (first, second) = (submit(), submit());
    for run in [&first, &second] {
        wait_until("the approval", || {
            fleet.ask(&["runs", "explain", run]).stdout.contains("waits for approval")
        });
        fleet.ask(&["runs", "approve", run]).expect(0);
    }
    let is_root = |span: &Span| {
        span.name == "RUN release"
            && attribute(span, "cicd.pipeline.run.id").as_ref() == Some(&second)
    };
    wait_until("the span of the run", || received.all().iter().any(is_root));

    let mut spans = received.all();
    let trace = spans.iter().find(|span| is_root(span)).unwrap().trace_id.clone();
    spans.retain(|span| span.trace_id == trace);
    let paths: Vec<String> = spans.iter().map(|span| path(&spans, span)).collect();
    assert!(paths.iter().all(|path| path.starts_with("RUN release")), "{paths:#?}");
    for expected in [
        "wait for concurrency group",
        "Build it > attempt 1 > flaky",
        "Build it > attempt 2 > finish > upload artifacts",
        "Build it > attempt 2 > finish > save workspace",
        "test (linux)",
        "test (mac)",
        "never",
        "go-live > attempt 1 > wait for approval",
        "nested > attempt 1 > RUN deploy > apply > attempt 1 > kubectl",
    ] {
        assert!(paths.contains(&format!("RUN release > {expected}")), "{expected}: {paths:#?}");
    }
    assert_covered(&spans);
    assert_eq!(attribute(find(&spans, "Build it"), "tenon.tests.passed").as_deref(), Some("2"));

    let events: Vec<Value> = fleet.ask(&["events", &second]).expect(0).events();
    assert_eq!(events.last().unwrap()["kind"], "run-end");
    for event in events {
        assert!(spans.iter().any(|span| event["spanId"] == hex(&span.span_id)), "{event}");
    }
}

const CACHED: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: cached}
spec:
  pipelineSpec:
    tasks:
    - name: build
      taskSpec:
        metadata: {annotations: {tenon.dev/cache: 'true'}}
        steps: [{name: compile, image: busybox, script: 'true'}]
";

#[test]
fn a_cache_hit_names_the_run_that_did_the_work() {
    let (received, url, _runtime) = Received::listen();
    let tenon = Tenon::docker();
    let first = tenon.run(CACHED, &["-o", "json"]).expect(0).events();
    tenon.run(CACHED, &["--otlp-endpoint", &url]).expect(0);

    let spans = received.all();
    let task = find(&spans, "build");
    assert_eq!(attribute(task, "tenon.cache.status").as_deref(), Some("hit"));
    assert_eq!(attribute(task, "tenon.cache.source_run").as_deref(), first[0]["runId"].as_str());
    assert_covered(&spans);
}

#[test]
fn a_failed_image_pull_is_an_error() {
    let (received, url, _runtime) = Received::listen();
    // This registry closes every connection.
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let image = format!("{}/missing:1", registry.local_addr().unwrap());
    std::thread::spawn(move || registry.incoming().for_each(drop));
    let yaml = super::PIPELINE.replace("busybox", &format!("'{image}'"));
    let yaml = yaml.replace("retries: 1", "retries: 0");
    Tenon::docker().run(&yaml, &["--otlp-endpoint", &url]).expect(3);

    let spans = received.all();
    for name in ["prepare", &format!("pull {image}")] {
        assert!(has_status(find(&spans, name), StatusCode::Error), "{name}");
    }
    assert_covered(&spans);
}

#[test]
fn the_span_of_a_failed_step_contains_its_error_line_without_secrets() {
    let (received, url, _runtime) = Received::listen();
    let tenon = Tenon::host().with_env("OTEL_EXPORTER_OTLP_ENDPOINT", &url);
    let yaml = "
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: hunter2-hunter2}}
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: migrate}
spec:
  taskSpec:
    steps:
    - name: login
      image: busybox
      env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
      script: 'echo ERROR: $PASSWORD is wrong; exit 3'
";
    tenon.run(yaml, &[]).expect(5);
    let spans = received.all();
    let status = find(&spans, "login").status.as_ref().unwrap();
    assert_eq!(status.message, "exit code 3: ERROR: *** is wrong");
}
