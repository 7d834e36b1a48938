//! Tests of reruns that repeat only some rows of a matrix.

use serde_json::{Value, json};
use tenon_tekton::v1::ParamValue;

use super::rerun::AGAIN;
use super::sim::*;
use tenon_engine::event::{Kind, Status};
use tenon_engine::{Rerun, RunId, Submission};

const THIRD: RunId = RunId(ulid::Ulid(9));

/// Creates a run in which `collect` reads the results of the three rows of `test`.
fn three_rows(build: Value) -> Submission {
    let mut collect = task(
        "collect",
        &[],
        json!({"params": [
            {"name": "all", "value": "$(tasks.test.results.r[*])"},
            {"name": "count", "value": "$(tasks.test.matrix.length)"},
        ]}),
    );
    collect["taskSpec"]["params"][0]["type"] = json!("array");
    pipeline(json!({"tasks": [
        task("build", &[], build),
        task("test", &["r"], json!({
            "runAfter": ["build"],
            "matrix": {"params": [{"name": "os", "value": ["a", "b", "c"]}]},
        })),
        collect,
    ]}))
}

/// Executes a run in which the tasks `failing` fail. Each other row returns its index and `mark`.
fn execute(submission: &Submission, mark: &str, failing: &[&str]) -> Sim {
    let mut sim = Sim::with_export(submission.clone());
    for row in 0..3 {
        let results = writes(&[("r", &format!("{row}{mark}"))]);
        sim = sim.does(&format!("test-{row}"), &[AgentBehavior::Succeeds(results)]);
    }
    sim = failing.iter().fold(sim, |sim, task| sim.does(task, &[fails()]));
    sim.finish();
    sim
}

/// Returns the rerun of the failed tasks. It has another name, like a run with `generateName`.
fn from_failed(submission: &Submission, sim: &Sim, id: RunId, name: &str) -> Submission {
    let rerun = Rerun::from_failed(submission, &sim.engine.objects(sim.run)).expect("a rerun");
    let mut again = submission.again(id, rerun);
    name.clone_into(&mut again.run.metadata_mut().name);
    again
}

fn executed(sim: &Sim) -> Vec<String> {
    sim.task_runs().into_keys().collect()
}

fn collected(sim: &Sim, task_run: &str) -> Value {
    let params = sim.task_runs()[task_run].spec.params.clone();
    json!(params.into_iter().map(|param| param.value).collect::<Vec<ParamValue>>())
}

#[test]
fn a_rerun_repeats_only_the_failed_row_and_keeps_the_order_of_the_results() {
    let submission = three_rows(json!({}));
    let first = execute(&submission, "old", &["test-1"]);
    let again = from_failed(&submission, &first, AGAIN, "a");
    let second = execute(&again, "new", &[]);
    assert_eq!(second.engine.outcome(AGAIN).unwrap().status, Status::Succeeded);
    assert_eq!(executed(&second), ["a-collect", "a-test-1"]);
    assert_eq!(collected(&second, "a-collect"), json!([["0old", "1new", "2old"], "3"]));

    let skips = second.events.iter().filter(|event| event.kind == Kind::TaskSkip);
    let rows = skips.filter_map(|event| Some((event.matrix.as_ref()?.index, event.kept_from()?)));
    assert_eq!(rows.collect::<Vec<_>>(), [(0, RUN), (2, RUN)]);
    let rerun = again.rerun.unwrap();
    assert!(rerun.keeps(RUN, "test", "pr-test-0") && rerun.keeps(RUN, "test", "pr-test-2"));
    assert!(!rerun.keeps(RUN, "test", "pr-test-1") && !rerun.keeps(AGAIN, "test", "pr-test-0"));
}

#[test]
fn a_chain_of_reruns_collects_the_rows_of_all_its_runs() {
    let submission = three_rows(json!({}));
    let first = execute(&submission, "first", &["test-0", "test-2"]);
    let submission = from_failed(&submission, &first, AGAIN, "z");
    let second = execute(&submission, "second", &["test-2"]);
    assert_eq!(executed(&second), ["z-test-0", "z-test-2"]);
    let submission = from_failed(&submission, &second, THIRD, "a");
    let third = execute(&submission, "third", &["collect"]);
    assert_eq!(executed(&third), ["a-collect", "a-test-2"]);

    let submission = from_failed(&submission, &third, RunId(ulid::Ulid(10)), "m");
    let last = execute(&submission, "last", &[]);
    assert_eq!(executed(&last), ["m-collect"]);
    assert_eq!(collected(&last, "m-collect"), json!([["0second", "1first", "2third"], "3"]));
    let rerun = submission.rerun.unwrap();
    assert_eq!(rerun.source_runs(), [RUN, AGAIN, THIRD].into());
    for (run, task_run, is_kept) in [
        (RUN, "pr-test-0", false),
        (RUN, "pr-test-1", true),
        (AGAIN, "z-test-0", true),
        (AGAIN, "z-test-2", false),
        (THIRD, "a-test-1", false),
        (THIRD, "a-test-2", true),
    ] {
        assert_eq!(rerun.keeps(run, "test", task_run), is_kept, "{task_run}");
    }
}

#[test]
fn rows_stay_kept_if_a_rerun_ends_before_their_matrix_starts() {
    let submission = three_rows(json!({}));
    let first = execute(&submission, "first", &["test-1"]);
    let mut submission = from_failed(&submission, &first, AGAIN, "a");
    if let tenon_engine::RunObject::PipelineRun(run) = &mut submission.run {
        run.spec.status = "StoppedRunFinally".to_owned();
    }
    let stopped = execute(&submission, "", &[]);
    assert!(executed(&stopped).is_empty());
    let third = execute(&from_failed(&submission, &stopped, THIRD, "b"), "third", &[]);
    assert_eq!(executed(&third), ["b-collect", "b-test-1"]);
}

#[test]
fn all_rows_run_again_if_a_dependency_does() {
    let all = ["a-build", "a-collect", "a-test-0", "a-test-1", "a-test-2"];
    let submission = three_rows(json!({"onError": "continue"}));
    let first = execute(&submission, "old", &["build", "test-1"]);
    let after_ignored_failure = execute(&from_failed(&submission, &first, AGAIN, "a"), "", &[]);
    assert_eq!(executed(&after_ignored_failure), ["a-collect", "a-test-1"]);

    let first = execute(&submission, "old", &["test-1"]);
    let mut again = from_failed(&submission, &first, AGAIN, "a");
    let objects = first.engine.objects(RUN);
    again.rerun.as_mut().unwrap().repeat(&["build".to_owned()].into(), &objects);
    assert_eq!(executed(&execute(&again, "", &[])), all);
}

#[test]
fn rows_that_a_failure_has_cancelled_run_again() {
    let mut submission = three_rows(json!({}));
    submission.run.metadata_mut().annotations.insert("tenon.dev/fail-fast".into(), "true".into());
    submission.parallel = Some(1);
    let first = execute(&submission, "old", &["test-1"]);
    let second = execute(&from_failed(&submission, &first, AGAIN, "a"), "new", &[]);
    assert_eq!(collected(&second, "a-collect"), json!([["0old", "1new", "2new"], "3"]));
}
