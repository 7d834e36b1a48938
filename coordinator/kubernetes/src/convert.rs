//! Converts PipelineRuns, TaskRuns, Pipelines and Tasks between `v1`, the stored version, and
//! `v1beta1`.
//!
//! No conversion loses data. A client can therefore read an object in one version and send it back
//! without changing it. Fields that only exist in v1beta1 are converted by the loader, which
//! processes every new object.

use serde_json::{Map, Value};

use crate::kinds::ResourceKind;

/// Pairs of field names: the name in v1, and the name in v1beta1.
type FieldNames = [(&'static str, &'static str)];

const CONTAINER_FIELDS: &FieldNames = &[("computeResources", "resources")];
const TASK_RUN_FIELDS: &FieldNames =
    &[("stepSpecs", "stepOverrides"), ("sidecarSpecs", "sidecarOverrides")];
const TASK_RUN_SPECS_FIELDS: &FieldNames = &[
    ("serviceAccountName", "taskServiceAccountName"),
    ("podTemplate", "taskPodTemplate"),
    ("stepSpecs", "stepOverrides"),
    ("sidecarSpecs", "sidecarOverrides"),
];
/// Fields that are in `taskRunTemplate` in v1, but directly in the PipelineRun's `spec` in v1beta1.
const TASK_RUN_TEMPLATE_FIELDS: [&str; 2] = ["serviceAccountName", "podTemplate"];

/// Converts a stored object to the API version of `kind`.
pub fn shown(kind: &ResourceKind, stored: Value) -> Value {
    convert(kind, stored, Direction::ToV1beta1)
}

/// Converts an object from the API version of `kind` to the version in which objects are stored.
pub fn stored(kind: &ResourceKind, shown: Value) -> Value {
    convert(kind, shown, Direction::ToV1)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToV1beta1,
    ToV1,
}

fn convert(kind: &ResourceKind, mut object: Value, direction: Direction) -> Value {
    let stored_kind = kind.stored_version();
    if stored_kind.version == kind.version {
        return object;
    }
    let Some(fields) = object.as_object_mut() else { return object };
    let to = if direction == Direction::ToV1beta1 { kind } else { stored_kind };
    fields.insert("apiVersion".to_owned(), to.api_version().into());
    match kind.kind {
        "Task" => change_object(fields, "spec", |spec| direction.convert_task(spec)),
        "Pipeline" => change_object(fields, "spec", |spec| direction.convert_pipeline(spec)),
        "TaskRun" => {
            change_object(fields, "spec", |spec| direction.convert_task_run(spec));
            change_object(fields, "status", |status| direction.convert_task_run_status(status));
        }
        "PipelineRun" => {
            change_object(fields, "spec", |spec| direction.convert_pipeline_run(spec));
            change_object(fields, "status", |status| {
                direction.rename_fields(status, &[("results", "pipelineResults")]);
                change_object(status, "pipelineSpec", |spec| direction.convert_pipeline(spec));
            });
        }
        _ => {}
    }
    object
}

type Fields = Map<String, Value>;

/// Calls `change` with the field `name` if it is an object.
fn change_object(fields: &mut Fields, name: &str, change: impl FnOnce(&mut Fields)) {
    if let Some(inner) = fields.get_mut(name).and_then(Value::as_object_mut) {
        change(inner);
    }
}

/// Calls `change` with each object in the list `name`.
fn change_list_items(fields: &mut Fields, name: &str, change: impl FnMut(&mut Fields)) {
    let items = fields.get_mut(name).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(Value::as_object_mut).for_each(change);
}

impl Direction {
    fn rename_fields(self, fields: &mut Fields, names: &FieldNames) {
        for (new, old) in names {
            let (from, to) = if self == Direction::ToV1beta1 { (new, old) } else { (old, new) };
            if let Some(value) = fields.remove(*from) {
                fields.insert((*to).to_owned(), value);
            }
        }
    }

    fn convert_task(self, spec: &mut Fields) {
        for containers in ["steps", "sidecars"] {
            change_list_items(spec, containers, |container| {
                self.rename_fields(container, CONTAINER_FIELDS);
            });
        }
        change_object(spec, "stepTemplate", |template| {
            self.rename_fields(template, CONTAINER_FIELDS);
        });
    }

    fn convert_pipeline(self, spec: &mut Fields) {
        for tasks in ["tasks", "finally"] {
            change_list_items(spec, tasks, |task| {
                change_object(task, "taskSpec", |spec| self.convert_task(spec));
                change_object(task, "pipelineSpec", |spec| self.convert_pipeline(spec));
            });
        }
    }

