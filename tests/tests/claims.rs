//! Tests of claims that outlive runs, such as caches, locally and on a cluster.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, wait_until};

use super::kubernetes_client::Client;

const SHORT: [&str; 4] = ["--lease-ms", "2000", "--lease-margin-ms", "1000"];

/// A manifest template that appends a line to a file in the cache, and prints the file.
const BUILD: &str = r#"apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: NAME}
spec:
  workspaces: [{name: w, persistentVolumeClaim: {claimName: cache}}]
  taskSpec:
    workspaces: [{name: w}]
    steps:
    - name: s
      image: x
      workingDir: $(workspaces.w.path)
      script: |
        #!/bin/sh
        echo NAME >> builds
        tr '\n' ' ' < builds
        echo
        MORE
"#;

fn build(name: &str, more: &str) -> String {
    BUILD.replace("NAME", name).replace("MORE", more)
}

fn lines(said: &CommandOutput) -> Vec<String> {
    said.log().iter().map(|line| line.trim().to_owned()).collect()
}

#[track_caller]
fn assert_missing(output: &CommandOutput) {
    let text = format!("{}{}", output.stdout, output.stderr);
    assert!(output.code != 0 && text.contains("tenon claims create cache"), "{output:?}");
}

/// The directories in which an agent keeps claims.
fn kept(fleet: &Fleet, agent: &str) -> Vec<PathBuf> {
    let runs = fleet.tenon.state_dir().join("agents").join(agent).join("runs");
    let runs = fs::read_dir(runs).into_iter().flatten().flatten();
    runs.map(|run| run.path().join("claims/cache")).filter(|claim| claim.exists()).collect()
}

#[test]
fn a_cache_is_there_for_the_next_run_and_goes_where_it_runs() {
    let mut fleet = Fleet::start_on(Tenon::host(), 1, &SHORT);
    let run = |fleet: &Fleet, name| lines(&fleet.run(&build(name, ":"), &["-o", "json"]).expect(0));
    assert_missing(&fleet.run(&build("before", ":"), &[]));
    let made = fleet.json(&["claims", "create", "cache"]);
    assert_eq!((&made["state"], &made["namespace"]), (&"empty".into(), &"default".into()));
    assert_eq!(run(&fleet, "one"), ["one"]);
    assert_eq!(run(&fleet, "two"), ["one two"]);
    let claim = fleet.json(&["claims", "show", "cache"]);
    assert_eq!((&claim["state"], &claim["agent"]), (&"saved".into(), &"a1".into()));
    assert_eq!(claim["bytes"], 8);
    // The cache survives a restart of the agent, and moves to another agent.
    fleet.restart_agent();
    fleet.until_up("a1");
    assert_eq!(run(&fleet, "three"), ["one two three"]);
    fleet.agent = None;
    let mut other = fleet.agent("a2");
    assert_eq!(run(&fleet, "four"), ["one two three four"]);
    assert_eq!(fleet.json(&["claims", "list"])[0]["agent"], "a2");
    fleet.agent = Some(fleet.agent("a1"));
    wait_until("the old directory to go", || kept(&fleet, "a1").is_empty());
    assert_eq!(kept(&fleet, "a2").len(), 1);
    // A claim that is removed and created again is empty.
    fleet.ask(&["claims", "remove", "cache"]).expect(0);
    wait_until("the directory to go", || kept(&fleet, "a2").is_empty());
    fleet.ask(&["claims", "create", "cache"]).expect(0);
    assert_eq!(run(&fleet, "five"), ["five"]);
    other.kill();
}

#[test]
fn a_claim_that_a_run_holds_stays_and_others_wait_for_its_agent() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &SHORT);
    fleet.ask(&["claims", "create", "cache", "--snapshots", "never"]).expect(0);
    let (child, out) =
        fleet.start_run(&build("long", "while [ ! -e go ]; do sleep 0.1; done"), &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("the step", || fs::read_to_string(&out).unwrap().contains("step-log"));
    let refused = fleet.ask(&["claims", "remove", "cache"]).expect(2);
    assert!(refused.stderr.contains("is used by active runs"), "{}", refused.stderr);
    let mut other = fleet.agent("a2");
    fleet.until_up("a2");
    // The second run shares the directory with the run in progress, even if another agent is free.
    let said = fleet.run(&build("short", "touch go"), &["-o", "json"]).expect(0);
    assert_eq!(lines(&said), ["long short"]);
    finish(child).expect(0);
    let claim: Value = fleet.json(&["claims", "show", "cache"]);
    assert_eq!((&claim["state"], &claim["agent"]), (&"on-agent".into(), &"a1".into()));
    fleet.ask(&["claims", "remove", "--unused-for", "1h"]).expect(0);
    assert_eq!(
        fleet.json(&["claims", "list"]).as_array().unwrap().len(),
        1,
        "it was used just now"
    );
    fleet.ask(&["claims", "remove", "--unused-for", "0s"]).expect(0);
    assert_eq!(fleet.json(&["claims", "list"]), Value::Array(Vec::new()));
    other.kill();
}

