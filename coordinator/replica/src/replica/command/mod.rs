//! The commands of the replicated log.
//!
//! Each command that a client can request has its own file with its definition, the checks before
//! the proposal, and its effect. The same type is used from the API to the log. The commands of the
//! leader are defined here and applied in `apply.rs`.
//!
//! A command contains all values that do not follow from the state, such as times, IDs and
//! placements. Applying it therefore has the same result on all coordinators. A coordinator that
//! does not know a command stops, because its state would otherwise differ (see [`crate::entry`]).

mod cancel;
mod cancel_task;
mod change_agent;
mod change_artifacts;
mod change_claim;
mod change_metadata;
mod change_object;
mod clear_cache;
mod decide;
mod deliver;
mod forget;
mod generation;
mod release;
mod report_disk;
mod resolve;
mod retain;
mod save_claims;
mod submit;

use serde::{Deserialize, Serialize};
use tenon_engine::custom::CustomTaskUpdate;
use tenon_engine::{AttemptId, Report, RunId, Time};

pub use cancel::Cancel;
pub use cancel_task::CancelTask;
pub use change_agent::{AgentChange, ChangeAgent};
pub use change_artifacts::{ArtifactChange, ChangeArtifacts};
pub use change_claim::{ChangeClaim, ClaimChange};
pub use change_metadata::{ChangeMetadata, MetadataChange, MetadataChanges};
pub use change_object::{ChangeObject, LARGEST_OBJECT, ObjectChange};
pub use clear_cache::ClearCache;
pub use decide::Decide;
pub use deliver::{Deliver, SINK};
pub use forget::Forget;
pub use generation::*;
pub use release::Release;
pub use report_disk::ReportDisk;
pub use resolve::Resolve;
pub use retain::{Retain, RetentionChange};
pub use save_claims::SaveClaims;
pub use submit::{IdempotencyKey, Submit};

use crate::Coordinator;
use crate::replica::Offer;
use tenon_fault::Result;

/// The kind of the stored object that contains the settings and keys for ID tokens.
pub const ID_TOKEN_ISSUER: &str = "IdTokenIssuer";

/// Updates to existing objects up to this size in bytes are accepted even when disk space is low.
/// This lets schedules keep recording their progress, for example.
const MAX_SMALL_CHANGE_BYTES: usize = 16 << 10;

