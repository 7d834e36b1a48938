//! The outcomes of PipelineTasks and PipelineRuns. Reasons and messages are the same as in Tekton.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::Budget;
use tenon_tekton::matrix;
use tenon_tekton::results::{matrix_values, pipeline_results};
use tenon_tekton::v1::{ParamValue, TaskRunResult};

use super::skip::SkipReason;
use super::state::{Child, PipelineState, PipelineTaskState, TaskFinish};
use crate::command::CancelMode;
use crate::custom::CustomRunState;
use crate::event::Status;
use crate::event_buffer::EventBuffer;
use crate::outcome::RunOutcome;
use crate::run::{ChildPipelineRun, Run};
use crate::taskrun::{TaskRunOutcomeKind, TaskRunState};
use crate::{Time, codes};

/// The status of a Kubernetes condition: whether the condition is true, false or not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConditionStatus {
    True,
    False,
    Unknown,
}

impl ConditionStatus {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ConditionStatus::True => "True",
            ConditionStatus::False => "False",
            ConditionStatus::Unknown => "Unknown",
        }
    }
}

/// The status, reason and message of a PipelineRun's `Succeeded` condition.
pub(crate) type PipelineCondition = (ConditionStatus, String, String);

/// Computes the outcome of a PipelineTask from its TaskRuns or other children, which have all
/// ended. `has_failed_fast` says whether `tenon.dev/fail-fast` has cancelled its children.
pub(super) fn compute_outcome(
    state: &PipelineTaskState,
    task_runs: &[TaskRunState],
    custom_runs: &[CustomRunState],
    inner: &[ChildPipelineRun],
    has_failed_fast: bool,
) -> TaskFinish {
    let mut ends: Vec<(TaskRunOutcomeKind, &str)> = state
        .children
        .iter()
        .filter_map(|child| match child {
            Child::TaskRun(index) => {
                let end = task_runs[*index].end()?;
                Some((end.kind, end.reason.as_str()))
            }
            Child::CustomRun(index) => custom_runs[*index].end(),
            Child::Pipeline(index) => {
                let (kind, reason) = inner[*index].end.as_ref()?;
                Some((*kind, reason.as_str()))
            }
        })
        .collect();
    if let Some(kept) = &state.kept {
        let reason = kept.reason.clone();
        let results = collect_task_results(state, task_runs);
        let succeeded = !kept.has_failed();
        return TaskFinish { succeeded, reason, results, ..TaskFinish::default() };
    }
    if has_failed_fast && ends.iter().any(|end| end.0.is_failure()) {
        ends.retain(|end| end.0 != TaskRunOutcomeKind::Cancelled);
    }
    let failed = |end: &&(TaskRunOutcomeKind, &str)| end.0 != TaskRunOutcomeKind::Succeeded;
    let first_failed = ends.iter().find(failed);
    let any = |kind: TaskRunOutcomeKind| ends.iter().any(|end| end.0 == kind);
    let mut failures = ends.iter().filter(failed);
    TaskFinish {
        succeeded: first_failed.is_none(),
        cancelled: any(TaskRunOutcomeKind::Cancelled),
        timed_out: any(TaskRunOutcomeKind::CancelledByTimeout),
        infra: first_failed.is_some() && failures.all(|end| end.0 == TaskRunOutcomeKind::Infra),
        reason: first_failed.or(ends.first()).map(|end| end.1.to_owned()).unwrap_or_default(),
        results: collect_task_results(state, task_runs),
    }
}

/// Returns the results of a PipelineTask. If the task has a matrix, each result is an array with
/// the values of all combinations.
fn collect_task_results(
    state: &PipelineTaskState,
    task_runs: &[TaskRunState],
) -> Vec<TaskRunResult> {
    let runs = state.runs(task_runs);
    if !matrix::is_matrixed(state.task.matrix.as_ref()) {
        return runs.first().map(|run| run.1.to_vec()).unwrap_or_default();
    }
    let written = runs.iter().flat_map(|(_, results)| results.iter());
    let names: std::collections::BTreeSet<&str> =
        written.map(|result| result.name.as_str()).collect();
    let gathered = names.into_iter().map(|name| TaskRunResult {
        name: name.to_owned(),
        r#type: "array".to_owned(),
        value: ParamValue::Array(matrix_values(&runs, name)),
    });
    gathered.collect()
}

