//! The events of runs, as described in docs/reference/events.md.
//!
//! The JSON form of an event is exactly its line in the event stream. Stored events can therefore
//! be printed without conversion. The only exception is step output: one event contains many lines
//! as a compressed chunk, and uses one `seq` and one `runSeq` for each line. The reporter splits
//! the chunk into lines.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tenon_tekton::names::without_random_suffix;
use tenon_tekton::v1::ParamValue;

use crate::cancellation::Cancellation;
use crate::directory_cache::DirectoryCacheUse;
pub use crate::event_context::{ArtifactUpload, EventOrigin};
use crate::event_schema::ParamValues;
use crate::preparation::Preparation;
use crate::report::WorkspaceUse;
use crate::run_warnings::RunWarning;
use crate::task_cache::CacheUse;
use crate::test_summary::TestSummary;
use crate::usage::ResourceUsage;
use crate::{RunId, Time};

/// The type of an event, such as `task-start`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The run starts.
    RunStart,
    /// The run has ended.
    RunEnd,
    /// An attempt starts. If it ends before reaching an agent, the event has no `agent`.
    TaskStart,
    /// The attempt with the number `attempt` has failed, and another follows.
    TaskRetry,
    /// A task has ended. Each TaskRun has exactly one such event.
    TaskEnd,
    /// A task does not run. `status` is `skipped`, or `not-run` if the run ended first.
    TaskSkip,
    /// An attempt moves to another agent because its agent was lost. No second `task-start`
    /// follows.
    TaskLost,
    /// The executor of a custom task reports a `message`, and optionally a `reason`. With the reason
    /// `agent/warning`, `claim/missing` or `service-account/missing`, the message is a warning about
    /// any task.
    TaskMessage,
    /// A step starts.
    StepStart,
    /// A step prints a line.
    StepLog,
    /// A step has ended. A step that never started has only this event.
    StepEnd,
    /// A sidecar starts.
    SidecarStart,
    /// A sidecar prints a line.
    SidecarLog,
    /// A sidecar has ended.
    SidecarEnd,
    /// Tenon began to fetch a remote Task or Pipeline. The event follows `run-start`, but has an
    /// earlier time.
    ResolverStart,
    /// Tenon has fetched a remote Task or Pipeline, or has failed to do so.
    ResolverEnd,
    /// An error occurred outside of a task.
    Error,
    /// Information for Tenon's developers.
    Debug,
    /// The run waits. `reason` is `PipelineRunPending`, `TaskRunPending`, `ConcurrencyLimit`,
    /// `CoordinatorMemoryLimit`, or begins with `Resolving`. Each new reason causes another event.
    RunQueued,
    /// A task waits. `reason` says for what.
    TaskQueued,
    /// An agent has connected.
    AgentUp,
    /// An agent has disconnected. `reason` is `infra/agent-stopped`, `infra/agent-lost` or
    /// `infra/agent-restarted`.
    AgentDown,
    /// An agent accepts tasks again.
    AgentReady,
    /// An agent has stopped accepting tasks.
    AgentNotReady,
    /// Another coordinator has become the leader.
    LeaderChange,
}

/// The outcome of a run, task or step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// It has succeeded.
    Succeeded,
    /// It has failed.
    Failed,
    /// A problem with a machine or the network has ended it.
    #[serde(rename = "infrafailed")]
    InfraFailed,
    /// It was skipped.
    Skipped,
    /// It never started, because the run or task ended first.
    NotRun,
    /// Its timeout has expired.
    Timeout,
    /// It was cancelled.
    Cancelled,
}

/// The combination of matrix params that a TaskRun executes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MatrixCell {
    /// The name of the PipelineTask that has the matrix.
    pub parent: String,
    /// The index of this combination in the matrix, starting at 0.
    pub index: u32,
    /// The total number of combinations in the matrix.
    pub of: u32,
    /// The names and values of the params in this combination.
    #[schemars(with = "ParamValues")]
    pub params: BTreeMap<String, ParamValue>,
}

