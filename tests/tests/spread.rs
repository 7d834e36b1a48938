//! Tests of runs whose tasks use one workspace on several agents.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

const SEPARATE: &str = "tenon.dev/separate-workspaces";

/// Returns a task that executes a script in the workspace `w`.
fn task(name: &str, after: &[&str], script: &str) -> Value {
    let step = json!({"name": "s", "image": "busybox", "workingDir": "$(workspaces.w.path)", "script": script});
    let spec = json!({"workspaces": [{"name": "w"}], "steps": [step]});
    json!({"name": name, "runAfter": after, "workspaces": [{"name": "w"}], "taskSpec": spec})
}

/// Gives a task the rows 1 to 3, with the param `row`.
fn with_rows(mut task: Value) -> Value {
    task["matrix"] = json!({"params": [{"name": "row", "value": ["1", "2", "3"]}]});
    task["taskSpec"]["params"] = json!([{"name": "row"}]);
    task
}

fn pipeline(annotations: &Value, tasks: &[Value]) -> String {
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": "spread-", "annotations": annotations},
        "spec": {
            "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": tasks},
        },
    });
    run.to_string()
}

/// Starts a cluster with three agents, which have one slot each.
fn three_agents() -> (Fleet, Vec<Process>) {
    let mut fleet = Fleet::start_on(Tenon::host().allowing_its_directory(), 1, &[]);
    fleet.ask(&["agents", "drain", "a1"]).expect(0);
    fleet.agent = None;
    let start = |name| {
        let agent = fleet.agent_with(name, &["--slots", "1"]);
        fleet.until_up(name);
        agent
    };
    let agents = ["b1", "b2", "b3"].map(start).into();
    (fleet, agents)
}

fn find_ends(events: &[Value], task: &str) -> Vec<Value> {
    let is_end = |event: &&Value| event["kind"] == "task-end" && event["task"] == task;
    events.iter().filter(is_end).cloned().collect()
}

fn count_agents(output: &CommandOutput, task: &str) -> usize {
    let ends = find_ends(&output.events(), task);
    ends.iter().map(|end| end["agent"].to_string()).collect::<BTreeSet<_>>().len()
}

#[test]
fn readers_use_all_agents_and_shared_writers_explain_their_wait() {
    let (fleet, _agents) = three_agents();
    let clone = task("clone", &[], "echo source > file");
    let mut read = with_rows(task("read", &["clone"], "cat file"));
    read["taskSpec"]["workspaces"][0]["readOnly"] = json!(true);
    let output =
        fleet.run(&pipeline(&json!({}), &[clone.clone(), read]), &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["source"; 3]);
    assert_eq!(count_agents(&output, "read"), 3);
    assert!(!fleet.ask(&["runs", "explain", "latest"]).expect(0).stdout.contains(SEPARATE));

    let write = with_rows(task("write", &["clone"], "sleep 0.6"));
    let output = fleet.run(&pipeline(&json!({}), &[clone, write]), &["-o", "json"]).expect(0);
    assert_eq!(count_agents(&output, "write"), 1);
    let explained = fleet.ask(&["runs", "explain", "latest"]).expect(0).stdout;
    assert!(explained.contains("Tasks have waited") && explained.contains(SEPARATE), "{explained}");
}

#[test]
fn separate_writers_use_all_agents_and_a_rerun_keeps_the_files_of_successful_rows() {
    let (fleet, _agents) = three_agents();
    let marks = fleet.tenon.dir().join("marks");
    fs::create_dir(&marks).unwrap();
    let script = "ls; touch row-$(params.row)
        if [ $(params.row) = 2 ] && [ ! -e /marks/fixed ]; then touch broken; exit 1; fi";
    let mut write = with_rows(task("write", &["tidy"], script));
    write["taskSpec"]["volumes"] = json!([{"name": "marks", "hostPath": {"path": marks}}]);
    write["taskSpec"]["steps"][0]["volumeMounts"] =
        json!([{"name": "marks", "mountPath": "/marks"}]);
    let tasks = [
        task("clone", &[], "touch source obsolete"),
        task("tidy", &["clone"], "rm obsolete"),
        write,
        task("collect", &["write"], "echo *"),
    ];
    let output =
        fleet.run(&pipeline(&json!({SEPARATE: "true"}), &tasks), &["-o", "json"]).expect(5);
    assert_eq!(output.log(), ["source"; 3]);
    assert_eq!(count_agents(&output, "write"), 3);
    let in_shell = fleet
        .tenon
        .tenon(&["shell", "latest", "--server", &fleet.servers(), "--", "ls"])
        .expect(0)
        .stdout;
    assert_eq!(in_shell.trim(), "source");

    fs::write(marks.join("fixed"), "").unwrap();
    let again = fleet.json(&["runs", "rerun", "latest", "--from-failed"]);
    let output = fleet.ask(&["events", again["id"].as_str().unwrap(), "--follow"]).expect(0);
    assert_eq!(output.log(), ["source", "row-1 row-2 row-3 source"]);
}

