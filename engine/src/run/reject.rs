//! Fails a task that requests more CPU or memory than its namespace's whole quota. Such a task
//! would otherwise wait forever.

use super::Run;
use crate::event_buffer::EventBuffer;
use crate::taskrun::{AttemptPhase, Context, TaskRunOutcome, TaskRunOutcomeKind};
use crate::{AttemptId, Time};

/// Tekton's reason for a TaskRun whose Pod does not fit into a ResourceQuota.
const EXCEEDED_QUOTA: &str = "ExceededResourceQuota";

impl Run {
    /// Fails an attempt that needs more than the whole quota of its namespace. Has no effect unless
    /// the attempt is waiting for an agent.
    pub(crate) fn reject(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &AttemptId,
        message: String,
    ) {
        let Some(&index) = self.by_name.get(&id.task_run).filter(|_| !self.is_over()) else {
            return;
        };
        let Run { header, materials, task_runs, .. } = self;
        let task_run = &mut task_runs[index];
        if task_run.attempt_id(id.run) != *id || task_run.attempt.phase != AttemptPhase::Waiting {
            return;
        }
        let reason = EXCEEDED_QUOTA.to_owned();
        let outcome = TaskRunOutcome { kind: TaskRunOutcomeKind::Failed, reason, message };
        let change = task_run.conclude(&mut Context { now, header, log, materials }, now, outcome);
        self.apply_attempt_change(index, change);
        self.advance(now, log);
    }
}
