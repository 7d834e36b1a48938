//! Tests of runs that a Kubernetes cluster executes as a whole.

use std::path::Path;

use serde_json::{Value, json};
use tenon_tekton::Object;
use tenon_tekton::flags::{ApiFields, FeatureFlags};
use tenon_tekton::validate::validate;

use super::delegation::{created, delegated, verdict};
use super::documents::submissions;
use super::rerun::{AGAIN, first_run, pipeline_of_six, tasks_of};
use super::sim::*;
use tenon_engine::cluster_run::ConversionError;
use tenon_engine::command::{CancelMode, RunObject, Submission};
use tenon_engine::event::{Kind, Status};
use tenon_engine::rerun::{Rerun, RerunError};
use tenon_engine::{Event, Work};

/// Converts a submission to a single object, and returns a submission that only contains this
/// object.
fn whole(submission: &Submission) -> Result<Submission, ConversionError> {
    let object = submission.as_one_object()?;
    let run = match &submission.run {
        RunObject::PipelineRun(_) => {
            RunObject::PipelineRun(serde_json::from_str(&object).expect("a PipelineRun"))
        }
        RunObject::TaskRun(_) => {
            RunObject::TaskRun(serde_json::from_str(&object).expect("a TaskRun"))
        }
    };
    let base = super::sim::submission(run);
    Ok(Submission { run_id: submission.run_id, flags: submission.flags.clone(), ..base })
}

/// A result that is valid as a string and as an array.
const RESULT: &str = r#"["a","b"]"#;

/// Runs a submission. Returns its events and the final steps of all TaskRuns.
fn told(mut sim: Sim) -> Vec<Value> {
    sim.every_result = Some(RESULT);
    sim.finish();
    let events = sim.events.iter().map(|event| {
        // The event of a single TaskRun contains the name of its Task, which an embedded Task does
        // not have.
        let task = event.task.clone().filter(|_| event.pipeline_run.is_some());
        let event = &Event { task, ..event.clone() };
        let reason = event.reason.as_deref();
        json!([short(event), event.attempt, reason, event.matrix.as_ref().map(|it| it.index)])
    });
    let steps = sim.task_runs().into_iter().map(|(name, task_run)| {
        let spec = task_run.status.and_then(|status| status.task_spec);
        json!([name, spec.map(|spec| json!([spec.steps, spec.sidecars]))])
    });
    events.chain(steps).collect()
}

#[test]
fn the_single_object_is_valid_and_behaves_like_the_original_run() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let flags = FeatureFlags { enable_api_fields: ApiFields::Alpha, ..FeatureFlags::default() };
    let (mut same, mut impossible, mut wrong) = (0, Vec::new(), Vec::new());
    for folder in ["tests/conformance", "examples"] {
        for entry in std::fs::read_dir(root.join(folder)).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.extension().is_none_or(|extension| extension != "yaml") {
                continue;
            }
            for submission in submissions(&path) {
                let name = format!("{} {}", path.display(), submission.run.metadata().name);
                let whole = match whole(&submission) {
                    Ok(whole) => whole,
                    Err(ConversionError::Impossible(why)) => {
                        impossible.push(format!("{name}: {why}"));
                        continue;
                    }
                    Err(ConversionError::Refused(_)) => {
                        let mut sim = Sim::new(submission);
                        assert!(sim.finish().rejected, "{name}");
                        continue;
                    }
                };
                let object = match &whole.run {
                    RunObject::PipelineRun(run) => Object::PipelineRun(run.clone()),
                    RunObject::TaskRun(run) => Object::TaskRun(run.clone()),
                };
                let before = match &submission.run {
                    RunObject::PipelineRun(run) => Object::PipelineRun(run.clone()),
                    RunObject::TaskRun(run) => Object::TaskRun(run.clone()),
                };
                let all = Sim::new(submission.clone());
                if all.engine.outcome(all.run).is_some_and(|outcome| outcome.rejected) {
                    continue;
                }
                let tasks = submission.tasks.into_values().map(|task| Object::Task(Box::new(task)));
                let mut documents = tasks.chain([before]);
                let faults = validate(&object, &flags);
                if !faults.is_empty() && documents.all(|it| validate(&it, &flags).is_empty()) {
                    wrong.push(format!("{name}: {faults:?}"));
                }
                let (all, one) = (told(all), told(Sim::new(whole)));
                let differs = all.iter().zip(&one).find(|(all, one)| all != one);
                match differs {
                    None if all.len() == one.len() => same += 1,
                    _ => {
                        wrong.push(format!("{name}: {differs:?}, {} and {}", all.len(), one.len()));
                    }
                }
            }
        }
    }
    println!("{}", impossible.join("\n"));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(same > 250, "{same} runs; {impossible:?}");
}

