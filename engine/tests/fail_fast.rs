//! Tests of `tenon.dev/fail-fast`, which stops a run or a matrix at its first failure.

use serde_json::{Value, json};
use tenon_tekton::Object;
use tenon_tekton::v1::ParamValue;

use super::sim::AgentBehavior::{Hangs, IsLost};
use super::sim::*;
use tenon_engine::Submission;
use tenon_engine::event::{Kind, Status};

const KEY: &str = "tenon.dev/fail-fast";

fn failing_fast(spec: Value) -> Submission {
    let mut submission = pipeline(spec);
    submission.run.metadata_mut().annotations.insert(KEY.into(), "true".into());
    submission
}

fn plain(name: &str) -> Value {
    task(name, &[], json!({}))
}

/// Creates a task with the three rows `a`, `b` and `c`, and this value of the annotation.
fn matrix(name: &str, value: &str) -> Value {
    let rows = json!({"matrix": {"params": [{"name": "os", "value": ["a", "b", "c"]}]}});
    let mut task = task(name, &[], rows);
    task["taskSpec"]["metadata"] = json!({"annotations": {KEY: value}});
    task
}

/// Returns the name and the status of each TaskRun that has ended, sorted by name.
fn ends(sim: &Sim) -> String {
    let events = sim.events.iter().filter(|event| event.kind == Kind::TaskEnd);
    let mut ends: Vec<String> = events
        .map(|event| {
            format!("{} {:?}", &event.task_run.as_ref().unwrap()[3..], event.status.unwrap())
        })
        .collect();
    ends.sort();
    ends.join(", ")
}

fn end_message<'a>(sim: &'a Sim, task_run: &str) -> &'a str {
    let mut ends = sim.events.iter().filter(|event| event.kind == Kind::TaskEnd);
    let end = ends.find(|event| event.task_run.as_deref() == Some(task_run));
    end.and_then(|event| event.message.as_deref()).expect(task_run)
}

#[test]
fn the_first_failure_cancels_the_other_tasks_and_finally_still_runs() {
    let seen = "$(tasks.lint.status) $(tasks.slow.status) $(tasks.slow.reason) $(tasks.later.status) $(tasks.status)";
    let mut submission = failing_fast(json!({
        "tasks": [
            plain("slow"), plain("lint"), plain("queued"),
            task("later", &[], json!({"runAfter": ["slow"]})),
        ],
        "finally": [task("report", &[], json!({"params": [{"name": "seen", "value": seen}]}))],
    }));
    submission.parallel = Some(2);
    let mut sim = Sim::with_export(submission).does("slow", &[Hangs]).does("lint", &[fails()]);
    let outcome = sim.finish();
    assert_eq!((outcome.status, outcome.reason.as_str()), (Status::Failed, "Failed"));
    assert_eq!(
        outcome.message,
        "Tasks Completed: 4 (Failed: 1, Cancelled 2), Skipped: 1; stopped early because task \"lint\" failed"
    );
    assert_eq!(ends(&sim), "lint Failed, queued Cancelled, report Succeeded, slow Cancelled");
    assert_eq!(
        end_message(&sim, "pr-slow"),
        "TaskRun \"pr-slow\" was cancelled. Task \"lint\" failed, and tenon.dev/fail-fast is set."
    );
    assert_eq!(sim.skipped(), map(&[("later", "PipelineRun was stopping")]));
    assert_eq!(
        sim.task_runs()["pr-report"].spec.params[0].value,
        ParamValue::from("Failed Failed TaskRunCancelled None Failed")
    );
}

#[test]
fn a_failed_row_stops_the_run_before_its_matrix_has_ended() {
    let spec = json!({"tasks": [matrix("test", "false"), plain("slow")]});
    let mut sim = Sim::new(failing_fast(spec))
        .does("test-0", &[Hangs])
        .does("test-1", &[fails()])
        .does("test-2", &[Hangs])
        .does("slow", &[Hangs]);
    assert_eq!(sim.finish().status, Status::Failed);
    assert_eq!(ends(&sim), "slow Cancelled, test-0 Cancelled, test-1 Failed, test-2 Cancelled");
    assert!(end_message(&sim, "pr-slow").contains("Task \"test (os=b)\" failed"));
}

