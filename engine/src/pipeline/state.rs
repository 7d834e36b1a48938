//! The state of PipelineRuns and of their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::graph::Graph;
use tenon_tekton::pipelinerun::ResolvedTask;
use tenon_tekton::v1::{
    PipelineRun, PipelineRunResult, PipelineSpec, PipelineTask, TaskRunResult, WorkspaceBinding,
};

use super::counters::TaskCounters;
use super::fail_fast::FailFast;
use super::finish::PipelineCondition;
use super::skip::SkipReason;
use crate::Time;
use crate::build_key::BuildDefinition;
use crate::command::CancelMode;
use crate::rerun::{KeptTask, KeptTaskRun};
use crate::taskrun::TaskRunState;

/// A child of a PipelineTask. The value is the index of the child in the run's list of TaskRuns,
/// CustomRuns or child PipelineRuns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Child {
    TaskRun(usize),
    CustomRun(usize),
    /// A child PipelineRun, which exists if the task refers to a Pipeline instead of a Task.
    Pipeline(usize),
}

/// The outcome of a PipelineTask, combined from all of its TaskRuns or other children.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskFinish {
    pub(crate) succeeded: bool,
    /// Whether at least one child of the task was cancelled.
    pub(crate) cancelled: bool,
    /// Whether at least one child of the task was cancelled because a timeout of the PipelineRun
    /// expired.
    pub(crate) timed_out: bool,
    /// Whether all failed children of the task failed because of infrastructure failures.
    pub(crate) infra: bool,
    /// The value of `$(tasks.NAME.reason)` for this task.
    pub(crate) reason: String,
    /// The results of the task, which other tasks use as `$(tasks.NAME.results.RESULT)`. If the
    /// task has a matrix, each result is an array.
    pub(crate) results: Vec<TaskRunResult>,
}

/// The state of a task in a PipelineRun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PipelineTaskState {
    /// The specification of the task. All variables with known values are already substituted.
    pub(crate) task: PipelineTask,
    /// The Task that the PipelineTask runs. `None` for custom tasks and child Pipelines.
    pub(crate) resolved: Option<Arc<ResolvedTask>>,
    /// `None` unless the task lists build caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<Box<BuildDefinition>>,
    pub(crate) children: Vec<Child>,
    /// The number of TaskRuns or other children of the task that have not ended.
    pub(crate) running: usize,
    /// Whether at least one child of the task has failed, even if others are still running.
    pub(crate) some_failed: bool,
    pub(crate) finish: Option<TaskFinish>,
    /// Whether the params or `when` expressions of the task refer to results of other tasks. Only
    /// such tasks can be skipped because of missing results.
    pub(crate) wants_results: bool,
    pub(crate) results_applied: bool,
    /// Tekton's error message if the task cannot run, because an earlier task succeeded without
    /// writing a required result.
    pub(crate) invalid: Option<String>,
    /// The reason why the task does not run, according to the current state of the run. It can
    /// still change.
    pub(crate) skip: Option<SkipReason>,
    /// Tekton's text for `skip`, if a Kubernetes cluster has given a reason that Tenon does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) other_skip_reason: Option<String>,
    /// The name of the TaskRun in a `task-queued` event that preceded Tekton's decision to run the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) queued_as: Option<String>,
    /// The outcome of the task in an earlier run. If it is set, the task does not run again in this
    /// rerun.
    pub(crate) kept: Option<KeptTask>,
    /// The rows of the task's matrix that do not run again in this rerun. They have no children.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) kept_rows: Vec<KeptTaskRun>,
    /// The results of the task's CustomRuns that have ended, by the index of the CustomRun in the
    /// run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) custom_results: BTreeMap<usize, KeptTaskRun>,
    /// Whether the engine has already created the `task-skip` event of this task.
    pub(crate) skip_told: bool,
    /// How the task is currently counted in [`TaskCounters`]: as finished (first flag), and as a
    /// failure that stops the run (second flag).
    pub(super) counted: (bool, bool),
}

impl PipelineTaskState {
    pub(crate) fn new(task: PipelineTask, resolved: Option<Arc<ResolvedTask>>) -> Self {
        let wants_results = super::skip::wants_results(&task);
        PipelineTaskState {
            task,
            resolved,
            build: None,
            children: Vec::new(),
            running: 0,
            some_failed: false,
            finish: None,
            wants_results,
            results_applied: false,
            invalid: None,
            skip: None,
            other_skip_reason: None,
            queued_as: None,
            kept: None,
            kept_rows: Vec::new(),
            custom_results: BTreeMap::new(),
            skip_told: false,
            counted: (false, false),
        }
    }

    pub(crate) fn is_scheduled(&self) -> bool {
        !self.children.is_empty() || self.kept.is_some()
    }

    /// Completes the task with its outcome from an earlier run, so that it does not run again.
    pub(crate) fn use_earlier_result(&mut self, kept: KeptTask) {
        self.some_failed = kept.has_failed();
        self.kept = Some(kept);
        self.finish = Some(super::finish::compute_outcome(self, &[], &[], &[], false));
    }

    /// Returns the number of TaskRuns of the task. This includes the TaskRuns of earlier runs that
    /// a rerun keeps.
    pub(crate) fn task_run_count(&self) -> usize {
        let own = self.children.len() + self.kept_rows.len();
        self.kept.as_ref().map_or(own, |kept| kept.task_runs.len())
    }

