//! Conversion of runs to `tekton.dev/v1beta1`, the format that Tekton's CloudEvents use.

use serde_json::{Map, Value};

/// Converts a PipelineRun or TaskRun from `tekton.dev/v1` to `v1beta1`. Other objects are left
/// unchanged.
pub fn convert(object: &mut Value) {
    if object["apiVersion"] != "tekton.dev/v1" {
        return;
    }
    let convert_run = match object["kind"].as_str() {
        Some("PipelineRun") => convert_pipeline_run,
        Some("TaskRun") => convert_task_run,
        _ => return,
    };
    object["apiVersion"] = "tekton.dev/v1beta1".into();
    convert_run(object);
}

fn convert_pipeline_run(run: &mut Value) {
    if let Some(spec) = run["spec"].as_object_mut() {
        if let Some(Value::Object(template)) = spec.remove("taskRunTemplate") {
            spec.extend(template);
        }
        for task in items(spec.get_mut("taskRunSpecs")) {
            rename(task, "serviceAccountName", "taskServiceAccountName");
            rename(task, "podTemplate", "taskPodTemplate");
            convert_overrides(task);
        }
        convert_pipeline_spec(spec.get_mut("pipelineSpec"));
    }
    if let Some(status) = run["status"].as_object_mut() {
        rename(status, "results", "pipelineResults");
        convert_pipeline_spec(status.get_mut("pipelineSpec"));
    }
}

fn convert_task_run(run: &mut Value) {
    if let Some(spec) = run["spec"].as_object_mut() {
        convert_overrides(spec);
        convert_task_spec(spec.get_mut("taskSpec"));
    }
    if let Some(status) = run["status"].as_object_mut() {
        convert_task_run_status(status);
    }
}

fn convert_task_run_status(status: &mut Map<String, Value>) {
    rename(status, "results", "taskResults");
    convert_task_spec(status.get_mut("taskSpec"));
    items(status.get_mut("retriesStatus")).for_each(convert_task_run_status);
}

fn convert_pipeline_spec(spec: Option<&mut Value>) {
    let Some(spec) = spec.and_then(Value::as_object_mut) else { return };
    for tasks in ["tasks", "finally"] {
        for task in items(spec.get_mut(tasks)) {
            convert_task_spec(task.get_mut("taskSpec"));
            convert_pipeline_spec(task.get_mut("pipelineSpec"));
        }
    }
}

fn convert_task_spec(spec: Option<&mut Value>) {
    let Some(spec) = spec.and_then(Value::as_object_mut) else { return };
    for containers in ["steps", "sidecars"] {
        items(spec.get_mut(containers)).for_each(rename_resources);
    }
    spec.get_mut("stepTemplate")
        .and_then(Value::as_object_mut)
        .into_iter()
        .for_each(rename_resources);
}

fn convert_overrides(spec: &mut Map<String, Value>) {
    for (new, old) in [("stepSpecs", "stepOverrides"), ("sidecarSpecs", "sidecarOverrides")] {
        rename(spec, new, old);
        items(spec.get_mut(old)).for_each(rename_resources);
    }
}

fn rename_resources(container: &mut Map<String, Value>) {
    rename(container, "computeResources", "resources");
}

fn rename(object: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = object.remove(from) {
        object.insert(to.to_owned(), value);
    }
}

/// Returns the objects in a JSON array. Empty if there is no array.
fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    let items = list.and_then(Value::as_array_mut).into_iter().flatten();
    items.filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn converted(mut object: Value) -> Value {
        convert(&mut object);
        object
    }

    #[test]
    fn a_pipeline_run_is_converted_to_v1beta1() {
        let resources = json!({"requests": {"cpu": "1"}});
        let pipeline = |name: &str| {
            let step = json!({"name": "s", (name): resources});
            json!({"tasks": [{"name": "t", "taskSpec": {"steps": [step], "stepTemplate": {(name): resources}}}]})
        };
        let new = json!({
            "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
            "spec": {
                "pipelineSpec": pipeline("computeResources"),
                "taskRunTemplate": {"serviceAccountName": "ci", "podTemplate": {"hostNetwork": true}},
                "taskRunSpecs": [{
                    "pipelineTaskName": "t", "serviceAccountName": "other", "podTemplate": {},
                    "stepSpecs": [{"name": "s", "computeResources": resources}],
                }],
            },
            "status": {"results": [{"name": "r", "value": "v"}], "pipelineSpec": pipeline("computeResources")},
        });
        let old = json!({
            "apiVersion": "tekton.dev/v1beta1", "kind": "PipelineRun",
            "spec": {
                "pipelineSpec": pipeline("resources"),
                "serviceAccountName": "ci", "podTemplate": {"hostNetwork": true},
                "taskRunSpecs": [{
                    "pipelineTaskName": "t", "taskServiceAccountName": "other", "taskPodTemplate": {},
                    "stepOverrides": [{"name": "s", "resources": resources}],
                }],
            },
            "status": {"pipelineResults": [{"name": "r", "value": "v"}], "pipelineSpec": pipeline("resources")},
        });
        assert_eq!(converted(new), old);
    }

    #[test]
    fn a_task_run_is_converted_to_v1beta1() {
        let new = json!({
            "apiVersion": "tekton.dev/v1", "kind": "TaskRun",
            "spec": {"serviceAccountName": "ci", "taskSpec": {"sidecars": [{"computeResources": {}}]}},
            "status": {"results": [], "retriesStatus": [{"results": []}]},
        });
        let old = json!({
            "apiVersion": "tekton.dev/v1beta1", "kind": "TaskRun",
            "spec": {"serviceAccountName": "ci", "taskSpec": {"sidecars": [{"resources": {}}]}},
            "status": {"taskResults": [], "retriesStatus": [{"taskResults": []}]},
        });
        assert_eq!(converted(new), old);
        let custom = json!({"apiVersion": "tekton.dev/v1beta1", "kind": "CustomRun", "status": {"results": []}});
        assert_eq!(converted(custom.clone()), custom);
    }
}