#[test]
fn runs_of_this_machine_share_a_claim_that_was_made() {
    let tenon = Tenon::host();
    let run = |name| lines(&tenon.run(&build(name, ":"), &["-o", "json"]).expect(0));
    assert_missing(&tenon.run(&build("one", ":"), &[]));
    tenon.tenon(&["claims", "create", "cache"]).expect(0);
    assert_eq!(run("three"), ["three"]);
    assert_eq!(run("four"), ["three four"]);
    let listed = tenon.tenon(&["claims", "list", "-o", "json"]).expect(0);
    let listed: Value = serde_json::from_str(&listed.stdout).unwrap();
    let path = listed[0]["path"].as_str().unwrap();
    assert_eq!(fs::read_to_string(format!("{path}/builds")).unwrap(), "three\nfour\n");
    tenon.tenon(&["claims", "remove", "cache"]).expect(0);
    assert_missing(&tenon.run(&build("five", ":"), &[]));
    tenon.tenon(&["claims", "remove", "cache"]).expect(2);
    tenon.tenon(&["claims", "create", "../cache"]).expect(2);
}

#[test]
fn a_flag_creates_its_claim_on_first_use() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &SHORT);
    let task = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  workspaces: [{name: w}]\n  \
                steps: [{name: s, image: x, script: 'cd $(workspaces.w.path); echo x >> n; wc -l < n'}]\n";
    let args = ["-w", "w=claim:cache", "-o", "json"];
    let here = || fleet.tenon.run(task, &args);
    let there = || fleet.run(task, &args);
    for run in [&here as &dyn Fn() -> CommandOutput, &there] {
        let (first, second) = (run().expect(0), run().expect(0));
        assert!(first.stderr.contains("created the claim cache"), "{}", first.stderr);
        assert!(!second.stderr.contains("created the claim"), "{}", second.stderr);
        assert_eq!(lines(&first), ["1"]);
        assert_eq!(lines(&second), ["2"]);
    }
}

#[test]
fn a_claim_in_the_files_is_created_and_keeps_its_files() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &SHORT);
    let claim = "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: cache}\n---\n";
    let here = |files: &str| fleet.tenon.run(files, &["-o", "json"]);
    let there = |files: &str| fleet.run(files, &["-o", "json"]);
    for run in [&here as &dyn Fn(&str) -> CommandOutput, &there] {
        assert_eq!(lines(&run(&format!("{claim}{}", build("one", ":"))).expect(0)), ["one"]);
        assert_eq!(lines(&run(&build("two", ":")).expect(0)), ["one two"]);
    }
}

#[test]
fn a_nested_run_reads_and_changes_the_workspace_of_its_parent() {
    let workspaces = json!([{"name": "w"}]);
    let task = |name: &str, after: &[&str], spec: Value| json!({"name": name, "runAfter": after, "workspaces": workspaces, "taskSpec": spec});
    let appends = |name: &str, after: &[&str]| {
        let script = format!("cd $(workspaces.w.path); echo {name} >> all; echo $(cat all)");
        let steps = json!([{"name": "s", "image": "x", "script": script}]);
        task(name, after, json!({"workspaces": workspaces, "steps": steps}))
    };
    let nests = |name: &str, after: &[&str]| {
        let inner = json!({"workspaces": workspaces, "tasks": [appends(name, &[])]});
        let spec =
            json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": {"pipelineSpec": inner}});
        task(name, after, spec)
    };
    let tasks = [nests("a", &[]), appends("b", &["a"]), nests("c", &["b"]), appends("d", &["c"])];
    let fleet = Fleet::start_on(Tenon::host(), 1, &SHORT);
    for is_separate in ["false", "true"] {
        let run = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "PipelineRun",
            "metadata": {"generateName": "outer-", "annotations": {"tenon.dev/separate-workspaces": is_separate}},
            "spec": {
                "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
                "pipelineSpec": {"workspaces": workspaces, "tasks": tasks},
            },
        });
        let (files, args) = (run.to_string(), ["-o", "json"]);
        for output in [fleet.tenon.run(&files, &args), fleet.run(&files, &args)] {
            let log = lines(&output.expect(0));
            assert!(log.contains(&"a b c d".to_owned()), "separate: {is_separate}, {log:?}");
        }
    }
}

#[test]
fn a_rerun_gets_the_service_account_that_its_run_has_lacked() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &SHORT);
    let files = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {generateName: publish-}\n\
                 spec: {serviceAccountName: robot, taskSpec: {steps: [{image: x, script: 'true'}]}}\n";
    fleet.tenon.run(files, &[]).expect(0);
    let refused = fleet.run(files, &["-o", "json"]);
    assert!(
        refused.code != 0 && refused.stdout.contains("[service-account/missing]"),
        "{refused:?}"
    );

    let account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "robot"}});
    let (path, headers) =
        ("/api/v1/namespaces/default/serviceaccounts", "Content-Type: application/json\r\n");
    Client::new(&fleet.coordinators[0].url).ask("POST", path, headers, &account.to_string());
    fleet.ask(&["runs", "rerun", "latest"]).expect(0);
    fleet.ask(&["runs", "wait", "latest"]).expect(0);
}
