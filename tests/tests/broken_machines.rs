//! Tests machines on which containers cannot start, or on which native steps lack their programs.

use std::fs;
use std::process::Command;

use serde_json::json;
use tenon_tests::docker::Daemon;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, wait_until};

/// A seccomp profile with which no container can execute its first program.
const NO_PROGRAMS: &str = r#"{"defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["execve"], "action": "SCMP_ACT_ERRNO"}]}"#;
const ALL_PROGRAMS: &str = r#"{"defaultAction": "SCMP_ACT_ALLOW"}"#;

fn task_run(steps: &serde_json::Value) -> String {
    let spec = json!({"taskSpec": {"steps": steps}});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"generateName": "t-"}, "spec": spec})
        .to_string()
}

fn checkout(url: &str) -> String {
    let name = json!([{"name": "name", "value": "git-clone"}]);
    let params = json!([{"name": "url", "value": url}, {"name": "path", "value": "app"}]);
    task_run(
        &json!([{"name": "clone", "ref": {"resolver": "native", "params": name}, "params": params}]),
    )
}

/// Checks that a run has ended as `infrafailed`, and that its losses have this reason and text.
fn expect_infrastructure_failure(run: &CommandOutput, reason: &str, text: &str) {
    let events = run.events();
    let lost = events.iter().find(|event| event["kind"] == "task-lost");
    let is_explained =
        |lost: &serde_json::Value| lost["reason"] == reason && lost.to_string().contains(text);
    assert!(lost.is_some_and(is_explained), "{}", run.stdout);
    assert!(run.stdout.contains("infrafailed"), "{}", run.stdout);
    assert!(events.iter().all(|event| event["status"] != "failed"), "{}", run.stdout);
}

#[test]
fn an_engine_that_cannot_start_steps_is_never_trusted() {
    let tenon = Tenon::docker();
    let profile = tenon.file("seccomp.json", ALL_PROGRAMS);
    let mut daemon = Daemon::start_with(&["--seccomp-profile", profile.to_str().unwrap()], &[]);
    daemon.copy_image("busybox");
    let fleet = Fleet::start_on(tenon.with_env("DOCKER_HOST", &daemon.host()), 1, &[]);
    let agents = || fleet.json(&["agents", "list"]).to_string();
    let step = json!({"image": "busybox", "script": "true"});
    let yaml = task_run(&json!([step, step]));

    daemon.stop();
    wait_until("the outage", || agents().contains("does not respond"));
    fs::write(&profile, NO_PROGRAMS).unwrap();
    daemon.start_again();
    wait_until("the failed test step", || agents().contains("not permitted"));
    assert!(agents().contains("not-ready"), "{}", agents());
    let doctor = fleet.tenon.tenon(&["doctor", "--resolve", "127.0.0.1", "-o", "json"]).expect(3);
    assert!(doctor.stdout.contains("not permitted"), "{}", doctor.stdout);
    let run = fleet.tenon.run(&yaml, &["-o", "json"]);
    expect_infrastructure_failure(&run, "infra/container-start", "not permitted");

    daemon.stop();
    fs::write(&profile, ALL_PROGRAMS).unwrap();
    daemon.start_again();
    fleet.run(&yaml, &[]).expect(0);
}

#[test]
fn a_machine_without_git_runs_steps_but_does_not_fail_checkouts() {
    let tenon = Tenon::containers().with_env("DOCKER_HOST", "unix:///absent");
    let tenon = tenon.with_env("PATH", "/absent");
    let run = tenon.run(&checkout("http://127.0.0.1:1/app"), &["-o", "json"]);
    expect_infrastructure_failure(&run, "infra/native-step", "install git");

    let fleet = Fleet::start_on(tenon, 1, &[]);
    assert!(!fleet.json(&["agents", "list"]).to_string().contains("not-ready"));
    assert!(fleet.said_by("a1").contains("cannot check out repositories"));
}

#[test]
fn git_can_have_libraries_that_only_its_environment_finds() {
    let tenon = Tenon::containers();
    let copy = "mkdir bin lib && cp $(ldd $(command -v git) | grep -o '/.*libz[^ ]*') lib";
    let mut shell = Command::new("sh");
    assert!(shell.args(["-c", copy]).current_dir(tenon.dir()).status().unwrap().success());
    let libraries = format!("{}/bin/../lib", tenon.dir().display());
    let tenon = tenon.with_env("LD_LIBRARY_PATH", &libraries);
    let doctor = tenon.tenon(&["doctor", "--resolve", "127.0.0.1", "-o", "json"]).expect(0).stdout;
    assert!(doctor.contains("container step") && !doctor.contains("\"git\""), "{doctor}");
}
