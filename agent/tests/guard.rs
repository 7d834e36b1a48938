//! Tests of the guard with the host backend: steps are frozen without a lease.

use std::time::Duration;

use serde_json::json;
use tenon_agent::guard::{self, Guard, GuardArgs, GuardOptions, OnExpiry};
use tenon_proto::agent::v1::ended::Outcome;
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;
use tenon_task::clock::since_boot;

use crate::host_support::{Machine, life, pod};
use crate::reports::{Reports, TIMEOUT};

/// Renews the lease on another thread, because the guard of this test runs on the current one.
async fn renew(guard: Guard, until: Option<Duration>) -> (Guard, bool) {
    let renewed = tokio::task::spawn_blocking(move || {
        let frozen = guard.renew(until).unwrap();
        (guard, frozen)
    });
    renewed.await.unwrap()
}

#[tokio::test]
#[ignore = "system test: needs namespaces"]
async fn steps_are_frozen_while_the_lease_has_expired() {
    let machine = Machine::of_agent();
    let owner = life(machine.data.path(), "life").name();
    let data_dir = machine.data.path().to_owned();
    // The guard of this test is a task instead of a separate process.
    let options = GuardOptions {
        data_dir: data_dir.clone(),
        program: "/bin/true".into(),
        on_expiry: OnExpiry::Freeze,
        backend: "host",
        owner: owner.clone(),
    };
    let agents_end = Guard::start(options).unwrap();
    let args = GuardArgs {
        data_dir,
        id: agents_end.id().to_owned(),
        agent: tenon_task::owner::owner(),
        owner,
        backend: "host".into(),
        on_expiry: OnExpiry::Freeze,
    };
    let (mut agents_end, _) = renew(agents_end, None).await;
    let mut guard = tokio::task::JoinSet::new();
    guard.spawn(guard::run(args));

    let reports = Reports::default();
    let script = "#!/bin/sh\ni=0\nwhile [ $i -lt 500 ]; do echo $i; i=$((i+1)); sleep 0.02; done\n";
    let steps = json!([{"name": "s", "image": "x", "script": script, "timeout": "120s"}]);
    let cancel = Cancel::default();
    let running = machine.run(pod(steps, json!([])), &reports, &cancel);
    let story = async {
        reports.printed.notified().await;
        (agents_end, _) = renew(agents_end, Some(since_boot())).await;
        let frozen = async {
            let mut frozen = false;
            while !frozen {
                tokio::time::sleep(Duration::from_millis(20)).await;
                (agents_end, frozen) = renew(agents_end, Some(since_boot())).await;
            }
            agents_end
        };
        let agents_end = tokio::time::timeout(TIMEOUT, frozen).await.unwrap();
        // Wait until all output from before the freeze was read.
        let mut log = reports.log();
        loop {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let now = reports.log();
            if now == log {
                break;
            }
            log = now;
        }
        assert!(reports.steps().is_empty() && log.lines().count() < 500, "{log}");
        renew(agents_end, None).await;
        machine.backend.thaw(&machine.attempt()).await.unwrap();
    };
    let (outcome, ()) = tokio::join!(running, story);
    assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
    let all: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    assert_eq!(reports.log().lines().collect::<Vec<_>>(), all);
}
