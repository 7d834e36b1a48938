//! The state of a CustomRun, including all of its attempts.

use serde::{Deserialize, Serialize};
use tenon_tekton::duration::GoDuration;
use tenon_tekton::k8s::Condition;
use tenon_tekton::v1::{CustomRun, CustomRunStatus, ParamValue, TaskRunResult};

use super::{CustomAttempt, CustomKind, CustomStage};
use crate::event::MatrixCell;
use crate::event_buffer::non_empty;
use crate::taskrun::{TaskRunOutcome, TaskRunOutcomeKind, condition};
use crate::work::{StopReason, Work};
use crate::{AttemptId, RunId, Time};

/// Whether a CustomRun succeeded, failed, or ended for another reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EndKind {
    Cancelled,
    TaskTimeout,
    PipelineTimeout,
    Succeeded,
    Failed,
    Infra,
}

impl EndKind {
    pub(crate) fn of(kind: TaskRunOutcomeKind) -> EndKind {
        match kind {
            TaskRunOutcomeKind::Succeeded => EndKind::Succeeded,
            TaskRunOutcomeKind::Failed => EndKind::Failed,
            TaskRunOutcomeKind::TimedOut => EndKind::TaskTimeout,
            TaskRunOutcomeKind::Cancelled => EndKind::Cancelled,
            TaskRunOutcomeKind::CancelledByTimeout => EndKind::PipelineTimeout,
            TaskRunOutcomeKind::Infra => EndKind::Infra,
        }
    }

    fn verdict(self) -> TaskRunOutcomeKind {
        match self {
            EndKind::Succeeded => TaskRunOutcomeKind::Succeeded,
            EndKind::Failed => TaskRunOutcomeKind::Failed,
            EndKind::TaskTimeout => TaskRunOutcomeKind::TimedOut,
            EndKind::Cancelled => TaskRunOutcomeKind::Cancelled,
            EndKind::PipelineTimeout => TaskRunOutcomeKind::CancelledByTimeout,
            EndKind::Infra => TaskRunOutcomeKind::Infra,
        }
    }
}

/// A CustomRun with its current attempt and its outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CustomRunState {
    pub(crate) object: CustomRun,
    /// Identifies the PipelineRun that contains the task: 0 is the top-level PipelineRun, and
    /// higher numbers are child PipelineRuns. `pipeline_task` is an index into that PipelineRun's
    /// tasks.
    #[serde(default, skip_serializing_if = "is_outermost")]
    pub(crate) level: usize,
    pub(crate) pipeline_task: usize,
    /// The start time of the current attempt.
    pub(crate) start: Time,
    /// The time at which the timeout of the current attempt expires.
    pub(crate) deadline: Option<Time>,
    pub(crate) end: Option<(Time, EndKind, Condition)>,
    /// The start time of the first attempt. `None` if there was no retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) begun: Option<Time>,
    #[serde(default)]
    pub(crate) attempt: CustomAttempt,
    /// The statuses of all earlier attempts, which Tekton shows in `status.retriesStatus`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retries_status: Vec<CustomRunStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) matrix: Option<MatrixCell>,
}

impl CustomRunState {
    /// Creates a CustomRun whose first attempt waits for an executor.
    pub(crate) fn new(
        object: CustomRun,
        (level, pipeline_task): (usize, usize),
        matrix: Option<MatrixCell>,
        now: Time,
    ) -> CustomRunState {
        let mut state = CustomRunState {
            object,
            level,
            pipeline_task,
            start: now,
            deadline: None,
            end: None,
            begun: None,
            attempt: CustomAttempt::new(1),
            retries_status: Vec::new(),
            matrix,
        };
        state.start_attempt(now);
        state
    }

    /// Sets the start time of a new attempt, and the time at which its timeout expires.
    fn start_attempt(&mut self, now: Time) {
        self.start = now;
        self.deadline = self.limit().map(|timeout| now.plus_millis(timeout.as_millis()));
    }

    /// Adds the status of the failed attempt to the earlier ones, and starts the next attempt.
    pub(crate) fn retry(&mut self, now: Time) {
        let archived = self.status();
        self.retries_status.push(archived);
        self.attempt = CustomAttempt::new(self.attempt.number + 1);
        self.end = None;
        self.begun.get_or_insert(self.start);
        self.start_attempt(now);
    }

    /// Returns whether the task can be retried after an attempt with this outcome.
    pub(crate) fn may_retry(&self, verdict: &TaskRunOutcome) -> bool {
        let is_left = self.attempt.number <= self.retries();
        let may_do_better =
            matches!(verdict.kind, TaskRunOutcomeKind::Failed | TaskRunOutcomeKind::TimedOut);
        is_left && may_do_better && !self.attempt.for_good && !self.is_cancelled()
    }

    pub(crate) fn name(&self) -> &str {
        &self.object.metadata.name
    }