/// A command in the replicated log, which changes the state of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Submits a new run.
    Submit(Submit),
    /// Places an attempt of a task on an agent, which then executes it.
    Place {
        /// The time at which the command takes effect.
        time: Time,
        /// The attempt that is placed on the agent.
        attempt: AttemptId,
        /// The name of the agent.
        agent: String,
    },
    /// Records why no agent can currently execute an attempt.
    Defer {
        /// The time at which the command takes effect.
        time: Time,
        /// The attempt that waits for an agent.
        attempt: AttemptId,
        /// The reason as a stable code for programs, such as `infra/no-agent`.
        #[serde(default = "default_defer_reason")]
        reason: String,
        /// The reason as a text for users.
        message: String,
    },
    /// Fails a waiting attempt that needs more than the whole quota of its namespace.
    Reject {
        /// The time at which the command takes effect.
        time: Time,
        /// The attempt that fails.
        attempt: AttemptId,
        /// The error message for users.
        message: String,
    },
    /// Registers a newly connected agent, or updates its capacity or lease.
    ///
    /// If the agent has restarted, its previous attempts are marked as lost unless the new process
    /// has resumed them.
    Agent {
        /// The time at which the command takes effect.
        time: Time,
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
    },
    /// Cordons, drains or removes an agent.
    ChangeAgent(ChangeAgent),
    /// Removes artifacts or changes their limits.
    ChangeArtifacts(ChangeArtifacts),
    /// Creates or removes a storage claim that can be used by several runs.
    ChangeClaim(ChangeClaim),
    /// Records the snapshots that an agent has saved before it leaves the cluster.
    SaveClaims(SaveClaims),
    /// Stores or removes an object that runs can refer to by name, such as a Task or a Secret.
    ChangeObject(ChangeObject),
    /// Applies an agent's report about an attempt. A report that was already applied has no effect.
    Report {
        /// The time at which the leader received the report.
        time: Time,
        /// The name of the agent.
        agent: String,
        /// The ID of the agent's process that sent the report.
        incarnation: String,
        /// The number of the report. The reports of each process are numbered from 1.
        number: u64,
        /// The attempt that the report is about.
        attempt: AttemptId,
        /// The content of the report. Step output can be large, so a log entry stores it as binary
        /// data after the JSON text of the command.
        report: Report,
    },
    /// Skips a report that this release cannot decode, so that the next report can be applied.
    Skip {
        /// The time at which the leader received the report.
        time: Time,
        /// The name of the agent.
        agent: String,
        /// The ID of the agent's process that sent the report.
        incarnation: String,
        /// The number of the report. The reports of each process are numbered from 1.
        number: u64,
    },
    /// Updates the state of an attempt of a custom task.
    Custom {
        /// The time at which the leader learned of the update.
        time: Time,
        /// The attempt of the custom task.
        attempt: AttemptId,
        /// The update to the custom task. In a Raft log entry, any output lines are stored as raw
        /// bytes after the command's JSON.
        news: CustomTaskUpdate,
    },
    /// Records a user's decision about a custom task that waits for an approval.
    Decide(Decide),
    /// Declares an agent lost, because it was shut down or has been silent for longer than its
    /// lease. Its attempts can then be placed on other agents.
    Lost {
        /// The time at which the leader noticed the loss.
        time: Time,
        /// The name of the agent.
        agent: String,
        /// The ID of the agent process that was lost. The command is ignored if the agent has since
        /// restarted.
        incarnation: String,
        /// The time in milliseconds since the agent's last message.
        silent_ms: u64,
        /// True if the agent was shut down normally, and has reported that none of its steps are
        /// running.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        stopped: bool,
        /// The Raft term in which this command was proposed. The command is ignored in a later
        /// term, because the agent may have connected to the new leader.
        term: u64,
    },
    /// Cancels a run.
    Cancel(Cancel),
    /// Cancels a single TaskRun of a PipelineRun.
    CancelTask(CancelTask),
    /// Changes the metadata of a run or of an object that the run has created.
    ChangeMetadata(ChangeMetadata),
    /// Starts a run that was submitted as pending (Tekton's `PipelineRunPending`).
    Release(Release),
    /// Adds the fetched remote references to a run, so that the run can start.
    Resolve(Resolve),
    /// Records that the remote references of a run could not be fetched. The leader tries again
    /// later.
    Unresolved {
        /// The time at which the command takes effect.
        time: Time,
        /// The run that waits for its remote references.
        run: RunId,
        /// The reason as a text for users.
        message: String,
    },
    /// Processes all deadlines that have passed, such as timeouts.
    Tick {
        /// The current cluster time.
        time: Time,
    },
    /// Ends a run that cannot be continued.
    Abandon {
        /// The time at which the command takes effect.
        time: Time,
        /// The run that cannot be continued.
        run: RunId,
        /// The reason as a text for users.
        message: String,
    },
    /// Records the newly elected leader. That coordinator takes up its leader duties when it
    /// applies this command.
    Lead {
        /// The time at which the command takes effect.
        time: Time,
        /// The Raft ID of the leader.
        node: u64,
        /// The name of the leader.
        name: String,
        /// The Raft term of the leader.
        term: u64,
    },
    /// Reserves a Raft ID for a coordinator that is joining the cluster. Raft IDs are never reused.
    NewNode {
        /// The time at which the command takes effect.
        time: Time,
    },
    /// Changes the URL at which a coordinator can be reached.
    Move {
        /// The time at which the command takes effect.
        time: Time,
        /// The Raft ID of the coordinator.
        node: u64,
        /// The new URL of the coordinator.
        url: String,
    },
    /// Changes the certificate authority, the tokens or the agent certificates of the cluster.
    Trust {
        /// The time at which the command takes effect.
        time: Time,
        /// The change of the authority, a token or a certificate.
        change: tenon_trust::Change,
    },
    /// Records which events were already sent to the tracing backend.
    Traced {
        /// The time at which the command takes effect.
        time: Time,
        /// The index of the first event log record that was not sent yet. If a higher index is
        /// already recorded, the command has no effect.
        next: u64,
    },
    /// Records which log lines were already sent to the OpenTelemetry backend.
    Logged {
        /// The time at which the command takes effect.
        time: Time,
        /// The index of the first event log record that was not sent yet. If a higher index is
        /// already recorded, the command has no effect.
        next: u64,
    },
    /// Records which events were already delivered to a sink.
    Deliver(Deliver),
    /// Deletes cached results of tasks.
    ClearCache(ClearCache),
    /// Removes finished runs from the history.
    Forget(Forget),
    /// Changes the retention rules, the pinned runs or the archive of old runs.
    Retain(Retain),
    /// Reports that the disk of a coordinator is nearly full, or has free space again.
    ReportDisk(ReportDisk),
    /// Measures how long the cluster takes to commit data. The command does not change the state.
    Probe {
        /// The time at which the command takes effect.
        time: Time,
        /// Filler data whose size determines how much data the probe commits.
        #[serde(skip)]
        payload: Vec<u8>,
    },
}

