//! Compares the size that a run is charged with the size that it really has. Each text of a
//! submission is made large in turn, so a new field or copy without a charge fails this test.

use serde_json::{Value, json};
use tenon_engine::resolved::ResolvedReference;
use tenon_engine::{Command, Engine, Submission, Time};

use super::origins;
use super::sim::*;

/// The length in bytes that is added to a text.
const PADDING: usize = 10_000;
/// The maximum ratio between the size of a run and its charge. It is below the ratio in
/// docs/reference/limits.md, which also covers the overhead of allocations.
const MAX_RATIO: usize = 3;
/// The number of tasks that share a definition. It is larger than [`MAX_RATIO`], so the test fails
/// if each task keeps an uncharged copy of a text.
const COPIES: usize = 8;

fn metadata(name: &str) -> Value {
    json!({"name": name, "labels": {"l": "v"}, "annotations": {"a": "v"}})
}

fn task_spec() -> Value {
    json!({
        "displayName": "task",
        "description": "task",
        "params": [{"name": "p", "type": "string", "default": "v", "description": "param"}],
        "results": [{"name": "r", "type": "string", "description": "result"}],
        "workspaces": [{"name": "w", "optional": true, "description": "workspace"}],
        "volumes": [{"name": "v", "configMap": {"name": "c"}}],
        "stepTemplate": {"env": [{"name": "E", "value": "v"}]},
        "sidecars": [{"name": "side", "image": "i", "script": "true"}],
        "steps": [
            {"name": "s", "displayName": "step", "image": "i", "script": "echo $(params.p)"},
            {"name": "t", "ref": {"name": "action"}},
        ],
    })
}

/// Returns a submission whose Pipeline has these tasks, and which refers to one object of each kind.
fn submission_with(tasks: Vec<Value>) -> Value {
    let mut run = pipeline_run(json!({
        "params": [{"name": "p", "value": "v"}, {"name": "unused", "value": "v"}],
        "workspaces": [{"name": "w", "subPath": "s", "persistentVolumeClaim": {"claimName": "c"}}],
        "taskRunTemplate": {"serviceAccountName": "a", "podTemplate": {"nodeSelector": {"n": "v"}}},
        "taskRunSpecs": [{"pipelineTaskName": "last", "podTemplate": {"hostAliases": [{"ip": "1"}]}}],
        "pipelineSpec": {
            "description": "pipeline",
            "params": [{"name": "p", "type": "string"}],
            "workspaces": [{"name": "w"}],
            "tasks": tasks,
            "finally": [task("last", &[], json!({}))],
        },
    }));
    run.context.get_or_insert_default().defined_claims = ["c".to_owned()].into();
    run.service_accounts.insert("a".to_owned(), tenon_tekton::k8s::ServiceAccount::default());
    let error = Some("not found".to_owned());
    let missing = ResolvedReference { what: "it".to_owned(), error, ..Default::default() };
    run.resolved.insert(r#"["Task","hub",{"name":"missing"}]"#.to_owned(), missing);
    let mut run = origins::with(origins::manual(), run);
    *run.run.metadata_mut() = serde_json::from_value(metadata("pr")).unwrap();
    let mut run = json!(run);
    let inner = json!({"description": "inner", "tasks": [{"name": "t", "taskRef": {"name": "t"}}]});
    run["tasks"] = json!({"t": {"metadata": metadata("t"), "spec": task_spec()}});
    run["pipelines"] = json!({"inner": {"metadata": metadata("inner"), "spec": inner}});
    run["step_actions"] =
        json!({"action": {"metadata": metadata("action"), "spec": {"image": "i", "args": ["a"]}}});
    run
}

/// Returns the JSON pointers of all texts in a value.
fn texts(value: &Value, pointer: &str) -> Vec<String> {
    let inside = |key: &str, item| {
        texts(item, &format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1")))
    };
    match value {
        Value::String(_) => vec![pointer.to_owned()],
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(at, item)| inside(&at.to_string(), item)).collect()
        }
        Value::Object(fields) => fields.iter().flat_map(|(key, item)| inside(key, item)).collect(),
        _ => Vec::new(),
    }
}

