//! Tests that the kept and the repeated tasks of a rerun belong together.

use serde_json::{Value, json};
use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::{Rerun, RunId, Submission, Time};

use super::claims::writer;
use super::rerun::{AGAIN, tasks_of};
use super::sim::*;

const THIRD: RunId = RunId(ulid::Ulid(9));

fn execute(submission: &Submission, failing: &[&str]) -> Sim {
    let sim = Sim::with_export(submission.clone());
    let mut sim = failing.iter().fold(sim, |sim, task| sim.does(task, &[fails()]));
    sim.finish();
    sim
}

/// Selects the tasks as a local rerun does. Only the claim `shared` outlives the run.
fn select(submission: &Submission, sim: &Sim) -> Rerun {
    let objects = sim.engine.objects(sim.run);
    let mut rerun = Rerun::from_failed(submission, &objects).unwrap();
    rerun.repeat_ignored_failures(&objects);
    rerun.repeat_writers_of_shared_claims(&objects, &|claim| claim == "shared", false);
    rerun
}

fn with_random_name(mut submission: Submission) -> Submission {
    let metadata = submission.run.metadata_mut();
    (metadata.name, metadata.generate_name) = ("ci-x7k2p".to_owned(), "ci-".to_owned());
    submission
}

/// Returns the params and workspaces of the task `test`.
fn inputs_of_test(sim: &Sim) -> Value {
    let (_, task_run) =
        sim.task_runs().into_iter().find(|(name, _)| name.ends_with("-test")).unwrap();
    json!([task_run.metadata.name, task_run.spec.params, task_run.spec.workspaces[0].sub_path])
}

#[test]
fn repeated_tasks_see_the_name_and_uid_of_the_kept_ones_until_a_rerun_keeps_nothing() {
    let values = "$(context.pipelineRun.name)/$(context.pipelineRun.uid)";
    let mut test = writer(
        "test",
        &["w"],
        json!({"runAfter": ["build"], "params": [{"name": "p", "value": values}]}),
    );
    test["workspaces"][0]["subPath"] = json!(values);
    let first = with_random_name(pipeline_run(json!({
        "workspaces": [{"name": "w", "emptyDir": {}, "subPath": values}],
        "pipelineSpec": {
            "workspaces": [{"name": "w"}],
            "tasks": [task("build", &[], json!({})), test],
        },
    })));
    let original = execute(&first, &["test"]);
    let second = first.again(AGAIN, select(&first, &original));
    let rerun = execute(&second, &["test"]);
    let third = second.again(THIRD, select(&second, &rerun));
    assert_eq!(inputs_of_test(&rerun), inputs_of_test(&original));
    assert_eq!(inputs_of_test(&execute(&third, &[])), inputs_of_test(&original));
    let uid = original.pipeline_run().metadata.uid;
    assert_ne!(rerun.pipeline_run().metadata.uid, uid, "the object has its own UID");

    let kept = third.rerun.as_ref().unwrap();
    assert_eq!(kept.identity.as_ref().map(|it| (it.run, it.reruns)), Some((RUN, 2)));
    let [(from, until)] = kept.kept_periods()[..] else { panic!("{kept:?}") };
    assert!(from == Time(0) && until > from, "{from} to {until}");

    let whole = second.again(THIRD, Rerun::whole(AGAIN));
    let fresh = inputs_of_test(&execute(&whole, &[])).to_string();
    assert!(!fresh.contains(&uid) && !fresh.contains("x7k2p"), "{fresh}");
}

#[test]
fn a_rerun_on_kubernetes_keeps_nothing_if_a_task_reads_the_name_of_the_run() {
    let tag = json!({"params": [{"name": "tag", "value": "$(context.pipelineRun.name)"}]});
    let tasks = [task("build", &[], tag), task("test", &[], json!({"runAfter": ["build"]}))];
    let mut submission = pipeline(json!({"tasks": tasks}));
    let first = execute(&submission, &["test"]);
    submission.delegated = true;
    assert_eq!(select(&submission, &first), Rerun::whole(RUN));
}

