//! Applies the variables of a PipelineTask immediately before it starts.
//!
//! The caller uses these functions in this order: [`apply_statuses`] (only for `finally` tasks),
//! [`apply_results`], the evaluation of `when`, [`propagate_results`] and [`apply_task_contexts`].
//! Then [`crate::taskrun::build`] creates the TaskRuns.

use std::collections::BTreeMap;

use crate::budget::{Budget, ELEMENT_SIZE};
use crate::resultref;
use crate::substitute::{Kinds, Replacements};
use crate::v1::{Param, PipelineTask, TaskSpec};

/// The TaskRun counts of matrix tasks, used to substitute variables such as
/// `$(tasks.T.matrix.length)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskContext {
    /// The number of TaskRuns of each task with a matrix, for the variable
    /// `$(tasks.T.matrix.length)`. The key is the name of the task.
    pub matrix_lengths: BTreeMap<String, usize>,
    /// The number of TaskRuns that wrote a certain result, for the variable
    /// `$(tasks.T.matrix.R.length)`. The key consists of the names of the task and the result.
    pub result_lengths: BTreeMap<(String, String), usize>,
}

fn apply_to_fields(task: &mut PipelineTask, with: &Replacements<'_>, kinds: Kinds) {
    with.apply_to_params(&mut task.params, kinds);
    with.apply_to_when(&mut task.when, kinds);
    if let Some(reference) = &mut task.task_ref {
        with.apply_to_params(&mut reference.params, kinds);
        with.apply_to(&mut reference.name);
    }
    with.apply_to(&mut task.display_name);
}

/// Replaces variables that refer to results of other tasks. `with` comes from
/// [`crate::results::replacements`].
pub fn apply_results(task: &mut PipelineTask, with: &Replacements<'_>) {
    if with.is_empty() {
        return;
    }
    apply_to_fields(task, with, Kinds::All);
    if let Some(matrix) = &mut task.matrix {
        with.apply_to_params(&mut matrix.params, Kinds::StringsAndArrays);
        for include in &mut matrix.include {
            with.apply_to_params(&mut include.params, Kinds::Strings);
        }
    }
    for workspace in &mut task.workspaces {
        with.apply_to(&mut workspace.sub_path);
    }
}

/// Replaces variables with the status of other tasks in a `finally` task, such as
/// `$(tasks.X.status)`.
///
/// `statuses` contains the name, status and reason of each other task. `aggregate` is the status of
/// all of them together: `Succeeded`, `Failed`, `Completed` or `None`.
pub fn apply_statuses<'a>(
    task: &mut PipelineTask,
    statuses: impl IntoIterator<Item = (&'a str, &'a str, &'a str)>,
    aggregate: &str,
    budget: &Budget,
) {
    let mut with = Replacements::new(budget);
    for (name, status, reason) in statuses {
        with.set(format!("tasks.{name}.status"), status);
        with.set(format!("tasks.{name}.reason"), reason);
    }
    with.set("tasks.status", aggregate);
    apply_to_fields(task, &with, Kinds::Strings);
}

/// Substitutes `$(context.pipelineTask.retries)` and matrix counts such as
/// `$(tasks.T.matrix.length)` in a task. The counts come from `context`.
pub fn apply_task_contexts(task: &mut PipelineTask, context: &TaskContext, budget: &Budget) {
    let mut with = Replacements::new(budget);
    with.set("context.pipelineTask.retries", task.retries.to_string());
    // As in Tekton, the number of matrix runs is only available if `params` refers to it. It is
    // then replaced in all fields.
    for param in &task.params {
        resultref::visit_value(&param.value, &mut |text| {
            for expression in resultref::expressions(text) {
                let parts: Vec<&str> = expression.split('.').collect();
                match parts.as_slice() {
                    ["tasks", name, "matrix", "length"] => {
                        if let Some(length) = context.matrix_lengths.get(*name) {
                            with.set(expression, length.to_string());
                        }
                    }
                    ["tasks", name, "matrix", result, "length"] => {
                        let key = ((*name).to_owned(), (*result).to_owned());
                        let length = context.result_lengths.get(&key).copied().unwrap_or(0);
                        if context.matrix_lengths.contains_key(*name) {
                            with.set(expression, length.to_string());
                        }
                    }
                    _ => {}
                }
            }
        });
    }
    with.apply_to_params(&mut task.params, Kinds::All);
    if let Some(matrix) = &mut task.matrix {
        with.apply_to_params(&mut matrix.params, Kinds::All);
        for include in &mut matrix.include {
            with.apply_to_params(&mut include.params, Kinds::All);
        }
    }
    with.apply_to(&mut task.display_name);
}

/// Returns the variable substitutions for the results of finished tasks. Only the
/// `tasks.T.results.R` syntax is covered.
fn result_variables<'a, 'b>(
    finished: impl IntoIterator<Item = (&'a str, &'a [crate::v1::TaskRunResult])>,
    budget: &'b Budget,
) -> Replacements<'b> {
    use crate::v1::ParamValue;
    let mut with = Replacements::new(budget);
    for (task, results) in finished.into_iter().take_while(|_| !budget.is_exceeded()) {
        for result in results {
            let key = format!("tasks.{task}.results.{}", result.name);
            match &result.value {
                ParamValue::String(text) => with.set(key, text.clone()),
                ParamValue::Array(items) => with.set_array(key, items.clone()),
                ParamValue::Object(entries) => {
                    for (name, item) in entries {
                        with.set(format!("{key}.{name}"), item.clone());
                    }
                }
            }
        }
    }
    with
}

