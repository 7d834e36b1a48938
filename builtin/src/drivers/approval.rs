//! The executor of the custom task `Approval`.

use std::time::Duration;

use tenon_engine::Time;
use tenon_executor::{Answer, Ended, Executor, Outcome, Task, Trouble};

use super::{invalid_task, now, still_waiting, time_until};
use crate::approval::{ApprovalConditions, ApprovalDecision, ApprovalState};
use crate::approval_log::format_decision;
use crate::fields::TaskFields;

/// Interval between two checks of an approval task. It is long, because each new answer triggers a
/// check immediately.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct ApprovalExecutor {
    pub(super) is_own_machine: bool,
}

impl Executor for ApprovalExecutor {
    async fn start(&self, task: &Task) -> Outcome {
        let mut approval =
            match ApprovalConditions::parse(&TaskFields::from_custom_run(&task.object)) {
                Ok(approval) => approval,
                Err(errors) => return invalid_task(&errors),
            };
        if self.is_own_machine {
            approval = approval.of_one_person();
        }
        let decisions: Vec<ApprovalDecision<'_>> = task
            .decisions
            .iter()
            .map(|it| ApprovalDecision {
                by: &it.by,
                roles: &it.roles,
                time: Time(it.time_ms),
                approved: it.approved,
                message: &it.message,
            })
            .collect();
        let start = Time(task.started_ms);
        // The log has one line for each answer, so its length is the number of logged answers.
        let new_lines = decisions
            .iter()
            .skip(usize::try_from(task.lines).unwrap_or(usize::MAX))
            .map(|decision| format_decision(decision, !approval.accepts(decision, start)));
        let answer = match approval.decide(&decisions, start, now()) {
            ApprovalState::Open { message, until: end } => {
                let (run, name) = (&task.run_id, task.pipeline_task());
                let message = format!(
                    "{message}. Answer with: tenon runs approve {run} --task {name} (or reject)"
                );
                still_waiting(message, end.map_or(CHECK_INTERVAL, time_until).min(CHECK_INTERVAL))
            }
            ApprovalState::Approved { by, at, message } => Ok(Answer::succeeded()
                .result("by", by.join(", "))
                .result("at", at.to_seconds_string())
                .result("message", message)),
            ApprovalState::Refused { reason, message } => {
                Ok(Answer::failed_for_good(message).reason(reason))
            }
        };
        Ok(answer?.lines(new_lines))
    }

    async fn kill(&self, _: &Task, _: &str) -> Result<Ended, Trouble> {
        Ok(Ended::Gone)
    }
}
