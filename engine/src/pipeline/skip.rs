//! The conditions under which a task of a Pipeline is skipped. They are checked in the same order
//! as in Tekton, and lead to the same reasons.

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::Budget;
use tenon_tekton::matrix;
use tenon_tekton::pipelinerun::{apply_results, check_params, evaluate_when};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::resultref;
use tenon_tekton::results::{MissingResult, Producer, replacements, resolve};
use tenon_tekton::v1::PipelineTask;

use super::state::{PipelineState, PipelineTaskState};
use crate::command::CancelMode;
use crate::event::Status;
use crate::taskrun::TaskRunState;

/// The reasons why a task of a Pipeline can be skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SkipReason {
    When,
    Parent,
    Stopping,
    Cancelled,
    Stopped,
    Results,
    TasksTimeout,
    FinallyTimeout,
    EmptyMatrix,
}

impl SkipReason {
    /// Returns Tekton's text for the reason, such as `Parent Tasks were skipped`.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            SkipReason::When => "When Expressions evaluated to false",
            SkipReason::Parent => "Parent Tasks were skipped",
            SkipReason::Stopping => "PipelineRun was stopping",
            SkipReason::Cancelled => "PipelineRun was gracefully cancelled",
            SkipReason::Stopped => "PipelineRun was gracefully stopped",
            SkipReason::Results => "Results were missing",
            SkipReason::TasksTimeout => "PipelineRun Tasks timeout has been reached",
            SkipReason::FinallyTimeout => "PipelineRun Finally timeout has been reached",
            SkipReason::EmptyMatrix => "Matrix Parameters have an empty array",
        }
    }

    /// Reverses [`SkipReason::as_str`].
    pub(super) fn parse(text: &str) -> Option<SkipReason> {
        let all = [
            SkipReason::When,
            SkipReason::Parent,
            SkipReason::Stopping,
            SkipReason::Cancelled,
            SkipReason::Stopped,
            SkipReason::Results,
            SkipReason::TasksTimeout,
            SkipReason::FinallyTimeout,
            SkipReason::EmptyMatrix,
        ];
        all.into_iter().find(|reason| reason.as_str() == text)
    }

    /// Returns the outcome of a task that was skipped for this reason: `skipped` if the Pipeline
    /// itself excludes the task, or `not-run` if the run was stopped early.
    pub(crate) fn status(self) -> Status {
        match self {
            SkipReason::When
            | SkipReason::Parent
            | SkipReason::Results
            | SkipReason::EmptyMatrix => Status::Skipped,
            _ => Status::NotRun,
        }
    }
}

/// The decision whether a task that has not started yet runs, waits or is skipped.
#[derive(Debug, PartialEq)]
pub(super) enum TaskDecision {
    /// The task waits until earlier tasks have ended.
    Wait,
    /// The task can start now.
    Start,
    /// The task is skipped for this reason.
    Skip(SkipReason),
    /// The task cannot run because an earlier task succeeded without writing a required result.
    /// Contains Tekton's message.
    Invalid(String),
    /// The whole run must end with this error, not only the task.
    Fatal(Rejection),
}

/// Returns whether a task's params or `when` expressions reference other tasks' results. In Tekton,
/// only such tasks can be skipped for missing results.
pub(super) fn wants_results(task: &PipelineTask) -> bool {
    let mut found = false;
    let mut look = |text: &str| {
        found |= resultref::expressions(text).any(resultref::looks_like_result_ref);
    };
    for param in &task.params {
        resultref::visit_value(&param.value, &mut look);
    }
    for when in &task.when {
        resultref::visit_when(when, &mut look);
    }
    found
}

/// Decides whether a task starts, waits or is skipped. `finally` tasks are handled by
/// [`decide_finally_task`]. If all required results are available, they are substituted in the
/// task.
pub(super) fn decide_task(
    pipeline: &mut PipelineState,
    task_runs: &[TaskRunState],
    index: usize,
    stopping: bool,
    budget: &Budget,
) -> TaskDecision {
    let missing = match apply_available_results(pipeline, task_runs, index, budget) {
        Ok(missing) => missing,
        Err(rejection) => return TaskDecision::Fatal(rejection),
    };
    if stopping {
        return TaskDecision::Skip(SkipReason::Stopping);
    }
    match pipeline.cancel {
        Some(CancelMode::CancelledRunFinally) => return TaskDecision::Skip(SkipReason::Cancelled),
        Some(CancelMode::StoppedRunFinally) => return TaskDecision::Skip(SkipReason::Stopped),
        _ => {}
    }
    let parents = pipeline.graph.predecessors(index);
    let parents_done = parents.iter().all(|parent| pipeline.tasks[*parent].is_done());
    let parent_skipped = parents
        .iter()
        .any(|parent| pipeline.tasks[*parent].skip.is_some_and(|why| why != SkipReason::When));
    let state = &pipeline.tasks[index];
    if parents_done {
        match evaluate_when(pipeline.name(), &state.task, budget) {
            Ok(true) => {}
            Ok(false) => return TaskDecision::Skip(SkipReason::When),
            Err(rejection) => return TaskDecision::Fatal(rejection),
        }
    }
    if parent_skipped {
        return TaskDecision::Skip(SkipReason::Parent);
    }
    if !parents_done {
        return TaskDecision::Wait;
    }
    if let Some(missing) = &missing {
        let producer = pipeline.index.get(&missing.reference().pipeline_task);
        let producer_by_when = producer
            .is_some_and(|producer| pipeline.tasks[*producer].skip == Some(SkipReason::When));
        if state.wants_results && (state.is_failure_ignored() || producer_by_when) {
            return TaskDecision::Skip(SkipReason::Results);
        }
    }
    if pipeline.tasks_timed_out {
        return TaskDecision::Skip(SkipReason::TasksTimeout);
    }
    if has_empty_matrix(&state.task) {
        return TaskDecision::Skip(SkipReason::EmptyMatrix);
    }
    match missing {
        Some(missing) => {
            TaskDecision::Invalid(missing_message(pipeline, &missing, &state.task.name))
        }
        None => TaskDecision::Start,
    }
}

