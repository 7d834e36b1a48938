//! Replaces variables in the tasks of a Pipeline, including their embedded specifications.
//!
//! The variables of a Pipeline are not available in a referenced Task. Such a Task only gets the
//! params of its PipelineTask.

use super::{Kinds, Replacements, apply_to_task_spec};
use crate::params::PIPELINE_PATTERNS;
use crate::v1::{ParamValue, PipelineSpec, PipelineTask};

/// Replaces variables in all tasks of a Pipeline, including `finally` tasks.
pub fn apply_to_pipeline_spec(spec: &mut PipelineSpec, with: &Replacements<'_>) {
    for task in spec.tasks.iter_mut().chain(&mut spec.finally) {
        apply_to_pipeline_task(task, with);
    }
}

/// Replaces variables in a task of a Pipeline, including the Task that it may contain (`taskSpec`).
pub fn apply_to_pipeline_task(task: &mut PipelineTask, with: &Replacements<'_>) {
    if with.is_empty() || with.budget().is_exceeded() {
        return;
    }
    with.apply_to_params(&mut task.params, Kinds::All);
    match &mut task.matrix {
        Some(matrix) if !(matrix.params.is_empty() && matrix.include.is_empty()) => {
            with.apply_to_params(&mut matrix.params, Kinds::StringsAndArrays);
            for include in &mut matrix.include {
                with.apply_to_params(&mut include.params, Kinds::Strings);
            }
            // The `displayName` of a task with a matrix is computed for each TaskRun from its own
            // params.
        }
        _ => with.apply_to(&mut task.display_name),
    }
    for workspace in &mut task.workspaces {
        with.apply_to(&mut workspace.sub_path);
    }
    with.apply_to_when(&mut task.when, Kinds::All);
    if let Some(reference) = &mut task.task_ref {
        with.apply_to_params(&mut reference.params, Kinds::All);
        with.apply_to(&mut reference.name);
    }
    with.apply_to(&mut task.on_error);
    apply_to_embedded_spec(task, with);
}

/// Substitutes variables in an inline Task (`taskSpec`). The task's own params shadow Pipeline
/// params of the same name.
fn apply_to_embedded_spec(task: &mut PipelineTask, with: &Replacements<'_>) {
    let Some(embedded) = &mut task.task_spec else {
        return;
    };
    let shadows = |with: &Replacements<'_>| {
        task.params.iter().any(|param| {
            PIPELINE_PATTERNS.iter().any(|pattern| {
                let key = pattern(&param.name);
                with.get(&key).is_some()
                    || with.get_array(&key).is_some()
                    || with.get_object(&key).is_some()
            })
        })
    };
    if !shadows(with) {
        apply_to_task_spec(&mut embedded.task_spec, with);
        return;
    }
    let Ok(mut scoped) = with.try_clone() else { return };
    for param in &task.params {
        for pattern in PIPELINE_PATTERNS {
            let key = pattern(&param.name);
            // As in Tekton, the new value must have the same type as the Pipeline's param.
            // Otherwise the variable is empty.
            if scoped.get(&key).is_some() {
                scoped.set(key.clone(), param.value.as_str().unwrap_or_default());
            }
            if scoped.get_array(&key).is_some() {
                let items = match &param.value {
                    ParamValue::Array(items) => items.clone(),
                    _ => Vec::new(),
                };
                scoped.set_array(key.clone(), items);
            }
            if scoped.get_object(&key).is_some() {
                let entries = match &param.value {
                    ParamValue::Object(entries) => entries.clone(),
                    _ => Default::default(),
                };
                scoped.set_all(
                    entries
                        .iter()
                        .map(|(name, value)| (format!("params.{}.{name}", param.name), value)),
                );
                scoped.set_object(key, entries);
            }
        }
    }
    apply_to_task_spec(&mut embedded.task_spec, &scoped);
}
