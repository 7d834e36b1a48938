//! The configuration of a [`super::Coordinator`].

use std::collections::BTreeMap;

use tenon_engine::plan::Packing;

use crate::seal::SealKey;

/// Default time in milliseconds for which the storage claims of a failed run are kept: one day.
pub const KEEP_CLAIMS_MS: i64 = 24 * 3600 * 1000;
/// Time in milliseconds for which users can download files from the storage claims of a successful
/// run: one hour.
pub const KEEP_FILES_MS: i64 = 3600 * 1000;

/// The thresholds that trigger writing the state to disk. After a restart, a coordinator only
/// replays the log entries since the last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PersistPoints {
    /// The state is written to disk after this many bytes of log entries have been applied.
    pub bytes: u64,
    /// The maximum time in milliseconds between applying a log entry and writing the state to the
    /// disk.
    pub after_ms: i64,
}

impl Default for PersistPoints {
    fn default() -> Self {
        PersistPoints { bytes: 8 << 20, after_ms: 10_000 }
    }
}

/// The time limits for agents that lose contact with the leader. All coordinators of a cluster
/// should use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// The lease duration in milliseconds: how long an agent may keep working after sending a
    /// heartbeat that the leader acknowledges.
    ///
    /// Large clusters use a longer lease. 0 disables leases, so agents are never declared lost.
    pub lease_ms: u64,
    /// The extra time in milliseconds that the leader waits after a lease expires before declaring
    /// the agent lost. It allows for clock drift.
    pub margin_ms: u64,
    /// The interval in milliseconds between two heartbeats of an agent. It is longer in clusters
    /// with many agents. It also determines how soon an agent notices that a coordinator does not
    /// respond.
    pub heartbeat_ms: u64,
}

impl LeaseTimes {
    /// Disables leases. This is for `tenon run`, where the agent and the coordinator are the same
    /// process.
    pub const NONE: LeaseTimes = LeaseTimes { lease_ms: 0, margin_ms: 0, heartbeat_ms: 0 };
}

impl Default for LeaseTimes {
    fn default() -> Self {
        LeaseTimes { lease_ms: 30_000, margin_ms: 10_000, heartbeat_ms: 1_000 }
    }
}

/// The configuration of a coordinator.
#[derive(Clone)]
pub struct Options {
    /// The Raft ID of the coordinator.
    pub node: u64,
    /// The name of the coordinator, which is unique in the cluster.
    pub name: String,
    /// The starting point for this process's request IDs. To keep IDs unique, it must exceed every
    /// number used by earlier processes of this coordinator.
    pub request_base: u64,
    /// The time in milliseconds between SIGTERM and SIGKILL when a step is stopped.
    pub grace_ms: u64,
    /// True if each attempt can be placed on any agent, regardless of labels and resources. This is
    /// for `tenon run`, which has only one agent.
    pub any_agent: bool,
    /// The key that encrypts and decrypts Secrets. Without a key, submissions with Secrets are
    /// refused.
    pub key: Option<SealKey>,
    /// When to write the state to disk, or `None` to never write it. `tenon run` uses `None`
    /// because its log is short-lived.
    pub persist: Option<PersistPoints>,
    /// The time limits for agents that lose contact with the leader.
    pub leases: LeaseTimes,
    /// How long a failed run's storage claims are kept for reuse by another run, in milliseconds.
    /// An agent deletes expired claims when it starts its next session.
    pub keep_claims_ms: i64,
    /// The strategy for choosing one of several agents that can execute an attempt.
    pub packing: Packing,
    /// Whether agents snapshot a storage claim after each task with write access to it. This lets
    /// the next task run on a different agent. A run can override this setting.
    pub saves_claims: bool,
    /// Maps each shared storage claim's `namespace/name` to its directory. Only `tenon run` uses
    /// this field. A cluster tracks shared claims in its replicated state.
    pub claims: BTreeMap<String, String>,
    /// The maximum size in bytes of a command that is proposed for the Raft log.
    pub max_proposal_bytes: usize,
    /// The interval in milliseconds at which [`super::Output::Resolve`] is retried while a run's
    /// remote references are unresolved.
    pub follow_again_ms: u64,
}
