//! Replaces the sizes of matrices, the statuses of tasks and the number of retries in a task that is
//! ready to start. Files in which such a variable would have no value are refused earlier.

use std::collections::BTreeSet;

use tenon_tekton::budget::Budget;
use tenon_tekton::pipelinerun::apply_results;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::resultref;
use tenon_tekton::substitute::Replacements;
use tenon_tekton::task_variables::{TaskVariable, has_unknown_size, matrix_length};
use tenon_tekton::v1::ParamValue;

use super::skip::apply_available_results;
use super::state::{PipelineState, PipelineTaskState};
use crate::taskrun::TaskRunState;

/// Replaces the variables in the params, the matrix and the `when` expressions of a task. Does
/// nothing while the task waits for others.
pub(super) fn apply_to_task(
    pipeline: &mut PipelineState,
    task_runs: &[TaskRunState],
    index: usize,
    budget: &Budget,
) -> Result<(), Rejection> {
    let is_done = |other: &usize| pipeline.tasks[*other].is_done();
    if index < pipeline.dag_len && !pipeline.graph.predecessors(index).iter().all(is_done) {
        return Ok(());
    }
    // The size of the task's own matrix can depend on results.
    apply_available_results(pipeline, task_runs, index, budget)?;
    let task = &pipeline.tasks[index].task;
    let fields = (
        &task.params,
        &task.matrix,
        &task.when,
        &task.task_ref,
        &task.display_name,
        &task.workspaces,
    );
    let mut with = find_values(pipeline, index, &fields, budget);
    if index >= pipeline.dag_len && mentions_status(&fields) {
        let (statuses, aggregate) = pipeline.execution_status();
        for (name, status, reason) in statuses {
            with.set(format!("tasks.{name}.status"), status);
            with.set(format!("tasks.{name}.reason"), reason);
        }
        with.set("tasks.status", aggregate);
    }
    apply_results(&mut pipeline.tasks[index].task, &with);
    Ok(budget.check()?)
}

/// Returns whether `fields` refer to the status of a task.
fn mentions_status(fields: &impl serde::Serialize) -> bool {
    let text = serde_json::to_string(fields).unwrap_or_default();
    resultref::expressions(&text).filter_map(TaskVariable::parse).any(|variable| {
        matches!(variable, TaskVariable::AggregateStatus | TaskVariable::Outcome { .. })
    })
}

/// Returns the sizes and the number of retries that `fields` refer to. They belong to the task with
/// this index.
pub(super) fn find_values<'b>(
    pipeline: &PipelineState,
    index: usize,
    fields: &impl serde::Serialize,
    budget: &'b Budget,
) -> Replacements<'b> {
    let mut with = Replacements::new(budget);
    // Variables contain no characters that JSON escapes.
    let Ok(text) = serde_json::to_string(fields) else { return with };
    let find = |name: &str| pipeline.index.get(name).map(|other| &pipeline.tasks[*other]);
    for expression in resultref::expressions(&text).collect::<BTreeSet<_>>() {
        let number = match TaskVariable::parse(expression) {
            Some(TaskVariable::Retries) => {
                with.set(expression, pipeline.tasks[index].task.retries.to_string());
                None
            }
            Some(TaskVariable::MatrixLength { task }) => find(task).and_then(count_rows),
            Some(TaskVariable::ResultLength { task, result }) => {
                find(task).and_then(|state| count_results(state, result))
            }
            Some(
                TaskVariable::AggregateStatus
                | TaskVariable::Outcome { .. }
                | TaskVariable::Artifact { .. },
            )
            | None => None,
        };
        if let Some(number) = number {
            with.set(expression, number.to_string());
        }
    }
    with
}

/// Returns the number of combinations of a task's matrix, or `None` if it is not known yet.
fn count_rows(state: &PipelineTaskState) -> Option<usize> {
    let matrix = state.task.matrix.as_ref()?;
    if state.is_scheduled() {
        Some(state.task_run_count())
    } else if has_unknown_size(matrix) {
        state.is_done().then_some(0)
    } else {
        Some(matrix_length(matrix))
    }
}

/// Returns how many TaskRuns of a task have written a result, or `None` until the task has ended.
fn count_results(state: &PipelineTaskState, name: &str) -> Option<usize> {
    let mut results = state.finish.iter().flat_map(|finish| &finish.results);
    state.is_done().then(|| match results.find(|result| result.name == name).map(|it| &it.value) {
        Some(ParamValue::Array(items)) => items.len(),
        _ => 0,
    })
}
