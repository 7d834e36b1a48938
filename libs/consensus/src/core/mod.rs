//! The core runs the Raft algorithm. It contains a raft-rs node, and adds what raft-rs leaves to
//! its users:
//!
//! - Messages that depend on stored data are held back until `persisted` was called. They can
//!   therefore not be sent too early.
//! - A committed change of the membership takes effect when it is returned to the owner.
//! - raft-rs processes a snapshot offer only after the data was fetched. In the meantime, the node
//!   continues to respond to heartbeats.
//! - Messages that would make raft-rs panic are rejected; see the module `step`.
//! - Election timeouts are derived from the seed and the term, so that simulations can be repeated.

mod ready;
mod snapshots;
mod step;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raft::eraftpb::{ConfChangeV2, Entry, EntryType, HardState, Message, MessageType};
use raft::{Changer, INVALID_ID, ProgressState, RawNode, StateRole};

pub use step::MAX_INDEX;

use self::snapshots::{ReceivedOffer, SnapshotInstallation};
use crate::log::{Compaction, LogView};
use crate::{
    ConfState, Error, Leadership, MembershipChange, NodeId, Options, Outgoing, PeerState,
    PeerStatus, ProposalError, Role, Status,
};

/// The Raft state machine of one node, without any disk or network I/O. A single thread (the owner)
/// drives it, and no call blocks.
pub struct Core {
    raw: RawNode<LogView>,
    view: LogView,
    options: Options,
    /// The group membership as of the last committed entry handed to the application.
    conf_state: ConfState,
    trusted_peers: BTreeSet<NodeId>,
    /// The log writes that were handed to the application but are not durable yet, oldest first.
    writes: VecDeque<PendingWrite>,
    /// The sequence number of the latest `Ready` value from raft-rs.
    number: u64,
    /// The latest Raft hard state (term, vote and commit index) that was included in a log write.
    hard_state: HardState,
    /// Outgoing messages that are held until a log write is durable, each with the number of the
    /// write it waits for.
    held_messages: VecDeque<(u64, Outgoing)>,
    /// Messages that can be sent immediately.
    outbox: Vec<Outgoing>,
    /// The index of the last committed entry that was handed to the application.
    returned_index: u64,
    /// The index of the last entry that is committed and stored on this node.
    stored_commit_index: u64,
    /// The index and size of each entry that was handed to the application but has not been applied
    /// yet.
    unapplied: VecDeque<(u64, usize)>,
    unapplied_bytes: usize,
    /// The leader and role that were last reported to the application.
    reported_leadership: Leadership,
    incoming: Option<ReceivedOffer>,
    installing: Option<SnapshotInstallation>,
    /// For each peer that is receiving a snapshot, the number of ticks since the transfer last made
    /// progress.
    snapshot_idle: BTreeMap<NodeId, usize>,
    /// The number of ticks since the application was last asked to create a snapshot. `None` if no
    /// such request is pending.
    ticks_since_request: Option<usize>,
}

struct PendingWrite {
    number: u64,
    /// Whether the write contains a new Raft term or vote.
    term: bool,
}

impl Core {
    /// Creates a member from its stored log and state. `view` is the log after `LogWriter::repair`,
    /// `applied` is the index of the last applied entry that the owner has stored, and `conf_state`
    /// is the membership at this index. For a node that was never part of a group, they are 0 and
    /// an empty membership.
    ///
    /// The only voter of a group becomes the leader immediately.
    ///
    /// # Errors
    /// Returns [`Error::Apart`] if the log does not contain the applied entry, and
    /// [`Error::Invalid`] if the options or the membership are invalid.
    pub fn new(
        options: Options,
        view: LogView,
        applied: u64,
        conf_state: ConfState,
    ) -> Result<Core, Error> {
        let config = options.to_raft(applied)?;
        let problem =
            conf_state.find_problem().filter(|_| !(conf_state.is_empty() && applied == 0));
        if let Some(problem) = problem {
            return Err(Error::Invalid(format!("the stored membership is invalid: {problem}")));
        }
        let hard_state = {
            let mut inner = view.lock();
            let (first, last) = (inner.first(), inner.last());
            if applied + 1 < first || applied > last {
                return Err(Error::Apart { first, last, applied });
            }
            // All applied entries are committed, but the stored commit index may be older.
            inner.hard_state.commit = inner.hard_state.commit.max(applied);
            inner.conf_state = conf_state.to_raft();
            inner.hard_state.clone()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, view.clone(), &logger)
            .map_err(|error| Error::Invalid(error.to_string()))?;
        let mut core = Core {
            raw,
            view,
            options,
            conf_state,
            trusted_peers: BTreeSet::new(),
            writes: VecDeque::new(),
            number: 0,
            hard_state,
            held_messages: VecDeque::new(),
            outbox: Vec::new(),
            returned_index: applied,
            stored_commit_index: applied,
            unapplied: VecDeque::new(),
            unapplied_bytes: 0,
            reported_leadership: Leadership::default(),
            incoming: None,
            installing: None,
            snapshot_idle: BTreeMap::new(),
            ticks_since_request: None,
        };
        core.set_election_timeout();
        if core.is_sole_voter() {
            core.campaign();
        }
        Ok(core)
    }

