//! Tests of what surrounds a run on a Kubernetes cluster: warnings, kept objects and the checkout.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tenon_tests::Tenon;
use tenon_tests::fleet::Fleet;
use tenon_tests::process::{self, Process};

use crate::clusters::kubeconfig;

const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: build}
spec:
  workspaces: [{name: w, emptyDir: {}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: a
      workspaces: [{name: w}]
      taskSpec:
        metadata: {annotations: {tenon.dev/cache-paths: /cache}}
        workspaces: [{name: w}]
        steps: [{name: s, image: busybox, script: echo built}]
";
const WARNING: &str = "warning: tenon.dev/cache-paths has no effect on a Kubernetes cluster: no directories are cached";

#[test]
fn the_warnings_of_an_agent_are_stored_with_the_run() {
    let second = Fleet::start(1);
    let fleet = Fleet::start_on(Tenon::cluster(&kubeconfig(&second)), 1, &[]);
    let mut command = fleet.tenon.command(&[]);
    process::agent(&mut command, "bridge", "cluster", &fleet.servers());
    let _bridge = Process::start(command, "bridge", &fleet.tenon.dir().join("bridge.log")).unwrap();
    fleet.until_up("bridge");

    let followed = fleet.run(RUN, &[]).expect(0).stdout;

    assert_eq!(followed.matches(WARNING).count(), 1, "{followed}");
    let log = fleet.ask(&["logs", "latest"]).expect(0).stdout;
    assert_eq!(log, format!("[a] {WARNING}\n[a : s] built\n"));
    let events = fleet.ask(&["logs", "latest", "-o", "json"]).expect(0).events();
    let warning = events.iter().find(|event| event["reason"] == "agent/warning").unwrap();
    assert_eq!([&warning["kind"], &warning["message"]], ["task-message", WARNING]);
}

#[test]
fn removing_a_kept_run_removes_it_from_kubernetes() {
    let second = Fleet::start(1);
    let kubeconfig = kubeconfig(&second);
    let tenon = Tenon::cluster(&kubeconfig);
    let run = tenon.run(RUN, &["--keep"]).expect(0);
    // A local run prints each warning once.
    assert!(run.stderr.contains(WARNING) && !run.stdout.contains(WARNING), "{}", run.stdout);
    let id = tenon.tenon(&["logs", "latest", "-o", "json"]).expect(0).events()[0]["runId"].clone();
    let count = |kind: &str| {
        let label = format!("tenon.dev/run={}", id.as_str().unwrap());
        let arguments = ["--kubeconfig", &kubeconfig, "get", kind, "-A", "-l", &label, "-ojson"];
        let listed = Command::new("kubectl").args(arguments).env("HOME", tenon.dir()).output();
        let listed: Value = serde_json::from_slice(&listed.unwrap().stdout).unwrap();
        listed["items"].as_array().unwrap().len()
    };
    assert_eq!(["pipelineruns", "configmaps"].map(count), [1, 1]);

    tenon.tenon(&["runs", "remove", "latest"]).expect(0);

    assert_eq!(["pipelineruns", "configmaps"].map(count), [0, 0]);
}

/// Runs a shell script in a new directory, and returns its output.
fn run_script(directory: &Path, script: &str, variables: &[(&str, &str)]) -> String {
    std::fs::create_dir(directory).unwrap();
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(directory).envs(variables.iter().copied());
    let output = command.env("HOME", directory.parent().unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_checkout_for_kubernetes_clones_and_merges() {
    let home = tempfile::tempdir().unwrap();
    let origin = home.path().join("origin");
    let history =
        "commit() { touch $1; git add .; git -c user.name=a -c user.email=a@b commit -qm $1; }
        git init -q -b main; commit first; git checkout -qb topic; commit change
        git checkout -q main; commit second; git rev-parse main topic";
    let commits = run_script(&origin, history, &[]);
    let (main, topic) = commits.trim().split_once('\n').unwrap();
    let url = format!("file://{}", origin.display());
    let script = include_str!("../../engine/intake/src/checkout.sh");
    let script =
        format!("{script}echo $(ls) $(git rev-list --count HEAD) $(git branch --show-current)");
    for (depth, target, expected) in [
        ("1", "", "change first 1 topic"),
        ("0", "", "change first 2 topic"),
        ("1", main, "change first second 4"),
    ] {
        let variables = [
            ("URL", url.as_str()),
            ("COMMIT", topic),
            ("EVENT_REF", "refs/heads/topic"),
            ("DEPTH", depth),
            ("MERGE_URL", &url),
            ("MERGE_COMMIT", target),
            ("SUBMODULES", "true"),
            ("LFS", "true"),
            ("CREDENTIALS", ""),
        ];
        let output = run_script(&home.path().join(expected), &script, &variables);
        assert_eq!(output.lines().last(), Some(expected));
    }
}
