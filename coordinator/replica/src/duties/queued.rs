//! The times at which `task-queued` events are due. Such an event explains why an attempt is
//! waiting, and is repeated when the reason changes.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::{AttemptId, Time};

/// Time in milliseconds for which an attempt must wait before the first `task-queued` event.
const FIRST_EVENT_DELAY_MS: i64 = 2_000;
/// Minimum interval in milliseconds between two `task-queued` events for the same attempt.
const EVENT_INTERVAL_MS: i64 = 10_000;
/// Minimum interval in milliseconds between two checks for due `task-queued` events.
const CHECK_INTERVAL_MS: i64 = 1_000;
/// Maximum number of waiting attempts that are checked at once.
const MAX_ATTEMPTS_PER_CHECK: usize = 100;

/// Tracks the attempts that are waiting for an agent, and the reason given in each attempt's last
/// `task-queued` event.
#[derive(Default)]
pub(super) struct QueuedEvents {
    attempts: BTreeMap<AttemptId, QueuedAttempt>,
    order: BTreeSet<(Time, AttemptId)>,
    not_before: Time,
}

struct QueuedAttempt {
    /// The time at which the next `task-queued` event for this attempt may be created.
    due: Time,
    last_reason: Option<String>,
}

impl QueuedEvents {
    /// Adds an attempt that has been waiting for an agent since the given time. Does nothing if it
    /// was already added.
    pub(super) fn add(&mut self, attempt: &AttemptId, since: Time) {
        if !self.attempts.contains_key(attempt) {
            let due = since.plus_millis(FIRST_EVENT_DELAY_MS);
            self.attempts.insert(attempt.clone(), QueuedAttempt { due, last_reason: None });
            self.order.insert((due, attempt.clone()));
        }
    }

    /// Removes an attempt that is no longer waiting for an agent.
    pub(super) fn remove(&mut self, attempt: &AttemptId) {
        if let Some(queued) = self.attempts.remove(attempt) {
            self.order.remove(&(queued.due, attempt.clone()));
        }
    }

    /// Returns the time at which [`QueuedEvents::take_due`] must be called next, or `None` if no
    /// attempt is waiting.
    pub(super) fn next_check(&self) -> Option<Time> {
        self.order.first().map(|(due, _)| (*due).max(self.not_before))
    }

    /// Returns the attempts that may need a `task-queued` event now, and schedules their next
    /// check.
    pub(super) fn take_due(&mut self, now: Time) -> Vec<AttemptId> {
        self.not_before = now.plus_millis(CHECK_INTERVAL_MS);
        let due = self.order.iter().take_while(|(due, _)| *due <= now).take(MAX_ATTEMPTS_PER_CHECK);
        let due: Vec<(Time, AttemptId)> = due.cloned().collect();
        let again = now.plus_millis(EVENT_INTERVAL_MS);
        let mut attempts = Vec::new();
        for (at, attempt) in due {
            if let Some(queued) = self.attempts.get_mut(&attempt) {
                queued.due = again;
                self.order.insert((again, attempt.clone()));
            }
            self.order.remove(&(at, attempt.clone()));
            attempts.push(attempt);
        }
        attempts
    }

    /// Stores the reason why an attempt is waiting. Returns true if the reason has changed, so that
    /// a new event is needed. Changes to numbers within the message are ignored.
    pub(super) fn set_reason(&mut self, attempt: &AttemptId, message: &str) -> bool {
        let Some(queued) = self.attempts.get_mut(attempt) else { return false };
        let words =
            |text: &str| -> String { text.chars().filter(|c| !c.is_ascii_digit()).collect() };
        let new = queued
            .last_reason
            .as_ref()
            .is_none_or(|last_reason| words(last_reason) != words(message));
        if new {
            queued.last_reason = Some(message.to_owned());
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::RunId;

    use super::*;

    #[test]
    fn events_for_waiting_attempts_are_limited() {
        let attempt =
            AttemptId { run: RunId::default(), task_run: "t".to_owned(), attempt: 1, placement: 1 };
        let mut queued = QueuedEvents::default();
        queued.add(&attempt, Time(0));
        queued.add(&attempt, Time(5));
        assert_eq!(queued.next_check(), Some(Time(2_000)));
        assert_eq!(queued.take_due(Time(2_000)), std::slice::from_ref(&attempt));
        assert!(queued.set_reason(&attempt, "1 is full: 0.5 free"));
        assert!(!queued.set_reason(&attempt, "1 is full: 0.25 free"), "only a figure differs");
        assert_eq!(queued.next_check(), Some(Time(12_000)));
        assert!(queued.set_reason(&attempt, "2 are cordoned"));
        queued.remove(&attempt);
        assert_eq!(queued.next_check(), None);
        assert!(!queued.set_reason(&attempt, "gone"));
    }
}
