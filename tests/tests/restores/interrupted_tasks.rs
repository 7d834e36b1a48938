//! Tests that no task sees the files of a task that a restore has interrupted.

use std::fs;

use serde_json::json;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::{SHORT_LEASES, restore};

/// Creates a run that executes a script in the claim `data`.
fn using_claim(script: &str, is_read_only: bool) -> String {
    let step = json!({"name": "s", "image": "busybox", "workingDir": "$(workspaces.w.path)", "script": script});
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "TaskRun",
        "metadata": {"generateName": "use-"},
        "spec": {
            "workspaces": [{"name": "w", "persistentVolumeClaim": {"claimName": "data"}}],
            "taskSpec": {"workspaces": [{"name": "w", "readOnly": is_read_only}], "steps": [step]},
        },
    });
    run.to_string()
}

/// Starts a cluster whose claim contains a complete file, makes a backup, and leaves a task running
/// after it has executed `script`.
fn start_with_running_task(snapshots: &str, script: &str, is_read_only: bool) -> Fleet {
    let fleet = Fleet::start_on(Tenon::host(), 1, &SHORT_LEASES);
    fleet.ask(&["claims", "create", "data", "--snapshots", snapshots]).expect(0);
    fleet.run(&using_claim("echo complete > f", false), &[]).expect(0);
    fleet.ask(&["cluster", "backup", "--to", "backups"]).expect(0);
    let script = format!("{script}; echo has-$((1 + 1))-begun; sleep 1000");
    let (mut client, output) = fleet.start_run(&using_claim(&script, is_read_only), &[]);
    wait_until("the task", || fs::read_to_string(&output).unwrap().contains("has-2-begun"));
    client.kill().unwrap();
    client.wait().unwrap();
    fleet
}

fn read_claim(fleet: &Fleet) -> Vec<String> {
    let reader = using_claim("cat f 2> /dev/null || echo empty", false);
    fleet.run(&reader, &["-o", "json"]).expect(0).log()
}

#[test]
fn a_half_written_claim_gets_the_files_of_the_backup() {
    let mut fleet = start_with_running_task("task-end", "echo half > f", false);
    restore(&mut fleet, "backups");
    assert_eq!(read_claim(&fleet), ["complete"]);
}

#[test]
fn an_agent_that_was_down_during_the_restore_discards_a_half_written_claim() {
    let mut fleet = start_with_running_task("task-end", "echo half > f", false);
    fleet.agent = None;
    restore(&mut fleet, "backups");
    fleet.agent = Some(fleet.agent("a1"));
    assert_eq!(read_claim(&fleet), ["complete"]);
}

#[test]
fn a_claim_without_a_snapshot_is_lost_if_a_writer_was_interrupted() {
    let mut fleet = start_with_running_task("never", "echo half > f", false);
    restore(&mut fleet, "backups");
    let events = fleet.run(&using_claim("cat f", false), &["-o", "json"]).stdout;
    assert!(events.contains("infrafailed") && !events.contains("step-log"), "{events}");
}

#[test]
fn a_claim_without_a_snapshot_stays_if_only_a_reader_was_interrupted() {
    let mut fleet = start_with_running_task("never", "true", true);
    restore(&mut fleet, "backups");
    assert_eq!(read_claim(&fleet), ["complete"]);
}
