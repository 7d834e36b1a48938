//! Runs `tenon` inside of a container, as the job of another CI system does.

use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tenon_tests::{CommandOutput, Tenon, binary, finish};

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  \
                    workspaces: [{name: source}]\n  steps:\n  \
                    - {name: s, image: busybox, script: 'cat $(workspaces.source.path)/greeting'}\n";

/// Runs `tenon run` in a container that has the project in `/builds/app`. `docker_options` are
/// additional options of `docker run`.
fn run_in_container(docker_options: &[&str], workspace: &str) -> CommandOutput {
    run_task(&Tenon::docker(), TASK, docker_options, workspace)
}

fn run_task(tenon: &Tenon, task: &str, docker_options: &[&str], workspace: &str) -> CommandOutput {
    tenon.file("app/task.yaml", task);
    tenon.file("app/greeting", "hello\n");
    let mut command = Command::new("docker");
    command.args(["run", "--rm", "--network", "none", "-w", "/builds/app"]).args(docker_options);
    command.arg("-v").arg(format!("{}:/builds", tenon.dir().display()));
    command.arg("-v").arg(format!("{}:/tenon:ro", binary().display()));
    // A development build needs the shared libraries of this machine.
    for libraries in ["/lib", "/lib64"].into_iter().filter(|it| std::path::Path::new(it).exists()) {
        command.arg("-v").arg(format!("{libraries}:{libraries}:ro"));
    }
    command.args(["-e", "TENON_STATE_DIR=/builds/state", "busybox", "/tenon", "run"]);
    command.args(["-f", "task.yaml", "-w", workspace, "-o", "json"]);
    finish(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

#[test]
fn a_job_with_the_docker_socket_can_use_its_directory_as_a_workspace() {
    let socket = ["-v", "/var/run/docker.sock:/var/run/docker.sock"];
    for workspace in ["source=.", "source=.:copy"] {
        assert_eq!(run_in_container(&socket, workspace).expect(0).log(), ["hello"], "{workspace}");
    }
}

#[test]
fn the_workspace_of_a_job_does_not_lead_to_other_files_of_the_machine() {
    let tenon = Tenon::docker();
    let secret = tenon.file("outside/greeting", "secret\n");
    tenon.file("app/sub/greeting", "original\n");
    let run = |volume: Value| {
        let outside = secret.parent().unwrap().display();
        let replace = format!("cd /workspace/source; mv sub old; ln -s {outside} sub");
        let mut steps = vec![json!({"image": "busybox", "script": replace})];
        // The container of the last step must start after the first step has ended.
        steps.extend(std::iter::repeat_n(json!({"image": "busybox", "script": "true"}), 12));
        let mounts = [json!({"name": "v", "mountPath": "/v"})];
        steps
            .push(json!({"image": "busybox", "script": "cat /v/greeting", "volumeMounts": mounts}));
        let spec = json!({"workspaces": [{"name": "source"}], "volumes": [volume], "steps": steps});
        let task = json!({
            "apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec": spec,
        });
        let socket = ["-v", "/var/run/docker.sock:/var/run/docker.sock"];
        run_task(&tenon, &task.to_string(), &socket, "source=.")
    };
    let path = json!({"path": "/builds/app/sub"});
    let refused = run(json!({"name": "v", "hostPath": path})).expect(5);
    assert!(refused.stdout.contains("belongs to a workspace"), "{}", refused.stdout);
    let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": path});
    assert_eq!(run(json!({"name": "v", "csi": csi})).expect(0).log(), ["original"]);
}

#[test]
fn a_directory_in_the_workspace_of_a_job_can_be_a_separate_mount() {
    let tenon = Tenon::docker();
    let greeting = tenon.file("cache/sub/greeting", "cached\n");
    let cache = format!("{}:/builds/app/out", greeting.ancestors().nth(2).unwrap().display());
    let volume = |name: &str, path: &str| {
        let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": path}});
        json!({"name": name, "csi": csi})
    };
    let mounts = [json!({"name": "a", "mountPath": "/a"}), json!({"name": "b", "mountPath": "/b"})];
    let script = "cat /a/sub/greeting /b/greeting";
    let spec = json!({
        "workspaces": [{"name": "source"}],
        "volumes": [volume("a", "/builds/app/out"), volume("b", "/builds/app/out/sub")],
        "steps": [{"image": "busybox", "script": script, "volumeMounts": mounts}],
    });
    let task = json!({
        "apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec": spec,
    });
    let options = ["-v", "/var/run/docker.sock:/var/run/docker.sock", "-v", &cache];
    let output = run_task(&tenon, &task.to_string(), &options, "source=.").expect(0);
    assert_eq!(output.log(), ["cached", "cached"]);
}

#[test]
fn a_job_without_docker_is_told_which_capabilities_it_lacks() {
    let output = run_in_container(&[], "source=.");
    let text = output.stdout + &output.stderr;
    assert!(text.contains("SYS_ADMIN") && !text.contains("run as root"), "{text}");
}
