//! Warns about required params of a Task or Pipeline that a referring Pipeline does not set.
//!
//! Tekton only reports these errors when the task starts.

use std::collections::BTreeSet;

use crate::codes;
use crate::load::{Bundle, Diagnostic, Document, Severity};
use crate::object::Object;
use crate::v1::{ParamSpec, PipelineSpec, PipelineTask};

/// Maximum number of warnings, and of params in one warning.
const MAX_LISTED: usize = 20;
/// Maximum number of params of a Task or Pipeline that are checked. Each reference repeats the check.
const MAX_CHECKED: usize = 500;

/// Returns a warning for each task of a Pipeline that does not set a required param of the Task or
/// Pipeline that it refers to.
pub fn check(bundle: &Bundle) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for document in &bundle.documents {
        match &document.object {
            Object::Pipeline(it) => check_pipeline(bundle, document, &it.spec, "spec", &mut found),
            Object::PipelineRun(it) => {
                if let Some(spec) = &it.spec.pipeline_spec {
                    check_pipeline(bundle, document, spec, "spec.pipelineSpec", &mut found);
                }
            }
            _ => {}
        }
    }
    found
}

fn check_pipeline(
    bundle: &Bundle,
    document: &Document,
    spec: &PipelineSpec,
    path: &str,
    found: &mut Vec<Diagnostic>,
) {
    for (field, tasks) in [("tasks", &spec.tasks), ("finally", &spec.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            if found.len() >= MAX_LISTED {
                return;
            }
            let path = format!("{path}.{field}[{index}]");
            found.extend(check_task(bundle, document, task, &path));
            if let Some(spec) = &task.pipeline_spec {
                check_pipeline(bundle, document, spec, &format!("{path}.pipelineSpec"), found);
            }
        }
    }
}

fn check_task(
    bundle: &Bundle,
    document: &Document,
    task: &PipelineTask,
    path: &str,
) -> Option<Diagnostic> {
    let (kind, name, field) = match (&task.task_ref, &task.pipeline_ref) {
        (Some(it), _) if it.api_version.is_empty() && matches!(&*it.kind, "" | "Task") => {
            ("Task", &it.name, "taskRef")
        }
        (None, Some(it)) => ("Pipeline", &it.name, "pipelineRef"),
        _ => return None,
    };
    let declared: &[ParamSpec] = match &bundle.find(kind, name)?.object {
        Object::Task(it) => &it.spec.params,
        Object::Pipeline(it) => &it.spec.params,
        _ => return None,
    };
    let given = given_params(task);
    let missing: Vec<&str> = declared
        .iter()
        .take(MAX_CHECKED)
        .filter(|param| param.default.is_none() && !given.contains(&*param.name))
        .map(|param| &*param.name)
        .take(MAX_LISTED)
        .collect();
    let first = missing.first()?;
    let message = format!(
        "{kind} {name:?} requires params that this task does not set: {}",
        missing.join(", ")
    );
    let place = if task.params.is_empty() { field } else { "params" };
    Some(Diagnostic {
        severity: Severity::Warning,
        help: Some(format!("add them to its params: {{name: {first}, value: …}}")),
        ..document.diagnostic(codes::REFERENCE_PARAM, message, format!("{path}.{place}"))
    })
}

/// Returns the names of the params that a task of a Pipeline sets, directly or through its matrix.
fn given_params(task: &PipelineTask) -> BTreeSet<&str> {
    let of_matrix = task.matrix.iter().flat_map(|matrix| {
        matrix.params.iter().chain(matrix.include.iter().flat_map(|include| &include.params))
    });
    task.params.iter().chain(of_matrix).map(|param| &*param.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    #[test]
    fn required_params_of_referenced_objects_must_be_set() {
        let text = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: build}\nspec:\n  params: [{name: image}, {name: tag, default: a}, {name: os}]\n  steps: [{image: a}]\n---\napiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  tasks:\n  - {name: none, taskRef: {name: build}}\n  - name: some\n    taskRef: {name: build}\n    params: [{name: image, value: a}]\n  - name: all\n    taskRef: {name: build}\n    params: [{name: image, value: a}]\n    matrix: {params: [{name: os, value: [a, b]}]}\n  - {name: custom, taskRef: {apiVersion: a/v1, kind: B, name: build}}\n";
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        let found = check(&loaded.bundle);
        let found: Vec<_> = found.iter().map(|it| (it.span.line, it.message.as_str())).collect();
        let message = |names: &str| {
            format!("Task \"build\" requires params that this task does not set: {names}")
        };
        assert_eq!(found, [(13, &*message("image, os")), (16, &*message("os"))]);
    }
}
