//! The leases of all agents from the leader's point of view. This module has no clock; the caller
//! passes the current time.
//!
//! An agent may execute steps for [`LeaseTimes::lease_ms`] after it has *sent* a heartbeat that is
//! answered later. The leader declares an agent lost if it has not *received* a message for the
//! duration of the lease and a safety margin. Because a message is received after it was sent, the
//! agent has already frozen its steps at this point, and they can be placed again (invariant 4).
//!
//! The safety margin covers clocks that run at different speeds. It does not need to cover a former
//! leader that does not know about the new one yet: a heartbeat is answered only after a majority
//! has confirmed that the leader was still in office when the heartbeat arrived. A new leader
//! starts all leases again.

use std::collections::{BTreeMap, BTreeSet};

use tenon_journal::bugs::{self, Bug};

use super::options::LeaseTimes;

/// Maximum total rate of agent heartbeats at the leader, per second.
///
/// A lower limit would require longer leases in large clusters, which delays restarting the tasks
/// of a lost agent.
const MAX_HEARTBEATS_PER_SECOND: u64 = 1000;
/// The agent count assumed when computing heartbeat intervals, as a percentage of the actual count.
/// The headroom keeps the interval valid as more agents join.
const PLANNED_AGENTS_PERCENT: u64 = 125;
/// The longest time for which agents collect small amounts of output, in milliseconds.
const MAX_OUTPUT_DELAY_MS: u32 = 1000;
/// Minimum number of heartbeats that an agent sends during one lease.
const MIN_HEARTBEATS_PER_LEASE: u64 = 3;

/// The lease duration and heartbeat interval that an agent gets at the start of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseTerms {
    /// The duration of the agent's lease in milliseconds, see [`LeaseTimes::lease_ms`].
    pub lease_ms: u64,
    /// The interval in milliseconds at which the agent sends heartbeats.
    pub heartbeat_ms: u64,
}

impl LeaseTerms {
    /// Computes the lease duration and heartbeat interval for a cluster with `agents` agents.
    pub(crate) fn for_agent_count(times: &LeaseTimes, agents: usize) -> LeaseTerms {
        let each = agents as u64 * 1000 / MAX_HEARTBEATS_PER_SECOND;
        let heartbeat_ms = times.heartbeat_ms.max(each * PLANNED_AGENTS_PERCENT / 100);
        let lease_ms = match times.lease_ms {
            0 => 0,
            lease => lease.max(MIN_HEARTBEATS_PER_LEASE * heartbeat_ms),
        };
        LeaseTerms { lease_ms, heartbeat_ms }
    }

    /// Returns true if this heartbeat interval is too short for a cluster with `agents` agents.
    pub(crate) fn are_heartbeats_too_frequent(&self, agents: usize) -> bool {
        self.heartbeat_ms < agents as u64 * 1000 / MAX_HEARTBEATS_PER_SECOND
    }
}

/// The lease of an agent. Until it expires, the agent may be executing steps.
struct Lease {
    lease_ms: u64,
    /// The monotonic time at which the leader last received a message from the agent.
    last_message: u64,
}

/// The leases of all agents. While an agent has a lease, it may be executing steps.
pub(crate) struct Leases {
    times: LeaseTimes,
    leases: BTreeMap<String, Lease>,
    /// Agents with a pending proposal to declare them lost. An agent is removed from this set when
    /// the proposal is applied.
    marked_lost: BTreeSet<String>,
    /// The monotonic time at which the leases must be checked next. No lease can expire earlier.
    next_check: Option<u64>,
}

impl Leases {
    /// Creates an empty set of leases.
    pub(crate) fn new(times: LeaseTimes) -> Leases {
        Leases { times, leases: BTreeMap::new(), marked_lost: BTreeSet::new(), next_check: None }
    }

    /// Returns true if this coordinator gives leases to agents. `tenon run` does not.
    pub(crate) fn are_enabled(&self) -> bool {
        self.times.lease_ms > 0
    }

    /// Returns the number of agents that have a lease and may therefore be executing steps.
    pub(crate) fn count(&self) -> usize {
        self.leases.len()
    }

    /// Returns for how long each agent should collect small amounts of output, in milliseconds. Up to
    /// 1,000 agents then send at most 1,000 such messages per second together.
    pub(crate) fn output_delay_ms(&self) -> u32 {
        u32::try_from(self.count()).unwrap_or(u32::MAX).min(MAX_OUTPUT_DELAY_MS)
    }

    /// Replaces all leases after the leader has changed. The leases of the given agents start at
    /// `now`.
    pub(crate) fn restart_all(
        &mut self,
        agents: impl IntoIterator<Item = (String, u64)>,
        now: u64,
    ) {
        *self = Leases::new(self.times);
        for (agent, lease_ms) in agents {
            self.start(agent, lease_ms, now);
        }
    }

    /// Starts the lease of an agent that has been registered in the replicated state.
    pub(crate) fn start(&mut self, agent: String, lease_ms: u64, now: u64) {
        if !self.are_enabled() {
            return;
        }
        self.marked_lost.remove(&agent);
        self.leases.insert(agent, Lease { lease_ms, last_message: now });
        let over = self.expiry_time(lease_ms, now);
        self.next_check = Some(self.next_check.map_or(over, |next_check| next_check.min(over)));
    }

    /// Extends the lease of an agent, because the leader has received a message from it.
    pub(crate) fn record_message(&mut self, agent: &str, now: u64) {
        if let Some(lease) = self.leases.get_mut(agent) {
            lease.last_message = now;
        }
    }

    /// Removes the lease of an agent, after the replicated state has recorded the agent as lost.
    pub(crate) fn remove(&mut self, agent: &str) {
        self.marked_lost.remove(agent);
        self.leases.remove(agent);
    }

