//! Finds the workspaces of which the tasks of a run get clean copies (`tenon.dev/clean-copy`).

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::Submission;
use tenon_engine::command::RunObject;
use tenon_engine::declared_paths::CLEAN_COPY;
use tenon_tekton::v1::PipelineTask;

/// Returns the workspaces that a task only sees as a copy, by their names in the task. `task` is
/// `None` for a TaskRun. Annotations that the task inherits do not count.
pub fn own_clean_copies<'a>(
    submission: &'a Submission,
    task: Option<&'a PipelineTask>,
) -> Vec<&'a str> {
    let (own, reference) = match (task, &submission.run) {
        (Some(task), _) => {
            (task.task_spec.as_ref().map(|spec| &spec.metadata.annotations), &task.task_ref)
        }
        (None, RunObject::TaskRun(run)) => (Some(&run.metadata.annotations), &run.spec.task_ref),
        (None, RunObject::PipelineRun(_)) => return Vec::new(),
    };
    let referenced = reference.as_ref().and_then(|found| submission.tasks.get(&found.name));
    let own = own.filter(|annotations| annotations.contains_key(CLEAN_COPY));
    own.or(referenced.map(|found| &found.metadata.annotations))
        .into_iter()
        .flat_map(names)
        .collect()
}

/// Returns the workspaces of a run of which any task may get a copy.
pub fn clean_copies(submission: &Submission) -> BTreeSet<&str> {
    let pipelines = submission.pipelines.values();
    let mut requested: BTreeSet<&str> = names(&submission.run.metadata().annotations).collect();
    requested.extend(submission.tasks.values().flat_map(|task| names(&task.metadata.annotations)));
    requested.extend(pipelines.clone().flat_map(|pipeline| names(&pipeline.metadata.annotations)));
    let RunObject::PipelineRun(run) = &submission.run else { return requested };
    let settings = run.spec.task_run_specs.iter().filter_map(|spec| spec.metadata.as_ref());
    requested.extend(settings.flat_map(|metadata| names(&metadata.annotations)));
    let specs = run.spec.pipeline_spec.iter().chain(pipelines.map(|pipeline| &pipeline.spec));
    let mut copied = requested.clone();
    for task in specs.flat_map(|spec| spec.tasks.iter().chain(&spec.finally)) {
        let mut own: BTreeSet<&str> = BTreeSet::new();
        own.extend(task.task_spec.iter().flat_map(|spec| names(&spec.metadata.annotations)));
        for binding in task.workspaces.iter().filter(|binding| !binding.workspace.is_empty()) {
            if own.remove(binding.name.as_str()) || requested.contains(binding.name.as_str()) {
                copied.insert(&binding.workspace);
            }
        }
        copied.extend(own);
    }
    copied
}

pub(crate) fn names(annotations: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let names = annotations.get(CLEAN_COPY).into_iter().flat_map(|names| names.split(','));
    names.map(str::trim).filter(|name| !name.is_empty())
}
