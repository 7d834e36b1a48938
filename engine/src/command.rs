//! The commands that change the state of the engine.
//!
//! The engine must compute the same state on each server. The sender of a command therefore makes
//! all choices that do not follow from the engine's state, such as times, IDs, the agent for an
//! attempt, and the objects that remote references resolve to.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::hosts::HostLimits;
use tenon_tekton::k8s::{ObjectMeta, ServiceAccount};
use tenon_tekton::names::claim_name;
use tenon_tekton::snapshots::initial_snapshots;
use tenon_tekton::v1::{Param, Pipeline, PipelineRun, StepAction, Task, TaskRun, WorkspaceBinding};

use crate::cancellation::Canceller;
use crate::claims::{MergeId, MergeOutcome, claim_key, private_claim_names};
use crate::custom::{CustomTaskUpdate, Decision};
use crate::rerun::Rerun;
use crate::resolved::ResolvedReference;
use crate::{AttemptId, Report, RunId, Time};

/// A command that changes the engine's state. Commands are stored in the Raft log as JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Starts a new run.
    Submit {
        /// The time at which the coordinator accepted the run.
        time: Time,
        /// The run to create, with all objects that it refers to, such as Tasks and Pipelines.
        submission: Box<Submission>,
    },
    /// Assigns a waiting attempt of a TaskRun to an agent.
    Place {
        /// The time at which the attempt was assigned to the agent.
        time: Time,
        /// The attempt to assign, with the ID from [`Work::Place`](crate::Work::Place). The engine
        /// ignores the command if the attempt no longer waits under this ID.
        attempt: AttemptId,
        /// The name of the agent that will run the attempt.
        agent: String,
        /// The labels of the agent, which the events of the attempt show.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        labels: BTreeMap<String, String>,
        /// See [`crate::Event::claim_wait_ms`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claim_wait_ms: Option<i64>,
    },
    /// Applies an agent's report about an attempt. The report is ignored if the attempt has since
    /// been reassigned.
    Report {
        /// The time at which the coordinator received the report, by the coordinator's clock. The
        /// report itself contains the time by the agent's clock.
        time: Time,
        /// The attempt that the report is about.
        attempt: AttemptId,
        /// The progress or outcome that the agent reports.
        report: Report,
    },
    /// Updates the current attempt of a custom task. The engine ignores updates for earlier
    /// attempts.
    Custom {
        /// The time at which the coordinator received the update.
        time: Time,
        /// The attempt to update, with the ID from [`Work::Custom`](crate::Work::Custom).
        attempt: AttemptId,
        /// What has changed, such as a response from the executor of the custom task.
        news: CustomTaskUpdate,
    },
    /// Records a user's approval or rejection of a custom task. The engine ignores the decision if
    /// the task does not accept one now (see [`crate::Engine::decision_status`]).
    Decide {
        /// The time at which the user decided.
        time: Time,
        /// The run that contains the custom task.
        run: RunId,
        /// The name of the custom task in its Pipeline, or of one of its CustomRuns.
        task: String,
        /// The user's approval or rejection.
        decision: Decision,
    },
    /// Cancels a run.
    Cancel {
        /// The time at which the run was cancelled.
        time: Time,
        /// The run to cancel.
        run: RunId,
        /// Whether running tasks may finish, and whether `finally` tasks still run.
        mode: CancelMode,
        /// Who or what cancels the run.
        #[serde(default, skip_serializing_if = "Canceller::is_default")]
        canceller: Canceller,
        /// The reason for the cancellation, which is shown to users.
        message: String,
    },
    /// Cancels one TaskRun of a PipelineRun. As in Tekton, no further tasks start, and `finally`
    /// tasks still run. The command has no effect on a TaskRun that has ended.
    CancelTask {
        /// The time at which the TaskRun was cancelled.
        time: Time,
        /// The run that contains the TaskRun.
        run: RunId,
        /// The name of the TaskRun.
        task_run: String,
        /// The name of the user who cancels the TaskRun. Empty if it is unknown.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        by: String,
        /// The reason for the cancellation, which is shown to users.
        message: String,
    },
    /// Starts a run that was created as pending. The command has no effect on other runs.
    Release {
        /// The time at which a user started the run.
        time: Time,
        /// The pending run to start.
        run: RunId,
    },
    /// Supplies the remote Tasks and Pipelines that were fetched for a run. The run then starts or
    /// queues in its concurrency group. Ignored if the run is not waiting for remote objects.
    Resolve {
        /// The time at which the last object was fetched.
        time: Time,
        /// The submission with the fetched objects. It replaces the run's original submission.
        submission: Box<Submission>,
    },
    /// Records a failure to fetch a run's remote Tasks or Pipelines. The run keeps waiting while
    /// the leader retries. The message is shown in a `run-queued` event.
    Unresolved {
        /// The time at which fetching the remote objects failed.
        time: Time,
        /// The run that waits for the remote objects.
        run: RunId,
        /// The error message from fetching the remote objects, which is shown to users.
        message: String,
    },
    /// Records why no agent can currently run an attempt. When the reason changes, a `task-queued`
    /// event is emitted.
    Defer {
        /// The time at which the scheduler found no suitable agent.
        time: Time,
        /// The waiting attempt, with the ID from [`Work::Place`](crate::Work::Place). The engine
        /// ignores the command if the attempt no longer waits under this ID.
        attempt: AttemptId,
        /// A stable code for why the attempt waits, such as `agent/full`.
        reason: String,
        /// An explanation for users of why the attempt waits.
        message: String,
    },
    /// Records that a leaving agent has saved a PersistentVolumeClaim of which it had the only copy.
    SaveClaim {
        /// The time at which the snapshot was reported.
        time: Time,
        /// The name of the agent.
        agent: String,
        /// The directory that the agent has saved.
        directory: crate::shared::ClaimDirectory,
        /// The ID of the snapshot.
        snapshot: String,
    },
    /// Completes a merge from [`crate::Engine::pending_merges`].
    Merge {
        /// The time at which the merge ended.
        time: Time,
        /// The merge that has ended.
        id: MergeId,
        /// The merged files, or the reason why there are none.
        outcome: MergeOutcome,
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
    /// Applies all timeouts that have expired by the given time.
    Tick {
        /// The current time, by which timeouts are checked.
        time: Time,
    },
    /// Ends a run that cannot continue because its coordinator has crashed. All unfinished tasks
    /// end as infrastructure failures.
    Abandon {
        /// The time at which the crash was detected.
        time: Time,
        /// The run to end.
        run: RunId,
        /// The reason why the run ends, which is shown to users.
        message: String,
    },
}