/// The counts of a PipelineRun's tasks by outcome.
#[derive(Debug, Default)]
struct Counts {
    succeeded: usize,
    failed: usize,
    ignored: usize,
    cancelled: usize,
    invalid: usize,
    skipped: usize,
    skipped_by_timeout: usize,
    incomplete: usize,
}

impl PipelineState {
    fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for state in &self.tasks {
            let ignored = state.is_failure_ignored();
            match (&state.finish, &state.invalid, state.skip) {
                (Some(finish), ..) if finish.succeeded => counts.succeeded += 1,
                (Some(finish), ..) if finish.timed_out => counts.failed += 1,
                (Some(finish), ..) if finish.cancelled => counts.cancelled += 1,
                (Some(_), ..) if ignored => counts.ignored += 1,
                (Some(_), ..) => counts.failed += 1,
                (None, Some(_), _) => counts.invalid += 1,
                (None, None, Some(why)) => {
                    counts.skipped += 1;
                    let by_timeout =
                        matches!(why, SkipReason::TasksTimeout | SkipReason::FinallyTimeout);
                    counts.skipped_by_timeout += usize::from(by_timeout);
                }
                (None, None, None) => counts.incomplete += 1,
            }
        }
        counts
    }

    /// Returns the current `Succeeded` condition of the PipelineRun, which Tekton shows in its
    /// status.
    pub(crate) fn verdict(&self) -> PipelineCondition {
        if let Some(end) = &self.end {
            return end.clone();
        }
        let name = self.name();
        let finals_done = self.finally_tasks().iter().all(PipelineTaskState::is_done);
        if self.tasks_timed_out && self.is_dag_done() && finals_done {
            let timeout = self.tasks_timeout().unwrap_or_default();
            let message = format!(
                "PipelineRun \"{name}\" failed due to tasks failed to finish within \"{timeout}\""
            );
            return (ConditionStatus::False, "PipelineRunTimeout".to_owned(), message);
        }
        let counts = self.counts();
        if counts.incomplete == 0 && !self.is_delegated {
            self.final_verdict(&counts)
        } else {
            self.running_verdict(&counts, finals_done)
        }
    }

    fn final_verdict(&self, counts: &Counts) -> PipelineCondition {
        let completed = counts.succeeded + counts.failed + counts.cancelled + counts.ignored;
        let failed = counts.failed + counts.ignored;
        let ignored = match counts.ignored {
            0 => String::new(),
            ignored => format!(" (Ignored: {ignored})"),
        };
        let (cancelled, skipped) = (counts.cancelled, counts.skipped);
        let mut message = format!(
            "Tasks Completed: {completed} (Failed: {failed}{ignored}, Cancelled {cancelled}), Skipped: {skipped}"
        );
        if counts.invalid > 0 {
            message.push_str(&self.invalid_message(counts.invalid));
        }
        let gracefully = self.cancel.is_some();
        let (status, reason) = match counts {
            Counts { invalid: 1.., .. } => (ConditionStatus::False, "PipelineValidationFailed"),
            Counts { failed: 1.., .. } | Counts { skipped_by_timeout: 1.., .. } => {
                (ConditionStatus::False, "Failed")
            }
            _ if gracefully => {
                message = format!("PipelineRun \"{}\" was cancelled", self.name());
                (ConditionStatus::False, "Cancelled")
            }
            Counts { cancelled: 1.., .. } => (ConditionStatus::False, "Cancelled"),
            Counts { skipped: 1.., .. } => (ConditionStatus::True, "Completed"),
            _ => (ConditionStatus::True, "Succeeded"),
        };
        if let Some(cause) = self.fail_fast_cause() {
            message.push_str(&format!("; stopped early because task \"{cause}\" failed"));
        }
        (status, reason.to_owned(), message)
    }

    /// Formats the `Failed Validation` part of a PipelineRun's message. It lists the tasks that
    /// lack required results, sorted by name.
    fn invalid_message(&self, count: usize) -> String {
        let by_name: BTreeMap<&str, &str> = self
            .tasks
            .iter()
            .filter_map(|state| Some((state.task.name.as_str(), state.invalid.as_deref()?)))
            .collect();
        let messages: Vec<&str> = by_name.into_values().collect();
        let mut joined = messages.join("; ");
        if joined.len() > 1024 {
            let end = (0..=1024).rev().find(|end| joined.is_char_boundary(*end));
            joined.truncate(end.unwrap_or(0));
            joined.push_str("...");
        }
        format!(", Failed Validation: {count} ({joined})")
    }

    fn running_verdict(&self, counts: &Counts, finals_done: bool) -> PipelineCondition {
        let reason = if self.tasks_timed_out && !self.finally_tasks().is_empty() && !finals_done {
            "PipelineRunTimeoutRunningFinally"
        } else if self.cancel == Some(CancelMode::CancelledRunFinally) {
            "CancelledRunningFinally"
        } else if self.cancel == Some(CancelMode::StoppedRunFinally) {
            "StoppedRunningFinally"
        } else if counts.cancelled > 0 || (counts.failed > 0 && finals_done) {
            "PipelineRunStopping"
        } else {
            "Running"
        };
        let completed = counts.succeeded + counts.failed + counts.cancelled + counts.ignored;
        let message = format!(
            "Tasks Completed: {completed} (Failed: {}, Cancelled {}), Incomplete: {}, Skipped: {}",
            counts.failed, counts.cancelled, counts.incomplete, counts.skipped
        );
        (ConditionStatus::Unknown, reason.to_owned(), message)
    }

    /// Returns the status variables available to `finally` tasks. The first part lists each task's
    /// name, `$(tasks.NAME.status)` and `$(tasks.NAME.reason)`. The second part is the aggregate
    /// `$(tasks.status)`.
    pub(super) fn execution_status(&self) -> (Vec<(String, &'static str, String)>, &'static str) {
        let of = |state: &PipelineTaskState| {
            let finish = state.finish.as_ref();
            let reason = finish.map(|finish| finish.reason.clone());
            let name = state.task.name.clone();
            (name, task_status(state), reason.unwrap_or_default())
        };
        let statuses = self.dag().iter().map(of).collect();
        let aggregate = if !self.is_dag_done() {
            "None"
        } else if self.dag().iter().any(|state| state.some_failed) {
            "Failed"
        } else if self.dag().iter().any(|state| state.skip.is_some()) {
            "Completed"
        } else {
            "Succeeded"
        };
        (statuses, aggregate)
    }
}

