//! Descriptions of the current state of runs, which tell users why a run is waiting.
//!
//! The descriptions are computed from the state of the engine on demand. This module changes
//! nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::v1::ParamValue;

use crate::event::Status;
use crate::pipeline::{Child, PipelineState, PipelineTaskState};
use crate::plan::QUOTA_REASON_PREFIX;
use crate::run::Run;
use crate::shared::SharedClaims;
use crate::task_cache::{CacheUse, TaskCache};
use crate::taskrun::{AttemptPhase, TaskRunState};
use crate::work::Requirements;
use crate::{RunId, Time};

/// Maximum number of tasks that are listed for each `finally` task, which waits for all of them.
const MAX_AWAITED_TASKS: usize = 100;
const WAITS_FOR_TEKTON: &str = "waits for Tekton on the Kubernetes cluster";

/// A description of a run's current state, which tells users why the run is waiting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    pub run_id: RunId,
    pub namespace: String,
    /// The kind of the run object: `PipelineRun` or `TaskRun`.
    pub kind: String,
    /// The name of the run object.
    pub name: String,
    /// The current state of the run.
    pub state: RunState,
    /// The outcome of the run. `None` if the run has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// A sentence for users about the current state of the run.
    pub message: String,
    /// The start time of the run.
    pub since: Time,
    /// The end time of the run. `None` if the run has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Time>,
    /// The time at which the next timeout of the run expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// The earlier run that this run repeats. `None` if this run is not a rerun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rerun_of: Option<RunId>,
    /// The tasks of the Pipeline in their order, followed by its `finally` tasks. For a TaskRun,
    /// the list contains only the TaskRun itself.
    pub tasks: Vec<TaskExplanation>,
}

/// The state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunState {
    /// The run has not started yet.
    Pending,
    /// The run has started and is not being cancelled.
    Running,
    /// The run is being cancelled, and some of its tasks have not ended yet.
    Stopping,
    /// The run has ended.
    Ended,
}

/// A description of a PipelineTask's current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskExplanation {
    /// The name of the task in the Pipeline.
    pub task: String,
    /// Whether this is a `finally` task, which runs after all other tasks.
    pub finally: bool,
    /// The current state of the task.
    pub state: TaskState,
    /// The outcome of the task. `None` if the task has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// A sentence for users about the current state of the task.
    pub message: String,
    /// The names of the unfinished tasks that must end before this task can start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_on: Vec<String>,
    /// The TaskRuns of the task. If the task has a matrix, there is one for each combination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub task_runs: Vec<TaskRunExplanation>,
}

/// The state of a task. If the task has a matrix, this is the state of its most advanced active
/// TaskRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    /// The task waits for other tasks of the Pipeline to end.
    Waiting,
    /// The task is queued. Either the run has enough active tasks, or the task is waiting
    /// to reuse the result of an identical running task.
    Queued,
    /// The task waits for a suitable agent.
    Unplaced,
    /// The task is assigned to an agent, but the agent has not confirmed the start yet.
    Placed,
    /// An agent is executing the task.
    Running,
    /// The task is being stopped.
    Stopping,
    /// The task has ended.
    Ended,
    /// The task was skipped, for example because its `when` expressions are false.
    Skipped,
    /// The task does not run again in this rerun, because it succeeded in the earlier run.
    Kept,
}

/// A description of a TaskRun's current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskRunExplanation {
    /// The name of the TaskRun.
    pub task_run: String,
    /// The params that the matrix of the task sets for this TaskRun. Empty if there is no matrix.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub matrix: BTreeMap<String, ParamValue>,
    /// The current state of the TaskRun.
    pub state: TaskState,
    /// The outcome of the TaskRun. `None` if the TaskRun has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// A sentence for users about the current state of the TaskRun.
    pub message: String,
    /// The number of the current attempt, starting at 1.
    pub attempt: u32,
    /// The maximum number of attempts: the first one and all retries.
    pub attempts: u32,
    /// The number of times the current attempt has been assigned to an agent. It increases when an
    /// infrastructure failure interrupts the attempt.
    pub placement: u32,
    /// The agent that executes the current attempt, or executed it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The time at which the TaskRun reached its current state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The time at which the timeout of the TaskRun expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// The name of the step that is currently running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// The properties that an agent must have to run the TaskRun. `None` unless the TaskRun is
    /// waiting for an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requirements: Option<Requirements>,
    /// The reason code of the latest `task-queued` event, such as `quota/cpu`. `None` unless the
    /// TaskRun is waiting for an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
}

