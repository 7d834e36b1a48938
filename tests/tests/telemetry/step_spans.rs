//! Steps send their own spans through the agent.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::backend::{Backend, sample};
use super::{TOKEN, text};
use crate::reference::metrics::metrics_address;

/// Defines the shell function `send NAME [URL]`. Like most SDKs, it starts its own trace.
const SEND: &str = r#"
send() {
  ids='"traceId": "11111111111111111111111111111111", "spanId": "2222222222222222"'
  span="{$ids, \"name\": \"$1\", \"startTimeUnixNano\": \"1\", \"endTimeUnixNano\": \"2\"}"
  wget -q -O /dev/null --header 'Content-Type: application/json' \
    --post-data "{\"resourceSpans\": [{\"scopeSpans\": [{\"spans\": [$span]}]}]}" \
    "${2:-$OTEL_EXPORTER_OTLP_ENDPOINT}/v1/traces" 2>&1
}
"#;

fn step(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "busybox", "script": format!("{SEND}{script}")})
}

fn task_run(steps: &[Value]) -> String {
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "TaskRun",
        "metadata": {"generateName": "t-"},
        "spec": {"taskSpec": {"steps": steps}},
    });
    run.to_string()
}

/// Replaces the agent of a cluster with one that forwards spans. Kills the old one.
fn start_forwarding_agent(fleet: &mut Fleet, backend: &Backend) {
    fleet.agent = None;
    let options = ["--otlp-endpoint", &backend.url, "--metrics-listen", "127.0.0.1:0"];
    fleet.agent = Some(fleet.agent_with("a1", &options));
}

fn spans_join_the_trace_of_their_run(tenon: Tenon, protocol: &str) {
    let backend = Backend::start();
    let mut fleet = Fleet::start_on(backend.configure(tenon, protocol), 1, &[]);
    let without_option = task_run(&[step("s", "echo x$OTEL_EXPORTER_OTLP_ENDPOINT")]);
    assert_eq!(fleet.run(&without_option, &["-o", "json"]).expect(0).log(), ["x"]);
    start_forwarding_agent(&mut fleet, &backend);

    let script = r#"
        echo hunter2-late-value >> $TENON_MASK_FILE
        send "login hunter2-late-value"
        send without-token ${OTEL_EXPORTER_OTLP_ENDPOINT%/*} || true
        env"#;
    let mut sends = step("sends", script);
    sends["securityContext"] = json!({"runAsUser": 1000});
    let other_trace = format!("00-{}-{}-01", "3".repeat(32), "4".repeat(16));
    sends["env"] = json!([{"name": "TRACEPARENT", "value": other_trace}]);
    let mut own = step("own", "echo own=$OTEL_EXPORTER_OTLP_ENDPOINT");
    own["env"] = json!([{"name": "OTEL_EXPORTER_OTLP_ENDPOINT", "value": "mine"}]);
    let said = fleet.run(&task_run(&[sends, own]), &["-o", "json"]).expect(0);
    let log = said.log().join("\n");
    assert!(log.contains("404 Not Found") && log.ends_with("own=mine"), "{log}");
    assert!(!log.contains(TOKEN) && !log.contains(&backend.url), "{log}");

    let agent_log = fleet.said_by("a1");
    let count = |metric: &str| sample(metrics_address(&agent_log), metric);
    wait_until("the span to arrive", || count("tenon_agent_spans_total") == Some(1));
    let span = backend.span("login ***").unwrap();
    let hex = |id: &[u8]| id.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let events = said.events();
    let end = events.iter().find(|event| event["kind"] == "step-end").unwrap();
    assert_eq!(end["traceId"], hex(&span.trace_id));
    assert_eq!(end["spanId"], hex(&span.parent_span_id));
    assert_eq!(text(&span.attributes, "tenon.step"), "sends");
    assert!(backend.span("without-token").is_none());
    assert_eq!(count("tenon_agent_connected"), Some(1));

    // The endpoint of a running step works again after a crash of the agent.
    let repeats = step("repeats", "while :; do send tick || true; sleep 0.2; done");
    fleet.run(&task_run(&[repeats]), &["--detach"]).expect(0);
    wait_until("a span", || backend.span("tick").is_some());
    let parent = backend.span("tick").unwrap().parent_span_id;
    fleet.agent = None;
    backend.contents().spans.clear();
    start_forwarding_agent(&mut fleet, &backend);
    wait_until("spans after the restart", || {
        let contents = backend.contents();
        contents.spans.iter().filter(|span| span.parent_span_id == parent).count() > 1
    });
}

#[test]
fn spans_of_steps_in_docker_join_the_trace_of_their_run() {
    spans_join_the_trace_of_their_run(Tenon::docker(), "grpc");
}

#[test]
fn spans_of_steps_in_own_containers_join_the_trace_of_their_run() {
    spans_join_the_trace_of_their_run(Tenon::containers(), "http/protobuf");
}

#[test]
fn a_step_learns_why_its_spans_are_refused_but_does_not_notice_an_outage() {
    let backend = Backend::start();
    backend.contents().is_down = true;
    let mut fleet = Fleet::start_on(backend.configure(Tenon::containers(), "grpc"), 1, &[]);
    start_forwarding_agent(&mut fleet, &backend);
    let script = r#"
        post() {
          wget -q -O /dev/null --header "Content-Type: $1" --post-file $2 \
            $OTEL_EXPORTER_OTLP_ENDPOINT/v1/$3 2>&1 || true
        }
        yes | head -c 1100000 > large; echo text > small
        post application/json large traces
        post application/json small traces
        post text/plain small traces
        post application/json small logs
        send span"#;
    let log = fleet.run(&task_run(&[step("s", script)]), &["-o", "json"]).expect(0).log();
    let codes = log.iter().filter_map(|line| line.split_once("HTTP/1.1 ")?.1.get(..3));
    assert_eq!(codes.collect::<Vec<_>>(), ["413", "400", "415", "404"], "{log:?}");
    let warning = "cannot forward the spans of a step";
    wait_until("the warning", || fleet.said_by("a1").contains(warning));
    let agent_log = fleet.said_by("a1");
    assert_eq!(sample(metrics_address(&agent_log), "tenon_agent_spans_waiting"), Some(1));
    backend.contents().is_down = false;
    wait_until("the span to arrive", || backend.span("span").is_some());
    assert_eq!(sample(metrics_address(&agent_log), "tenon_agent_spans_lost_total"), Some(0));
}
