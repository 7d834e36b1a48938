//! The leader's pause after a `Tick` that has done costly work.
//!
//! Such a tick often leaves runs for the next one. Without a pause, a queue of oversized runs would keep
//! all coordinators busy until it is empty, and other requests would time out. The pause lasts as
//! long as the tick took, which leaves half of the time for other work.

/// The longest pause in milliseconds. A tick can seem slow because the process was suspended.
const MAX_PAUSE_MS: u64 = 10_000;

/// The state of the pause. All times are readings of the monotonic clock in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TickPause {
    #[default]
    Over,
    /// The tick began at this time. Only the next reading of the clock shows how long it took.
    Measuring(u64),
    Until(u64),
}

impl TickPause {
    /// Returns the state of the pause at the time `now`.
    pub(super) fn at(self, now: u64) -> TickPause {
        let end = match self {
            TickPause::Over => now,
            TickPause::Measuring(start) => now + now.saturating_sub(start).min(MAX_PAUSE_MS),
            TickPause::Until(end) => end,
        };
        if end > now { TickPause::Until(end) } else { TickPause::Over }
    }

    pub(super) fn next_wakeup(self) -> Option<u64> {
        match self {
            TickPause::Over => None,
            TickPause::Measuring(time) | TickPause::Until(time) => Some(time),
        }
    }
}
