//! Finds the successful rows of the matrices that a rerun repeats.
//!
//! The objects of a rerun only contain the rows that it has executed. They fill the gaps between
//! its kept rows in order. Results are aggregated in the order of the TaskRuns' names, and a rerun
//! can have a new name. A kept row therefore gets the name that it would have had in the latest
//! run, and remembers its real name in [`KeptTaskRun::source`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::Object;
use tenon_tekton::names::task_run_names;
use tenon_tekton::v1::PipelineRun;

use super::{KeptTaskRun, Rerun, find_ends};
use crate::{RunId, Submission};

/// One entry for each combination of a matrix, in their order. `None` is a row that runs again.
pub type KeptRows = Vec<Option<KeptTaskRun>>;

/// The TaskRun that has executed a kept row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RowSource {
    /// The run to which the TaskRun belongs.
    pub run: RunId,
    /// The name of the TaskRun in that run.
    pub task_run: String,
}

impl Rerun {
    /// Adds the successful rows of the ended run, and the rows that it has kept itself. The tasks in
    /// `self.keep` must be those that need not run again.
    pub(super) fn add_rows(&mut self, ended: &Submission, run: &PipelineRun, objects: &[Object]) {
        self.rows = ended.rerun.as_ref().map(|earlier| earlier.rows.clone()).unwrap_or_default();
        for (task, executed) in find_executed_rows(self, run, objects) {
            let inherited = self.rows.remove(task);
            let merged = inherited.and_then(|rows| fill_gaps(rows, &executed, run, task));
            match (self.keep.get_mut(task), merged) {
                (Some(kept), Some(rows)) => kept.task_runs = rows.into_iter().flatten().collect(),
                // Its successful rows need their sources if its failed rows are repeated later.
                (Some(kept), None) if kept.has_failed() => {
                    kept.task_runs = executed.into_iter().flatten().collect();
                }
                (Some(_), None) => {}
                (None, merged) => {
                    let rows = merged.unwrap_or(executed);
                    if rows.iter().any(Option::is_some) {
                        self.rows.insert(task.to_owned(), rows);
                    }
                }
            }
        }
    }

    /// Returns the run and the real name of each kept TaskRun, including kept rows.
    pub(super) fn sources(&self) -> impl Iterator<Item = (RunId, &str)> {
        let of_tasks = self.keep.values().flat_map(|task| {
            let own = task.task_runs.iter().filter(|task_run| task_run.source.is_none());
            own.map(|task_run| (task.ran_in, task_run.name.as_str()))
        });
        let rows = self.task_runs().filter_map(|(_, task_run)| task_run.source.as_ref());
        of_tasks.chain(rows.map(|source| (source.run, source.task_run.as_str())))
    }

    /// Returns all kept TaskRuns, including kept rows, each with the name of its task.
    pub fn task_runs(&self) -> impl Iterator<Item = (&str, &KeptTaskRun)> {
        let of_tasks = self.keep.iter().flat_map(|(name, task)| {
            task.task_runs.iter().map(move |task_run| (name.as_str(), task_run))
        });
        let rows = self.rows.iter().flat_map(|(name, rows)| {
            rows.iter().flatten().map(move |task_run| (name.as_str(), task_run))
        });
        of_tasks.chain(rows)
    }

    /// Stops keeping these TaskRuns of the earlier run, and the tasks that depend on them.
    /// `task_runs` contains their names by task. Of a matrix with kept rows, the other rows stay.
    pub fn repeat_task_runs(
        &mut self,
        task_runs: &BTreeMap<String, BTreeSet<String>>,
        objects: &[Object],
    ) {
        let mut whole_tasks = BTreeSet::new();
        for (task, names) in task_runs {
            self.keep_only_successful_rows(task);
            let rows = self.rows.get_mut(task).map_or(&mut [][..], Vec::as_mut_slice);
            let is_repeated =
                |source: &RowSource| source.run == self.of && names.contains(&source.task_run);
            for row in &mut *rows {
                row.take_if(|row| row.source.as_ref().is_none_or(is_repeated));
            }
            if rows.iter().all(Option::is_none) || rows.iter().all(Option::is_some) {
                whole_tasks.insert(task.clone());
            }
        }
        self.repeat(&whole_tasks, objects);
    }

    /// Removes a task from `keep`, and moves its successful rows to `rows` if they have sources.
    pub(super) fn keep_only_successful_rows(&mut self, task: &str) {
        let kept = self.keep.remove(task).map(|kept| kept.task_runs).unwrap_or_default();
        let rows: KeptRows = kept.into_iter().map(|row| (!row.has_failed).then_some(row)).collect();
        if rows.iter().flatten().any(|row| row.source.is_some()) {
            self.rows.insert(task.to_owned(), rows);
        }
    }
}

/// Returns the children that each task has created in the earlier run. Those that have not succeeded
/// are `None`, unless their task is kept.
fn find_executed_rows<'a>(
    rerun: &Rerun,
    run: &'a PipelineRun,
    objects: &[Object],
) -> BTreeMap<&'a str, KeptRows> {
    let ends = find_ends(objects);
    let mut tasks: BTreeMap<&str, KeptRows> = BTreeMap::new();
    for child in run.status.iter().flat_map(|status| &status.child_references) {
        let is_kept = rerun.keep.contains_key(&child.pipeline_task_name);
        let end = ends.get(child.name.as_str()).filter(|end| is_kept || end.has_succeeded());
        tasks.entry(&child.pipeline_task_name).or_default().push(end.map(|end| {
            let source = Some(RowSource { run: rerun.of, task_run: child.name.clone() });
            KeptTaskRun { source, ..end.to_kept(&child.name) }
        }));
    }
    tasks
}

/// Puts the rows that `run` has executed between those that it has kept. Returns `None` if their
/// number does not fit.
fn fill_gaps(
    mut rows: KeptRows,
    executed: &KeptRows,
    run: &PipelineRun,
    task: &str,
) -> Option<KeptRows> {
    let names = task_run_names(&run.metadata.name, task, rows.len());
    let mut executed = executed.iter();
    for (row, name) in rows.iter_mut().zip(names) {
        match row {
            Some(kept) => kept.name = name,
            None => row.clone_from(executed.next()?),
        }
    }
    executed.next().is_none().then_some(rows)
}
