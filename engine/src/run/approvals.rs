//! Finds the custom tasks that wait for a decision, and the approvals that precede a task.

use std::collections::BTreeSet;

use tenon_tekton::pipelinerun::TENON_API_VERSION;

use super::Run;
use crate::custom::{CustomKind, CustomRunState, Decision, UndecidedTask};
use crate::pipeline::{Child, PipelineState};

impl Run {
    /// Returns the CustomRuns to which a decision about `task` would apply now.
    pub(crate) fn undecided_tasks(&self, task: &str) -> Vec<UndecidedTask<'_>> {
        let open = self.custom_runs_of(task).into_iter();
        let open = open.filter(|index| self.accepts_decisions(*index));
        open.map(|index| {
            let state = &self.custom_runs[index];
            let places = self.enclosing_tasks((state.level, state.pipeline_task));
            let timeouts = places.filter_map(|(level, _)| self.deadline_at_level(level));
            let timeout = timeouts.chain(state.deadline).min();
            UndecidedTask { object: &state.object, started: state.start, timeout }
        })
        .collect()
    }

    /// Returns the approvals of all successful Approval tasks that a TaskRun had to wait for, in its
    /// own Pipeline or in an enclosing one.
    pub(crate) fn approvals_before(&self, task_run: &str) -> Vec<&Decision> {
        let Some(state) = self.task_run(task_run) else { return Vec::new() };
        let Some(task) = state.pipeline_task else { return Vec::new() };
        let mut approvals = Vec::new();
        for (level, task) in self.enclosing_tasks((state.level, task)) {
            let Some(pipeline) = self.pipeline_at_level(level) else { break };
            let earlier = find_earlier_tasks(pipeline, task).into_iter();
            let succeeded = earlier
                .map(|index| &pipeline.tasks[index])
                .filter(|task| task.finish.as_ref().is_some_and(|finish| finish.succeeded));
            for child in succeeded.flat_map(|task| &task.children) {
                if let Child::CustomRun(index) = child {
                    approvals.extend(final_approvals(&self.custom_runs[*index]));
                }
            }
        }
        approvals
    }

    /// Returns the level and the index of a task, followed by those of the tasks whose child
    /// PipelineRuns contain it.
    pub(super) fn enclosing_tasks(
        &self,
        task: (usize, usize),
    ) -> impl Iterator<Item = (usize, usize)> + '_ {
        let parent =
            |(level, _): &(usize, usize)| Some(self.inner.get(level.checked_sub(1)?)?.parent);
        std::iter::successors(Some(task), parent)
    }
}

/// Returns the indexes of the tasks that must end before a task starts.
pub(super) fn find_earlier_tasks(pipeline: &PipelineState, task: usize) -> BTreeSet<usize> {
    if task >= pipeline.dag_len {
        return (0..pipeline.dag_len).collect();
    }
    let mut earlier = BTreeSet::new();
    let mut pending = vec![task];
    while let Some(task) = pending.pop() {
        pending.extend(
            pipeline.graph.predecessors(task).iter().filter(|index| earlier.insert(**index)),
        );
    }
    earlier
}

/// Returns the approvals of an Approval task that their authors have not withdrawn.
fn final_approvals(state: &CustomRunState) -> Vec<&Decision> {
    let kind = CustomKind::of(&state.object);
    if kind.api_version != TENON_API_VERSION || kind.kind != "Approval" {
        return Vec::new();
    }
    let mut people = BTreeSet::new();
    let latest =
        state.attempt.decisions.iter().rev().filter(|decision| people.insert(&decision.by));
    latest.filter(|decision| decision.approved).collect()
}
