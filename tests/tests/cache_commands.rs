//! Tests of `tenon cache` for cached directories, locally and on a cluster.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, http_get, wait_until};

/// A task that adds a file of 100 kB to its cached directory, and prints the number of files.
const COUNT: &str = r"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: count-, annotations: {tenon.dev/cache-paths: /cache}}
spec:
  taskSpec:
    steps:
    - name: s
      image: busybox
      script: head -c 100000 /dev/urandom > $(mktemp -p /cache) && ls /cache | wc -l
";

/// Returns the sizes of the listed directories in whole kilobytes, which omits the agent's metadata.
fn kilobytes(listed: &Value) -> Vec<u64> {
    let directories = listed.as_array().unwrap().iter();
    directories.map(|directory| directory["bytes"].as_u64().unwrap() / 1000).collect()
}

fn stored_bytes(tenon: &Tenon) -> u64 {
    let files = std::fs::read_dir(tenon.state_dir().join("caches/chunks")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

#[test]
fn each_project_has_its_own_directories_until_they_are_evicted_or_cleared() {
    let tenon = Tenon::docker();
    for project in ["one", "two"] {
        tenon.file(&format!("{project}/.tekton/count.yaml"), COUNT);
    }
    let in_project = |project: &str, args: &[&str]| {
        let mut command = tenon.command(args);
        finish(command.current_dir(tenon.dir().join(project)).spawn().unwrap()).expect(0)
    };
    let count = |project: &str, more: &[&str]| {
        let args = [&["run", "-f", ".tekton/count.yaml", "-o", "json"], more].concat();
        in_project(project, &args).log().concat()
    };
    let sizes = || {
        let listed = in_project("one", &["cache", "list", "--directories", "-o", "json"]).stdout;
        kilobytes(&serde_json::from_str(&listed).unwrap())
    };
    assert_eq!([count("one", &[]), count("one", &[]), count("two", &[])], ["1", "2", "1"]);
    assert_eq!(count("one", &["--no-cache"]), "1");
    assert_eq!(sizes(), [100, 200]);

    in_project("one", &["cache", "limits", "--total", "250000"]);
    assert_eq!(count("two", &[]), "2");
    assert_eq!(sizes(), [200], "the project that was used less recently is evicted");
    for filter in ["--repo=", "--branch=", "--pipeline=", "--path=", "--namespace="] {
        tenon.tenon(&["cache", "clear", "--directories", filter]).expect(2);
    }
    let elsewhere = ["cache", "clear", "--path", "/cache", "--namespace", "other"];
    assert_eq!(in_project("two", &elsewhere).stdout, "removed 0\n");
    let clear = ["cache", "clear", "--this-project"];
    assert_eq!(in_project("one", &clear).stdout, "removed 0\n");
    assert!((200_000..250_000).contains(&stored_bytes(&tenon)), "{}", stored_bytes(&tenon));
    assert_eq!(in_project("two", &clear).stdout, "removed 1\n");
    assert!(stored_bytes(&tenon) < 1000, "{}", stored_bytes(&tenon));
    in_project("two", &["cache", "limits", "--per-directory", "1000"]);
    let first = in_project("two", &["run", "-f", ".tekton/count.yaml"]).stderr;
    assert!(first.contains("the cache /cache of task count was not saved: its files"), "{first}");
    let next = in_project("two", &["run", "-f", ".tekton/count.yaml", "-o", "json"]).stdout;
    assert!(next.contains("the previous save failed"), "{next}");
}

#[test]
fn the_directories_of_a_cluster_are_listed_measured_and_cleared() {
    let fleet = Fleet::start_on(Tenon::docker(), 1, &[]);
    let count = |more: &[&str]| fleet.run(COUNT, &[&["-o", "json"], more].concat()).expect(0).log();
    let wait_for_size = |size: u64| {
        wait_until("the save", || {
            kilobytes(&fleet.json(&["cache", "list", "--directories"])) == [size]
        });
    };
    assert_eq!(count(&[]), ["1"]);
    wait_for_size(100);
    assert_eq!(count(&[]), ["2"]);
    wait_for_size(200);
    assert_eq!(count(&["--refresh-cache"]), ["1"]);
    wait_for_size(100);
    let table = fleet.ask(&["cache", "list", "--directories"]).expect(0).stdout;
    assert!(table.starts_with("Namespace default\n") && table.contains("/cache\n"), "{table}");
    let metrics = http_get(fleet.coordinators[0].url.trim_start_matches("http://"), "/metrics");
    assert!(metrics.unwrap().contains("\ntenon_cached_directories 1\n"));
    assert!(!fleet.tenon.state_dir().join("caches").exists(), "the client stores nothing");

    assert_eq!(fleet.json(&["cache", "prune"]), json!({"removed": 0}));
    assert_eq!(fleet.json(&["cache", "clear", "--tasks"]), json!({"removed": 0}));
    assert_eq!(fleet.json(&["cache", "clear"]), json!({"removed": 1}));
    assert_eq!(count(&[]), ["1"]);
}

/// Returns the `task-end` event of the only task of a run.
fn task_end(events: &CommandOutput) -> Value {
    events.events().into_iter().find(|event| event["kind"] == "task-end").unwrap()
}

#[test]
fn a_local_rerun_can_ignore_or_replace_the_caches() {
    let tenon = Tenon::containers();
    let first = task_end(&tenon.run(COUNT, &["-o", "json"]).expect(0));
    let rerun = |flags: &[&str]| {
        let args = [&["runs", "rerun", first["runId"].as_str().unwrap(), "-o", "json"], flags];
        tenon.tenon(&args.concat()).expect(0).log().concat()
    };
    assert_eq!([rerun(&[]), rerun(&["--no-cache"]), rerun(&[])], ["2", "1", "3"]);
    assert_eq!([rerun(&["--refresh-cache"]), rerun(&[])], ["1", "2"]);
}

#[test]
fn cached_tasks_and_their_limits_survive_a_restart() {
    let mut fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    fleet.ask(&["cache", "limits", "--tasks-per-namespace", "1"]).expect(0);
    let status = |fleet: &Fleet, namespace: &str, script: &str| {
        let cached = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "TaskRun",
            "metadata": {"generateName": "t-", "annotations": {"tenon.dev/cache": "true"}},
            "spec": {"taskSpec": {"steps": [{"name": "s", "image": "busybox", "script": script}]}},
        });
        let output = fleet.run(&cached.to_string(), &["-o", "json", "-n", namespace]).expect(0);
        task_end(&output)["cache"]["status"].clone()
    };
    assert_eq!([status(&fleet, "a", "date"), status(&fleet, "b", "date")], ["stored"; 2]);
    fleet.coordinators[0].end(rustix::process::Signal::TERM);
    fleet.restart(0);
    assert_eq!([status(&fleet, "a", "id"), status(&fleet, "a", "date")], ["stored"; 2]);
    assert_eq!(status(&fleet, "b", "date"), "hit");
}