/// An event in the event stream of Tenon. Empty values are omitted from the JSON. The comments
/// of the fields are published in the schema (see [`crate::event_schema`]).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// The kind of the event.
    pub kind: Kind,
    /// The time of the event, by the clock of the machine on which it happened.
    pub time: Time,
    /// A number that increases across all runs of a cluster or state directory.
    pub seq: u64,
    /// The number of the event in its run, from 1 and without gaps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_seq: Option<u64>,
    /// The ID of the run. Events of agents and leaders belong to no run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_id: Option<RunId>,
    /// The namespace of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name of the Pipeline. For an inline Pipeline, it is `pipelineName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    /// The name of the PipelineRun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline_run: Option<String>,
    /// The name of the task. In a child Pipeline, it has the form `outer/inner`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*", "task-*", "step-*", "sidecar-*"]))]
    pub task: Option<String>,
    /// The name of the TaskRun or CustomRun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*", "task-*", "step-*", "sidecar-*"]))]
    pub task_run: Option<String>,
    /// Starts at 1, and increases with each retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-*", "step-*", "sidecar-*"]))]
    pub attempt: Option<u32>,
    /// Starts at 1, and increases when the attempt moves to another agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-*", "step-*", "sidecar-*"]))]
    pub placement: Option<u32>,
    /// The combination of matrix params that the TaskRun executes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-*"]))]
    pub matrix: Option<MatrixCell>,
    /// The name of the step or sidecar, without the prefix `step-` or `sidecar-`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["step-*", "sidecar-*"]))]
    pub step: Option<String>,
    /// The outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["*-end", "task-retry", "task-skip"]))]
    pub status: Option<Status>,
    /// Tekton's reason, or a code such as `infra/agent-lost`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// A text for people. Its wording can change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Who or what has cancelled the run. A cancelled run in which a task has failed has the status
    /// `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-end"]))]
    pub cancellation: Option<Box<Cancellation>>,
    /// The exit code. Absent for custom tasks, and for a step that never ran, was cancelled, timed
    /// out or was lost with its agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["step-end", "sidecar-end"]))]
    pub exit_code: Option<i32>,
    /// The duration. For a task, it covers only this attempt. Absent for a step that never ran. On a
    /// lost agent, it ends when the cluster notices the loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["*-end", "task-retry", "task-lost"]))]
    pub duration_ms: Option<i64>,
    /// The resources that a step or sidecar has used. For a task, it covers only the steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["step-end", "sidecar-end", "task-retry", "task-end"]))]
    pub usage: Option<ResourceUsage>,
    /// The image in which the step or sidecar ran, as `NAME@sha256:DIGEST`, or as the ID of an image
    /// that has no registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["step-end", "sidecar-end"]))]
    pub image_id: Option<String>,
    /// The preparation before the first step, if it pulled images or took at least a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-retry", "task-end"]))]
    pub prepared: Option<Box<Preparation>>,
    /// A summary of the task's test reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-retry", "task-end"]))]
    pub tests: Option<Box<TestSummary>>,
    /// The duration of the task, including retries and the time that it waited for agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-end"]))]
    pub task_duration_ms: Option<i64>,
    /// The snapshots that were saved and restored for the PersistentVolumeClaims of the task. For a
    /// run with separate workspaces, the merged files of all tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kinds" = ["run-end", "task-retry", "task-end", "task-lost"]))]
    pub workspaces: Vec<WorkspaceUse>,
    /// The results by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ParamValues>")]
    #[schemars(extend("x-kinds" = ["task-end", "run-end"]))]
    pub results: Option<BTreeMap<String, ParamValue>>,
    /// Whether the task's result came from the cache, or was added to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-start", "task-end"]))]
    pub cache: Option<CacheUse>,
    /// The directories of `tenon.dev/cache-paths`, and the caches from which they started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kinds" = ["task-retry", "task-end", "task-lost"]))]
    pub directory_caches: Vec<DirectoryCacheUse>,
    /// An estimate of the time that the cached directories have saved, in milliseconds: their
    /// `coldTaskMs` minus the duration of this attempt without image pulls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-end"]))]
    pub directory_caches_saved_ms: Option<i64>,
    /// The `displayName` from the Pipeline or Task.
    #[serde(rename = "display_name", default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*", "task-*", "step-*"]))]
    pub display_name: Option<String>,
    /// The `description` from the Pipeline or Task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-start", "task-start"]))]
    pub description: Option<String>,
    /// The name of the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-*", "step-*", "sidecar-*", "agent-*"]))]
    pub agent: Option<String>,
    /// The name of the coordinator that has become the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["leader-change"]))]
    pub node: Option<String>,
    /// The Raft term in which the new leader was elected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["leader-change"]))]
    pub term: Option<u64>,
    /// The ID of the run's OpenTelemetry trace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The ID of the span that the event belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span_id: Option<String>,
    /// The span of the client or task that started the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub parent_span_id: Option<String>,
    /// `00` if the run's trace is not sampled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_flags: Option<String>,
    /// The name that all runs of this pipeline share, as in the history. Absent while a remote
    /// Pipeline is being fetched.
    #[serde(rename = "pipelineName", default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub history_name: Option<String>,
    /// The number of the run among the runs of its pipeline. Local runs have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub run_number: Option<u64>,
    /// The run's web page, if the cluster has a `--public-url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub url: Option<String>,
    /// Who or what started the run, and for which commit. Labels and annotations cannot change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub origin: Option<Box<EventOrigin>>,
    /// The labels that the run was submitted with, and those of its Pipeline or Task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub labels: Option<BTreeMap<String, String>>,
    /// The params of the run, including default values. Secrets become `***`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ParamValues>")]
    #[schemars(extend("x-kinds" = ["run-*"]))]
    pub params: Option<BTreeMap<String, ParamValue>>,
    /// The warnings that were reported when the run was submitted, for example about ignored fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kinds" = ["run-start"]))]
    pub warnings: Vec<RunWarning>,
    /// For a run, the time from its submission to its start. For an attempt, the time that it
    /// waited for its latest agent, for an executor, or for an identical cached task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["run-start", "run-end", "task-start", "task-lost", "task-retry", "task-end"]))]
    pub queued_ms: Option<i64>,
    /// How long tasks of the run have waited for the agent of a shared workspace, although other
    /// agents had room. Each period appears in only one event, so the values of a run can be added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-start"]))]
    pub claim_wait_ms: Option<i64>,
    /// The tasks that this task waits for, because of `runAfter` or their results.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kinds" = ["task-start", "task-skip", "task-end"]))]
    pub after: Vec<String>,
    /// `true` for a `finally` task, which waits for all other tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("x-kinds" = ["task-start", "task-skip", "task-end"]))]
    pub finally: bool,
    /// The `nodeSelector` of the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-queued", "task-start", "task-lost", "task-retry", "task-end"]))]
    pub requested_labels: Option<BTreeMap<String, String>>,
    /// The labels that the agent had when it received the attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-start", "task-lost", "task-retry", "task-end"]))]
    pub agent_labels: Option<BTreeMap<String, String>>,
    /// The kind of a custom task, such as `Approval`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-*"]))]
    pub custom_kind: Option<String>,
    /// The sum of the resources that the attempt's sidecars have used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-retry", "task-end"]))]
    pub sidecar_usage: Option<Box<ResourceUsage>>,
    /// The upload of the attempt's artifacts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-retry", "task-end"]))]
    pub artifact_upload: Option<Box<ArtifactUpload>>,
    /// The hosts that the attempt has tried to reach, if it has a list of hosts or records them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kinds" = ["task-retry", "task-lost", "task-end"]))]
    pub hosts: Option<Box<crate::host_use::HostUse>>,
    /// `true` if labels or params are missing from this event because of their size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("x-kinds" = ["run-*", "task-*"]))]
    pub truncated: bool,
    /// The W3C `tracestate` of the run. Log lines omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_state: Option<String>,
    /// The output lines. Set for `step-log` and `sidecar-log`. The event's `time`, `seq` and
    /// `runSeq` are those of the first line.
    #[serde(skip)]
    pub output: Option<Output>,
}

