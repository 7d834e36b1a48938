//! Confirmation of the leadership before agents get a response.
//!
//! A coordinator that was paused may not know that another one has become the leader. Before it
//! welcomes an agent or answers a heartbeat, it must therefore verify that it was still the leader
//! when the message arrived. It does so with a ReadIndex request to a majority, which must start
//! after the message arrived.
//!
//! One request covers all messages that have arrived before it. While a request is in progress,
//! further messages are collected for the next one. Heartbeats also wait for a moment, because
//! agents do not depend on a fast answer. As a result, the number of ReadIndex requests does not
//! depend on the number of agents.

use std::collections::{BTreeMap, BTreeSet};

use crate::duties::SessionId;
use crate::entry::RequestId;

/// The retry interval in milliseconds for an unanswered leadership check (Raft's ReadIndex).
const RETRY_INTERVAL_MS: u64 = 300;

/// The batching window for heartbeats in milliseconds, so that one leadership check covers many of
/// them. It is much shorter than any lease.
const COLLECTION_MS: u64 = 20;

/// A batch of agent messages whose replies are waiting for the same leadership check.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WaitingAgents {
    /// Sessions of agents that have just connected and wait for a response.
    pub hellos: BTreeSet<SessionId>,
    /// The number of the latest unanswered heartbeat in each session.
    pub heartbeats: BTreeMap<SessionId, u64>,
}

struct PendingCheck {
    id: RequestId,
    /// The time at which the ReadIndex request is retried if it is still unanswered.
    again: u64,
    /// The log index confirmed by a majority, or `None` while confirmation is pending. The waiting
    /// messages are answered once the log is applied up to this index.
    index: Option<u64>,
    agents: WaitingAgents,
}

/// Holds back replies to agents until a majority confirms that this coordinator is still the
/// leader.
///
/// It tracks the check in progress and the messages queued for the next check. All times are
/// monotonic, in milliseconds.
#[derive(Default)]
pub(crate) struct LeadershipChecks {
    collected: WaitingAgents,
    /// The arrival time of the oldest heartbeat queued for the next leadership check, if any.
    since: Option<u64>,
    pending: Option<PendingCheck>,
}

impl LeadershipChecks {
    /// Adds the session of an agent that has just connected and waits for a response.
    pub(crate) fn add_hello(&mut self, session: SessionId) {
        self.collected.hellos.insert(session);
    }

    /// Adds a heartbeat of an agent that waits for a response.
    pub(crate) fn add_heartbeat(&mut self, session: SessionId, number: u64, now: u64) {
        self.since.get_or_insert(now);
        self.collected.heartbeats.insert(session, number);
    }

    /// Returns true if a new request to confirm the leadership must be sent now.
    pub(crate) fn is_due(&self, now: u64) -> bool {
        self.next_start().is_some_and(|due| due <= now)
    }

    /// Returns when the next leadership check should start. Returns 0 (immediately) if an agent has
    /// just connected.
    fn next_start(&self) -> Option<u64> {
        match &self.pending {
            Some(_) => None,
            None if !self.collected.hellos.is_empty() => Some(0),
            None => self.since.map(|since| since + COLLECTION_MS),
        }
    }

    /// Starts a leadership check with the request ID `id`, covering all queued agent messages.
    pub(crate) fn start(&mut self, id: RequestId, now: u64) {
        let agents = std::mem::take(&mut self.collected);
        self.since = None;
        self.pending =
            Some(PendingCheck { id, again: now + RETRY_INTERVAL_MS, index: None, agents });
    }

    /// Records that a majority has confirmed the leadership in response to the request `id`.
    /// Responses to earlier requests are ignored.
    pub(crate) fn confirm(&mut self, id: RequestId, index: u64) {
        if let Some(pending) = self.pending.as_mut().filter(|pending| pending.id == id) {
            pending.index = Some(index);
        }
    }

    /// Takes the agent messages that are ready to be answered. They are ready once leadership is
    /// confirmed and the log is applied up to the confirmed index.
    pub(crate) fn take_confirmed(&mut self, applied: u64) -> Option<WaitingAgents> {
        let is_over =
            |pending: &mut PendingCheck| pending.index.is_some_and(|index| index <= applied);
        self.pending.take_if(is_over).map(|pending| pending.agents)
    }

    /// Returns the request ID of the pending leadership check if it is due for a retry.
    pub(crate) fn take_repetition(&mut self, now: u64) -> Option<RequestId> {
        let pending = self.pending.as_mut()?;
        if pending.index.is_some() || pending.again > now {
            return None;
        }
        pending.again = now + RETRY_INTERVAL_MS;
        Some(pending.id)
    }

    /// Returns the time at which a request to confirm the leadership must be sent or repeated.
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        match &self.pending {
            Some(pending) => pending.index.is_none().then_some(pending.again),
            None => self.next_start(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> RequestId {
        RequestId { node: 1, number }
    }

    #[test]
    fn a_heartbeat_waits_for_a_read_that_was_asked_for_after_it() {
        let mut checks = LeadershipChecks::default();
        assert!(!checks.is_due(0));
        checks.add_heartbeat(7, 1, 0);
        checks.start(id(1), 20);
        checks.add_heartbeat(7, 2, 20);
        assert!(!checks.is_due(200));
        checks.confirm(id(1), 10);
        assert_eq!(checks.take_confirmed(9), None);
        assert_eq!(checks.take_confirmed(10).unwrap().heartbeats, BTreeMap::from([(7, 1)]));
        assert!(checks.is_due(200));
    }

    #[test]
    fn heartbeats_gather_for_a_moment_and_hellos_do_not_wait() {
        let mut checks = LeadershipChecks::default();
        assert_eq!(checks.next_wakeup(), None);
        checks.add_heartbeat(7, 1, 100);
        checks.add_heartbeat(8, 1, 110);
        assert!(!checks.is_due(119));
        assert_eq!(checks.next_wakeup(), Some(120));
        assert!(checks.is_due(120));
        checks.start(id(1), 120);
        checks.confirm(id(1), 1);
        assert_eq!(checks.take_confirmed(1).unwrap().heartbeats.len(), 2);
        assert_eq!(checks.next_wakeup(), None);
        checks.add_hello(9);
        assert!(checks.is_due(121));
    }

    #[test]
    fn a_read_that_is_lost_is_asked_for_again() {
        let mut checks = LeadershipChecks::default();
        checks.add_hello(7);
        checks.start(id(1), 0);
        assert_eq!(checks.take_repetition(299), None);
        assert_eq!(checks.next_wakeup(), Some(300));
        assert_eq!(checks.take_repetition(300), Some(id(1)));
        checks.confirm(id(2), 1);
        assert_eq!(checks.take_confirmed(u64::MAX), None);
        checks.confirm(id(1), 1);
        assert_eq!(checks.next_wakeup(), None);
        assert_eq!(checks.take_confirmed(1).unwrap().hellos, BTreeSet::from([7]));
    }
}
