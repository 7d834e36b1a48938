//! The position of a task in its Pipeline, which the events of the task show.

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::{Budget, Exceeded};

use super::PipelineState;
use crate::event::{Event, Kind};
use crate::run::Run;

/// The tasks that a task waits for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskPosition {
    after: Vec<String>,
    is_finally: bool,
}

impl TaskPosition {
    /// Returns the position of the task with this index, or `None` if the task waits for nothing.
    /// `path` is the prefix of the task names in events.
    pub(super) fn new(pipeline: &PipelineState, path: &str, index: usize) -> Option<TaskPosition> {
        if index >= pipeline.dag_len {
            return Some(TaskPosition { after: Vec::new(), is_finally: true });
        }
        let name = |before: &usize| format!("{path}{}", pipeline.graph.name(*before));
        let mut after: Vec<String> = pipeline.graph.predecessors(index).iter().map(name).collect();
        after.sort();
        (!after.is_empty()).then_some(TaskPosition { after, is_finally: false })
    }

    /// Charges the events of one attempt for the position. Otherwise, a matrix or retries could
    /// repeat a long list without limit.
    pub(crate) fn charge(position: Option<&TaskPosition>, budget: &Budget) -> Result<(), Exceeded> {
        position.map_or(Ok(()), |position| budget.charge(&position.after))
    }

    /// Charges the prefix `path` of a child Pipeline for all its dependencies. The size of the
    /// Pipeline only covers their names, but the events of skipped tasks also show the prefix.
    pub(crate) fn charge_prefixes(
        pipeline: &PipelineState,
        path: &str,
        budget: &Budget,
    ) -> Result<(), Exceeded> {
        let graph = &pipeline.graph;
        let count: usize = (0..graph.len()).map(|task| graph.predecessors(task).len()).sum();
        budget.charge_size(count.saturating_mul(path.len()))
    }

    /// Adds the position to an event, if its kind has these keys.
    pub(crate) fn add_to(&self, event: &mut Event) {
        if matches!(event.kind, Kind::TaskStart | Kind::TaskEnd | Kind::TaskSkip) {
            event.after.clone_from(&self.after);
            event.finally = self.is_finally;
        }
    }
}

impl Run {
    /// Returns the position of a task of the current PipelineRun.
    pub(crate) fn position_of(&self, index: usize) -> Option<TaskPosition> {
        let pipeline = self.pipeline.as_ref()?;
        TaskPosition::new(pipeline, &self.path, index)
    }

    /// Adds the position of a task of the current PipelineRun to an event about this task.
    pub(crate) fn add_position(&self, index: usize, event: &mut Event) {
        if let Some(position) = self.position_of(index) {
            position.add_to(event);
        }
    }
}
