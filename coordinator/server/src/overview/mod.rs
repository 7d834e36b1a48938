//! The data for the web page of a run: its tasks as a graph, with their current state. The page
//! then follows the events of the run to stay up to date.

mod cache_views;
mod task_states;

use std::collections::BTreeMap;

use cache_views::{CacheView, DirectoryCacheView};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use task_states::TaskStates;
use tenon_engine::RunId;
use tenon_fault::{Fault, Result};
use tenon_node::Handle;
use tenon_proto::control::v1::{ExplainRunRequest, Run, SubscribeRequest};
use tenon_reporter::critical_path::{CriticalPath, PathSegment};
use tenon_service::blocking;
use tenon_tekton::graph::dependencies;
use tenon_tekton::v1::{PipelineRun, PipelineTask};

use crate::api::{Api, RequestContext};
use crate::events::event_buffer::DecodedEvents;
use crate::events::subscription::StreamItem;

/// Maximum length, in bytes, of the annotations in the response. Longer ones are omitted, because
/// `kubectl apply` stores complete documents in an annotation.
const MAX_ANNOTATION_BYTES: usize = 1024;

/// A run with its tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RunTasks {
    /// The `seq` of the latest event that is included. Continue after it to follow the run.
    pub seq: u64,
    pub run: Run,
    /// An explanation of what the run is doing or waiting for.
    pub why: String,
    /// The reason why a queued run has not started, as in the event `run-queued`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub held: String,
    /// The annotations of the run object.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The parameters of the run object. Each value is a string, an array or an object.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, Value>,
    /// The results of the run, after it has ended.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub results: BTreeMap<String, Value>,
    /// The tasks in the order of the Pipeline. `finally` tasks are last.
    pub tasks: Vec<TaskView>,
    /// The activities that determined the duration of the run, after it has ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub critical_path: Vec<PathSegment>,
    /// Whether the caller can only read the run because its repository is public. Such a caller gets no
    /// events, and no details about the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_public: bool,
}

/// A task of a Pipeline. A TaskRun that was started directly has exactly one task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TaskView {
    pub name: String,
    /// The names of the tasks that must end before this task starts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Whether this is a `finally` task, which runs after all others, even if they fail.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub finally: bool,
    /// Whether the task has a matrix, and therefore can have several TaskRuns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub matrix: bool,
    /// Whether the task has `when` expressions, and therefore can be skipped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub when: bool,
    /// The kind of a custom task, such as `Approval`. Empty for other tasks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// `skipped` or `not-run` if the task does not run. Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// An explanation of why the task does not run, or has not started yet.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// The ID of the earlier run in which the task succeeded, if this run is a rerun that reuses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reused_from: Option<String>,
    /// The TaskRuns of the task: one for each combination of the matrix, or a single one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<TaskRunView>,
}

/// A TaskRun or CustomRun.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TaskRunView {
    pub name: String,
    /// The display name from the Pipeline.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    /// The parameters of this combination of the matrix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, Value>,
    /// `waiting`, `running` or the final status, as in the events.
    pub status: String,
    /// An explanation of what the TaskRun is doing or waiting for, or why it has ended.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// The warnings of the agents about all attempts, without duplicates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// All attempts. An attempt that was moved to another agent occurs several times.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<AttemptView>,
}

/// An attempt to execute a TaskRun on one agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AttemptView {
    /// The number of the attempt, beginning with 1.
    pub attempt: u32,
    /// The number of the placement, beginning with 1. It increases when the attempt is moved to
    /// another agent. 0 for a custom task.
    pub placement: u32,
    /// The name of the agent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// `running`, `lost` or the final status.
    pub status: String,
    /// The start time (RFC 3339).
    pub started_at: String,
    /// The end time (RFC 3339). Empty while the attempt is running.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ended_at: String,
    /// The reason for the final status.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The steps and sidecars that have started or ended, in chronological order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepView>,
    /// How the finished attempt has used the cache of task results.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheView>,
    /// The cached directories of the finished attempt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directory_caches: Vec<DirectoryCacheView>,
    /// How much faster the attempt was than the task's last one with empty directories, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory_caches_saved_ms: Option<i64>,
    /// The hosts that the finished attempt has tried to reach, if it has a list or records them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Box<tenon_engine::host_use::HostUse>>,
}

/// A step or sidecar.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StepView {
    pub name: String,
    /// Whether this is a sidecar.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sidecar: bool,
    /// `running` or the final status.
    pub status: String,
    /// The start time (RFC 3339). Empty if the step has never started.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub started_at: String,
    /// The end time (RFC 3339). Empty while the step is running.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ended_at: String,
    /// The exit code, after the step has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
}

