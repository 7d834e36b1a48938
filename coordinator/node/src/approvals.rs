//! Finds the Approval tasks that wait for an answer, and checks whether an answer would count.

use std::collections::BTreeMap;

use serde_json::json;
use tenon_builtin::approval::ApprovalConditions;
use tenon_engine::custom::Decision;
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::TaskExplanation;
use tenon_replica::Coordinator;

use crate::Handle;
use crate::membership::stopping_error;

/// An Approval task that waits for an answer.
pub struct PendingApproval {
    /// The name of the CustomRun.
    pub name: String,
    /// The time at which the task fails, because of its deadline or a timeout.
    pub expires: Option<Time>,
    /// The deadline in the params of the task.
    deadline: Option<Time>,
    conditions: ApprovalConditions,
}

impl PendingApproval {
    /// Fails if the answer of a person with these roles would not count at the time `now`.
    pub fn check_answer(&self, name: &str, roles: &[String], now: Time) -> Result<()> {
        if !self.conditions.admits(name, roles) {
            let approvers = self.conditions.describe_approvers().unwrap_or_default();
            let message =
                format!("the answer of {name} would not count: it must come from {approvers}");
            return Err(Fault::new(codes::DENIED_APPROVER, message));
        }
        match self.expires.filter(|expires| *expires < now) {
            Some(expires) => {
                let message = format!("the approval expired at {}", expires.to_seconds_string());
                Err(Fault::new(codes::CONFLICT_APPROVAL_EXPIRED, message).hint("rerun the run"))
            }
            None => Ok(()),
        }
    }

    /// Replaces the deadline in the task's message if a timeout ends the task earlier.
    fn correct_deadline(&self, message: &mut String) {
        let (Some(deadline), Some(expires)) = (self.deadline, self.expires) else { return };
        let stated = deadline.to_seconds_string();
        if let Some(start) = message.rfind(&stated).filter(|_| expires < deadline) {
            let actual = format!("{}, because of a timeout", expires.to_seconds_string());
            message.replace_range(start..start + stated.len(), &actual);
        }
    }
}

impl Handle {
    /// Makes the explanations of Approval tasks name the time at which the tasks really expire. Their
    /// executor does not know the timeouts of the run. Blocks the thread.
    pub(crate) fn correct_deadlines(
        &self,
        run: RunId,
        tasks: &mut [TaskExplanation],
    ) -> Result<()> {
        // Only custom tasks run without an agent.
        if !tasks.iter().any(|task| task.state == "running" && task.agent.is_empty()) {
            return Ok(());
        }
        let approvals = self.find_pending_approvals(run, "")?.into_iter().flatten();
        let approvals: BTreeMap<_, _> =
            approvals.map(|approval| (approval.name.clone(), approval)).collect();
        for task in tasks {
            if let Some(approval) = approvals.get(&task.task_run) {
                approval.correct_deadline(&mut task.why);
            }
        }
        Ok(())
    }

    /// Returns an entry for each CustomRun to which a decision about `task` would apply, or for all
    /// that accept decisions if `task` is empty. The entry is `None` if the CustomRun is not a valid
    /// Approval task. Blocks the thread.
    pub fn find_pending_approvals(
        &self,
        run: RunId,
        task: &str,
    ) -> Result<Vec<Option<PendingApproval>>> {
        let task = task.to_owned();
        let look = move |coordinator: &Coordinator| {
            let tasks = coordinator.replica().engine().undecided_tasks(run, &task).into_iter();
            tasks.map(|task| (task.object.clone(), task.started, task.timeout)).collect::<Vec<_>>()
        };
        let tasks = self.query_blocking(look).ok_or_else(stopping_error)?.into_iter();
        let approvals = tasks.map(|(object, started, timeout)| {
            let conditions = ApprovalConditions::from_custom_run(&json!(object))?;
            let deadline = conditions.deadline().map(|deadline| deadline.to_time(started));
            let expires = deadline.into_iter().chain(timeout).min().map(Time::clamp_to_valid);
            Some(PendingApproval { name: object.metadata.name, expires, deadline, conditions })
        });
        Ok(approvals.collect())
    }

    /// Fails if a decision would count for none of the CustomRuns of a task. Blocks the thread.
    pub fn check_decision_counts(&self, run: RunId, task: &str, decision: &Decision) -> Result<()> {
        let mut result = Ok(());
        for approval in self.find_pending_approvals(run, task)? {
            // The executors of other custom tasks have their own rules.
            let Some(approval) = approval else { return Ok(()) };
            result = approval.check_answer(&decision.by, &decision.roles, decision.time);
            if result.is_ok() {
                break;
            }
        }
        result
    }
}