#[test]
fn the_next_run_gets_the_unchanged_files_of_the_previous_one_but_none_of_its_changes() {
    let fleet = Fleet::start(1);
    for name in ["kept", "edited", "removed"] {
        fleet.tenon.file(&format!("project/{name}"), "old\n");
    }
    let script = "stat -c '%i %w' kept; echo * $(cat edited); echo new >edited; mv removed added";
    let tasks = [task("change", &[], script)];
    let mut seen = BTreeSet::new();
    for is_separate in ["false", "true", "false"] {
        let run = pipeline(&json!({SEPARATE: is_separate}), &tasks);
        let log = fleet.run(&run, &["-w", "w=project", "-o", "json"]).expect(0).log();
        assert_eq!(log[1], "edited kept removed old");
        seen.insert(log[0].clone());
        let runs = fleet.tenon.state_dir().join("agents/a1/runs");
        wait_until("the end of the run", || fs::read_dir(&runs).unwrap().next().is_none());
    }
    assert_eq!(seen.len(), 1, "the file was written again: {seen:?}");
}

#[test]
fn a_rerun_with_other_files_repeats_all_tasks_that_use_them() {
    let fleet = Fleet::start_on(Tenon::host().allowing_its_directory(), 1, &[]);
    let tasks = [
        task("build", &[], "echo building; cp source program"),
        task("test", &["build"], "cat program; grep -q fixed program"),
    ];
    let rerun = |status: &str| {
        let again = fleet.json(&["runs", "rerun", "latest", "--from-failed", "-w", "w=mine"]);
        let output = fleet.ask(&["events", again["id"].as_str().unwrap(), "--follow"]);
        assert_eq!(output.events().last().unwrap()["status"], status, "{output:?}");
        output.log()
    };
    for separate in ["false", "true"] {
        fleet.tenon.file("mine/source", "broken\n");
        let file = pipeline(&json!({SEPARATE: separate}), &tasks);
        fleet.run(&file, &["-w", "w=mine"]).expect(5);
        assert_eq!(rerun("failed"), ["broken"]);
        fleet.tenon.file("mine/source", "fixed\n");
        assert_eq!(rerun("succeeded"), ["building", "fixed"]);
    }
}