/// Returns the value of `$(tasks.NAME.status)` for this task.
fn task_status(state: &PipelineTaskState) -> &'static str {
    match &state.finish {
        Some(finish) if finish.succeeded => "Succeeded",
        _ if state.some_failed => "Failed",
        _ => "None",
    }
}

impl Run {
    /// Ends the PipelineRun if no task is active and no other task can start.
    pub(super) fn end_if_finished(&mut self, now: Time, log: &mut EventBuffer) {
        let Some(pipeline) = &mut self.pipeline else {
            return;
        };
        if pipeline.counters.running > 0 {
            return;
        }
        let halted = pipeline.is_halted();
        if !halted && pipeline.counters.undone() > 0 {
            return;
        }
        if self.level == 0 && !self.merge_final_files() {
            return;
        }
        let Some(pipeline) = &mut self.pipeline else { return };
        let minutes = self.materials.flags.default_timeout_minutes;
        let rest = if halted {
            let (verdict, rest) = halted_verdict(pipeline, minutes);
            pipeline.end = Some(verdict);
            Some(rest)
        } else {
            pipeline.end = Some(pipeline.verdict());
            None
        };
        let cancelled = pipeline.cancel == Some(CancelMode::Cancelled) && !pipeline.timed_out;
        if !cancelled && pipeline.fatal.is_none() {
            collect_results(pipeline, &self.materials.budget);
        }
        self.push_skip_events(now, log, rest);
        self.end_pipeline(now, log, false);
    }

