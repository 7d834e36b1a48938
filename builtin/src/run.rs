//! The custom task `Run`, which runs another Pipeline and returns its results.
//!
//! A `taskRef` contains the name of the Pipeline. Alternatively, a `taskSpec` contains the `spec`
//! of a PipelineRun. The params of the task are passed to the new run.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};
pub use tenon_engine::claims::PARENT_CUSTOM_RUN;
pub use tenon_engine::origin::PARENT_RUN_LABEL as PARENT;
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::hosts::ALLOWED_HOSTS;
use tenon_tekton::params::task_replacements;
use tenon_tekton::substitute::apply_to_pod_template;
use tenon_tekton::taskrun::{ISOLATION_ANNOTATION, merge_pod_templates};
use tenon_tekton::v1::{Param, PipelineRun};

use crate::run_tree::{DEPTH, child_depth};

/// The annotation of a child run with the name of the PipelineTask that started it.
pub const PARENT_TASK: &str = "tenon.dev/parent-task";
/// The annotation of a child run with the number of the CustomRun's attempt that started it.
pub const PARENT_ATTEMPT: &str = "tenon.dev/parent-attempt";
/// The path of the podTemplate in the `spec` of a PipelineRun.
const POD_TEMPLATE_PATH: [&str; 2] = ["taskRunTemplate", "podTemplate"];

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
    if let Some(account) = task["serviceAccountName"].as_str().filter(|name| !name.is_empty())
        && let Some(template) = object_at(&mut spec, &["taskRunTemplate"])
        && template.get("serviceAccountName").is_none_or(|own| own.is_null() || own == "")
    {
        template.insert("serviceAccountName".to_owned(), account.into());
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
    let Some(template) = object_at(spec, &POD_TEMPLATE_PATH) else { return };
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

/// Adds the podTemplate that `parent` has for a `Run` task to the nested run `run`. The fields of
/// the nested run take precedence, and `env` and `volumes` are merged by name.
pub fn inherit_pod_template(run: &mut Value, parent: &PipelineRun) -> Result<(), Exceeded> {
    let task = run["metadata"]["annotations"][PARENT_TASK].as_str().unwrap_or_default();
    let mut inherited = parent.spec.task_run_template.pod_template.clone();
    for entry in parent.spec.task_run_specs.iter().filter(|it| it.pipeline_task_name == task) {
        inherited = merge_pod_templates(entry.pod_template.clone(), inherited);
    }
    let Some(mut inherited) = inherited else { return Ok(()) };
    // Validation rejects malformed params.
    let params = Vec::<Param>::deserialize(&run["spec"]["params"]).unwrap_or_default();
    let budget = Budget::new();
    apply_to_pod_template(&mut inherited, &task_replacements(&[], &params, &budget));
    budget.charge(&inherited)?;
    // The run's own template stays JSON, so that validation still sees its mistakes.
    let spec = run.get_mut("spec").and_then(Value::as_object_mut);
    let template = spec.and_then(|spec| object_at(spec, &POD_TEMPLATE_PATH));
    let (Some(template), Value::Object(fields)) = (template, json!(inherited)) else {
        return Ok(());
    };
    for (key, value) in fields {
        let is_merged = key == "env" || key == "volumes";
        match (template.entry(key).or_insert(Value::Null), value) {
            (own, value) if own.is_null() => *own = value,
            (Value::Array(own), Value::Array(items)) if is_merged => {
                let names: BTreeSet<String> = own.iter().map(|it| it["name"].to_string()).collect();
                own.extend(items.into_iter().filter(|it| !names.contains(&it["name"].to_string())));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the object at a path, and creates it if necessary. Returns `None` if the path has another
/// kind of value, which validation rejects.
fn object_at<'a>(
    root: &'a mut Map<String, Value>,
    path: &[&str],
) -> Option<&'a mut Map<String, Value>> {
    let mut object = root;
    for key in path {
        let value = object.entry(*key).or_insert(Value::Null);
        if value.is_null() {
            *value = json!({});
        }
        object = value.as_object_mut()?;
    }
    Some(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_run_has_the_account_of_its_task_unless_it_names_one() {
        let account = |own: &str| {
            let spec = json!({"taskRunTemplate": {"serviceAccountName": own}});
            let task = json!({"serviceAccountName": "outer", "customSpec": {"spec": spec}});
            let mut run = pipeline_run(&json!({"spec": task}), "n", "01J", 1);
            run["spec"]["taskRunTemplate"]["serviceAccountName"].take()
        };
        assert_eq!(account(""), "outer");
        assert_eq!(account("inner"), "inner");
    }

    #[test]
    fn a_nested_run_inherits_the_pod_template_of_its_task() {
        let variable = |name: &str, value: &str| json!({"name": name, "value": value});
        let for_all = json!({
            "securityContext": {"runAsUser": 1000},
            "nodeSelector": {"pool": "all"},
            "env": [variable("A", "outer"), variable("B", "outer")],
        });
        let spec = json!({
            "taskRunTemplate": {"podTemplate": for_all},
            "taskRunSpecs": [
                {"pipelineTaskName": "t", "podTemplate": {"nodeSelector": {"pool": "$(params.p)"}}},
                {"pipelineTaskName": "other", "podTemplate": {"nodeSelector": {"pool": "other"}}},
            ],
        });
        let parent =
            PipelineRun { spec: serde_json::from_value(spec).unwrap(), ..PipelineRun::default() };
        let own = json!({"podTemplate": {"env": [variable("A", "inner")]}});
        let mut run = json!({
            "metadata": {"annotations": {PARENT_TASK: "t"}},
            "spec": {"params": [variable("p", "gpu")], "taskRunTemplate": own},
        });

        inherit_pod_template(&mut run, &parent).unwrap();

        let template = &run["spec"]["taskRunTemplate"]["podTemplate"];
        assert_eq!(template["securityContext"]["runAsUser"], 1000);
        assert_eq!(template["nodeSelector"], json!({"pool": "gpu"}));
        assert_eq!(template["env"], json!([variable("A", "inner"), variable("B", "outer")]));
    }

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