#[test]
fn a_rerun_on_a_cluster_can_ignore_cached_results() {
    let fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    let cached = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "TaskRun",
        "metadata": {"generateName": "date-", "annotations": {"tenon.dev/cache": "true"}},
        "spec": {"taskSpec": {"steps": [{"name": "s", "image": "busybox", "script": "date"}]}},
    });
    let first = task_end(&fleet.run(&cached.to_string(), &["-o", "json"]).expect(0));
    let rerun = |flags: &[&str]| {
        let args = [&["runs", "rerun", first["runId"].as_str().unwrap()], flags].concat();
        let id = fleet.ask(&args).expect(0).stdout;
        fleet.ask(&["runs", "wait", id.trim()]).expect(0);
        task_end(&fleet.ask(&["events", id.trim()]).expect(0))["cache"].clone()
    };
    assert_eq!(rerun(&[])["status"], "hit");
    assert_eq!(rerun(&["--no-cache"]), Value::Null);
    assert_eq!(rerun(&["--refresh-cache"])["miss"], "the run refreshes the cache");
}

#[test]
fn explain_and_show_list_the_cached_directories_and_the_saved_time() {
    let tenon = Tenon::containers();
    for expected in ["cache /cache: started empty", "cache /cache: 100"] {
        tenon.run(COUNT, &[]).expect(0);
        for command in ["explain", "show"] {
            let text = tenon.tenon(&["runs", command, "latest"]).expect(0).stdout;
            assert!(text.contains(expected), "{expected} in {text}");
        }
    }
    let json = tenon.tenon(&["runs", "explain", "latest", "-o", "json"]).expect(0).stdout;
    let task = &serde_json::from_str::<Value>(&json).unwrap()["tasks"][0];
    assert_eq!(task["directoryCaches"][0]["status"], "hit");
    assert!(task["directoryCaches"][0]["coldTaskMs"].is_u64(), "{task}");
    assert!(task["directoryCachesSavedMs"].is_u64(), "{task}");
}

#[test]
fn explain_and_show_tell_why_a_result_is_not_cached() {
    let tenon = Tenon::containers();
    let task_run = r"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: build-, annotations: {tenon.dev/inputs: $(params.sources)}}
spec:
  params: [{name: sources, value: ../x}]
  taskSpec:
    params: [{name: sources}]
    steps: [{name: s, image: busybox, script: 'true'}]
";
    tenon.run(task_run, &[]).expect(0);
    let expected = "not cached: invalid annotation tenon.dev/inputs: \"../x\" contains `..`: write \
                    the path from the root of its workspace";
    for command in ["explain", "show"] {
        let text = tenon.tenon(&["runs", command, "latest"]).expect(0).stdout;
        let unwrapped = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(unwrapped.matches(expected).count(), 1, "{command}: {text}");
    }
}
