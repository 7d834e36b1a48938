//! The state of TaskRuns, with their attempts and placements.
//!
//! An attempt that is on an agent only ends when the agent reports [`crate::Report::Ended`]. Until then, a
//! request to stop it remains pending work. Reports about earlier placements are ignored. Tekton's
//! `status` is not stored, but computed when it is needed ([`status`]).

mod attempt;
mod blame;
mod cache;
mod claims;
mod comparison;
mod conclude;
mod delegated;
mod details;
mod plan;
mod report;
mod results;
mod status;
mod test_reports;
mod unsaved_files;
mod verdict;
pub(crate) mod warnings;

pub(crate) use test_reports::RequiredReports;

pub(crate) use attempt::{
    Attempt, AttemptPhase, SidecarEnd, SidecarProgress, StepProgress, WaitReason,
};
pub(crate) use plan::{find_step_actions, not_found, plan_of};
pub(crate) use status::condition;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::{Budget, LIMIT_EXCEEDED, Weight};
use tenon_tekton::names::without_random_suffix;
use tenon_tekton::pipelinerun::ResolvedTask;
use tenon_tekton::pod::Pod;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::results::Artifacts;
use tenon_tekton::v1::{TaskRun, TaskRunStatus};

use crate::declared_paths::PathLists;
use crate::event::{Event, Kind, MatrixCell, Status};
use crate::event_buffer::{EventBuffer, EventHeader};
use crate::pipeline::TaskPosition;
use crate::run::RunInputs;
use crate::task_cache::attempt_state::AttemptCacheState;
use crate::work::{Requirements, Usage};
use crate::{AttemptId, RunId, Time};

/// The maximum number of times an attempt is reassigned after infrastructure failures. After that,
/// the attempt ends as an infrastructure failure.
pub(crate) const MAX_REPLACEMENTS: u32 = 3;
/// The waiting times before an attempt is assigned to an agent again after an infrastructure
/// failure, in milliseconds.
pub(crate) const REPLACEMENT_BACKOFF_MS: [i64; MAX_REPLACEMENTS as usize] = [0, 1_000, 5_000];
/// The cap on the failed attempts listed in the status of a TaskRun that is rejected before it
/// starts. Tekton would retry such a TaskRun and reject it every time.
const MAX_REJECTED_RETRIES: usize = 100;

/// The data that a command needs to change a TaskRun, such as the time and the list of events.
pub(crate) struct Context<'a> {
    pub(crate) now: Time,
    pub(crate) header: &'a mut EventHeader,
    pub(crate) log: &'a mut EventBuffer,
    pub(crate) materials: &'a RunInputs,
}

/// The outcome of a TaskRun or attempt, with Tekton's reason and message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskRunOutcome {
    pub(crate) kind: TaskRunOutcomeKind,
    pub(crate) reason: String,
    pub(crate) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TaskRunOutcomeKind {
    Succeeded,
    Failed,
    TimedOut,
    Cancelled,
    /// The TaskRun was cancelled because a timeout of the PipelineRun expired.
    CancelledByTimeout,
    Infra,
}

impl TaskRunOutcomeKind {
    pub(crate) fn event_status(self) -> Status {
        match self {
            TaskRunOutcomeKind::Succeeded => Status::Succeeded,
            TaskRunOutcomeKind::Failed => Status::Failed,
            TaskRunOutcomeKind::TimedOut | TaskRunOutcomeKind::CancelledByTimeout => {
                Status::Timeout
            }
            TaskRunOutcomeKind::Cancelled => Status::Cancelled,
            TaskRunOutcomeKind::Infra => Status::InfraFailed,
        }
    }
}

/// How a command has changed an attempt of a TaskRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptChange {
    /// The attempt has not ended.
    None,
    /// The attempt has failed, and the next one is waiting in the queue.
    Retry,
    /// The TaskRun has ended.
    Ended,
}

