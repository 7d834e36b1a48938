//! Finds the Approval tasks that wait for an answer, and checks whether an answer would count.

use serde_json::json;
use tenon_builtin::approval::ApprovalConditions;
use tenon_engine::custom::Decision;
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_replica::Coordinator;

use crate::Handle;
use crate::membership::stopping_error;

/// An Approval task that waits for an answer.
pub struct PendingApproval {
    /// The name of the CustomRun.
    pub name: String,
    /// The time at which the task fails, because of its deadline or a timeout.
    pub expires: Option<Time>,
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
}

impl Handle {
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
            Some(PendingApproval { name: object.metadata.name, expires, conditions })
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
