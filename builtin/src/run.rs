//! The custom task `Run`, which runs another Pipeline and returns its results.
//!
//! A `taskRef` contains the name of the Pipeline. Alternatively, a `taskSpec` contains the `spec`
//! of a PipelineRun. The params of the task are passed to the new run.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};
pub use tenon_engine::claims::PARENT_CUSTOM_RUN;
pub use tenon_engine::origin::PARENT_RUN_LABEL as PARENT;
use tenon_tekton::hosts::ALLOWED_HOSTS;
use tenon_tekton::taskrun::ISOLATION_ANNOTATION;

use crate::run_tree::{DEPTH, child_depth};

/// The annotation of a child run with the name of the PipelineTask that started it.
pub const PARENT_TASK: &str = "tenon.dev/parent-task";
/// The annotation of a child run with the number of the CustomRun's attempt that started it.
pub const PARENT_ATTEMPT: &str = "tenon.dev/parent-attempt";

/// The content of [`ISOLATION_ANNOTATION`]. A submitter can set this annotation too, and arbitrary
/// JSON would need a hundred times the memory of its text.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Isolation {
    host_users: Option<bool>,
    runtime_class_name: Option<String>,
}

/// Creates the PipelineRun that a `Run` task starts. `name` is the name of the new run, and
/// `parent` is the ID of the run that contains the task. `attempt` is the number of the task's
/// attempt.
pub fn pipeline_run(custom_run: &Value, name: &str, parent: &str, attempt: u32) -> Value {
    let task = &custom_run["spec"];
    let embedded = task["customSpec"]["spec"].as_object();
    let mut spec = embedded.cloned().unwrap_or_else(|| {
        Map::from_iter([("pipelineRef".to_owned(), json!({"name": task["customRef"]["name"]}))])
    });
    // Params and workspaces of the task take precedence over those in the embedded `spec`.
    for list in ["params", "workspaces"] {
        let from_task = task[list].as_array().map_or(&[][..], Vec::as_slice);
        let names: BTreeSet<Option<&str>> =
            from_task.iter().map(|it| it["name"].as_str()).collect();
        let embedded_values = spec.get(list).and_then(Value::as_array).into_iter().flatten();
        let others = embedded_values.filter(|it| !names.contains(&it["name"].as_str()));
        let all: Vec<Value> = others.chain(from_task).cloned().collect();
        if !all.is_empty() {
            spec.insert(list.to_owned(), Value::Array(all));
        }
    }
    let metadata = &custom_run["metadata"];
    let isolation = metadata["annotations"][ISOLATION_ANNOTATION].as_str();
    if let Some(isolation) = isolation.and_then(|text| serde_json::from_str(text).ok()) {
        inherit_isolation(&mut spec, isolation);
    }
    let labels = json!({PARENT: parent, DEPTH: child_depth(custom_run).to_string()});
    let mut annotations = json!({
        PARENT_TASK: metadata["labels"]["tekton.dev/pipelineTask"].as_str().unwrap_or_default(),
        PARENT_ATTEMPT: attempt.to_string(),
        PARENT_CUSTOM_RUN: metadata["name"].as_str().unwrap_or_default(),
    });
    if let Some(hosts) = metadata["annotations"].get(ALLOWED_HOSTS) {
        annotations[ALLOWED_HOSTS] = hosts.clone();
    }
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {
            "name": name,
            "namespace": metadata["namespace"],
            "labels": labels,
            "annotations": annotations,
        },
        "spec": spec,
    })
}

/// Adds the isolation that the parent has requested to the `spec` of the nested run, unless the
/// `spec` sets these fields itself.
fn inherit_isolation(spec: &mut Map<String, Value>, isolation: Isolation) {
    let mut template = spec;
    for key in ["taskRunTemplate", "podTemplate"] {
        let value = template.entry(key).or_insert(Value::Null);
        if value.is_null() {
            *value = json!({});
        }
        // Validation rejects any other value.
        let Value::Object(inner) = value else { return };
        template = inner;
    }
    for (key, value) in [
        ("hostUsers", isolation.host_users.map(Value::from)),
        ("runtimeClassName", isolation.runtime_class_name.map(Value::from)),
    ] {
        if let Some(value) = value
            && template.get(key).is_none_or(Value::is_null)
        {
            template.insert(key.to_owned(), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Comparing each pair of params would take many minutes.
    #[test]
    fn long_lists_of_params_are_merged() {
        let params = |from: u32| -> Vec<Value> {
            (from..from + 100_000).map(|n| json!({"name": format!("p{n}")})).collect()
        };
        let spec = json!({"customSpec": {"spec": {"params": params(0)}}, "params": params(99_999)});
        let run = pipeline_run(&json!({"spec": spec}), "n", "01J", 1);
        assert_eq!(run["spec"]["params"].as_array().unwrap().len(), 199_999);
    }

    #[test]
    fn only_a_well_formed_request_for_isolation_is_inherited() {
        let template = |text: &str| {
            let custom_run = json!({"metadata": {"annotations": {ISOLATION_ANNOTATION: text}}});
            pipeline_run(&custom_run, "n", "01J", 1)["spec"]["taskRunTemplate"]["podTemplate"]
                .take()
        };
        assert_eq!(template(r#"{"hostUsers": false, "other": [{}]}"#), json!({"hostUsers": false}));
        assert_eq!(template(r#"{"hostUsers": [{}, {}]}"#), Value::Null);
    }

    #[test]
    fn the_pipeline_is_referenced_or_embedded() {
        let metadata = json!({"namespace": "web"});
        let params = json!([{"name": "to", "value": "prod"}]);
        let by_name = json!({
            "metadata": metadata,
            "spec": {"customRef": {"apiVersion": "tenon.dev/v1", "kind": "Run", "name": "deploy"}, "params": params},
        });
        let run = pipeline_run(&by_name, "n", "01J", 1);
        assert_eq!(run["spec"], json!({"pipelineRef": {"name": "deploy"}, "params": params}));
        assert_eq!(run["metadata"]["labels"][PARENT], "01J");
        let spec = json!({"pipelineSpec": {"tasks": []}, "params": [{"name": "to", "value": "test"}, {"name": "a", "value": "b"}]});
        let embedded_values =
            json!({"metadata": metadata, "spec": {"customSpec": {"spec": spec}, "params": params}});
        assert_eq!(
            pipeline_run(&embedded_values, "n", "01J", 1)["spec"]["params"],
            json!([{"name": "a", "value": "b"}, {"name": "to", "value": "prod"}])
        );
    }
}
