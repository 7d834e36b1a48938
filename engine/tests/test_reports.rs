//! Tests of tasks whose test reports are missing or cut off.

use serde_json::{Value, json};

use super::sim::*;
use tenon_engine::Submission;
use tenon_engine::event::{Kind, Status};
use tenon_engine::report::{Ending, Outcome, Report, StepEnd};
use tenon_engine::test_summary::TestSummary;

const REPORTS: &str = "tenon.dev/test-reports";
const IF_MISSING: &str = "tenon.dev/incomplete-test-reports";

fn create_run(of_run: Value, of_task: Value) -> Submission {
    let mut test = task("test", &[], json!({}));
    test["taskSpec"]["metadata"] = json!({"annotations": of_task});
    let mut run = pipeline_run(json!({"pipelineSpec": {"tasks": [test]}}));
    run.run.metadata_mut().annotations = serde_json::from_value(of_run).unwrap();
    run
}

fn own_reports() -> Submission {
    create_run(json!({}), json!({REPORTS: "r.xml"}))
}

fn missing() -> TestSummary {
    let warnings = vec!["no test report matches r.xml".to_owned()];
    TestSummary { incomplete: true, warnings, ..TestSummary::default() }
}

fn cut_off() -> TestSummary {
    TestSummary { passed: 3, failed: 1, ..missing() }
}

/// Runs the only step of a run, and returns the status and the message of its task.
fn run_task(run: Submission, ending: Ending, tests: TestSummary) -> (Status, String) {
    let mut sim = Sim::new(run);
    let attempt = sim.start_next();
    sim.step_ended(&attempt, StepEnd { step: "s".to_owned(), ending, ..StepEnd::default() });
    sim.report(&attempt, Report::Tested { time: sim.now, tests: Box::new(tests) });
    sim.end_with_inputs(&attempt, Outcome::Ran, None);
    let end = sim.events.iter().find(|event| event.kind == Kind::TaskEnd).unwrap();
    (end.status.unwrap(), end.message.clone().unwrap_or_default())
}

#[test]
fn a_task_that_does_not_write_its_report_fails() {
    let (status, message) = run_task(own_reports(), Ending::Completed, missing());
    assert_eq!(status, Status::Failed);
    for part in ["no test report matches r.xml", IF_MISSING, "[tests/incomplete]"] {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn an_inherited_report_may_be_missing_but_not_cut_off() {
    let inherited = || create_run(json!({REPORTS: "r.xml"}), json!({}));
    assert_eq!(run_task(inherited(), Ending::Completed, missing()).0, Status::Succeeded);
    assert_eq!(run_task(inherited(), Ending::Completed, cut_off()).0, Status::Failed);
}

#[test]
fn the_setting_of_the_task_overrides_that_of_the_run() {
    for (of_run, own, status) in
        [("error", "warn", Status::Succeeded), ("warn", "error", Status::Failed)]
    {
        for tests in [missing(), cut_off()] {
            let run =
                create_run(json!({REPORTS: "r.xml", IF_MISSING: of_run}), json!({IF_MISSING: own}));
            assert_eq!(run_task(run, Ending::Completed, tests).0, status);
        }
    }
}

#[test]
fn a_skipped_step_only_explains_a_report_that_is_missing() {
    assert_eq!(run_task(own_reports(), Ending::Skipped, missing()).0, Status::Succeeded);
    assert_eq!(run_task(own_reports(), Ending::Skipped, cut_off()).0, Status::Failed);
    assert_eq!(run_task(own_reports(), Ending::Continued, missing()).0, Status::Failed);
}

#[test]
fn a_failed_step_remains_the_cause_of_the_failure() {
    let (status, message) = run_task(own_reports(), Ending::Error, missing());
    assert!(status == Status::Failed && !message.contains("tests/incomplete"), "{message}");
}
