//! Tests of agents that crash, disconnect and return, on Docker and on the host.

mod shell;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, signal, wait_until};

/// Options for a lease that is short enough for a test to wait for its end.
const SHORT: [&str; 4] = ["--lease-ms", "2000", "--lease-margin-ms", "100000"];

/// Runs a test on both backends in parallel, because it mostly waits.
fn on_both(story: impl Fn(Tenon) + Sync) {
    std::thread::scope(|scope| {
        scope.spawn(|| story(Tenon::host()));
        scope.spawn(|| story(Tenon::docker()));
        scope.spawn(|| story(Tenon::containers()));
    });
}

fn kinds<'a>(events: &'a [Value], kind: &str) -> Vec<&'a Value> {
    events.iter().filter(|event| event["kind"] == kind).collect()
}

fn lines_of(out: &Path) -> usize {
    fs::read_to_string(out).unwrap().matches("\"kind\":\"step-log\"").count()
}

fn saw(out: &Path, text: &str) -> bool {
    fs::read_to_string(out).unwrap().contains(text)
}

/// Waits for the end of a run that was started in the background.
fn end(child: Child, out: &Path, code: i32) -> Vec<Value> {
    let said = finish(child).expect(code);
    CommandOutput { stdout: fs::read_to_string(out).unwrap(), ..said }.events()
}

/// Returns the log lines of a step in the order of their events.
fn log(events: &[Value], step: &str) -> Vec<String> {
    let of_step =
        events.iter().filter(|event| event["kind"] == "step-log" && event["step"] == step);
    of_step.map(|event| event["line"].as_str().unwrap().to_owned()).collect()
}

/// How the first step of [`COUNTING`] prints its lines: in bursts of 40, with pauses between them.
#[derive(Clone, Copy)]
struct Pace {
    lines: usize,
    pause_seconds: f32,
}

/// Prints almost continuously for five seconds.
const DENSE: Pace = Pace { lines: 4000, pause_seconds: 0.05 };
/// Prints for five seconds, which is longer than a [`SHORT`] lease.
const SPARSE: Pace = Pace { lines: 400, pause_seconds: 0.5 };
/// For tests that do not interrupt the output.
const BRIEF: Pace = Pace { lines: 120, pause_seconds: 0.1 };

/// A TaskRun whose first step prints numbered lines, and then waits for [`open_gate`].
const COUNTING: &str = r#"apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: counting}
spec:
  taskSpec:
    results: [{name: kept}]
    volumes: [{name: gate, hostPath: {path: GATE}}]
    sidecars:
    - name: side
      image: busybox
      script: "trap 'echo side ends; exit 0' TERM; echo side begins; while :; do sleep 1 & wait $!; done"
    steps:
    - name: count
      image: busybox
      volumeMounts: [{name: gate, mountPath: /gate}]
      script: |
        #!/bin/sh
        i=0
        while [ $i -lt LINES ]; do
          printf 'line '
          echo "$i"
          i=$((i+1))
          [ $((i % 40)) = 0 ] && sleep PAUSE
        done
        while [ -e /gate/closed ]; do sleep 0.2; done
        printf 'of the first' > $(results.kept.path)
    - name: after
      image: busybox
      script: "echo begins; sleep 2; printf 'no newline'"
"#;

/// Closes the gate, and starts a run of [`COUNTING`].
fn submit_counting(fleet: &Fleet, pace: Pace) -> (Child, PathBuf) {
    let closed = fleet.tenon.file("gate/closed", "");
    let yaml = COUNTING
        .replace("LINES", &pace.lines.to_string())
        .replace("PAUSE", &pace.pause_seconds.to_string())
        .replace("GATE", closed.parent().unwrap().to_str().unwrap());
    fleet.start_run(&yaml, &[])
}

fn open_gate(fleet: &Fleet) {
    fs::remove_file(fleet.tenon.dir().join("gate/closed")).unwrap();
}

