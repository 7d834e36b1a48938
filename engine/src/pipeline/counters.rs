//! Counters and lists for the tasks of a PipelineRun.
//!
//! These values could be computed from the states of all tasks. They are stored so that the time to
//! process the end of a task depends on the number of its successors, and not on the size of the
//! Pipeline.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::state::PipelineState;

/// Incrementally maintained statistics about a PipelineRun's tasks, which save the engine from
/// scanning all tasks on each change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskCounters {
    /// The number of tasks that have not ended, without `finally` tasks.
    pub(super) undone_dag: usize,
    /// The number of `finally` tasks that have not ended.
    pub(super) undone_finals: usize,
    /// The number of failed tasks whose failure prevents further tasks from starting.
    pub(super) stopping: usize,
    /// The number of active TaskRuns, CustomRuns and child PipelineRuns.
    pub(super) running: usize,
    /// The tasks to re-examine because they may have become ready to start, as positions in the
    /// topological order. Excludes `finally` tasks.
    stale: BTreeSet<usize>,
    /// The position of each task in the topological order of the dependency graph.
    places: Vec<usize>,
    /// The tasks that are skipped, but have no `task-skip` event yet.
    pub(super) untold: BTreeSet<usize>,
}

impl TaskCounters {
    /// Returns whether all stored indexes refer to existing tasks. If not, the loaded state is
    /// damaged.
    pub(super) fn has_valid_indexes(&self, dag: usize, tasks: usize) -> bool {
        self.places.len() == dag
            && self.places.iter().chain(&self.stale).all(|place| *place < dag)
            && self.untold.iter().all(|task| *task < tasks)
    }

    /// Returns the number of all unfinished tasks, including `finally` tasks.
    pub(super) fn undone(&self) -> usize {
        self.undone_dag + self.undone_finals
    }
}

impl PipelineState {
    /// Computes the counters of a new PipelineRun, after all tasks and their order have been set.
    pub(crate) fn init_counters(&mut self) {
        let mut places = vec![0; self.order.len()];
        for (place, task) in self.order.iter().enumerate() {
            places[*task] = place;
        }
        self.counters = TaskCounters {
            undone_dag: self.dag_len,
            undone_finals: self.tasks.len() - self.dag_len,
            stale: (0..places.len()).collect(),
            places,
            ..TaskCounters::default()
        };
        for task in 0..self.tasks.len() {
            self.update_counters(task);
        }
    }

    /// Updates the counters after a task's state may have changed, and marks its successors for
    /// rechecking. If the task stops the run, marks all tasks.
    pub(crate) fn update_counters(&mut self, index: usize) {
        let is_dag = index < self.dag_len;
        let state = &mut self.tasks[index];
        let (was_done, did_stop) = state.counted;
        let (is_done, stops) = (state.is_done(), is_dag && state.stops_the_run());
        state.counted = (is_done, stops);
        let tells = state.skip.is_some() || state.invalid.is_some() || state.kept.is_some();
        if tells && !state.skip_told {
            self.counters.untold.insert(index);
        }
        let undone = match is_dag {
            true => &mut self.counters.undone_dag,
            false => &mut self.counters.undone_finals,
        };
        match (was_done, is_done) {
            (false, true) => *undone -= 1,
            (true, false) => *undone += 1,
            _ => {}
        }
        match (did_stop, stops) {
            (false, true) => self.counters.stopping += 1,
            (true, false) => self.counters.stopping -= 1,
            _ => {}
        }
        if !did_stop && stops && self.counters.stopping == 1 {
            self.recheck_all_tasks();
        }
        if is_dag {
            self.recheck_successors(index);
        }
    }

    /// Marks all tasks except `finally` tasks to be rechecked for whether they can start.
    pub(crate) fn recheck_all_tasks(&mut self) {
        self.counters.stale = (0..self.order.len()).collect();
    }

    /// Marks a task's direct successors to be rechecked for whether they can start.
    fn recheck_successors(&mut self, index: usize) {
        let TaskCounters { stale, places, .. } = &mut self.counters;
        stale.extend(self.graph.successors(index).iter().map(|task| places[*task]));
    }

    /// Pops the next task that is marked for rechecking, in topological order.
    pub(super) fn next_task_to_check(&mut self) -> Option<usize> {
        let place = self.counters.stale.pop_first()?;
        self.order.get(place).copied()
    }
}

#[cfg(test)]
impl PipelineState {
    /// Checks that the counters match the actual states of all tasks.
    pub(super) fn check_counters(&self, task_runs: &[crate::taskrun::TaskRunState]) {
        use super::skip::{TaskDecision, decide_task};
        let undone = |tasks: &[super::PipelineTaskState]| {
            tasks.iter().filter(|task| !task.is_done()).count()
        };
        assert_eq!(self.counters.undone_dag, undone(self.dag()));
        assert_eq!(self.counters.undone_finals, undone(self.finally_tasks()));
        assert_eq!(self.counters.stopping, self.dag().iter().filter(|t| t.stops_the_run()).count());
        assert_eq!(
            self.counters.running,
            self.tasks.iter().map(|task| task.running).sum::<usize>()
        );
        if self.is_halted() {
            return;
        }
        assert!(self.counters.stale.is_empty());
        let mut again = self.clone();
        for index in self.order.clone() {
            let state = &self.tasks[index];
            if state.is_scheduled() || state.invalid.is_some() {
                continue;
            }
            let fate =
                decide_task(&mut again, task_runs, index, self.is_stopping(), &Default::default());
            match state.skip {
                Some(skip) => assert_eq!(fate, TaskDecision::Skip(skip)),
                None => assert_eq!(fate, TaskDecision::Wait),
            }
        }
    }
}
