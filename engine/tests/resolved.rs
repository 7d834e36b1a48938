//! Tests of remote references.

use serde_json::json;
use tenon_tekton::v1::{StepAction, Task};

use super::sim::{Sim, pipeline};
use tenon_engine::Submission;
use tenon_engine::resolved::ResolvedReference;

fn references(submission: &Submission) -> Vec<String> {
    submission.unresolved().iter().map(|reference| reference.key()).collect()
}

/// Creates a Pipeline with a remote Task. Its matrix selects a different remote StepAction for each
/// combination.
fn nested() -> Submission {
    let params = json!([{"name": "name", "value": "$(params.which)"}]);
    pipeline(json!({
        "params": [{"name": "which", "default": "lint"}],
        "tasks": [{
            "name": "t",
            "taskRef": {"resolver": "hub", "params": params},
            "matrix": {"params": [{"name": "act", "value": ["a", "b"]}]},
        }],
    }))
}

fn answer(submission: &mut Submission, key: &str, error: Option<&str>) {
    let resolved = ResolvedReference {
        what: "it".to_owned(),
        source: json!({"uri": "far"}),
        error: error.map(str::to_owned),
        ..ResolvedReference::default()
    };
    submission.resolved.insert(key.to_owned(), resolved);
}

#[test]
fn fetched_objects_can_contain_further_references() {
    let mut submission = nested();
    let task = r#"["Task","hub",{"name":"lint"}]"#;
    assert_eq!(references(&submission), [task]);
    let found: Task = serde_json::from_value(json!({"metadata": {"name": "lint"}, "spec": {
        "params": [{"name": "act", "type": "string"}],
        "steps": [{"name": "s", "ref": {"resolver": "http", "params": [{"name": "url", "value": "$(params.act)"}]}}],
    }}))
    .unwrap();
    submission.tasks.insert(task.to_owned(), found);
    answer(&mut submission, task, None);
    let actions = [r#"["StepAction","http",{"url":"a"}]"#, r#"["StepAction","http",{"url":"b"}]"#];
    assert_eq!(references(&submission), actions);
    for key in actions {
        let action: StepAction =
            serde_json::from_value(json!({"metadata": {"name": "x"}, "spec": {"image": "i"}}))
                .unwrap();
        submission.step_actions.insert(key.to_owned(), action);
        answer(&mut submission, key, None);
    }
    assert!(submission.unresolved().is_empty());
    let mut sim = Sim::with_export(submission);
    assert_eq!(sim.finish().reason, "Succeeded");
    let far = json!({"refSource": {"uri": "far"}});
    let statuses: Vec<_> = sim.task_runs().into_values().filter_map(|run| run.status).collect();
    assert_eq!(statuses.len(), 2);
    for status in statuses {
        assert_eq!((&status.provenance, &status.steps[0].provenance), (&far, &far));
    }
}

#[test]
fn references_in_runs_that_a_task_starts_are_found() {
    let run = |spec: serde_json::Value| json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
    let reference =
        json!({"resolver": "http", "params": [{"name": "url", "value": "$(params.of)/p.yaml"}]});
    let inner = json!({"tasks": [{"name": "t", "taskRef": {"resolver": "hub", "params": [{"name": "name", "value": "x"}]}}]});
    let submission = pipeline(json!({
        "params": [{"name": "of", "default": "https://h"}],
        "tasks": [
            {"name": "a", "taskSpec": run(json!({"pipelineRef": reference})), "params": [{"name": "of", "value": "$(params.of)"}]},
            {"name": "b", "taskSpec": run(json!({"pipelineSpec": inner}))},
            {"name": "c", "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Run", "name": "none"}},
        ],
    }));
    let asked =
        [r#"["Pipeline","http",{"url":"https://h/p.yaml"}]"#, r#"["Task","hub",{"name":"x"}]"#];
    assert_eq!(references(&submission), asked);
}

#[test]
fn each_decoding_of_an_embedded_run_counts_towards_the_budget_of_the_search() {
    let run = |number: u32| {
        let params = json!([{"name": "name", "value": number.to_string()}]);
        let spec = json!({
            "pipelineRef": {"resolver": "hub", "params": params},
            "taskRunSpecs": vec![json!([]); 15_000],
        });
        let task = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
        json!({"name": format!("t{number}"), "taskSpec": task})
    };
    let submission = pipeline(json!({"tasks": (0..4).map(run).collect::<Vec<_>>()}));
    assert_eq!(references(&submission).len(), 2);
}

#[test]
fn a_concise_reference_equals_one_with_params() {
    let mut submission = pipeline(json!({
        "params": [{"name": "revision", "default": "v1"}],
        "tasks": [
            {"name": "t", "taskRef": {"resolver": "git", "name": "git+https://h/r@$(params.revision)#t.yaml"}},
            {"name": "p", "pipelineRef": {"resolver": "cluster", "name": "cluster://ns/pipeline/p"}},
        ],
    }));
    let task = r#"["Task","git",{"pathInRepo":"t.yaml","revision":"v1","url":"https://h/r"}]"#;
    let inner = r#"["Pipeline","cluster",{"kind":"pipeline","name":"p","namespace":"ns"}]"#;
    assert_eq!(references(&submission), [task, inner]);
    let found: Task = serde_json::from_value(json!({"metadata": {"name": "t"}})).unwrap();
    submission.tasks.insert(task.to_owned(), found);
    answer(&mut submission, task, None);
    answer(&mut submission, inner, Some("nobody there"));
    let outcome = Sim::new(submission).finish();
    assert_eq!(outcome.reason, "CouldntGetPipeline");
    assert!(
        outcome
            .message
            .contains("Couldn't retrieve Pipeline \"cluster://ns/pipeline/p\": resolver failed"),
        "{}",
        outcome.message
    );
}

#[test]
fn an_unresolved_reference_rejects_the_run() {
    let mut submission = nested();
    let key = references(&submission).remove(0);
    answer(&mut submission, &key, Some("nobody there"));
    assert!(submission.unresolved().is_empty());
    let outcome = Sim::new(submission).finish();
    assert_eq!(outcome.reason, "CouldntGetTask");
    assert!(
        outcome.message.ends_with("error requesting remote resource: nobody there"),
        "{}",
        outcome.message
    );
}