fn expected_lines(pace: Pace) -> Vec<String> {
    (0..pace.lines).map(|number| format!("line {number}")).collect()
}

fn assert_counted(events: &[Value], pace: Pace) {
    assert_eq!(log(events, "count"), expected_lines(pace));
    assert_eq!(log(events, "after"), ["begins", "no newline"]);
    assert_eq!(kinds(events, "step-start").len(), 2);
    assert_eq!(kinds(events, "step-end").len(), 2);
    assert_eq!(kinds(events, "task-end").len(), 1);
    let end = kinds(events, "run-end")[0].to_string();
    assert!(events.iter().any(|event| event.to_string().contains("of the first")), "{end}");
}

/// Starts a run of [`COUNTING`], and waits until it has printed some of its lines.
fn start_counting(fleet: &Fleet, pace: Pace) -> (Child, PathBuf, KillOnPanic) {
    let (child, out) = submit_counting(fleet, pace);
    let guard = KillOnPanic(child.id());
    wait_until("lines", || lines_of(&out) > 20);
    (child, out, guard)
}

fn wait_until_frozen(fleet: &Fleet) {
    wait_until("frozen containers", || !fleet.containers(Some("paused")).is_empty());
    wait_until("all to be frozen", || fleet.containers(Some("running")).is_empty());
}

#[test]
fn an_agent_that_is_killed_goes_on_with_its_containers_and_no_line_is_lost_or_doubled() {
    on_both(|tenon| {
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &[]);
        let (child, out) = submit_counting(&fleet, DENSE);
        let _guard = KillOnPanic(child.id());
        // Kill the agent during the first step, between steps, and at the end of the task.
        for lines in [300, 1500, 3000] {
            wait_until("more lines", || lines_of(&out) > lines);
            fleet.restart_agent();
        }
        open_gate(&fleet);
        wait_until("the second step", || saw(&out, "begins\""));
        fleet.restart_agent();
        wait_until("the sidecar's end, or the task's", || saw(&out, "-end\""));
        fleet.restart_agent();
        let events = end(child, &out, 0);
        assert_counted(&events, DENSE);
        assert_eq!(kinds(&events, "task-lost").len(), 0);
        wait_until("nothing to be left", || fleet.containers(None).is_empty());
    });
}

#[test]
fn an_agent_that_is_killed_before_a_step_has_begun_leaves_no_task_behind() {
    on_both(|tenon| {
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &[]);
        for moment in ["run-start", "task-start", "sidecar-start"] {
            let (child, out) = submit_counting(&fleet, BRIEF);
            let _guard = KillOnPanic(child.id());
            wait_until(moment, || saw(&out, &format!("\"kind\":\"{moment}\"")));
            fleet.restart_agent();
            open_gate(&fleet);
            let events = end(child, &out, 0);
            let last = kinds(&events, "step-end").last().unwrap()["placement"].clone();
            let last: Vec<Value> = events.into_iter().filter(|e| e["placement"] == last).collect();
            assert_eq!(log(&last, "count"), expected_lines(BRIEF));
        }
        wait_until("nothing to be left", || fleet.containers(None).is_empty());
    });
}

#[test]
fn what_is_gone_when_the_agent_comes_back_is_done_again() {
    let yaml = r#"apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: t}
spec:
  taskSpec:
    volumes: [{name: v, hostPath: {path: SHARED}}]
    steps:
    - name: s
      image: busybox
      volumeMounts: [{name: v, mountPath: /shared}]
      script: "echo begins; [ -e /shared/second ] || sleep 3000"
"#;
    on_both(|tenon| {
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &[]);
        let shared = fleet.tenon.dir().join("shared");
        fs::create_dir(&shared).unwrap();
        let yaml = yaml.replace("SHARED", &shared.display().to_string());
        let (child, out) = fleet.start_run(&yaml, &[]);
        let _guard = KillOnPanic(child.id());
        wait_until("the step", || saw(&out, "begins"));
        fs::write(shared.join("second"), "").unwrap();
        fleet.agent = None;
        fleet.remove_containers();
        wait_until("nothing to be left", || fleet.containers(None).is_empty());
        fleet.agent = Some(fleet.agent("a1"));
        let events = end(child, &out, 0);
        assert!(saw(&out, "infra/agent-restarted"));
        assert_eq!(kinds(&events, "run-end").len(), 1);
    });
}

