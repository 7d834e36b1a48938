//! The annotation `tenon.dev/fail-fast`, which stops a PipelineRun or a matrix at its first failure.
//!
//! Only a final failure that is not ignored counts. It is recorded when its TaskRun or other child
//! ends, and the other children are cancelled when the PipelineRun advances. These cancellations
//! never decide the outcome of the failed task or of the run.
//!
//! TaskRuns inherit the annotations of their PipelineRun, so the value for a matrix is read from
//! the definition of its task.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::matrix;
use tenon_tekton::rejection::Rejection;

use super::state::{Child, PipelineState, PipelineTaskState};
use crate::Time;
use crate::command::CancelMode;
use crate::event_buffer::EventBuffer;
use crate::run::Run;
use crate::taskrun::TaskRunOutcomeKind;
use crate::work::StopReason;

const ANNOTATION: &str = "tenon.dev/fail-fast";
/// The maximum length in bytes of a name or value in a message. Each cancelled TaskRun has a copy.
const MAX_QUOTED_BYTES: usize = 200;

/// The settings and the state of `tenon.dev/fail-fast` in one PipelineRun.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailFast {
    /// Whether a failure cancels all tasks except `finally` tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    covers_run: bool,
    /// The indexes of the tasks in which a failed row cancels the other rows.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    matrices: BTreeSet<usize>,
    /// The name of the task whose failure has stopped the PipelineRun.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    /// The indexes of the tasks in `matrices` that have a failed row.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    failed_matrices: BTreeSet<usize>,
    /// The failures whose cancellations are still to be done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pending: Vec<PendingFailure>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct PendingFailure {
    /// The index of the task whose rows are cancelled. `None` cancels the whole PipelineRun.
    matrix: Option<usize>,
    cause: String,
}

impl FailFast {
    /// Reads the annotations of a PipelineRun and its tasks. Returns `None` if none is `true`.
    pub(crate) fn from_annotations(
        pipeline: &PipelineState,
    ) -> Result<Option<Box<FailFast>>, Rejection> {
        let covers_run = parse(pipeline.object.metadata.annotations.get(ANNOTATION), None)?;
        let settings = pipeline.object.spec.task_run_specs.iter();
        let overrides: BTreeMap<&str, &String> = settings
            .filter_map(|settings| {
                let value = settings.metadata.as_ref()?.annotations.get(ANNOTATION)?;
                Some((settings.pipeline_task_name.as_str(), value))
            })
            .collect();
        let mut matrices = BTreeSet::new();
        for (index, state) in pipeline.tasks.iter().enumerate() {
            let name = state.task.name.as_str();
            let value = overrides.get(name).copied().or_else(|| find_own_value(state));
            if parse(value, Some(name))? && matrix::is_matrixed(state.task.matrix.as_ref()) {
                matrices.insert(index);
            }
        }
        let is_used = covers_run || !matrices.is_empty();
        Ok(is_used.then(|| Box::new(FailFast { covers_run, matrices, ..FailFast::default() })))
    }
}

fn find_own_value(state: &PipelineTaskState) -> Option<&String> {
    let embedded = state.task.task_spec.as_ref();
    let of_embedded = embedded.and_then(|embedded| embedded.metadata.annotations.get(ANNOTATION));
    of_embedded.or_else(|| state.resolved.as_ref()?.annotations.get(ANNOTATION))
}

fn parse(value: Option<&String>, task: Option<&str>) -> Result<bool, Rejection> {
    match value.map(|value| value.trim()) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(value) => {
            let owner = task.map(|task| format!(" of task {task:?}")).unwrap_or_default();
            let value = shorten(value);
            let message =
                format!("{ANNOTATION}{owner} has the invalid value {value:?}: use true or false");
            Err(Rejection::new("InvalidTenonAnnotation", message))
        }
    }
}

fn shorten(text: &str) -> String {
    if text.len() <= MAX_QUOTED_BYTES {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(MAX_QUOTED_BYTES)])
}

impl TaskRunOutcomeKind {
    /// Returns whether the child has failed by itself, in contrast to being cancelled.
    pub(super) fn is_failure(self) -> bool {
        use TaskRunOutcomeKind::{Failed, Infra, TimedOut};
        matches!(self, Failed | TimedOut | Infra)
    }
}

impl PipelineState {
    /// Returns the name of the task whose failure has cancelled the tasks of this PipelineRun.
    pub(super) fn fail_fast_cause(&self) -> Option<&str> {
        self.fail_fast.as_ref()?.cause.as_deref()
    }

