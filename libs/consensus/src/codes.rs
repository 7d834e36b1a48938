//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const CONSENSUS_APART: &str = "consensus/apart"; // The Raft log and the stored state do not match.
pub const CONSENSUS_CHANGE_PENDING: &str = "consensus/change-pending"; // Another change of the membership is in progress.
pub const CONSENSUS_DAMAGED: &str = "consensus/damaged"; // The Raft log is damaged.
pub const CONSENSUS_EXISTS: &str = "consensus/exists"; // The directory already contains a Raft log.
pub const CONSENSUS_FORGOTTEN: &str = "consensus/forgotten"; // The Raft log has lost entries that the node had acknowledged.
pub const CONSENSUS_INSTALLING: &str = "consensus/installing"; // A message was ignored while a Raft snapshot was installed.
pub const CONSENSUS_INVALID: &str = "consensus/invalid"; // An option, the membership or an entry of Raft is invalid.
pub const CONSENSUS_INVALID_CHANGE: &str = "consensus/invalid-change"; // The change of the membership is invalid.
pub const CONSENSUS_MESSAGE_FORGED: &str = "consensus/message-forged"; // A Raft message names a node other than its sender.
pub const CONSENSUS_MESSAGE_FROM_STRANGER: &str = "consensus/message-from-stranger"; // A Raft message comes from a node that is not a member.
pub const CONSENSUS_MESSAGE_IMPOSSIBLE: &str = "consensus/message-impossible"; // A Raft message contradicts the state of the node.
pub const CONSENSUS_MESSAGE_MALFORMED: &str = "consensus/message-malformed"; // A Raft message is malformed.
pub const CONSENSUS_MESSAGE_MISDIRECTED: &str = "consensus/message-misdirected"; // A Raft message is for another node.
pub const CONSENSUS_MESSAGE_TOO_LARGE: &str = "consensus/message-too-large"; // A Raft message exceeds the size limit.
pub const CONSENSUS_NO_LEADER: &str = "consensus/no-leader"; // No leader is known.
pub const CONSENSUS_NOT_LEADER: &str = "consensus/not-leader"; // Only the leader can do this.
pub const CONSENSUS_NOT_READY: &str = "consensus/not-ready"; // The leader was just elected and is not ready.
pub const CONSENSUS_TOO_LARGE: &str = "consensus/too-large"; // A proposal exceeds the size limit.
pub const CONSENSUS_TOO_MUCH_UNCOMMITTED: &str = "consensus/too-much-uncommitted"; // Too many proposals are uncommitted.
pub const CONSENSUS_TRANSFERRING: &str = "consensus/transferring"; // The leadership is being transferred.
pub const CONSENSUS_UNREADABLE: &str = "consensus/unreadable"; // The Raft log cannot be read.
