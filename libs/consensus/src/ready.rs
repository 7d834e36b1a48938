//! The work that the Raft core returns to its owner, the code that sends messages, stores data and
//! applies entries.

use bytes::Bytes;
use raft::eraftpb;

use crate::{ConfState, MembershipChange, NodeId};

/// The position of an entry in the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The index of the entry. In a new Raft group, the first proposed entry has the index 2.
    pub index: u64,
    /// The Raft term in which the entry was proposed.
    pub term: u64,
}

/// A message for another node. The transport may lose, duplicate, delay and reorder messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The node that receives the message.
    pub to: NodeId,
    /// The encoded message. The receiver passes it to `Core::step`.
    pub bytes: Vec<u8>,
    /// Whether the message offers a snapshot. If so, the sender must keep the data of the snapshot
    /// until the peer has fetched it, and then report the result to the core.
    pub is_snapshot: bool,
}

/// Data for the Raft log. Store it with `LogWriter::write` and `LogWriter::sync`, in the order in
/// which the core returns it.
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The number of the write. Pass it to `Core::persisted` after the data was synced.
    pub number: u64,
    pub(crate) hard_state: Option<eraftpb::HardState>,
    /// Set if this write resets the log after a snapshot. It is the position of the snapshot's last
    /// entry, after which the log continues.
    pub(crate) reset: Option<Position>,
    pub(crate) entries: Vec<eraftpb::Entry>,
}

impl Write {
    /// Returns the approximate size of the write in bytes. The caller uses it to limit the size of
    /// batches.
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.data.len() + entry.context.len() + 32).sum::<usize>()
            + 32
    }

    /// Returns the number of entries in the write.
    pub fn entries(&self) -> usize {
        self.entries.len()
    }
}

/// A committed entry of the Raft log, which never changes again. The core returns committed entries
/// in order and without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Committed {
    /// An entry with proposed data.
    Entry {
        /// The index of the entry.
        index: u64,
        /// The term of the entry.
        term: u64,
        /// The proposed data.
        data: Bytes,
    },
    /// A change of the group's membership. Store `conf_state` together with the index of the last
    /// applied entry, because both are needed after a restart.
    Membership {
        /// The index of the entry.
        index: u64,
        /// The term of the entry.
        term: u64,
        /// The proposed change of the membership.
        change: MembershipChange,
        /// The membership of the group after this entry.
        conf_state: ConfState,
        /// Whether the membership change took effect. It is `false` if the change was impossible.
        /// The outcome is the same on all nodes.
        taken: bool,
    },
    /// An entry without data, which each new leader appends at the start of its term.
    Empty {
        /// The index of the entry.
        index: u64,
        /// The term of the entry.
        term: u64,
    },
}

impl Committed {
    /// Returns the index of the entry.
    pub fn index(&self) -> u64 {
        self.position().index
    }

    /// Returns the position of the entry in the log.
    pub fn position(&self) -> Position {
        match *self {
            Committed::Entry { index, term, .. }
            | Committed::Membership { index, term, .. }
            | Committed::Empty { index, term } => Position { index, term },
        }
    }
}

/// The role of a node in its Raft group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The node follows a leader, or waits until one is elected.
    #[default]
    Follower,
    /// The node asks the others whether they would vote for it, before it starts an election.
    PreCandidate,
    /// The node has started an election and requests votes.
    Candidate,
    /// The node is the leader.
    Leader,
}

/// The current leader of the Raft group, and the role of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The ID of the leader, or `None` if it is unknown.
    pub leader: Option<NodeId>,
    /// The current Raft term.
    pub term: u64,
    /// The role of this node.
    pub role: Role,
}

/// The metadata of a Raft snapshot, without the snapshot's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The position of the last entry whose effects the snapshot contains.
    pub position: Position,
    /// The membership of the group at this position.
    pub conf_state: ConfState,
    /// Opaque information that tells the application how to fetch the snapshot's data. It can be at
    /// most `Options::max_entry_bytes` long.
    pub data: Vec<u8>,
}

/// The next step for a node that receives a snapshot from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotStep {
    /// Fetch the data of this snapshot, and stop fetching any other snapshot. Then call
    /// `snapshot_fetched` or `snapshot_failed` with this `meta`.
    Fetch {
        /// The node that offers the snapshot.
        from: NodeId,
        /// The description of the snapshot.
        meta: SnapshotMeta,
    },
    /// Stop fetching the snapshot and delete the fetched data, because the snapshot is no longer
    /// needed.
    Cancel,
    /// Install the fetched snapshot. First apply all previously committed entries, then replace
    /// this node's state with the snapshot, persist it, and call `installed`. The core then returns
    /// a [`Write`] that resets the log.
    Install(SnapshotMeta),
}

