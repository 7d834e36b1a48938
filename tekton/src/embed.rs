//! Replaces a reference to a Task with the Task itself, so that a Pipeline can be used without
//! other objects.
//!
//! Params and workspaces of a Pipeline are visible in an embedded task, but not in a referenced
//! one. If the task has a different param or workspace with the same name, it is therefore renamed.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::budget::{Budget, Exceeded};
use crate::params::TASK_PATTERNS;
use crate::pipelinerun::ResolvedTask;
use crate::v1::{EmbeddedTask, Param, PipelineTask, PipelineTaskMetadata, TaskSpec};

pub use crate::pod::embed_step_actions;

/// The names of a Pipeline's params and workspaces, which are visible in all tasks that the
/// Pipeline contains.
#[derive(Clone, Debug, Default)]
pub struct OuterNames {
    /// The params that the Pipeline declares or that its run sets.
    pub params: BTreeSet<String>,
    /// The workspaces that the Pipeline declares or that its run provides.
    pub workspaces: BTreeSet<String>,
}

/// Inlines a referenced Task into a pipeline task, replacing its `taskRef`. `around` lists the
/// Pipeline's param and workspace names, so that name conflicts can be avoided.
pub fn embed_task(
    task: &mut PipelineTask,
    found: &ResolvedTask,
    around: &OuterNames,
    budget: &Budget,
) -> Result<(), Exceeded> {
    let mut spec = found.spec.clone();
    let mut variables = BTreeMap::new();
    for (old, new) in rename_params(task, &mut spec, around) {
        variables.extend(TASK_PATTERNS.iter().map(|pattern| (pattern(&old), pattern(&new))));
    }
    for (old, new) in rename_workspaces(task, &mut spec, around) {
        variables.insert(format!("workspaces.{old}"), format!("workspaces.{new}"));
    }
    let name = found.name.clone().unwrap_or_default();
    let mut metadata = PipelineTaskMetadata {
        labels: found.labels.clone(),
        annotations: found.annotations.clone(),
    };
    metadata.annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    if !name.is_empty() {
        metadata.labels.insert("tekton.dev/task".to_owned(), name.clone());
    }
    let task_spec = replace_variables(spec, &variables, &name, budget)?;
    task.task_spec = Some(EmbeddedTask { metadata, task_spec, ..EmbeddedTask::default() });
    task.task_ref = None;
    Ok(())
}

/// Substitutes `name` for `$(context.task.name)` in a Task. This preserves the value when the Task
/// is inlined into a Pipeline, where Tekton would use a different name.
pub fn replace_task_name(
    spec: TaskSpec,
    name: &str,
    budget: &Budget,
) -> Result<TaskSpec, Exceeded> {
    replace_variables(spec, &BTreeMap::new(), name, budget)
}

/// Renames Task params whose names conflict with Pipeline params. A param that just receives the
/// Pipeline param of the same name is kept. Returns a map from old to new names.
fn rename_params(
    task: &mut PipelineTask,
    spec: &mut TaskSpec,
    around: &OuterNames,
) -> BTreeMap<String, String> {
    let own: BTreeSet<String> = spec.params.iter().map(|param| param.name.clone()).collect();
    let is_passed_through = |name: &str| {
        let given = task.params.iter().find(|param| param.name == name);
        let text = given.and_then(|param| param.value.as_str());
        text.is_some_and(|text| {
            text == format!("$(params.{name})") || text == format!("$(params.{name}[*])")
        })
    };
    let others =
        own.iter().filter(|name| around.params.contains(*name) && !is_passed_through(name));
    let renamed: BTreeMap<String, String> =
        others.map(|name| (name.clone(), unused_name(name, &[&own, &around.params]))).collect();
    let rename = |name: &mut String| {
        if let Some(new) = renamed.get(name) {
            name.clone_from(new);
        }
    };
    let rename_all =
        |params: &mut Vec<Param>| params.iter_mut().for_each(|it| rename(&mut it.name));
    spec.params.iter_mut().for_each(|param| rename(&mut param.name));
    rename_all(&mut task.params);
    if let Some(matrix) = &mut task.matrix {
        rename_all(&mut matrix.params);
        matrix.include.iter_mut().for_each(|include| rename_all(&mut include.params));
    }
    renamed
}

