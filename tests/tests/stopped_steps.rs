//! Tests that an attempt is lost, and starts again, if something other than its agent stops a step.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::docker::Daemon;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, children_of, finish, signal, wait_until};

/// The first time, the tests wait until they are stopped, and then exit with 0. Later, they fail.
const PIPELINE: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: release-}
spec:
  pipelineSpec:
    tasks:
    - name: test
      taskSpec:
        metadata: {annotations: {tenon.dev/cache: 'true'}}
        volumes: [{name: marks, hostPath: {path: MARKS}}]
        steps:
        - name: unit
          image: busybox
          volumeMounts: [{name: marks, mountPath: /marks}]
          script: |
            test -e /marks/stopped && echo the tests fail && exit 1
            trap 'exit 0' TERM
            echo begun; sleep 600 & wait
        - {name: publish, image: busybox, script: echo published}
        SIDECARS
    - name: deploy
      runAfter: [test]
      taskSpec: {steps: [{name: deploy, image: busybox, script: echo deployed}]}
";
const SIDECAR: &str = "sidecars: [{name: db, image: busybox, script: 'echo serving; sleep 600'}]";

/// A run whose tests wait until they are stopped.
struct WaitingRun {
    yaml: String,
    client: Child,
    output: PathBuf,
    _guard: KillOnPanic,
}

impl WaitingRun {
    fn start(fleet: &Fleet, sidecars: &str) -> WaitingRun {
        WaitingRun::start_with(&fleet.tenon, sidecars, &["--server", &fleet.servers()])
    }