impl Run {
    pub(crate) fn explain(&self, memo: &TaskCache) -> Explanation {
        let held = self.waiting_reason();
        let (state, message) = match (&self.outcome, &held) {
            (Some(outcome), _) => {
                (RunState::Ended, join_reason([outcome.reason.as_str(), &outcome.message]))
            }
            (None, Some((_, message))) if self.pending().is_some() => {
                (RunState::Pending, format!("{message}: it waits to be released"))
            }
            (None, Some((_, message))) => (RunState::Pending, message.clone()),
            (None, None) => {
                let (state, message) = self.describe_active_run();
                (state, self.describe_observer_wait().unwrap_or(message))
            }
        };
        let (kind, tasks) = match &self.pipeline {
            Some(pipeline) => ("PipelineRun", self.explain_tasks(memo, pipeline)),
            None if self.header.pipeline_run.is_some() => ("PipelineRun", Vec::new()),
            None => {
                ("TaskRun", self.task_runs.iter().map(|t| self.explain_single(memo, t)).collect())
            }
        };
        Explanation {
            run_id: self.id(),
            namespace: self.header.namespace.clone(),
            kind: kind.to_owned(),
            name: self.name.clone(),
            state,
            status: self.outcome.as_ref().map(|outcome| outcome.status),
            message,
            since: self.start,
            ended: self.ended_at,
            deadline: self.next_deadline(),
            rerun_of: self.materials.rerun.as_ref().map(|rerun| rerun.of),
            tasks,
        }
    }

    fn describe_observer_wait(&self) -> Option<String> {
        self.delegation.as_ref()?.describe_wait()
    }

    fn describe_active_run(&self) -> (RunState, String) {
        match &self.pipeline {
            Some(pipeline) => {
                let (_, reason, message) = pipeline.verdict();
                let stopping = pipeline.is_halted() || pipeline.cancel.is_some();
                let state = if stopping { RunState::Stopping } else { RunState::Running };
                (state, join_reason([reason.as_str(), &message]))
            }
            None => {
                let stopping = self.task_runs.iter().any(|t| t.attempt.stopping.is_some());
                let state = if stopping { RunState::Stopping } else { RunState::Running };
                (state, "Running".to_owned())
            }
        }
    }

    fn explain_single(&self, memo: &TaskCache, task_run: &TaskRunState) -> TaskExplanation {
        let explained = self.explain_task_run(memo, task_run);
        TaskExplanation {
            task: task_run.task.clone(),
            finally: false,
            state: explained.state,
            status: explained.status,
            message: explained.message.clone(),
            waiting_on: Vec::new(),
            task_runs: vec![explained],
        }
    }

    fn explain_tasks(&self, memo: &TaskCache, pipeline: &PipelineState) -> Vec<TaskExplanation> {
        let tasks = pipeline.tasks.iter().enumerate();
        tasks.map(|(index, task)| self.explain_task(memo, pipeline, index, task)).collect()
    }