impl Command {
    /// Returns the time of the command, which the engine uses as the current time while it applies
    /// the command.
    pub fn time(&self) -> Time {
        match self {
            Command::Submit { time, .. }
            | Command::Place { time, .. }
            | Command::Report { time, .. }
            | Command::Custom { time, .. }
            | Command::Decide { time, .. }
            | Command::Cancel { time, .. }
            | Command::CancelTask { time, .. }
            | Command::Release { time, .. }
            | Command::Resolve { time, .. }
            | Command::Unresolved { time, .. }
            | Command::Defer { time, .. }
            | Command::SaveClaim { time, .. }
            | Command::Merge { time, .. }
            | Command::Reject { time, .. }
            | Command::Tick { time }
            | Command::Abandon { time, .. } => *time,
        }
    }
}

/// The ways to cancel a run. They correspond to Tekton's values for `spec.status` of a PipelineRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelMode {
    /// Stops all running tasks immediately and does not run `finally` tasks. For a TaskRun, this
    /// mode means `TaskRunCancelled`.
    Cancelled,
    /// Stops all running tasks immediately, and then runs the `finally` tasks.
    CancelledRunFinally,
    /// Lets running tasks finish, and then runs the `finally` tasks.
    StoppedRunFinally,
}

/// A run, with copies of all objects that it refers to. Later changes to the originals do not
/// affect the run.
///
/// A submission contains no values of Secrets. Agents receive these values separately.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Submission {
    pub run_id: RunId,
    /// The PipelineRun or TaskRun to execute. Its name, namespace and UID must be set.
    pub run: RunObject,
    /// The Tasks that the run can refer to. The key is the name of the Task, or
    /// [`Reference::key`](crate::resolved::Reference::key) if it comes from a remote source.
    pub tasks: BTreeMap<String, Task>,
    /// The Pipelines that the run can refer to. The key is the name of the Pipeline, or
    /// [`Reference::key`](crate::resolved::Reference::key) if it comes from a remote source.
    pub pipelines: BTreeMap<String, Pipeline>,
    /// The StepActions that the run can refer to. The key is the name of the StepAction, or
    /// [`Reference::key`](crate::resolved::Reference::key) if it comes from a remote source.
    pub step_actions: BTreeMap<String, StepAction>,
    /// The ServiceAccounts that the run can use, by name.
    pub service_accounts: BTreeMap<String, ServiceAccount>,
    /// Tekton's feature flags and default values that apply to this run.
    pub flags: FeatureFlags,
    /// The maximum number of TaskRun attempts of this run that can be active at the same time.
    /// `None` means no limit.
    pub parallel: Option<u32>,
    /// For a rerun, the earlier run and the results that are taken from it. `None` for other runs.
    #[serde(default)]
    pub rerun: Option<Rerun>,
    /// Whether a user can start this run later if it is created as pending. If not, a pending run
    /// is rejected, because it would wait forever.
    #[serde(default)]
    pub can_be_released: bool,
    /// The outcome of resolving each remote Task, Pipeline or StepAction: its origin, or an error.
    /// Keyed by [`Reference::key`](crate::resolved::Reference::key).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resolved: BTreeMap<String, ResolvedReference>,
    /// Whether the run must wait until the leader has fetched the remote Tasks and Pipelines that
    /// it refers to. The leader then sends [`Command::Resolve`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub to_resolve: bool,
    /// Whether the whole run is executed by Tekton on a Kubernetes cluster instead of Tenon's
    /// agents (see [`crate::cluster_run`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delegated: bool,
    /// Who or what started the run. `None` until a coordinator accepts the run, and for runs that a
    /// cluster with older coordinators has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<crate::VerifiedOrigin>>,
    /// The memory in bytes that the leader needs for the Secrets and ConfigMaps of the run. It counts
    /// towards the limit that nested runs and the runs of repositories share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub materials_size: Option<usize>,
    /// The context that the events of the run show. `None` for runs that a cluster with older
    /// coordinators has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Box<crate::run_context::RunContext>>,
    /// The operators' lists of hosts, the run's forge, and whether the run records its hosts.
    #[serde(default, skip_serializing_if = "HostLimits::is_default")]
    pub host_limits: HostLimits,
}

