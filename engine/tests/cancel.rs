//! Tests of the three ways to cancel a run.

use serde_json::{Value, json};

use super::sim::*;
use tenon_engine::cancellation::CancelCause;
use tenon_engine::command::CancelMode;
use tenon_engine::event::{Kind, Status};
use tenon_engine::report::{Ending, Outcome, StepEnd};
use tenon_engine::{Command, Report, Work};

/// Starts a run in which the task `slow` hangs and the task `next` waits for it. `report` is a
/// `finally` task.
fn hanging() -> Sim {
    let mut sim = Sim::new(pipeline(json!({
        "tasks": [task("slow", &[], json!({"retries": 3})), task("next", &[], json!({"runAfter": ["slow"]}))],
        "finally": [task("report", &[], json!({}))],
    })))
    .does("slow", &[AgentBehavior::Hangs]);
    sim.settle();
    sim
}

#[test]
fn cancelled_stops_everything_and_skips_finally() {
    let mut sim = hanging();
    sim.cancel(CancelMode::Cancelled);
    assert!(matches!(sim.engine.pending_work()[..], [Work::Stop { .. }]));
    assert!(sim.engine.outcome(sim.run).is_none(), "not before the agent confirms");
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Cancelled);
    let (status, reason, message) = sim.condition();
    assert_eq!((status.as_str(), reason.as_str()), ("False", "Cancelled"));
    assert_eq!(message, "PipelineRun \"pr\" was cancelled");
    assert_eq!(
        sim.task_condition("pr-slow"),
        (
            "False".to_owned(),
            "TaskRunCancelled".to_owned(),
            "TaskRun \"pr-slow\" was cancelled. TaskRun cancelled as the PipelineRun it belongs to has been cancelled.".to_owned()
        )
    );
    assert_eq!(
        sim.task_runs().len(),
        1,
        "cancelled TaskRuns are not retried, finally does not run"
    );
    assert_eq!(sim.pipeline_run().spec.status, "Cancelled");
    assert!(sim.skipped().is_empty());
    assert_eq!(
        sim.told()[2..],
        [
            "task-end slow cancelled",
            "task-skip next not-run",
            "task-skip report not-run",
            "run-end cancelled"
        ]
    );
}

#[test]
fn a_cancelled_task_without_an_agent_has_start_and_end_events() {
    let mut sim = Sim::new(pipeline(json!({"tasks": [task("t", &[], json!({}))]})));
    sim.pass_seconds(60);
    sim.cancel(CancelMode::Cancelled);
    sim.finish();
    assert_eq!(
        sim.told(),
        ["run-start", "task-start t", "task-end t cancelled", "run-end cancelled"]
    );
    assert!(sim.events.is_sorted_by_key(|event| event.time));
    assert_eq!(sim.events[2].duration_ms, Some(0));
    let start = &sim.events[1];
    assert_eq!(
        (start.agent.as_deref(), start.message.as_deref()),
        (None, Some("the task never started"))
    );
}

#[test]
fn cancelled_run_finally_stops_tasks_and_runs_finally() {
    let mut sim = hanging();
    sim.cancel(CancelMode::CancelledRunFinally);
    assert_eq!(sim.condition().1, "CancelledRunningFinally");
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Cancelled);
    assert_eq!(sim.condition().1, "Cancelled");
    assert_eq!(sim.task_condition("pr-report").0, "True");
    // The cancelled TaskRun counts as a failure, so the reason is the same as after a failed task.
    assert_eq!(sim.skipped(), map(&[("next", "PipelineRun was stopping")]));
}

