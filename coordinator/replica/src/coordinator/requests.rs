//! Requests of clients, and the coordinator's own proposals, until they are applied or fail.

use tenon_engine::Time;

use super::command_time::correct_command_time;
use super::timers::READ_RETRY_MS;
use super::{CloseReason, Coordinator, Output, OwnProposal, PendingRead, Request, RequestError};
use crate::command::Command;
use crate::entry::{RequestId, check_proposal, encode_proposal};
use crate::waiting::Token;

/// How long the leader pauses its own proposals after one of them is dropped, in milliseconds.
const PROPOSAL_PAUSE_MS: u64 = 30;
/// The longest possible request timeout, in milliseconds. A deadline further in the future means
/// that the wall clock has jumped back since it was computed.
const MAX_REQUEST_MS: i64 = 600_000;

impl Coordinator {
    pub(super) fn process_request(&mut self, token: Token, request: Request, deadline: Time) {
        let left = (deadline.0 - self.wall.0).clamp(0, MAX_REQUEST_MS);
        let deadline = self.steady + left.unsigned_abs();
        let id = self.next_request_id();
        let Request::Apply(mut command) = request else {
            let again = self.steady + READ_RETRY_MS;
            self.reads.insert(id, PendingRead { token, deadline, again, index: None });
            self.outputs.push(Output::ReadIndex(id));
            return;
        };
        correct_command_time(&mut command, self.now);
        let proposal = encode_proposal(id, &command);
        let (bytes, limit) = (proposal.len(), self.options.max_proposal_bytes);
        if bytes > limit {
            self.outputs.push(Output::Answer(token, Err(RequestError::TooLarge { bytes, limit })));
            return;
        }
        // A committed entry that cannot be decoded would stop every coordinator.
        if let Err(error) = check_proposal(&proposal) {
            let unreadable = RequestError::Unreadable(error.to_string());
            self.outputs.push(Output::Answer(token, Err(unreadable)));
            return;
        }
        self.proposals.add(id, token, proposal.clone(), self.steady, deadline);
        self.outputs.push(Output::Propose { id, proposal });
    }

    pub(super) fn next_request_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId { node: self.options.node, number: self.next_request }
    }

    pub(super) fn propose(&mut self, command: Command, own: OwnProposal) {
        let id = self.next_request_id();
        if matches!(own, OwnProposal::Tick) {
            self.ticking = Some(id);
        }
        self.outputs.push(Output::Propose { id, proposal: encode_proposal(id, &command) });
        // Commands with step output are not kept, because they can be large.
        let command = command.bytes().is_empty().then(|| Box::new(command));
        self.own.insert(id, (own, command));
    }

    pub(super) fn process_dropped_proposal(&mut self, id: RequestId) {
        self.proposals.refused(id, self.steady);
        match self.own.remove(&id).map(|(own, _)| own) {
            Some(OwnProposal::Place(attempt)) => self.duties.retry_placement(&attempt),
            Some(OwnProposal::Custom(attempt)) => {
                self.duties.executors.finish_proposal(&attempt, false, self.steady);
            }
            Some(OwnProposal::Lost(agent)) => self.leases.unmark_lost(&agent, self.steady),
            Some(OwnProposal::Goodbye(session, agent)) => {
                self.leases.unmark_lost(&agent, self.steady);
                self.outputs.push(Output::Close(session, CloseReason::Again));
            }
            Some(OwnProposal::Session(session) | OwnProposal::Hello(session)) => {
                // Later messages of the session could be accepted and would then be out of order.
                // The agent therefore has to start a new session.
                self.remove_session(session);
                self.outputs.push(Output::Close(session, CloseReason::Again));
            }
            _ => {}
        }
        // Raft accepts no proposals during a leadership transfer, so an immediate retry would fail
        // too.
        self.paused_until = Some(self.steady + PROPOSAL_PAUSE_MS);
    }

    /// Retries the proposal that starts this coordinator's leader duties if it was dropped.
    pub(super) fn repeat_lead_proposal(&mut self) {
        let leads = self.leader == Some(self.options.node) && self.leading.is_none();
        if leads && !self.own.values().any(|(own, _)| matches!(own, OwnProposal::Lead)) {
            let (node, name, term) = (self.options.node, self.options.name.clone(), self.term);
            self.propose(Command::Lead { time: self.now, node, name, term }, OwnProposal::Lead);
        }
    }

    pub(super) fn timeout_error(&self) -> RequestError {
        match self.leader {
            Some(_) => RequestError::Deadline,
            None => RequestError::NoQuorum,
        }
    }
}
