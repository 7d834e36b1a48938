//! Passes a request for isolation on to the tasks of nested Pipelines.
//!
//! Tekton gives no `podTemplate` to custom tasks, and no `taskRunSpecs` to child PipelineRuns. Their
//! steps would silently run with less isolation than the run has asked for.

use crate::k8s::PodTemplate;
use crate::v1::PipelineRun;

/// The annotation of a CustomRun that contains its [`requested_isolation`] as JSON.
pub const ISOLATION_ANNOTATION: &str = "tenon.dev/isolation";

/// Returns a podTemplate with only the fields `hostUsers` and `runtimeClassName` that apply to a
/// PipelineTask, or `None` if neither is set.
pub fn requested_isolation(run: &PipelineRun, pipeline_task: &str) -> Option<PodTemplate> {
    let entries = run.spec.task_run_specs.iter().rev();
    let entries = entries.filter(|entry| entry.pipeline_task_name == pipeline_task);
    let templates = entries.filter_map(|entry| entry.pod_template.as_ref());
    let mut templates = templates.chain(&run.spec.task_run_template.pod_template);
    let host_users = templates.clone().find_map(|template| template.host_users);
    let runtime_class_name = templates.find_map(|template| template.runtime_class_name.clone());
    let is_requested = host_users.is_some() || runtime_class_name.is_some();
    is_requested.then(|| PodTemplate { host_users, runtime_class_name, ..PodTemplate::default() })
}
