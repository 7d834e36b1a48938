//! Tasks that declare their inputs with `tenon.dev/inputs`, locally and on a cluster.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};
use tenon_tests::containers::{Mode, USER};
use tenon_tests::fleet::Fleet;
use tenon_tests::terminal::Terminal;
use tenon_tests::{CommandOutput, Tenon, children_of, finish, signal, wait_until};

/// Builds `src/a`, and writes a random ID, so that each real run has other outputs.
const BUILD: &str = "mkdir -p dist; cat src/a > dist/app; (echo 1..1; echo ok 1) > dist/tests.tap
cat /proc/sys/kernel/random/uuid | tee dist/id";

/// Returns a task of a pipeline that runs a script in the workspace `source`.
fn task(name: &str, inputs: Option<&str>, script: &str) -> Value {
    let mut task = json!({
        "name": name,
        "workspaces": [{"name": "source"}],
        "taskSpec": {
            "workspaces": [{"name": "source"}],
            "steps": [{"name": "s", "image": "busybox", "workingDir": "/workspace/source", "script": script}],
        },
    });
    if let Some(inputs) = inputs {
        task["taskSpec"]["metadata"] = json!({"annotations": {"tenon.dev/inputs": inputs}});
    }
    task
}

fn build_task() -> Value {
    let mut task = task("build", Some("src"), BUILD);
    let annotations = &mut task["taskSpec"]["metadata"]["annotations"];
    annotations["tenon.dev/test-reports"] = "dist/tests.tap".into();
    annotations["tenon.dev/artifacts"] = "dist".into();
    task
}

