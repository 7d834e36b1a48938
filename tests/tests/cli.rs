//! Tests of the commands, as a user runs them.

#[path = "cli/first.rs"]
mod first;

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::Signal;
use tenon_tests::{KillOnPanic, Tenon, finish, signal, wait_until};

const TASK: &str = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: greet}
spec:
  params: [{name: who, default: world}, {name: list, type: array, default: []}]
  workspaces: [{name: source, optional: true}]
  results: [{name: said}]
  steps:
  - name: say
    image: busybox
    args: ["$(params.list[*])"]
    script: |
      echo "hello $(params.who) $# $*"
      printf "$(params.who)" > $(results.said.path)
      if [ "$(workspaces.source.bound)" = true ]; then ls "$(workspaces.source.path)"; touch "$(workspaces.source.path)/made"; fi
"#;

#[test]
fn a_task_without_a_run_object_takes_params_and_workspaces_from_flags() {
    let tenon = Tenon::host();
    tenon.file("task.yaml", TASK);
    tenon.file("src/a-file", "");
    let said = tenon
        .tenon(&[
            "run",
            "-f",
            "task.yaml",
            "--task",
            "greet",
            "-p",
            "who=Ada",
            "-p",
            r#"list=["x","y z"]"#,
            "-w",
            "source=src",
            "-o",
            "json",
        ])
        .expect(0);
    assert_eq!(said.log(), ["hello Ada 2 x y z", "a-file"]);
    assert!(tenon.dir().join("src/made").exists());
}