/// The state of a TaskRun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskRunState {
    /// The metadata and specification of the TaskRun. Its status is computed when it is needed.
    pub(crate) object: TaskRun,
    /// The name of the task in events (key `task`).
    pub(crate) task: String,
    pub(crate) matrix: Option<MatrixCell>,
    pub(crate) display_name: Option<String>,
    pub(crate) description: Option<String>,
    /// The index of the PipelineTask that created this TaskRun. `None` if the TaskRun does not
    /// belong to a PipelineRun.
    pub(crate) pipeline_task: Option<usize>,
    /// The tasks that this task waits for, if the events of the run show them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) position: Option<TaskPosition>,
    /// Identifies the PipelineRun that contains the TaskRun: 0 is the top-level PipelineRun, and
    /// higher numbers are child PipelineRuns. See
    /// [`Run::with_selected`](crate::run::Run::with_selected).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) level: usize,
    /// The Task to run. It is serialized separately from the TaskRun, because many TaskRuns can
    /// share it.
    #[serde(skip)]
    pub(crate) resolved: Arc<ResolvedTask>,
    /// Whether the PipelineTask has `onError: continue`, so that a failure does not stop the
    /// Pipeline.
    pub(crate) failure_ignored: bool,
    /// The timeout of each attempt. `None` means no limit.
    pub(crate) timeout: Option<tenon_tekton::duration::GoDuration>,
    pub(crate) retries_status: Vec<TaskRunStatus>,
    /// The time at which the first attempt of the TaskRun left the queue.
    pub(crate) begun: Option<Time>,
    pub(crate) attempt: Attempt,
    /// The agent whose usage totals include the current attempt. `None` if the attempt is not on an
    /// agent.
    pub(crate) counted_on: Option<String>,
    /// The capacity that the current attempt uses on its agent.
    #[serde(default)]
    pub(crate) counted: Usage,
    /// How the current attempt uses the cache of task results. `None` if caching is disabled for
    /// the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) memo: Option<Box<AttemptCacheState>>,
    /// The cached directories and the declared inputs. `None` if the task lists neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) path_lists: Option<Box<PathLists>>,
    /// The hash of the PipelineTask for the key of its build caches, if it lists any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) build_definition: Option<String>,
    /// Whether the task only inherits the paths of its test reports from the PipelineRun.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    inherits_test_reports: bool,
    /// Set if Tekton decides the outcome of the TaskRun, instead of this engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) followed: Option<Box<delegated::FollowedTaskRun>>,
}

impl TaskRunState {
    /// Creates a TaskRun whose first attempt waits in the queue.
    pub(crate) fn new(
        run: RunId,
        object: TaskRun,
        task: String,
        resolved: Arc<ResolvedTask>,
        default_timeout_minutes: u32,
    ) -> Self {
        use tenon_tekton::duration::GoDuration;
        let timeout = object
            .spec
            .timeout
            .unwrap_or_else(|| GoDuration::from_secs(i64::from(default_timeout_minutes) * 60));
        let mut object = object;
        copy_task_metadata(&mut object, &resolved);
        let attempt = Attempt::new(run, &object.metadata.name, 1);
        TaskRunState {
            description: crate::event_buffer::non_empty(&resolved.spec.description),
            display_name: crate::event_buffer::non_empty(&resolved.spec.display_name),
            object,
            task,
            matrix: None,
            pipeline_task: None,
            position: None,
            level: 0,
            resolved,
            failure_ignored: false,
            timeout: (timeout.0 != 0).then_some(timeout),
            retries_status: Vec::new(),
            begun: None,
            attempt,
            counted_on: None,
            counted: Usage::default(),
            memo: None,
            path_lists: None,
            build_definition: None,
            inherits_test_reports: false,
            followed: None,
        }
    }

    /// Checks that the Pod of the TaskRun can be created. Returns the reason if Tekton would reject
    /// it.
    pub(crate) fn check_plan(&self, ctx: &Context<'_>) -> Result<(), Rejection> {
        plan::check_pod(self, ctx)
    }

    /// Ends a standalone TaskRun that was rejected before it started. Emits no events.
    pub(crate) fn refuse(&mut self, run: RunId, now: Time, rejection: &Rejection, budget: &Budget) {
        // Tekton retries a rejected TaskRun and rejects it again each time. Pending TaskRuns are
        // not retried.
        let retries = match rejection.reason {
            "TaskRunPending" | LIMIT_EXCEEDED => 0,
            _ => usize::try_from(self.object.spec.retries).unwrap_or(0).min(MAX_REJECTED_RETRIES),
        };
        for _ in 0..retries {
            if budget.charge(&(&self.resolved.spec, &rejection.message)).is_err() {
                break;
            }
            self.refuse_once(now, rejection);
            self.retry(run);
        }
        self.refuse_once(now, rejection);
    }

