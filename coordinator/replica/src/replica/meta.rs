//! The part of the replicated state that does not belong to a single run. The store contains it as
//! one value.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Time};
use tenon_sinks::SinkState;

use super::agents::AgentRecord;
use super::record::is_zero;
use crate::artifacts::ArtifactSettings;
use crate::retention::rules::RetentionSettings;

/// The unique ID of a cluster. Coordinators refuse messages that contain the ID of another cluster.
pub type ClusterId = String;

/// The name and URL of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of the coordinator, which is unique in the cluster.
    pub name: String,
    /// The URL at which clients and other coordinators reach this coordinator.
    pub url: String,
}

/// The members of the Raft group, identified by their Raft IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Members of the Raft group that vote.
    pub voters: Vec<u64>,
    /// Members of the Raft group that receive the log but do not vote.
    #[serde(default)]
    pub learners: Vec<u64>,
    /// The voters of the old configuration during a joint consensus membership change. Empty at all
    /// other times.
    #[serde(default)]
    pub voters_outgoing: Vec<u64>,
    /// Voters that will be demoted to learners when the current membership change completes.
    #[serde(default)]
    pub learners_next: Vec<u64>,
    /// True if Raft leaves joint consensus automatically to complete the current membership change.
    #[serde(default)]
    pub auto_leave: bool,
}

/// The part of the replicated state that concerns the whole cluster instead of a single run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The index of the last applied entry in the Raft log.
    pub applied: u64,
    /// The Raft term of the last applied entry.
    pub term: u64,
    /// The members of the Raft group after the last applied entry.
    pub configuration: Configuration,
    /// The ID of the cluster.
    pub cluster: ClusterId,
    /// The coordinators of the cluster by Raft ID, including those that are still joining.
    pub members: BTreeMap<u64, Member>,
    /// The generation that all coordinators support, or 0 if no
    /// [`Upgrade`](super::command::Upgrade) has recorded one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub generation: u32,
    /// The Raft ID that the next new coordinator will get. IDs are never reused.
    pub next_node: u64,
    /// The sequence number (`seq`) that the next event will get.
    pub next_seq: u64,
    /// The `seq` of the last event that a restored cluster has kept. `None` as soon as an event has
    /// announced the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_after: Option<u64>,
    /// The index that the next event log record will get, as of the last write of the state to the
    /// store.
    pub next_record: u64,
    /// The latest timestamp of any applied command.
    pub last_time: Time,
    /// The event log index from which the export of traces resumes. 0 if no trace was ever
    /// exported.
    #[serde(default)]
    pub traced: u64,
    /// The event log index from which the export of log lines to OpenTelemetry resumes. Records may
    /// be deleted before their lines are exported.
    #[serde(default)]
    pub logged: u64,
    /// The index of the oldest event log record that is visible to readers, or 0 if all records are
    /// visible. Each coordinator eventually deletes the older records from its disk.
    #[serde(default)]
    pub first_record: u64,
    /// The exclusive upper bound for deleting event log records. It is the index after the last
    /// record of any removed run.
    #[serde(default)]
    pub forgotten_to: u64,
    /// The tombstones of runs, as early releases have stored them. They get their own keys in the
    /// store when the state is loaded.
    #[serde(default)]
    pub forgotten: BTreeMap<RunId, RemovedRun>,
    /// Tombstones for objects that were removed soon after creation, as a map from UID to creation
    /// time. They prevent a retried command from recreating the object.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_objects: BTreeMap<String, Time>,
    /// The delivery progress of each sink (an external receiver of events), keyed by the sink's
    /// UID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sinks: BTreeMap<String, SinkState>,
    /// The retention rules, the pinned runs, and the state of the archive.
    #[serde(default)]
    pub retention: RetentionSettings,
    /// The limits for artifacts, and the ID of the latest artifact.
    #[serde(default, skip_serializing_if = "ArtifactSettings::is_default")]
    pub artifacts: ArtifactSettings,
    /// The Raft IDs of the coordinators whose disks are nearly full.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub full_disks: BTreeSet<u64>,
    /// The log index of the last command that changed a run or a stored object.
    #[serde(default)]
    pub changed: u64,
    /// True if the store contains the index for finding runs by name. Stores of early releases do
    /// not have it.
    #[serde(default)]
    pub named: bool,
    /// The records of all agents by name, including removed agents.
    pub agents: BTreeMap<String, AgentRecord>,
}

/// A tombstone for a run that was removed from the history soon after submission. It prevents a
/// retried submission from starting the run again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedRun {
    /// The time at which the run was submitted.
    pub accepted: Time,
    /// The namespace and the idempotency key of the submission, if it had a key. The key cannot be
    /// used for another run until this record is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<(String, String)>,
}

impl From<tenon_consensus::ConfState> for Configuration {
    fn from(state: tenon_consensus::ConfState) -> Self {
        Configuration {
            voters: state.voters,
            learners: state.learners,
            voters_outgoing: state.voters_outgoing,
            learners_next: state.learners_next,
            auto_leave: state.auto_leave,
        }
    }
}

impl From<Configuration> for tenon_consensus::ConfState {
    fn from(configuration: Configuration) -> Self {
        tenon_consensus::ConfState {
            voters: configuration.voters,
            learners: configuration.learners,
            voters_outgoing: configuration.voters_outgoing,
            learners_next: configuration.learners_next,
            auto_leave: configuration.auto_leave,
        }
    }
}
