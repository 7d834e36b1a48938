//! Decides when an agent that is about to leave the cluster stops accepting tasks.
//! [`crate::departure`] describes the whole procedure.
//!
//! The agent reduces its slots by opening a new session. It does so before it reports the end of a
//! task, so the leader never assigns more tasks than the task limit allows.

use std::sync::atomic::Ordering;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{MainLoop, until};
use crate::departure::DepartureOptions;

/// The progress of an agent towards leaving the cluster.
#[derive(Default)]
pub(crate) struct Leaving {
    options: DepartureOptions,
    /// A token that is cancelled when the machine is about to be shut down.
    interruption: CancellationToken,
    /// Whether the agent has reacted to an interruption notice, and stops every task it receives.
    pub(super) is_interrupted: bool,
    /// Whether the agent accepts no more tasks.
    is_leaving: bool,
    ended_tasks: usize,
    /// The time since which the agent has had no tasks. `None` before its first lease.
    idle_since: Option<Instant>,
    /// The number of slots that the agent announced at the start of the current session.
    announced_slots: usize,
    /// Whether the leader has accepted the current session.
    is_confirmed: bool,
    drained: watch::Sender<bool>,
}

/// A reason for the agent to stop accepting tasks.
pub(super) enum LeaveReason {
    Request,
    Idle,
    TaskLimit,
    Interruption,
}

impl Leaving {
    /// Creates the state of an agent that still accepts tasks. The returned channel contains `true`
    /// while the agent is leaving and runs no tasks.
    pub(crate) fn new(
        options: DepartureOptions,
        interruption: CancellationToken,
    ) -> (Leaving, watch::Receiver<bool>) {
        let leaving = Leaving { options, interruption, ..Leaving::default() };
        let drained = leaving.drained.subscribe();
        (leaving, drained)
    }

    /// Waits for a request to leave, an interruption notice, or the idle timeout.
    pub(super) async fn next_reason(&self) -> LeaveReason {
        let idle = self.idle_since.zip(self.options.idle_timeout);
        let idle_deadline = idle.and_then(|(since, timeout)| since.checked_add(timeout));
        tokio::select! {
            () = self.interruption.cancelled(), if !self.is_interrupted => LeaveReason::Interruption,
            () = self.options.request.cancelled(), if !self.is_leaving => LeaveReason::Request,
            () = until(idle_deadline), if !self.is_leaving => LeaveReason::Idle,
            else => std::future::pending().await,
        }
    }
}

impl MainLoop {
    /// Sets the conditions under which the agent leaves the cluster.
    pub(crate) fn set_leaving(&mut self, leaving: Leaving) {
        self.leaving = leaving;
    }

    /// Returns the number of tasks that the leader may assign to this agent at the same time.
    pub(super) fn offered_slots(&self) -> usize {
        let Leaving { options, is_leaving, ended_tasks, .. } = &self.leaving;
        let left = options.task_limit.map_or(usize::MAX, |it| it.saturating_sub(*ended_tasks));
        if *is_leaving { 0 } else { self.options.slots.min(left) }
    }

    pub(super) fn leave(&mut self, reason: &LeaveReason) {
        let text = match reason {
            LeaveReason::Request => "it was asked to finish",
            LeaveReason::Idle => "it is idle",
            LeaveReason::TaskLimit => "it has reached its task limit",
            LeaveReason::Interruption => {
                self.leaving.is_interrupted = true;
                self.stop_all();
                "its machine is about to be shut down"
            }
        };
        self.saves.exiting.cancel();
        if !std::mem::replace(&mut self.leaving.is_leaving, true) {
            tracing::info!("the agent accepts no new tasks and will exit, because {text}");
        }
    }

    pub(super) fn has_task_limit(&self) -> bool {
        self.leaving.options.task_limit.is_some()
    }

    pub(super) fn count_started_task(&self) {
        self.leaving.options.started_tasks.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a task whose end the agent is about to report.
    pub(super) fn count_ended_task(&mut self) {
        self.leaving.ended_tasks += 1;
        if self.leaving.options.task_limit.is_some_and(|it| self.leaving.ended_tasks >= it) {
            self.leave(&LeaveReason::TaskLimit);
        }
    }

    /// Records the number of slots that a new session announces.
    pub(super) fn announce_slots(&mut self) {
        (self.leaving.announced_slots, self.leaving.is_confirmed) = (self.offered_slots(), false);
    }

    /// Records that the leader has accepted the current session.
    pub(super) fn confirm_slots(&mut self) {
        self.leaving.is_confirmed = true;
    }

    /// Returns whether the agent needs a new session to announce fewer slots.
    pub(super) fn has_fewer_slots(&self) -> bool {
        let Leaving { is_confirmed, announced_slots, .. } = self.leaving;
        !self.stopping && is_confirmed && announced_slots > self.offered_slots()
    }

    /// Updates the idle timer, and tells the departure task whether the agent is drained.
    pub(super) fn update_leaving(&mut self) {
        let has_tasks = !self.active.is_empty() || !self.lease_manager.recovered.is_empty();
        if has_tasks {
            self.leaving.idle_since = None;
        } else if self.lease_manager.lease.is_announced() {
            self.leaving.idle_since.get_or_insert_with(Instant::now);
        }
        let Leaving { is_leaving, is_confirmed, announced_slots, .. } = self.leaving;
        let is_closed = is_leaving && is_confirmed && announced_slots == 0;
        let has_work = has_tasks || !self.saves.tasks.is_empty();
        let is_drained = is_closed && !has_work && self.outgoing.spool.is_empty();
        if *self.leaving.drained.borrow() != is_drained {
            self.leaving.drained.send_replace(is_drained);
        }
    }

    /// Returns whether a leaving agent can exit without asking the cluster, because it has no
    /// lease, no files and no unsent reports.
    pub(super) fn can_leave_offline(&self) -> bool {
        self.leaving.is_leaving
            && !self.lease_manager.lease.is_announced()
            && self.active.is_empty()
            && self.runs.is_empty()
            && self.outgoing.spool.is_empty()
    }
}