    fn refuse_once(&mut self, now: Time, rejection: &Rejection) {
        let attempt = &mut self.attempt;
        attempt.phase = AttemptPhase::Over;
        if !self.resolved.spec.steps.is_empty() {
            attempt.task_spec = Some(Arc::new(self.resolved.spec.clone()));
        }
        attempt.start = Some(now);
        attempt.completion = Some(now);
        attempt.verdict = Some(TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: rejection.reason.to_owned(),
            message: rejection.message.clone(),
        });
    }

    pub(crate) fn name(&self) -> &str {
        &self.object.metadata.name
    }

    /// Returns the name of the task with its matrix combination, such as `test (os=linux)`.
    pub(crate) fn name_with_combination(&self) -> String {
        let Some(cell) = &self.matrix else {
            // A standalone TaskRun with an inline Task has the name of its run.
            return match self.pipeline_task {
                None if self.task == self.name() => without_random_suffix(&self.task).to_owned(),
                _ => self.task.clone(),
            };
        };
        let params = cell.params.iter().map(|(name, value)| match value.as_str() {
            Some(text) => format!("{name}={text}"),
            None => format!("{name}={}", serde_json::json!(value)),
        });
        format!("{} ({})", self.task, params.collect::<Vec<_>>().join(", "))
    }

    pub(crate) fn attempt_id(&self, run: RunId) -> AttemptId {
        AttemptId {
            run,
            task_run: self.name().to_owned(),
            attempt: self.attempt.number,
            placement: self.attempt.placement,
        }
    }

    /// Returns the outcome of the TaskRun. `None` if it has not ended.
    pub(crate) fn end(&self) -> Option<&TaskRunOutcome> {
        self.attempt.verdict.as_ref()
    }

    pub(crate) fn is_cancelled_by_spec(&self) -> bool {
        self.object.spec.status == "TaskRunCancelled"
    }

    pub(crate) fn pod(&self) -> Option<&Pod> {
        match self.attempt.phase {
            AttemptPhase::Waiting | AttemptPhase::Placed | AttemptPhase::Running => {
                self.attempt.pod.as_deref()
            }
            AttemptPhase::Queued | AttemptPhase::Over => None,
        }
    }

    /// Returns the sizes in bytes of what the current attempt keeps after its end, and of its Pod.
    /// `None` if it has no Pod.
    pub(crate) fn measure_expansion(&self) -> Option<(usize, usize)> {
        let Attempt { task_spec, steps, sidecars, requirements, .. } = &self.attempt;
        let pod = Weight::of(&(self.pod()?, requirements));
        Some((Weight::of(&(task_spec, steps, sidecars)).size, pod.size))
    }

    /// Returns the time at which the attempt must be stopped because of its timeout. `None` if
    /// there is no timeout or if the attempt is already being stopped.
    pub(crate) fn timeout_deadline(&self) -> Option<Time> {
        let attempt = &self.attempt;
        let counts = matches!(
            attempt.phase,
            AttemptPhase::Waiting | AttemptPhase::Placed | AttemptPhase::Running
        );
        attempt.deadline.filter(|_| counts && attempt.stopping.is_none())
    }

    /// Returns the agent that currently runs the attempt. `None` if the attempt is waiting or has
    /// ended.
    pub(crate) fn placed_on(&self) -> Option<&str> {
        let placed = matches!(self.attempt.phase, AttemptPhase::Placed | AttemptPhase::Running);
        self.attempt.agent.as_deref().filter(|_| placed)
    }

    /// Returns whether the leader has something to do for the attempt, such as choosing an agent.
    pub(crate) fn has_pending_work(&self) -> bool {
        match self.attempt.phase {
            AttemptPhase::Waiting | AttemptPhase::Placed => true,
            AttemptPhase::Running => self.attempt.stopping.is_some(),
            AttemptPhase::Queued | AttemptPhase::Over => false,
        }
    }

    /// Returns the artifacts that the steps of the TaskRun have declared.
    pub(crate) fn artifacts(&self) -> Artifacts {
        results::artifacts(&self.attempt.steps)
    }

    /// Returns the number of bytes that [`Self::artifacts`] parses.
    pub(crate) fn artifacts_length(&self) -> usize {
        let ends = self.attempt.steps.iter().filter_map(|step| step.end.as_ref());
        let files = ends.filter_map(|(_, end)| end.artifacts.as_ref());
        files.map(|files| files.task.len() + files.step.len()).sum()
    }

    pub(crate) fn requirements(&self) -> &Arc<Requirements> {
        &self.attempt.requirements
    }

    /// Creates an event about the TaskRun that names the current attempt and placement.
    fn event(&self, header: &EventHeader, kind: Kind, time: Time) -> Event {
        Event {
            task: Some(self.task.clone()),
            task_run: Some(self.name().to_owned()),
            attempt: Some(self.attempt.number),
            placement: Some(if self.has_tekton_times() { 1 } else { self.shown_placement() }),
            agent: self.attempt.agent.clone(),
            span_id: Some(self.attempt.span_id.clone()),
            ..header.event(kind, time)
        }
    }

    /// Creates a `task-*` event, which also contains the display name, the combination of matrix
    /// params and the details of the attempt.
    fn task_event(&self, ctx: &Context<'_>, kind: Kind, time: Time) -> Event {
        let mut event = self.event(ctx.header, kind, time);
        event.matrix.clone_from(&self.matrix);
        event.display_name.clone_from(&self.display_name);
        self.add_details(&mut event, ctx.now);
        event
    }
}

/// Returns whether the value is 0, so that it can be omitted from the JSON.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_zero(number: &usize) -> bool {
    *number == 0
}

/// Adds the labels and annotations of the Task to the TaskRun. Existing ones are not replaced.
fn copy_task_metadata(object: &mut TaskRun, resolved: &ResolvedTask) {
    let metadata = &mut object.metadata;
    for (key, value) in &resolved.labels {
        let labels = &mut metadata.labels;
        labels.entry(key.clone()).or_insert_with(|| value.clone());
    }
    for (key, value) in &resolved.annotations {
        let annotations = &mut metadata.annotations;
        if key != "kubectl.kubernetes.io/last-applied-configuration" {
            annotations.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    if let Some(name) = &resolved.name {
        let label = "tekton.dev/task".to_owned();
        metadata.labels.insert(label, name.clone());
    }
}