#[test]
fn several_runs_in_one_file_run_in_order_and_the_first_failure_decides() {
    let tenon = Tenon::host();
    let run = |name: &str, script: &str| {
        format!(
            "---\napiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: {name}}}\nspec: {{taskSpec: {{steps: [{{name: s, image: x, script: '{script}'}}]}}}}\n"
        )
    };
    let yaml = run("one", "echo 1") + &run("two", "exit 9") + &run("three", "echo 3");
    let said = tenon.run(&yaml, &["-o", "json"]).expect(5);
    assert_eq!(said.log(), ["1", "3"]);
    let ends: Vec<_> = said
        .events()
        .into_iter()
        .filter(|event| event["kind"] == "run-end")
        .map(|event| event["status"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(ends, ["succeeded", "failed", "succeeded"]);
}

#[test]
fn the_pipeline_of_a_directory_is_found() {
    let tenon = Tenon::host();
    tenon.file(".tekton/run.yaml", "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec: {taskRef: {name: greet}}\n");
    tenon.file(".tekton/task.yaml", TASK);
    assert_eq!(tenon.tenon(&["run", "-o", "json"]).expect(0).log(), ["hello world 0 "]);
}

#[test]
fn interrupting_once_cancels_and_runs_finally() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    tasks: [{name: slow, taskSpec: {steps: [{name: s, image: x, script: 'echo started; sleep 600'}]}}]\n    finally: [{name: f, taskSpec: {steps: [{name: s, image: x, script: 'echo cleaned'}]}}]\n");
    let out = tenon.dir().join("out");
    let mut command = tenon.command(&["run", "-o", "json", "-f", "p.yaml"]);
    let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the slow step", || fs::read_to_string(&out).unwrap().contains(r#""started""#));
    signal(child.id(), Signal::INT);
    finish(child).expect(130);
    let events = fs::read_to_string(&out).unwrap();
    assert!(events.contains(r#""line":"cleaned""#), "{events}");
    let end = events.lines().last().unwrap();
    assert!(end.contains(r#""status":"cancelled""#), "{end}");
    assert!(end.contains(r#"{"cause":"request","message":"cancelled by a signal"}"#), "{end}");
}

#[test]
fn a_terminal_interrupts_tenon_and_no_step() {
    let tenon = Tenon::host();
    tenon.file("t.yaml", "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec: {taskSpec: {steps: [{name: s, image: x, script: 'trap \"echo hit\" INT; echo started; sleep 600'}]}}\n");
    let out = tenon.dir().join("out");
    let mut command = tenon.command(&["run", "-o", "json", "-f", "t.yaml"]);
    command.stdout(fs::File::create(&out).unwrap()).process_group(0);
    let child = command.spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step", || fs::read_to_string(&out).unwrap().contains(r#""started""#));
    // Like a terminal, send the signal to the whole foreground process group.
    let group = format!("-{}", child.id());
    assert!(Command::new("kill").args(["-INT", "--", &group]).status().unwrap().success());
    finish(child).expect(130);
    let events = fs::read_to_string(&out).unwrap();
    assert!(!events.contains(r#""line":"hit""#), "{events}");
    assert!(events.contains(r#""reason":"TaskRunCancelled""#), "{events}");
}

#[test]
fn interrupting_twice_stops_now() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    tasks: [{name: slow, taskSpec: {steps: [{name: s, image: x, script: 'trap \"\" TERM INT; echo started; while :; do sleep 1; done'}]}}]\n    finally: [{name: f, taskSpec: {steps: [{name: s, image: x, script: 'echo cleaned'}]}}]\n");
    let (out, notes) = (tenon.dir().join("out"), tenon.dir().join("notes"));
    let mut command = tenon.command(&["run", "-o", "json", "-f", "p.yaml"]);
    command.stdout(fs::File::create(&out).unwrap()).stderr(fs::File::create(&notes).unwrap());
    let child = command.spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the slow step", || fs::read_to_string(&out).unwrap().contains(r#""started""#));
    signal(child.id(), Signal::INT);
    let notice = || fs::read_to_string(&notes).unwrap();
    wait_until("what a second one does", || notice().contains("again to stop everything now"));
    signal(child.id(), Signal::INT);
    finish(child).expect(130);
    let events = fs::read_to_string(&out).unwrap();
    assert!(!events.contains("cleaned"), "{events}");
    assert!(events.lines().last().unwrap().contains(r#""kind":"run-end""#), "{events}");
}

#[test]
fn pretty_output_has_prefixes_and_a_summary() {
    let tenon = Tenon::host();
    tenon.file("task.yaml", TASK);
    let said = tenon.tenon(&["run", "-f", "task.yaml", "--task", "greet"]).expect(0);
    assert!(said.stdout.contains("[greet : say] hello world"), "{}", said.stdout);
    assert!(said.stdout.to_lowercase().contains("succeeded"), "{}", said.stdout);
    assert!(said.stdout.lines().all(|line| line.chars().count() <= 80), "{}", said.stdout);
    assert!(!said.stdout.contains('\u{1b}'), "colours without a terminal");
}

#[test]
fn history_can_be_listed_shown_read_and_pruned() {
    let tenon = Tenon::host();
    tenon.file("task.yaml", TASK);
    tenon.tenon(&["run", "-f", "task.yaml", "--task", "greet"]).expect(0);
    tenon.tenon(&["run", "-f", "task.yaml", "--task", "greet", "-p", "who=two"]).expect(0);
    let list = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0);
    let list: serde_json::Value = serde_json::from_str(&list.stdout).unwrap();
    let runs = list.as_array().or_else(|| list["runs"].as_array()).unwrap();
    assert_eq!(runs.len(), 2);
    // Test both kinds of filters: those that the list can answer, and those that need the objects
    // of the runs.
    for (filter, count) in
        [("summary.status == SUCCESS", 2), ("data.spec.params[0].value == 'two'", 1)]
    {
        let found = tenon.tenon(&["runs", "list", "-o", "json", "--filter", filter]).expect(0);
        let found = found.stdout.matches("\"status\": \"succeeded\"").count();
        assert_eq!(found, count, "{filter}");
    }
    let wrong = tenon.tenon(&["runs", "list", "--filter", "status = 'x'"]).expect(2);
    assert!(wrong.stderr.contains("<input>:1:8"), "{}", wrong.stderr);
    let logs = tenon.tenon(&["logs", "latest", "--step", "say"]).expect(0);
    assert!(logs.stdout.contains("hello two"), "{}", logs.stdout);
    let show = tenon.tenon(&["runs", "show", "latest"]).expect(0);
    assert!(show.stdout.contains("greet"), "{}", show.stdout);
    tenon.tenon(&["runs", "prune", "--keep", "1"]).expect(0);
    let list = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0);
    assert_eq!(list.stdout.matches(r#""status": "succeeded""#).count(), 1, "{}", list.stdout);
    tenon.tenon(&["runs", "remove", "latest"]).expect(0);
    tenon.tenon(&["runs", "remove", "latest"]).expect(2);
}

#[test]
fn a_run_of_this_machine_has_the_keys_of_the_api() {
    let tenon = Tenon::host();
    tenon.file("t.yaml", "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t, labels: {team: web}}\nspec: {taskSpec: {steps: [{name: s, image: x, script: 'echo 1; echo 2'}]}}\n");
    let printed = tenon.tenon(&["run", "-f", "t.yaml", "-o", "json"]).expect(0).events();
    let json = |args: &[&str]| -> serde_json::Value {
        let said = tenon.tenon(&[args, &["-o", "json"]].concat()).expect(0);
        serde_json::from_str(&said.stdout).unwrap()
    };
    let mut run = json(&["runs", "show"]);
    // The API has a separate route for the decisions and the starter of a run.
    assert!(run.as_object_mut().unwrap().remove("activity").is_some());
    let mut listed = json(&["runs", "list", "--selector", "team=web", "--status", "succeeded"]);
    // Only the list of local runs contains the project.
    assert!(listed[0].as_object_mut().unwrap().remove("project").is_some());
    assert_eq!(listed[0], run);
    assert_eq!(json(&["runs", "list", "--selector", "team!=web"]), serde_json::json!([]));

    let api = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/openapi.json");
    let api: serde_json::Value = serde_json::from_slice(&fs::read(api).unwrap()).unwrap();
    let documented = api["components"]["schemas"]["Run"]["properties"].as_object().unwrap();
    let more: Vec<&String> =
        run.as_object().unwrap().keys().filter(|key| !documented.contains_key(*key)).collect();
    assert_eq!(more, ["ended", "started"]);
    assert_eq!((&run["startedAt"], &run["endedAt"]), (&run["started"], &run["ended"]));
    assert_eq!(run["lastSeq"], printed.last().unwrap()["seq"]);
    assert_eq!((&run["tasks"]["succeeded"], &run["exitCode"]), (&1.into(), &0.into()));
    tenon.tenon(&["runs", "list", "--status", "done"]).expect(2);
}

/// A manifest with three tasks: `data` uses a volume, `hidden` writes a secret to its result, and
/// `last` fails until a file exists.
const AGAIN: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: again}
spec:
  workspaces:
  - {name: volume, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
  pipelineSpec:
    workspaces: [{name: volume}, {name: here}]
    tasks:
    - {name: kept, taskSpec: {results: [{name: r}], steps: [{name: s, image: x, script: 'printf kept > $(results.r.path)'}]}}
    - name: hidden
      taskSpec:
        results: [{name: r}]
        steps: [{name: s, image: x, env: [{name: V, valueFrom: {secretKeyRef: {name: token, key: v}}}], script: 'printf "$V" > $(results.r.path)'}]
    - name: data
      workspaces: [{name: volume}]
      taskSpec: {workspaces: [{name: volume}], steps: [{name: s, image: x, script: 'echo data > $(workspaces.volume.path)/f'}]}
    - name: last
      runAfter: [data]
      workspaces: [{name: volume}, {name: here}]
      params: [{name: a, value: $(tasks.kept.results.r)}, {name: b, value: $(tasks.hidden.results.r)}]
      taskSpec:
        params: [{name: a}, {name: b}]
        workspaces: [{name: volume}, {name: here}]
        steps: [{name: s, image: x, script: 'printf "$(params.b)" | wc -c; echo $(params.a) $(cat $(workspaces.volume.path)/f); cat $(workspaces.here.path)/there'}]
"#;

const ROWS: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: rows-}
spec:
  pipelineSpec:
    workspaces: [{name: here}]
    results: [{name: all, value: "$(tasks.test.results.r[*])"}]
    tasks:
    - name: test
      matrix: {params: [{name: row, value: [a, b, c]}]}
      workspaces: [{name: here}]
      taskSpec:
        params: [{name: row}]
        results: [{name: r}]
        workspaces: [{name: here}]
        steps: [{name: s, image: x, script: 'cp $(workspaces.here.path)/$(params.row) $(results.r.path)'}]
"#;

#[test]
fn each_rerun_of_this_machine_repeats_only_the_rows_that_still_fail() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", ROWS);
    tenon.file("here/b", "first");
    tenon.tenon(&["run", "-f", "p.yaml", "-w", "here=here", "-q"]).expect(5);
    let again = ["runs", "rerun", "latest", "--from-failed", "-o", "json"];
    tenon.file("here/b", "changed");
    tenon.file("here/c", "second");
    tenon.tenon(&again).expect(5);
    tenon.file("here/c", "changed");
    tenon.file("here/a", "third");
    let events = tenon.tenon(&again).expect(0).events();
    let results = &events.last().unwrap()["results"];
    assert_eq!(results["all"], serde_json::json!(["third", "first", "second"]));
}

#[test]
fn a_run_of_this_machine_runs_again_from_what_failed() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", AGAIN);
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: token}\nstringData: {v: a-very-secret-one}\n";
    let secrets = tenon.file("secret.yaml", secret);
    fs::create_dir(tenon.dir().join("here")).unwrap();
    let run = ["run", "-f", "p.yaml", "-f", "secret.yaml", "-w", "here=here", "-q"];
    tenon.tenon(&run).expect(5);
    let explained = tenon.tenon(&["runs", "explain"]).expect(0).stdout;
    assert!(explained.contains("step s exited with code 1"), "{explained}");
    let first = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0).stdout;
    let first: serde_json::Value = serde_json::from_str(&first).unwrap();

    let detached = tenon.tenon(&["runs", "rerun", "latest", "--detach"]).expect(2);
    assert!(detached.stderr.contains("needs a cluster"), "{}", detached.stderr);

    fs::rename(&secrets, tenon.dir().join("moved.yaml")).unwrap();
    let refused = tenon.tenon(&["runs", "rerun", "latest"]).expect(2);
    assert!(refused.stderr.contains("it is no longer in"), "{}", refused.stderr);
    tenon.file("here/there", "there\n");
    let again = ["runs", "rerun", "latest", "--from-failed", "-f", "moved.yaml", "-o", "json"];
    let said = tenon.tenon(&again).expect(0);
    assert_eq!(said.log(), ["17", "kept data", "there"]);
    assert!(said.stderr.contains("data, hidden succeeded but must run again"), "{}", said.stderr);
    let kept = said.events().into_iter().find(|event| event["reason"] == "rerun/kept").unwrap();
    assert_eq!(kept["task"], "kept");
    let second = tenon.tenon(&["runs", "show", "-o", "json"]).expect(0).stdout;
    let second: serde_json::Value = serde_json::from_str(&second).unwrap();
    assert_eq!(second["rerunOf"], first[0]["id"]);
    let counts = ["succeeded", "reused", "skipped"].map(|key| second["tasks"][key].clone());
    assert_eq!(counts, [4, 1, 0]);

    let refused = tenon.tenon(&["runs", "rerun", "latest", "--from-failed", "-f", "moved.yaml"]);
    assert!(refused.expect(2).stderr.contains("rerun/succeeded"));
    let whole = ["runs", "rerun", "latest", "-f", "moved.yaml", "-o", "json"];
    let whole = tenon.tenon(&whole).expect(0).events();
    assert!(whole.iter().all(|event| event["kind"] != "task-skip"), "a whole run keeps nothing");
    for entry in fs::read_dir(tenon.state_dir().join("runs")).unwrap() {
        let request = fs::read_to_string(entry.unwrap().path().join("request.json")).unwrap();
        assert!(!request.contains("a-very-secret-one"));
    }
}

/// A manifest in which `data` writes to a claim that outlives runs, and `last` needs a Secret.
const CLAIMED: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: claimed}
spec:
  workspaces: [{name: cache, persistentVolumeClaim: {claimName: cache}}]
  pipelineSpec:
    workspaces: [{name: cache}]
    tasks:
    - name: data
      workspaces: [{name: cache}]
      taskSpec: {workspaces: [{name: cache}], steps: [{name: s, image: x, script: 'echo data >> $(workspaces.cache.path)/f'}]}
    - name: last
      runAfter: [data]
      workspaces: [{name: cache}]
      taskSpec:
        workspaces: [{name: cache}]
        steps: [{name: s, image: x, env: [{name: V, valueFrom: {secretKeyRef: {name: token, key: v}}}], script: 'cat $(workspaces.cache.path)/f; printf "$V" | wc -c'}]
"#;

#[test]
fn what_a_run_lacked_can_be_given_and_what_it_left_in_a_claim_is_kept() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", CLAIMED);
    tenon.tenon(&["claims", "create", "cache"]).expect(0);
    let failed = tenon.tenon(&["run", "-f", "p.yaml"]);
    assert!(failed.code != 0 && failed.stdout.contains("\"token\" not found"), "{failed:?}");
    let files = tenon.tenon(&["runs", "files", "latest", "cache"]).expect(0).stdout;
    assert!(files.ends_with(" f\n"), "{files}");
    tenon.tenon(&["runs", "files", "latest", "--to", "out"]).expect(0);
    assert_eq!(fs::read_to_string(tenon.dir().join("out/f")).unwrap(), "data\n");

    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: token}\nstringData: {v: a-very-secret-one}\n";
    tenon.file("secret.yaml", secret);
    let again = ["runs", "rerun", "latest", "--from-failed", "-f", "secret.yaml", "-o", "json"];
    let said = tenon.tenon(&again).expect(0);
    assert_eq!(said.log(), ["data", "17"]);
    assert!(!said.stderr.contains("will run again"), "{}", said.stderr);
    // Later reruns remember the source of the Secret.
    let whole = tenon.tenon(&["runs", "rerun", "latest", "-o", "json"]).expect(0);
    assert_eq!(whole.log(), ["data", "data", "17"]);
}

#[test]
fn rows_of_a_matrix_are_told_apart_by_their_params() {
    let tenon = Tenon::host();
    tenon.file("m.yaml", "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: m}\nspec:\n  pipelineSpec:\n    tasks: [{name: build, matrix: {params: [{name: os, value: [linux, mac]}]}, taskSpec: {params: [{name: os}], steps: [{name: s, image: x, script: 'test $(params.os) = linux'}]}}]\n");
    tenon.tenon(&["run", "-f", "m.yaml"]).expect(5);
    let explained = tenon.tenon(&["runs", "explain"]).expect(0).stdout;
    for (row, status) in [("build(os=linux)", "succeeded"), ("build(os=mac)", "failed")] {
        let is_row = |line: &str| line.split_whitespace().take(2).eq([row, status]);
        assert!(explained.lines().any(is_row), "{explained}");
    }
    let tasks = tenon.tenon(&["runs", "explain", "-o", "json"]).expect(0).stdout;
    let tasks: serde_json::Value = serde_json::from_str(&tasks).unwrap();
    assert_eq!(tasks["tasks"][1]["matrix"]["params"]["os"], "mac");
    assert_eq!(
        (&tasks["tasks"][1]["state"], &tasks["tasks"][1]["status"]),
        (&"ended".into(), &"failed".into())
    );
}

#[test]
fn a_run_is_explained_waited_for_and_cancelled_from_another_terminal() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    tasks: [{name: slow, taskSpec: {steps: [{name: s, image: x, script: 'echo started; sleep 600'}]}}, {name: next, runAfter: [slow], taskSpec: {steps: [{name: s, image: x, script: 'true'}]}}]\n    finally: [{name: f, taskSpec: {steps: [{name: s, image: x, script: 'echo cleaned'}]}}]\n");
    let out = tenon.dir().join("out");
    let mut command = tenon.command(&["run", "-o", "json", "-f", "p.yaml"]);
    let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the slow step", || fs::read_to_string(&out).unwrap().contains(r#""started""#));

    let explained = tenon.tenon(&["runs", "explain", "-o", "json"]).expect(0).stdout;
    let explained: serde_json::Value = serde_json::from_str(&explained).unwrap();
    let whys: Vec<&str> = explained["tasks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["why"].as_str().unwrap())
        .collect();
    assert_eq!(whys, ["runs step s", "waits for slow", "waits until all other tasks are done"]);
    let late = tenon.tenon(&["runs", "wait", "--timeout", "1ms"]).expect(124);
    assert!(late.stderr.contains("still in progress after 1ms"), "{}", late.stderr);

    tenon.tenon(&["runs", "cancel", "p", "--message", "enough"]).expect(0);
    let waited = tenon.tenon(&["runs", "wait", "p", "latest"]).expect(130).stdout;
    assert_eq!(waited.matches("cancelled").count(), 2 * 2, "{waited}");
    let said = finish(child).expect(130);
    assert!(said.stderr.contains("enough"), "{}", said.stderr);
    assert!(fs::read_to_string(&out).unwrap().contains(r#""line":"cleaned""#));
    tenon.tenon(&["runs", "cancel", "p"]).expect(2);
}

#[test]
fn graphs_in_three_languages() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  tasks:\n  - {name: a, taskRef: {name: x}}\n  - {name: b, runAfter: [a], taskRef: {name: x}}\n");
    let ascii = tenon.tenon(&["graph", "-f", "p.yaml"]).expect(0).stdout;
    assert!(ascii.contains('a') && ascii.contains('b'));
    let dot = tenon.tenon(&["graph", "-f", "p.yaml", "-o", "dot"]).expect(0).stdout;
    assert!(dot.contains("digraph") && dot.contains("->"), "{dot}");
    let mermaid = tenon.tenon(&["graph", "-f", "p.yaml", "-o", "mermaid"]).expect(0).stdout;
    assert!(mermaid.contains("-->"), "{mermaid}");
}

#[test]
fn logs_of_a_task_that_is_not_there_are_refused() {
    let tenon = Tenon::host();
    tenon.file("task.yaml", TASK);
    tenon.tenon(&["run", "-f", "task.yaml"]).expect(0);
    tenon.tenon(&["logs", "--task", "greet", "--step", "say"]).expect(0);
    for (args, says) in
        [(["--task", "nosuch"], "its tasks: greet"), (["--step", "x"], "its steps: say")]
    {
        let said = tenon.tenon(&[&["logs"][..], &args].concat()).expect(2);
        assert!(said.stderr.contains(says), "{}", said.stderr);
    }
}

#[test]
fn the_end_of_a_log() {
    let tenon = Tenon::host();
    tenon.file("t.yaml", "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec: {taskSpec: {steps: [{name: a, image: x, script: 'seq 5000'}, {name: b, image: x, script: 'echo end'}]}}\n");
    tenon.tenon(&["run", "-q", "-f", "t.yaml"]).expect(0);
    let logs = |args: &[&str]| tenon.tenon(&[&["logs"], args].concat()).expect(0).stdout;
    assert_eq!(logs(&["--tail", "3"]), "[t : a] 4999\n[t : a] 5000\n[t : b] end\n");
    assert_eq!(logs(&["-n", "1", "--step", "a", "--follow"]), "[t : a] 5000\n");
    assert_eq!(logs(&["--tail", "0"]), "");
    assert_eq!(logs(&["--tail", "9000", "--since", "1h"]).lines().count(), 5001);
    assert_eq!(logs(&["--since", "0s"]), "");
    let end = logs(&["--tail", "1", "-o", "json"]);
    assert!(end.starts_with("{\"kind\":\"run-end\"") && end.lines().count() == 1, "{end}");
    let stamped = logs(&["--tail", "1", "--timestamps"]);
    let (time, line) = stamped.split_once(' ').unwrap();
    assert!(time.ends_with('Z') && line == "[t : b] end\n", "{stamped}");
    tenon.tenon(&["logs", "--since", "yesterday"]).expect(2);
}

#[test]
fn a_closed_pipe_ends_quietly() {
    let tenon = Tenon::host();
    tenon.file("t.yaml", "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec: {taskSpec: {steps: [{name: s, image: x, script: 'seq 200000'}]}}\n");
    let mut child = tenon.command(&["run", "-o", "json", "-f", "t.yaml"]).spawn().unwrap();
    drop(child.stdout.take());
    let said = finish(child);
    assert!(!said.stderr.contains("panicked"), "{}", said.stderr);
}

#[test]
fn a_run_whose_output_nobody_reads_any_more_still_cleans_up() {
    let tenon = Tenon::host();
    tenon.file("p.yaml", "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: p}\nspec:\n  pipelineSpec:\n    tasks: [{name: slow, taskSpec: {steps: [{name: s, image: x, script: 'while :; do echo on; sleep 1; done'}]}}]\n    finally: [{name: f, taskSpec: {steps: [{name: s, image: x, script: 'echo cleaned'}]}}]\n");
    let mut child = tenon.command(&["run", "-f", "p.yaml"]).spawn().unwrap();
    drop(child.stdout.take());
    let said = finish(child);
    assert_eq!(said.code, 130, "{}", said.stderr);
    assert_eq!(said.stderr.matches("the output was closed").count(), 1, "{}", said.stderr);
    let printed = tenon.tenon(&["logs", "latest"]).expect(0).stdout;
    assert!(printed.contains("cleaned"), "{printed}");
}
