//! Which tasks precede a TaskRun, and which ones can run beside it. The answers include the tasks of
//! the PipelineRuns that contain its own.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::graph::Graph;
use tenon_tekton::taskrun::claims_that_task_may_write;

use crate::pipeline::PipelineState;
use crate::run::Run;
use crate::run::approvals::find_earlier_tasks;

/// The key for the tasks that may write to any claim.
const ANY_CLAIM: &str = "";

/// For each PipelineRun of a run, the indexes of the tasks that may write to each claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PossibleWriters(BTreeMap<usize, BTreeMap<String, Vec<usize>>>);

impl PossibleWriters {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Run {
    /// Returns the level and the index of a TaskRun's task, or `None` if it belongs to no Pipeline.
    pub(super) fn task_of(&self, index: usize) -> Option<(usize, usize)> {
        let task_run = &self.task_runs[index];
        task_run.pipeline_task.map(|task| (task_run.level, task))
    }

    fn tasks_around(&self, own: Option<(usize, usize)>) -> Vec<(usize, usize)> {
        own.into_iter().flat_map(|own| self.enclosing_tasks(own)).collect()
    }

    /// Returns the names in events of the tasks that a task waits for, directly or not. The name of
    /// a child PipelineRun stands for all its tasks.
    pub(super) fn tasks_before(&self, own: Option<(usize, usize)>) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (level, task) in self.tasks_around(own) {
            let Some(pipeline) = self.pipeline_at_level(level) else { continue };
            let prefix = self.path_at_level(level);
            let name_of = |task: usize| format!("{prefix}{}", pipeline.tasks[task].task.name);
            names.extend(find_earlier_tasks(pipeline, task).into_iter().map(name_of));
        }
        names
    }

    /// Returns whether a task that may write to a claim can be active at the same time as a TaskRun.
    pub(super) fn can_run_beside_writer(&mut self, index: usize, claim: &str) -> bool {
        self.tasks_around(self.task_of(index)).into_iter().any(|(level, task)| {
            if !self.writers.0.contains_key(&level) {
                let found = self.pipeline_at_level(level).map(find_writers).unwrap_or_default();
                self.writers.0.insert(level, found);
            }
            let Some(pipeline) = self.pipeline_at_level(level) else { return false };
            let is_finally = |task: usize| task >= pipeline.dag_len;
            let writers = [claim, ANY_CLAIM].map(|name| self.writers.0[&level].get(name));
            // All predecessors have ended or were skipped.
            let mut unfinished =
                writers.into_iter().flatten().flatten().copied().filter(|writer| {
                    *writer != task
                        && is_finally(*writer) == is_finally(task)
                        && pipeline.tasks.get(*writer).is_some_and(|state| !state.is_done())
                });
            let mut later = None;
            unfinished.any(|writer| {
                let find = || find_later_tasks(&pipeline.graph, task);
                is_finally(task) || !later.get_or_insert_with(find).contains(&writer)
            })
        })
    }
}

fn find_writers(pipeline: &PipelineState) -> BTreeMap<String, Vec<usize>> {
    let mut writers: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, state) in pipeline.tasks.iter().enumerate() {
        let (run, bindings) = (&pipeline.object, &pipeline.workspaces);
        let claims =
            claims_that_task_may_write(run, bindings, &state.task, state.resolved.as_deref());
        for claim in claims.unwrap_or_else(|| [ANY_CLAIM.to_owned()].into()) {
            writers.entry(claim).or_default().push(index);
        }
    }
    writers
}

/// Returns the tasks that wait for `task`, directly or not, except `finally` tasks.
fn find_later_tasks(graph: &Graph, task: usize) -> BTreeSet<usize> {
    let (mut found, mut unvisited) = (BTreeSet::new(), vec![task]);
    while let Some(task) = unvisited.pop().filter(|task| *task < graph.len()) {
        unvisited.extend(graph.successors(task).iter().filter(|next| found.insert(**next)));
    }
    found
}
