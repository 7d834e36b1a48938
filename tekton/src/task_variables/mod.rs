//! The variables whose values a PipelineRun knows when one of its tasks starts, other than results:
//! the sizes of matrices, the statuses of tasks, their artifacts and the number of retries.

mod check;

pub use check::check;

use crate::resultref;
use crate::v1::{Matrix, ParamValue};

/// A variable about a task of the Pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskVariable<'a> {
    /// How often the current task may be retried: `context.pipelineTask.retries`.
    Retries,
    /// The combined status of all tasks except the `finally` tasks: `tasks.status`.
    AggregateStatus,
    /// How one task has ended: `tasks.TASK.status` or `tasks.TASK.reason`.
    Outcome { task: &'a str },
    /// The number of rows of a task's matrix: `tasks.TASK.matrix.length`.
    MatrixLength { task: &'a str },
    /// `tasks.TASK.matrix.RESULT.length`
    ResultLength { task: &'a str, result: &'a str },
    /// `tasks.TASK.inputs` or `tasks.TASK.outputs`, optionally with the name of an artifact
    Artifact { task: &'a str },
}

impl<'a> TaskVariable<'a> {
    /// Parses a variable without `$(` and `)`.
    pub fn parse(expression: &'a str) -> Option<TaskVariable<'a>> {
        if expression == "context.pipelineTask.retries" {
            return Some(TaskVariable::Retries);
        }
        let parts: Vec<&str> = expression.strip_prefix("tasks.")?.splitn(5, '.').collect();
        Some(match parts[..] {
            ["status"] => TaskVariable::AggregateStatus,
            [task, "status" | "reason"] => TaskVariable::Outcome { task },
            [task, "matrix", "length"] => TaskVariable::MatrixLength { task },
            [task, "matrix", result, "length"] => TaskVariable::ResultLength { task, result },
            [task, "inputs" | "outputs", ..] => TaskVariable::Artifact { task },
            _ => return None,
        })
    }
}

/// Returns whether the number of combinations of a matrix depends on results that it refers to.
pub fn has_unknown_size(matrix: &Matrix) -> bool {
    let has_result = |value: &ParamValue| !resultref::in_value(value).is_empty();
    let expands = |value: &ParamValue| match value {
        ParamValue::Array(items) => items
            .iter()
            .any(|item| item.ends_with("[*])") && resultref::in_text(item).next().is_some()),
        _ => has_result(value),
    };
    // An `include` entry adds a combination if its value for a param of the matrix is new.
    let included = || matrix.include.iter().flat_map(|include| &include.params);
    matrix.params.iter().any(|param| {
        let mut compared = included().filter(|other| other.name == param.name).peekable();
        expands(&param.value)
            || compared.peek().is_some() && has_result(&param.value)
            || compared.any(|other| has_result(&other.value))
    })
}

/// Returns the number of TaskRuns of a matrix whose size is known.
pub fn matrix_length(matrix: &Matrix) -> usize {
    if crate::matrix::has_empty_array(matrix) { 0 } else { crate::matrix::count(matrix) }
}