    /// Returns whether a failure has cancelled the children of the task with this index.
    pub(super) fn has_failed_fast(&self, task: usize) -> bool {
        self.fail_fast.as_ref().is_some_and(|fail_fast| {
            fail_fast.failed_matrices.contains(&task)
                || (fail_fast.cause.is_some() && task < self.dag_len)
        })
    }

    /// Records a final failure in the task with this index. `cause` is its name for users.
    pub(super) fn record_failure(&mut self, task: usize, cause: &str) {
        let state = &self.tasks[task];
        let is_ignored = state.is_failure_ignored() && state.invalid.is_none();
        if is_ignored || self.has_failed_fast(task) {
            return;
        }
        let Some(fail_fast) = &mut self.fail_fast else { return };
        let cause = shorten(cause);
        if fail_fast.covers_run && task < self.dag_len {
            fail_fast.cause = Some(cause.clone());
            fail_fast.pending.push(PendingFailure { matrix: None, cause });
            self.recheck_all_tasks();
        } else if fail_fast.matrices.contains(&task) {
            fail_fast.failed_matrices.insert(task);
            fail_fast.pending.push(PendingFailure { matrix: Some(task), cause });
        }
    }
}

impl Run {
    /// Records the final failure of a child of the task with this index.
    pub(super) fn record_failed_child(&mut self, task: usize, child: Child) {
        let Some(pipeline) = self.pipeline.as_mut().filter(|own| own.fail_fast.is_some()) else {
            return;
        };
        let cause = match child {
            Child::TaskRun(index) => Some(self.task_runs[index].name_with_combination()),
            Child::CustomRun(_) => None,
            // The state of a child PipelineRun is only in place while it is not selected.
            Child::Pipeline(index) => {
                let inner = self.inner[index].pipeline();
                inner.and_then(PipelineState::fail_fast_cause).map(str::to_owned)
            }
        };
        let name = || format!("{}{}", self.path, pipeline.tasks[task].task.name);
        let cause = cause.unwrap_or_else(name);
        pipeline.record_failure(task, &cause);
    }

    /// Cancels the children that the recorded failures stop. Returns `false` if there was no new
    /// failure.
    pub(super) fn cancel_after_failures(&mut self, now: Time, log: &mut EventBuffer) -> bool {
        let fail_fast = self.pipeline.as_mut().and_then(|pipeline| pipeline.fail_fast.as_mut());
        let Some(fail_fast) = fail_fast else { return false };
        let failures = std::mem::take(&mut fail_fast.pending);
        for PendingFailure { matrix, cause } in &failures {
            self.cancel_children(now, log, *matrix, cause);
        }
        !failures.is_empty()
    }

    /// Cancels the children of the task `matrix`, or of all tasks except `finally` tasks.
    fn cancel_children(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        matrix: Option<usize>,
        cause: &str,
    ) {
        let Some(pipeline) = &self.pipeline else { return };
        let tasks = matrix.map_or(Some(pipeline.dag()), |task| pipeline.tasks.get(task..=task));
        let children: Vec<Child> =
            tasks.into_iter().flatten().flat_map(|task| task.children.iter().copied()).collect();
        let message = format!("Task \"{cause}\" failed, and {ANNOTATION} is set.");
        for child in children {
            match child {
                Child::TaskRun(index) => {
                    self.stop(now, log, index, StopReason::Cancelled, &message);
                }
                Child::CustomRun(index) => {
                    let state = &mut self.custom_runs[index];
                    if state.end.is_none() && !state.is_cancelled() {
                        state.object.spec.status_message.clone_from(&message);
                    }
                    self.stop_custom_run(now, log, index, StopReason::Cancelled);
                }
                Child::Pipeline(index) if self.inner[index].end.is_none() => {
                    self.with_selected(index + 1, |run| run.cancel_with_cause(now, log, cause));
                }
                Child::Pipeline(_) => {}
            }
        }
    }

    /// Cancels the selected child PipelineRun because of a failure outside of it. Its `finally`
    /// tasks still run.
    fn cancel_with_cause(&mut self, now: Time, log: &mut EventBuffer, cause: &str) {
        let Some(pipeline) = &mut self.pipeline else { return };
        // A PipelineRun that is stopping after its own failure keeps its own cause.
        if pipeline.fail_fast_cause().is_some() {
            return;
        }
        pipeline.fail_fast.get_or_insert_default().cause = Some(cause.to_owned());
        self.cancel_children(now, log, None, cause);
        self.cancel_pipeline(now, log, CancelMode::CancelledRunFinally);
    }
}
