//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_task::codes::*;

pub const AGENT_GUARD: &str = "agent/guard"; // The agent cannot start its guard process.
pub const AGENT_SPOOL_DAMAGED: &str = "agent/spool-damaged"; // The agent's spool is damaged.
pub const AGENT_SPOOL_FAILED: &str = "agent/spool-failed"; // The agent cannot write to its spool, and must be restarted.
pub const AGENT_TAKEN: &str = "agent/taken"; // Another agent uses the same data directory.
pub const AGENT_WORKSPACE_NOT_SAVED: &str = "agent/workspace-not-saved"; // The agent cannot save its workspaces before it exits.

pub const INFRA_AGENT_FAULT: &str = "infra/agent-fault"; // The agent had an internal error during the attempt.
pub const INFRA_LEASE_OVER: &str = "infra/lease-over"; // The agent killed the attempt after its lease had expired.

pub const SHELL_TOO_MANY: &str = "shell/too-many"; // The agent has its maximum number of shells.