    fn start_with(tenon: &Tenon, sidecars: &str, args: &[&str]) -> WaitingRun {
        let marks = tempfile::tempdir_in(tenon.dir()).unwrap().keep();
        let yaml = PIPELINE.replace("MARKS", marks.to_str().unwrap()).replace("SIDECARS", sidecars);
        tenon.file("release.yaml", &yaml);
        let output = tenon.dir().join("events");
        let mut command = tenon.command(&["run", "-f", "release.yaml", "-o", "json"]);
        let client = command.args(args).stdout(File::create(&output).unwrap()).spawn().unwrap();
        let _guard = KillOnPanic(client.id());
        wait_until("the tests", || fs::read_to_string(&output).unwrap().contains(r#""begun""#));
        fs::write(marks.join("stopped"), "").unwrap();
        WaitingRun { yaml, client, output, _guard }
    }

    /// Checks that the attempt was lost with this reason, and that only its repetition counts.
    /// Returns the events of the run.
    fn expect_loss(self, reason: &str) -> Vec<Value> {
        let ended = finish(self.client);
        let run = CommandOutput { stdout: fs::read_to_string(&self.output).unwrap(), ..ended };
        let run = run.expect(5);
        let events = run.events();
        let lost: Vec<&Value> =
            events.iter().filter(|event| event["kind"] == "task-lost").collect();
        assert_eq!(
            lost.first().map(|event| &event["reason"]),
            Some(&reason.into()),
            "{}",
            run.stdout
        );
        let mut step_ends = events.iter().filter(|event| event["kind"] == "step-end");
        assert!(step_ends.all(|event| event["status"] != "succeeded"), "{}", run.stdout);
        let mut log = run.log();
        log.retain(|line| line != "serving");
        assert_eq!(log, ["begun", "the tests fail"]);
        events
    }
}

#[test]
fn a_restart_of_docker_neither_passes_nor_caches_unfinished_tests() {
    let mut daemon = Daemon::start();
    daemon.copy_image("busybox");
    let tenon = Tenon::docker().with_env("DOCKER_HOST", &daemon.host()).allowing_its_directory();
    let fleet = Fleet::start_on(tenon, 1, &[]);
    for sidecars in ["", SIDECAR] {
        let run = WaitingRun::start(&fleet, sidecars);
        let yaml = run.yaml.clone();
        daemon.stop();
        daemon.start_again();
        run.expect_loss("infra/docker-gone");
        assert!(!fleet.run(&yaml, &["-o", "json"]).expect(5).stdout.contains("deployed"));
    }
}

#[test]
fn a_local_run_waits_for_docker_to_return() {
    let mut daemon = Daemon::start();
    daemon.copy_image("busybox");
    let tenon = Tenon::docker().with_env("DOCKER_HOST", &daemon.host()).allowing_its_directory();
    let run = WaitingRun::start_with(&tenon, "", &[]);
    daemon.stop();
    wait_until("the loss", || fs::read_to_string(&run.output).unwrap().contains("task-lost"));
    daemon.start_again();
    let events = run.expect_loss("infra/docker-gone");
    assert_eq!(events.iter().filter(|event| event["kind"] == "task-lost").count(), 1);
}

/// Runs a `docker` command on the running containers of the cluster whose names contain `name`.
fn run_docker_on(fleet: &Fleet, args: &[&str], name: &str) {
    let mut list = Command::new("docker");
    list.args(["ps", "--no-trunc", "--quiet", "--filter", &format!("name={name}")]);
    let named = String::from_utf8(list.output().unwrap().stdout).unwrap();
    let own = fleet.containers(Some("running")).into_iter().filter(|id| named.contains(id));
    assert!(Command::new("docker").args(args).args(own).output().unwrap().status.success());
}

#[test]
fn a_container_that_a_user_stops_or_kills_is_lost() {
    let fleet = Fleet::start_on(Tenon::docker().allowing_its_directory(), 1, &[]);
    for (action, container) in [
        (&["stop"][..], "step-"),
        (&["kill"], "step-"),
        (&["stop"], "sidecar-db"),
        (&["rm", "--force"], "sidecar-db"),
        (&["kill"], "pause"),
    ] {
        let run = WaitingRun::start(&fleet, SIDECAR);
        run_docker_on(&fleet, action, container);
        run.expect_loss("infra/step-stopped");
    }
}

/// Returns a process and all its descendants, parents first.
fn list_tree(process: u32) -> Vec<u32> {
    std::iter::once(process).chain(children_of(process).into_iter().flat_map(list_tree)).collect()
}

#[test]
fn a_machine_that_shuts_down_loses_its_steps_without_docker_too() {
    for tenon in [Tenon::host(), Tenon::containers()] {
        let fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &[]);
        // An init system sends these signals to all processes.
        for sent in [Signal::TERM, Signal::KILL] {
            let run = WaitingRun::start(&fleet, "");
            let processes: Vec<u32> = fleet.launchers().into_iter().flat_map(list_tree).collect();
            processes.into_iter().for_each(|process| signal(process, sent));
            run.expect_loss("infra/step-stopped");
        }
    }
}

#[test]
fn a_sidecar_that_is_still_exiting_after_the_last_step_was_not_stopped_by_the_agent() {
    let task = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: integration}
spec:
  taskSpec:
    volumes: [{name: marks, hostPath: {path: MARKS}}]
    steps:
    - image: busybox
      volumeMounts: &mounts [{name: marks, mountPath: /marks}]
      script: |
        test -e /marks/down && echo the tests fail && exit 1
        until test -e /marks/down; do sleep 0.05; done
        echo skipping the tests
    sidecars:
    - name: db
      image: busybox
      volumeMounts: *mounts
      script: |
        test -e /marks/down && exec sleep 600
        trap 'trap "exit 0" TERM; sleep 0.01; touch /marks/down' TERM
        echo serving; while true; do sleep 0.05; done
"#;
    let fleet = Fleet::start_on(Tenon::docker().allowing_its_directory(), 1, &[]);
    let marks = tempfile::tempdir_in(fleet.tenon.dir()).unwrap();
    let (client, output) =
        fleet.start_run(&task.replace("MARKS", marks.path().to_str().unwrap()), &[]);
    let _guard = KillOnPanic(client.id());
    wait_until("the sidecar and the step", || {
        let events = fs::read_to_string(&output).unwrap();
        events.contains(r#""serving""#) && events.contains("step-start")
    });
    // The sidecar stops serving at the first signal, and exits at the one from the agent.
    run_docker_on(&fleet, &["kill", "--signal=TERM"], "sidecar-db");
    finish(client).expect(5);
    assert!(fs::read_to_string(&output).unwrap().contains("infra/step-stopped"));
}

#[test]
fn a_step_that_signals_its_own_container_keeps_its_result() {
    let task = r#"{"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec":
        {"steps": [{"image": "busybox", "script": "trap 'exit 0' TERM; kill 1; sleep 600 & wait"}]}}"#;
    for tenon in [Tenon::host(), Tenon::containers(), Tenon::docker()] {
        let run = tenon.run(task, &["-o", "json"]).expect(0);
        assert!(!run.stdout.contains("task-lost"), "{}", run.stdout);
    }
}