/// A batch of work that the Raft core hands to the application. The fields can be processed
/// concurrently, unless their documentation says otherwise.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    /// Messages that can be sent immediately. Messages that must wait until a write is stored are
    /// returned later, after the call of `persisted`.
    pub messages: Vec<Outgoing>,
    /// Data that must be stored in the Raft log.
    pub write: Option<Write>,
    /// Committed entries that must be applied in this order. They are already stored on this node.
    pub committed: Vec<Committed>,
    /// Confirmed read requests, each with its Raft read index. A read can be answered once all
    /// entries up to that index are applied. The same request may be returned more than once.
    pub reads: Vec<(Vec<u8>, u64)>,
    /// The new leader and role, or `None` if nothing has changed.
    pub leadership: Option<Leadership>,
    /// The next step for receiving a snapshot, or `None` if there is nothing to do.
    pub snapshot: Option<SnapshotStep>,
    /// Whether a peer is waiting for a snapshot that this node does not have yet. If so, create a
    /// snapshot and call `offer_snapshot`.
    pub wants_snapshot: bool,
}

impl Ready {
    /// Returns whether there is no work to do.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.write.is_none()
            && self.committed.is_empty()
            && self.reads.is_empty()
            && self.leadership.is_none()
            && self.snapshot.is_none()
            && !self.wants_snapshot
    }
}

/// How the leader currently replicates entries to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The leader is finding out which entries the node already has.
    Probe,
    /// The leader continuously sends new entries to the node.
    Replicate,
    /// The node needs a snapshot, because the leader has deleted entries that the node is missing.
    Snapshot,
}

/// The replication progress of another node, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The ID of the peer.
    pub id: NodeId,
    /// The index of the last entry that the peer is known to have stored.
    pub matched: u64,
    /// The index of the next entry that the leader sends to the peer.
    pub next: u64,
    /// How the leader currently replicates entries to the peer.
    pub state: PeerState,
    /// Whether the leader has received a message from this peer recently, within the last election
    /// timeout.
    pub recent_active: bool,
}

/// The current status of a node in a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The ID of this node.
    pub id: NodeId,
    /// The role of this node.
    pub role: Role,
    /// The ID of the leader, or `None` if it is unknown.
    pub leader: Option<NodeId>,
    /// The current Raft term.
    pub term: u64,
    /// The index of the last entry that this node knows to be committed.
    pub commit: u64,
    /// The index of the last entry that was applied on this node.
    pub applied: u64,
    /// The index of the last entry that is stored on this node.
    pub persisted: u64,
    /// The index of the first entry in the log of this node.
    pub first: u64,
    /// The index of the last entry in the log of this node.
    pub last: u64,
    /// The current membership of the group.
    pub conf_state: ConfState,
    /// Whether this node is the leader and has applied an entry from its own term. Only then is its
    /// state guaranteed to include every committed entry, so that it can act as the leader.
    pub leads_fully: bool,
    /// Whether a membership change was proposed but is not applied yet.
    pub change_pending: bool,
    /// Whether this node is fetching or installing a snapshot.
    pub snapshot_pending: bool,
    /// The node to which the leadership is being transferred, or `None`.
    pub transferring_to: Option<NodeId>,
    /// The replication progress of all other nodes, sorted by ID. Empty unless this node is the
    /// leader.
    pub peers: Vec<PeerStatus>,
}

impl SnapshotMeta {
    pub(crate) fn to_raft(&self) -> eraftpb::Snapshot {
        let data = self.data.clone().into();
        let mut snapshot = eraftpb::Snapshot { data, ..eraftpb::Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = self.position.index;
        metadata.term = self.position.term;
        metadata.set_conf_state(self.conf_state.to_raft());
        snapshot
    }

    pub(crate) fn from_raft(snapshot: &eraftpb::Snapshot) -> SnapshotMeta {
        let metadata = snapshot.get_metadata();
        SnapshotMeta {
            position: Position { index: metadata.index, term: metadata.term },
            conf_state: ConfState::from_raft(metadata.get_conf_state()),
            data: snapshot.data.to_vec(),
        }
    }
}