    /// Renames the version-specific fields in a run's step and sidecar overrides.
    fn convert_overrides(self, spec: &mut Fields) {
        for containers in ["stepSpecs", "stepOverrides", "sidecarSpecs", "sidecarOverrides"] {
            change_list_items(spec, containers, |container| {
                self.rename_fields(container, CONTAINER_FIELDS);
            });
        }
    }

    fn convert_task_run(self, spec: &mut Fields) {
        self.rename_fields(spec, TASK_RUN_FIELDS);
        self.convert_overrides(spec);
        change_object(spec, "taskSpec", |spec| self.convert_task(spec));
    }

    fn convert_task_run_status(self, status: &mut Fields) {
        self.rename_fields(status, &[("results", "taskResults")]);
        change_object(status, "taskSpec", |spec| self.convert_task(spec));
        change_list_items(status, "retriesStatus", |status| self.convert_task_run_status(status));
    }

    fn convert_pipeline_run(self, spec: &mut Fields) {
        match self {
            Direction::ToV1beta1 => {
                if let Some(Value::Object(template)) = spec.remove("taskRunTemplate") {
                    spec.extend(template);
                }
            }
            Direction::ToV1 => {
                let moved =
                    TASK_RUN_TEMPLATE_FIELDS.iter().filter_map(|name| spec.remove_entry(*name));
                let moved: Fields = moved.collect();
                if !moved.is_empty() {
                    spec.insert("taskRunTemplate".to_owned(), moved.into());
                }
                if let Some(timeout) = spec.remove("timeout") {
                    let timeouts = Fields::from_iter([("pipeline".to_owned(), timeout)]);
                    spec.insert("timeouts".to_owned(), timeouts.into());
                }
            }
        }
        change_list_items(spec, "taskRunSpecs", |spec| {
            self.rename_fields(spec, TASK_RUN_SPECS_FIELDS);
            self.convert_overrides(spec);
        });
        change_object(spec, "pipelineSpec", |spec| self.convert_pipeline(spec));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds;

    #[test]
    fn what_is_shown_in_the_old_version_comes_back_as_it_was() {
        let step = json!({"name": "s", "image": "i", "computeResources": {"limits": {"cpu": "1"}}});
        let task = json!({"steps": [step], "stepTemplate": {"computeResources": {}}});
        let run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "r"},
            "spec": {
                "pipelineSpec": {"tasks": [{"name": "t", "taskSpec": task}], "finally": [{"taskSpec": task}]},
                "taskRunTemplate": {"serviceAccountName": "default"},
                "timeouts": {"pipeline": "1h0m0s"},
                "taskRunSpecs": [{"pipelineTaskName": "t", "serviceAccountName": "a", "stepSpecs": [step]}],
            },
            "status": {"results": [{"name": "r", "value": "v"}], "pipelineSpec": {"tasks": [{"taskSpec": task}]}},
        });
        let kind = kinds::find("tekton.dev", "v1beta1", "pipelineruns").unwrap();
        let old = shown(kind, run.clone());
        assert_eq!(old["apiVersion"], "tekton.dev/v1beta1");
        assert_eq!(old["spec"]["serviceAccountName"], "default");
        assert_eq!(old["spec"]["taskRunSpecs"][0]["taskServiceAccountName"], "a");
        assert_eq!(old["status"]["pipelineResults"][0]["name"], "r");
        let text = old.to_string();
        assert!(!text.contains("computeResources") && !text.contains("stepSpecs"), "{text}");
        assert_eq!(stored(kind, old), run);

        let kind = kinds::find("tekton.dev", "v1beta1", "taskruns").unwrap();
        let run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "TaskRun",
            "spec": {"taskSpec": task, "computeResources": {}, "sidecarSpecs": [step]},
            "status": {"results": [], "retriesStatus": [{"results": [], "taskSpec": task}], "taskSpec": task},
        });
        let old = shown(kind, run.clone());
        assert_eq!(old["status"]["retriesStatus"][0]["taskResults"], json!([]));
        assert!(old["spec"]["computeResources"].is_object(), "a TaskRun's own keep their name");
        assert_eq!(stored(kind, old), run);
        let same = kinds::find("tekton.dev", "v1", "taskruns").unwrap();
        assert_eq!(shown(same, run.clone()), run);
    }

    #[test]
    fn the_field_timeout_becomes_timeouts_pipeline() {
        let kind = kinds::find("tekton.dev", "v1beta1", "pipelineruns").unwrap();
        let new = stored(kind, json!({"spec": {"timeout": "5m"}}));
        assert_eq!(new["spec"], json!({"timeouts": {"pipeline": "5m"}}));
    }
}