/// Decides whether a `finally` task starts or is skipped. All other tasks must have ended.
pub(super) fn decide_finally_task(
    pipeline: &mut PipelineState,
    task_runs: &[TaskRunState],
    index: usize,
    budget: &Budget,
) -> TaskDecision {
    match apply_available_results(pipeline, task_runs, index, budget) {
        Ok(None) => {}
        Ok(Some(_)) => return TaskDecision::Skip(SkipReason::Results),
        Err(rejection) => return TaskDecision::Fatal(rejection),
    }
    let state = &pipeline.tasks[index];
    match evaluate_when(pipeline.name(), &state.task, budget) {
        Ok(true) => {}
        Ok(false) => return TaskDecision::Skip(SkipReason::When),
        Err(rejection) => return TaskDecision::Fatal(rejection),
    }
    if pipeline.finally_timed_out {
        return TaskDecision::Skip(SkipReason::FinallyTimeout);
    }
    if has_empty_matrix(&state.task) {
        return TaskDecision::Skip(SkipReason::EmptyMatrix);
    }
    TaskDecision::Start
}

fn has_empty_matrix(task: &PipelineTask) -> bool {
    task.matrix.as_ref().is_some_and(matrix::has_empty_array)
}

/// Substitutes the results that a task references. If any is unavailable, returns the first missing
/// result instead.
///
/// A result that does not fit the task's params fails the run, even if the task would be skipped.
/// This matches Tekton, which resolves and validates all waiting tasks whenever a task ends
/// (`resolvePipelineState` and `ValidateResolvedTask` in its PipelineRun reconciler).
pub(super) fn apply_available_results(
    pipeline: &mut PipelineState,
    task_runs: &[TaskRunState],
    index: usize,
    budget: &Budget,
) -> Result<Option<MissingResult>, Rejection> {
    if pipeline.tasks[index].results_applied {
        return Ok(None);
    }
    let state = &pipeline.tasks[index];
    let resolved = match resolve(&state.task, |name| producer(pipeline, task_runs, name), budget)? {
        Ok(resolved) => resolved,
        Err(error @ MissingResult::OutOfBounds { .. }) => {
            let metadata = &pipeline.object.metadata;
            return Err(Rejection::user(
                "PipelineValidationFailed",
                format!(
                    "PipelineRun {}/{} can't be Run; couldn't resolve all references: {error}",
                    metadata.namespace, metadata.name
                ),
            ));
        }
        Err(missing) => return Ok(Some(missing)),
    };
    let with = replacements(&resolved, budget);
    let state = &mut pipeline.tasks[index];
    apply_results(&mut state.task, &with);
    budget.check()?;
    state.results_applied = true;
    let PipelineTaskState { task, resolved, .. } = &pipeline.tasks[index];
    match resolved {
        Some(resolved) if !with.is_empty() => check_params(pipeline.name(), task, resolved)?,
        _ => {}
    }
    Ok(None)
}

fn producer<'a>(
    pipeline: &'a PipelineState,
    task_runs: &'a [TaskRunState],
    name: &str,
) -> Option<Producer<'a>> {
    let state = &pipeline.tasks[*pipeline.index.get(name)?];
    Some(Producer {
        finished: state.finish.is_some(),
        matrixed: matrix::is_matrixed(state.task.matrix.as_ref()),
        runs: state.runs(task_runs),
    })
}

fn missing_message(pipeline: &PipelineState, missing: &MissingResult, consumer: &str) -> String {
    let reference = missing.reference();
    let (task, result) = (&reference.pipeline_task, &reference.result);
    let producer = pipeline.index.get(task).map(|index| &pipeline.tasks[*index]);
    let finish = producer.and_then(|producer| producer.finish.as_ref());
    match finish {
        Some(finish) if finish.succeeded => format!(
            "task {task:?} completed successfully but did not emit the result {result:?}, which is referenced by task {consumer:?}"
        ),
        Some(_) => missing.to_string(),
        None => format!(
            "Result reference error: Internal result ref \"{task}\" has zero-length TaskRuns"
        ),
    }
}