/// Renames Task workspaces whose names conflict with unrelated Pipeline workspaces. Returns a map
/// from old to new names.
fn rename_workspaces(
    task: &mut PipelineTask,
    spec: &mut TaskSpec,
    around: &OuterNames,
) -> BTreeMap<String, String> {
    let own: BTreeSet<String> = spec.workspaces.iter().map(|it| it.name.clone()).collect();
    let has_same_binding = |name: &str| {
        let bound = task.workspaces.iter().find(|bound| bound.name == name);
        bound.is_some_and(|bound| bound.workspace.is_empty() || bound.workspace == name)
    };
    let others =
        own.iter().filter(|name| around.workspaces.contains(*name) && !has_same_binding(name));
    let renamed: BTreeMap<String, String> =
        others.map(|name| (name.clone(), unused_name(name, &[&own, &around.workspaces]))).collect();
    for declared in &mut spec.workspaces {
        if let Some(new) = renamed.get(&declared.name) {
            if declared.mount_path.is_empty() {
                declared.mount_path = format!("/workspace/{}", declared.name);
            }
            declared.name.clone_from(new);
        }
    }
    let of_steps = spec.steps.iter_mut().flat_map(|step| &mut step.workspaces);
    let of_sidecars = spec.sidecars.iter_mut().flat_map(|sidecar| &mut sidecar.workspaces);
    let used = of_steps.chain(of_sidecars).map(|used| &mut used.name);
    for name in used.chain(task.workspaces.iter_mut().map(|bound| &mut bound.name)) {
        if let Some(new) = renamed.get(name) {
            name.clone_from(new);
        }
    }
    renamed
}

/// Returns the name that a param had in `task` before [`embed_task`] renamed it.
pub fn original_param_name<'a>(name: &'a str, task: &TaskSpec) -> &'a str {
    let is_declared = |name: &str| task.params.iter().any(|param| param.name == name);
    match name.rsplit_once("-of-task") {
        Some((original, _)) if !is_declared(name) && is_declared(original) => original,
        _ => name,
    }
}

/// Adds a suffix to `name`, so that it differs from all names in `taken`. The suffix is short,
/// because many fields can contain the name.
fn unused_name(name: &str, taken: &[&BTreeSet<String>]) -> String {
    let mut new = format!("{name}-of-task");
    let mut number = 1;
    while taken.iter().any(|names| names.contains(&new)) {
        number += 1;
        new = format!("{name}-of-task-{number}");
    }
    new
}

fn replace_variables(
    spec: TaskSpec,
    variables: &BTreeMap<String, String>,
    name: &str,
    budget: &Budget,
) -> Result<TaskSpec, Exceeded> {
    let Ok(mut value) = serde_json::to_value(&spec) else { return Ok(spec) };
    replace_in_value(&mut value, &|text| replace_in_text(text, variables, name, budget))?;
    Ok(crate::json::from_value(&value).unwrap_or(spec))
}

fn replace_in_value(
    value: &mut Value,
    replace: &dyn Fn(&str) -> Result<String, Exceeded>,
) -> Result<(), Exceeded> {
    match value {
        Value::String(text) if text.contains("$(") => replace(text).map(|new| *text = new),
        Value::Array(items) => items.iter_mut().try_for_each(|it| replace_in_value(it, replace)),
        Value::Object(entries) => {
            entries.values_mut().try_for_each(|it| replace_in_value(it, replace))
        }
        _ => Ok(()),
    }
}

