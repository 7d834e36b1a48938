//! The options of the Raft core.

use std::ops::Range;

use crate::{Error, NodeId};

/// The options of the Raft core. Durations are measured in ticks. The application sets the length
/// of a tick by how often it calls `tick`.
#[derive(Clone, Debug)]
pub struct Options {
    /// The non-zero ID of this node. IDs must never be reused, so a node that has lost its disk
    /// needs a new ID.
    pub id: NodeId,
    /// The range from which each term's election timeout is chosen, in ticks. A node starts an
    /// election if it hears nothing from the leader for this long.
    pub election_ticks: Range<usize>,
    /// Number of ticks between two heartbeats of the leader.
    pub heartbeat_ticks: usize,
    /// The seed from which the election timeout of each term is derived. The nodes of a group
    /// should have different seeds, so that they do not start elections at the same time.
    pub seed: u64,
    /// Approximate maximum size in bytes of a message that contains several entries.
    pub max_message_bytes: usize,
    /// Maximum size in bytes of a proposal. The limit also applies to snapshot metadata.
    pub max_entry_bytes: usize,
    /// Maximum number of unacknowledged append messages that the leader may have in flight to one
    /// node.
    pub max_inflight: usize,
    /// Maximum size in bytes of all data that is proposed but not committed. If it is exceeded,
    /// further proposals are rejected.
    pub max_uncommitted_bytes: usize,
    /// Maximum size in bytes of the committed entries that the application has received but not yet
    /// applied. Above this limit, further entries are held back.
    pub max_unapplied_bytes: usize,
    /// Number of ticks without progress after which a snapshot transfer is retried with a new
    /// offer.
    pub snapshot_retry_ticks: usize,
}

impl Options {
    /// Returns the default options for a node. They are suitable for ticks of 10 to 100 ms.
    pub fn new(id: NodeId) -> Options {
        Options {
            id,
            election_ticks: 10..20,
            heartbeat_ticks: 2,
            seed: id,
            max_message_bytes: 1 << 20,
            max_entry_bytes: 4 << 20,
            max_inflight: 256,
            max_uncommitted_bytes: 64 << 20,
            max_unapplied_bytes: 64 << 20,
            snapshot_retry_ticks: 100,
        }
    }

    /// Returns the maximum size in bytes of a message from another node. The transport must support
    /// messages of this size.
    pub fn max_wire_bytes(&self) -> usize {
        // The limit includes the headers of entries. Small entries mainly consist of their header.
        2 * self.max_message_bytes.max(self.max_entry_bytes) + (64 << 10)
    }

    pub(crate) fn to_raft(&self, applied: u64) -> Result<raft::Config, Error> {
        if self.election_ticks.is_empty() {
            return Err(Error::Invalid("the range for the election timeout is empty".into()));
        }
        let config = raft::Config {
            id: self.id,
            election_tick: self.election_ticks.start,
            heartbeat_tick: self.heartbeat_ticks,
            min_election_tick: self.election_ticks.start,
            max_election_tick: self.election_ticks.end,
            applied,
            max_size_per_msg: self.max_message_bytes as u64,
            max_inflight_msgs: self.max_inflight,
            check_quorum: true,
            pre_vote: true,
            read_only_option: raft::ReadOnlyOption::Safe,
            max_uncommitted_size: self.max_uncommitted_bytes as u64,
            ..raft::Config::default()
        };
        config.validate().map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(config)
    }
}