    /// Advances the Raft clock by one tick. Election timeouts and heartbeats are measured in ticks.
    pub fn tick(&mut self) {
        let leads = self.raw.raft.state == StateRole::Leader;
        if leads || self.may_campaign() {
            self.raw.tick();
            self.set_election_timeout();
        }
        self.tick_snapshots();
        self.end_joint_consensus();
    }

    /// Proposes an entry for the Raft log. A follower forwards the proposal to the leader, and does
    /// not learn whether it arrives. If the entry does not appear among the committed entries for a
    /// long time, propose it again.
    ///
    /// # Errors
    /// Returns an error if the entry was rejected and will never be committed.
    pub fn propose(&mut self, data: Vec<u8>) -> Result<(), ProposalError> {
        match self.propose_all(vec![data]) {
            (_, Some(dropped)) => Err(dropped),
            (_, None) => Ok(()),
        }
    }

    /// Proposes several entries in order, which is much faster than proposing them one by one.
    /// Stops at the first rejection. Returns the number of accepted entries and the rejection
    /// error, if any.
    pub fn propose_all(&mut self, data: Vec<Vec<u8>>) -> (usize, Option<ProposalError>) {
        let limit = self.options.max_entry_bytes;
        let mut taken = 0;
        let mut data = data.into_iter().peekable();
        while data.peek().is_some() {
            let mut entries: Vec<Entry> = Vec::new();
            let mut bytes = 0;
            let full = self.options.max_message_bytes;
            while let Some(next) =
                data.next_if(|next| entries.is_empty() || bytes + next.len() <= full)
            {
                let length = next.len();
                if length > limit {
                    let refused = Some(ProposalError::TooLarge { length, limit });
                    return match self.propose_entries(entries) {
                        Ok(count) => (taken + count, refused),
                        Err(dropped) => (taken, Some(dropped)),
                    };
                }
                // The additional bytes account for the header of the entry.
                bytes += length + 16;
                entries.push(Entry { data: next.into(), ..Entry::default() });
            }
            match self.propose_entries(entries) {
                Ok(count) => taken += count,
                Err(dropped) => return (taken, Some(dropped)),
            }
        }
        (taken, None)
    }

    fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<usize, ProposalError> {
        let count = entries.len();
        if count == 0 {
            return Ok(0);
        }
        let message = Message {
            msg_type: MessageType::MsgPropose,
            from: self.options.id,
            entries: entries.into(),
            ..Message::default()
        };
        self.raw.step(message).map_err(|_| self.rejection_reason())?;
        Ok(count)
    }

    /// Returns the reason why raft-rs has just rejected a proposal.
    fn rejection_reason(&self) -> ProposalError {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader || raft.prs().get(raft.id).is_none() {
            ProposalError::NoLeader
        } else if raft.lead_transferee.is_some() {
            ProposalError::Transferring
        } else {
            ProposalError::TooMuchUncommitted
        }
    }

    /// Proposes a change of the membership. The change is complete when it is returned as
    /// [`crate::Committed::Membership`] with the same ID. If it affects several nodes, a second
    /// change without ID follows, which ends the joint consensus.
    ///
    /// # Errors
    /// Returns an error if this node is not the leader, or if the change was rejected. A leader
    /// cannot remove or demote itself: transfer the leadership first.
    pub fn propose_change(&mut self, change: &MembershipChange) -> Result<(), ProposalError> {
        self.check_is_leader()?;
        let raft = &self.raw.raft;
        if !raft.apply_to_current_term() {
            return Err(ProposalError::NotReady);
        }
        if raft.has_pending_conf() || self.conf_state.is_joint() {
            return Err(ProposalError::ChangePending);
        }
        let length = change.context.len() + change.id.len();
        if length > self.options.max_entry_bytes {
            let limit = self.options.max_entry_bytes;
            return Err(ProposalError::TooLarge { length, limit });
        }
        let invalid = |reason: &str| Err(ProposalError::InvalidChange(reason.into()));
        if change.changes.is_empty() {
            return invalid("the change contains no nodes");
        }
        if change.changes.iter().any(|(_, node)| *node == INVALID_ID || *node > MAX_INDEX) {
            return invalid("a node ID must be positive and at most 2^62");
        }
        let raw_change = change.to_raft();
        let mut changer = Changer::new(raft.prs());
        let tried = match raw_change.enter_joint() {
            Some(auto_leave) => changer.enter_joint(auto_leave, &raw_change.changes),
            None => changer.simple(&raw_change.changes),
        };
        match tried {
            Ok((configuration, _)) => {
                let after = ConfState::from_raft(&configuration.to_conf_state());
                if !after.voters.contains(&self.options.id) {
                    return invalid(
                        "the leader cannot remove itself: transfer the leadership first",
                    );
                }
            }
            Err(error) => return Err(ProposalError::InvalidChange(error.to_string())),
        }
        self.raw
            .propose_conf_change(change.id.clone(), raw_change)
            .map_err(|_| self.rejection_reason())?;
        Ok(())
    }

