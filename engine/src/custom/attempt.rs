//! The state of one attempt of a custom task, and how it changes when an executor responds.
//!
//! Responses can be late, duplicated and out of order. A response with an older version than the
//! last one has no effect. The attempt only counts as removed if an executor says so in response to
//! the latest request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::OBJECT_SIZE;

use super::{
    Decision, ExecutorCall, ExecutorResponse, ExecutorState, ExecutorStep, MAX_STATE_BYTES, Phase,
};
use crate::taskrun::{TaskRunOutcome, TaskRunOutcomeKind};
use crate::work::StopReason;
use crate::{Time, codes};

/// The number of consecutive executor failures after which an attempt is given up. With the backoff
/// between calls, reaching this limit takes several hours.
const MAX_CONSECUTIVE_FAILURES: u32 = 50;
/// The timeout for an executor to confirm the cleanup of a stopped attempt, in milliseconds. After
/// that, the task ends without confirmation.
const REMOVAL_TIMEOUT_MS: i64 = 3_600_000;

/// How far an attempt of a custom task has progressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CustomStage {
    /// No executor has been chosen for the attempt yet.
    #[default]
    Waiting,
    /// The leader has asked an executor to start the attempt. The executor may have done so.
    Starting,
    /// The executor has reported that the task is running.
    Running,
    /// The task is being stopped. The leader keeps sending kill requests until the executor
    /// confirms that the task has ended.
    Killing,
    /// The task has ended. The executor has to remove everything that it created for the task.
    Finalizing,
}

/// The state of an attempt of a custom task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CustomAttempt {
    pub(crate) number: u32,
    pub(crate) stage: CustomStage,
    pub(crate) phase: Phase,
    pub(crate) version: u64,
    pub(crate) state: ExecutorState,
    pub(crate) executor: String,
    /// The time at which the attempt got its first executor. Only set if the run has a context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) assigned: Option<Time>,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) lines: u64,
    /// The time at which the task wrote its first line of output.
    pub(crate) printed: Option<Time>,
    /// The number of consecutive executor failures since the last successful response.
    pub(crate) failures: u32,
    pub(crate) decisions: Vec<Decision>,
    pub(crate) stopping: Option<StopReason>,
    /// The outcome of the attempt. It only takes effect once the executor has finished cleaning up.
    pub(crate) verdict: Option<TaskRunOutcome>,
    /// Whether the executor has reported that a retry of the task cannot succeed.
    pub(crate) for_good: bool,
    pub(crate) results: BTreeMap<String, String>,
    /// The deadline for the executor to confirm the cleanup of the stopped attempt. After that, the
    /// task ends without confirmation.
    pub(crate) patience: Option<Time>,
}

impl Default for CustomAttempt {
    fn default() -> CustomAttempt {
        CustomAttempt::new(1)
    }
}

impl CustomAttempt {
    pub(crate) fn new(number: u32) -> CustomAttempt {
        CustomAttempt {
            number,
            stage: CustomStage::Waiting,
            phase: Phase::NotReady,
            version: 0,
            state: ExecutorState::default(),
            executor: String::new(),
            assigned: None,
            reason: String::new(),
            message: String::new(),
            lines: 0,
            printed: None,
            failures: 0,
            decisions: Vec::new(),
            stopping: None,
            verdict: None,
            for_good: false,
            results: BTreeMap::new(),
            patience: None,
        }
    }

    /// Returns what the leader has to do next for the attempt: choose an executor or call one.
    pub(crate) fn next(&self) -> ExecutorStep {
        match self.stage {
            CustomStage::Waiting => ExecutorStep::Give,
            CustomStage::Starting => ExecutorStep::Ask(ExecutorCall::Start),
            CustomStage::Running => ExecutorStep::Ask(ExecutorCall::Check),
            CustomStage::Killing => ExecutorStep::Ask(ExecutorCall::Kill),
            CustomStage::Finalizing => ExecutorStep::Ask(ExecutorCall::Finalize),
        }
    }

    /// Requests that the executor stops the attempt. Does nothing if no executor has received the
    /// attempt yet.
    pub(crate) fn kill(&mut self, now: Time) {
        if matches!(self.stage, CustomStage::Starting | CustomStage::Running) {
            self.stage = CustomStage::Killing;
            self.patience = Some(now.plus_millis(REMOVAL_TIMEOUT_MS));
        }
    }

    /// Returns whether an executor's response would change the attempt's state. A change of only
    /// the executor's name is ignored.
    pub(crate) fn would_change(&self, now: Time, answer: &ExecutorResponse) -> bool {
        if self.stage == CustomStage::Waiting {
            return false;
        }
        let mut after = self.clone();
        let is_left = !after.apply_response(now, answer);
        after.executor.clone_from(&self.executor);
        let has_news = answer.output.as_ref().is_some_and(|output| output.until > self.lines);
        !is_left || after != *self || has_news && !answer.system_failure
    }