    /// Returns the name and the results of each TaskRun of the task.
    pub(crate) fn runs<'a>(
        &'a self,
        task_runs: &'a [TaskRunState],
    ) -> Vec<(&'a str, &'a [TaskRunResult])> {
        if let Some(kept) = &self.kept {
            let runs = kept.task_runs.iter();
            return runs.map(|run| (run.name.as_str(), run.results.as_slice())).collect();
        }
        let children = self.children.iter().filter_map(|child| match child {
            Child::TaskRun(index) => {
                let task_run = &task_runs[*index];
                Some((task_run.name(), task_run.attempt.results.as_slice()))
            }
            Child::CustomRun(index) => {
                let ended = self.custom_results.get(index)?;
                Some((ended.name.as_str(), ended.results.as_slice()))
            }
            Child::Pipeline(_) => None,
        });
        let rows = self.kept_rows.iter().map(|row| (row.name.as_str(), row.results.as_slice()));
        children.chain(rows).collect()
    }

    /// Returns Tekton's text for the reason why the task is skipped.
    pub(crate) fn skip_text(&self, skip: SkipReason) -> &str {
        self.other_skip_reason.as_deref().unwrap_or(skip.as_str())
    }

    pub(crate) fn is_done(&self) -> bool {
        self.finish.is_some() || self.skip.is_some() || self.invalid.is_some()
    }

    pub(crate) fn is_failure_ignored(&self) -> bool {
        self.task.on_error == "continue"
    }

    /// Returns whether the failure of this task prevents further tasks from starting.
    pub(crate) fn stops_the_run(&self) -> bool {
        let failed = self.finish.as_ref().is_some_and(|f| !f.succeeded);
        self.invalid.is_some() || (failed && !self.is_failure_ignored())
    }
}

/// The state of a PipelineRun with all its tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PipelineState {
    /// The metadata and specification of the PipelineRun. Its status is computed when it is needed.
    pub(crate) object: PipelineRun,
    /// The specification of the Pipeline, as in `status.pipelineSpec`. `None` if the Pipeline could
    /// not be found.
    pub(crate) spec: Option<PipelineSpec>,
    pub(crate) workspaces: Vec<WorkspaceBinding>,
    /// All tasks of the Pipeline, followed by its `finally` tasks.
    pub(crate) tasks: Vec<PipelineTaskState>,
    pub(crate) dag_len: usize,
    pub(crate) graph: Graph,
    /// The indexes of the tasks in topological order: each task comes after those that it depends
    /// on. `finally` tasks are not included.
    pub(crate) order: Vec<usize>,
    pub(crate) index: BTreeMap<String, usize>,
    #[serde(rename = "books")]
    pub(crate) counters: TaskCounters,
    /// Whether only Tekton on a Kubernetes cluster can stop tasks and end the PipelineRun.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_delegated: bool,
    /// `None` unless the PipelineRun or one of its matrices stops at the first failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fail_fast: Option<Box<FailFast>>,
    pub(crate) cancel: Option<CancelMode>,
    /// The time at which the PipelineRun was last cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cancelled_at: Option<Time>,
    /// Whether the timeout `timeouts.tasks` expired before all tasks had ended.
    pub(crate) tasks_timed_out: bool,
    /// Whether the timeout `timeouts.pipeline` has expired. All tasks are then stopped, and no
    /// others start.
    pub(crate) timed_out: bool,
    pub(crate) finally_timed_out: bool,
    /// The reason and message of an error that ended the PipelineRun while tasks were still active.
    pub(crate) fatal: Option<(String, String)>,
    pub(crate) finally_start: Option<Time>,
    /// The final `Succeeded` condition of the PipelineRun. `None` if the PipelineRun has not ended.
    pub(crate) end: Option<PipelineCondition>,
    pub(crate) results: Vec<PipelineRunResult>,
}

impl PipelineState {
    pub(crate) fn name(&self) -> &str {
        &self.object.metadata.name
    }

    pub(crate) fn display_name(&self) -> Option<String> {
        let spec = self.spec.as_ref()?;
        crate::event_buffer::non_empty(&spec.display_name)
    }

    pub(crate) fn dag(&self) -> &[PipelineTaskState] {
        &self.tasks[..self.dag_len]
    }

    pub(crate) fn finally_tasks(&self) -> &[PipelineTaskState] {
        &self.tasks[self.dag_len..]
    }

    /// Removes all tasks, because the PipelineRun is rejected and will not start.
    pub(crate) fn forget_tasks(&mut self) {
        self.tasks.clear();
        self.dag_len = 0;
        self.graph = Graph::default();
        self.order.clear();
        self.index.clear();
        self.counters = TaskCounters::default();
    }

    /// Returns whether all stored indexes refer to existing tasks. If not, the loaded state is
    /// damaged.
    pub(crate) fn has_valid_indexes(&self) -> bool {
        let tasks = self.tasks.len();
        let edges = (0..self.graph.len())
            .flat_map(|task| [self.graph.predecessors(task), self.graph.successors(task)])
            .flatten();
        self.dag_len <= tasks
            && (self.graph.is_empty() || self.graph.len() == self.dag_len)
            && edges.chain(&self.order).all(|task| *task < self.dag_len)
            && self.index.values().all(|task| *task < tasks)
            && self.counters.has_valid_indexes(self.order.len(), tasks)
    }

    pub(crate) fn is_dag_done(&self) -> bool {
        self.counters.undone_dag == 0
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.counters.stopping > 0 || self.fail_fast_cause().is_some()
    }

    /// Returns whether the run ends immediately: all tasks are stopped, and not even `finally`
    /// tasks start.
    pub(crate) fn is_halted(&self) -> bool {
        self.timed_out || self.fatal.is_some() || self.cancel == Some(CancelMode::Cancelled)
    }
}
