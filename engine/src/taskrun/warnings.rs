//! Converts the warnings of agents to `task-message` events.
//!
//! The events have no kind of their own, because released clients cannot parse unknown kinds.

use super::{Context, TaskRunState};
use crate::Time;
use crate::codes::AGENT_WARNING;
use crate::event::{Event, Kind};
use crate::report::truncate;

/// The maximum number of warnings that are stored for one attempt.
const MAX_WARNINGS: u32 = 32;
/// The maximum length of a stored warning, in bytes.
const MAX_WARNING_BYTES: usize = 2 << 10;

impl TaskRunState {
    /// Creates the event for a warning about the current attempt.
    pub(crate) fn record_warning(&mut self, ctx: &mut Context<'_>, time: Time, mut text: String) {
        if self.attempt.warnings > MAX_WARNINGS {
            return;
        }
        if self.attempt.warnings == MAX_WARNINGS {
            text = format!("warning: this attempt has more than {MAX_WARNINGS} warnings");
        }
        self.attempt.warnings += 1;
        truncate(&mut text, MAX_WARNING_BYTES);
        let mut event = self.event(ctx.header, Kind::TaskMessage, time);
        event.reason = Some(AGENT_WARNING.to_owned());
        event.message = Some(text);
        ctx.log.push(ctx.header, event);
    }
}

impl Event {
    /// Returns the text of an agent's warning, or `None` for all other events.
    pub fn warning(&self) -> Option<&str> {
        let is_warning =
            self.kind == Kind::TaskMessage && self.reason.as_deref() == Some(AGENT_WARNING);
        self.message.as_deref().filter(|_| is_warning)
    }
}