/// Returns a pipeline that runs its tasks one after the other.
fn pipeline(tasks: &[Value]) -> String {
    let mut tasks = tasks.to_vec();
    for index in 1..tasks.len() {
        tasks[index]["runAfter"] = json!([tasks[index - 1]["name"]]);
    }
    let spec = json!({"workspaces": [{"name": "source"}], "tasks": tasks});
    let metadata = json!({"name": "ci"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Returns a run of [`pipeline`] whose workspace is a subdirectory of a new claim.
fn run_with_claim(tasks: &[Value]) -> String {
    let pipeline: Value = serde_json::from_str(&pipeline(tasks)).unwrap();
    let claim = json!({"spec": {"resources": {"requests": {"storage": "1Mi"}}}});
    let workspace = json!({"name": "source", "subPath": "repo", "volumeClaimTemplate": claim});
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": "ci-"},
        "spec": {"pipelineSpec": pipeline["spec"], "workspaces": [workspace]},
    })
    .to_string()
}

/// Returns the event `task-end` of a task.
fn end_of(output: &CommandOutput, task: &str) -> Value {
    let is_end = |event: &Value| event["kind"] == "task-end" && event["task"] == task;
    output.events().into_iter().find(is_end).unwrap()
}

#[track_caller]
fn assert_cache_status(output: &CommandOutput, task: &str, status: &str) {
    let end = end_of(output, task);
    assert_eq!(end["cache"]["status"], status, "{end}\n{}", output.stderr);
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn a_local_task_is_skipped_until_one_of_its_inputs_changes() {
    let tenon = Tenon::docker();
    let dir = tenon.dir().join("app");
    tenon.file("app/src/a", "one");
    let yaml = pipeline(&[build_task()]);
    let run = || tenon.run(&yaml, &["-w", "source=app", "-o", "json"]).expect(0);
    let first = run();
    assert_cache_status(&first, "build", "stored");
    let id = read(&dir.join("dist/id"));

    tenon.file("app/README", "new");
    tenon.file("app/src/a", "one");
    fs::remove_dir_all(dir.join("dist")).unwrap();
    let second = run();
    assert_cache_status(&second, "build", "hit");
    assert!(second.log().is_empty(), "no step has run");
    assert_eq!(read(&dir.join("dist/id")), id);
    assert_eq!(end_of(&second, "build")["tests"]["passed"], 1);
    tenon.tenon(&["artifacts", "download", "latest", "--to", "out"]).expect(0);
    assert_eq!(read(&tenon.dir().join("out/build/id")), id);

    tenon.file("app/src/a", "two");
    assert_cache_status(&run(), "build", "stored");
    assert_eq!(read(&dir.join("dist/app")), "two");
    let explanation = tenon.tenon(&["runs", "explain", "latest"]).expect(0).stdout;
    assert!(explanation.contains("src/a has changed"), "{explanation}");

    // Without its chunks, the first result is a miss.
    tenon.file("app/src/a", "one");
    fs::remove_dir_all(tenon.state_dir().join("caches/chunks")).unwrap();
    assert_cache_status(&run(), "build", "stored");
    assert_ne!(read(&dir.join("dist/id")), id);
}

#[test]
fn projects_share_results_but_a_miss_only_cites_its_own_project() {
    let tenon = Tenon::containers();
    let run = |project: &str, source: &str, script: &str| {
        let yaml = pipeline(&[task("build", Some("src"), script)]);
        tenon.file(&format!("{project}/.tekton/ci.yaml"), &yaml);
        tenon.file(&format!("{project}/src/{source}"), "");
        let mut command = tenon.command(&["run", "-w", "source=.", "-o", "json"]);
        let output = finish(command.current_dir(tenon.dir().join(project)).spawn().unwrap());
        end_of(&output.expect(0), "build")["cache"].clone()
    };
    run("one", "a", "true");
    assert_eq!(run("copy", "a", "true")["status"], "hit");
    assert_eq!(run("other-files", "x", "true")["miss"], "there is no earlier result");
    assert_eq!(run("other-script", "a", "ls")["miss"], "there is no earlier result");
    assert_eq!(run("one", "b", "true")["miss"], "src/b was added");
}

#[test]
fn a_forgotten_input_fails_the_task_and_its_changes_are_still_applied() {
    let tenon = Tenon::containers();
    tenon.file("app/src/a", "one");
    tenon.file("app/config", "needed");
    let yaml =
        pipeline(&[task("build", Some("src, optional:scr"), "echo started > log; cat config")]);
    let output = tenon.run(&yaml, &["-w", "source=app"]).expect(5);
    let text = output.stdout + &output.stderr;
    for expected in ["No such file", "only saw its inputs (1 file)"] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
    assert_eq!(read(&tenon.dir().join("app/log")), "started\n");
}

#[test]
fn appending_to_a_forgotten_input_fails_the_task_and_keeps_the_file() {
    let tenon = Tenon::containers();
    tenon.file("app/src/a", "one");
    let changelog = tenon.dir().join("app/CHANGELOG");
    let append = |inputs| task("release", Some(inputs), "echo new >> CHANGELOG");
    let run = |inputs| tenon.run(&pipeline(&[append(inputs)]), &["-w", "source=app", "-o", "json"]);
    let assert_refused = |output: CommandOutput| {
        let end = end_of(&output, "release");
        assert_eq!(end["reason"], "ChangesNotApplied", "{end}");
        assert!(end["message"].as_str().unwrap().contains("it would replace CHANGELOG"), "{end}");
    };
    tenon.file("app/CHANGELOG", "old\n");
    assert_refused(run("src"));
    assert_eq!(read(&changelog), "old\n");

    // A result that was cached without the file is not used, and the task now sees the file.
    fs::remove_file(&changelog).unwrap();
    assert_cache_status(&run("src").expect(0), "release", "stored");
    tenon.file("app/CHANGELOG", "old\n");
    assert_cache_status(&run("src").expect(0), "release", "stored");
    assert_eq!(read(&changelog), "old\nnew\n");

    let checkout = task("checkout", None, "mkdir src; echo old > CHANGELOG");
    assert_refused(tenon.run(&run_with_claim(&[checkout, append("src")]), &["-o", "json"]));
}

#[test]
fn a_cached_directory_is_neither_an_input_nor_an_output() {
    let tenon = Tenon::containers();
    let mut build = task("build", Some("."), "cat src/a >> target/count; cat target/count");
    build["taskSpec"]["metadata"]["annotations"]["tenon.dev/cache-paths"] = "target".into();
    let run = |source: &str| {
        tenon.file("app/src/a", source);
        let yaml = pipeline(std::slice::from_ref(&build));
        tenon.run(&yaml, &["-w", "source=app", "-o", "json"]).expect(0)
    };
    assert_eq!(run("1").log(), ["1"]);
    assert_eq!(run("2").log(), ["12"]);
    assert_cache_status(&run("1"), "build", "hit");
    assert!(!tenon.dir().join("app/target").exists());

    tenon.file("app/target/count", "of the user, ");
    assert_eq!(run("1").log(), ["of the user, 1"]);
}

#[test]
fn a_task_sees_all_files_after_an_unmatched_pattern_and_in_a_retry() {
    let checkout = task("checkout", None, "mkdir src tests; touch src/a tests/b");
    let typo = task("typo", Some("src, test"), "ls tests");
    let script = "echo $TENON_ATTEMPT >> report; [ $TENON_ATTEMPT = 2 ] && cat report";
    let mut flaky = task("flaky", Some("src"), script);
    flaky["retries"] = 1.into();
    let yaml = run_with_claim(&[checkout, typo, flaky]);
    let output = Tenon::containers().run(&yaml, &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["b", "1", "2"]);
    assert_cache_status(&output, "typo", "not-cached");
}

#[test]
fn the_host_backend_runs_the_task_with_all_files() {
    let tenon = Tenon::host();
    tenon.file("app/config", "visible");
    let yaml = pipeline(&[task("build", Some("src"), "cat config")]);
    let output = tenon.run(&yaml, &["-w", "source=app", "-o", "json"]).expect(0);
    assert_eq!(output.log(), ["visible"]);
    assert_cache_status(&output, "build", "not-cached");
}

/// Runs steps of several users on a directory and on a claim, once for each expected cache status.
fn check_users(tenon: &Tenon, owner: u32, statuses: &[&str]) {
    let as_user = |mut task: Value| {
        task["taskSpec"]["steps"][0]["securityContext"] = json!({"runAsUser": 1000});
        task
    };
    let build = "mkdir -m 700 made/private; (umask 077; cat src/a > made/private/app)
        mkdir dist; echo more >> made/list";
    let tasks = [
        task("checkout", None, "mkdir -p src; echo one > src/a"),
        as_user(task("generate", None, "mkdir made; echo first > made/list")),
        as_user(task("build", Some("src, made"), build)),
        as_user(task("use", None, "touch dist/more; cat made/list made/private/app")),
    ];
    let dir = tenon.dir().join("app");
    for status in statuses {
        tenon.file("app/src/a", "one\n");
        let args = ["-w", "source=app", "-o", "json"];
        for output in
            [tenon.run(&pipeline(&tasks), &args), tenon.run(&run_with_claim(&tasks), &args[2..])]
        {
            let output = output.expect(0);
            assert_cache_status(&output, "build", status);
            assert_eq!(output.log(), ["first", "more", "one"]);
        }
        for (path, mode) in [("dist", 0o755), ("made/list", 0o644), ("made/private/app", 0o600)] {
            let metadata = fs::metadata(dir.join(path)).unwrap();
            assert_eq!((metadata.uid(), metadata.mode() & 0o777), (owner, mode), "{path}");
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}

#[test]
fn steps_of_any_user_work_with_an_agent_that_is_root() {
    check_users(&Tenon::containers(), 0, &["stored", "hit"]);
}

#[test]
fn steps_of_any_user_work_with_subordinate_ids() {
    check_users(&Tenon::containers_as(Mode::SubordinateIds), USER, &["stored", "hit"]);
}

#[test]
fn steps_can_use_a_result_from_an_agent_with_other_subordinate_ids() {
    let tenon = Tenon::containers_as(Mode::SubordinateIds);
    check_users(&tenon, USER, &["stored"]);
    for file in ["accounts/subuid", "accounts/subgid"] {
        fs::write(tenon.dir().join(file), "tester:4000000:65536\n").unwrap();
    }
    check_users(&tenon, USER, &["hit"]);
}

#[test]
fn steps_of_any_user_work_in_docker_for_an_ordinary_user() {
    check_users(&Tenon::docker().of_user(USER), USER, &["stored"]);
}

#[test]
fn a_cluster_skips_a_task_after_an_unrelated_change_and_survives_a_restart() {
    let mut fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    let checkout = "mkdir src; echo one > src/a; cat /proc/sys/kernel/random/uuid > README";
    let tasks = |build| [task("checkout", None, checkout), build, task("use", None, "cat dist/id")];
    let yaml = run_with_claim(&tasks(build_task()));
    let first = fleet.run(&yaml, &["-o", "json"]).expect(0);
    assert_cache_status(&first, "build", "stored");
    let second = fleet.run(&yaml, &["-o", "json"]).expect(0);
    assert_cache_status(&second, "build", "hit");
    assert_eq!(second.log(), first.log()[..1]);
    assert_eq!(end_of(&second, "build")["tests"]["passed"], 1);
    fleet.ask(&["artifacts", "download", "latest", "--to", "out"]).expect(0);
    assert_eq!(read(&fleet.tenon.dir().join("out/build/id")).trim(), first.log()[0]);

    let script =
        "mkdir dist; echo kept > dist/id; echo waiting; until [ -e go ]; do sleep 0.1; done";
    let (child, out) =
        fleet.start_run(&run_with_claim(&tasks(task("build", Some("src"), script))), &[]);
    wait_until("the step to wait", || read(&out).contains("\"waiting\""));
    fleet.restart_agent();
    for attempt in fs::read_dir(fleet.tenon.state_dir().join("agents/a1/pods")).unwrap() {
        // Only the attempt of the task `build` has a view.
        let _ = fs::write(attempt.unwrap().path().join("inputs/view-0/files/go"), "");
    }
    let output =
        CommandOutput { code: finish(child).code, stdout: read(&out), stderr: String::new() };
    let output = output.expect(0);
    assert_eq!(output.log(), ["waiting", "kept"]);
    assert_cache_status(&output, "build", "not-cached");
}

#[test]
fn an_interrupted_task_leaves_no_changes_even_without_snapshots() {
    let fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    let script = "if [ $TENON_ATTEMPT = 1 ]; then touch half; echo waiting; sleep 600; fi; ls";
    let mut build = task("build", Some("src"), script);
    build["retries"] = 1.into();
    let run = run_with_claim(&[task("checkout", None, "touch src"), build]);
    let mut run: Value = serde_json::from_str(&run).unwrap();
    run["metadata"]["annotations"] = json!({"tenon.dev/workspace-snapshots": "never"});
    let (child, out) = fleet.start_run(&run.to_string(), &[]);
    wait_until("the step to wait", || read(&out).contains("\"waiting\""));
    let steps = fleet.launchers().into_iter().flat_map(children_of);
    steps.for_each(|process| signal(process, Signal::KILL));
    let output =
        CommandOutput { code: finish(child).code, stdout: read(&out), stderr: String::new() };
    assert_eq!(output.expect(0).log(), ["waiting", "src"]);
}

#[test]
fn steps_can_rename_directories_and_use_hard_links_in_their_view() {
    let tenon = Tenon::containers();
    let path = |name: &str| tenon.dir().join("app").join(name);
    let script =
        "mv src/old src/new; echo two >> src/a; rm -r src/again; mkdir src/again; cat src/b";
    let yaml = pipeline(&[task("build", Some("src"), script)]);
    for status in ["stored", "hit"] {
        tenon.file("app/src/a", "one ");
        tenon.file("app/src/old/c", "moved");
        tenon.file("app/src/again/d", "removed");
        fs::hard_link(path("src/a"), path("src/b")).unwrap();
        let output = tenon.run(&yaml, &["-w", "source=app", "-o", "json"]).expect(0);
        assert_cache_status(&output, "build", status);
        assert_eq!(read(&path("src/b")), "one two\n");
        assert_eq!(fs::metadata(path("src/b")).unwrap().nlink(), 2);
        assert_eq!(read(&path("src/new/c")), "moved");
        assert!(!path("src/old").exists() && !path("src/again/d").exists());
        fs::remove_dir_all(path("src")).unwrap();
    }
    // Changing a directory is not replacing it, so its other files are no obstacle.
    tenon.file("app/src/a", "one");
    tenon.file("app/src/unseen", "kept");
    let yaml = pipeline(&[task("other", Some("src/a"), "touch src/added")]);
    tenon.run(&yaml, &["-w", "source=app"]).expect(0);
}

#[test]
fn restored_outputs_do_not_keep_a_watch_running() {
    let tenon = Tenon::containers();
    let script = "cat src/a > app; head -c 2000000 /dev/urandom > large; echo built $(cat src/a)";
    tenon.file("app/.tekton/ci.yaml", &pipeline(&[task("build", Some("src"), script)]));
    tenon.file("app/src/a", "one");
    let mut command = tenon.command(&["run", "--watch", "-w", "source=."]);
    command.current_dir(tenon.dir().join("app"));
    let mut terminal = Terminal::start(command);
    terminal.until("waiting for changes");
    for content in ["two", "one"] {
        tenon.file("app/src/a", content);
        terminal.until("changed: src/a");
        terminal.until("waiting for changes");
        assert_eq!(read(&tenon.dir().join("app/app")), content);
    }
    assert_eq!(terminal.seen().matches("built one").count(), 1, "{}", terminal.seen());
    terminal.type_in("\x03");
    terminal.finish().expect(130);
}
