//! The gauges of a coordinator, which are metrics that can rise and fall.

use std::collections::BTreeMap;

use tenon_engine::plan::StoreState;

/// The name and the help text of a gauge, and the function that returns its value.
type GaugeDefinition = (&'static str, &'static str, fn(&Gauges) -> u64);

/// The values of all gauges of a coordinator at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Gauges {
    /// The current Raft term.
    pub term: u64,
    /// True if this coordinator is the leader.
    pub is_leader: bool,
    /// True if this coordinator knows a leader.
    pub has_leader: bool,
    /// The log index of the last Raft entry that this coordinator knows to be committed.
    pub commit_index: u64,
    /// The log index of the last entry that this coordinator has applied.
    pub applied_index: u64,
    /// The log index of the last entry in this coordinator's Raft log. The entry may not be
    /// committed yet.
    pub last_index: u64,
    /// The log index of the first entry that this coordinator's Raft log still contains.
    pub first_index: u64,
    /// The number of coordinators in the cluster, including those that cannot vote in elections.
    pub members: u64,
    /// The number of commands that this coordinator has proposed and not applied yet.
    pub proposals_pending: u64,
    /// The size of the Raft log on the disk in bytes.
    pub log_bytes: u64,
    /// The size of the event log on the disk in bytes.
    pub history_bytes: u64,
    /// The size of the key-value store on the disk in bytes.
    pub store_bytes: u64,
    /// The number of runs in progress.
    pub active_runs: u64,
    /// The number of all stored runs, including finished ones. Only the leader reports it.
    pub runs: u64,
    /// The number of tasks in active runs by state, such as `waiting` or `running`.
    pub tasks: BTreeMap<String, u64>,
    /// The sequence number (`seq`) of the latest event.
    pub last_seq: u64,
    /// The number of connected agents. Only the leader reports it.
    pub agents: u64,
    /// The number of agents in the cluster, including those that are not connected.
    pub known_agents: u64,
    /// The number of agents that get no new tasks, because an operator has cordoned or drained
    /// them.
    pub closed_agents: u64,
    /// The number of connected agents that cannot take new tasks, because their disk is nearly full
    /// or their backend is unavailable.
    pub not_ready_agents: u64,
    /// The number of task attempts that all connected agents together can execute at the same time.
    /// Only the leader reports it.
    pub slots: u64,
    /// The number of runs that are waiting for their concurrency group or for memory.
    pub queued_runs: u64,
    /// The number of stored artifacts.
    pub artifacts: u64,
    /// The total size in bytes of the files in all artifacts, before compression.
    pub artifact_bytes: u64,
    /// The used part of the limit for artifacts, in the cluster or in its fullest namespace.
    pub artifact_limit_percent: u64,
    /// The number of cached directories.
    pub cached_directories: u64,
    /// The total size in bytes of the files in all cached directories, before compression.
    pub cached_directory_bytes: u64,
    /// The number of chunks of saved workspaces that this coordinator stores.
    pub blob_chunks: u64,
    /// The size in bytes of the chunks of saved workspaces that this coordinator stores.
    pub blob_bytes: u64,
    /// The health of this coordinator's store for workspaces, artifacts and caches.
    pub store_state: StoreState,
}

pub(super) const GAUGES: [GaugeDefinition; 33] = [
    ("tenon_raft_term", "Current Raft term", |it| it.term),
    ("tenon_raft_is_leader", "1 if this coordinator is the leader", |it| it.is_leader.into()),
    ("tenon_raft_has_leader", "1 if this coordinator knows a leader", |it| it.has_leader.into()),
    ("tenon_raft_commit_index", "Log index of the last committed Raft entry", |it| it.commit_index),
    ("tenon_raft_applied_index", "Log index of the last entry applied on this coordinator", |it| {
        it.applied_index
    }),
    ("tenon_raft_last_index", "Log index of the last Raft entry on this coordinator", |it| {
        it.last_index
    }),
    ("tenon_raft_first_index", "Log index of the first Raft entry on this coordinator", |it| {
        it.first_index
    }),
    ("tenon_raft_members", "Coordinators in the cluster, including those without a vote", |it| {
        it.members
    }),
    ("tenon_proposals_pending", "Proposals by this coordinator that are not applied yet", |it| {
        it.proposals_pending
    }),
    ("tenon_log_bytes", "Size of the Raft log on the disk", |it| it.log_bytes),
    ("tenon_history_bytes", "Size of the event log on the disk", |it| it.history_bytes),
    ("tenon_store_bytes", "Size of the key-value store on the disk", |it| it.store_bytes),
    ("tenon_runs_active", "Runs in progress", |it| it.active_runs),
    ("tenon_runs_kept", "Stored runs, including finished ones; only on the leader", |it| it.runs),
    ("tenon_events_last_seq", "seq of the latest event", |it| it.last_seq),
    ("tenon_agents", "Connected agents; only on the leader", |it| it.agents),
    ("tenon_agents_known", "Agents in the cluster, including those that are not connected", |it| {
        it.known_agents
    }),
    ("tenon_agents_closed", "Agents that are cordoned or being drained", |it| it.closed_agents),
    (
        "tenon_agents_not_ready",
        "Connected agents whose backend or disk allows no new tasks",
        |it| it.not_ready_agents,
    ),
    (
        "tenon_slots",
        "Attempts that all connected agents can execute at the same time; only on the leader",
        |it| it.slots,
    ),
    ("tenon_runs_queued", "Runs that wait for their concurrency group or for memory", |it| {
        it.queued_runs
    }),
    ("tenon_artifacts", "Stored artifacts", |it| it.artifacts),
    ("tenon_artifacts_bytes", "Size of all artifacts before compression", |it| it.artifact_bytes),
    (
        "tenon_artifacts_limit_used_percent",
        "Used part of the limit for artifacts, in the cluster or in its fullest namespace",
        |it| it.artifact_limit_percent,
    ),
    ("tenon_cached_directories", "Cached directories", |it| it.cached_directories),
    ("tenon_cached_directories_bytes", "Size of all cached directories before compression", |it| {
        it.cached_directory_bytes
    }),
    ("tenon_blobs_chunks", "Workspace chunks on this coordinator", |it| it.blob_chunks),
    ("tenon_blobs_bytes", "Size of the workspace chunks on this coordinator", |it| it.blob_bytes),
    (
        "tenon_storage_reads_failing",
        "1 if this coordinator cannot read from the object store",
        |gauges| (gauges.store_state == StoreState::Unavailable).into(),
    ),
    (
        "tenon_storage_writes_failing",
        "1 if this coordinator cannot write files to the object store, or has no room for them",
        |gauges| (gauges.store_state != StoreState::Available).into(),
    ),
    ("tekton_pipelines_controller_running_pipelineruns", "Runs in progress", |it| it.active_runs),
    ("tekton_pipelines_controller_running_taskruns", "Tasks in progress", |it| {
        it.tasks.get("running").copied().unwrap_or(0)
    }),
    ("tenon_up", "1", |_| 1),
];
