//! Runs `tenon` inside of a container, as the job of another CI system does.

use std::process::{Command, Stdio};

use tenon_tests::{CommandOutput, Tenon, binary, finish};

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  \
                    workspaces: [{name: source}]\n  steps:\n  \
                    - {name: s, image: busybox, script: 'cat $(workspaces.source.path)/greeting'}\n";

/// Runs `tenon run` in a container that has the project in `/builds/app`. `docker_options` are
/// additional options of `docker run`.
fn run_in_container(docker_options: &[&str], workspace: &str) -> CommandOutput {
    let tenon = Tenon::docker();
    tenon.file("app/task.yaml", TASK);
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
fn a_job_without_docker_is_told_which_capabilities_it_lacks() {
    let output = run_in_container(&[], "source=.");
    let text = output.stdout + &output.stderr;
    assert!(text.contains("SYS_ADMIN") && !text.contains("run as root"), "{text}");
}
