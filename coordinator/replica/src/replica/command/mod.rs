//! The commands of the replicated log.
//!
//! A new command gets its own file with its definition, its checks and its effect, and a line in
//! the list `own_file` below. The same type is used from the API to the log. The `inline` commands
//! are internal to the cluster, and are applied in `inline.rs`.
//!
//! A command contains all values that do not follow from the state, such as times, IDs and
//! placements. Applying it therefore has the same result on all coordinators. A coordinator that
//! does not know a command stops, because its state would otherwise differ (see [`crate::entry`]).
//! A command that the previous release lacks must therefore wait for [`Upgrade`].

mod cancel;
mod cancel_task;
mod change_agent;
mod change_artifacts;
mod change_claim;
mod change_directory_caches;
mod change_metadata;
mod change_object;
mod change_trust;
mod clear_cache;
mod complete_merge;
mod decide;
mod declaration;
mod deliver;
mod forget;
mod inline;
mod mark_files;
mod release;
mod report_disk;
mod resolve;
mod retain;
mod save_claims;
mod submit;
mod submit_numbered;
#[cfg(test)]
mod tests;
mod upgrade;

use serde::{Deserialize, Serialize};
use tenon_engine::custom::CustomTaskUpdate;
use tenon_engine::{AttemptId, Report, RunId, Time};

pub(super) use declaration::ApplyContext;
pub(super) use forget::REPETITION_PERIOD_MS;

use crate::Coordinator;
use crate::directory_caches::SecretUse;
use crate::replica::{Offer, Reply};
use declaration::{ReplicatedCommand, commands};
use tenon_fault::Result;

/// The kind of the stored object that contains the settings and keys for ID tokens.
pub const ID_TOKEN_ISSUER: &str = "IdTokenIssuer";

/// Updates to existing objects up to this size in bytes are accepted even when disk space is low.
/// This lets schedules keep recording their progress, for example.
const MAX_SMALL_CHANGE_BYTES: usize = 16 << 10;