impl Api {
    /// Returns a run with the current state of its tasks.
    pub async fn run_tasks(&self, id: String, context: RequestContext) -> Result<RunTasks> {
        let explain = ExplainRunRequest { id: id.clone() };
        let told = self.explain_run(explain, context.clone()).await?;
        let run = told.run.unwrap_or_default();
        let mut view = RunTasks { seq: run.last_seq, why: told.why, ..RunTasks::default() };
        let node = self.node.clone();
        let read = move || describe(&node, &run, &mut view).map(|()| (run, view));
        let (run, mut view) = blocking(read).await?;

        let request = SubscribeRequest {
            run: id,
            kinds: task_states::STATE_EVENT_KINDS.map(str::to_owned).to_vec(),
            ..SubscribeRequest::default()
        };
        let mut events = self.subscribe::<DecodedEvents>(request, &context).await?;
        let mut states = TaskStates::new(std::mem::take(&mut view.tasks));
        let mut critical_path = CriticalPath::default();
        let shows_path = run.ended_at.is_some() && context.caller.public_repository.is_none();
        loop {
            match self.before_deadline(&context, events.next()).await? {
                StreamItem::Batch(batch) => {
                    for decoded in batch.iter() {
                        states.apply(&decoded.event);
                        if shows_path {
                            critical_path.add_event(&decoded.event);
                        }
                    }
                    view.seq = view.seq.max(events.seq());
                }
                StreamItem::Idle(_) => {}
                StreamItem::End => break,
            }
        }
        view.critical_path = critical_path.segments();
        states.add_explanations(&told.tasks);
        // The events may be newer than the summary of the run, which was read before them.
        view.run = states.finish_run(run);
        (view.held, view.tasks) = (states.held, states.tasks);
        if context.caller.public_repository.is_some() {
            crate::runs::public::redact_tasks(&mut view);
        } else {
            self.mark_flaky_tests(&mut view.run, &context).await?;
        }
        Ok(view)
    }
}

/// Adds data from the PipelineRun or TaskRun to the view: annotations, parameters, results and
/// the graph of the tasks. Blocks the thread.
fn describe(node: &Handle, run: &Run, view: &mut RunTasks) -> Result<()> {
    let Ok(id) = run.id.parse::<RunId>() else { return Ok(()) };
    let found = node.run_objects_as_json(id, Some(&run.kind))?;
    let Some(object) = found.and_then(|found| found.objects.into_iter().next()) else {
        return Ok(());
    };
    let annotations = object["metadata"]["annotations"].as_object().into_iter().flatten();
    let texts = annotations.filter_map(|(key, value)| Some((key.clone(), value.as_str()?)));
    let short = texts.filter(|(_, text)| text.len() <= MAX_ANNOTATION_BYTES);
    view.annotations = short.map(|(key, text)| (key, text.to_owned())).collect();
    view.params = values_by_name(&object["spec"]["params"]);
    view.results = values_by_name(&object["status"]["results"]);
    if run.kind == "PipelineRun" {
        let pipeline_run = tenon_tekton::json::from_value::<PipelineRun>(&object);
        let pipeline_run = pipeline_run.map_err(Fault::internal)?;
        let status = pipeline_run.status.and_then(|status| status.pipeline_spec);
        if let Some(spec) = status.or(pipeline_run.spec.pipeline_spec) {
            view.tasks.extend(spec.tasks.iter().map(|task| task_view(task, false)));
            view.tasks.extend(spec.finally.iter().map(|task| task_view(task, true)));
        }
    }
    Ok(())
}

/// Converts a list of objects with `name` and `value`, such as params and results, to a map.
fn values_by_name(list: &Value) -> BTreeMap<String, Value> {
    let items = list.as_array().into_iter().flatten();
    let pair = |item: &Value| Some((item["name"].as_str()?.to_owned(), item["value"].clone()));
    items.filter_map(pair).collect()
}

fn task_view(task: &PipelineTask, finally: bool) -> TaskView {
    let reference = task.task_ref.as_ref().filter(|it| !it.api_version.is_empty());
    let embedded = task.task_spec.as_ref().filter(|it| !it.api_version.is_empty());
    let kind = reference.map(|it| &it.kind).or(embedded.map(|it| &it.kind));
    TaskView {
        name: task.name.clone(),
        after: if finally { Vec::new() } else { dependencies(task).into_iter().collect() },
        finally,
        matrix: task.matrix.is_some(),
        when: !task.when.is_empty(),
        kind: kind.filter(|kind| *kind != "Task").cloned().unwrap_or_default(),
        ..TaskView::default()
    }
}