#[test]
fn a_matrix_only_cancels_its_own_rows_and_counts_as_failed() {
    let reason = json!({"params": [{"name": "reason", "value": "$(tasks.test.reason)"}]});
    let spec = json!({
        "tasks": [matrix("test", "true"), plain("other")],
        "finally": [task("report", &[], reason)],
    });
    let mut sim = Sim::with_export(pipeline(spec))
        .does("test-0", &[Hangs])
        .does("test-1", &[fails()])
        .does("test-2", &[Hangs]);
    let outcome = sim.finish();
    assert_eq!(outcome.status, Status::Failed);
    assert_eq!(outcome.message, "Tasks Completed: 3 (Failed: 1, Cancelled 0), Skipped: 0");
    assert_eq!(
        ends(&sim),
        "other Succeeded, report Succeeded, test-0 Cancelled, test-1 Failed, test-2 Cancelled"
    );
    assert_eq!(sim.task_runs()["pr-report"].spec.params[0].value, ParamValue::from("StepFailed"));
    let explained = &sim.engine.explain(RUN).unwrap().tasks[0];
    assert_eq!(explained.status, Some(Status::Failed));
    assert!(explained.message.starts_with("StepFailed"), "{}", explained.message);
}

#[test]
fn the_value_of_a_run_does_not_replace_that_of_a_matrix() {
    let mut submission = pipeline(json!({"tasks": [matrix("test", "true")]}));
    submission.run.metadata_mut().annotations.insert(KEY.into(), "false".into());
    let mut sim = Sim::new(submission).does("test-0", &[fails()]).does("test-1", &[Hangs]);
    sim.settle();
    assert!(ends(&sim).contains("test-1 Cancelled"), "{}", ends(&sim));
}

#[test]
fn retried_and_ignored_failures_cancel_nothing() {
    let mut ignored = matrix("ignored", "true");
    ignored["onError"] = json!("continue");
    let spec =
        json!({"tasks": [task("flaky", &[], json!({"retries": 1})), ignored, plain("slow")]});
    let mut sim = Sim::new(failing_fast(spec))
        .does("flaky", &[fails(), succeeds()])
        .does("ignored-0", &[fails()])
        .does("ignored-1", &[Hangs])
        .does("slow", &[Hangs]);
    sim.settle();
    assert_eq!(ends(&sim), "flaky Succeeded, ignored-0 Failed, ignored-2 Succeeded");
}

#[test]
fn a_failed_finally_task_only_cancels_the_rows_of_its_own_matrix() {
    let spec = json!({
        "tasks": [plain("build")],
        "finally": [matrix("notify", "true"), plain("clean")],
    });
    let mut sim = Sim::new(failing_fast(spec))
        .does("notify-0", &[fails()])
        .does("notify-1", &[Hangs])
        .does("notify-2", &[Hangs])
        .does("clean", &[Hangs]);
    sim.settle();
    assert_eq!(
        ends(&sim),
        "build Succeeded, notify-0 Failed, notify-1 Cancelled, notify-2 Cancelled"
    );
}

#[test]
fn a_final_infrastructure_failure_stays_the_status_of_the_run() {
    let spec = json!({"tasks": [matrix("test", "true"), plain("slow")]});
    let mut sim = Sim::new(failing_fast(spec))
        .does("test-0", &[Hangs])
        .does("test-1", &[IsLost])
        .does("slow", &[Hangs]);
    assert_eq!(sim.finish().status, Status::InfraFailed);
    assert_eq!(
        ends(&sim),
        "slow Cancelled, test-0 Cancelled, test-1 InfraFailed, test-2 Succeeded"
    );
}

