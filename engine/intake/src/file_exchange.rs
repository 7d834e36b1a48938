//! Recognizes the pipelines of `tenon init` whose jobs pass files on to later jobs.
//!
//! Each of these jobs writes only to its own directory in the workspace, and reads only from the jobs
//! that it waits for. Separate copies of the workspace therefore give the same result as a shared one.

use tenon_engine::{RunObject, Submission};
use tenon_job_shell::JOB;
use tenon_tekton::v1::{PipelineTask, Step};

/// The directory of the workspace that contains the directories of all jobs.
const EXCHANGE_DIRECTORY: &str = ".tenon-artifacts";

/// Returns whether imported jobs pass files on, and nothing else but the checkout writes to a workspace.
pub fn only_exchanges_files(submission: &Submission) -> bool {
    let RunObject::PipelineRun(run) = &submission.run else { return false };
    let referenced = submission.referenced_pipeline().map(|pipeline| &pipeline.spec);
    let Some(spec) = run.spec.pipeline_spec.as_ref().or(referenced) else { return false };
    let tasks = || spec.tasks.iter().chain(&spec.finally);
    let mut bindings = tasks().flat_map(|task| &task.workspaces);
    bindings.any(|binding| binding.sub_path == EXCHANGE_DIRECTORY) && tasks().all(is_independent)
}

fn is_independent(task: &PipelineTask) -> bool {
    let Some(embedded) = &task.task_spec else {
        return task.workspaces.is_empty() && task.pipeline_spec.is_none();
    };
    let (spec, is_job) = (&embedded.task_spec, embedded.metadata.annotations.contains_key(JOB));
    let is_read_only = |name: &str| {
        spec.workspaces.iter().any(|declared| declared.name == name && declared.read_only)
    };
    // A task without bindings can get the workspaces of the run by naming them.
    if task.workspaces.is_empty() {
        return serde_json::to_string(spec).is_ok_and(|json| !json.contains("$(workspaces"));
    }
    spec.steps.iter().all(is_checkout)
        || task.workspaces.iter().all(|binding| {
            is_read_only(&binding.name) || (is_job && binding.sub_path == EXCHANGE_DIRECTORY)
        })
}

fn is_checkout(step: &Step) -> bool {
    step.r#ref.as_ref().is_some_and(|reference| reference.resolver == tenon_steps::RESOLVER)
}
