//! Descriptions of the current state of custom tasks for users.

use super::{CustomKind, CustomRunState, CustomStage};
use crate::explain::{TaskRunExplanation, TaskState, join_reason};

impl CustomRunState {
    pub(crate) fn explain(&self) -> TaskRunExplanation {
        let attempt = &self.attempt;
        let executor = &attempt.executor;
        let said = join_reason([attempt.reason.as_str(), &attempt.message]);
        let with = |what: String| match said.is_empty() {
            true => what,
            false => format!("{what}: {said}"),
        };
        let (state, message) = match (self.ended(), attempt.stage) {
            (Some((_, condition)), _) => {
                (TaskState::Ended, join_reason([condition.reason.as_str(), &condition.message]))
            }
            (None, CustomStage::Waiting) if attempt.message.is_empty() => {
                let kind = CustomKind::of(&self.object);
                (TaskState::Unplaced, format!("waits for an executor of {kind}"))
            }
            (None, CustomStage::Waiting) => (TaskState::Unplaced, attempt.message.clone()),
            (None, CustomStage::Starting) => {
                (TaskState::Placed, with(format!("waits until executor {executor} starts it")))
            }
            (None, CustomStage::Running) => {
                (TaskState::Running, with(format!("executor {executor} runs it")))
            }
            (None, CustomStage::Killing) => {
                let why = attempt.stopping.map_or("infrastructure failure", |why| why.as_str());
                (TaskState::Stopping, with(format!("executor {executor} is stopping it ({why})")))
            }
            (None, CustomStage::Finalizing) => (
                TaskState::Stopping,
                format!("executor {executor} is removing what it has created"),
            ),
        };
        let attempts = self.retries().saturating_add(1);
        let retry = match attempt.number {
            1 => String::new(),
            number => format!(" (attempt {number} of {attempts})"),
        };
        TaskRunExplanation {
            task_run: self.name().to_owned(),
            matrix: self.matrix.as_ref().map(|cell| cell.params.clone()).unwrap_or_default(),
            state,
            status: self.end().map(|(kind, _)| kind.event_status()),
            message: format!("{message}{retry}"),
            attempt: attempt.number,
            attempts,
            placement: 1,
            agent: None,
            since: Some(self.ended().map_or(self.start, |(time, _)| time)),
            deadline: self.deadline(),
            step: None,
            requirements: None,
            wait_reason: None,
        }
    }
}