#[test]
fn a_missing_result_cancels_the_other_tasks() {
    let uses = json!({"params": [{"name": "p", "value": "$(tasks.silent.results.r)"}]});
    let spec = json!({"tasks": [task("silent", &["r"], json!({})), task("user", &[], uses), plain("slow")]});
    let mut sim = Sim::new(failing_fast(spec)).does("slow", &[Hangs]);
    let outcome = sim.finish();
    assert_eq!((outcome.status, &*outcome.reason), (Status::Failed, "PipelineValidationFailed"));
    assert!(end_message(&sim, "pr-slow").contains("Task \"user\" failed"));
}

#[test]
fn child_pipelines_and_custom_tasks_are_cancelled_with_the_cause() {
    let child = json!({"tasks": [plain("work")], "finally": [plain("tidy")]});
    let spec = json!({"tasks": [
        {"name": "child", "pipelineSpec": child},
        {"name": "wait", "taskRef": {"apiVersion": "example.dev/v1", "kind": "Wait"}},
        plain("lint"),
    ]});
    let mut sim =
        Sim::with_export(failing_fast(spec)).does("child-work", &[Hangs]).does("lint", &[fails()]);
    assert_eq!(sim.finish().status, Status::Failed);
    assert_eq!(
        ends(&sim),
        "child Cancelled, child-tidy Succeeded, child-work Cancelled, lint Failed, wait Cancelled"
    );
    for name in ["pr-child", "pr-child-work", "pr-wait"] {
        let message = end_message(&sim, name);
        assert!(message.contains("ask \"lint\" failed"), "{message}");
    }
}

#[test]
fn a_failure_in_a_child_pipeline_stops_the_child_and_then_its_parent() {
    let child = json!({"tasks": [plain("work"), plain("lint")]});
    let spec = json!({"tasks": [{"name": "child", "pipelineSpec": child}, plain("slow")]});
    let mut sim = Sim::new(failing_fast(spec))
        .does("child-work", &[Hangs])
        .does("child-lint", &[fails()])
        .does("slow", &[Hangs]);
    assert_eq!(sim.finish().status, Status::Failed);
    assert_eq!(ends(&sim), "child Failed, child-lint Failed, child-work Cancelled, slow Cancelled");
    assert!(end_message(&sim, "pr-slow").contains("Task \"child/lint\" failed"));
}

#[test]
fn a_pipeline_can_set_the_annotation_for_its_runs() {
    let mut submission = pipeline_run(json!({"pipelineRef": {"name": "ci"}}));
    let object = json!({
        "metadata": {"name": "ci", "annotations": {KEY: "true"}},
        "spec": {"tasks": [plain("lint"), plain("slow")]},
    });
    submission.pipelines.insert("ci".into(), serde_json::from_value(object).unwrap());
    let mut sim = Sim::new(submission).does("lint", &[fails()]).does("slow", &[Hangs]);
    sim.settle();
    assert_eq!(ends(&sim), "lint Failed, slow Cancelled");
}

#[test]
fn an_invalid_value_rejects_the_run() {
    let mut of_run = pipeline(json!({"tasks": [plain("t")]}));
    of_run.run.metadata_mut().annotations.insert(KEY.into(), "yes".into());
    let of_task = pipeline(json!({"tasks": [matrix("t", "yes")]}));
    for (submission, owner) in [(of_run, ""), (of_task, " of task \"t\"")] {
        let mut sim = Sim::new(submission);
        let outcome = sim.finish();
        assert!(outcome.rejected && outcome.reason == "InvalidTenonAnnotation", "{outcome:?}");
        let expected = format!("{KEY}{owner} has the invalid value \"yes\": use true or false");
        assert_eq!(outcome.message, expected);
        assert!(matches!(sim.engine.objects(RUN)[..], [Object::PipelineRun(_)]));
    }
}
