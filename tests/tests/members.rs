//! Tests that an agent uses all members of its cluster, although `--server` names only one.

use std::fs;

use tenon_tests::fleet::Fleet;
use tenon_tests::process::{self, Process};
use tenon_tests::{http_get, sum_metric, wait_until};

/// A run that saves its name as an artifact.
const RUN: &str = "
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: NAME, annotations: {tenon.dev/artifacts: '{name: out, path: name}'}}
spec:
  taskSpec:
    steps: [{name: s, image: busybox, workingDir: /workspace, script: printf NAME > name}]
";

/// Kills the agent `a1`, and starts it again with only this coordinator in `--server`.
fn restart_agent_with(fleet: &mut Fleet, server: usize) {
    fleet.agent = None;
    let mut command = fleet.tenon.command(&[]);
    process::agent(&mut command, "a1", "host", &fleet.coordinators[server].url);
    fleet.agent = Some(Process::start(command, "a1", &fleet.tenon.dir().join("a1.log")).unwrap());
}

/// Waits until the agent has stored the address in `--server`, and those of all members.
fn wait_for_stored_members(fleet: &Fleet, server: usize) {
    wait_until("the agent to store the members", || {
        let stored = fs::read_to_string(fleet.tenon.state_dir().join("agents/a1/members"));
        let stored = stored.unwrap_or_default();
        let Some((configured, members)) = stored.split_once('\n') else { return false };
        configured == fleet.coordinators[server].url
            && fleet.coordinators.iter().all(|node| members.lines().any(|url| url == node.url))
    });
}

#[track_caller]
fn save_and_download(fleet: &Fleet, name: &str) {
    fleet.run(&RUN.replace("NAME", name), &[]).expect(0);
    fleet.ask(&["artifacts", "download", name, "--to", name]).expect(0);
    assert_eq!(fs::read_to_string(fleet.tenon.dir().join(name).join("out/name")).unwrap(), name);
}

fn assert_agent_outlives(fleet: &mut Fleet, server: usize) {
    fleet.coordinators[server].kill();
    save_and_download(fleet, "after-the-failure");
    restart_agent_with(fleet, server);
    save_and_download(fleet, "after-the-restart");
}

#[test]
fn an_agent_spreads_its_transfers_and_outlives_its_only_server() {
    let mut fleet = Fleet::start(3);
    let follower = (fleet.leader() + 1) % 3;
    restart_agent_with(&mut fleet, follower);
    wait_for_stored_members(&fleet, follower);

    for name in ["one", "two", "three"] {
        save_and_download(&fleet, name);
    }
    for Process { name, url, .. } in &fleet.coordinators {
        let metrics = http_get(url.strip_prefix("http://").unwrap(), "/metrics").unwrap();
        let uploads = sum_metric(&metrics, "tenon_requests_total", "operation=\"chunks_put\"");
        assert!(uploads > 0.0, "{name} has received no files from the agent");
    }
    assert_agent_outlives(&mut fleet, follower);
}

#[test]
fn an_agent_learns_the_members_that_join_after_it() {
    let mut fleet = Fleet::start(1);
    for name in ["c2", "c3"] {
        let coordinator = fleet.coordinator(name, "127.0.0.1:0");
        fleet.ask(&["cluster", "add", &coordinator.url]).expect(0);
        fleet.coordinators.push(coordinator);
    }
    wait_for_stored_members(&fleet, 0);
    assert_agent_outlives(&mut fleet, 0);
}
