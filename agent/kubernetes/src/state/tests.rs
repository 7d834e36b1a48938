//! Tests for the conversion of Tekton's objects to the state of an attempt.

use std::sync::Arc;

use serde_json::json;

use super::*;

fn place() -> RunLocation {
    RunLocation {
        run: "01".into(),
        namespace: "web".into(),
        name: "run-01".into(),
        is_task_run: false,
        directories: Vec::new(),
    }
}

fn objects<const N: usize>(all: [(&str, Value); N]) -> Objects {
    Some(all.into_iter().map(|(name, object)| (name.to_owned(), Arc::new(object))).collect())
}

fn task_run(name: &str, status: &Value) -> Value {
    json!({
        "metadata": {
            "name": name, "creationTimestamp": "2026-12-20T02:59:50Z",
            "ownerReferences": [{ "kind": "PipelineRun", "name": "run-01" }],
        },
        "status": status,
    })
}

fn wanted() -> AttemptSelector {
    AttemptSelector {
        task_run: "run-01-build".to_owned(),
        attempt: 1,
        steps: vec!["s".to_owned()],
        sidecars: vec!["db".to_owned()],
    }
}

#[test]
fn a_task_run_of_another_run_is_ignored_despite_its_name() {
    let find_with_owner = |owner: &str| {
        let mut task_run = task_run("run-01-build", &json!({}));
        task_run["metadata"]["ownerReferences"][0]["name"] = owner.into();
        let task_runs = objects([("run-01-build", task_run)]);
        find_state(&wanted(), &place(), &objects([("run-01", json!({}))]), &task_runs)
    };
    assert_eq!(find_with_owner("run-01").task_run.as_deref(), Some("run-01-build"));
    assert_eq!(find_with_owner("other"), AttemptState::default());
}

#[test]
fn results_of_a_deleted_pod_are_reported_as_cancelled() {
    let run = objects([("run-01", json!({}))]);
    let at = |status: Value| {
        let task_runs = objects([("run-01-build", task_run("run-01-build", &status))]);
        find_state(&wanted(), &place(), &run, &task_runs)
    };
    let running = json!({ "startedAt": "2026-12-20T03:00:00Z" });
    let runs = at(json!({
        "podName": "p",
        "steps": [{ "name": "s", "running": running }],
        "sidecars": [{ "name": "db", "running": running }],
    }));
    let runs = merge_states(&AttemptState::default(), runs);
    assert!(runs.containers.iter().all(|it| it.started_ms.is_some() && it.result.is_none()));

    // The last step has ended and the sidecar was stopped, but the TaskRun has no results yet.
    let ended = |at: &str| json!({ "reason": "Completed", "startedAt": "2026-12-20T03:00:00Z", "finishedAt": at });
    let between = at(json!({
        "podName": "p",
        "steps": [{ "name": "s", "terminated": ended("2026-12-20T03:00:05Z") }],
        "sidecars": [{ "name": "db", "terminated": ended("2026-12-20T03:00:06Z") }],
    }));
    let between = merge_states(&runs, between);
    assert!(between.containers.iter().all(|it| it.started_ms.is_some() && it.result.is_none()));

    let cancelled = |started: &str| {
        json!({
            "podName": "p", "completionTime": "2026-12-20T03:00:09Z",
            "conditions": [{ "type": "Succeeded", "status": "False", "reason": "TaskRunCancelled" }],
            "steps": [{ "name": "s", "terminated": {
                "exitCode": 1, "reason": "TaskRunCancelled",
                "startedAt": started, "finishedAt": "2026-12-20T03:00:09Z",
            } }],
        })
    };
    let ended = merge_states(&runs, at(cancelled("2026-12-20T03:00:00Z")));
    let results: Vec<&ContainerResult> =
        ended.containers.iter().flat_map(|it| &it.result).collect();
    assert_eq!((results[0].ended.ending, results[0].ended.exit_code), (Ending::Cancelled, 1));
    assert_eq!((results[1].ended.ending, results[1].ended.exit_code), (Ending::Completed, 0));
    assert_eq!(results[0].time_ms - runs.containers[0].started_ms.unwrap(), 9_000);
    let unseen = merge_states(&AttemptState::default(), at(cancelled("2026-12-20T03:00:00Z")));
    assert_eq!(unseen.containers[0], ended.containers[0], "it ran while nobody looked");
    // The TaskRun was cancelled before any step started.
    let never = merge_states(&AttemptState::default(), at(cancelled("2026-12-20T02:59:50Z")));
    assert!(
        never.verdict.is_some()
            && never.containers.iter().all(|it| *it == ContainerState::default())
    );
}

#[test]
fn steps_after_a_cancelled_step_never_start() {
    let running = json!({ "startedAt": "2026-12-20T03:00:00Z" });
    let cut = json!({
        "exitCode": 1, "reason": "TaskRunCancelled",
        "startedAt": "2026-12-20T03:00:00Z", "finishedAt": "2026-12-20T03:00:09Z",
    });
    let wanted = AttemptSelector {
        steps: vec!["a".to_owned(), "b".to_owned()],
        sidecars: Vec::new(),
        ..wanted()
    };
    let at = |state: &str, what: &Value, conditions: Value| {
        let status = json!({
            "podName": "p", "completionTime": "2026-12-20T03:00:09Z", "conditions": conditions,
            "steps": [{ "name": "a", state: what }, { "name": "b", state: what }],
        });
        let task_runs = objects([("run-01-build", task_run("run-01-build", &status))]);
        find_state(&wanted, &place(), &objects([("run-01", json!({}))]), &task_runs)
    };
    let runs = merge_states(&AttemptState::default(), at("running", &running, json!([])));
    let cancelled =
        json!([{ "type": "Succeeded", "status": "False", "reason": "TaskRunCancelled" }]);
    for before in [runs, AttemptState::default()] {
        let ended = merge_states(&before, at("terminated", &cut, cancelled.clone()));
        let told = ended.containers.iter().map(|it| {
            (it.started_ms.is_some(), it.result.as_ref().map(|result| result.ended.ending))
        });
        let cancelled = Some(Ending::Cancelled);
        assert_eq!(told.collect::<Vec<_>>(), [(true, cancelled), (false, cancelled)]);
    }
}