/// Returns the default reason for `Defer` commands written by older releases, which did not store
/// one.
fn default_defer_reason() -> String {
    "infra/no-agent".to_owned()
}

impl Command {
    /// Returns the time at which the command takes effect.
    pub fn time(&self) -> Time {
        match self {
            Command::Submit(Submit { time, .. })
            | Command::Place { time, .. }
            | Command::Defer { time, .. }
            | Command::Reject { time, .. }
            | Command::Agent { time, .. }
            | Command::ChangeAgent(ChangeAgent { time, .. })
            | Command::ChangeArtifacts(ChangeArtifacts { time, .. })
            | Command::ChangeClaim(ChangeClaim { time, .. })
            | Command::SaveClaims(SaveClaims { time, .. })
            | Command::ChangeObject(ChangeObject { time, .. })
            | Command::Report { time, .. }
            | Command::Skip { time, .. }
            | Command::Custom { time, .. }
            | Command::Decide(Decide { time, .. })
            | Command::Lost { time, .. }
            | Command::Cancel(Cancel { time, .. })
            | Command::CancelTask(CancelTask { time, .. })
            | Command::ChangeMetadata(ChangeMetadata { time, .. })
            | Command::Release(Release { time, .. })
            | Command::Resolve(Resolve { time, .. })
            | Command::Unresolved { time, .. }
            | Command::Tick { time }
            | Command::Abandon { time, .. }
            | Command::Lead { time, .. }
            | Command::NewNode { time }
            | Command::Move { time, .. }
            | Command::Trust { time, .. }
            | Command::Traced { time, .. }
            | Command::Logged { time, .. }
            | Command::Deliver(Deliver { time, .. })
            | Command::ClearCache(ClearCache { time, .. })
            | Command::Forget(Forget { time, .. })
            | Command::Retain(Retain { time, .. })
            | Command::ReportDisk(ReportDisk { time, .. })
            | Command::Probe { time, .. } => *time,
        }
    }

    /// Returns true if the command is refused while the cluster has little disk space, because it
    /// adds new work or data.
    pub fn needs_disk_space(&self) -> bool {
        match self {
            Command::Submit(_) | Command::Resolve(_) | Command::Release(_) => true,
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
            Command::ChangeClaim(it) => matches!(it.change, ClaimChange::Remove { .. }),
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
            Command::Submit(Submit { sealed, .. }) | Command::Resolve(Resolve { sealed, .. }) => {
                sealed
            }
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
            Command::Submit(Submit { sealed, .. }) | Command::Resolve(Resolve { sealed, .. }) => {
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

/// Implements `From` for each given command type, so that it can be converted to [`Command`].
macro_rules! commands {
    ($($command:ident)*) => {
        $(impl From<$command> for Command {
            fn from(command: $command) -> Command {
                Command::$command(command)
            }
        })*
    };
}

commands! { Submit Cancel CancelTask ChangeMetadata Decide Release Resolve ChangeAgent ChangeArtifacts ChangeClaim ChangeObject Deliver ClearCache Forget Retain ReportDisk }