#[test]
fn the_writers_of_a_shared_claim_run_again_if_a_repeated_task_uses_it() {
    let kept = |sub_path: &str, of_test: &[&str], of_last: &[&str]| {
        let claim = json!({"claimName": "shared"});
        let mut submission = with_random_name(pipeline_run(json!({
            "workspaces": [{"name": "w", "persistentVolumeClaim": claim, "subPath": sub_path}],
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": [
                task("alone", &[], json!({})),
                writer("clone", &["w"], json!({})),
                writer("test", of_test, json!({"runAfter": ["alone", "clone"]})),
                writer("last", of_last, json!({"runAfter": ["test"]})),
            ]},
        })));
        submission.context.get_or_insert_default().defined_claims = ["shared".to_owned()].into();
        let rerun = select(&submission, &execute(&submission, &["test"]));
        Vec::from_iter(rerun.keep.into_keys()).join(" ")
    };
    assert_eq!(kept("", &[], &[]), "alone clone");
    assert_eq!(kept("", &["w"], &[]), "alone");
    assert_eq!(kept("", &[], &["w"]), "alone");
    // Only a new name leads to a directory without the files of the failed run.
    assert_eq!(kept("$(context.pipelineRun.name)", &[], &[]), "alone clone");
    assert_eq!(kept("$(context.pipelineRun.name)", &["w"], &[]), "");
    assert_eq!(kept("$(context.pipelineRun.uid)", &["w"], &[]), "");
}

/// Creates a run in which `publish` follows an optional audit, and precedes `announce`.
fn release(mut audit: Value) -> Submission {
    audit["onError"] = json!("continue");
    let status = json!({"name": "p", "value": "$(tasks.audit.status) $(tasks.status)"});
    pipeline(json!({
        "tasks": [
            task("audit", &[], audit),
            task("publish", &[], json!({"runAfter": ["audit"]})),
            task("announce", &[], json!({"runAfter": ["publish"]})),
        ],
        "finally": [task("report", &[], json!({"params": [status]}))],
    }))
}

#[test]
fn a_release_is_not_published_again_because_of_an_ignored_failure() {
    let first = release(json!({}));
    let second = first.again(AGAIN, select(&first, &execute(&first, &["audit", "announce"])));
    let third = second.again(THIRD, select(&second, &execute(&second, &["announce"])));
    let sim = execute(&third, &[]);
    assert_eq!(sim.engine.outcome(THIRD).unwrap().status, Status::Succeeded);
    assert_eq!(tasks_of(&sim, Kind::TaskStart), ["announce", "report"]);
    assert_eq!(sim.skipped(), map(&[("audit", "rerun/kept-failure"), ("publish", "rerun/kept")]));
    assert_eq!(Vec::from_iter(sim.events.iter().filter_map(Event::kept_from)), [RUN, RUN]);

    let plain = execute(&first, &["audit"]);
    let params = |sim: &Sim| sim.task_runs()["pr-report"].spec.params.clone();
    assert_eq!((params(&sim), sim.condition()), (params(&plain), plain.condition()));
}

#[test]
fn an_ignored_failure_runs_again_if_no_successful_task_depends_on_it() {
    let first = release(json!({"matrix": {"params": [{"name": "os", "value": ["a", "b"]}]}}));
    let second = first.again(AGAIN, select(&first, &execute(&first, &["audit-1", "publish"])));
    let rerun = execute(&second, &["audit-1", "announce"]);
    let executed = Vec::from_iter(rerun.task_runs().into_keys());
    assert_eq!(executed, ["pr-announce", "pr-audit-1", "pr-publish", "pr-report"]);

    let kept = select(&second, &rerun);
    assert!(kept.keep["audit"].has_failed());
    assert!(kept.keeps(RUN, "audit", "pr-audit-0") && kept.keeps(AGAIN, "audit", "pr-audit-1"));
}
