//! The identity that the tasks of a rerun share with the tasks that it keeps.
//!
//! A kept task may have used the name, the UID or the ID of its run, for example in a path or an
//! image tag. A rerun that keeps anything therefore has the same name, and its tasks see the same
//! UID and ID. Its objects and events have their own UIDs and ID.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tenon_tekton::v1::PipelineRun;

use super::Rerun;
use crate::{Engine, RunId, Submission, Time};

/// The texts with which a definition reads the name of its run, or a name that is derived from it.
const NAME_READERS: [&str; 4] =
    ["context.pipelineRun.name", "context.taskRun.name", "TENON_TASK_RUN", "fieldPath"];

/// The values by which the tasks of a chain of reruns know their run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Identity {
    /// The latest run of the chain that has kept nothing. This is the value of `TENON_RUN_ID`.
    pub run: RunId,
    /// The value of `$(context.pipelineRun.uid)`.
    pub uid: String,
    /// The number of reruns since `run`, including this one.
    pub reruns: u32,
}

impl Identity {
    /// Returns the identity for the rerun of an ended run.
    pub(super) fn after(ended: &Submission, run: &PipelineRun) -> Identity {
        match ended.rerun.as_ref().and_then(|rerun| rerun.identity.as_ref()) {
            Some(same) => Identity { reruns: same.reruns.saturating_add(1), ..same.clone() },
            None => Identity { run: ended.run_id, uid: run.metadata.uid.clone(), reruns: 1 },
        }
    }
}

impl Rerun {
    /// For each run that has executed kept tasks, returns the time from its submission to the end of
    /// the last of these tasks.
    pub fn kept_periods(&self) -> Vec<(Time, Time)> {
        let mut ends: BTreeMap<RunId, Time> = BTreeMap::new();
        for (task, task_run) in self.task_runs() {
            let of_task = || self.keep.get(task).map(|task| task.ran_in);
            let run = task_run.source.as_ref().map(|source| source.run).or_else(of_task);
            if let Some((run, ended)) = run.zip(task_run.ended) {
                let end = ends.entry(run).or_default();
                *end = ended.max(*end);
            }
        }
        // The status of a TaskRun only has whole seconds.
        let to_period = |(run, end): (RunId, Time)| {
            (Time(run.0.timestamp_ms().cast_signed()), end.plus_millis(1000))
        };
        ends.into_iter().map(to_period).collect()
    }
}

impl Submission {
    /// Returns whether a task could notice that a rerun has another name.
    pub fn reads_run_name(&self) -> bool {
        // An inline Pipeline or Task is named after its run.
        let of_inline = ["context.pipeline.name", "context.task.name"];
        self.mentions(&NAME_READERS) || self.mentions(&of_inline)
    }

    /// Returns whether a task could notice that a rerun has another name or UID.
    pub(super) fn reads_run_name_or_uid(&self) -> bool {
        self.reads_run_name() || self.mentions(&["context.pipelineRun.uid"])
    }

    fn mentions(&self, texts: &[&str]) -> bool {
        let all = json!([self.run, self.tasks, self.pipelines, self.step_actions]).to_string();
        texts.iter().any(|text| all.contains(text))
    }
}

/// Returns whether `definition` contains a value that a fresh run would not share with `run`, or
/// reads such a value when it starts. The Pipeline's variables must already be substituted.
pub(super) fn depends_on_identity(definition: &str, run: &PipelineRun, uid: &str) -> bool {
    let has_random_name = !run.metadata.generate_name.is_empty();
    definition.contains(uid)
        || ["TENON_RUN_ID", "fieldPath"].iter().any(|text| definition.contains(text))
        || has_random_name
            && (definition.contains(&run.metadata.name)
                || NAME_READERS.iter().any(|text| definition.contains(text)))
}

impl Engine {
    /// Returns the earlier run that a run repeats, and what it keeps. `None` if it is not a rerun.
    pub fn rerun_of(&self, run: RunId) -> Option<&Rerun> {
        self.runs.get(&run)?.materials.rerun.as_ref()
    }
}
