//! Validates references to results and statuses of tasks, and the results of the Pipeline.

use std::collections::HashSet;

use super::field_error::{FieldError, FieldErrors};
use super::text::{list, quote};
use crate::resultref::{self, looks_like_result_ref};
use crate::v1::{ParamValue, PipelineResult, PipelineSpec, PipelineTask, WhenExpression};

/// Returns the names of all variables in the value of a param, without `$(` and `)`.
pub(crate) fn expressions(value: &ParamValue) -> Vec<&str> {
    let mut found = Vec::new();
    resultref::visit_value(value, &mut |text| found.extend(resultref::expressions(text)));
    found
}

fn when_expressions(expression: &WhenExpression) -> Vec<&str> {
    let mut found = Vec::new();
    resultref::visit_when(expression, &mut |text| found.extend(resultref::expressions(text)));
    found
}

/// Returns the names of these tasks as a set.
fn names(tasks: &[PipelineTask]) -> HashSet<&str> {
    tasks.iter().map(|task| task.name.as_str()).collect()
}

fn has_result_ref(expressions: &[&str]) -> bool {
    expressions.iter().any(|expression| looks_like_result_ref(expression))
}

/// Calls `check` with the variables in each param and in each `when` expression of a task. `check`
/// returns error messages, to which the path of the field is added.
fn check_expressions(
    task: &PipelineTask,
    mut check: impl FnMut(&[&str]) -> Vec<String>,
) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for param in &task.params {
        for message in check(&expressions(&param.value)) {
            let error = FieldErrors::from(FieldError::invalid(message, "value"));
            errors.also(error.via_field_key("params", &param.name));
        }
    }
    for (index, expression) in task.when.iter().enumerate() {
        for message in check(&when_expressions(expression)) {
            let error = FieldErrors::from(FieldError::invalid(message, ""));
            errors.also(error.via_field_index("when", index));
        }
    }
    errors
}

/// Checks variables with the status of a task, such as `$(tasks.T.status)`. Only `finally` tasks
/// can use them, and the task `T` must exist.
pub(crate) fn check_status_variables(spec: &PipelineSpec) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for (index, task) in spec.tasks.iter().enumerate() {
        let found = check_expressions(task, |expressions| {
            let is_wrong = !has_result_ref(expressions)
                && expressions.iter().any(|text| status_owner(text).is_some());
            let message = "pipeline tasks can not refer to execution status of any other pipeline task or aggregate status of tasks";
            is_wrong.then(|| message.to_owned()).into_iter().collect()
        });
        errors.also(found.via_field_index("tasks", index));
    }
    let names = names(&spec.tasks);
    for (index, task) in spec.finally.iter().enumerate() {
        let found = check_expressions(task, |expressions| {
            if has_result_ref(expressions) {
                return Vec::new();
            }
            expressions
                .iter()
                .filter(|expression| **expression != "tasks.status")
                .filter_map(|expression| status_owner(expression))
                .filter(|owner| !names.contains(owner))
                .map(|owner| format!("pipeline task {owner} is not defined in the pipeline"))
                .collect()
        });
        errors.also(found.via_field_index("finally", index));
    }
    errors
}

/// Extracts the task name `T` from a variable such as `tasks.T.status`. Callers must ignore the
/// result for the aggregate variable `tasks.status`.
fn status_owner(expression: &str) -> Option<&str> {
    let rest = expression.strip_prefix("tasks.")?;
    let is_status = expression.ends_with(".status") || expression.ends_with(".reason");
    let owner = rest.strip_suffix(".status").or_else(|| rest.strip_suffix(".reason"));
    is_status.then(|| owner.unwrap_or(rest))
}

/// Returns an error for each `finally` task that uses a result of another `finally` task or of a
/// missing task.
pub(crate) fn check_finally(spec: &PipelineSpec) -> FieldErrors {
    let mut errors = FieldErrors::default();
    if spec.tasks.is_empty() && !spec.finally.is_empty() {
        let count = spec.finally.len();
        let what = format!("spec.tasks is empty but spec.finally has {count} tasks");
        errors.also(FieldError::invalid(what, "finally"));
    }
    let tasks = names(&spec.tasks);
    let finally = names(&spec.finally);
    for (index, task) in spec.finally.iter().enumerate() {
        let mut found = check_expressions(task, |expressions| {
            let references = expressions.iter().filter_map(|text| resultref::parse(text));
            references
                .filter_map(|reference| {
                    let of = reference.pipeline_task;
                    if finally.contains(of.as_str()) {
                        Some(format!("invalid task result reference, final task has task result reference from a final task {of}"))
                    } else if !tasks.contains(of.as_str()) {
                        Some(format!("invalid task result reference, final task has task result reference from a task {of} which is not defined in the pipeline"))
                    } else {
                        None
                    }
                })
                .collect()
        });
        if !task.run_after.is_empty() {
            let name = &task.name;
            let what = format!(
                "no runAfter allowed under spec.finally, final task {name} has runAfter specified"
            );
            let help = "`finally` tasks run after all other tasks, and all at the same time";
            found.also(FieldError::invalid(what, "").help(help));
        }
        errors.also(found.via_field_index("finally", index));
    }
    errors
}

