//! Hints for users about workspaces without a directory, and about workspaces whose files do not
//! reach the next task.

use tenon_engine::command::RunObject;
use tenon_tekton::budget::Budget;
use tenon_tekton::v1::PipelineTask;

use super::single_task::uses_workspace;
use super::unused::pipeline_of;
use super::{PreparedRun, RequestOrigin, RunRequest};

/// Returns hints for the user about a PipelineRun's workspaces. `is_new_run` means that the run was
/// generated rather than written by the user. In that case, unbound workspaces get no hint, because
/// an error reports them.
pub(super) fn find(request: &RunRequest, prepared: &PreparedRun, is_new_run: bool) -> Vec<String> {
    let RunObject::PipelineRun(run) = &prepared.submission.run else { return Vec::new() };
    let Some(pipeline) = pipeline_of(&prepared.submission) else { return Vec::new() };
    let tasks = || pipeline.tasks.iter().chain(&pipeline.finally);
    // All tasks are searched for each workspace. A huge run gets no hints.
    let budget = Budget::new();
    let size = budget.charge_reading(pipeline).unwrap_or(usize::MAX);
    if budget.charge_operations(size.saturating_mul(4 * run.spec.workspaces.len())).is_err() {
        return Vec::new();
    }
    let mut hints = Vec::new();
    for binding in run.spec.workspaces.iter().filter(|binding| binding.empty_dir.is_some()) {
        let users = tasks().filter(|task| uses_workspace(task, &binding.name));
        let users: Vec<&str> = users.map(|task: &PipelineTask| task.name.as_str()).collect();
        if users.len() > 1 {
            let name = &binding.name;
            hints.push(format!(
                "workspace {name} is an emptyDir, so each of the tasks {} gets an empty directory of its own; {}",
                users.join(", "),
                request.front.shared_directory(name)
            ));
        }
    }
    let declared = pipeline.workspaces.iter().filter(|declared| !declared.optional);
    let is_bound = |name: &str| run.spec.workspaces.iter().any(|binding| binding.name == name);
    for declared in declared.filter(|declared| !is_bound(&declared.name)) {
        if request.front == RequestOrigin::CommandLine && !is_new_run {
            hints.push(format!(
                "the run binds nothing to the workspace {}: {}",
                declared.name,
                suggest_sources(&declared.name)
            ));
        }
    }
    hints
}

/// Returns a hint on how to bind a workspace on the command line. The hint suggests a copy, because
/// the first task often clears its workspace before cloning a repository.
pub(super) fn suggest_sources(name: &str) -> String {
    format!(
        "-w {name}=.:copy uses a copy of this directory, and -w {name}=claim an empty directory that exists until the \
         run ends"
    )
}