impl Event {
    /// Creates an event with this kind and time. All other fields are empty.
    pub fn new(kind: Kind, time: Time) -> Event {
        Event {
            kind,
            time,
            seq: 0,
            run_seq: None,
            run_id: None,
            namespace: None,
            pipeline: None,
            pipeline_run: None,
            task: None,
            task_run: None,
            attempt: None,
            placement: None,
            matrix: None,
            step: None,
            status: None,
            reason: None,
            message: None,
            cancellation: None,
            exit_code: None,
            duration_ms: None,
            usage: None,
            image_id: None,
            prepared: None,
            tests: None,
            task_duration_ms: None,
            workspaces: Vec::new(),
            results: None,
            cache: None,
            directory_caches: Vec::new(),
            directory_caches_saved_ms: None,
            display_name: None,
            description: None,
            agent: None,
            node: None,
            term: None,
            trace_id: None,
            span_id: None,
            parent_span_id: None,
            trace_flags: None,
            history_name: None,
            run_number: None,
            url: None,
            origin: None,
            labels: None,
            params: None,
            warnings: Vec::new(),
            queued_ms: None,
            claim_wait_ms: None,
            after: Vec::new(),
            finally: false,
            requested_labels: None,
            agent_labels: None,
            custom_kind: None,
            sidecar_usage: None,
            artifact_upload: None,
            hosts: None,
            truncated: false,
            trace_state: None,
            output: None,
        }
    }

    /// Returns the name of the pipeline that the event belongs to (see [`pipeline_name`]). `None`
    /// if the event does not belong to a run.
    pub fn pipeline_name(&self) -> Option<&str> {
        let (own, run) = match &self.pipeline_run {
            Some(run) => (&self.pipeline, run),
            None => (&self.task, self.task_run.as_ref().or(self.task.as_ref())?),
        };
        Some(pipeline_name(own.as_deref(), run))
    }
}

/// Returns the name used to group runs of the same pipeline. This is normally `own`, the name of
/// the Pipeline or Task. For an inline definition, it is the run's name without the `generateName`
/// suffix.
pub fn pipeline_name<'n>(own: Option<&'n str>, run: &'n str) -> &'n str {
    // For an inline definition, `own` is empty or the name of the run.
    let own = own.filter(|own| !own.is_empty() && *own != run);
    own.unwrap_or_else(|| without_random_suffix(run))
}

/// Output lines of one step or sidecar, encoded by `tenon_journal::output`.
#[derive(Clone, Debug, PartialEq)]
pub struct Output {
    /// The number of lines in `chunk`. Each line has its own `seq` and `runSeq` in the event
    /// stream.
    pub lines: u32,
    pub chunk: Vec<u8>,
}
