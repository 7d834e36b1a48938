//! The versions (generations) of the command set. During a rolling upgrade, a coordinator only
//! proposes commands that all members can apply.

use tenon_engine::plan::quota;

use super::{Command, ID_TOKEN_ISSUER, SINK};
use crate::history::commit_details_of;

/// The version of the command set that this release supports.
///
/// It is incremented for each new command that the previous release cannot apply, or would apply
/// differently. Such a command is only proposed once all coordinators support it. See
/// [`Command::generation`].
pub const GENERATION: u32 = 11;

/// The version of the Raft command set that introduced executors for custom tasks.
pub const EXECUTORS: u32 = 3;

/// The version of the Raft command set that introduced cached results of tasks.
pub const CACHE: u32 = 4;

/// The version of the Raft command set that introduced sinks, which send events to other systems.
pub const SINKS: u32 = 5;

/// The version of the Raft command set that introduced fetching a run's remote references.
pub const REFERENCES: u32 = 5;

/// The version of the Raft command set that introduced session tokens for browsers.
pub const SESSIONS: u32 = 5;

/// The version of the Raft command set that introduced retention rules for runs.
pub const RETENTION: u32 = 5;

/// The version of the Raft command set that introduced sending log lines to an OpenTelemetry
/// backend.
pub const LINES: u32 = 6;

/// The version of the Raft command set that introduced agents' reports on preparing an attempt. The
/// leader skips these reports while the cluster may contain an older coordinator.
pub const PREPARING: u32 = 6;

/// The version of the Raft command set that introduced recording why remote references could not be
/// fetched.
pub const UNRESOLVED: u32 = 7;

/// The version of the Raft command set that introduced reports about nearly full disks.
pub const FULL_DISKS: u32 = 8;

/// The version of the Raft command set that introduced cancelling a single TaskRun, and editing a
/// run's metadata.
pub const SINGLE_OBJECTS: u32 = 9;

/// The version of the Raft command set that introduced agent pools, and agents that save their
/// claims before they exit.
pub const ELASTIC_AGENTS: u32 = 10;

/// The version of the Raft command set that introduced artifacts.
pub const ARTIFACTS: u32 = 10;

/// The version of the Raft command set that introduced single sign-on, and tokens with several
/// grants.
pub const SIGN_IN: u32 = 10;

/// The version of the Raft command set that introduced storing the author and title of a run's
/// commit.
pub const COMMIT_DETAILS: u32 = 10;

/// The version of the Raft command set that introduced ID tokens for steps.
pub const ID_TOKENS: u32 = 10;

/// The version of the Raft command set that introduced namespace quotas.
pub const QUOTAS: u32 = 10;

/// The version of the Raft command set that introduced storing the verified origin of every run.
pub const ORIGINS: u32 = 11;

/// The version of the Raft command set in which a login ends with the session that has confirmed it.
pub const LIMITED_LOGINS: u32 = 11;

impl Command {
    /// Returns the first [`GENERATION`] that supports this command. The command must not be
    /// proposed before all coordinators support this generation.
    pub fn generation(&self) -> u32 {
        match self {
            // An older coordinator would let the run use the cache and the claims of all others.
            Command::Submit(it) if it.submission.origin.is_some() => ORIGINS,
            Command::Custom { .. } | Command::Decide(_) => EXECUTORS,
            Command::Trust { change, .. } if change.limits_login() => LIMITED_LOGINS,
            Command::Trust { change, .. } if change.needs_sign_in_support() => SIGN_IN,
            Command::Trust { change, .. } if change.grants_executor_role() => EXECUTORS,
            Command::Trust { change, .. } if change.adds_session_token() => SESSIONS,
            Command::Trust { change: tenon_trust::Change::Pool(_), .. }
            | Command::SaveClaims(_) => ELASTIC_AGENTS,
            Command::Deliver(_) => SINKS,
            // An older coordinator would not send events to the sink.
            Command::ChangeObject(it) if it.key.kind == SINK => SINKS,
            // An older leader would not record that a run belongs to a pull request from a fork.
            Command::ChangeObject(it) if it.key.kind == ID_TOKEN_ISSUER => ID_TOKENS,
            // An older coordinator would accept runs that exceed the quota.
            Command::ChangeObject(it) if it.key.kind == quota::object::KIND => QUOTAS,
            Command::Reject { .. } => QUOTAS,
            Command::Retain(_) => RETENTION,
            Command::Logged { .. } => LINES,
            Command::ChangeObject(_) => 2,
            Command::ClearCache(_) => CACHE,
            // An older coordinator would store a different summary of the run.
            Command::Submit(it) if !commit_details_of(&it.submission).is_empty() => COMMIT_DETAILS,
            Command::ChangeArtifacts(_) => ARTIFACTS,
            // An older coordinator would run the task instead of using its cached result.
            Command::Submit(it) if it.submission.is_remembered() => CACHE,
            Command::Resolve(_) => REFERENCES,
            Command::Unresolved { .. } => UNRESOLVED,
            Command::ReportDisk(_) => FULL_DISKS,
            Command::CancelTask(_) | Command::ChangeMetadata(_) => SINGLE_OBJECTS,
            // An older coordinator would start the run without its remote references.
            Command::Submit(it) if it.submission.to_resolve => REFERENCES,
            // An older coordinator would ignore the new fields of these commands.
            Command::Submit(it) if it.only => 2,
            Command::Cancel(it) if it.forget => 2,
            Command::ChangeClaim(_) | Command::Forget(_) => 1,
            // An older coordinator would place the tasks on agents instead of the Kubernetes
            // cluster.
            Command::Submit(it) if it.submission.delegated => 2,
            // An older leader would start the run with an empty workspace.
            Command::Submit(it) if it.submission.snapshots().next().is_some() => 1,
            _ => 0,
        }
    }
}