    pub(crate) fn object_with_status(&self) -> CustomRun {
        let mut status = self.status();
        if !self.retries_status.is_empty() {
            status.retries_status = serde_json::to_value(&self.retries_status).unwrap_or_default();
        }
        CustomRun { status: Some(status), ..self.object.clone() }
    }

    pub(crate) fn status(&self) -> CustomRunStatus {
        let attempt = &self.attempt;
        let current = match &self.end {
            Some((_, _, condition)) => condition.clone(),
            None if attempt.stage == CustomStage::Waiting => {
                condition("Unknown", "Running", "waiting for an executor", self.start)
            }
            None => {
                let reason = non_empty(&attempt.reason).unwrap_or_else(|| "Running".to_owned());
                condition("Unknown", &reason, &attempt.message, self.start)
            }
        };
        let has_succeeded =
            self.end().is_some_and(|(kind, _)| kind == TaskRunOutcomeKind::Succeeded);
        let results = attempt.results.iter().filter(|_| has_succeeded);
        let results = results.map(|(name, value)| TaskRunResult {
            name: name.clone(),
            value: ParamValue::String(value.clone()),
            ..TaskRunResult::default()
        });
        CustomRunStatus {
            conditions: vec![current],
            start_time: Some(self.start.to_seconds_string()),
            completion_time: self.end.as_ref().map(|(time, ..)| time.to_seconds_string()),
            results: results.collect(),
            ..CustomRunStatus::default()
        }
    }

    pub(crate) fn end(&self) -> Option<(TaskRunOutcomeKind, &str)> {
        let (_, kind, condition) = self.end.as_ref()?;
        Some((kind.verdict(), condition.reason.as_str()))
    }

    pub(crate) fn ended(&self) -> Option<(Time, &Condition)> {
        self.end.as_ref().map(|(time, _, condition)| (*time, condition))
    }

    /// Returns whether any attempt of the CustomRun was ever assigned to an executor.
    pub(crate) fn was_assigned(&self) -> bool {
        self.attempt.stage != CustomStage::Waiting || !self.retries_status.is_empty()
    }

    /// Returns the CustomRun's next deadline. This is either the attempt's timeout or the deadline
    /// for the executor to confirm the cleanup of a stopped attempt.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let due = match self.attempt.stage {
            CustomStage::Waiting | CustomStage::Starting | CustomStage::Running => self.deadline,
            CustomStage::Killing | CustomStage::Finalizing => self.attempt.patience,
        };
        due.filter(|_| self.end.is_none())
    }

    pub(crate) fn attempt_id(&self, run: RunId) -> AttemptId {
        let task_run = self.name().to_owned();
        AttemptId { run, task_run, attempt: self.attempt.number, placement: 1 }
    }

    pub(crate) fn limit(&self) -> Option<GoDuration> {
        self.object.spec.timeout.filter(|timeout| *timeout != GoDuration(0))
    }

    pub(crate) fn retries(&self) -> u32 {
        u32::try_from(self.object.spec.retries).unwrap_or(0)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        !self.object.spec.status.is_empty()
    }

    /// Returns the outcome of an attempt that was stopped for this reason.
    pub(crate) fn stopped_verdict(&self, why: StopReason) -> TaskRunOutcome {
        let (kind, reason, message) = match why {
            StopReason::TaskTimeout => {
                let (name, timeout) = (self.name(), self.limit().unwrap_or_default());
                let message = format!("CustomRun \"{name}\" failed to finish within \"{timeout}\"");
                (TaskRunOutcomeKind::TimedOut, "CustomRunTimedOut", message)
            }
            StopReason::PipelineTimeout => {
                let message = cancelled_because("timed out");
                (TaskRunOutcomeKind::CancelledByTimeout, "CustomRunCancelled", message)
            }
            StopReason::Cancelled => {
                let message = non_empty(&self.object.spec.status_message)
                    .unwrap_or_else(|| cancelled_because("been cancelled"));
                (TaskRunOutcomeKind::Cancelled, "CustomRunCancelled", message)
            }
        };
        TaskRunOutcome { kind, reason: reason.to_owned(), message }
    }

    /// Returns the outcome that the current attempt will have once the executor has finished
    /// cleaning up.
    pub(crate) fn verdict(&self) -> TaskRunOutcome {
        let attempt = &self.attempt;
        let stopped = || self.stopped_verdict(attempt.stopping.unwrap_or(StopReason::Cancelled));
        attempt.verdict.clone().unwrap_or_else(stopped)
    }

    /// Returns what the leader has to do next for the CustomRun. `None` if the CustomRun has ended.
    pub(crate) fn work(&self, run: RunId) -> Option<Work> {
        let (attempt, next) = (self.attempt_id(run), self.attempt.next());
        let kind = CustomKind::of(&self.object);
        self.end.is_none().then_some(Work::Custom { attempt, kind, next })
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_outermost(level: &usize) -> bool {
    *level == 0
}

fn cancelled_because(what: &str) -> String {
    format!("CustomRun cancelled as the PipelineRun it belongs to has {what}.")
}
