//! The serialized state of a run, which coordinators store at persist points and send in Raft
//! snapshots. An engine that loads the state continues exactly like the original one.
//!
//! The first byte is the version of the format. The rest is JSON. It is not compressed, because the
//! caller can compress many runs together more efficiently.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::pipelinerun::ResolvedTask;

use crate::codes;
use crate::pipeline::Child;
use crate::run::Run;

/// The version of the data format that this build reads and writes.
const VERSION: u8 = 1;

/// The reasons why the stored state of a run cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The data is empty.
    #[error("the state of a run is empty")]
    Empty,
    /// The data was written by a build that uses another version of the format.
    #[error("the state of a run has version {0}; this build reads version {VERSION}")]
    Version(u8),
    /// The data does not match the format. Contains a description of the problem.
    #[error("the state of a run is damaged: {0}")]
    Damaged(String),
}

impl StateError {
    /// Returns the stable code of this error, which scripts can use.
    pub fn code(&self) -> &'static str {
        match self {
            StateError::Empty | StateError::Damaged(_) => codes::ENGINE_DAMAGED_STATE,
            StateError::Version(_) => codes::ENGINE_STATE_VERSION,
        }
    }
}

#[derive(Serialize)]
struct SerializedRun<'a> {
    run: &'a Run,
    resolved: BTreeMap<usize, &'a ResolvedTask>,
}

#[derive(Deserialize)]
struct DeserializedRun {
    run: Run,
    /// The resolved Tasks that differ from their PipelineTask's Task, keyed by TaskRun index. All
    /// other Tasks are stored only once.
    resolved: BTreeMap<usize, Arc<ResolvedTask>>,
}

/// Serializes a run's state as JSON. Returns `None` if serialization fails, which cannot happen for
/// a state produced by commands.
pub(crate) fn encode(run: &Run) -> Option<Vec<u8>> {
    let own = run.task_runs.iter().enumerate().filter(|(index, task_run)| {
        let shared = task_of_pipeline_task(run, *index);
        shared.is_none_or(|shared| !Arc::ptr_eq(shared, &task_run.resolved))
    });
    let resolved = own.map(|(index, task_run)| (index, task_run.resolved.as_ref())).collect();
    let mut bytes = vec![VERSION];
    serde_json::to_writer(&mut bytes, &SerializedRun { run, resolved }).ok()?;
    Some(bytes)
}

/// Loads the state of a run that [`encode`] has serialized.
pub(crate) fn decode(bytes: &[u8]) -> Result<Run, StateError> {
    let (version, json) = bytes.split_first().ok_or(StateError::Empty)?;
    if *version != VERSION {
        return Err(StateError::Version(*version));
    }
    let damaged = |error: &dyn std::fmt::Display| StateError::Damaged(error.to_string());
    let DeserializedRun { mut run, mut resolved } =
        serde_json::from_slice(json).map_err(|error| damaged(&error))?;
    run.check().map_err(|what| damaged(&what))?;
    for index in 0..run.task_runs.len() {
        let found = resolved.remove(&index).or_else(|| task_of_pipeline_task(&run, index).cloned());
        let found = found.ok_or_else(|| damaged(&"a TaskRun has no Task"))?;
        run.task_runs[index].resolved = found;
    }
    Ok(run)
}

/// Returns the Task of the PipelineTask that a TaskRun belongs to.
fn task_of_pipeline_task(run: &Run, index: usize) -> Option<&Arc<ResolvedTask>> {
    let task_run = &run.task_runs[index];
    run.pipeline_at_level(task_run.level)?.tasks.get(task_run.pipeline_task?)?.resolved.as_ref()
}

impl Run {
    /// Checks that all stored indexes refer to existing items, because the file could be damaged.
    fn check(&self) -> Result<(), &'static str> {
        let task_runs = self.task_runs.len();
        let tasks = |level: usize| self.pipeline_at_level(level).map_or(0, |it| it.tasks.len());
        let custom_runs = self.custom_runs.len();
        let known = self.by_name.values().chain(&self.queue).chain(&self.active);
        let mut known = known.chain(self.interruptions.keys());
        let child = |child: &Child| match child {
            Child::TaskRun(index) => *index < task_runs,
            Child::CustomRun(index) => *index < custom_runs,
            Child::Pipeline(index) => *index < self.inner.len(),
        };
        let inner_are_there = self.inner.iter().enumerate().all(|(index, inner)| {
            inner.parent.0 <= index
                && inner.parent.1 < tasks(inner.parent.0)
                && inner.pipeline().is_some()
        });
        let mut pipelines =
            (0..=self.inner.len()).filter_map(|level| self.pipeline_at_level(level));
        let children_are_there = pipelines.all(|pipeline| {
            let mut children = pipeline.tasks.iter().flat_map(|task| &task.children);
            children.all(child) && pipeline.has_valid_indexes()
        });
        let parents_are_there = self
            .task_runs
            .iter()
            .filter_map(|task_run| Some((task_run.level, task_run.pipeline_task?)))
            .chain(self.custom_runs.iter().map(|run| (run.level, run.pipeline_task)))
            .all(|(level, task)| task < tasks(level));
        if inner_are_there
            && known.all(|index| *index < task_runs)
            && children_are_there
            && parents_are_there
        {
            Ok(())
        } else {
            Err("an index is out of range")
        }
    }
}