    /// Applies an executor's response. Returns `true` if the response confirms that the attempt is
    /// fully cleaned up.
    pub(crate) fn apply_response(&mut self, now: Time, answer: &ExecutorResponse) -> bool {
        if self.stage == CustomStage::Waiting {
            return false;
        }
        if answer.system_failure || answer.state.0.len() > MAX_STATE_BYTES {
            self.record_system_failure(now, answer);
            return false;
        }
        let is_gone = answer.phase == Phase::Gone;
        match (self.stage, answer.to) {
            // An executor that does not find the task cannot know its version.
            (CustomStage::Finalizing, Some(ExecutorCall::Finalize)) if is_gone => return true,
            (CustomStage::Killing, Some(ExecutorCall::Kill)) if is_gone => {
                self.finalize(now);
                return false;
            }
            _ if answer.version < self.version => return false,
            // The task has already ended, so this response is outdated.
            (CustomStage::Finalizing, to) if to != Some(ExecutorCall::Finalize) => return false,
            // This is a late response to an earlier request.
            (
                CustomStage::Starting | CustomStage::Running,
                Some(ExecutorCall::Kill | ExecutorCall::Finalize),
            ) => {
                return false;
            }
            (_, None) | (CustomStage::Killing, _) if is_gone => return false,
            _ => {}
        }
        self.failures = 0;
        self.version = answer.version;
        self.state.clone_from(&answer.state);
        self.executor.clone_from(&answer.executor);
        self.reason.clone_from(&answer.reason);
        self.message.clone_from(&answer.message);
        if self.stage == CustomStage::Finalizing {
            return false;
        }
        self.phase = answer.phase;
        match answer.phase {
            Phase::NotReady if self.stage == CustomStage::Running => {
                self.stage = CustomStage::Starting;
            }
            Phase::Running if self.stage == CustomStage::Starting => {
                self.stage = CustomStage::Running;
            }
            Phase::NotReady | Phase::Running => {}
            Phase::Succeeded => {
                // The task succeeded before it could be stopped, so it counts as succeeded.
                let verdict = self.verdict_of(TaskRunOutcomeKind::Succeeded, "Succeeded");
                self.results.clone_from(&answer.results);
                self.end(now, verdict);
            }
            Phase::Failed | Phase::FailedForGood if self.stage == CustomStage::Killing => {
                self.finalize(now);
            }
            Phase::Failed | Phase::FailedForGood => {
                self.for_good = answer.phase == Phase::FailedForGood;
                let verdict = self.verdict_of(TaskRunOutcomeKind::Failed, "Failed");
                self.end(now, verdict);
            }
            Phase::Gone => {
                let message =
                    "the executor reports that the task does not exist any more".to_owned();
                let (kind, reason) = (TaskRunOutcomeKind::Failed, "Vanished".to_owned());
                self.end(now, TaskRunOutcome { kind, reason, message });
            }
        }
        false
    }

    /// Returns the bytes that the run stores for the executor's responses. The reason, message and
    /// results count three times, because the status and the PipelineTask have copies.
    pub(crate) fn size_of_responses(&self) -> usize {
        let results = self.results.iter().map(|(name, text)| name.len() + text.len() + OBJECT_SIZE);
        self.state.0.len() + 3 * (self.reason.len() + self.message.len() + results.sum::<usize>())
    }

    fn verdict_of(&self, kind: TaskRunOutcomeKind, reason: &str) -> TaskRunOutcome {
        let reason = if self.reason.is_empty() { reason } else { &self.reason };
        TaskRunOutcome { kind, reason: reason.to_owned(), message: self.message.clone() }
    }

    fn end(&mut self, now: Time, verdict: TaskRunOutcome) {
        self.verdict = Some(verdict);
        self.finalize(now);
    }

    fn finalize(&mut self, now: Time) {
        self.stage = CustomStage::Finalizing;
        self.patience = Some(now.plus_millis(REMOVAL_TIMEOUT_MS));
    }

    /// Records a failure of the executor, as opposed to the task. Such failures say nothing about
    /// the task, so the attempt only ends after many in a row.
    fn record_system_failure(&mut self, now: Time, answer: &ExecutorResponse) {
        self.failures = self.failures.saturating_add(1);
        self.executor.clone_from(&answer.executor);
        self.reason.clone_from(&answer.reason);
        self.message.clone_from(&answer.message);
        if answer.state.0.len() > MAX_STATE_BYTES {
            "StateTooLarge".clone_into(&mut self.reason);
            self.message =
                format!("the state from the executor is larger than {MAX_STATE_BYTES} bytes");
        }
        let is_up = matches!(self.stage, CustomStage::Starting | CustomStage::Running);
        if is_up && self.failures >= MAX_CONSECUTIVE_FAILURES {
            let (executor, why) = (&self.executor, &self.message);
            let message = format!(
                "executor {executor} has failed {MAX_CONSECUTIVE_FAILURES} times in a row: {why}"
            );
            let reason = codes::INFRA_EXECUTOR.to_owned();
            self.verdict =
                Some(TaskRunOutcome { kind: TaskRunOutcomeKind::Infra, reason, message });
            self.kill(now);
        }
    }
}
