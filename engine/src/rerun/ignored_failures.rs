//! Decides about the failed tasks with `onError: continue`.
//!
//! Later tasks may have used the results and files of such a task. If its repetition would repeat a
//! successful task or row, the rerun therefore keeps the failure, with these results and files.

use std::collections::BTreeSet;

use tenon_tekton::Object;
use tenon_tekton::k8s::Condition;
use tenon_tekton::v1::PipelineRun;

use super::{KeptTask, KeptTaskRun, Rerun, build_graph};

/// Returns the names of the tasks whose failure does not fail the run.
pub(super) fn find_optional_tasks(run: &PipelineRun) -> BTreeSet<&str> {
    let specs = run.status.iter().flat_map(|status| &status.pipeline_spec);
    let optional = specs.flat_map(|spec| &spec.tasks).filter(|task| task.on_error == "continue");
    optional.map(|task| task.name.as_str()).collect()
}

/// Returns whether a TaskRun or other child has failed by itself, and was not stopped by its run.
pub(super) fn is_own_failure(condition: &Condition) -> bool {
    condition.status == "False"
        && !condition.reason.contains("Cancelled")
        && condition.reason != "PipelineRunTimeout"
}

impl KeptTask {
    /// Returns whether the task has an ignored failure.
    pub fn has_failed(&self) -> bool {
        self.task_runs.iter().any(|task_run| task_run.has_failed)
    }
}

impl Rerun {
    /// Repeats the ignored failures that no kept success depends on. Returns whether there are any.
    /// `objects` are those of the earlier run.
    pub fn repeat_ignored_failures(&mut self, objects: &[Object]) -> bool {
        let Some(Object::PipelineRun(run)) = objects.first() else { return false };
        let Some(graph) = build_graph(run) else { return false };
        let successes = self.task_runs().filter(|(_, task_run)| !task_run.has_failed);
        let with_success: BTreeSet<String> = successes.map(|(task, _)| task.to_owned()).collect();
        let mut is_needed = vec![false; graph.len()];
        let mut has_changed = false;
        for task in graph.topological_order().into_iter().rev() {
            let needs = |next: &usize| is_needed[*next] || with_success.contains(graph.name(*next));
            is_needed[task] = graph.successors(task).iter().any(needs);
            let name = graph.name(task);
            // Without a source, a successful row cannot be kept alone.
            let is_separable = |row: &KeptTaskRun| row.has_failed || row.source.is_some();
            let can_repeat =
                |kept: &KeptTask| kept.has_failed() && kept.task_runs.iter().all(is_separable);
            if !is_needed[task] && self.keep.get(name).is_some_and(can_repeat) {
                self.keep_only_successful_rows(name);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns the number of kept TaskRuns that have succeeded.
    pub(super) fn count_successes(&self) -> usize {
        self.task_runs().filter(|(_, task_run)| !task_run.has_failed).count()
    }
}
