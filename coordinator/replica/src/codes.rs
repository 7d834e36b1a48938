//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_fault::codes::*;

pub const COORDINATOR_STOPPED: &str = "coordinator/stopped"; // The coordinator has stopped.
pub const INFRA_AGENT_LOST: &str = "infra/agent-lost"; // The cluster has lost contact with the agent.
pub const INFRA_AGENT_STOPPED: &str = "infra/agent-stopped"; // The agent was told to stop.
pub const INFRA_DRAINED: &str = "infra/drained"; // The attempt was stopped, because its agent was drained.
pub const INFRA_NO_EXECUTOR: &str = "infra/no-executor"; // The custom task waits, because no connected executor supports its kind.
pub const STATE_BUSY: &str = "state/busy"; // Another process uses the data directory.
pub const STATE_DAMAGED: &str = "state/damaged"; // A stored record is damaged.
pub const STATE_DIVERGED: &str = "state/diverged"; // The coordinator's data contradicts its log or the other coordinators.
pub const STATE_FORGOTTEN: &str = "state/forgotten"; // The coordinator's disk has lost acknowledged entries of the Raft log.
pub const STATE_NEWER_GENERATION: &str = "state/newer-generation"; // The cluster uses the rules of a later release.
pub const STATE_OUTDATED_RUNS: &str = "state/outdated-runs"; // A release before the previous one has started runs that must end before the upgrade.
pub const STATE_UNDECODABLE: &str = "state/undecodable"; // An entry of the Raft log cannot be applied.
