//! Checks messages from other nodes before raft-rs processes them.
//!
//! raft-rs trusts its peers, and panics if a message contradicts its state. This module rejects all
//! messages that are known to cause a panic:
//! - a term of 0, which marks local messages, or a term where none is allowed
//! - an append request with an invalid start position, or with missing entries
//! - a commit index beyond the end of the log
//! - empty proposals and reads
//! - inconsistent memberships
//! - votes for a candidate that has not requested them
//! - requests for snapshots, and priorities

use protobuf::Message as _;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::Core;
use crate::wire::{self, ProtoType};
use crate::{ConfState, MessageError, NodeId};

/// Maximum value of terms, log indexes and node IDs in messages. It prevents overflows in
/// calculations.
pub const MAX_INDEX: u64 = 1 << 62;

impl Core {
    /// Processes a Raft message from another node. `sender` is the node that the transport has
    /// authenticated.
    ///
    /// # Errors
    /// Returns an error if the message was rejected. The state does not change. Log the error and
    /// continue, except after [`MessageError::Forgotten`]: in this case, the node must be stopped.
    pub fn step(&mut self, sender: NodeId, bytes: &[u8]) -> Result<(), MessageError> {
        let message = self.parse(bytes)?;
        self.check(sender, &message)?;
        match message.msg_type {
            MessageType::MsgSnapshot if message.term < self.raw.raft.term => return Ok(()),
            MessageType::MsgSnapshot => {
                self.hold_snapshot(message);
                return Ok(());
            }
            _ => {}
        }
        let stepped = self.raw.step(message);
        self.set_election_timeout();
        match stepped {
            // A forwarded proposal was rejected, because there is no leader or no capacity. The
            // proposer will propose it again.
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(()),
            Err(raft::Error::StepPeerNotFound) => Err(MessageError::Stranger { sender }),
            Err(_) => Err(MessageError::Impossible("raft-rs rejects it")),
        }
    }

    fn parse(&self, bytes: &[u8]) -> Result<Message, MessageError> {
        let limit = self.options.max_wire_bytes();
        if bytes.len() > limit {
            return Err(MessageError::TooLarge { length: bytes.len(), limit });
        }
        wire::check(bytes, ProtoType::Message).map_err(MessageError::Malformed)?;
        let mut message = Message::default();
        message
            .merge_from_bytes(bytes)
            .map_err(|_| MessageError::Malformed("it cannot be decoded"))?;
        Ok(message)
    }

    fn check(&self, sender: NodeId, message: &Message) -> Result<(), MessageError> {
        if message.to != self.options.id {
            return Err(MessageError::Misdirected { to: message.to });
        }
        if message.from != sender || sender == self.options.id || sender == 0 {
            return Err(MessageError::Forged { sender, claimed: message.from });
        }
        if !self.conf_state.contains(sender) && !self.trusted_peers.contains(&sender) {
            return Err(MessageError::Stranger { sender });
        }
        check_format(message)?;
        self.check_against_state(message)
    }