    /// Marks an agent as lost before its lease expires, for example because it has shut down.
    pub(crate) fn mark_lost(&mut self, agent: &str) {
        self.marked_lost.insert(agent.to_owned());
    }

    /// Clears an agent's lost mark after the proposal to declare it lost was dropped, so that the
    /// proposal is retried.
    pub(crate) fn unmark_lost(&mut self, agent: &str, now: u64) {
        if self.marked_lost.remove(agent) {
            self.next_check = Some(now);
        }
    }

    /// Returns true if the leader has already proposed to declare this agent lost. Heartbeats of
    /// the agent are then not answered.
    pub(crate) fn is_marked_lost(&self, agent: &str) -> bool {
        self.marked_lost.contains(agent)
    }

    /// Returns the monotonic time at which [`Leases::take_expired`] must be called next, or `None`
    /// if no lease can expire.
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        self.next_check
    }

    /// Returns the agents whose leases have expired, each with the time in milliseconds since its
    /// last message. `in_contact` returns true if an agent is connected.
    pub(crate) fn take_expired(
        &mut self,
        now: u64,
        in_contact: impl Fn(&str) -> bool,
    ) -> Vec<(String, u64)> {
        let at_once = bugs::is_on(Bug::ReplaceWithoutLease);
        if !at_once && self.next_check.is_none_or(|next_check| now < next_check) {
            return Vec::new();
        }
        let mut over = Vec::new();
        let mut next_check = None;
        for (agent, lease) in &self.leases {
            if self.marked_lost.contains(agent) {
                continue;
            }
            let ends = self.expiry_time(lease.lease_ms, lease.last_message);
            if ends <= now || at_once && !in_contact(agent) {
                over.push((agent.clone(), now - lease.last_message));
            } else {
                next_check = Some(next_check.map_or(ends, |next_check: u64| next_check.min(ends)));
            }
        }
        self.next_check = next_check;
        self.marked_lost.extend(over.iter().map(|(agent, _)| agent.clone()));
        over
    }

    fn expiry_time(&self, lease_ms: u64, last_message: u64) -> u64 {
        last_message.saturating_add(lease_ms).saturating_add(self.times.margin_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: LeaseTimes =
        LeaseTimes { lease_ms: 30_000, margin_ms: 10_000, heartbeat_ms: 5_000 };

    fn take_lost(leases: &mut Leases, now: u64) -> Vec<String> {
        leases.take_expired(now, |_| true).into_iter().map(|(agent, _)| agent).collect()
    }

    fn leases_with_one_agent(now: u64) -> Leases {
        let mut leases = Leases::new(TIMES);
        leases.restart_all([("a".to_owned(), 30_000)], now);
        leases
    }

    #[test]
    fn an_agent_is_given_up_when_lease_and_margin_have_passed_since_it_was_heard() {
        let mut leases = leases_with_one_agent(1_000);
        leases.record_message("a", 5_000);
        assert!(take_lost(&mut leases, 44_999).is_empty());
        assert_eq!(leases.next_expiry(), Some(45_000));
        assert_eq!(leases.take_expired(45_000, |_| true), [("a".to_owned(), 40_000)]);
        assert!(leases.is_marked_lost("a"));
        assert_eq!(leases.next_expiry(), None);
    }

    #[test]
    fn an_agent_is_given_up_once_and_again_if_that_was_not_taken() {
        let mut leases = leases_with_one_agent(0);
        assert_eq!(take_lost(&mut leases, 40_000), ["a"]);
        assert!(take_lost(&mut leases, 90_000).is_empty());
        leases.unmark_lost("a", 90_000);
        assert!(!leases.is_marked_lost("a"));
        assert_eq!(take_lost(&mut leases, 90_000), ["a"]);
        leases.remove("a");
        assert_eq!(leases.next_expiry(), None);
        // Messages from this agent have no effect until it opens a new session.
        leases.record_message("a", 91_000);
        assert!(take_lost(&mut leases, 200_000).is_empty());
    }

    #[test]
    fn a_new_leader_begins_every_lease_anew() {
        let mut leases = leases_with_one_agent(0);
        leases.restart_all([("a".to_owned(), 30_000), ("b".to_owned(), 60_000)], 39_000);
        assert!(take_lost(&mut leases, 78_000).is_empty());
        assert_eq!(take_lost(&mut leases, 79_000), ["a"]);
        assert_eq!(take_lost(&mut leases, 109_000), ["b"]);
    }

    #[test]
    fn without_leases_nobody_is_given_up() {
        let mut leases = Leases::new(LeaseTimes { lease_ms: 0, ..TIMES });
        leases.restart_all([("a".to_owned(), 0)], 0);
        assert_eq!(leases.next_expiry(), None);
        assert!(take_lost(&mut leases, u64::MAX).is_empty());
    }

    #[test]
    fn heartbeats_of_a_fleet_of_any_size_stay_below_a_thousand_a_second() {
        for agents in [1, 10, 1_000, 4_999, 5_000, 10_000, 100_000] {
            let terms = LeaseTerms::for_agent_count(&TIMES, agents);
            assert!(
                agents as u64 * 1000 <= MAX_HEARTBEATS_PER_SECOND * terms.heartbeat_ms,
                "{agents}: {terms:?}"
            );
            assert!(terms.lease_ms >= 3 * terms.heartbeat_ms, "{agents}: {terms:?}");
            assert!(!terms.are_heartbeats_too_frequent(agents));
            assert!(
                terms.heartbeat_ms == 5_000 || terms.are_heartbeats_too_frequent(agents * 13 / 10)
            );
        }
        assert_eq!(
            LeaseTerms::for_agent_count(&TIMES, 3),
            LeaseTerms { lease_ms: 30_000, heartbeat_ms: 5_000 }
        );
    }
}
