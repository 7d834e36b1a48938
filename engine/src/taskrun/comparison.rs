//! The attempt of a TaskRun while an agent only compares its inputs. See `crate::run::comparisons`.

use super::{AttemptPhase, Context, TaskRunState};
use crate::run::COMPARISON;
use crate::work::Usage;
use crate::{RunId, Time};

impl TaskRunState {
    /// Returns whether the agent of the attempt only compares its inputs, and needs no slot for it.
    pub(crate) fn is_compared(&self) -> bool {
        self.attempt.placement == COMPARISON
    }

    /// Returns the number of the placement for users. A comparison counts as the first one.
    pub(crate) fn shown_placement(&self) -> u32 {
        self.attempt.placement.max(COMPARISON + 1)
    }

    /// Returns the capacity that the attempt uses on its agent.
    pub(crate) fn usage(&self) -> Usage {
        if self.is_compared() { Usage::default() } else { self.requirements().usage() }
    }

    /// Creates the `task-start` event, which a comparison only gets once its hit is certain.
    pub(crate) fn announce_comparison(&mut self, ctx: &mut Context<'_>, end: Time) {
        self.push_task_start(ctx, self.attempt.agent_start.unwrap_or(end));
    }

    /// Lets the attempt wait for its first placement, as if it had not had a comparison.
    pub(crate) fn return_to_queue(&mut self, run: RunId) {
        self.continue_waiting();
        let attempt = &mut self.attempt;
        attempt.phase = AttemptPhase::Waiting;
        (attempt.tests, attempt.prepared, attempt.hosts) = (None, None, None);
        attempt.next_placement(run, &self.object.metadata.name);
        if let Some(ticket) = &mut self.memo {
            ticket.candidates.clear();
        }
    }
}