#[test]
fn steps_are_frozen_while_nobody_answers_and_go_on_after() {
    on_both(|tenon| {
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &SHORT);
        let (child, out, _guard) = start_counting(&fleet, SPARSE);
        // The only coordinator is down for longer than the lease.
        fleet.coordinators[0].kill();
        wait_until_frozen(&fleet);
        let said = fleet.said_by("a1");
        assert!(said.contains("WARN the lease has expired"), "{said}");
        // The agent restarts too, and leaves its containers frozen.
        fleet.restart_agent();
        let said = fleet.said_by("a1");
        wait_until("the agent to try", || fleet.said_by("a1").len() > said.len());
        assert!(fleet.containers(Some("running")).is_empty(), "nothing acts without a lease");
        fleet.restart(0);
        open_gate(&fleet);
        let events = end(child, &out, 0);
        assert_counted(&events, SPARSE);
        assert_eq!(kinds(&events, "task-lost").len(), 0);
    });
}

#[test]
fn what_a_dead_agent_ran_is_frozen_by_its_guard() {
    on_both(|tenon| {
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &SHORT);
        let (child, out, _guard) = start_counting(&fleet, SPARSE);
        fleet.agent = None;
        wait_until_frozen(&fleet);
        fleet.agent = Some(fleet.agent("a1"));
        open_gate(&fleet);
        let events = end(child, &out, 0);
        assert_counted(&events, SPARSE);
    });
}

#[test]
fn a_guard_that_is_killed_is_replaced_although_nobody_answers() {
    on_both(|tenon| {
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &SHORT);
        let (child, out, _guard) = start_counting(&fleet, SPARSE);
        fleet.coordinators[0].kill();
        fleet.kill_guard("a1");
        wait_until_frozen(&fleet);
        fleet.restart(0);
        open_gate(&fleet);
        assert_counted(&end(child, &out, 0), SPARSE);
    });
}

#[test]
fn what_is_killed_while_it_is_frozen_does_not_move_once_more() {
    let yaml = r#"apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: t}
spec:
  taskSpec:
    volumes: [{name: v, hostPath: {path: SHARED}}]
    steps:
    - name: s
      image: busybox
      volumeMounts: [{name: v, mountPath: /shared}]
      script: |
        [ "$TENON_FENCING_TOKEN" != 1000001 ] || while :; do echo >> /shared/file; done
"#;
    on_both(|tenon| {
        let args = ["--lease-ms", "2000", "--lease-margin-ms", "1000"];
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &args);
        let shared = fleet.tenon.dir().join("shared");
        fs::create_dir(&shared).unwrap();
        let file = shared.join("file");
        let yaml = yaml.replace("SHARED", &shared.display().to_string());
        let (child, out) = fleet.start_run(&yaml, &[]);
        let _guard = KillOnPanic(child.id());
        wait_until("the step to write", || file.exists());
        fleet.agent = None;
        wait_until_frozen(&fleet);
        let frozen = fs::metadata(&file).unwrap().len();
        let mut other = fleet.agent("a2");
        end(child, &out, 0);
        fleet.agent = Some(fleet.agent("a1"));
        wait_until("nothing to be left", || fleet.containers(None).is_empty());
        assert_eq!(fs::metadata(&file).unwrap().len(), frozen, "it wrote when it was killed");
        other.kill();
    });
}