#[test]
fn a_rerun_can_be_converted_to_a_single_object() {
    let submission = delegated(pipeline_of_six());
    // The engine takes the place of Tekton, both for the first run and for the reruns.
    let first = first_run(&pipeline_of_six());
    let rerun = Rerun::from_failed(&submission, &first.engine.objects(RUN)).expect("a rerun");
    assert_eq!((rerun.keep.len(), &rerun.claims), (3, &None));
    let again = submission.again(AGAIN, rerun);
    let rest = whole(&again).expect("one object");
    let RunObject::PipelineRun(run) = &rest.run else { panic!("{:?}", rest.run) };
    let mut faults = validate(&Object::PipelineRun(run.clone()), &FeatureFlags::default());
    // Defaults such as the type of a param are missing, because no API server has added them.
    faults.retain(|fault| !fault.paths.iter().all(|path| path.ends_with(".type")));
    assert_eq!(faults, []);
    let [mut all, mut rest] = [Submission { delegated: false, ..again }, rest].map(|submission| {
        Sim::new(submission)
            .does("broken", &[AgentBehavior::Succeeds(writes(&[("r", "of-broken")]))])
    });
    for sim in [&mut all, &mut rest] {
        assert_eq!(sim.finish().status, Status::Succeeded);
        assert_eq!(tasks_of(sim, Kind::TaskStart), ["broken", "after", "report"]);
    }
    let (all, rest) = (all.task_runs(), rest.task_runs());
    assert_eq!(all.keys().collect::<Vec<_>>(), rest.keys().collect::<Vec<_>>());
    for (name, task_run) in &all {
        assert_eq!(rest[name].spec.params, task_run.spec.params, "{name}");
    }
}

#[test]
fn a_rerun_on_a_cluster_gets_the_lengths_of_a_kept_matrix() {
    let lengths = "$(tasks.fan.matrix.length) $(tasks.fan.matrix.r.length)";
    let rows = json!({"params": [{"name": "m", "value": ["x", "y", "z"]}]});
    let params = json!([{"name": "p", "value": lengths}]);
    let run = pipeline(json!({"tasks": [
        task("fan", &["r"], json!({"matrix": rows})),
        task("broken", &[], json!({"runAfter": ["fan"], "params": params})),
    ]}));
    let first = first_run(&run);
    let submission = delegated(run);
    let rerun = Rerun::from_failed(&submission, &first.engine.objects(RUN)).expect("a rerun");
    let rest = whole(&submission.again(AGAIN, rerun)).expect("one object");
    let RunObject::PipelineRun(run) = &rest.run else { panic!("{:?}", rest.run) };
    let spec = run.spec.pipeline_spec.as_ref().expect("an embedded Pipeline");
    assert_eq!(spec.tasks[0].params[0].value.as_str(), Some("3 2"));
}

