//! The parts of a TaskRun that its claims affect.

use super::{AttemptChange, Context, TaskRunOutcome, TaskRunState};
use crate::codes;
use crate::event::Kind;
use crate::report::{Outcome, truncate};

/// The maximum length of a task's name in the history of a claim, in bytes.
const MAX_WRITER_NAME_BYTES: usize = 256;

impl TaskRunState {
    /// Returns the name of the first workspace that is bound to a claim, or else that of the claim.
    pub(crate) fn workspace_of_claim<'a>(&'a self, claim: &'a str) -> &'a str {
        let found = self.object.spec.workspaces.iter().find(|binding| {
            binding.persistent_volume_claim.as_ref().is_some_and(|bound| bound.claim_name == claim)
        });
        found.map_or(claim, |binding| &binding.name)
    }

    /// Like [`TaskRunState::name_with_combination`], but a long combination is replaced by its number.
    pub(crate) fn short_name_with_combination(&self) -> String {
        let mut name = self.name_with_combination();
        if let Some(cell) = self.matrix.as_ref().filter(|_| name.len() > MAX_WRITER_NAME_BYTES) {
            name = format!("{} (row {})", self.task, cell.index);
        }
        truncate(&mut name, MAX_WRITER_NAME_BYTES);
        name
    }

    /// Returns whether the agent has reported the start of a step or sidecar in this placement.
    pub(crate) fn has_started_containers(&self) -> bool {
        self.attempt.steps.iter().any(|step| step.started.is_some())
            || self.attempt.sidecars.iter().any(|sidecar| sidecar.started.is_some())
    }

    /// Returns whether the last report of an agent means that its machine has ended the attempt.
    pub(crate) fn is_interrupted_by(&self, outcome: &Outcome, time: crate::Time) -> bool {
        match outcome {
            Outcome::Infra { .. } => true,
            Outcome::Stopped => self.attempt.stopping.is_none() && !self.agent_timed_out(time),
            _ => false,
        }
    }

    /// Ends an attempt that has left the queue, but has no Pod yet.
    pub(crate) fn fail_before_start(
        &mut self,
        ctx: &mut Context<'_>,
        verdict: TaskRunOutcome,
    ) -> AttemptChange {
        self.attempt.start = Some(ctx.now);
        self.begun.get_or_insert(ctx.now);
        self.conclude(ctx, ctx.now, verdict)
    }

    /// Creates an event for each note about the files with which the attempt has started.
    pub(super) fn push_notes_about_claims(&mut self, ctx: &mut Context<'_>, time: crate::Time) {
        for note in std::mem::take(&mut self.attempt.claims.notes) {
            let mut event = self.event(ctx.header, Kind::TaskMessage, time);
            event.reason = Some(codes::CLAIM_CACHE_CONFLICT.to_owned());
            event.message = Some(note);
            ctx.log.push(ctx.header, event);
        }
    }
}