#[test]
fn what_an_agent_ran_that_is_gone_for_good_is_done_by_another_and_killed_where_it_was() {
    on_both(|tenon| {
        let args = ["--lease-ms", "2000", "--lease-margin-ms", "1000"];
        let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &args);
        let (child, out, _guard) = start_counting(&fleet, BRIEF);
        let before = fleet.containers(None);
        fleet.agent = None;
        let mut other = fleet.agent("a2");
        wait_until("the loss of the task", || saw(&out, "task-lost"));
        open_gate(&fleet);
        let events = end(child, &out, 0);
        let lost = kinds(&events, "task-lost");
        assert_eq!(lost.len(), 1);
        assert!(lost[0].to_string().contains("infra/agent-lost"), "{}", lost[0]);
        let left: Vec<String> = fleet.containers(Some("running"));
        assert!(before.iter().all(|id| !left.contains(id)), "what was lost does not act");
        // The agent returns, and learns that its attempts were moved.
        fleet.agent = Some(fleet.agent("a1"));
        wait_until("nothing to be left", || fleet.containers(None).is_empty());
        other.kill();
    });
}

#[test]
fn an_agent_that_is_told_to_stop_is_down_at_once() {
    on_both(|tenon| {
        // The lease is so long that it cannot expire during the test.
        let mut fleet =
            Fleet::start_on(tenon.allowing_its_directory(), 1, &["--lease-ms", "600000"]);
        let (child, out, _guard) = start_counting(&fleet, BRIEF);
        let mut first = fleet.agent.take().unwrap();
        fleet.agent = Some(fleet.agent("a2"));
        fleet.until_up("a2");
        signal(first.child.id(), Signal::TERM);
        wait_until("the first agent to end", || first.ended().is_some());
        open_gate(&fleet);
        let events = end(child, &out, 0);
        assert_eq!(kinds(&events, "task-end")[0]["agent"], "a2");
        assert_eq!(first.child.wait().unwrap().code(), Some(0), "{}", fleet.said_by("a1"));
        assert_eq!(fleet.json(&["agents", "show", "a1"])["state"], "stopped");
        fleet.ask(&["agents", "remove", "a1"]).expect(0);

        // The same applies to an idle agent.
        let mut idle = fleet.agent.take().unwrap();
        signal(idle.child.id(), Signal::TERM);
        assert_eq!(idle.child.wait().unwrap().code(), Some(0), "{}", fleet.said_by("a2"));
        fleet.ask(&["agents", "remove", "a2"]).expect(0);
    });
}

#[test]
fn an_agent_whose_name_was_taken_begins_a_new_life_when_the_other_is_gone() {
    let args = ["--lease-ms", "2000", "--lease-margin-ms", "1000"];
    let mut fleet = Fleet::start_on(Tenon::host(), 1, &args);
    let mut first = fleet.agent.take().unwrap();
    let other = fleet.tenon.dir().join("other");
    let mut second = fleet.agent_with("a1", &["--data-dir", other.to_str().unwrap()]);
    wait_until("the first to end", || first.child.try_wait().unwrap().is_some());
    second.kill();
    wait_until("the second to be down", || {
        fleet.json(&["agents", "show", "a1"])["state"] == "down"
    });

    let mut again = fleet.agent("a1");
    wait_until("its old life to be over", || again.child.try_wait().unwrap().is_some());
    assert!(fleet.said_by("a1").contains("conflict/agent-life-over"), "{}", fleet.said_by("a1"));
    fleet.agent = Some(fleet.agent("a1"));
    wait_until("it to be up", || fleet.json(&["agents", "show", "a1"])["state"] == "up");
}

#[test]
fn an_agent_raises_its_limit_of_open_files() {
    let fleet =
        Fleet::start_on(Tenon::host().wrapped_in(&["prlimit", "--nofile=256:1000"]), 1, &[]);
    let agent = fleet.agent.as_ref().unwrap().child.id();
    let limits = fs::read_to_string(format!("/proc/{agent}/limits")).unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    assert_eq!(line.split_whitespace().collect::<Vec<_>>(), ["1000", "1000", "files"]);
}