    /// Leaves joint consensus, the transition phase of a membership change. raft-rs normally does
    /// this itself, but can miss it after a badly timed leader change.
    fn end_joint_consensus(&mut self) {
        let raft = &self.raw.raft;
        let may = raft.state == StateRole::Leader && !raft.has_pending_conf();
        if may && self.conf_state.is_joint() && self.conf_state.auto_leave {
            // If the proposal is rejected now, the next tick repeats it.
            let _ = self.raw.propose_conf_change(Vec::new(), ConfChangeV2::default());
        }
    }

    /// Requests the log index up to which entries must be applied before a linearizable read. The
    /// index is returned in `Ready::reads` with the same `request`. The request can be lost; in
    /// this case, send another one. Each `request` must be unique on this node, even across
    /// restarts.
    ///
    /// # Errors
    /// Returns an error if the request was rejected.
    pub fn read_index(&mut self, request: &[u8]) -> Result<(), ProposalError> {
        let raft = &self.raw.raft;
        if raft.leader_id == INVALID_ID {
            return Err(ProposalError::NoLeader);
        }
        if raft.state == StateRole::Leader && !raft.commit_to_current_term() {
            return Err(ProposalError::NotReady);
        }
        // The leader identifies requests only by their bytes, so they must contain the node ID.
        let context = [&self.options.id.to_le_bytes(), request].concat();
        self.raw.read_index(context);
        Ok(())
    }

    /// Transfers the leadership to another voter. Until the transfer is complete, proposals are
    /// rejected. A transfer that takes longer than an election timeout is abandoned.
    ///
    /// # Errors
    /// Returns an error if this node is not the leader, or if `to` is not a voter.
    pub fn transfer_leader(&mut self, to: NodeId) -> Result<(), ProposalError> {
        self.check_is_leader()?;
        if !self.conf_state.voters.contains(&to) {
            return Err(ProposalError::InvalidChange(format!("node {to} is not a voter")));
        }
        self.raw.transfer_leader(to);
        self.set_election_timeout();
        Ok(())
    }

    /// Starts an election immediately, without waiting for the election timeout. Does nothing if
    /// this node cannot become the leader.
    pub fn campaign(&mut self) {
        // Without this check, raft-rs would elect a node that belongs to no group.
        if self.may_campaign() && self.raw.raft.promotable() {
            // raft-rs ignores the request if it is not useful.
            let _ = self.raw.campaign();
            self.set_election_timeout();
        }
    }

    fn check_is_leader(&self) -> Result<(), ProposalError> {
        match (self.raw.raft.state, self.raw.raft.leader_id) {
            (StateRole::Leader, _) => Ok(()),
            (_, INVALID_ID) => Err(ProposalError::NoLeader),
            (_, leader) => Err(ProposalError::NotLeader { leader }),
        }
    }

    /// Returns whether raft-rs can start an election without panicking. It panics while a snapshot
    /// is being installed, and when a sole voter wins with entries that are not persisted yet.
    fn may_campaign(&self) -> bool {
        self.installing.is_none() && (self.writes.is_empty() || !self.is_sole_voter())
    }

    fn is_sole_voter(&self) -> bool {
        let only = |voters: &[NodeId]| voters.iter().all(|id| *id == self.options.id);
        !self.conf_state.voters.is_empty()
            && only(&self.conf_state.voters)
            && only(&self.conf_state.voters_outgoing)
    }

    /// Accepts messages from the node `id` even if it is not a known member of the group. A node
    /// that is joining or lagging behind does not know all members yet. The caller must have
    /// verified that `id` belongs to the group.
    pub fn vouch_for(&mut self, id: NodeId) {
        self.trusted_peers.insert(id);
    }

