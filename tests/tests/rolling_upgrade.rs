//! Tests the upgrade of a running cluster from the previous release, one process at a time.
//!
//! The test does not depend on the differences between the two versions.
//! `coordinator/node/tests/upgrade.rs` tests that new commands wait for all coordinators.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::seaweedfs::{BUCKET, SeaweedFs, client_variables};
use tenon_tests::{Tenon, binary, finish, wait_until};

/// A PipelineRun whose first task prints numbered lines until `DIRECTORY/open` exists. The
/// second task reads a file and a result of the first one.
const LONG_RUN: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: long}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce]}}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: count
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        results: [{name: lines}]
        volumes: [{name: gate, hostPath: {path: DIRECTORY}}]
        steps:
        - name: count
          image: busybox
          volumeMounts: [{name: gate, mountPath: /gate}]
          script: |
            n=0
            until [ -e /gate/open ]; do n=$((n + 1)); echo "line $n"; sleep 0.2; done
            printf %s $n | tee $(results.lines.path) > $(workspaces.w.path)/lines
    - name: check
      workspaces: [{name: w}]
      params: [{name: lines, value: $(tasks.count.results.lines)}]
      taskSpec:
        workspaces: [{name: w}]
        params: [{name: lines}]
        steps:
        - name: check
          image: busybox
          script: test "$(cat $(workspaces.w.path)/lines)" = $(params.lines)
"#;

const SHORT_RUN: &str = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: t-}, \
    spec: {taskSpec: {steps: [{name: s, image: busybox, script: echo ok}]}}}";

/// A TaskRun that appends a line to a file in a claim, prints the file, and saves it as an artifact.
const FILES_RUN: &str = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: NAME, annotations: {tenon.dev/artifacts: "- {name: notes, path: notes.txt}"}}
spec:
  workspaces: [{name: w, persistentVolumeClaim: {claimName: data}}]
  taskSpec:
    workspaces: [{name: w}]
    steps:
    - name: append
      image: busybox
      workingDir: $(workspaces.w.path)
      script: echo NAME >> notes.txt; cat notes.txt
"#;

#[test]
#[ignore = "needs the previous release: `cargo xtask upgrade` builds it"]
fn a_cluster_with_files_on_its_disks_is_upgraded_during_a_run() {
    upgrade_during_a_run(Tenon::host(), &[]);
}

#[test]
#[ignore = "needs the previous release: `cargo xtask upgrade` builds it"]
fn a_cluster_with_files_in_a_bucket_is_upgraded_during_a_run() {
    let dir = tempfile::tempdir().unwrap();
    let store = SeaweedFs::start(dir.path());
    let variables = client_variables(&store.address());
    let tenon =
        variables.iter().fold(Tenon::host(), |tenon, (name, value)| tenon.with_env(name, value));
    upgrade_during_a_run(tenon, &["--blobs", &format!("s3://{BUCKET}/blobs")]);
    let keys = store.list_keys().unwrap();
    assert!(keys.iter().any(|key| key.starts_with("blobs/packs/")), "{keys:?}");
}

fn upgrade_during_a_run(tenon: Tenon, coordinator_args: &[&str]) {
    let previous = std::env::var_os("TENON_PREVIOUS").expect("TENON_PREVIOUS is set");
    let mut tenon = tenon.allowing_its_directory();
    tenon.use_binary(PathBuf::from(&previous));
    let mut fleet = Fleet::start_on(tenon, 3, coordinator_args);
    fleet.ask(&["claims", "create", "data"]).expect(0);
    assert_eq!(append_to_claim(&fleet, "before"), ["before"]);
    let gate = fleet.tenon.dir().join("gate");
    fs::create_dir(&gate).unwrap();
    let (follower, output) =
        fleet.start_run(&LONG_RUN.replace("DIRECTORY", gate.to_str().unwrap()), &[]);
    wait_until("the first line", || fs::read_to_string(&output).unwrap().contains("line 1"));

    // After each restart, the old client can still start runs, whichever version leads.
    for position in 0..3 {
        fleet.tenon.use_binary(binary());
        fleet.restart(position);
        let (name, url) = (&fleet.coordinators[position].name, &fleet.coordinators[position].url);
        wait_until("the upgraded coordinator", || fleet.status(url)["ready"] == true);
        fleet.tenon.use_binary(PathBuf::from(&previous));
        fleet.run(SHORT_RUN, &[]).expect(0);
        fleet.ask(&["cluster", "transfer", name]).expect(0);
        fleet.run(SHORT_RUN, &[]).expect(0);
    }
    // The old agent saves files with the new coordinators.
    assert_eq!(append_to_claim(&fleet, "during"), ["before", "during"]);
    fs::write(gate.join("open"), "").unwrap();
    finish(follower).expect(0);
    assert_has_every_line_once(&fs::read_to_string(&output).unwrap());

    fleet.tenon.use_binary(binary());
    fleet.restart_agent();
    fleet.run(SHORT_RUN, &[]).expect(0);
    let ended_runs = |url: &str| {
        fleet.tenon.tenon(&["events", "--kind", "run-end", "--server", url]).expect(0).events()
    };
    let expected = ended_runs(&fleet.coordinators[0].url);
    assert_eq!(expected.len(), 10);
    for coordinator in &fleet.coordinators {
        assert_eq!(ended_runs(&coordinator.url), expected, "{}", coordinator.name);
    }
    assert_files_have_survived(&fleet);
}

/// Appends a line to the file in the claim, and returns all lines of the file.
fn append_to_claim(fleet: &Fleet, name: &str) -> Vec<String> {
    fleet.run(&FILES_RUN.replace("NAME", name), &["-o", "json"]).expect(0).log()
}

/// Checks the artifact and the claim that the previous release has saved.
fn assert_files_have_survived(fleet: &Fleet) {
    for coordinator in &fleet.coordinators {
        let folder = format!("download-{}", coordinator.name);
        let download =
            ["artifacts", "download", "before", "--to", &folder, "--server", &coordinator.url];
        fleet.tenon.tenon(&download).expect(0);
        let file = fleet.tenon.dir().join(folder).join("notes/notes.txt");
        assert_eq!(fs::read_to_string(file).unwrap(), "before\n", "{}", coordinator.name);
    }

    // A new agent has no copy of the claim, so it needs the files of the coordinators.
    let _new_agent = fleet.agent("a2");
    fleet.until_up("a2");
    fleet.ask(&["agents", "cordon", "a1"]).expect(0);
    assert_eq!(append_to_claim(fleet, "after"), ["before", "during", "after"]);
    assert_eq!(fleet.json(&["claims", "show", "data"])["agent"], "a2");

    // The upgraded agent has an outdated copy, and reads what the new one has saved.
    fleet.ask(&["agents", "cordon", "a2"]).expect(0);
    fleet.ask(&["agents", "uncordon", "a1"]).expect(0);
    assert_eq!(append_to_claim(fleet, "last"), ["before", "during", "after", "last"]);
}

/// Checks that the events contain the lines `line 1`, `line 2` and so on, without gaps or repeats.
fn assert_has_every_line_once(events: &str) {
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines: Vec<String> =
        events.filter_map(|it| Some(it["line"].as_str()?.to_owned())).collect();
    let expected: Vec<String> = (1..=lines.len()).map(|number| format!("line {number}")).collect();
    assert!(!lines.is_empty());
    assert_eq!(lines, expected);
}