// The names of variants and fields are the stored format of the log, and must never change.
commands! {
    own_file {
        Cancel(cancel::Cancel),
        CancelTask(cancel_task::CancelTask),
        ChangeAgent(change_agent::ChangeAgent),
        ChangeArtifacts(change_artifacts::ChangeArtifacts),
        ChangeClaim(change_claim::ChangeClaim),
        ChangeDirectoryCaches(change_directory_caches::ChangeDirectoryCaches),
        ChangeMetadata(change_metadata::ChangeMetadata),
        ChangeObject(change_object::ChangeObject),
        ClearCache(clear_cache::ClearCache),
        CompleteMerge(complete_merge::CompleteMerge),
        Decide(decide::Decide),
        Deliver(deliver::Deliver),
        Forget(forget::Forget),
        MarkFiles(mark_files::MarkFiles),
        Release(release::Release),
        ReportDisk(report_disk::ReportDisk),
        Resolve(resolve::Resolve),
        Retain(retain::Retain),
        SaveClaims(save_claims::SaveClaims),
        Submit(submit::Submit),
        SubmitNumbered(submit_numbered::SubmitNumbered),
        Trust(change_trust::ChangeTrust),
        Upgrade(upgrade::Upgrade),
    }
    inline {
        /// Places an attempt of a task on an agent, which then executes it.
        Place {
            /// The attempt that is placed on the agent.
            attempt: AttemptId,
            /// The name of the agent.
            agent: String,
            /// The Secrets of an attempt with cached directories. Only the leader can determine
            /// them, because the state contains them in encrypted form.
            #[serde(default, skip_serializing_if = "SecretUse::is_none")]
            secrets: SecretUse,
            /// See [`tenon_engine::Event::claim_wait_ms`].
            #[serde(default, skip_serializing_if = "Option::is_none")]
            claim_wait_ms: Option<i64>,
        } => place,
        /// Records why no agent can currently execute an attempt.
        Defer {
            /// The attempt that waits for an agent.
            attempt: AttemptId,
            /// The reason as a stable code for programs, such as `infra/no-agent`.
            #[serde(default = "default_defer_reason")]
            reason: String,
            /// The reason as a text for users.
            message: String,
        } => defer,
        /// Fails a waiting attempt that needs more than the whole quota of its namespace.
        Reject {
            /// The attempt that fails.
            attempt: AttemptId,
            /// The error message for users.
            message: String,
        } => reject,
        /// Registers a newly connected agent, or updates its capacity or lease.
        ///
        /// If the agent has restarted, its previous attempts are marked as lost unless the new
        /// process has resumed them.
        Agent {
            /// The name of the agent.
            agent: String,
            /// The ID of the agent's process, which changes when the agent is restarted.
            incarnation: String,
            /// The attempts that this process has resumed from a previous process of the agent.
            running: Vec<AttemptId>,
            /// The capacity and properties of the agent.
            #[serde(default)]
            offer: Box<Offer>,
            /// The duration of the agent's lease in milliseconds, or 0 if it has none. A new leader
            /// respects the longest lease that any leader has given to this process.
            #[serde(default)]
            lease_ms: u64,
            /// The Raft term in which this command was proposed. The command is ignored in a later
            /// term, because the agent may have restarted since.
            term: u64,
        } => register_agent,
        /// Applies an agent's report about an attempt. A report that was already applied has no
        /// effect.
        Report {
            /// The name of the agent.
            agent: String,
            /// The ID of the agent's process that sent the report.
            incarnation: String,
            /// The number of the report. The reports of each process are numbered from 1.
            number: u64,
            /// The attempt that the report is about.
            attempt: AttemptId,
            /// The content of the report. Step output can be large, so a log entry stores it as
            /// binary data after the JSON text of the command.
            report: Report,
        } => report,
        /// Skips a report that this release cannot decode, so that the next report can be applied.
        Skip {
            /// The name of the agent.
            agent: String,
            /// The ID of the agent's process that sent the report.
            incarnation: String,
            /// The number of the report. The reports of each process are numbered from 1.
            number: u64,
        } => skip,
        /// Updates the state of an attempt of a custom task.
        Custom {
            /// The attempt of the custom task.
            attempt: AttemptId,
            /// The update to the custom task. In a Raft log entry, any output lines are stored as
            /// raw bytes after the command's JSON.
            news: CustomTaskUpdate,
        } => custom,
        /// Declares an agent lost, because it was shut down or has been silent for longer than its
        /// lease. Its attempts can then be placed on other agents.
        Lost {
            /// The name of the agent.
            agent: String,
            /// The ID of the agent process that was lost. The command is ignored if the agent has
            /// since restarted.
            incarnation: String,
            /// The time in milliseconds since the agent's last message.
            silent_ms: u64,
            /// True if the agent was shut down normally, and has reported that none of its steps
            /// are running.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            stopped: bool,
            /// The Raft term in which this command was proposed. The command is ignored in a later
            /// term, because the agent may have connected to the new leader.
            term: u64,
        } => declare_lost,
        /// Records that the remote references of a run could not be fetched. The leader tries again
        /// later.
        Unresolved {
            /// The run that waits for its remote references.
            run: RunId,
            /// The reason as a text for users.
            message: String,
        } => record_unresolved,
        /// Processes all deadlines that have passed, such as timeouts.
        Tick {} => tick,
        /// Ends a run that cannot be continued.
        Abandon {
            /// The run that cannot be continued.
            run: RunId,
            /// The reason as a text for users.
            message: String,
        } => abandon,
        /// Records the newly elected leader. That coordinator takes up its leader duties when it
        /// applies this command.
        Lead {
            /// The Raft ID of the leader.
            node: u64,
            /// The name of the leader.
            name: String,
            /// The Raft term of the leader.
            term: u64,
        } => lead,
        /// Reserves a Raft ID for a coordinator that is joining the cluster. Raft IDs are never
        /// reused.
        NewNode {} => reserve_node_id,
        /// Changes the URL at which a coordinator can be reached.
        Move {
            /// The Raft ID of the coordinator.
            node: u64,
            /// The new URL of the coordinator.
            url: String,
        } => move_node,
        /// Records which events were already sent to the tracing backend.
        Traced {
            /// The index of the first event log record that was not sent yet. If a higher index is
            /// already recorded, the command has no effect.
            next: u64,
        } => record_traced,
        /// Records which log lines were already sent to the OpenTelemetry backend.
        Logged {
            /// The index of the first event log record that was not sent yet. If a higher index is
            /// already recorded, the command has no effect.
            next: u64,
        } => record_logged,
        /// Measures how long the cluster takes to commit data. The command does not change the
        /// state.
        Probe {
            /// Filler data whose size determines how much data the probe commits.
            #[serde(skip)]
            payload: Vec<u8>,
        } => probe,
    }
}