#[test]
fn stopped_run_finally_lets_running_tasks_finish() {
    let mut sim = hanging();
    sim.cancel(CancelMode::StoppedRunFinally);
    assert_eq!(sim.condition().1, "StoppedRunningFinally");
    let work = sim.engine.pending_work();
    assert!(work.is_empty(), "nothing is stopped: {work:?}");
    let slow = sim.attempt("slow");
    let step = "s".to_owned();
    sim.step_ended(&slow, StepEnd { step, ..StepEnd::default() });
    sim.end(&slow, Outcome::Ran);
    sim.finish();
    assert_eq!(sim.condition().1, "Cancelled");
    assert_eq!(sim.task_condition("pr-slow").1, "Succeeded");
    assert_eq!(sim.task_condition("pr-report").1, "Succeeded");
    assert_eq!(sim.skipped(), map(&[("next", "PipelineRun was gracefully stopped")]));
}

#[test]
fn a_failed_run_in_mode_stopped_run_finally_counts_as_failed() {
    let mut sim = Sim::new(pipeline(json!({"tasks": [task("slow", &[], json!({}))]})))
        .does("slow", &[AgentBehavior::Hangs]);
    sim.settle();
    sim.cancel(CancelMode::StoppedRunFinally);
    let slow = sim.attempt("slow");
    sim.end(&slow, Outcome::Ran);
    assert_eq!(sim.finish().status, Status::Failed);
    assert_eq!(sim.condition().1, "Failed");
}

#[test]
fn only_a_stricter_cancel_mode_replaces_an_earlier_one() {
    let mut sim = hanging();
    sim.cancel(CancelMode::StoppedRunFinally);
    sim.cancel(CancelMode::Cancelled);
    sim.cancel(CancelMode::CancelledRunFinally);
    assert_eq!(sim.finish().status, Status::Cancelled);
    assert_eq!(sim.task_runs().len(), 1);
}

#[test]
fn cancelling_a_run_twice_has_no_further_effect() {
    for mode in
        [CancelMode::Cancelled, CancelMode::CancelledRunFinally, CancelMode::StoppedRunFinally]
    {
        let mut sim = hanging();
        sim.cancel(mode);
        let (engine, told) = (sim.engine.clone(), sim.events.len());
        sim.cancel(mode);
        assert_eq!((&sim.engine, sim.events.len()), (&engine, told), "{mode:?}");
    }
    let mut sim = hanging();
    sim.cancel(CancelMode::Cancelled);
    sim.finish();
    let told = sim.events.len();
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(sim.events.len(), told, "a run that is over stays as it ended");
}

#[test]
fn stricter_cancel_modes_can_follow_each_other() {
    let mut sim = hanging().does("report", &[AgentBehavior::Hangs]);
    sim.cancel(CancelMode::StoppedRunFinally);
    assert!(sim.engine.pending_work().is_empty(), "running tasks finish");
    assert_eq!(sim.condition().1, "StoppedRunningFinally");
    sim.cancel(CancelMode::CancelledRunFinally);
    assert!(matches!(sim.engine.pending_work()[..], [Work::Stop { .. }]), "now they are stopped");
    sim.settle();
    assert_eq!(sim.condition().1, "CancelledRunningFinally");
    assert_eq!(sim.pipeline_run().spec.status, "CancelledRunFinally");
    let report = sim.attempt("report");
    sim.cancel(CancelMode::Cancelled);
    let work = sim.engine.pending_work();
    assert!(
        matches!(&work[..], [Work::Stop { attempt, .. }] if *attempt == report),
        "finally is stopped too: {work:?}"
    );
    assert_eq!(sim.finish().status, Status::Cancelled);
    assert_eq!(sim.task_condition("pr-report").1, "TaskRunCancelled");
    assert_eq!(sim.condition().1, "Cancelled");
}

