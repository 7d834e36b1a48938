//! Tests of quotas, which limit the resources that the runs of a namespace may use.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, http_get, wait_until};

use crate::support::secured::SecuredCluster;

/// Returns a PipelineRun with one task. `cpu` is its CPU request, or 0 for no request.
fn pipeline_run(name: &str, cpu: &str, script: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {{name: {name}}}
spec:
  pipelineSpec:
    tasks:
    - name: work
      taskSpec:
        steps:
        - {{name: s, image: busybox, script: '{script}', computeResources: {{requests: {{cpu: '{cpu}'}}}}}}
"
    )
}

fn start_long_run(fleet: &Fleet, name: &str, cpu: &str) -> CommandOutput {
    fleet.run(&pipeline_run(name, cpu, "sleep 600"), &["--namespace", "web", "--detach"])
}

fn wait_for_task(fleet: &Fleet, run: &str, field: &str, expected: &str) {
    wait_until(&format!("{field} {expected} in run {run}"), || {
        let explained = fleet.json(&["runs", "explain", run]);
        explained["tasks"][0][field].as_str().is_some_and(|text| text.contains(expected))
    });
}

fn get(fleet: &Fleet, node: usize, path: &str) -> String {
    let address = fleet.coordinators[node].url.strip_prefix("http://").unwrap();
    http_get(address, path).unwrap_or_default()
}

#[test]
fn a_task_waits_for_its_quota_even_after_the_leader_has_changed() {
    let mut fleet = Fleet::start(3);
    let _large_agent = fleet.agent_with("a2", &["--slots", "4"]);
    fleet.ask(&["quotas", "set", "web", "--cpu", "300m", "--default-cpu", "200m"]).expect(0);
    start_long_run(&fleet, "first", "0").expect(0);
    wait_for_task(&fleet, "first", "state", "running");
    start_long_run(&fleet, "second", "150m").expect(0);
    let reason = "namespace web uses 0.2 CPU of its quota of 0.3 CPU, and this task needs 0.15 \
                  CPU; used by first (0.2 CPU)";
    wait_for_task(&fleet, "second", "why", reason);
    let leader = fleet.leader();
    wait_until("the queue of a follower", || {
        let queue = get(&fleet, (leader + 1) % 3, "/v1/queue");
        serde_json::from_str::<Value>(&queue)
            .is_ok_and(|it| it["waiting"][0]["waitsFor"] == "quota")
    });
    let id = fleet.json(&["runs", "explain", "second"])["run"]["id"].clone();
    let path = format!("/v1/runs/{}/explain", id.as_str().unwrap());
    for node in 0..3 {
        wait_until("the holders of the quota", || get(&fleet, node, &path).contains(reason));
        assert_eq!(get(&fleet, node, &path).matches("used by").count(), 1);
    }
    fleet.run(&pipeline_run("other", "150m", "true"), &["--namespace", "docs"]).expect(0);

    let too_large =
        fleet.run(&pipeline_run("large", "400m", "true"), &["--namespace", "web", "-o", "json"]);
    let events = too_large.events();
    let end = events.iter().find(|event| event["kind"] == "task-end").unwrap();
    assert_eq!(end["reason"], "ExceededResourceQuota", "{end}");
    assert_ne!(too_large.code, 0);

    fleet.restart(leader);
    wait_for_task(&fleet, "second", "why", reason);
    fleet.ask(&["runs", "cancel", "first"]).expect(0);
    wait_for_task(&fleet, "second", "state", "running");
    start_long_run(&fleet, "third", "0").expect(0);
    wait_for_task(&fleet, "third", "waitReason", "quota/cpu");
    fleet.ask(&["quotas", "remove", "web"]).expect(0);
    wait_for_task(&fleet, "third", "state", "running");
    fleet.ask(&["runs", "cancel", "second", "third"]).expect(0);
    wait_for_task(&fleet, "third", "state", "ended");
}

