//! The backend `containers`, which runs steps in their images without Docker. The stories run as
//! root, as a user with subordinate IDs, and as a user with one ID.

mod network;
mod pod;
mod rights;
mod user_namespaces;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};
use tenon_tests::containers::{Mode, USER};
use tenon_tests::{KillOnPanic, Tenon, finish, processes_with, signal, wait_until};

/// Returns a TaskRun with this `taskSpec`. Steps and sidecars without an image use BusyBox.
fn task_run(mut spec: Value) -> String {
    for kind in ["steps", "sidecars"] {
        for container in spec.get_mut(kind).and_then(Value::as_array_mut).into_iter().flatten() {
            container.as_object_mut().unwrap().entry("image").or_insert(json!("busybox"));
        }
    }
    let (metadata, spec) = (json!({"name": "t"}), json!({"taskSpec": spec}));
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Returns the launchers and sandboxes that belong to the runs of a test.
fn launchers(tenon: &Tenon) -> Vec<u32> {
    processes_with(&tenon.state_dir().join("agent/bin").display().to_string())
}

#[test]
fn steps_of_any_user_write_to_a_directory_that_belongs_to_the_caller_afterwards() {
    for mode in Mode::ALL {
        let tenon = Tenon::containers_as(mode);
        tenon.file("project/README", "mine\n");
        let yaml = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: t}
spec:
  workspaces: [{name: source}]
  stepTemplate: {workingDir: $(workspaces.source.path)}
  steps:
  - {image: busybox, script: "id -u; mkdir -m 700 closed; touch closed/root /changed"}
  - image: busybox
    securityContext: {runAsUser: 1000}
    script: |
      id -u; test ! -e /changed
      echo more >> README
      mkdir -m 700 other /tmp/other /workspace/other
      touch other/file /tmp/other/file /workspace/other/file
"#;
        let said = tenon.run(yaml, &["-w", "source=project", "-o", "json"]).expect(0);
        assert_eq!(said.log(), ["0", "1000"], "{mode:?}");
        for path in ["README", "closed/root", "other", "other/file"] {
            let owner = fs::metadata(tenon.dir().join("project").join(path)).unwrap().uid();
            assert_eq!(owner, if mode == Mode::Root { 0 } else { USER }, "{mode:?}: {path}");
        }
        let run = said.events()[0]["runId"].as_str().unwrap().to_owned();
        assert_eq!(tenon.directories_of(&run), Vec::<PathBuf>::new(), "{mode:?}");
        assert_eq!(launchers(&tenon), [0; 0], "{mode:?}");
    }
}

#[test]
fn a_killed_run_leaves_no_processes_and_the_next_run_removes_its_files() {
    for mode in Mode::ALL {
        let tenon = Tenon::containers_as(mode);
        let script = "mkdir -m 700 /tmp/own; touch /tmp/own/file; echo running; sleep 600";
        let step = json!({"script": script, "securityContext": {"runAsUser": 1000}});
        tenon.file("t.yaml", &task_run(json!({"steps": [step]})));
        let out = tenon.dir().join("out");
        let mut command = tenon.command(&["run", "-o", "json", "-f", "t.yaml"]);
        let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
        let _guard = KillOnPanic(child.id());
        wait_until("the step", || fs::read_to_string(&out).unwrap().contains("\"running\""));
        assert!(!launchers(&tenon).is_empty());
        signal(child.id(), Signal::KILL);
        finish(child).expect(137);
        wait_until("the end of all launchers", || launchers(&tenon).is_empty());
        tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
        let left = fs::read_dir(tenon.state_dir().join("agent/pods")).unwrap().count();
        assert_eq!(left, 0, "{mode:?}");
    }
}

#[test]
fn a_shell_sees_the_changes_of_a_kept_step() {
    for mode in Mode::ALL {
        let tenon = Tenon::containers_as(mode);
        let yaml =
            task_run(json!({"steps": [{"script": "echo left > /note; rm /bin/vi; exit 1"}]}));
        tenon.run(&yaml, &["--keep"]).expect(5);
        let script = "cat /note; test ! -e /bin/vi";
        let said = tenon.tenon(&["shell", "latest", "--", "sh", "-c", script]).expect(0);
        assert_eq!(said.stdout.trim(), "left", "{mode:?}");
        tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);
    }
}

#[test]
fn a_cached_task_runs_only_once() {
    let tenon = Tenon::containers();
    let yaml = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: p}
spec:
  pipelineSpec:
    tasks:
    - name: t
      taskSpec:
        metadata: {annotations: {tenon.dev/cache: "true"}}
        steps: [{image: busybox, script: echo ran}]
"#;
    let lines = [0, 1].map(|_| tenon.run(yaml, &["-o", "json"]).expect(0).log().len());
    assert_eq!(lines, [1, 0]);
}

#[test]
fn the_doctor_names_the_mode() {
    let names = ["root", "user with subordinate IDs", "user with one ID"];
    for (mode, name) in Mode::ALL.into_iter().zip(names) {
        let said = Tenon::containers_as(mode).tenon(&["doctor", "-o", "json"]).expect(0);
        assert!(said.stdout.contains(&format!("mode: {name};")), "{}", said.stdout);
    }
}

#[test]
fn a_missing_feature_is_mentioned_once() {
    let tenon = Tenon::containers_as(Mode::SingleId);
    let yaml = task_run(json!({"steps": [{"script": "true"}]}));
    let mentions = [0, 1].map(|_| tenon.run(&yaml, &[]).expect(0).stderr.contains("one user ID"));
    assert_eq!(mentions, [true, false]);
}

#[test]
fn without_docker_a_run_uses_an_image_from_an_archive() {
    let tenon = Tenon::containers_as(Mode::SingleId).with_env("TENON_BACKEND", "auto");
    let store = tenon.dir().join("store").display().to_string();
    let tenon = tenon.with_env("TENON_IMAGES_DIR", &store).without_docker_access();
    let mut save = std::process::Command::new("docker");
    let archive = fs::File::create(tenon.dir().join("busybox.tar")).unwrap();
    assert!(save.args(["save", "busybox"]).stdout(archive).status().unwrap().success());
    tenon.tenon(&["images", "load", "busybox.tar"]).expect(0);
    let yaml = task_run(json!({"steps": [{"script": "test -e /usr/bin/docker || echo image"}]}));
    let said = tenon.run(&yaml, &["-o", "json"]).expect(0);
    assert_eq!(said.log(), ["image"]);
    assert!(
        said.stderr.contains("steps run on Tenon's own containers, because"),
        "{}",
        said.stderr
    );
}