#[test]
fn a_cancelled_task_run_contains_the_reason_and_its_interrupted_steps() {
    let mut sim = Sim::new(task_run(json!({
        "retries": 2,
        "taskSpec": {"steps": [
            {"name": "one", "image": "busybox", "script": "sleep 60"},
            {"name": "two", "image": "busybox", "script": "echo"},
        ]},
    })))
    .does("tr", &[AgentBehavior::Hangs]);
    sim.settle();
    sim.cancel(CancelMode::Cancelled);
    let attempt = sim.attempt("tr");
    let end = StepEnd {
        step: "one".to_owned(),
        exit_code: 137,
        ending: Ending::Cancelled,
        ..StepEnd::default()
    };
    sim.step_ended(&attempt, end);
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Cancelled);
    let (_, reason, message) = sim.condition();
    assert_eq!(reason, "TaskRunCancelled");
    assert_eq!(message, "TaskRun \"tr\" was cancelled. by a test");
    let status = sim.task_runs()["tr"].status.clone().expect("a status");
    for step in &status.steps {
        let terminated = step.terminated.as_ref().expect("terminated");
        assert_eq!(terminated.exit_code, 1);
        assert_eq!(terminated.reason, "TaskRunCancelled");
        assert_eq!(step.termination_reason, "TaskRunCancelled");
        let name = &step.name;
        assert_eq!(
            terminated.message,
            format!("Step {name} terminated as pod tr-pod is terminated")
        );
    }
}

#[test]
fn waiting_tasks_are_cancelled_immediately() {
    let tasks: Vec<_> = (0..3).map(|i| task(&format!("t{i}"), &[], json!({}))).collect();
    let mut submission = pipeline(json!({"tasks": tasks}));
    submission.parallel = Some(1);
    let mut sim = Sim::new(submission);
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(sim.engine.outcome(sim.run).expect("over").status, Status::Cancelled);
    assert_eq!(sim.status().child_references.len(), 3);
    assert!(sim.task_runs()["pr-t0"].status.as_ref().expect("a status").pod_name.is_empty());
}

#[test]
fn a_task_that_succeeds_before_it_is_stopped_counts_as_succeeded() {
    let mut sim = hanging();
    sim.cancel(CancelMode::CancelledRunFinally);
    let slow = sim.attempt("slow");
    let step = "s".to_owned();
    sim.step_ended(&slow, StepEnd { step, ..StepEnd::default() });
    sim.end(&slow, Outcome::Ran);
    assert_eq!(sim.task_condition("pr-slow").1, "Succeeded");
    sim.finish();
    assert_eq!(sim.condition().1, "Cancelled");
}

#[test]
fn an_abandoned_run_ends_as_infrastructure_failure() {
    let mut sim = hanging();
    sim.apply(Command::Abandon {
        time: sim.now,
        run: sim.run,
        message: "the coordinator died".to_owned(),
    });
    let outcome = sim.engine.outcome(sim.run).expect("over");
    assert_eq!(outcome.status, Status::InfraFailed);
    assert_eq!(sim.told().last().map(String::as_str), Some("run-end infrafailed"));
    assert_eq!(sim.condition().2, "the coordinator died");
    assert!(matches!(sim.engine.pending_work()[..], [Work::EndRun { .. }]));
    assert!(sim.engine.remove(sim.run));
    assert!(sim.engine.pending_work().is_empty());
}

/// `tkn taskrun cancel` cancels a single task of a PipelineRun.
#[test]
fn a_cancelled_task_ends_the_run_after_its_finally_tasks() {
    let mut sim = hanging();
    let cancel = |sim: &mut Sim, task_run: &str| {
        let (time, run) = (sim.now, sim.run);
        let (task_run, message) = (task_run.to_owned(), "by a user".to_owned());
        sim.apply(Command::CancelTask { time, run, task_run, by: "bob".to_owned(), message });
    };
    cancel(&mut sim, "pr-unknown");
    assert_eq!(sim.engine.pending_work(), []);
    cancel(&mut sim, "pr-slow");
    let outcome = sim.finish();
    assert_eq!((outcome.status, &*outcome.reason), (Status::Cancelled, "Cancelled"));
    let (_, reason, message) = sim.task_condition("pr-slow");
    assert_eq!(
        (&*reason, &*message),
        ("TaskRunCancelled", "TaskRun \"pr-slow\" was cancelled. by a user")
    );
    let names: Vec<String> = sim.task_runs().into_keys().collect();
    assert_eq!(
        names,
        ["pr-report", "pr-slow"],
        "the task is not retried, and its successor does not start"
    );
}