/// Substitutes the results of finished tasks into a Task spec. This lets a script use
/// `$(tasks.T.results.R)` directly, without a param. `finished` yields the name and results of each
/// finished task.
pub fn propagate_results<'a>(
    spec: &mut TaskSpec,
    finished: impl IntoIterator<Item = (&'a str, &'a [crate::v1::TaskRunResult])>,
    budget: &Budget,
) {
    let with = result_variables(finished, budget);
    crate::substitute::apply_to_task_spec(spec, &with);
}

/// Substitutes the results of finished tasks into a run's workspace bindings. `finished` yields the
/// name and results of each finished task.
pub fn apply_results_to_bindings<'a>(
    bindings: &mut [crate::v1::WorkspaceBinding],
    finished: impl IntoIterator<Item = (&'a str, &'a [crate::v1::TaskRunResult])>,
    budget: &Budget,
) {
    if bindings.is_empty() {
        return;
    }
    let with = result_variables(finished, budget);
    for binding in bindings {
        crate::substitute::apply_to_binding(binding, &with);
    }
}

/// Returns the display name of a TaskRun. Uses the names of the matching matrix `include` entries,
/// or else the task's `displayName`.
pub fn display_name(task: &PipelineTask, params: &[Param], budget: &Budget) -> String {
    let has_includes = task.matrix.as_ref().is_some_and(|matrix| !matrix.include.is_empty());
    if !has_includes && !task.display_name.contains("$(") {
        return task.display_name.clone();
    }
    let mut with = Replacements::new(budget);
    for param in params {
        if let Some(text) = param.value.as_str() {
            with.set(format!("params.{}", param.name), text);
        }
    }
    let fits = |include: &&crate::v1::IncludeParams| {
        !include.name.is_empty()
            && include.params.iter().all(|wanted| {
                budget.charge_operations(ELEMENT_SIZE + wanted.name.len()).is_ok()
                    && with
                        .get(&format!("params.{}", wanted.name))
                        .is_some_and(|value| wanted.value.as_str().is_none_or(|text| text == value))
            })
    };
    let named: Vec<String> = task
        .matrix
        .iter()
        .flat_map(|matrix| &matrix.include)
        .filter(fits)
        .map(|include| with.apply(&include.name).into_owned())
        .collect();
    if named.is_empty() {
        with.apply(&task.display_name).into_owned()
    } else {
        named.join(" ").trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{ParamValue, TaskRunResult};
    use serde_json::json;

    fn task(value: serde_json::Value) -> PipelineTask {
        serde_json::from_value(value).expect("a PipelineTask")
    }

    fn value(task: &PipelineTask) -> &str {
        task.params[0].value.as_str().unwrap_or_default()
    }

    #[test]
    fn variables_for_statuses_and_matrix_lengths_are_replaced() {
        let mut last = task(
            json!({"name": "f", "retries": 2, "displayName": "after $(tasks.a.status)",
            "params": [{"name": "p", "value": "$(tasks.a.status) $(tasks.a.reason) $(tasks.status) $(tasks.b.status)"}]}),
        );
        apply_statuses(&mut last, [("a", "Failed", "StepFailed")], "Failed", &Budget::new());
        assert_eq!(value(&last), "Failed StepFailed Failed $(tasks.b.status)");
        assert_eq!(last.display_name, "after Failed");

        let context = TaskContext {
            matrix_lengths: [("m".to_owned(), 3)].into(),
            result_lengths: [(("m".to_owned(), "r".to_owned()), 2)].into(),
        };
        let mut counting = task(
            json!({"name": "c", "retries": 2, "params": [{"name": "p", "value":
            "$(tasks.m.matrix.length) $(tasks.m.matrix.r.length) $(context.pipelineTask.retries)"}]}),
        );
        apply_task_contexts(&mut counting, &context, &Budget::new());
        assert_eq!(value(&counting), "3 2 2");
    }

    #[test]
    fn scripts_can_use_results_without_a_param() {
        let results = [
            TaskRunResult { name: "s".into(), value: "x".into(), ..TaskRunResult::default() },
            TaskRunResult {
                name: "a".into(),
                value: ParamValue::Array(vec!["1".into(), "2".into()]),
                ..TaskRunResult::default()
            },
        ];
        let mut spec: TaskSpec = serde_json::from_value(json!({"steps": [
            {"script": "echo $(tasks.t.results.s)", "args": ["$(tasks.t.results.a[*])"]}]}))
        .expect("a TaskSpec");
        propagate_results(&mut spec, [("t", &results[..])], &Budget::new());
        assert_eq!(spec.steps[0].script, "echo x");
        assert_eq!(spec.steps[0].args, ["1", "2"]);
    }

    #[test]
    fn display_names_come_from_matching_includes() {
        let matrixed = task(json!({"name": "m", "displayName": "build $(params.os)", "matrix": {
            "params": [{"name": "os", "value": ["linux", "mac"]}],
            "include": [{"name": "penguin on $(params.os)", "params": [{"name": "os", "value": "linux"}]}]}}));
        let of = |os: &str| {
            display_name(
                &matrixed,
                &[Param { name: "os".into(), value: os.into() }],
                &Budget::new(),
            )
        };
        assert_eq!(of("linux"), "penguin on linux");
        assert_eq!(of("mac"), "build mac");
    }
}