/// Returns the default reason for `Defer` commands written by older releases, which did not store
/// one.
fn default_defer_reason() -> String {
    tenon_engine::codes::INFRA_NO_AGENT.to_owned()
}

impl Command {
    /// Returns true if the command is refused while the cluster has little disk space, because it
    /// adds new work or data.
    pub fn needs_disk_space(&self) -> bool {
        match self {
            Command::Submit(_)
            | Command::SubmitNumbered(_)
            | Command::Resolve(_)
            | Command::Release(_) => true,
            Command::ChangeObject(ChangeObject { expected, change, content, .. }) => {
                let is_put = matches!(change, ObjectChange::Put { .. });
                is_put && (*expected == 0 || content.len() > MAX_SMALL_CHANGE_BYTES)
            }
            Command::Probe { payload, .. } => payload.len() > MAX_SMALL_CHANGE_BYTES,
            _ => false,
        }
    }

    /// Returns true if [`Command::check`] must be called before the command is proposed.
    pub fn is_checked(&self) -> bool {
        match self {
            Command::ChangeAgent(it) => it.change == AgentChange::Remove,
            Command::ChangeClaim(_) => true,
            _ => false,
        }
    }

    /// Validates the command against the current state, and returns an error if it must not be
    /// proposed. The coordinator must have applied all committed commands before this call.
    pub fn check(&mut self, coordinator: &Coordinator) -> Result<()> {
        match self {
            Command::ChangeAgent(it) => it.check(coordinator),
            Command::ChangeClaim(it) => it.check(coordinator),
            _ => Ok(()),
        }
    }

    /// Returns the binary data of the command, such as step output. A log entry stores it after the
    /// JSON text of the command.
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Command::Submit(Submit { sealed, .. })
            | Command::SubmitNumbered(SubmitNumbered { submit: Submit { sealed, .. }, .. })
            | Command::Resolve(Resolve { sealed, .. }) => sealed,
            Command::ChangeObject(ChangeObject { content, .. }) => content,
            Command::Report { report: Report::Output { chunk, .. }, .. } => chunk,
            Command::Probe { payload, .. } => payload,
            Command::Custom { news: CustomTaskUpdate::Answer(answer), .. } => {
                answer.output.as_ref().map_or(&[], |output| &output.chunk)
            }
            _ => &[],
        }
    }

    pub(crate) fn set_bytes(&mut self, bytes: Vec<u8>) {
        match self {
            Command::Submit(Submit { sealed, .. })
            | Command::SubmitNumbered(SubmitNumbered { submit: Submit { sealed, .. }, .. })
            | Command::Resolve(Resolve { sealed, .. }) => {
                *sealed = bytes;
            }
            Command::ChangeObject(ChangeObject { content, .. }) => *content = bytes,
            Command::Report { report: Report::Output { chunk, .. }, .. } => *chunk = bytes,
            Command::Probe { payload, .. } => *payload = bytes,
            Command::Custom { news: CustomTaskUpdate::Answer(answer), .. } => {
                if let Some(output) = &mut answer.output {
                    output.chunk = bytes;
                }
            }
            _ => {}
        }
    }
}
