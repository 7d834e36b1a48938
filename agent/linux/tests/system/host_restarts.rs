//! Tests of cluster agents with the host backend: their steps survive a crash of the agent, and
//! continue with the next agent process.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tenon_linux_backend::HostBackend;
use tenon_proto::agent::v1::{Ending, TaskInvocation, ended::Outcome, report::What};
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;

use crate::host_support::{self, Machine, backend, life, pod, step};
use crate::reports::{Reports, TIMEOUT};

/// Creates the backend of a restarted agent with the same directory and incarnation.
fn next_agent(machine: &Machine) -> HostBackend {
    backend(machine.data.path(), life(machine.data.path(), "life"))
}

/// Polls a future at most `times` times. Returns `None` if it has not finished by then, which
/// simulates a crash of the agent.
async fn run_until_crash<T>(work: impl Future<Output = T>, times: usize) -> Option<T> {
    let (mut work, mut left) = (pin!(work), times);
    let story = poll_fn(|context| {
        if left == 0 {
            return Poll::Ready(None);
        }
        left -= 1;
        work.as_mut().poll(context).map(Some)
    });
    tokio::time::timeout(TIMEOUT, story).await.expect("something happens within the bound")
}

/// Runs an agent until something was printed, and then simulates its crash.
async fn crash_after_output(work: impl Future<Output = Outcome>, reports: &Reports) {
    let printed = async {
        while reports.log().is_empty() {
            reports.printed.notified().await;
        }
    };
    tokio::select! {
        outcome = work => panic!("{outcome:?}"),
        printed = tokio::time::timeout(TIMEOUT, printed) => printed.unwrap(),
    }
}

/// Simulates a restarted agent: continues the attempt, or starts it if the crashed agent has not
/// started it.
async fn resume(
    next: &HostBackend,
    task: &TaskInvocation,
    reports: &Reports,
    cancel: &Cancel,
) -> Outcome {
    let attempt = task.attempt.as_ref().unwrap();
    if !next.recovered_work().await.unwrap().attempts.contains(attempt) {
        return next.run_task(task, reports, cancel).await;
    }
    let marks = reports.marks.lock().unwrap().clone();
    next.adopt(attempt, &marks, reports, cancel).await
}

async fn eventually_no_launcher(machine: &Machine) {
    let gone = async {
        while !machine.launchers().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, gone).await.unwrap();
}

#[tokio::test]
async fn repeated_crashes_lose_and_duplicate_nothing() {
    let count = "echo >> /workspace/ran; i=0
                 while [ $i -lt 400 ]; do echo $i; i=$((i+1)); [ $((i % 40)) = 0 ] && sleep 0.01; done
                 printf kept > /tekton/results/r";
    // The sidecar can receive SIGTERM repeatedly, because a restarted agent does not know whether
    // it was already sent.
    let side =
        "trap 'trap \"\" TERM; echo told; exit 0' TERM; echo up; while :; do sleep 0.02; done";
    let steps =
        json!([step("count", count), step("after", "wc -l < /workspace/ran; printf 'no newline'")]);
    let pod = pod(steps, json!([step("side", side)]));
    let counted: String = (0..400).map(|number| format!("{number}\n")).collect();
    for times in [2, 3, 5, 8, 13, 40] {
        let machine = Machine::of_agent();
        let (reports, cancel) = (Reports::default(), Cancel::default());
        let task = machine.task(&pod).await;
        let mut agents = 0;
        let outcome = loop {
            agents += 1;
            let next = next_agent(&machine);
            let work = resume(&next, &task, &reports, &cancel);
            if let Some(outcome) = run_until_crash(work, times).await {
                break outcome;
            }
        };
        assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
        eprintln!("{agents} agents that went on {times} times each");
        assert_eq!(reports.log_of(|container| container == "count"), counted);
        assert_eq!(reports.log_of(|container| container == "after"), "1\nno newline\n");
        let said = reports.log_of(|container| container == "side");
        // The shell may print a message about the terminated `sleep`.
        assert_eq!(said.replace("Terminated\n", ""), "up\ntold\n");
        let began = |what: &&What| matches!(what, What::StepStarted(_) | What::SidecarStarted(_));
        assert_eq!(reports.seen.lock().unwrap().iter().filter(began).count(), 3);
        let steps = reports.steps();
        assert_eq!(steps["count"].task_results["r"], "kept");
        assert_eq!(steps["after"].ending(), Ending::Completed);
        let Some(What::SidecarEnded(end)) = reports.seen.lock().unwrap().last().cloned() else {
            panic!("{:?}", reports.seen.lock().unwrap())
        };
        assert!(end.stopped && end.exit_code == 0, "{end:?}");
        machine.clean_up().await;
        assert!(machine.launchers().is_empty());
    }
}