/// Submits a run, after adding `padding` bytes to the text at `pointer`. Returns the bytes of its
/// state and events, and the bytes that it was charged. `None` if the run is invalid or ends at once.
fn sizes(submission: &Value, pointer: &str, padding: usize) -> Option<(usize, usize)> {
    let mut padded = submission.clone();
    if let Some(Value::String(text)) = padded.pointer_mut(pointer) {
        text.push_str(&"x".repeat(padding));
    }
    let submission: Box<Submission> = serde_json::from_value(padded).ok()?;
    let mut engine = Engine::new();
    let events = engine.apply(Command::Submit { time: Time(1), submission });
    let state = engine.export(RUN).filter(|_| engine.outcome(RUN).is_none())?;
    let stored: Value = serde_json::from_slice(&state[1..]).unwrap();
    let charged = stored["run"]["materials"]["budget"]["size"].as_u64().unwrap();
    let events = serde_json::to_vec(&events).unwrap();
    Some((state.len() + events.len(), usize::try_from(charged).unwrap()))
}

#[track_caller]
fn every_text_is_charged(tasks: Vec<Value>) {
    let submission = submission_with(tasks);
    // Users control the texts in these fields. The coordinator sets or limits all others.
    let of_user = ["/run/", "/tasks/", "/pipelines/", "/step_actions/", "/resolved/"];
    let mut pointers = texts(&submission, "");
    pointers.retain(|it| of_user.iter().any(|at| it.starts_with(at)) && !is_validated_name(it));
    let (mut tried, mut faults) = (0, Vec::new());
    for pointer in pointers {
        // Both runs get padding, because any change of a name can make a task fail.
        let Some(large) = sizes(&submission, &pointer, PADDING) else { continue };
        let Some(small) = sizes(&submission, &pointer, 1) else { continue };
        let copies =
            |small: usize, large: usize| (large + PADDING / 2).saturating_sub(small) / PADDING;
        let (real, charged) = (copies(small.0, large.0), copies(small.1, large.1));
        if real > MAX_RATIO * charged {
            faults.push(format!("{pointer}: {real} copies, {charged} charged"));
        }
        tried += 1;
    }
    assert!(tried > 40, "only {tried} texts were tried");
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// Returns whether `pointer` is the name of an object or a task. Validation rejects long names.
fn is_validated_name(pointer: &str) -> bool {
    let parts: Vec<&str> = pointer.rsplit('/').collect();
    matches!(parts[..], ["name", "metadata", ..] | ["name", _, "tasks" | "finally", ..])
}

/// Returns [`COPIES`] tasks with these fields.
fn copies_of(fields: Value) -> Vec<Value> {
    let named = |number| {
        let mut task = fields.clone();
        task["name"] = json!(format!("t{number}"));
        task
    };
    (0..COPIES).map(named).collect()
}

#[test]
fn tasks_that_share_a_definition() {
    let params = json!([{"name": "p", "value": "$(params.p)"}]);
    let fields = json!({"taskRef": {"name": "t"}, "params": params, "workspaces": [{"name": "w"}]});
    every_text_is_charged(copies_of(fields));
}

#[test]
fn a_matrix() {
    let values: Vec<String> = (0..COPIES).map(|number| number.to_string()).collect();
    every_text_is_charged(vec![json!({
        "name": "m",
        "displayName": "matrix",
        "description": "matrix",
        "when": [{"input": "a", "operator": "notin", "values": ["b"]}],
        "matrix": {"params": [{"name": "p", "value": values}]},
        "taskSpec": task_spec(),
    })]);
}

#[test]
fn custom_tasks() {
    let approval = json!({"apiVersion": "tenon.dev/v1", "kind": "Approval"});
    let params = json!([{"name": "message", "value": "$(params.p)"}]);
    every_text_is_charged(copies_of(json!({"taskRef": approval, "params": params})));
}

#[test]
fn child_pipelines() {
    every_text_is_charged(copies_of(json!({"pipelineRef": {"name": "inner"}})));
}

#[test]
fn child_pipelines_that_cannot_start() {
    let missing = json!({"resolver": "hub", "params": [{"name": "name", "value": "missing"}]});
    let spec = json!({"tasks": [{"name": "t", "taskRef": missing}]});
    every_text_is_charged(copies_of(json!({"pipelineSpec": spec})));
}
