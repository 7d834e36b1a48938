//! Finds the Approval tasks that wait for an answer, and checks whether an answer would count.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tenon_builtin::approval::ApprovalConditions;
use tenon_engine::custom::{CustomKind, Decision};
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{Run, TaskExplanation};
use tenon_replica::Coordinator;
use tenon_tekton::budget::Budget;
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::v1::CustomRun;

use crate::Handle;
use crate::membership::stopping_error;

/// Maximum number of Approval tasks that a search in all runs returns.
const MAX_APPROVALS: usize = 2000;
/// Maximum size in bytes of the Approval tasks that a search in all runs returns for one namespace.
const MAX_NAMESPACE_BYTES: usize = 16 << 20;
/// Tekton's label with the name of the PipelineTask to which a CustomRun belongs.
const PIPELINE_TASK_LABEL: &str = "tekton.dev/pipelineTask";

/// An Approval task that waits for an answer.
pub struct PendingApproval {
    pub namespace: String,
    /// The name of the PipelineTask. All combinations of a matrix have the same one.
    pub task: String,
    /// The name of the CustomRun.
    pub name: String,
    /// The time at which the task fails, because of its deadline or a timeout.
    pub expires: Option<Time>,
    /// The deadline in the params of the task.
    deadline: Option<Time>,
    conditions: ApprovalConditions,
}

impl PendingApproval {
    /// Returns `None` if the CustomRun is not a valid Approval task.
    fn new(object: CustomRun, started: Time, timeout: Option<Time>) -> Option<PendingApproval> {
        let conditions = ApprovalConditions::from_custom_run(&json!(object))?;
        let deadline = conditions.deadline().map(|deadline| deadline.to_time(started));
        let expires = deadline.into_iter().chain(timeout).min().map(Time::clamp_to_valid);
        let metadata = object.metadata;
        let task = metadata.labels.get(PIPELINE_TASK_LABEL).unwrap_or(&metadata.name).clone();
        let (namespace, name) = (metadata.namespace, metadata.name);
        Some(PendingApproval { namespace, task, name, expires, deadline, conditions })
    }

    /// Fails if the answer of a person with these roles would not count at the time `now`.
    pub fn check_answer(&self, name: &str, roles: &[String], now: Time) -> Result<()> {
        if !self.conditions.admits(name, roles) {
            let approvers = self.conditions.describe_approvers().unwrap_or_default();
            let message =
                format!("the answer of {name} would not count: it must come from {approvers}");
            // Such a name is no proof: anybody can have an address that begins with it.
            let is_similar =
                name.split_once('@').is_some_and(|(login, _)| self.conditions.admits(login, &[]));
            if is_similar {
                let message = format!(
                    "{message}; write {name} in the task's approvers, or ask an admin to identify \
                     people by their login with `nameClaim: preferred_username`"
                );
                return Err(Fault::new(codes::DENIED_APPROVER, message));
            }
            let hint = format!("ask {approvers} to answer, on the web page or with this command");
            return Err(Fault::new(codes::DENIED_APPROVER, message).hint(hint));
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
        let approvals =
            tasks.map(|(object, started, timeout)| PendingApproval::new(object, started, timeout));
        Ok(approvals.collect())
    }

    /// Returns the waiting Approval tasks of all runs in the selected namespaces, beginning with the
    /// oldest run. Blocks the thread.
    pub fn find_all_pending_approvals(
        &self,
        is_selected: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Vec<(RunId, PendingApproval)>> {
        let look = move |coordinator: &Coordinator| {
            let engine = coordinator.replica().engine();
            let tasks = engine.runs().flat_map(|run| {
                engine.undecided_tasks(run, "").into_iter().map(move |task| (run, task))
            });
            let mut sizes = BTreeMap::new();
            tasks
                .filter(|(_, task)| {
                    is_selected(&task.object.metadata.namespace) && is_approval(task.object)
                })
                .filter(|(_, task)| count_size(task.object, &mut sizes))
                .take(MAX_APPROVALS)
                .map(|(run, task)| (run, task.object.clone(), task.started, task.timeout))
                .collect::<Vec<_>>()
        };
        let tasks = self.query_blocking(look).ok_or_else(stopping_error)?.into_iter();
        let approvals = tasks.filter_map(|(run, object, started, timeout)| {
            Some((run, PendingApproval::new(object, started, timeout)?))
        });
        Ok(approvals.collect())
    }

    /// Sets `needs_approval` in the runs that have a waiting Approval task. Blocks the thread.
    pub fn mark_pending_approvals<'a>(&self, runs: impl IntoIterator<Item = &'a mut Run>) {
        let running = runs.into_iter().filter(|run| run.status == "running");
        let running: Vec<(RunId, &mut Run)> =
            running.filter_map(|run| Some((run.id.parse().ok()?, run))).collect();
        if running.is_empty() {
            return;
        }
        let mut ids: BTreeSet<RunId> = running.iter().map(|(id, _)| *id).collect();
        let look = move |coordinator: &Coordinator| {
            let engine = coordinator.replica().engine();
            ids.retain(|id| {
                engine.undecided_tasks(*id, "").iter().any(|task| is_approval(task.object))
            });
            ids
        };
        // A coordinator that is stopping can still return the runs themselves.
        let Some(waiting) = self.query_blocking(look) else { return };
        for (id, run) in running {
            run.needs_approval = waiting.contains(&id);
        }
    }

    /// Returns a warning if the approval of this person would not unlock a limited Secret of a run.
    /// It is no refusal, because another approval of the run may do so. Blocks the thread.
    pub fn find_approval_warning(
        &self,
        run: RunId,
        name: &str,
        roles: &[String],
    ) -> Option<String> {
        // A run that cannot be read must not hide the other waiting runs.
        let (_, materials, _) = self.submission(run).ok()?;
        materials.describe_withheld_secret(name, roles)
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

/// Adds the size of a CustomRun to that of its namespace. Returns false if the namespace was full.
fn count_size<'a>(object: &'a CustomRun, sizes: &mut BTreeMap<&'a str, usize>) -> bool {
    let size = sizes.entry(&object.metadata.namespace).or_default();
    let has_room = *size < MAX_NAMESPACE_BYTES;
    if has_room {
        *size += Budget::new().charge_reading(object).unwrap_or(MAX_NAMESPACE_BYTES);
    }
    has_room
}

fn is_approval(object: &CustomRun) -> bool {
    let kind = CustomKind::of(object);
    kind.api_version == TENON_API_VERSION && kind.kind == "Approval"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_approval_tasks_hide_only_those_of_their_own_namespace() {
        let mut large = CustomRun::default();
        large.metadata.annotations.insert("a".to_owned(), "x".repeat(1 << 20));
        let mut other = CustomRun::default();
        other.metadata.namespace = "other".to_owned();
        let mut sizes = BTreeMap::new();
        assert_eq!((0..100).filter(|_| count_size(&large, &mut sizes)).count(), 16);
        assert!(count_size(&other, &mut sizes));
    }
}