/// Rewrites variable references in `text` using the old-to-new name map `variables`. Also
/// substitutes `name` for `$(context.task.name)`.
fn replace_in_text(
    text: &str,
    variables: &BTreeMap<String, String>,
    name: &str,
    budget: &Budget,
) -> Result<String, Exceeded> {
    const TASK_NAME_VARIABLE: &str = "context.task.name)";
    /// The number of operations to look up a name in `variables`.
    const LOOKUP_OPERATIONS: usize = 256;
    let mut done = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("$(") {
        done.push_str(&rest[..at]);
        rest = &rest[at + 2..];
        if let Some(after) = rest.strip_prefix(TASK_NAME_VARIABLE).filter(|_| !name.is_empty()) {
            budget.charge_size(name.len())?;
            done.push_str(name);
            rest = after;
            continue;
        }
        done.push_str("$(");
        // The longest name comes first, so that `params.a.b` is found before its prefix `params.a`.
        let variable = rest.split_inclusive([')', '$']).next().unwrap_or_default();
        for (end, _) in variable.rmatch_indices([')', '[', '.']) {
            budget.charge_operations(LOOKUP_OPERATIONS)?;
            let Some(new) = variables.get(&rest[..end]) else { continue };
            budget.charge_size(new.len())?;
            done.push_str(new);
            rest = &rest[end..];
            break;
        }
    }
    Ok(done + rest)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_inserted_name_is_charged() {
        let long = "x".repeat(1_000);
        let variables = [("params.a".to_owned(), long.clone())].into();
        for variable in ["$(params.a)", "$(context.task.name)"] {
            let text = variable.repeat(100_000);
            let replaced = replace_in_text(&text, &variables, &long, &Budget::new());
            assert_eq!(replaced.err(), Some(Exceeded::Size));
        }
    }

    #[test]
    fn each_possible_end_of_a_name_is_charged() {
        let text = format!("$(z{}", ".".repeat(2_000_000));
        let replaced = replace_in_text(&text, &BTreeMap::new(), "", &Budget::new());
        assert_eq!(replaced.err(), Some(Exceeded::Operations));
    }

    #[test]
    fn conflicting_names_are_changed() {
        let mut task: PipelineTask = serde_json::from_value(json!({
            "name": "t", "taskRef": {"name": "build"},
            "params": [{"name": "a", "value": "1"}, {"name": "same", "value": "$(params.same)"}],
            "matrix": {"params": [{"name": "b", "value": ["x"]}]},
            "workspaces": [{"name": "out", "workspace": "other"}, {"name": "src"}],
        }))
        .unwrap();
        let spec = json!({
            "params": [{"name": "a"}, {"name": "b"}, {"name": "same"}, {"name": "free"}],
            "workspaces": [{"name": "out"}, {"name": "src"}],
            "steps": [{"image": "i", "args": ["$(params.b[*])", "$(params['a'])", "$(params.ab)"],
                "script": "$(context.task.name) $(params.a) $(params.same) $(params.free) \
                           $(workspaces.out.path) $(workspaces.src.path) $(date)"}],
        });
        let found = ResolvedTask {
            name: Some("build".to_owned()),
            spec: serde_json::from_value(spec).unwrap(),
            ..ResolvedTask::default()
        };
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let around = OuterNames {
            params: names(&["a", "b", "same", "b-of-task"]),
            workspaces: names(&["out", "src", "other"]),
        };

        embed_task(&mut task, &found, &around, &Budget::new()).unwrap();

        let task = serde_json::to_value(task).unwrap();
        assert_eq!(task["taskRef"], json!(null));
        assert_eq!(task["params"][0]["name"], "a-of-task");
        assert_eq!(task["params"][1]["name"], "same");
        assert_eq!(task["matrix"]["params"][0]["name"], "b-of-task-2");
        assert_eq!(task["workspaces"][0], json!({"name": "out-of-task", "workspace": "other"}));
        let spec = &task["taskSpec"];
        assert_eq!(spec["metadata"]["labels"]["tekton.dev/task"], "build");
        assert_eq!(spec["workspaces"][0]["mountPath"], "/workspace/out");
        let step = &spec["steps"][0];
        assert_eq!(
            step["args"],
            json!(["$(params.b-of-task-2[*])", "$(params['a-of-task'])", "$(params.ab)"])
        );
        assert_eq!(
            step["script"],
            "build $(params.a-of-task) $(params.same) $(params.free) \
             $(workspaces.out-of-task.path) $(workspaces.src.path) $(date)"
        );
    }
}
