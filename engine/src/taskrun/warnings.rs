//! Converts warnings about a task to `task-message` events.
//!
//! The events have no kind of their own, because released clients cannot parse unknown kinds.

use super::{Context, TaskRunState};
use crate::Time;
use crate::codes::{AGENT_WARNING, CLAIM_LOST, CLAIM_MISSING, SERVICE_ACCOUNT_MISSING};
use crate::event::{Event, Kind};
use crate::report::truncate;

/// The maximum number of warnings that are stored for one attempt, or for the start of a run.
pub(crate) const MAX_WARNINGS: u32 = 32;
/// The maximum length of a stored warning, in bytes.
pub(crate) const MAX_WARNING_BYTES: usize = 2 << 10;

impl TaskRunState {
    /// Creates the event for an agent's warning about the current attempt.
    pub(crate) fn record_warning(&mut self, ctx: &mut Context<'_>, time: Time, text: String) {
        self.record_warning_with_code(ctx, time, AGENT_WARNING, text);
    }

    /// Creates the event for a warning about the current attempt. `code` becomes its reason.
    pub(crate) fn record_warning_with_code(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        code: &str,
        mut text: String,
    ) {
        if self.attempt.warnings > MAX_WARNINGS {
            return;
        }
        if self.attempt.warnings == MAX_WARNINGS {
            text = format!("warning: this attempt has more than {MAX_WARNINGS} warnings");
        }
        self.attempt.warnings += 1;
        truncate(&mut text, MAX_WARNING_BYTES);
        let mut event = self.event(ctx.header, Kind::TaskMessage, time);
        event.reason = Some(code.to_owned());
        event.message = Some(text);
        ctx.log.push(ctx.header, event);
    }
}

impl Event {
    /// Returns the text of a warning about a task, or `None` for all other events.
    pub fn warning(&self) -> Option<&str> {
        let is_warning = matches!(
            (self.kind, self.reason.as_deref()?),
            (Kind::TaskMessage, AGENT_WARNING | CLAIM_MISSING | SERVICE_ACCOUNT_MISSING)
                | (Kind::TaskQueued, CLAIM_LOST)
        );
        self.message.as_deref().filter(|_| is_warning)
    }

    /// Returns whether the event is a warning that comes from an agent.
    pub fn is_agent_warning(&self) -> bool {
        self.kind == Kind::TaskMessage && self.reason.as_deref() == Some(AGENT_WARNING)
    }

    /// Returns all warnings in the event as lines for people: that about a task, or those about the
    /// final files of a run.
    pub fn warning_lines(&self) -> Vec<String> {
        let of_task = self.warning().map(|text| match self.kind {
            Kind::TaskQueued => format!("warning: {text}"),
            _ => text.to_owned(),
        });
        let final_files = self.workspaces.iter().filter(|_| self.kind == Kind::RunEnd);
        let of_files = final_files.filter_map(|used| {
            Some(format!("warning: claim {}: {}", used.claim, used.message.as_ref()?))
        });
        of_task.into_iter().chain(of_files).collect()
    }
}