/// Returns an error for each result of the Pipeline that does not refer to a result of its tasks.
pub(crate) fn check_results(spec: &PipelineSpec) -> FieldErrors {
    let tasks = names(&spec.tasks);
    let finally = names(&spec.finally);
    let mut errors = FieldErrors::default();
    for (index, PipelineResult { value, .. }) in spec.results.iter().enumerate() {
        let mut complain = |what: String| {
            let error = FieldErrors::from(FieldError::invalid(what, "value"));
            errors.also(error.via_field_index("results", index));
        };
        let found = expressions(value);
        if found.is_empty() {
            complain("expected pipeline results to be task result expressions but no expressions were found".into());
        }
        if !has_result_ref(&found) {
            complain("expected pipeline results to be task result expressions but an invalid expressions was found".into());
        }
        let wanted: Vec<&str> =
            found.into_iter().filter(|text| looks_like_result_ref(text)).collect();
        let understood: Vec<&str> =
            wanted.iter().copied().filter(|text| resultref::parse(text).is_some()).collect();
        if wanted.len() != understood.len() {
            complain(format!(
                "expected all of the expressions {} to be result expressions but only {} were",
                list(wanted),
                list(understood)
            ));
        }
        if !names_existing_tasks(value.as_str().unwrap_or_default(), &tasks, &finally) {
            complain("referencing a nonexistent task".into());
        }
    }
    errors
}

/// Returns true if each variable in a text refers to a result of an existing task. The text is
/// split at each `$`, as in Tekton.
fn names_existing_tasks(text: &str, tasks: &HashSet<&str>, finally: &HashSet<&str>) -> bool {
    text.split('$').filter(|piece| !piece.is_empty()).all(|piece| {
        let Some(expression) = piece.strip_prefix('(') else {
            return false;
        };
        let Some(reference) = resultref::parse(expression.strip_suffix(')').unwrap_or(expression))
        else {
            return false;
        };
        let owner = reference.pipeline_task.as_str();
        (!expression.starts_with("tasks") || tasks.contains(owner))
            && (!expression.starts_with("finally") || finally.contains(owner))
    })
}

/// Returns an error for each reference to a result of a task that runs another Pipeline, because
/// Tekton does not support this.
pub(crate) fn check_child_pipelines(spec: &PipelineSpec) -> FieldErrors {
    let children: HashSet<&str> = spec
        .tasks
        .iter()
        .filter(|task| task.pipeline_ref.is_some() || task.pipeline_spec.is_some())
        .map(|task| task.name.as_str())
        .collect();
    let mut errors = FieldErrors::default();
    if children.is_empty() {
        return errors;
    }
    for (field, tasks) in [("tasks", &spec.tasks), ("finally", &spec.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            for reference in resultref::result_refs(task) {
                let of = reference.pipeline_task;
                if children.contains(of.as_str()) {
                    let error = FieldErrors::from(FieldError::invalid(
                        format!(
                            "result reference to pipelineTask {} is not supported: referenced task uses pipelineRef or pipelineSpec and result propagation from child Pipelines is not yet implemented",
                            quote(&of)
                        ),
                        "",
                    ));
                    errors.also(error.via_field_index(field, index));
                }
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::tests::{parsed, shown};

    fn spec(json: &str) -> PipelineSpec {
        parsed(json)
    }

    #[test]
    fn status_variables() {
        for (json, errors) in [
            (
                r#"{"tasks":[{"name":"a","params":[{"name":"p","value":"$(tasks.status)"}],"when":[{"input":"$(tasks.b.reason)"}]}]}"#,
                "invalid value: pipeline tasks can not refer to execution status of any other pipeline task or aggregate status of tasks: tasks[0].params[p].value, tasks[0].when[0]",
            ),
            (
                r#"{"tasks":[{"name":"a"}],"finally":[{"name":"f","params":[{"name":"p","value":"$(tasks.a.status) $(tasks.ghost.reason) $(tasks.status)"}]}]}"#,
                "invalid value: pipeline task ghost is not defined in the pipeline: finally[0].params[p].value",
            ),
        ] {
            assert_eq!(shown(check_status_variables(&spec(json))), errors);
        }
    }

    #[test]
    fn finally_tasks() {
        for (json, errors) in [
            (
                r#"{"finally":[{"name":"f"}]}"#,
                "invalid value: spec.tasks is empty but spec.finally has 1 tasks: finally",
            ),
            (
                r#"{"tasks":[{"name":"a"}],"finally":[{"name":"f","runAfter":["a"],"params":[{"name":"p","value":"$(tasks.f.results.r) $(tasks.a.results.r) $(tasks.b.results.r)"}]}]}"#,
                "invalid value: invalid task result reference, final task has task result reference from a final task f: finally[0].params[p].value\ninvalid value: invalid task result reference, final task has task result reference from a task b which is not defined in the pipeline: finally[0].params[p].value\ninvalid value: no runAfter allowed under spec.finally, final task f has runAfter specified: finally[0]",
            ),
        ] {
            assert_eq!(shown(check_finally(&spec(json))), errors);
        }
    }

    #[test]
    fn results() {
        for (value, errors) in [
            (r#""$(tasks.a.results.r)""#, ""),
            (r#"["$(tasks.ghost.results.r)"]"#, ""),
            (r#""$(tasks.a.results.r) - $(finally.f.results.r)""#, ""),
            (
                r#""$(tasks.ghost.results.r)""#,
                "invalid value: referencing a nonexistent task: results[0].value",
            ),
            (
                r#""$(params.x)""#,
                "invalid value: expected pipeline results to be task result expressions but an invalid expressions was found: results[0].value\ninvalid value: referencing a nonexistent task: results[0].value",
            ),
            (
                r#""""#,
                "invalid value: expected pipeline results to be task result expressions but an invalid expressions was found: results[0].value\ninvalid value: expected pipeline results to be task result expressions but no expressions were found: results[0].value",
            ),
        ] {
            let json = format!(
                r#"{{"tasks":[{{"name":"a"}}],"finally":[{{"name":"f"}}],"results":[{{"name":"x","value":{value}}}]}}"#
            );
            assert_eq!(shown(check_results(&spec(&json))), errors, "{value}");
        }
    }
}
