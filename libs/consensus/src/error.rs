//! The errors of this crate, each with a stable code.

use std::path::PathBuf;

use crate::{NodeId, codes};

/// An error after which this node cannot continue. The node must be stopped, and an operator must
/// correct the problem.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading or writing the journal with the Raft log has failed.
    #[error(transparent)]
    Journal(#[from] tenon_journal::Error),
    /// A record of the Raft log has an unknown format.
    #[error("{}: record {position} of the Raft log {problem}", .dir.display())]
    Damaged {
        /// The directory that contains the Raft log.
        dir: PathBuf,
        /// The index of the record in the journal.
        position: u64,
        /// A description of what is wrong with the record.
        problem: String,
    },
    /// A new Raft log cannot be created, because the directory already contains one.
    #[error("{}: this directory already contains a Raft log", .dir.display())]
    Exists {
        /// The directory that contains the existing log.
        dir: PathBuf,
    },
    /// The Raft log does not match the stored state, because the last applied entry is missing. The
    /// log and the state come from different nodes or backups.
    #[error(
        "the Raft log contains the entries {first} to {last}, but the state includes the entries up to {applied}, so they do \
         not match. Restore both from the same backup, or remove this node from the cluster and add it again with a new ID"
    )]
    Apart {
        /// The index of the first entry in the Raft log.
        first: u64,
        /// The index of the last entry in the Raft log.
        last: u64,
        /// The index of the last entry that the stored state includes.
        applied: u64,
    },
    /// The options or the membership of the Raft group are invalid. The value describes the
    /// problem.
    #[error("{0}")]
    Invalid(String),
    /// Old entries of the Raft log could not be read from the disk.
    #[error("the Raft log cannot be read: {0}")]
    Unreadable(String),
}

impl Error {
    /// Returns the stable error code for programs, such as `consensus/damaged`.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Journal(error) => error.code(),
            Error::Damaged { .. } => codes::CONSENSUS_DAMAGED,
            Error::Exists { .. } => codes::CONSENSUS_EXISTS,
            Error::Apart { .. } => codes::CONSENSUS_APART,
            Error::Invalid(_) => codes::CONSENSUS_INVALID,
            Error::Unreadable(_) => codes::CONSENSUS_UNREADABLE,
        }
    }
}

/// The reason why the Raft group rejected a proposal or another request. Nothing was stored, so the
/// request is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// This node does not know the current leader.
    #[error("there is currently no known leader")]
    NoLeader,
    /// Only the leader accepts this request, and this node is not the leader.
    #[error("only the leader can do this, which is node {leader}")]
    NotLeader {
        /// The ID of the current leader.
        leader: NodeId,
    },
    /// The leader was just elected, and cannot accept this request before it has committed its
    /// first entry.
    #[error("the leader was just elected and is not ready yet")]
    NotReady,
    /// Too much proposed data is waiting to be committed.
    #[error("there are too many uncommitted proposals")]
    TooMuchUncommitted,
    /// The leadership is being transferred to another node, so the leader accepts no proposals.
    #[error("the leadership is being transferred to another node")]
    Transferring,
    /// The proposed data exceeds the size limit.
    #[error("{length} bytes exceed the limit of {limit} bytes")]
    TooLarge {
        /// The size of the data in bytes.
        length: usize,
        /// The size limit in bytes.
        limit: usize,
    },
    /// Another change of the group's membership is still in progress.
    #[error("another change of the membership is still in progress")]
    ChangePending,
    /// The requested change of the group's membership is not possible. The value describes the
    /// reason.
    #[error("{0}")]
    InvalidChange(String),
}

impl ProposalError {
    /// Returns the stable error code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            ProposalError::NoLeader => codes::CONSENSUS_NO_LEADER,
            ProposalError::NotLeader { .. } => codes::CONSENSUS_NOT_LEADER,
            ProposalError::NotReady => codes::CONSENSUS_NOT_READY,
            ProposalError::TooMuchUncommitted => codes::CONSENSUS_TOO_MUCH_UNCOMMITTED,
            ProposalError::Transferring => codes::CONSENSUS_TRANSFERRING,
            ProposalError::TooLarge { .. } => codes::CONSENSUS_TOO_LARGE,
            ProposalError::ChangePending => codes::CONSENSUS_CHANGE_PENDING,
            ProposalError::InvalidChange(_) => codes::CONSENSUS_INVALID_CHANGE,
        }
    }
}

/// The reason why a Raft message from another node was rejected. The state of this node did not
/// change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message exceeds the size limit.
    #[error("{length} bytes exceed the limit of {limit} bytes")]
    TooLarge {
        /// The size of the message in bytes.
        length: usize,
        /// The size limit in bytes.
        limit: usize,
    },
    /// The bytes are not a valid Raft message, or contain a message that nodes never send to each
    /// other.
    #[error("the message is malformed: {0}")]
    Malformed(&'static str),
    /// The message is addressed to another node.
    #[error("the message is for node {to}")]
    Misdirected {
        /// The node to which the message is addressed.
        to: NodeId,
    },
    /// The sender ID in the message does not match the node that opened the connection.
    #[error(
        "the message came from node {sender}, but its content says that it is from node {claimed}"
    )]
    Forged {
        /// The node that has opened the connection.
        sender: NodeId,
        /// The sender ID that the message claims.
        claimed: NodeId,
    },
    /// The sender is not a known member of the group. If it is just joining, call
    /// [`Core::vouch_for`](crate::Core::vouch_for) to accept its messages.
    #[error("node {sender} is not a member")]
    Stranger {
        /// The node that has sent the message.
        sender: NodeId,
    },
    /// The message contradicts the state of this node. The value describes the contradiction.
    #[error("the message contradicts the state of this node: {0}")]
    Impossible(&'static str),
    /// This node has lost data: its log is missing entries that it previously acknowledged to the
    /// leader. The node must not keep running under the same ID.
    #[error(
        "this node has acknowledged entries up to {acknowledged}, but its log ends with entry {last}: the log has lost data. \
         Remove this node from the cluster and add it again with a new ID"
    )]
    Forgotten {
        /// The index of the last entry that this node has confirmed to the leader.
        acknowledged: u64,
        /// The index of the last entry in the log of this node.
        last: u64,
    },
    /// This node is installing a snapshot and cannot process the message. The sender will retry.
    #[error("a snapshot is being installed")]
    Installing,
}

impl MessageError {
    /// Returns the stable error code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            MessageError::TooLarge { .. } => codes::CONSENSUS_MESSAGE_TOO_LARGE,
            MessageError::Malformed(_) => codes::CONSENSUS_MESSAGE_MALFORMED,
            MessageError::Misdirected { .. } => codes::CONSENSUS_MESSAGE_MISDIRECTED,
            MessageError::Forged { .. } => codes::CONSENSUS_MESSAGE_FORGED,
            MessageError::Stranger { .. } => codes::CONSENSUS_MESSAGE_FROM_STRANGER,
            MessageError::Impossible(_) => codes::CONSENSUS_MESSAGE_IMPOSSIBLE,
            MessageError::Forgotten { .. } => codes::CONSENSUS_FORGOTTEN,
            MessageError::Installing => codes::CONSENSUS_INSTALLING,
        }
    }
}
