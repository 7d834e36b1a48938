//! Cancels a run or one of its TaskRuns, and remembers who or what has done so.

use super::Run;
use crate::Time;
use crate::cancellation::{CancelCause, Cancellation, Canceller};
use crate::command::CancelMode;
use crate::event::Status;
use crate::event_buffer::EventBuffer;
use crate::work::StopReason;

impl Run {
    pub(crate) fn cancel(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        mode: CancelMode,
        canceller: Canceller,
        message: &str,
    ) {
        if self.is_over() {
            return;
        }
        self.record_cancellation(Cancellation::new(canceller, message));
        if self.held.is_some() {
            self.cancel_waiting_run(now, log, mode, message);
            return;
        }
        if self.delegation.is_some() {
            self.cancel_delegated(now, log, mode);
        } else if self.pipeline.is_some() {
            self.cancel_pipeline(now, log, mode);
        } else {
            self.stop(now, log, 0, StopReason::Cancelled, message);
        }
        self.advance(now, log);
    }

    /// Cancels a single TaskRun of the run. `by` is the name of the user, or empty.
    pub(crate) fn cancel_task(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        task_run: &str,
        by: &str,
        message: &str,
    ) {
        let Some(&index) = self.by_name.get(task_run).filter(|_| !self.is_over()) else {
            return;
        };
        if self.delegation.is_some() && self.pipeline.is_none() {
            let canceller = Canceller::user(CancelCause::Request, by);
            return self.cancel(now, log, CancelMode::Cancelled, canceller, message);
        }
        if self.task_runs[index].end().is_none() {
            let reason = format!("its TaskRun {task_run} was cancelled");
            let canceller = Canceller::user(CancelCause::Task, by);
            self.record_cancellation(Cancellation::new(canceller, &reason));
        }
        self.stop(now, log, index, StopReason::Cancelled, message);
        self.advance(now, log);
    }

    /// Keeps the first cancellation of the whole run, or else the first one of a task.
    fn record_cancellation(&mut self, new: Cancellation) {
        let replaces =
            |old: &Cancellation| old.cause == CancelCause::Task && new.cause != old.cause;
        if self.header.cancellation.as_deref().is_none_or(replaces) {
            self.header.cancellation = Some(Box::new(new));
        }
    }

    /// Returns the cancellation that the `run-end` event with this status shows. As in Tekton, a
    /// cancelled run counts as failed if one of its tasks has failed.
    pub(super) fn take_cancellation(&mut self, status: Status) -> Option<Box<Cancellation>> {
        let recorded = self.header.cancellation.take();
        match status {
            Status::Cancelled => {
                recorded.or_else(|| Some(Box::new(Cancellation::new(self.own_cause().into(), ""))))
            }
            Status::Failed | Status::InfraFailed => recorded,
            _ => None,
        }
    }

    /// Returns why a run has ended as cancelled although no command has cancelled it.
    fn own_cause(&self) -> CancelCause {
        if self.delegate.is_some() {
            CancelCause::Kubernetes
        } else if self.pipeline.as_ref().is_none_or(|pipeline| pipeline.cancel.is_some()) {
            CancelCause::Submission
        } else {
            CancelCause::Task
        }
    }
}