#[test]
fn imported_jobs_that_pass_files_on_use_all_agents() {
    let (fleet, _agents) = three_agents();
    let workflow = "\
on: push
jobs:
  build:
    strategy: {matrix: {part: [a, b, c]}}
    steps:
    - uses: actions/checkout@v4
    - run: echo @${{ matrix.part }} > ${{ matrix.part }}.txt
    - {uses: actions/upload-artifact@v4, with: {name: '${{ matrix.part }}', path: '*.txt'}}
  collect:
    needs: build
    steps: [{uses: actions/download-artifact@v4}, {run: cat */*.txt}]";
    fleet.tenon.file("project/.github/workflows/ci.yml", workflow);
    let in_project = |args: &[&str]| {
        let mut command = fleet.tenon.command(args);
        finish(command.current_dir(fleet.tenon.dir().join("project")).spawn().unwrap()).expect(0)
    };
    in_project(&["init"]);
    let output = in_project(&["run", "--server", &fleet.servers(), "-o", "json"]);
    let marked = output.log().into_iter().filter(|line| line.starts_with('@'));
    assert_eq!(Vec::from_iter(marked), ["@a", "@b", "@c"]);
    assert_eq!(count_agents(&output, "build"), 3);
}

/// Returns a run in which two tasks append to one file. `reads` adds a task that needs both.
fn conflicting(annotations: &Value, reads: bool) -> String {
    let mut tasks = vec![
        task("clone", &[], "echo start > log"),
        task("lint", &["clone"], "echo lint >> log; echo same > both"),
        task("test", &["clone"], "echo test >> log; echo same > both"),
        task("after-lint", &["lint"], "tail -n 1 log"),
    ];
    tasks.extend(reads.then(|| task("report", &["after-lint", "test"], "cat log both")));
    pipeline(annotations, &tasks)
}

fn check_conflicts(run: impl Fn(&str, &[&str]) -> CommandOutput) {
    let output = run(&conflicting(&json!({SEPARATE: "true"}), true), &["-o", "json"]).expect(5);
    assert_eq!(output.log(), ["lint"]);
    let end = &find_ends(&output.events(), "report")[0];
    assert_eq!(end["reason"], "WorkspaceConflict");
    let message = end["message"].as_str().unwrap();
    assert!(message.contains(r#"tasks lint and test have changed "log""#), "{message}");

    let private = json!({SEPARATE: "true", "tenon.dev/private-paths": "/log"});
    let mut lint = task("lint", &[], "echo lint > log; echo same > both; touch own");
    lint["taskSpec"]["metadata"] = json!({"annotations": {"tenon.dev/private-paths": "own"}});
    let tasks = [
        lint,
        task("test", &[], "echo test > log; echo same > both"),
        task("report", &["lint", "test"], "ls"),
    ];
    assert_eq!(run(&pipeline(&private, &tasks), &["-o", "json"]).expect(0).log(), ["both"]);

    let unread = run(&conflicting(&json!({SEPARATE: "true"}), false), &[]).expect(0);
    assert!(unread.stdout.contains("the final files are incomplete"), "{}", unread.stdout);
}

#[test]
fn a_conflict_only_fails_the_task_that_reads_it() {
    let (fleet, _agents) = three_agents();
    check_conflicts(|yaml, args| fleet.run(yaml, args));
    let listed = fleet.ask(&["runs", "files", "latest", "w"]).expect(0);
    assert!(listed.stdout.contains("both") && !listed.stdout.contains(" log"), "{}", listed.stdout);
    assert!(listed.stderr.contains("incomplete"), "{}", listed.stderr);
    let all = fleet.ask(&["runs", "files", "latest", "w", "--to", "all"]).expect(5);
    assert!(all.stderr.contains("claim/conflict"), "{}", all.stderr);
    assert!(fleet.tenon.dir().join("all/both").exists());
    for task in ["lint", "test"] {
        let version = fleet.tenon.dir().join(format!("all/.tenon-conflicts/{task}/log"));
        assert_eq!(std::fs::read_to_string(version).unwrap(), format!("start\n{task}\n"));
    }
    fleet.ask(&["runs", "files", "latest", "w", "--only", "both", "--to", "one"]).expect(0);
}

#[test]
fn a_conflict_also_shows_in_a_local_run() {
    for tenon in [Tenon::host(), Tenon::docker()] {
        check_conflicts(|yaml, args| tenon.run(yaml, args));
    }
}

#[test]
fn a_task_that_only_reads_has_no_conflict_because_of_its_fs_group() {
    let tasks = [
        task("clone", &[], "umask 022; echo 'echo built' > wrapper"),
        task("build", &["clone"], "chmod 700 wrapper"),
        task("lint", &["clone"], "stat -c %a wrapper"),
        task("package", &["build", "lint"], "./wrapper"),
    ];
    let mut run: Value =
        serde_json::from_str(&pipeline(&json!({SEPARATE: "true"}), &tasks)).unwrap();
    run["spec"]["taskRunTemplate"] = json!({"podTemplate": {"securityContext": {"fsGroup": 2000}}});
    let output = Tenon::host().run(&run.to_string(), &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["664", "built"]);
}

#[test]
fn an_ordinary_user_passes_on_the_private_files_of_steps_with_other_users() {
    let as_user = |mut task: Value| {
        task["taskSpec"]["steps"][0]["securityContext"] = json!({"runAsUser": 1000});
        task
    };
    let tasks = [
        task("root", &[], "umask 077; echo private > secret"),
        as_user(task("first", &["root"], "umask 077; mkdir out; cat secret > out/a")),
        as_user(task("second", &["first"], "echo more >> out/a")),
        task("last", &["second"], "cat out/a; stat -c %a secret out/a"),
    ];
    let tenon = Tenon::docker().of_user(65534);
    let output =
        tenon.run(&pipeline(&json!({SEPARATE: "true"}), &tasks), &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["private", "more", "600", "600"]);
}