#[test]
fn new_runs_are_refused_at_the_limit_for_runs_or_storage() {
    let fleet = Fleet::start(1);
    fleet.ask(&["quotas", "set", "web", "--runs", "1"]).expect(0);
    let once = ["--namespace", "web", "--detach", "--idempotency-key", "once"];
    let first = pipeline_run("first", "0", "sleep 600");
    let accepted = fleet.run(&first, &once).expect(0);
    assert!(accepted.stderr.contains("uses 100% of its quota for unfinished runs"), "{accepted:?}");
    let refused = start_long_run(&fleet, "second", "0").expect(3);
    assert!(refused.stderr.contains("denied/quota-runs"), "{refused:?}");
    assert_eq!(fleet.run(&first, &once).expect(0).stdout, accepted.stdout);

    fleet.ask(&["quotas", "set", "web", "--runs", "none", "--storage", "100"]).expect(0);
    let refused = start_long_run(&fleet, "second", "0").expect(3);
    assert!(refused.stderr.contains("denied/quota-storage"), "{refused:?}");
    assert_eq!(fleet.run(&first, &once).expect(0).stdout, accepted.stdout);
    let metric = r#"tenon_quota_hard{namespace="web",resource="requests.storage"} 100"#;
    wait_until("the metrics of the quota", || get(&fleet, 0, "/metrics").contains(metric));
    assert!(fleet.said_by("c1").contains("of its quota for storage"));

    fleet.ask(&["runs", "cancel", "first"]).expect(0);
    wait_for_task(&fleet, "first", "state", "ended");
    wait_until("the removal", || fleet.ask(&["runs", "remove", "first"]).code == 0);
    let short = pipeline_run("second", "0", "true");
    wait_until("free storage", || fleet.run(&short, &["--namespace", "web"]).code == 0);
}

#[test]
fn only_operators_of_all_namespaces_change_quotas() {
    let cluster = SecuredCluster::start(Tenon::host());
    let create = ["tokens", "create", "team", "--role", "admin", "--namespace", "web"];
    let team = cluster.ask(&create).expect(0).stdout.trim().to_owned();
    let as_team =
        |args: &[&str]| finish(cluster.command(args).env("TENON_TOKEN", &team).spawn().unwrap());
    let config = cluster.tenon.dir().join("kubeconfig");
    let kubectl = |kubeconfig: &str, line: &str| {
        fs::write(&config, kubeconfig).unwrap();
        let mut command = Command::new("kubectl");
        command.args(line.split(' ')).args(["-n", "web"]);
        command.env("KUBECONFIG", &config).env("HOME", cluster.tenon.dir());
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let admin_config = cluster.ask(&["cluster", "kubeconfig"]).expect(0).stdout;
    let team_config = as_team(&["cluster", "kubeconfig"]).expect(0).stdout;

    let refused = kubectl(&admin_config, "create quota compute --hard=pods=2,limits.cpu=1");
    assert!(refused.contains("does not enforce the limit limits.cpu"), "{refused}");
    let created = kubectl(&admin_config, "create quota compute --hard=pods=2,cpu=4");
    assert!(created.contains("resourcequota/compute created"), "{created}");
    cluster.ask(&["quotas", "set", "web", "--cpu", "8"]).expect(0);
    let patch = r#"patch quota compute -p {"spec":{"hard":{"pods":"3"}}}"#;
    assert!(kubectl(&admin_config, patch).contains("patched"));

    for line in ["create quota more --hard=pods=9", "delete quota compute", patch] {
        let refused = kubectl(&team_config, line);
        assert!(refused.contains("forbidden"), "{line}: {refused}");
    }
    as_team(&["quotas", "set", "web", "--tasks", "9"]).expect(3);
    as_team(&["quotas", "remove", "web"]).expect(3);
    let invalid = cluster.ask(&["quotas", "set", "web", "--tasks", "9", "--memory", "2GB"]);
    assert!(invalid.expect(2).stderr.contains("must be a size"));
    let invalid = kubectl(&admin_config, "create quota half --hard=pods=500m");
    assert!(invalid.contains("must be a whole number"), "{invalid}");

    let listed = kubectl(&team_config, "get quota");
    assert!(listed.ends_with("pods: 0/3, requests.cpu: 0/8"), "{listed}");
    let described = kubectl(&team_config, "describe quota compute");
    assert!(described.ends_with("pods 0 3 requests.cpu 0 8"), "{described}");
    cluster.ask(&["quotas", "set", "docs", "--tasks", "1"]).expect(0);
    let listed = as_team(&["quotas", "list"]).expect(0).stdout;
    assert!(listed.contains("0 of 8 CPU") && !listed.contains("docs"), "{listed}");
}