    /// Ends the run with the outcome that follows from the final condition of its PipelineRun.
    pub(crate) fn end_pipeline(&mut self, now: Time, log: &mut EventBuffer, rejected: bool) {
        let Some(pipeline) = &self.pipeline else {
            return;
        };
        let (status, reason, message) = pipeline.verdict();
        let timed_out = reason == "PipelineRunTimeout";
        let has_failed_fast = pipeline.fail_fast_cause().is_some();
        let failures = pipeline.tasks.iter().filter(|state| {
            let finish = state.finish.as_ref();
            let failed = finish.is_some_and(|f| !(f.succeeded || has_failed_fast && f.cancelled));
            failed && !state.is_failure_ignored()
        });
        let mut infra = failures
            .map(|state| state.finish.as_ref().is_some_and(|finish| finish.infra))
            .peekable();
        let only_infra = infra.peek().is_some() && infra.all(|infra| infra);
        let status = match (status, reason.as_str()) {
            (ConditionStatus::True, _) => Status::Succeeded,
            _ if timed_out => Status::Timeout,
            (_, "Cancelled") => Status::Cancelled,
            _ if only_infra => Status::InfraFailed,
            _ => Status::Failed,
        };
        let results = pipeline.results.iter();
        let results = results.map(|result| (result.name.clone(), result.value.clone()));
        let results = Some(results.collect());
        let outcome = RunOutcome { status, reason, message, rejected, timed_out };
        if self.level > 0 {
            self.end_child_pipeline(now, log, &outcome);
            return;
        }
        self.end(now, log, outcome, results);
    }

    /// Sets the final condition of a PipelineRun that cannot continue, because its coordinator has
    /// crashed.
    pub(crate) fn abandon_pipeline(&mut self, now: Time, log: &mut EventBuffer, message: &str) {
        if let Some(pipeline) = &mut self.pipeline {
            let reason = codes::INFRA_ABANDONED.to_owned();
            pipeline.end = Some((ConditionStatus::False, reason, message.to_owned()));
        }
        self.push_skip_events(now, log, Some(codes::INFRA_ABANDONED));
    }
}

/// Returns the final condition of a PipelineRun that was stopped early, and the reason why the
/// remaining tasks never started.
fn halted_verdict(
    pipeline: &PipelineState,
    default_minutes: u32,
) -> (PipelineCondition, &'static str) {
    let name = pipeline.name();
    if pipeline.timed_out {
        let timeout = pipeline.pipeline_timeout(default_minutes);
        let message = format!("PipelineRun \"{name}\" failed to finish within \"{timeout}\"");
        let verdict = (ConditionStatus::False, "PipelineRunTimeout".to_owned(), message);
        return (verdict, super::SKIPPED_BY_TIMEOUT);
    }
    if let Some((reason, message)) = &pipeline.fatal {
        return (
            (ConditionStatus::False, reason.clone(), message.clone()),
            SkipReason::Stopping.as_str(),
        );
    }
    let message = format!("PipelineRun \"{name}\" was cancelled");
    let verdict = (ConditionStatus::False, "Cancelled".to_owned(), message);
    (verdict, super::SKIPPED_BY_CANCELLATION)
}

/// Computes the Pipeline's results from its tasks' results. A reference to a missing value fails
/// the run, even if all tasks succeeded. The remaining results are still set.
pub(super) fn collect_results(pipeline: &mut PipelineState, budget: &Budget) {
    let Some(spec) = &pipeline.spec else {
        return;
    };
    let task = |name: &str| pipeline.index.get(name).map(|index| &pipeline.tasks[*index]);
    let found = pipeline_results(
        &spec.results,
        |name| {
            let finish = task(name)?.finish.as_ref()?;
            Some(finish.results.as_slice())
        },
        |name| task(name).map(task_status),
        budget,
    );
    let (rejection, results) = match found {
        Ok(found) => (found.rejection(pipeline.name()), found.results),
        Err(exceeded) => (Some(exceeded.into()), Vec::new()),
    };
    if let Some(rejection) = rejection {
        let reason = rejection.reason.to_owned();
        pipeline.end = Some((ConditionStatus::False, reason, rejection.message));
    }
    pipeline.results = results;
}
