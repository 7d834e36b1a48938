//! Coordinators whose clocks jump.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

/// The library from the package `faketime`, which changes the wall clock of a program. The dynamic
/// loader expands `$LIB`.
const LIBRARY: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";
const RUN: &str = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {generateName: nothing-}\nspec:\n  \
    status: PipelineRunPending\n  pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: echo}]}}]}\n";

/// The wall clock of one process, which a test can set while the process runs.
struct WallClock(PathBuf);

impl WallClock {
    /// Creates a clock with an offset, such as `+100d`.
    fn new(dir: &Path, wrong: &str) -> WallClock {
        let clock = WallClock(dir.join("clock"));
        clock.set(wrong);
        clock
    }

    fn set(&self, wrong: &str) {
        let next = self.0.with_extension("next");
        fs::write(&next, format!("{wrong}\n")).unwrap();
        fs::rename(next, &self.0).unwrap();
    }

    fn show(&self, command: &mut Command) {
        command.env("LD_PRELOAD", LIBRARY).env("FAKETIME_TIMESTAMP_FILE", &self.0);
        command.env("FAKETIME_NO_CACHE", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }
}

/// A secured cluster of one coordinator with a wall clock of its own.
struct Cluster {
    tenon: Tenon,
    clock: WallClock,
    node: Process,
    admin: String,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The library only removes its files in /dev/shm if the process exits normally.
        self.node.end(Signal::TERM);
    }
}

impl Cluster {
    fn start() -> Cluster {
        let tenon = Tenon::host();
        let clock = WallClock::new(tenon.dir(), "+0d");
        let node = coordinator(&tenon, &clock);
        let token = tenon.dir().join("c1/admin.token");
        wait_until("the first token", || token.exists());
        let admin = fs::read_to_string(token).unwrap().trim().to_owned();
        Cluster { tenon, clock, node, admin }
    }

    fn restart(&mut self) {
        self.node.end(Signal::TERM);
        self.node = coordinator(&self.tenon, &self.clock);
        wait_until("the cluster", || self.ask(&["cluster", "ready"]).code == 0);
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.tenon.command(args);
        command.env("TENON_SERVER", &self.node.url).env("TENON_TOKEN", &self.admin);
        command
    }

    fn ask(&self, args: &[&str]) -> CommandOutput {
        finish(self.command(args).spawn().unwrap())
    }

    fn submit(&self) -> String {
        self.tenon.file("run.yaml", RUN);
        self.ask(&["run", "-f", "run.yaml", "--detach"]).expect(0).stdout.trim().to_owned()
    }
}

fn coordinator(tenon: &Tenon, clock: &WallClock) -> Process {
    let args = ["coordinator", "--listen", "127.0.0.1:0", "--name", "c1", "--data-dir", "c1"];
    let mut command = tenon.command(&args);
    command.args(["--bootstrap", "--tls", "--keep-runs-for", "30d"]);
    clock.show(&mut command);
    Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap()
}

#[test]
fn a_coordinator_works_while_its_clock_is_ahead_and_afterwards() {
    let cluster = Cluster::start();
    cluster.submit();
    for wrong in ["+100d", "+0d", "-100d", "+0d"] {
        cluster.clock.set(wrong);
        let run = cluster.submit();
        let shown = cluster.ask(&["runs", "show", &run, "-o", "json"]).expect(0);
        assert!(shown.stdout.contains(&run), "{wrong}: {shown:?}");
    }
    // The token must be valid for the requested time, and must not be expired when it is issued.
    let token = cluster.ask(&["tokens", "join"]).expect(0).stdout.trim().to_owned();
    let mut agent = cluster.command(&["agent", "--name", "a1", "--backend", "host"]);
    agent.env("TENON_AGENT_JOIN", token).env_remove("TENON_TOKEN");
    let _agent = Process::start(agent, "a1", &cluster.tenon.dir().join("a1.log")).unwrap();
    wait_until("the agent", || {
        let listed = cluster.ask(&["agents", "show", "a1", "-o", "json"]);
        let shown: Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
        shown["state"] == "up"
    });
}

#[test]
fn a_coordinator_that_starts_with_a_wrong_clock_removes_no_run_until_somebody_confirms_the_time() {
    let mut cluster = Cluster::start();
    let run = cluster.submit();
    cluster.ask(&["runs", "cancel", &run]).expect(0);
    wait_until("the end of the run", || {
        cluster.ask(&["runs", "show", &run]).stdout.to_lowercase().contains("cancelled")
    });
    let would_go = |cluster: &Cluster| {
        let tested = cluster.ask(&["retention", "test", "-o", "json"]).expect(0);
        let tested: Value = serde_json::from_str(&tested.stdout).unwrap();
        tested["count"].as_u64().unwrap_or(0)
    };
    // The runs also survive a second start with the wrong clock.
    cluster.clock.set("+100d");
    for _ in 0..2 {
        cluster.restart();
        assert_eq!(would_go(&cluster), 0);
    }
    let log = fs::read_to_string(cluster.tenon.dir().join("c1.log")).unwrap();
    assert!(log.contains("`tenon retention confirm-time`"), "{log}");
    let shown = cluster.ask(&["retention", "show"]).expect(0);
    assert!(shown.stdout.contains("tenon retention confirm-time"), "{shown:?}");

    cluster.ask(&["retention", "confirm-time"]).expect(0);
    assert_eq!(would_go(&cluster), 1);
}
