//! Tests of claims that outlive runs, such as caches, locally and on a cluster.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, wait_until};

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
    assert_eq!(run(&fleet, "before"), ["before"]);
    let made = fleet.json(&["claims", "create", "cache"]);
    assert_eq!((&made["state"], &made["namespace"]), (&"empty".into(), &"default".into()));
    assert_eq!(run(&fleet, "one"), ["one"], "a run's own directory went with it");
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
    assert_eq!((run("one"), run("two")), (vec!["one".to_owned()], vec!["two".to_owned()]));
    tenon.tenon(&["claims", "create", "cache"]).expect(0);
    assert_eq!(run("three"), ["three"]);
    assert_eq!(run("four"), ["three four"]);
    let listed = tenon.tenon(&["claims", "list", "-o", "json"]).expect(0);
    let listed: Value = serde_json::from_str(&listed.stdout).unwrap();
    let path = listed[0]["path"].as_str().unwrap();
    assert_eq!(fs::read_to_string(format!("{path}/builds")).unwrap(), "three\nfour\n");
    tenon.tenon(&["claims", "remove", "cache"]).expect(0);
    assert_eq!(run("five"), ["five"]);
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
