//! Tests of the commands with which operators monitor and control a cluster.

use std::path::Path;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{http_get, wait_until};

/// Returns a run that continues until it is cancelled.
fn long_run(name: &str, team: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: {name}, labels: {{team: {team}}}}}\n\
         spec: {{pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{name: s, image: x, script: 'sleep 600'}}]}}}}]}}}}\n"
    )
}

fn names(runs: &Value) -> Vec<&str> {
    let mut names: Vec<&str> =
        runs.as_array().unwrap().iter().map(|run| run["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

#[test]
fn several_runs_are_cancelled_by_their_labels_or_names() {
    let fleet = Fleet::start(1);
    for (name, team) in [("web-1", "web"), ("web-2", "web"), ("api-1", "api"), ("api-2", "api")] {
        fleet.run(&long_run(name, team), &["--detach"]).expect(0);
    }
    let live = || fleet.json(&["runs", "list", "--status", "pending,running"]);

    let would = fleet.json(&["runs", "cancel", "--selector", "team=web", "--dry-run"]);
    assert_eq!((&would["dryRun"], names(&would["runs"])), (&true.into(), vec!["web-1", "web-2"]));
    assert_eq!(names(&live()).len(), 4, "a dry run cancels nothing");

    let cancelled = fleet.json(&["runs", "cancel", "--selector", "team=web"]);
    assert_eq!(names(&cancelled["runs"]), ["web-1", "web-2"]);
    wait_until("the runs of team web to end", || names(&live()) == ["api-1", "api-2"]);
    // An inline pipeline only matches the complete name of its run.
    assert!(names(&fleet.json(&["runs", "cancel", "--pipeline", "api"])["runs"]).is_empty());

    // For a single named run, the JSON output is an object and not a list.
    assert_eq!(fleet.json(&["runs", "cancel", "api-1"])["name"], "api-1");
    fleet.ask(&["runs", "cancel", "api-2", "api-2"]).expect(0);
    wait_until("all runs to end", || names(&live()).is_empty());
    fleet.ask(&["runs", "cancel"]).expect(2);
    fleet.ask(&["runs", "cancel", "api-1", "--selector", "team=web"]).expect(2);
}

#[test]
fn a_node_that_is_cut_off_does_not_hide_a_healthy_cluster() {
    let mut fleet = Fleet::start(3);
    let leader = fleet.leader();
    let lost = (leader + 1) % 3;
    let (name, url) = (fleet.coordinators[lost].name.clone(), fleet.coordinators[lost].url.clone());
    fleet.coordinators[lost].kill();
    // The coordinator is not notified that it was removed.
    fleet.ask(&["cluster", "remove", &name]).expect(0);
    fleet.restart(lost);
    let said = fleet.tenon.tenon(&["cluster", "status", "--server", &url]).expect(0);
    assert!(said.stdout.contains("leader http"), "{}", said.stdout);
    assert!(
        said.stderr.contains(&format!("{url} has lost contact to its cluster")),
        "{}",
        said.stderr
    );
}

#[test]
fn a_node_measures_its_disk_and_remembers_the_last_backup() {
    let mut fleet = Fleet::start(1);
    let address = fleet.coordinators[0].url.strip_prefix("http://").unwrap().to_owned();
    let value = |name: &str| -> f64 {
        let text = http_get(&address, "/metrics").unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
        line.map_or(-1.0, |value| value.parse().unwrap())
    };
    wait_until("the disk to be measured", || value("tenon_disk_free_bytes") > 0.0);
    assert!(value("tenon_disk_size_bytes") >= value("tenon_disk_free_bytes"));
    assert!(value("tenon_backup_last_timestamp_seconds") <= 0.0);

    // A download alone does not show that the client has stored the backup.
    http_get(&address, "/v1/cluster/backup");
    fleet.restart(0);
    wait_until("a new measurement", || value("tenon_disk_free_bytes") > 0.0);
    assert!(value("tenon_backup_last_timestamp_seconds") <= 0.0);

    let file = fleet.tenon.dir().join("backup");
    fleet.ask(&["cluster", "backup", file.to_str().unwrap()]).expect(0);
    assert!(Path::new(&file).exists());
    let last = "tenon_backup_last_timestamp_seconds";
    wait_until("the backup to be known", || value(last) > 0.0);
    let before = value(last);
    fleet.restart(0);
    wait_until("a restarted node to know it too", || value(last) == before);
}
