//! Proposals of clients that are not applied yet.
//!
//! A proposal can be lost if there is no leader or if the leader fails. It is therefore proposed
//! again with the same ID until it is applied on this coordinator or its deadline has passed. All
//! these commands have no effect if they are applied a second time.

use std::collections::BTreeMap;

use crate::entry::RequestId;

/// The interval, in milliseconds, at which a client's command is retried until it is applied.
const RETRY_INTERVAL_MS: u64 = 1000;
/// The delay, in milliseconds, before a dropped Raft proposal is retried.
const RETRY_REFUSED_MS: u64 = 30;

/// A number that identifies a client's request, so that the response can be sent to the right
/// client. The caller of the coordinator chooses it.
pub type Token = u64;

struct PendingProposal {
    token: Token,
    proposal: Vec<u8>,
    deadline: u64,
    /// The time of the next retry, on the monotonic clock.
    again: u64,
}

/// Tracks client commands that have not been applied yet. All times are in milliseconds on the
/// monotonic clock.
#[derive(Default)]
pub(crate) struct PendingProposals {
    pending: BTreeMap<RequestId, PendingProposal>,
    /// The earliest retry time or deadline of any pending proposal. No check is needed before then.
    next_check: Option<u64>,
}

impl PendingProposals {
    /// Adds a client's command that is about to be proposed.
    pub fn add(&mut self, id: RequestId, token: Token, proposal: Vec<u8>, now: u64, deadline: u64) {
        let again = now + RETRY_INTERVAL_MS;
        self.check_by(deadline.min(again));
        self.pending.insert(id, PendingProposal { token, proposal, deadline, again });
    }

    fn check_by(&mut self, time: u64) {
        self.next_check = Some(self.next_check.map_or(time, |until| until.min(time)));
    }

    /// Removes a command that was applied, and returns the token of the client's request.
    pub fn take(&mut self, id: RequestId) -> Option<Token> {
        self.pending.remove(&id).map(|pending| pending.token)
    }

    /// Schedules a retry for a command whose proposal was dropped because there was no leader.
    pub fn refused(&mut self, id: RequestId, now: u64) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.again = now + RETRY_REFUSED_MS;
            self.check_by(now + RETRY_REFUSED_MS);
        }
    }

    /// Schedules a retry of all pending commands after a leader change, which may have lost their
    /// proposals.
    pub fn leader_changed(&mut self, now: u64) {
        for pending in self.pending.values_mut() {
            pending.again = now;
        }
        self.check_by(now);
    }

    /// Returns the requests that have timed out and the commands that are due for a retry. Nothing
    /// is retried while there is no leader.
    pub fn due(&mut self, now: u64, has_leader: bool) -> (Vec<Token>, Vec<(RequestId, Vec<u8>)>) {
        if self.next_check.is_none_or(|until| now < until) {
            return (Vec::new(), Vec::new());
        }
        let expired = self.pending.extract_if(.., |_, pending| pending.deadline <= now);
        let expired = expired.map(|(_, pending)| pending.token).collect();
        let mut again = Vec::new();
        for (id, pending) in &mut self.pending {
            if pending.again <= now {
                pending.again = now + RETRY_INTERVAL_MS;
                if has_leader {
                    again.push((*id, pending.proposal.clone()));
                }
            }
        }
        self.next_check =
            self.pending.values().map(|pending| pending.deadline.min(pending.again)).min();
        (expired, again)
    }

    /// Returns the time at which [`PendingProposals::due`] must be called next, or `None` if there
    /// is nothing to wait for.
    pub fn next_wakeup(&self) -> Option<u64> {
        self.next_check
    }

    /// Returns the number of commands from clients that are not applied yet.
    pub fn len(&self) -> usize {
        self.pending.len()
    }
}
