//! Tests of sinks: a webhook that fails at first still receives all events after a leader change,
//! and a host that is not allowed receives nothing.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

const PIPELINE: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: told}
spec:
  pipelineSpec:
    tasks:
    - name: first
      taskSpec: {steps: [{name: s, image: busybox, script: 'echo begins; sleep 3'}]}
    - name: second
      runAfter: [first]
      taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}
";

/// The received requests, each with its path, headers and body.
#[derive(Clone, Default)]
struct Hooks(Arc<Mutex<Vec<(String, HeaderMap, Value)>>>);

impl Hooks {
    /// Listens on a free port of this machine. The first message to each path is refused.
    fn listen(runtime: &tokio::runtime::Runtime) -> (Hooks, String) {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let hooks = Hooks::default();
        let take =
            async |State(hooks): State<Hooks>, uri: axum::http::Uri, headers, body: Bytes| {
                let mut came = hooks.0.lock().unwrap();
                let is_first = came.iter().all(|(path, ..)| path != uri.path());
                let body = serde_json::from_slice(&body).unwrap();
                came.push((uri.path().to_owned(), headers, body));
                if is_first { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }
            };
        let router = axum::Router::new().fallback(take).with_state(hooks.clone());
        runtime.spawn(axum::serve(listener, router).into_future());
        (hooks, address)
    }

    fn at(&self, path: &str) -> Vec<(HeaderMap, Value)> {
        let came = self.0.lock().unwrap();
        let there = came.iter().filter(|(at, ..)| at == path);
        there.map(|(_, headers, body)| (headers.clone(), body.clone())).collect()
    }

    /// Returns the `runSeq` of the received events, in the order of their first delivery.
    fn heard(&self, path: &str) -> Vec<u64> {
        let mut known = BTreeSet::new();
        let bodies = self.at(path).into_iter().map(|(_, body)| body);
        let events =
            bodies.flat_map(|body| body["data"]["events"].as_array().cloned().unwrap_or_default());
        let of_run = events.filter_map(|event| event["runSeq"].as_u64());
        of_run.filter(|number| known.insert(*number)).collect()
    }
}

#[test]
fn sinks_hear_of_everything_whoever_leads() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (hooks, address) = Hooks::listen(&runtime);
    let (others, elsewhere) = Hooks::listen(&runtime);
    let args = ["--allow-sink-host", &address, "--public-url", "https://ci.example.com"];
    let mut fleet = Fleet::start_on(Tenon::host(), 3, &args);
    let bearer = fleet.tenon.file("bearer", "hunter2-hunter2\n");
    let bearer = format!("@{}", bearer.display());
    let add = |name: &str, more: &[&str]| {
        let url = format!("http://{address}/{name}");
        let url = fleet.tenon.file(&format!("{name}.url"), &url);
        let url = format!("@{}", url.display());
        fleet.ask(&[&["sinks", "add", name, "--url", &url], more].concat()).expect(0)
    };
    let told = add("hook", &["--bearer", &bearer]);
    assert!(told.stdout.starts_with("whsec_"), "{}", told.stdout);
    add("tekton", &["--to", "cloudevents", "--event", "run-end"]);
    add("chat", &["--to", "slack"]);
    let url = format!("http://{elsewhere}/");
    let option = format!("--allow-sink-host {elsewhere}");
    let added = fleet.ask(&["sinks", "add", "elsewhere", "--url", &url]).expect(0);
    assert!(added.stderr.contains(&option), "{}", added.stderr);
    let refused = fleet.ask(&["sinks", "test", "elsewhere"]);
    assert!(refused.stderr.contains(&option), "{}", refused.stderr);

    let (mut run, out) = fleet.start_run(PIPELINE, &[]);
    wait_until("the step to print", || {
        std::fs::read_to_string(&out).is_ok_and(|text| text.contains("begins"))
    });
    let leader = fleet.leader();
    fleet.coordinators[leader].kill();
    assert_eq!(run.wait().unwrap().code(), Some(5));

    let lines = std::fs::read_to_string(&out).unwrap();
    let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let events: Vec<Value> = events.filter(|event| event["runSeq"].is_u64()).collect();
    let wanted = events.iter().filter(|event| event["kind"] != "step-log");
    let wanted: Vec<u64> = wanted.map(|event| event["runSeq"].as_u64().unwrap()).collect();
    wait_until("the web hook to hear of the end", || hooks.heard("/hook").last() == wanted.last());
    assert_eq!(hooks.heard("/hook"), wanted);
    let messages = hooks.at("/hook");
    let header = |at: usize, name: &str| messages[at].0[name].to_str().unwrap().to_owned();
    assert_eq!(header(0, "authorization"), "Bearer hunter2-hunter2");
    assert!(header(1, "webhook-signature").starts_with("v1,"));

    wait_until("the other sinks", || hooks.at("/tekton").len() > 1 && hooks.at("/chat").len() > 1);
    let (headers, body) = hooks.at("/tekton").remove(1);
    assert_eq!(headers["ce-type"], "dev.tekton.event.pipelinerun.failed.v1");
    assert_eq!(body["pipelineRun"]["status"]["conditions"][0]["status"], "False");
    let (_, message) = hooks.at("/chat").remove(1);
    let text = message["text"].as_str().unwrap();
    let id = events[0]["runId"].as_str().unwrap();
    assert!(text.contains("*default/told is broken*"), "{text}");
    assert!(text.contains(&format!("<https://ci.example.com/runs/{id}|told>")), "{text}");

    assert!(others.at("/").is_empty(), "nobody has allowed to tell that one");
    wait_until("the state of the sinks", || {
        let listed = fleet.ask(&["sinks", "list", "-o", "json"]).expect(0);
        let sinks: Value = serde_json::from_str(&listed.stdout).unwrap();
        let states = sinks.as_array().unwrap().iter().map(|sink| sink["state"].as_str().unwrap());
        assert!(!listed.stdout.contains("hunter2") && !listed.stdout.contains("/hook"));
        states.collect::<Vec<_>>() == ["working", "failing", "working", "working"]
    });
    fleet.ask(&["sinks", "remove", "hook"]).expect(0);
    assert!(fleet.ask(&["sinks", "show", "hook"]).stderr.contains("not-found/sink"));

    let file = fleet.tenon.file("run.yaml", PIPELINE).display().to_string();
    let started = fleet.ask(&["run", "-f", &file, "--detach"]).expect(0);
    let url = format!("on the web: https://ci.example.com/runs/{}", started.stdout.trim());
    assert!(started.stderr.contains(&url), "{}", started.stderr);
}