    fn explain_task(
        &self,
        memo: &TaskCache,
        pipeline: &PipelineState,
        index: usize,
        task: &PipelineTaskState,
    ) -> TaskExplanation {
        let finally = index >= pipeline.dag_len;
        let task_runs: Vec<TaskRunExplanation> =
            task.children.iter().flat_map(|child| self.explain_child(memo, *child)).collect();
        let mut waiting_on = Vec::new();
        let mut status = None;
        let (state, message) = if let Some(kept) = &task.kept {
            status = Some(Status::Skipped);
            (TaskState::Kept, format!("{}, and does not run again", kept.skip_message()))
        } else if let Some(finish) = &task.finish {
            let ended = if finish.succeeded { Status::Succeeded } else { Status::Failed };
            // If a failure has cancelled the other TaskRuns, it is the outcome of the task.
            let is_outcome = |status: &Status| {
                *status != Status::Succeeded && (finish.cancelled || *status != Status::Cancelled)
            };
            status = task_runs.iter().find_map(|t| t.status.filter(is_outcome));
            status = status.or(Some(ended));
            let first_failed = task_runs.iter().find(|t| t.status == status);
            let message = first_failed.map_or(finish.reason.clone(), |t| t.message.clone());
            (TaskState::Ended, message)
        } else if task.is_scheduled() {
            most_advanced(&task_runs)
        } else if let Some(message) = &task.invalid {
            status = Some(Status::NotRun);
            (TaskState::Skipped, message.clone())
        } else if self.is_over() && self.delegation.as_ref().is_some_and(|it| !it.is_complete) {
            (TaskState::Ended, "it is unknown whether Tekton has run the task".to_owned())
        } else if let Some(skip) = task.skip {
            status = Some(skip.status());
            (TaskState::Skipped, task.skip_text(skip).to_owned())
        } else if self.is_over() {
            status = Some(Status::NotRun);
            (TaskState::Skipped, "the run ended before the task could start".to_owned())
        } else if let Some(wait) = task.queued_as.as_ref().and(self.describe_observer_wait()) {
            (TaskState::Unplaced, wait)
        } else {
            waiting_on = unfinished_predecessors(pipeline, index);
            let message = match (finally, waiting_on.is_empty()) {
                (true, _) => "waits until all other tasks are done".to_owned(),
                (false, true) if pipeline.is_delegated => WAITS_FOR_TEKTON.to_owned(),
                (false, true) => "does not start, because the run is stopping".to_owned(),
                (false, false) => format!("waits for {}", waiting_on.join(", ")),
            };
            (TaskState::Waiting, message)
        };
        let task = task.task.name.clone();
        TaskExplanation { task, finally, state, status, message, waiting_on, task_runs }
    }

    /// Describes the TaskRuns behind one child of a PipelineTask. For a child PipelineRun,
    /// describes all TaskRuns inside it.
    fn explain_child(&self, memo: &TaskCache, child: Child) -> Vec<TaskRunExplanation> {
        match child {
            Child::TaskRun(index) => vec![self.explain_task_run(memo, &self.task_runs[index])],
            Child::CustomRun(index) => vec![self.custom_runs[index].explain()],
            Child::Pipeline(index) => {
                let tasks = self.inner[index].pipeline().into_iter().flat_map(|it| &it.tasks);
                let children = tasks.flat_map(|task| &task.children);
                children.flat_map(|child| self.explain_child(memo, *child)).collect()
            }
        }
    }

