//! The events of runs, as described in docs/reference/events.md.
//!
//! The JSON form of an event is exactly its line in the event stream. Stored events can therefore
//! be printed without conversion. The only exception is step output: one event contains many lines
//! as a compressed chunk, and uses one `seq` and one `runSeq` for each line. The reporter splits
//! the chunk into lines.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::names::without_random_suffix;
use tenon_tekton::v1::ParamValue;

pub use crate::event_context::{ArtifactUpload, EventOrigin};
use crate::preparation::Preparation;
use crate::report::WorkspaceUse;
use crate::task_cache::CacheUse;
use crate::test_summary::TestSummary;
use crate::usage::ResourceUsage;
use crate::{RunId, Time};

/// The type of an event, such as `task-start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    RunStart,
    RunEnd,
    TaskStart,
    TaskRetry,
    TaskEnd,
    TaskSkip,
    TaskLost,
    TaskMessage,
    StepStart,
    StepLog,
    StepEnd,
    SidecarStart,
    SidecarLog,
    SidecarEnd,
    ResolverStart,
    ResolverEnd,
    Error,
    Debug,
    RunQueued,
    TaskQueued,
    AgentUp,
    AgentDown,
    AgentReady,
    AgentNotReady,
    LeaderChange,
}

/// The outcome of a run, task or step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    Succeeded,
    Failed,
    #[serde(rename = "infrafailed")]
    InfraFailed,
    Skipped,
    NotRun,
    Timeout,
    Cancelled,
}

/// The combination of matrix params that a TaskRun executes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatrixCell {
    /// The name of the PipelineTask that has the matrix.
    pub parent: String,
    /// The index of this combination in the matrix, starting at 0.
    pub index: u32,
    /// The total number of combinations in the matrix.
    pub of: u32,
    /// The names and values of the params in this combination.
    pub params: BTreeMap<String, ParamValue>,
}

/// An event in the event stream of Tenon. The keys are described in docs/reference/events.md. Empty values
/// are omitted from the JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    pub kind: Kind,
    pub time: Time,
    pub seq: u64,
    /// The number of the event within its run. `None` if the event does not belong to a run, such
    /// as `agent-up`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_seq: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_id: Option<RunId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline_run: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_run: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matrix: Option<MatrixCell>,
    /// The name of the step or sidecar that the event is about, without the prefix `step-` or
    /// `sidecar-`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<ResourceUsage>,
    /// How long the preparation before the first step took, such as pulling images. Set for
    /// `task-end` and `task-retry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepared: Option<Box<Preparation>>,
    /// The number of passed and failed test cases, and other data from the task's test reports. Set
    /// for `task-end` and `task-retry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tests: Option<Box<TestSummary>>,
    /// The total duration of the task in milliseconds, measured from when its first attempt started
    /// waiting for an agent. Set for `task-end`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_duration_ms: Option<i64>,
    /// The snapshots that were saved and restored for the PersistentVolumeClaims of the task. Set
    /// for `task-end`, `task-retry` and `task-lost`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workspaces: Vec<WorkspaceUse>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub results: Option<BTreeMap<String, ParamValue>>,
    /// Whether the task's result came from the cache, or was added to it. Set for `task-start` and
    /// `task-end` of cached tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheUse>,
    #[serde(rename = "display_name", default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The name of the coordinator that has become the leader. Set for `leader-change`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The Raft term in which the new leader was elected. Set for `leader-change`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span_id: Option<String>,
    /// The OpenTelemetry span of the client that submitted the run. Set for events about the run
    /// itself, such as `run-start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_span_id: Option<String>,
    /// The W3C trace flags of the run: `00` if the client that submitted the run does not record
    /// its trace. `None` in all other cases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_flags: Option<String>,
    /// The name that all runs of this pipeline share, as in the history. Set for `run-*` events.
    #[serde(rename = "pipelineName", default, skip_serializing_if = "Option::is_none")]
    pub history_name: Option<String>,
    /// The number of the run among the runs of its pipeline. Set for `run-*` events of a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_number: Option<u64>,
    /// The run's web page. Set for `run-*` events, if the cluster has a public URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Who or what started the run, and for which commit. Set for `run-*` events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<EventOrigin>>,
    /// The labels of the run. Set for `run-*` events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// The params of the run. Set for `run-*` events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub params: Option<BTreeMap<String, ParamValue>>,
    /// The time that the run or attempt waited before its start. Set for `run-start`, `run-end`,
    /// `task-start`, `task-retry`, `task-lost` and `task-end`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_ms: Option<i64>,
    /// The tasks that this task waits for. Set for `task-start`, `task-skip` and `task-end`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Whether this is a `finally` task. Set for `task-start`, `task-skip` and `task-end`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub finally: bool,
    /// The labels that the task requires of its agent. Set for `task-queued`, `task-start`,
    /// `task-retry`, `task-lost` and `task-end`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_labels: Option<BTreeMap<String, String>>,
    /// The labels that the agent had when it received the attempt. Set for `task-start`,
    /// `task-retry`, `task-lost` and `task-end`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_labels: Option<BTreeMap<String, String>>,
    /// The kind of a custom task, such as `Approval`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub custom_kind: Option<String>,
    /// The summed usage of the attempt's sidecars, which `usage` does not include. Set for
    /// `task-end` and `task-retry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_usage: Option<Box<ResourceUsage>>,
    /// The upload of the attempt's artifacts. Set for `task-end` and `task-retry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_upload: Option<Box<ArtifactUpload>>,
    /// Whether labels or params were omitted from this event because of their size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// The W3C `tracestate` of the run. Set for all events of the run except log lines.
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
            exit_code: None,
            duration_ms: None,
            usage: None,
            prepared: None,
            tests: None,
            task_duration_ms: None,
            workspaces: Vec::new(),
            results: None,
            cache: None,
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
            queued_ms: None,
            after: Vec::new(),
            finally: false,
            requested_labels: None,
            agent_labels: None,
            custom_kind: None,
            sidecar_usage: None,
            artifact_upload: None,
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
