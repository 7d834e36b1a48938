//! Tests of the timeouts of TaskRuns and PipelineRuns.

use serde_json::json;

use super::sim::*;
use tenon_engine::event::Status;

#[test]
fn each_attempt_has_its_own_timeout() {
    let mut sim = Sim::new(task_run(json!({
        "timeout": "2s",
        "retries": 1,
        "taskSpec": {"steps": [{"name": "s", "image": "busybox", "script": "sleep 60"}]},
    })))
    .does("tr", &[AgentBehavior::Hangs]);
    let begin = sim.now;
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Timeout);
    assert!(outcome.timed_out);
    assert_eq!(sim.now.0 - begin.0, 4000);
    let (_, reason, message) = sim.condition();
    assert_eq!(reason, "TaskRunTimeout");
    assert_eq!(message, "TaskRun \"tr\" failed to finish within \"2s\"");
    let status = sim.task_runs()["tr"].status.clone().expect("a status");
    assert_eq!(status.retries_status.len(), 1);
    assert_eq!(status.steps[0].termination_reason, "TaskRunTimeout");
}

#[test]
fn a_timeout_without_an_agent_does_not_reject_the_run() {
    let mut sim = Sim::new(pipeline_run(json!({
        "pipelineSpec": {"tasks": [task("t", &[], json!({"timeout": "1s"}))]},
    })));
    sim.pass_to_deadline();
    let outcome = sim.engine.outcome(sim.run).expect("the end");
    assert_eq!(sim.task_condition("pr-t").1, "TaskRunTimeout");
    assert_eq!((outcome.status, outcome.rejected), (Status::Failed, false));
}

#[test]
fn a_timeout_while_the_cluster_cannot_start_the_task_names_the_cause() {
    for (reason, status) in
        [("infra/no-store", Status::InfraFailed), ("infra/no-room", Status::Failed)]
    {
        let tasks = [task("t", &[], json!({"timeout": "1s"}))];
        let mut sim = Sim::new(pipeline(json!({"tasks": tasks})));
        let Some(tenon_engine::Work::Place { attempt, .. }) = sim.engine.pending_work().pop()
        else {
            panic!("nothing to place");
        };
        let (reason, message) = (reason.to_owned(), "the cause".to_owned());
        sim.apply(tenon_engine::Command::Defer { time: sim.now, attempt, reason, message });
        sim.pass_to_deadline();
        assert_eq!(sim.engine.outcome(sim.run).expect("the end").status, status);
        let (_, reason, message) = sim.task_condition("pr-t");
        assert_eq!(reason, "TaskRunTimeout");
        assert_eq!(message.contains("the cause"), status == Status::InfraFailed, "{message}");
    }
}

#[test]
fn the_pipeline_timeout_cancels_and_skips_finally() {
    let mut sim = Sim::new(pipeline_run(json!({
        "timeouts": {"pipeline": "3s"},
        "pipelineSpec": {
            "tasks": [task("slow", &[], json!({})), task("next", &[], json!({"runAfter": ["slow"]}))],
            "finally": [task("f", &[], json!({}))],
        },
    })))
    .does("slow", &[AgentBehavior::Hangs]);
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Timeout);
    let (status, reason, message) = sim.condition();
    assert_eq!((status.as_str(), reason.as_str()), ("False", "PipelineRunTimeout"));
    assert_eq!(message, "PipelineRun \"pr\" failed to finish within \"3s\"");
    assert_eq!(
        sim.task_condition("pr-slow").2,
        "TaskRun \"pr-slow\" was cancelled. TaskRun cancelled as the PipelineRun it belongs to has timed out."
    );
    assert_eq!(sim.task_runs().len(), 1);
    assert!(sim.told().contains(&"task-skip f not-run".to_owned()));
}

#[test]
fn the_tasks_timeout_still_runs_finally() {
    let mut sim = Sim::new(pipeline_run(json!({
        "timeouts": {"pipeline": "60s", "tasks": "3s", "finally": "30s"},
        "pipelineSpec": {
            "tasks": [task("slow", &[], json!({})), task("next", &[], json!({"runAfter": ["slow"]}))],
            "finally": [task("f", &[], json!({}))],
        },
    })))
    .does("slow", &[AgentBehavior::Hangs]);
    sim.settle();
    sim.pass_seconds(3);
    assert_eq!(sim.condition().1, "PipelineRunTimeoutRunningFinally");
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Timeout);
    assert_eq!(
        sim.condition().2,
        "PipelineRun \"pr\" failed due to tasks failed to finish within \"3s\""
    );
    assert_eq!(sim.task_condition("pr-slow").1, "TaskRunCancelled");
    assert_eq!(sim.task_condition("pr-f").1, "Succeeded");
}

#[test]
fn the_tasks_timeout_does_not_apply_to_finally_tasks() {
    let mut sim = Sim::new(pipeline_run(json!({
        "timeouts": {"pipeline": "60s", "tasks": "3s"},
        "pipelineSpec": {
            "tasks": [task("quick", &[], json!({}))],
            "finally": [task("f", &[], json!({}))],
        },
    })))
    .does("f", &[AgentBehavior::Hangs]);
    sim.settle();
    sim.pass_seconds(10);
    let attempt = sim.attempt("f");
    let end = tenon_engine::report::StepEnd { step: "s".to_owned(), ..Default::default() };
    sim.step_ended(&attempt, end);
    sim.end(&attempt, tenon_engine::report::Outcome::Ran);
    assert_eq!(sim.finish().status, Status::Succeeded);
}

#[test]
fn the_finally_timeout_fails_the_run() {
    // The default for `timeouts.finally` is the difference between the other two timeouts.
    let mut sim = Sim::new(pipeline_run(json!({
        "timeouts": {"pipeline": "10s", "tasks": "6s"},
        "pipelineSpec": {
            "tasks": [task("quick", &[], json!({}))],
            "finally": [task("f", &[], json!({}))],
        },
    })))
    .does("f", &[AgentBehavior::Hangs]);
    let begin = sim.now;
    let outcome = sim.finish();
    assert_eq!(sim.now.0 - begin.0, 4000);
    assert_eq!(outcome.status, Status::Failed);
    assert_eq!(sim.condition().1, "Failed");
    assert_eq!(sim.condition().2, "Tasks Completed: 2 (Failed: 1, Cancelled 0), Skipped: 0");
    assert_eq!(sim.task_condition("pr-f").1, "TaskRunCancelled");
}

#[test]
fn a_timeout_of_zero_means_no_limit() {
    let mut sim = Sim::new(pipeline_run(json!({
        "timeouts": {"pipeline": "0s"},
        "pipelineSpec": {"tasks": [task("slow", &[], json!({"timeout": "0s"}))]},
    })))
    .does("slow", &[AgentBehavior::Hangs]);
    sim.settle();
    assert_eq!(sim.engine.next_deadline(), None);
}

#[test]
fn the_default_timeout_is_one_hour_without_the_time_in_the_queue() {
    let mut submission = pipeline_run(json!({
        "timeouts": {"pipeline": "0s"},
        "pipelineSpec": {"tasks": [task("a", &[], json!({})), task("b", &[], json!({}))]},
    }));
    submission.parallel = Some(1);
    let mut sim =
        Sim::new(submission).does("a", &[AgentBehavior::Hangs]).does("b", &[AgentBehavior::Hangs]);
    let begin = sim.now;
    sim.finish();
    assert_eq!(sim.now.0 - begin.0, 2 * 3_600_000);
    assert_eq!(sim.task_condition("pr-b").1, "TaskRunTimeout");
}