    fn explain_task_run(&self, memo: &TaskCache, task_run: &TaskRunState) -> TaskRunExplanation {
        let attempt = &task_run.attempt;
        let retries = u32::try_from(task_run.object.spec.retries).unwrap_or(0);
        let attempts = retries.saturating_add(1);
        let step = attempt.steps.iter().find(|step| step.started.is_some() && step.end.is_none());
        let step =
            step.filter(|_| attempt.phase == AttemptPhase::Running).map(|step| step.name.clone());
        let agent = attempt.agent.as_deref().unwrap_or_default();
        let (state, message, since) = match attempt.phase {
            AttemptPhase::Queued if attempt.claims.waits_for_merge => {
                let message = "waits until the changes of earlier tasks are merged".to_owned();
                (TaskState::Queued, message, None)
            }
            AttemptPhase::Queued => {
                let equal = task_run.awaited_cache_key().map(|key| memo.describe_awaited(key));
                let message = equal.unwrap_or_else(|| self.queued_message());
                (TaskState::Queued, message, None)
            }
            AttemptPhase::Waiting => {
                let message = match &attempt.waits {
                    Some(waits)
                        if waits.reason.starts_with(QUOTA_REASON_PREFIX)
                            || waits.reason == crate::codes::INFRA_NO_STORE
                            || waits.reason == crate::codes::CLAIM_IN_USE =>
                    {
                        waits.message.clone()
                    }
                    Some(waits) => format!("waits for an agent: {}", waits.message),
                    None => "waits for an agent".to_owned(),
                };
                (TaskState::Unplaced, message, attempt.start)
            }
            AttemptPhase::Placed | AttemptPhase::Running if attempt.stopping.is_some() => {
                let why = attempt.stopping.map_or("", |reason| reason.as_str());
                let message = format!("agent {agent} is stopping it: {why}");
                (TaskState::Stopping, message, attempt.agent_start())
            }
            AttemptPhase::Placed | AttemptPhase::Running if task_run.is_compared() => {
                let message = format!("agent {agent} compares its inputs with cached results");
                (TaskState::Placed, message, attempt.start)
            }
            AttemptPhase::Placed => {
                let message = format!("assigned to agent {agent}, which has not started it yet");
                (TaskState::Placed, message, attempt.start)
            }
            AttemptPhase::Running => {
                let have_steps_ended = attempt.steps.last().is_some_and(|step| step.end.is_some());
                let message = match &step {
                    Some(step) => format!("runs step {step} on agent {agent}"),
                    None if have_steps_ended => {
                        format!("agent {agent} is saving its files and removing its containers")
                    }
                    None => format!("agent {agent} is preparing its containers"),
                };
                (TaskState::Running, message, attempt.agent_start())
            }
            AttemptPhase::Over => {
                let verdict = attempt.verdict.as_ref();
                let parts = verdict.map_or(["", ""], |v| [v.reason.as_str(), &v.message]);
                (TaskState::Ended, join_reason(parts), attempt.completion)
            }
        };
        let retry = match attempt.number {
            1 => String::new(),
            number => format!(" (attempt {number} of {attempts})"),
        };
        let cache = task_run.cached().map(CacheUse::explain).unwrap_or_default();
        let waiting = attempt.phase == AttemptPhase::Waiting;
        TaskRunExplanation {
            task_run: task_run.name().to_owned(),
            matrix: task_run.matrix.as_ref().map(|cell| cell.params.clone()).unwrap_or_default(),
            state,
            status: attempt.verdict.as_ref().map(|verdict| verdict.kind.event_status()),
            message: format!("{message}{retry}{cache}"),
            attempt: attempt.number,
            attempts,
            placement: task_run.shown_placement(),
            agent: attempt.agent.clone(),
            since,
            deadline: task_run.timeout_deadline(),
            step,
            // The scheduler's message covers shared claims.
            requirements: waiting
                .then(|| self.requirements(&SharedClaims::default(), task_run).as_ref().clone()),
            wait_reason: attempt.waits.as_ref().filter(|_| waiting).map(|it| it.reason.clone()),
        }
    }

    fn queued_message(&self) -> String {
        match self.materials.parallel {
            _ if self.delegation.is_some() => {
                self.describe_observer_wait().unwrap_or_else(|| WAITS_FOR_TEKTON.to_owned())
            }
            _ if !self.has_room_for_pod() => {
                "waits until earlier tasks of the run have started or ended".to_owned()
            }
            Some(limit) => format!("waits because of the run's limit of parallel tasks: {limit}"),
            None => "waits for its turn".to_owned(),
        }
    }
}

/// Summarizes the TaskRuns of a matrix task. Returns the state of the active TaskRun that has
/// progressed furthest, and a message saying how many have ended.
fn most_advanced(task_runs: &[TaskRunExplanation]) -> (TaskState, String) {
    let on = task_runs.iter().filter(|task_run| task_run.state != TaskState::Ended);
    let Some(first) = on.max_by_key(|task_run| task_run.state) else {
        return (TaskState::Running, String::new());
    };
    let ended = task_runs.iter().filter(|t| t.state == TaskState::Ended).count();
    let message = match task_runs.len() {
        1 => first.message.clone(),
        all => format!("{ended} of {all} ended; {}: {}", first.task_run, first.message),
    };
    (first.state, message)
}

/// Returns the names of the unfinished tasks that must end before the task with this index can
/// start.
fn unfinished_predecessors(pipeline: &PipelineState, index: usize) -> Vec<String> {
    let undone = |task: &&PipelineTaskState| !task.is_done();
    let name = |task: &PipelineTaskState| task.task.name.clone();
    if index >= pipeline.dag_len {
        return pipeline.dag().iter().filter(undone).take(MAX_AWAITED_TASKS).map(name).collect();
    }
    let before = pipeline.graph.predecessors(index).iter();
    before.map(|task| &pipeline.tasks[*task]).filter(undone).map(name).collect()
}

/// Joins a reason and a message into one text for users. Either of them can be empty.
pub(crate) fn join_reason(parts: [&str; 2]) -> String {
    match parts {
        [reason, ""] => reason.to_owned(),
        ["", message] => message.to_owned(),
        [reason, message] => format!("{reason}: {message}"),
    }
}
