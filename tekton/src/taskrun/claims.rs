//! Predicts which PersistentVolumeClaims a task uses, before its Pod exists. If in doubt, the
//! answers include a claim.

use std::collections::BTreeSet;

use super::workspaces::used_workspaces;
use crate::flags::FeatureFlags;
use crate::k8s::Volume;
use crate::names::claim_name;
use crate::pipelinerun::ResolvedTask;
use crate::pod::clean_copy;
use crate::v1::{PipelineRun, PipelineTask, TaskRun, TaskSpec, WorkspaceBinding};

/// Returns the names of the claims that the Pod of a TaskRun can mount, or `None` for any claim.
pub fn claims_that_task_run_may_use<'a>(
    task_run: &'a TaskRun,
    spec: &'a TaskSpec,
    flags: &'a FeatureFlags,
) -> Option<BTreeSet<&'a str>> {
    let bindings =
        task_run.spec.workspaces.iter().chain(&flags.defaults.default_task_run_workspace_binding);
    let of_template = task_run.spec.pod_template.iter().flat_map(|template| &template.volumes);
    let volumes =
        spec.volumes.iter().chain(of_template).map(|volume| &volume.persistent_volume_claim);
    let claims = bindings.map(|binding| &binding.persistent_volume_claim).chain(volumes).flatten();
    claims.map(|claim| literal(&claim.claim_name)).collect()
}

/// Returns the names of the claims that a task of a PipelineRun can change, or `None` for any claim.
/// `bindings` are the workspaces of the run, and `resolved` is `None` unless the task runs a Task.
pub fn claims_that_task_may_write(
    run: &PipelineRun,
    bindings: &[WorkspaceBinding],
    task: &PipelineTask,
    resolved: Option<&ResolvedTask>,
) -> Option<BTreeSet<String>> {
    let mut workspaces = BTreeSet::new();
    let is_unchanged =
        |name: &str| resolved.is_some_and(|resolved| is_unchanged(run, task, resolved, name));
    for given in task.workspaces.iter().filter(|given| !is_unchanged(&given.name)) {
        workspaces.insert(if given.workspace.is_empty() {
            &*given.name
        } else {
            &*given.workspace
        });
    }
    if let Some(embedded) = &task.task_spec {
        let is_given = |name: &str| task.workspaces.iter().any(|given| given.name == name);
        let propagated = used_workspaces(&embedded.task_spec).ok()?.into_iter();
        workspaces.extend(propagated.filter(|name| !is_given(name) && !is_unchanged(name)));
    }
    // An embedded Pipeline can use all workspaces of the run.
    let is_written = |binding: &&WorkspaceBinding| {
        task.pipeline_spec.is_some() || workspaces.contains(&*binding.name)
    };
    let bound = bindings.iter().filter(is_written).filter_map(|binding| {
        match &binding.volume_claim_template {
            Some(template) => Some(claim_name(template, &binding.name, &run.metadata.uid)),
            None => Some(binding.persistent_volume_claim.as_ref()?.claim_name.clone()),
        }
    });
    let own = run.spec.task_run_specs.iter().filter(|spec| spec.pipeline_task_name == task.name);
    let templates =
        own.map(|spec| &spec.pod_template).chain([&run.spec.task_run_template.pod_template]);
    let of_templates = templates.flatten().flat_map(|template| &template.volumes);
    let volumes = resolved.iter().flat_map(|resolved| &resolved.spec.volumes).chain(of_templates);
    let claims = bound.chain(volumes.filter_map(writable_claim));
    claims.map(|name| literal(&name).is_some().then_some(name)).collect()
}

/// Returns whether a Task only reads one of its workspaces, or only gets a clean copy of it.
fn is_unchanged(
    run: &PipelineRun,
    task: &PipelineTask,
    resolved: &ResolvedTask,
    workspace: &str,
) -> bool {
    let spec = &resolved.spec;
    let of_steps = spec.steps.iter().map(|step| &step.volume_mounts);
    let of_sidecars = spec.sidecars.iter().map(|sidecar| &sidecar.volume_mounts);
    let of_template = spec.step_template.iter().map(|template| &template.volume_mounts);
    let mut mounts = of_steps.chain(of_sidecars).chain(of_template).flatten();
    if mounts.any(|mount| !mount.read_only && mount.name.contains("$(workspaces")) {
        return false;
    }
    let own = task
        .task_spec
        .as_ref()
        .map_or(&resolved.annotations, |embedded| &embedded.metadata.annotations);
    let copied =
        own.get(clean_copy::ANNOTATION).or(run.metadata.annotations.get(clean_copy::ANNOTATION));
    copied.is_some_and(|names| names.split(',').any(|name| name.trim() == workspace))
        || spec.workspaces.iter().any(|declared| declared.name == workspace && declared.read_only)
}

fn writable_claim(volume: &Volume) -> Option<String> {
    let claim = volume.persistent_volume_claim.as_ref().filter(|claim| !claim.read_only)?;
    Some(claim.claim_name.clone())
}

/// Returns a name unless it contains a variable.
fn literal(name: &str) -> Option<&str> {
    (!name.contains("$(")).then_some(name)
}