#[test]
fn a_rerun_on_a_cluster_repeats_tasks_that_used_volumes() {
    let in_volume = |name: &str, after: &[&str]| {
        task(
            name,
            &[],
            json!({"workspaces": [{"name": "w"}], "runAfter": after, "taskSpec": {
                "workspaces": [{"name": "w"}],
                "steps": [{"name": "s", "image": "busybox", "script": "echo"}],
            }}),
        )
    };
    let submission = |last: &str| {
        delegated(pipeline_run(json!({
            "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
            "pipelineSpec": {
                "workspaces": [{"name": "w"}],
                "tasks": [in_volume("build", &[]), task("alone", &[], json!({}))],
                last: [task("broken", &[], json!({}))],
            },
        })))
    };
    let rerun = |submission: &Submission, succeeded: &[&str]| {
        let mut sim = Sim::new(submission.clone());
        for task in succeeded {
            sim.tekton_runs(task, "Succeeded");
        }
        sim.tekton_runs("broken", "Failed");
        sim.tekton_ends_run(verdict("Failed"));
        Rerun::from_failed(submission, &sim.engine.objects(RUN))
    };
    let of_finally = rerun(&submission("finally"), &["build", "alone"]).expect("a rerun");
    assert_eq!(of_finally.keep.keys().collect::<Vec<_>>(), ["alone"]);
    let run =
        json!({"tasks": [task("a", &[], json!({}))], "finally": [task("broken", &[], json!({}))]});
    assert_eq!(rerun(&delegated(pipeline(run)), &["a"]), Err(RerunError::Cluster));
}

fn cancellations(sim: &Sim) -> Vec<Work> {
    let work = sim.engine.pending_work().into_iter();
    work.filter(|work| matches!(work, Work::CancelOnCluster { .. })).collect()
}

#[test]
fn cancelling_a_cluster_run_creates_work_for_its_agent() {
    let run = json!({"tasks": [task("a", &[], json!({}))], "finally": [task("f", &[], json!({}))]});
    let mut sim = created(run);
    assert_eq!(cancellations(&sim), []);
    sim.cancel(CancelMode::CancelledRunFinally);
    let request = |mode| Work::CancelOnCluster { run: RUN, agent: "bridge".to_owned(), mode };
    assert_eq!(cancellations(&sim), [request(CancelMode::CancelledRunFinally)]);
    sim.tekton_runs("a", "TaskRunCancelled");
    assert_eq!(cancellations(&sim), [request(CancelMode::CancelledRunFinally)]);
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(cancellations(&sim), [request(CancelMode::Cancelled)]);
    sim.tekton_ends_run(verdict("Cancelled"));
    assert_eq!(sim.engine.outcome(RUN).expect("an end").status, Status::Cancelled);
    assert_eq!(cancellations(&sim), []);
}

#[test]
fn the_kubernetes_cluster_handles_volumes_permissions_and_nodes() {
    let run = json!({
        "taskRunTemplate": {"podTemplate": {
            "nodeSelector": {"tenon.dev/cluster": "prod", "zone": "b"}, "hostNetwork": true}},
        "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
        "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": [
            task("a", &[], json!({"workspaces": [{"name": "w"}]}))]},
    });
    let submission = delegated(pipeline_run(run));
    let object: Value = serde_json::from_str(&submission.as_one_object().unwrap()).unwrap();
    let template = &object["spec"]["taskRunTemplate"]["podTemplate"];
    assert_eq!(template["nodeSelector"], json!({"zone": "b"}));
    let mut sim = Sim::new(submission);
    let Some(Work::Place { requirements, .. }) = sim.engine.pending_work().pop() else {
        panic!("nothing to place");
    };
    assert!(requirements.delegated && requirements.claims.is_empty());
    assert!(requirements.demands.is_empty());
    let selector = map(&[("tenon.dev/cluster", "prod"), ("tenon.dev/cluster-verdicts", "true")]);
    assert_eq!(requirements.node_selector, selector);
    sim.tekton_runs("a", "Succeeded");
    sim.tekton_ends_run(verdict("Succeeded"));
    assert_eq!(sim.engine.outcome(RUN).expect("an end").status, Status::Succeeded);
    assert_eq!(sim.engine.claims(RUN).count(), 0);
}
