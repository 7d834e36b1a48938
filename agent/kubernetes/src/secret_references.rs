//! Finds the Secrets and ServiceAccounts that a run refers to, with its params substituted.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tenon_tekton::budget::Budget;
use tenon_tekton::matrix::combinations;
use tenon_tekton::params::{pipeline_replacements, task_replacements};
use tenon_tekton::substitute::{Replacements, apply_to_pipeline_task};
use tenon_tekton::v1::{Param, ParamSpec, PipelineTask};

/// The names that one reference stands for. There are several if a matrix, or several tasks,
/// substitute different values.
#[derive(Debug, Default)]
pub(super) struct PossibleNames {
    pub exact: BTreeSet<String>,
    /// The names with variables that only get their values during the run, such as results.
    pub patterns: BTreeSet<String>,
}

impl FromIterator<String> for PossibleNames {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> PossibleNames {
        let (patterns, exact) = names.into_iter().partition(|name| name.contains("$("));
        PossibleNames { exact, patterns }
    }
}

/// The values of the params in the TaskRuns of one task.
struct TaskParams<'b> {
    /// The params that the task gets. They hide those of the Pipeline.
    given: Replacements<'b>,
    /// For each combination of the matrix, its params and the defaults of the Task. The params of
    /// the Pipeline hide them.
    rows: Vec<Replacements<'b>>,
}

impl<'b> TaskParams<'b> {
    fn of_pipeline_task(task: &Value, pipeline: &Replacements<'_>, budget: &'b Budget) -> Self {
        let mut task: PipelineTask = parse(task);
        let declared = task.task_spec.take().map(|spec| spec.task_spec.params).unwrap_or_default();
        apply_to_pipeline_task(&mut task, pipeline);
        let mut rows = Vec::new();
        if let Some(matrix) = &task.matrix {
            // An array that is still a variable has unknown items.
            let unknown = matrix.params.iter().filter(|param| param.value.as_str().is_some());
            task.params.extend(unknown.cloned());
            let all = combinations(matrix, budget).unwrap_or_default();
            rows.extend(all.iter().map(|row| task_replacements(&declared, &row.params, budget)));
        }
        if rows.is_empty() {
            rows.push(task_replacements(&declared, &[], budget));
        }
        TaskParams { given: task_replacements(&[], &task.params, budget), rows }
    }

    fn substitute(&self, text: &str, pipeline: &Replacements<'_>) -> Vec<String> {
        let text = self.given.apply(text);
        let text = pipeline.apply(&text);
        let rows = if text.contains("$(") { &self.rows[..] } else { &self.rows[..1] };
        rows.iter().map(|row| row.apply(&text).into_owned()).collect()
    }
}

/// Parses a part of a run. An invalid part has no params, and Kubernetes will reject the run.
fn parse<T: DeserializeOwned + Default>(value: &Value) -> T {
    tenon_tekton::json::from_value(value).unwrap_or_default()
}

fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

/// Calls `visit` with each field of a run that names a Secret, and with the names that it stands for.
pub(super) fn visit_run(run: &mut Value, visit: &mut dyn FnMut(&mut String, PossibleNames)) {
    let budget = &Budget::new();
    let is_task_run = run["kind"] == "TaskRun";
    let Some(spec) = run.get_mut("spec") else { return };
    let given: Vec<Param> = parse(&spec["params"]);
    if is_task_run {
        let declared: Vec<ParamSpec> = parse(&spec["taskSpec"]["params"]);
        let values = task_replacements(&declared, &given, budget);
        return visit_fields(spec, &mut |name| {
            let possible = [values.apply(name).into_owned()].into_iter().collect();
            visit(name, possible);
        });
    }
    let declared: Vec<ParamSpec> = parse(&spec["pipelineSpec"]["params"]);
    let pipeline = pipeline_replacements(&declared, &given, budget);
    let pipeline = &pipeline.unwrap_or_else(|_| Replacements::new(budget));
    // Only the workspaces of a run get the params of the Pipeline before those of the tasks.
    let mut visit_part = |part: &mut Value, tasks: &[&TaskParams<'_>], is_workspace: bool| {
        visit_fields(part, &mut |name| {
            let text = if is_workspace { pipeline.apply(name).into_owned() } else { name.clone() };
            let possible = if text.contains("$(") && !tasks.is_empty() {
                tasks.iter().flat_map(|task| task.substitute(&text, pipeline)).collect()
            } else {
                [text].into_iter().collect()
            };
            visit(name, possible);
        });
    };
    let mut by_name = BTreeMap::new();
    for list in ["/pipelineSpec/tasks", "/pipelineSpec/finally"] {
        for task in items(spec.pointer_mut(list)) {
            let params = TaskParams::of_pipeline_task(task, pipeline, budget);
            visit_part(task, &[&params], false);
            by_name.insert(task["name"].to_string(), params);
        }
    }
    for settings in items(spec.get_mut("taskRunSpecs")) {
        let task = by_name.get(&settings["pipelineTaskName"].to_string());
        visit_part(settings, task.as_slice(), false);
    }
    let all: Vec<&TaskParams<'_>> = by_name.values().collect();
    for key in ["taskRunTemplate", "workspaces"] {
        if let Some(part) = spec.get_mut(key) {
            visit_part(part, &all, key == "workspaces");
        }
    }
}

/// Calls `visit` for each field that names a Secret, in any part of a run or a Pod.
pub(super) fn visit_fields(value: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit_fields(item, visit)),
        Value::Object(fields) => {
            for (key, value) in fields {
                match key.as_str() {
                    "secret"
                    | "secrets"
                    | "secretRef"
                    | "secretKeyRef"
                    | "nodePublishSecretRef"
                    | "azureFile"
                    | "imagePullSecrets" => visit_names(value, visit),
                    _ => visit_fields(value, visit),
                }
            }
        }
        _ => {}
    }
}

/// Calls `visit` for the name in a reference, or in each reference of a list.
fn visit_names(references: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    if let Value::Array(items) = references {
        return items.iter_mut().for_each(|item| visit_names(item, visit));
    }
    for key in ["name", "secretName"] {
        if let Some(Value::String(name)) = references.get_mut(key)
            && !name.is_empty()
        {
            visit(name);
        }
    }
}

/// Returns the names of the ServiceAccounts with which the Pods of a run can start.
pub(super) fn account_names(run: &Value) -> BTreeSet<String> {
    let name = |settings: &Value| {
        settings["serviceAccountName"].as_str().filter(|name| !name.is_empty()).map(str::to_owned)
    };
    let spec = &run["spec"];
    let main = name(spec).or_else(|| name(&spec["taskRunTemplate"]));
    let of_tasks = spec["taskRunSpecs"].as_array().into_iter().flatten().filter_map(name);
    of_tasks.chain([main.unwrap_or_else(|| "default".to_owned())]).collect()
}