    /// Rejects a message that is inconsistent with this node's state and would make raft-rs panic.
    fn check_against_state(&self, message: &Message) -> Result<(), MessageError> {
        let raft = &self.raw.raft;
        let last = raft.raft_log.last_index();
        let current = message.term >= raft.term;
        match message.msg_type {
            MessageType::MsgPropose => {
                let limit = self.options.max_entry_bytes;
                match message.entries.iter().map(|entry| entry.data.len()).max() {
                    Some(length) if length > limit => Err(MessageError::TooLarge { length, limit }),
                    _ => Ok(()),
                }
            }
            MessageType::MsgHeartbeat if current && message.commit > last => {
                Err(MessageError::Forgotten { acknowledged: message.commit, last })
            }
            MessageType::MsgAppendResponse
                if !message.reject
                    && message.term == raft.term
                    && raft.state == StateRole::Leader
                    && message.index > last =>
            {
                Err(MessageError::Impossible("it acknowledges entries that were never sent"))
            }
            MessageType::MsgRequestVoteResponse
                if raft.state == StateRole::Candidate && !self.writes.is_empty() =>
            {
                Err(MessageError::Impossible("it answers a vote request that was not sent yet"))
            }
            MessageType::MsgTimeoutNow if !self.may_campaign() => Err(MessageError::Installing),
            MessageType::MsgSnapshot => {
                if self.installing.is_some() {
                    return Err(MessageError::Installing);
                }
                let snapshot = message.get_snapshot();
                let members = ConfState::from_raft(snapshot.get_metadata().get_conf_state());
                if members.find_problem().is_some() || !members.contains(self.options.id) {
                    return Err(MessageError::Impossible(
                        "its snapshot does not include this node as a member",
                    ));
                }
                if snapshot.data.len() > self.options.max_entry_bytes {
                    let limit = self.options.max_entry_bytes;
                    return Err(MessageError::TooLarge { length: snapshot.data.len(), limit });
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Returns an error if the format of a message is invalid. The state of this node does not matter.
fn check_format(message: &Message) -> Result<(), MessageError> {
    use MessageType::{
        MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgPropose, MsgReadIndex,
        MsgReadIndexResp, MsgRequestPreVote, MsgRequestPreVoteResponse, MsgRequestVote,
        MsgRequestVoteResponse, MsgSnapshot, MsgTimeoutNow,
    };
    let malformed = |what| Err(MessageError::Malformed(what));
    let kind = message.msg_type;
    let (termless, entries) = match kind {
        MsgPropose => (true, 1..=usize::MAX),
        MsgReadIndex => (true, 1..=1),
        MsgReadIndexResp => (false, 1..=1),
        MsgAppend => (false, 0..=usize::MAX),
        MsgAppendResponse
        | MsgRequestVote
        | MsgRequestVoteResponse
        | MsgSnapshot
        | MsgHeartbeat
        | MsgHeartbeatResponse
        | MsgTimeoutNow
        | MsgRequestPreVote
        | MsgRequestPreVoteResponse => (false, 0..=0),
        _ => return malformed("its type must not be sent between nodes"),
    };
    if (message.term == 0) != termless {
        return malformed("its term is missing or not allowed");
    }
    if !entries.contains(&message.entries.len()) {
        return malformed("it has an invalid number of entries");
    }
    let numbers = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
        message.from,
    ];
    if numbers.iter().any(|number| *number > MAX_INDEX) {
        return malformed("it contains a number above the limit");
    }
    if message.request_snapshot != 0 || message.priority != 0 || message.deprecated_priority != 0 {
        return malformed("it contains a field that is never used");
    }
    if message.has_snapshot() != (kind == MsgSnapshot) {
        return malformed("its snapshot is missing or not allowed");
    }
    match kind {
        MsgPropose if message.entries.iter().any(super::is_membership_change) => {
            malformed("only the leader can propose a change of the membership")
        }
        MsgAppend => check_append(message),
        MsgSnapshot => {
            let metadata = message.get_snapshot().get_metadata();
            let (index, term) = (metadata.index, metadata.term);
            let fits = (1..=MAX_INDEX).contains(&index) && (1..=message.term).contains(&term);
            if fits { Ok(()) } else { malformed("its snapshot has an invalid position") }
        }
        _ => Ok(()),
    }
}

fn check_append(message: &Message) -> Result<(), MessageError> {
    let malformed = |what| Err(MessageError::Malformed(what));
    // raft-rs also uses the term 0 for entries that it does not have.
    if (message.log_term == 0) != (message.index == 0) || message.log_term > message.term {
        return malformed("it appends entries at an invalid position");
    }
    let mut term = message.log_term.max(1);
    for (entry, index) in message.entries.iter().zip(message.index + 1..) {
        if entry.index != index || entry.term < term || entry.term > message.term {
            return malformed("its entries are not in order");
        }
        term = entry.term;
    }
    Ok(())
}
