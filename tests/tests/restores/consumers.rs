//! Tests that consumers and sinks neither miss nor confuse events after a restore.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::http::HeaderMap;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, http_get, wait_until};

use super::{SHORT_LEASES, restore, start_again};

const TASK_RUN: &str = "
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: hello-}
spec:
  taskSpec: {steps: [{name: s, image: busybox, script: echo hello}]}
";

/// A webhook that ignores messages whose `webhook-id` it has already seen.
#[derive(Clone, Default)]
struct Webhook(Arc<Mutex<BTreeMap<String, String>>>);

impl Webhook {
    /// Listens on a free port, and returns the address.
    fn listen(&self, runtime: &tokio::runtime::Runtime) -> String {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let messages = self.0.clone();
        let receive = move |headers: HeaderMap, body: String| {
            let id = headers["webhook-id"].to_str().unwrap().to_owned();
            messages.lock().unwrap().entry(id).or_insert(body);
            std::future::ready(())
        };
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(receive)).into_future());
        address
    }

    fn has_event(&self, seq: u64) -> bool {
        self.0.lock().unwrap().values().any(|body| {
            let message: Value = serde_json::from_str(body).unwrap();
            message["data"]["events"].as_array().unwrap().iter().any(|event| event["seq"] == seq)
        })
    }
}

fn events_since(url: &str, since: u64) -> Vec<Value> {
    let address = url.strip_prefix("http://").unwrap();
    let lines = http_get(address, &format!("/v1/events?since={since}")).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn seq(event: &Value) -> u64 {
    event["seq"].as_u64().unwrap()
}

#[test]
fn consumers_get_all_new_events_after_restores_and_a_recovery() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let webhook = Webhook::default();
    let address = webhook.listen(&runtime);
    let options = [&SHORT_LEASES[..], &["--allow-sink-host", &address]].concat();
    let mut fleet = Fleet::start_on(Tenon::host(), 1, &options);
    let url = fleet.coordinators[0].url.clone();
    let sink = format!("http://{address}/");
    fleet.ask(&["sinks", "add", "hook", "--url", &sink, "--event", "run-end"]).expect(0);
    // Runs a task, and checks that the consumer and the webhook get its end.
    let mut position = 0;
    let mut run_and_consume = |fleet: &Fleet| {
        let printed = fleet.run(TASK_RUN, &["-o", "json"]).expect(0).events();
        let end = printed.iter().find(|event| event["kind"] == "run-end").unwrap();
        let events = events_since(&url, position);
        assert!(events.contains(end), "after {position}: {events:?}");
        position = seq(events.last().unwrap());
        assert!(position < 1 << 53);
        wait_until("the webhook", || webhook.has_event(seq(end)));
        events
    };
    run_and_consume(&fleet);
    fleet.ask(&["cluster", "backup", "first"]).expect(0);
    run_and_consume(&fleet);

    for backup in ["first", "first", "second"] {
        restore(&mut fleet, backup);
        let events = run_and_consume(&fleet);
        assert_eq!(events[0]["reason"], "ClusterRestored", "{events:?}");
        if !fleet.tenon.dir().join("second").exists() {
            fleet.ask(&["cluster", "backup", "second"]).expect(0);
        }
    }

    fleet.coordinators[0].kill();
    let recover = ["cluster", "recover", "--i-know-that-the-others-are-lost", "--data-dir", "c1"];
    fleet.tenon.tenon(&recover).expect(0);
    start_again(&mut fleet);
    assert_eq!(run_and_consume(&fleet)[0]["reason"], "ClusterRestored");

    // A new member has the same events, with the same gaps.
    let member = fleet.coordinator("c2", "127.0.0.1:0");
    fleet.ask(&["cluster", "add", &member.url]).expect(0);
    let events = events_since(&url, 0);
    assert!(events.is_sorted_by(|one, next| seq(one) < seq(next)));
    assert_eq!(events_since(&member.url, 0)[..events.len()], events);
}
