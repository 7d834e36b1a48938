//! Tests of `tenon dev`, from starting a local cluster to removing it.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::Child;

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::{KillOnPanic, Tenon, finish, processes_with, signal, wait_until};

const ECHO: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: echo}\nspec:\n  \
                    taskSpec:\n    steps: [{name: s, image: busybox, script: echo hello}]\n";

/// Starts a local cluster, and waits until it prints its address.
fn up(tenon: &Tenon, args: &[&str]) -> (Child, Value) {
    let all = [&["dev", "up", "--backend", "host", "-o", "json"], args].concat();
    let log = tenon.dir().join("up.log");
    let mut child = tenon.command(&all).stderr(File::create(&log).unwrap()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let fleet = serde_json::from_str(&line);
    let said = || std::fs::read_to_string(&log).unwrap();
    (child, fleet.unwrap_or_else(|error| panic!("{error} in {line:?}, after {}", said())))
}

/// Returns the process IDs of the coordinators and agents, without the process that supervises
/// them.
fn parts(tenon: &Tenon) -> Vec<u32> {
    processes_with(&tenon.state_dir().join("dev").display().to_string())
}

#[test]
fn a_fleet_comes_up_works_and_ends_and_nothing_of_it_is_left() {
    let tenon = Tenon::host();
    let nothing = tenon.tenon(&["dev", "status"]).expect(0).stdout;
    assert!(nothing.contains("tenon dev up"), "{nothing}");

    let (child, fleet) = up(&tenon, &["--coordinators", "3", "--agents", "2"]);
    let _guard = KillOnPanic(child.id());
    let server = fleet["server"].as_str().unwrap();
    assert_eq!(server.split(',').count(), 3);
    let said = tenon.run(ECHO, &["--server", server, "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["hello"]);

    let second = tenon.tenon(&["dev", "up"]).expect(3);
    assert!(
        second.stderr.contains("already running") && second.stderr.contains(server),
        "{second:?}"
    );
    let status = tenon.tenon(&["dev", "status", "-o", "json"]).expect(0);
    let status: Value = serde_json::from_str(&status.stdout).unwrap();
    let states = |of: &str| -> Vec<&str> {
        status[of].as_array().unwrap().iter().map(|one| one["state"].as_str().unwrap()).collect()
    };
    assert_eq!(states("agents"), ["up", "up"], "{status}");
    assert_eq!(states("coordinators").iter().filter(|state| **state == "leads").count(), 1);
    assert!(parts(&tenon).len() >= 5);

    tenon.tenon(&["dev", "down"]).expect(0);
    finish(child).expect(0);
    wait_until("all parts to be gone", || parts(&tenon).is_empty());

    // The stored runs survive a restart. Then the supervisor is killed.
    let (child, fleet) = up(&tenon, &["--coordinators", "3", "--agents", "1"]);
    assert_eq!(fleet["server"], server);
    let runs = tenon.tenon(&["runs", "list", "--server", server]).expect(0).stdout;
    assert!(runs.contains("echo"), "{runs}");
    signal(child.id(), Signal::KILL);
    finish(child);
    wait_until("all parts to be gone with the one that kept them", || parts(&tenon).is_empty());

    let other = tenon.tenon(&["dev", "up", "--coordinators", "1"]).expect(2);
    assert!(other.stderr.contains("--fresh"), "{}", other.stderr);
}

#[test]
fn what_a_killed_agent_left_ends_with_the_fleet() {
    let tenon = Tenon::host();
    let (child, fleet) = up(&tenon, &["--coordinators", "1", "--agents", "2"]);
    let _guard = KillOnPanic(child.id());
    // The unusual duration identifies the process of this test.
    let sleep = format!("sleep 86400.{}", child.id());
    let yaml = tenon.file("sleep.yaml", &ECHO.replace("echo hello", &sleep));
    let server = fleet["server"].as_str().unwrap();
    let run = ["run", "-f", yaml.to_str().unwrap(), "--server", server];
    let run = tenon.command(&run).spawn().unwrap();
    let _run_guard = KillOnPanic(run.id());
    wait_until("the step to run", || !processes_with(&sleep).is_empty());
    for agent in parts(&tenon).iter().filter(|pid| processes_with("tenon agent").contains(pid)) {
        signal(*agent, Signal::KILL);
    }
    tenon.tenon(&["dev", "down"]).expect(0);
    finish(child).expect(0);
    let left = processes_with(&sleep);
    left.iter().for_each(|pid| signal(*pid, Signal::KILL));
    assert!(left.is_empty(), "{left:?}");
    signal(run.id(), Signal::KILL);
    finish(run);
}

#[test]
fn the_agents_get_the_permissions_of_the_command() {
    let tenon = Tenon::host();
    let (child, fleet) = up(&tenon, &["--coordinators=1", "--agents=1", "--allow-capability=BPF"]);
    let _guard = KillOnPanic(child.id());
    let server = fleet["server"].as_str().unwrap();
    let shown = tenon.tenon(&["agents", "show", "a1", "--server", server]).expect(0).stdout;
    assert!(shown.contains("capability=BPF"), "{shown}");
    tenon.tenon(&["dev", "down"]).expect(0);
    finish(child).expect(0);
}