fn final_cancellation(sim: &mut Sim) -> Value {
    sim.finish();
    json!(sim.events.last().expect("the end of the run").cancellation)
}

#[test]
fn the_end_of_a_run_names_its_first_cancellation() {
    let by_ann = json!({"cause": "request", "by": "ann", "message": "by a test"});
    for status in ["", "PipelineRunPending"] {
        let spec = json!({"tasks": [task("slow", &[], json!({}))]});
        let mut run = pipeline_run(json!({"status": status, "pipelineSpec": spec}));
        run.can_be_released = true;
        let mut sim = Sim::new(run).does("slow", &[AgentBehavior::Hangs]);
        sim.settle();
        sim.cancel(CancelMode::StoppedRunFinally);
        let (time, run, mode) = (sim.now, sim.run, CancelMode::Cancelled);
        let (canceller, message) = (CancelCause::Deletion.into(), String::new());
        sim.apply(Command::Cancel { time, run, mode, canceller, message });
        assert_eq!(final_cancellation(&mut sim), by_ann, "{status}");
        assert_eq!(sim.condition().2, "PipelineRun \"pr\" was cancelled");
    }
}

#[test]
fn a_run_names_a_cancelled_task_or_its_own_specification_as_the_cause() {
    let spec = json!({"tasks": [task("slow", &[], json!({}))]});
    let submitted = pipeline_run(json!({"status": "Cancelled", "pipelineSpec": spec}));
    let mut sim = Sim::new(submitted);
    assert_eq!(final_cancellation(&mut sim), json!({"cause": "submission"}));

    let mut sim = Sim::new(pipeline(spec));
    let (time, run, task_run) = (sim.now, sim.run, "pr-slow".to_owned());
    sim.apply(Command::CancelTask {
        time,
        run,
        task_run,
        by: "bob".into(),
        message: String::new(),
    });
    let expected =
        json!({"cause": "task", "by": "bob", "message": "its TaskRun pr-slow was cancelled"});
    assert_eq!(final_cancellation(&mut sim), expected);
}

#[test]
fn only_a_step_that_has_exited_by_itself_has_an_exit_code_in_its_event() {
    let steps = ["failed", "timed-out", "cancelled", "skipped", "lost", "not-run"]
        .map(|name| json!({"name": name, "image": "busybox", "script": "echo"}));
    let sidecars = json!([{"name": "db", "image": "busybox"}]);
    let run = task_run(json!({"taskSpec": {"steps": steps, "sidecars": sidecars}}));
    let mut sim = Sim::new(run);
    let (attempt, time) = (sim.start_next(), sim.now);
    sim.report(&attempt, Report::SidecarStarted { time, sidecar: "db".to_owned() });
    for (step, ending, started_at) in [
        ("failed", Ending::Error, Some(time)),
        ("timed-out", Ending::TimeoutExceeded, Some(time)),
        ("cancelled", Ending::Cancelled, Some(time)),
        ("skipped", Ending::Skipped, None),
    ] {
        let (step, exit_code) = (step.to_owned(), 1);
        sim.step_ended(
            &attempt,
            StepEnd { step, exit_code, ending, started_at, ..StepEnd::default() },
        );
    }
    sim.report(&attempt, Report::StepStarted { time, step: "lost".to_owned() });
    let (reason, message) = ("infra/agent-lost".to_owned(), String::new());
    sim.end(&attempt, Outcome::Infra { reason, message });

    let ends = sim.events.iter().filter(|end| matches!(end.kind, Kind::StepEnd | Kind::SidecarEnd));
    let ends: Vec<Value> =
        ends.map(|end| json!([end.status, end.exit_code, end.duration_ms.is_some()])).collect();
    let expected = json!([
        ["failed", 1, true],
        ["timeout", null, true],
        ["cancelled", null, true],
        ["skipped", null, false],
        ["infrafailed", null, true],
        ["not-run", null, false],
        ["infrafailed", null, true],
    ]);
    assert_eq!(json!(ends), expected);
}
