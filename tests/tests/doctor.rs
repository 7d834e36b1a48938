//! The command `tenon doctor` on machines with unusual files.

use std::process::Command;

use serde_json::Value;
use tenon_tests::Tenon;

/// Runs `tenon doctor` without a network, after the shell command `set_up` has changed the mounts
/// of its machine. Returns the result of one check.
fn check(tenon: Tenon, set_up: &str, name: &str) -> Value {
    let script = format!("{set_up} && exec \"$@\"");
    let tenon =
        tenon.with_env("DOCKER_HOST", "unix:///absent").with_env("XDG_RUNTIME_DIR", "/absent");
    let tenon = tenon.wrapped_in(&["unshare", "--mount", "--net", "sh", "-c", &script, "sh"]);
    let report = tenon.tenon(&["doctor", "-o", "json"]).stdout;
    let report: Value = serde_json::from_str(&report).unwrap();
    let mut checks = report["checks"].as_array().unwrap().iter();
    checks.find(|check| check["name"] == name).unwrap().clone()
}

#[test]
fn a_named_pipe_in_the_state_directory_does_not_block_the_doctor() {
    let tenon = Tenon::host();
    std::fs::create_dir_all(tenon.state_dir()).unwrap();
    assert!(Command::new("mkfifo").arg(tenon.state_dir().join("pipe")).status().unwrap().success());
    assert_eq!(check(tenon, "true", "disk usage")["ok"], true);
}

#[test]
fn the_doctor_notices_that_secrets_cannot_be_stored_in_memory() {
    let found = check(Tenon::host(), "mount -t tmpfs -o ro tmpfs /dev/shm", "secrets in memory");
    assert_eq!(found["ok"], false, "{found}");
}
