//! Additional validation rules for v1beta1 documents, for fields that do not exist in v1.
//!
//! The documents are converted to v1 before the validation, so these rules use the original
//! document.

use std::collections::HashSet;

use super::field_error::{FieldError, FieldErrors};
use super::workspaces::check_task_usage;
use crate::load::Document;
use crate::object::Object;
use crate::v1::PipelineRunSpec;

/// Validates the fields of a v1beta1 document that do not exist in v1, and are therefore missing in
/// the converted object.
pub(crate) fn check(document: &Document) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for path in document.v1beta1_fields.iter().filter(|path| is_disallowed(path)) {
        errors.also(FieldError::disallowed([path]));
    }
    if let Object::PipelineRun(run) = &document.object {
        errors.also(check_timeout(document, &run.spec));
        errors.also(check_propagated_workspaces(&run.spec).via_field("spec"));
    }
    errors
}

/// Returns true if Tekton has removed the field at this path, such as `bundle` in references.
/// Fields that were only renamed, such as `resources` of containers, are still allowed.
fn is_disallowed(path: &str) -> bool {
    let (owner, field) = path.rsplit_once('.').unwrap_or(("", path));
    let owner = owner.rsplit('.').next().unwrap_or_default();
    let owner = owner.split('[').next().unwrap_or_default();
    match field {
        "bundle" => true,
        "resources" => {
            matches!(owner, "spec" | "taskSpec" | "pipelineSpec" | "tasks" | "finally")
        }
        _ => false,
    }
}

fn check_timeout(document: &Document, spec: &PipelineRunSpec) -> FieldErrors {
    let mut errors = FieldErrors::default();
    if !document.v1beta1_fields.iter().any(|path| path == "spec.timeout") {
        return errors;
    }
    let written = document.root.get("spec").and_then(|written| written.get("timeouts"));
    if written.is_some_and(|timeouts| !timeouts.is_null()) {
        errors.also(FieldError::disallowed(["spec.timeout", "spec.timeouts"]));
        return errors;
    }
    // The conversion has moved this timeout to another field, whose rule would report the wrong
    // path.
    if let Some(timeout) = spec.timeouts.as_ref().and_then(|timeouts| timeouts.pipeline)
        && timeout.0 < 0
    {
        errors.also(FieldError::invalid(format!("{timeout} should be >= 0"), "spec.timeout"));
    }
    errors
}

/// Validates workspace usage in an inline Pipeline (`pipelineSpec`). A workspace used by one task
/// is also available to all later tasks.
fn check_propagated_workspaces(spec: &PipelineRunSpec) -> FieldErrors {
    let mut errors = FieldErrors::default();
    let Some(pipeline_spec) = &spec.pipeline_spec else {
        return errors;
    };
    let bound = spec.workspaces.iter().map(|workspace| workspace.name.as_str());
    let declared = pipeline_spec.workspaces.iter().map(|workspace| workspace.name.as_str());
    let mut known: HashSet<&str> = bound.chain(declared).collect();
    for tasks in [&pipeline_spec.tasks, &pipeline_spec.finally] {
        for (index, task) in tasks.iter().enumerate() {
            known.extend(task.workspaces.iter().map(|workspace| workspace.name.as_str()));
            errors.also(check_task_usage(task, &known).via_index(index));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_fields() {
        for (path, disallowed) in [
            ("spec.resources", true),
            ("spec.taskSpec.resources", true),
            ("spec.tasks[0].resources", true),
            ("spec.tasks[0].taskRef.bundle", true),
            ("spec.steps[0].resources", false),
            ("spec.stepTemplate.resources", false),
            ("spec.stepOverrides[0].resources", false),
            ("spec.timeout", false),
        ] {
            assert_eq!(is_disallowed(path), disallowed, "{path}");
        }
    }
}