    /// Reports that a peer cannot be reached. The core then assumes that recent messages to the
    /// peer were lost.
    pub fn report_unreachable(&mut self, to: NodeId) {
        self.raw.report_unreachable(to);
    }

    /// Reports that all writes up to this number are stored on the disk.
    pub fn persisted(&mut self, number: u64) {
        while self.writes.front().is_some_and(|write| write.number <= number) {
            self.writes.pop_front();
        }
        while self.held_messages.front().is_some_and(|(wait, _)| *wait <= number) {
            self.outbox.extend(self.held_messages.pop_front().map(|(_, message)| message));
        }
        // A `Ready` value of raft-rs without a write counts as stored together with the previous
        // write.
        let up_to = self.writes.front().map_or(self.number, |write| write.number - 1);
        self.raw.on_persist_ready(up_to);
        self.finish_installation(number);
    }

    /// Reports that the owner has applied all entries up to this index.
    pub fn applied(&mut self, index: u64) {
        while let Some((_, bytes)) = self.unapplied.pop_front_if(|(at, _)| *at <= index) {
            self.unapplied_bytes -= bytes;
        }
        let log = &self.raw.raft.raft_log;
        let index = index.min(self.returned_index).min(log.committed).min(log.persisted);
        if index > log.applied {
            self.raw.advance_apply_to(index);
        }
    }

    /// Drops applied entries up to `index` from the in-memory log. The caller must already have
    /// persisted their effects.
    ///
    /// Pass the result to `LogWriter::compact` to delete the entries from disk. Peers that still
    /// need the dropped entries will get a snapshot.
    pub fn compact(&mut self, index: u64) -> Option<Compaction> {
        if self.installing.is_some() {
            return None;
        }
        let index = index.min(self.raw.raft.raft_log.applied);
        let mut inner = self.view.lock();
        if index <= inner.base().index {
            return None;
        }
        inner.compact(index);
        Some(Compaction { up_to: inner.base() })
    }

    /// Sets a deterministic election timeout for the current term. It overrides the random timeout
    /// of raft-rs, so that simulations are reproducible.
    fn set_election_timeout(&mut self) {
        let range = &self.options.election_ticks;
        let seed = self.options.seed ^ self.options.id.rotate_left(32);
        let drawn =
            mix_bits(mix_bits(seed).wrapping_add(self.raw.raft.term)) % range.len().max(1) as u64;
        self.raw.raft.set_randomized_election_timeout(range.start + drawn as usize);
    }

    fn leadership(&self) -> Leadership {
        let raft = &self.raw.raft;
        Leadership {
            leader: Some(raft.leader_id).filter(|id| *id != INVALID_ID),
            term: raft.term,
            role: match raft.state {
                StateRole::Follower => Role::Follower,
                StateRole::PreCandidate => Role::PreCandidate,
                StateRole::Candidate => Role::Candidate,
                StateRole::Leader => Role::Leader,
            },
        }
    }

    /// Returns the current status of this node, such as its role and the leader.
    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let Leadership { leader, term, role } = self.leadership();
        let mut peers = Vec::new();
        if role == Role::Leader {
            peers = raft
                .prs()
                .iter()
                .filter(|(id, _)| **id != raft.id)
                .map(|(id, progress)| PeerStatus {
                    id: *id,
                    matched: progress.matched,
                    next: progress.next_idx,
                    state: match progress.state {
                        ProgressState::Probe => PeerState::Probe,
                        ProgressState::Replicate => PeerState::Replicate,
                        ProgressState::Snapshot => PeerState::Snapshot,
                    },
                    recent_active: progress.recent_active,
                })
                .collect();
            peers.sort_unstable_by_key(|peer| peer.id);
        }
        let (first, last) = {
            let inner = self.view.lock();
            (inner.first(), inner.last())
        };
        Status {
            id: raft.id,
            role,
            leader,
            term,
            commit: raft.raft_log.committed,
            applied: raft.raft_log.applied,
            persisted: raft.raft_log.persisted,
            first,
            last,
            conf_state: self.conf_state.clone(),
            leads_fully: role == Role::Leader && raft.apply_to_current_term(),
            change_pending: self.conf_state.is_joint() || raft.has_pending_conf(),
            snapshot_pending: self.incoming.is_some() || self.installing.is_some(),
            transferring_to: raft.lead_transferee,
            peers,
        }
    }
}

/// Returns whether an entry changes the membership of the group.
fn is_membership_change(entry: &Entry) -> bool {
    entry.entry_type != EntryType::EntryNormal
}

/// Mixes the bits of a number, so that similar numbers give very different results. This is the
/// last step of splitmix64.
fn mix_bits(value: u64) -> u64 {
    let mut mixed = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
