//! Handles the restrictions that a PipelineRun sets for a task that runs a nested Pipeline.
//!
//! Tekton gives no `podTemplate` to custom tasks, and no `taskRunSpecs` to child PipelineRuns. Their
//! steps would silently run with fewer restrictions than the run has asked for.

use crate::budget::Budget;
use crate::k8s::PodTemplate;
use crate::params::task_replacements;
use crate::rejection::Rejection;
use crate::substitute::apply_to_pod_template;
use crate::v1::{Param, PipelineRun, PipelineTaskRunSpec};

/// The annotation of a CustomRun that contains its [`requested_isolation`] as JSON.
pub const ISOLATION_ANNOTATION: &str = "tenon.dev/isolation";

/// Returns a podTemplate with only the fields `hostUsers` and `runtimeClassName` that apply to a
/// PipelineTask, or `None` if neither is set. As for a TaskRun, inserts the `params` of the task.
pub fn requested_isolation(
    run: &PipelineRun,
    pipeline_task: &str,
    params: &[Param],
    budget: &Budget,
) -> Result<Option<PodTemplate>, Rejection> {
    let entries = entries_of(run, pipeline_task).rev();
    let templates = entries.filter_map(|entry| entry.pod_template.as_ref());
    let mut templates = templates.chain(&run.spec.task_run_template.pod_template);
    let host_users = templates.clone().find_map(|template| template.host_users);
    let runtime_class_name = templates.find_map(|template| template.runtime_class_name.clone());
    if host_users.is_none() && runtime_class_name.is_none() {
        return Ok(None);
    }
    let mut isolation = PodTemplate { host_users, runtime_class_name, ..PodTemplate::default() };
    apply_to_pod_template(&mut isolation, &task_replacements(&[], params, budget));
    budget.charge(&isolation)?;
    // The nested Pipeline would insert its own params, and could so remove the request.
    if isolation.runtime_class_name.as_ref().is_some_and(|name| name.contains("$(")) {
        let message = format!(
            "the runtimeClassName for the task {pipeline_task:?} contains an unknown variable; pass \
             its value in the params of the task"
        );
        return Err(Rejection::user("CreateRunFailed", message));
    }
    Ok(Some(isolation))
}

/// Returns a warning if `taskRunSpecs` sets resources for a PipelineTask that has no steps of its own.
pub fn ignored_resources_warning(run: &PipelineRun, pipeline_task: &str) -> Option<&'static str> {
    let has_resources = entries_of(run, pipeline_task).any(|entry| {
        entry.compute_resources.is_some()
            || !entry.step_specs.is_empty()
            || !entry.sidecar_specs.is_empty()
    });
    has_resources.then_some(
        "warning: the computeResources in taskRunSpecs have no effect, because this task has no steps \
         of its own; to limit a nested Pipeline, set them on its steps",
    )
}

fn entries_of<'a>(
    run: &'a PipelineRun,
    pipeline_task: &str,
) -> impl DoubleEndedIterator<Item = &'a PipelineTaskRunSpec> + Clone {
    run.spec.task_run_specs.iter().filter(move |entry| entry.pipeline_task_name == pipeline_task)
}