#[tokio::test]
async fn restarted_agent_can_stop_and_kill_steps() {
    for kill in [false, true] {
        let machine = Machine::of_agent();
        let (reports, cancel) = (Reports::default(), Cancel::default());
        let script = if kill {
            "trap '' TERM; echo up; while :; do sleep 1; done"
        } else {
            "echo up; sleep 1000"
        };
        let task = machine.task(&pod(json!([step("s", script)]), json!([]))).await;
        crash_after_output(machine.backend.run_task(&task, &reports, &cancel), &reports).await;
        assert_eq!(machine.launchers().len(), 1, "it lives on");
        cancel.stop.cancel();
        if kill {
            cancel.kill.cancel();
        }
        let next = next_agent(&machine);
        let outcome = tokio::time::timeout(TIMEOUT, resume(&next, &task, &reports, &cancel)).await;
        assert!(matches!(outcome, Ok(Outcome::Stopped(_))), "{outcome:?}");
        assert_eq!(reports.steps()["s"].ending(), Ending::Cancelled);
        assert!(machine.launchers().is_empty());
        machine.clean_up().await;
    }
}

#[tokio::test]
async fn timeouts_apply_while_the_agent_is_down() {
    let machine = Machine::of_agent();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let mut slow = step("s", "echo up; sleep 1000");
    slow["timeout"] = json!("5s");
    let task = machine.task(&pod(json!([slow]), json!([]))).await;
    crash_after_output(machine.backend.run_task(&task, &reports, &cancel), &reports).await;
    eventually_no_launcher(&machine).await;
    let next = next_agent(&machine);
    let outcome = resume(&next, &task, &reports, &cancel).await;
    assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
    assert_eq!(reports.steps()["s"].ending(), Ending::TimeoutExceeded);
    machine.clean_up().await;
}

#[tokio::test]
async fn attempt_with_dead_processes_is_not_continued() {
    let machine = Machine::of_agent();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let steps = json!([step("s", "echo up; sleep 1000"), step("after", "true")]);
    let task = machine.task(&pod(steps, json!([]))).await;
    crash_after_output(machine.backend.run_task(&task, &reports, &cancel), &reports).await;
    for launcher in machine.launchers() {
        let _ = kill_process(Pid::from_raw(launcher).unwrap(), Signal::KILL);
    }
    eventually_no_launcher(&machine).await;
    let next = next_agent(&machine);
    let outcome = resume(&next, &task, &reports, &cancel).await;
    let Outcome::Infra(infra) = outcome else { panic!("{outcome:?}") };
    assert_eq!(infra.reason, "infra/agent-restarted");
    assert!(infra.message.contains("step-s no longer exist"), "{}", infra.message);
    assert!(!reports.steps().contains_key("s"));
    machine.clean_up().await;
}

#[tokio::test]
async fn new_incarnation_kills_the_steps_of_the_earlier_one() {
    let machine = Machine::of_agent();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let task = machine.task(&pod(json!([step("s", "echo up; sleep 1000")]), json!([]))).await;
    crash_after_output(machine.backend.run_task(&task, &reports, &cancel), &reports).await;
    let next = backend(machine.data.path(), life(machine.data.path(), "another"));
    assert!(next.reap().await.unwrap() >= 2);
    assert!(machine.launchers().is_empty());
    assert!(host_support::is_empty(&machine.data.path().join("pods")));
}

#[tokio::test]
async fn steps_of_a_local_run_end_with_the_process() {
    let machine = Machine::new();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let task = machine.task(&pod(json!([step("s", "echo up; sleep 1000")]), json!([]))).await;
    crash_after_output(machine.backend.run_task(&task, &reports, &cancel), &reports).await;
    eventually_no_launcher(&machine).await;
    machine.clean_up().await;
}
