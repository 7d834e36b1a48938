//! A task reaches no cached directory other than its own.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tenon_tests::{Tenon, finish, wait_until};

/// Sends the open cached directory to the task that runs [`HOLD`].
const GIVE: &str = "#!/usr/bin/env python3
import os, socket, time
open('/cache/base', 'w')
client = socket.socket(socket.AF_UNIX)
while client.connect_ex('socket'): time.sleep(0.02)
socket.send_fds(client, [b'x'], [os.open('/cache', os.O_RDONLY)])";
/// Creates a file in the received directory as soon as another run has started.
const HOLD: &str = "#!/usr/bin/env python3
import os, socket, time
server = socket.socket(socket.AF_UNIX)
server.bind('socket')
server.listen()
cache = socket.recv_fds(server.accept()[0], 1, 1)[1][0]
while not os.path.exists('started'): time.sleep(0.02)
os.open('planted', os.O_CREAT, dir_fd=cache)
open('written', 'w')";

/// Returns a task that works in the workspace `source`.
fn task(name: &str, annotations: &Value, image: &str, script: &str) -> Value {
    let step = json!({"image": image, "workingDir": "/workspace/source", "script": script});
    let workspaces = json!([{"name": "source"}]);
    let metadata = json!({"annotations": annotations});
    let spec = json!({"metadata": metadata, "workspaces": workspaces, "steps": [step]});
    json!({"name": name, "workspaces": workspaces, "taskSpec": spec})
}

fn pipeline(name: &str, tasks: &[Value]) -> String {
    let spec = json!({"workspaces": [{"name": "source"}], "tasks": tasks});
    let metadata = json!({"name": name});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": metadata, "spec": spec})
        .to_string()
}

fn run(tenon: &Tenon, name: &str, task: Value) -> Vec<String> {
    tenon.run(&pipeline(name, &[task]), &["-o", "json", "-w", "source=project"]).expect(0).log()
}

fn cached() -> Value {
    json!({"tenon.dev/cache-paths": "/cache"})
}

fn pooled(tenon: &Tenon) -> Vec<PathBuf> {
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    list(tenon.state_dir().join("agent/pools")).flat_map(list).collect()
}

#[test]
fn an_artifact_cannot_pose_as_the_cache_of_another_pipeline() {
    let tenon = Tenon::containers().with_empty_disk();
    tenon.file("project/saved/files/a", "planted\n");
    let honest =
        task("t", &cached(), "busybox", "[ -e /cache/a ] || echo own > /cache/a; cat /cache/a");
    // An agent only keeps an unsaved directory that has started from a snapshot.
    for _ in 0..2 {
        assert_eq!(run(&tenon, "ci", honest.clone()), ["own"]);
    }
    let entry = &pooled(&tenon)[0];
    for name in ["state.json", "saved/origin.json", "saved/sources"] {
        fs::copy(entry.join(name), tenon.dir().join("project").join(name)).unwrap();
    }
    let annotations = json!({
        "tenon.dev/cache-paths": "out",
        "tenon.dev/artifacts": "- {name: all, path: [state.json, saved, out/app]}",
    });
    run(&tenon, "other", task("t", &annotations, "busybox", "touch out/app"));
    assert_eq!(run(&tenon, "ci", honest), ["own"]);
}

#[test]
fn a_directory_of_a_project_cannot_pose_as_a_cache() {
    let tenon = Tenon::containers();
    tenon.file("project/started", "");
    tenon.file("project/saved/files/a", "");
    let annotations = json!({"tenon.dev/artifacts": "- {name: all, path: [/workspace/**]}"});
    let yaml = pipeline("ci", &[task("t", &annotations, "busybox", "touch ../b")]);
    tenon.run(&yaml, &["-w", "source=project/saved/files"]).expect(0);
    let names = fs::read_dir(tenon.dir()).unwrap().map(|it| it.unwrap().file_name());
    let names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
    assert!(!names.iter().any(|name| name.starts_with("gathered")), "{names:?}");
}

#[test]
fn a_task_that_holds_a_cached_directory_open_cannot_change_another_cache() {
    let tenon = Tenon::containers().with_empty_disk();
    let tasks = [task("give", &cached(), "python", GIVE), task("hold", &json!({}), "python", HOLD)];
    tenon.file("project/README", "");
    tenon.file("first.yaml", &pipeline("ci", &tasks));
    let args = ["run", "-f", "first.yaml", "-w", "source=project", "--parallel", "2"];
    let first = tenon.command(&args).spawn().unwrap();
    wait_until("the save of the cache", || {
        tenon.tenon(&["cache", "list", "--directories", "-o", "json"]).stdout.contains("\"give\"")
    });
    let script = "touch started; until [ -e written ]; do sleep 0.02; done; ls -1 /cache";
    let seen = run(&tenon, "ci", task("other", &cached(), "python", script));
    finish(first).expect(0);
    assert_eq!(seen, ["base"]);
}

#[test]
fn a_cached_directory_that_a_shell_can_have_mounted_is_not_reused() {
    let tenon = Tenon::containers().with_empty_disk();
    let run = |debug: Value| {
        let steps = json!([{"image": "busybox", "script": "ls /cache; touch /cache/base"}]);
        let mut spec = json!({"taskSpec": {"steps": steps}});
        if !debug.is_null() {
            spec["debug"] = debug;
        }
        let mut run: Value = serde_json::from_str(&super::step_files::task_run(&spec)).unwrap();
        run["metadata"]["annotations"] = cached();
        let args = ["-o", "json", "--feature-flag", "enable-api-fields=alpha"];
        tenon.run(&run.to_string(), &args).expect(0).log()
    };
    run(Value::Null);
    assert_eq!(pooled(&tenon).len(), 1);
    assert_eq!(run(json!({"breakpoints": {"onFailure": "enabled"}})), ["base"]);
    assert_eq!(pooled(&tenon), Vec::<PathBuf>::new());
}

#[test]
fn a_result_that_depends_on_a_cached_directory_stays_in_its_project() {
    let tenon = Tenon::containers();
    let annotations = json!({"tenon.dev/cache-paths": "/cache", "tenon.dev/inputs": "src"});
    let run = |project: &str, script: &str| {
        let yaml = pipeline("ci", &[task("build", &annotations, "busybox", script)]);
        tenon.file(&format!("{project}/.tekton/ci.yaml"), &yaml);
        tenon.file(&format!("{project}/src/a"), "own\n");
        let directory = tenon.dir().join(project);
        let mut command = tenon.command(&["run", "-w", "source=."]);
        finish(command.current_dir(&directory).spawn().unwrap()).expect(0);
        fs::read_to_string(directory.join("app")).unwrap_or_default()
    };
    let build = "[ -e /cache/object ] || cp src/a /cache/object; cp /cache/object app";
    run("cloned", "echo planted > /cache/object");
    assert_eq!(run("cloned", build), "planted\n");
    assert_eq!(run("mine", build), "own\n");
}