/// The PipelineRun or TaskRun that a user has submitted. The stored JSON names the kind, because
/// the content alone can be ambiguous.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RunObject {
    PipelineRun(Box<PipelineRun>),
    /// A single TaskRun that does not belong to a PipelineRun.
    TaskRun(Box<TaskRun>),
}

impl Submission {
    /// Returns the IDs of the snapshots that provide the initial content of the run's workspaces,
    /// such as a directory uploaded by the user.
    pub fn snapshots(&self) -> impl Iterator<Item = &str> {
        initial_snapshots(self.run.workspaces()).map(|(_, snapshot)| snapshot)
    }

    /// Returns the run's workspaces that use a PersistentVolumeClaim. Each item is the name of the
    /// workspace and the key of the claim (`namespace/name`).
    pub fn claims(&self) -> impl Iterator<Item = (&str, String)> {
        let (metadata, uid) = (self.run.metadata(), self.claims_uid());
        self.run.workspaces().iter().filter_map(move |binding| {
            let name = match (&binding.volume_claim_template, &binding.persistent_volume_claim) {
                (Some(template), _) => claim_name(template, &binding.name, &uid),
                (None, Some(claim)) => claim.claim_name.clone(),
                (None, None) => return None,
            };
            Some((binding.name.as_str(), claim_key(&metadata.namespace, &name)))
        })
    }

    /// Returns the names of the claims that come from a `volumeClaimTemplate` of this run or of a
    /// parent run. Shared claims with the same names are ignored.
    pub fn private_claims(&self) -> BTreeSet<String> {
        private_claim_names(self.run.metadata(), &self.claims_uid(), self.run.workspaces())
    }

    /// Returns the UID from which claim names are derived. A rerun can reuse the earlier run's.
    fn claims_uid(&self) -> String {
        let earlier = self.rerun.as_ref().and_then(|rerun| rerun.claims.as_ref());
        let uid = earlier.map_or(&self.run.metadata().uid, |claims| &claims.uid);
        if !uid.is_empty() {
            return uid.clone();
        }
        // The submission of a rerun has no UID, so derive it as `add_server_metadata` does.
        let kind = match self.run {
            RunObject::PipelineRun(_) => "PipelineRun",
            RunObject::TaskRun(_) => "TaskRun",
        };
        self.run_id.object_uid(kind, self.run.name())
    }
}

impl RunObject {
    /// Returns the metadata of the PipelineRun or TaskRun.
    pub fn metadata(&self) -> &ObjectMeta {
        match self {
            RunObject::PipelineRun(run) => &run.metadata,
            RunObject::TaskRun(run) => &run.metadata,
        }
    }

    /// Returns the metadata of the PipelineRun or TaskRun, so that the caller can change it.
    pub fn metadata_mut(&mut self) -> &mut ObjectMeta {
        match self {
            RunObject::PipelineRun(run) => &mut run.metadata,
            RunObject::TaskRun(run) => &mut run.metadata,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.metadata().name
    }

    /// Returns `spec.status` of the submitted object. Users set it to cancel the run or to create
    /// it as pending.
    pub(crate) fn requested_status(&self) -> &str {
        match self {
            RunObject::PipelineRun(run) => &run.spec.status,
            RunObject::TaskRun(run) => &run.spec.status,
        }
    }

    /// Returns the workspaces that the run binds.
    pub fn workspaces(&self) -> &[WorkspaceBinding] {
        match self {
            RunObject::PipelineRun(run) => &run.spec.workspaces,
            RunObject::TaskRun(run) => &run.spec.workspaces,
        }
    }

    pub(crate) fn params(&self) -> &[Param] {
        match self {
            RunObject::PipelineRun(run) => &run.spec.params,
            RunObject::TaskRun(run) => &run.spec.params,
        }
    }
}
