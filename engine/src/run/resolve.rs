//! Replaces the references of a run to Tasks and Pipelines by the objects themselves, and checks
//! everything that can be checked before the first task starts.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenon_tekton::budget::Budget;
use tenon_tekton::hosts::narrow_hosts;
use tenon_tekton::pipelinerun::{
    PreparedPipelineRun, ResolvedTask, check_applied, check_tasks, is_custom_task, prepare,
};
use tenon_tekton::pod::claim_templates;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::substitute::Replacements;
use tenon_tekton::trusted::is_own_annotation;
use tenon_tekton::v1::{Param, Pipeline, PipelineRun, PipelineSpec, PipelineTask, TaskRef};
use tenon_url_credentials::redact;

use super::RunInputs;
use super::child_pipelines::is_pipeline;
use super::submit::Tasks;
use crate::build_key::BuildDefinition;
use crate::pipeline::{FailFast, PipelineState, PipelineTaskState};
use crate::rerun::Rerun;
use crate::resolved::{
    self, ResolvedReference, child_pipeline_reference, pipeline_run_reference, task_reference,
};
use crate::taskrun::not_found;

pub(crate) type Pipelines = BTreeMap<String, Pipeline>;

/// Returns the Task to which a reference refers. The error says why there is no such Task.
pub(super) fn resolve_task(
    reference: &TaskRef,
    tasks: &Tasks,
    resolved: &BTreeMap<String, ResolvedReference>,
) -> Result<ResolvedTask, String> {
    let task = match reference.resolver.is_empty() {
        true => tasks.get(&reference.name).ok_or_else(|| not_found("tasks", &reference.name)),
        false => {
            let reference = task_reference(reference);
            tasks
                .get(&reference.key())
                .ok_or_else(|| resolved::missing_object_message(resolved, &reference))
        }
    }?;
    Ok(ResolvedTask {
        name: Some(task.metadata.name.clone()),
        spec: task.spec.clone(),
        labels: task.metadata.labels.clone(),
        annotations: task
            .metadata
            .annotations
            .iter()
            .filter(|(key, _)| !is_own_annotation(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect(),
    })
}

/// Resolves the Pipeline that a PipelineRun executes, and returns its name and spec. Also copies
/// the Pipeline's labels and annotations to the PipelineRun. For an embedded Pipeline, returns the
/// run's name and `None`.
///
/// The Pipeline's list of hosts also applies if the run has its own.
pub(crate) fn resolve_pipeline<'a>(
    object: &mut PipelineRun,
    pipelines: &'a Pipelines,
    resolved: &BTreeMap<String, ResolvedReference>,
    budget: &Budget,
) -> Result<(String, Option<&'a PipelineSpec>), Rejection> {
    let name = object.metadata.name.clone();
    let namespace = object.metadata.namespace.clone();
    let missing = |why: String| {
        let message =
            format!("Error retrieving pipeline for pipelinerun {namespace}/{name}: {why}");
        Rejection::new("CouldntGetPipeline", message)
    };
    let Some(reference) = &object.spec.pipeline_ref else {
        if object.spec.pipeline_spec.is_none() {
            let why = format!("pipelineRun {name} not providing PipelineRef or PipelineSpec");
            return Err(missing(why));
        }
        return Ok((name, None));
    };
    let pipeline = match reference.resolver.is_empty() {
        true => pipelines.get(&reference.name).ok_or_else(|| {
            let why = no_such_pipeline(&reference.name);
            missing(format!("error when getting Pipeline for PipelineRun {name}: {why}"))
        }),
        false => {
            let reference = pipeline_run_reference(object, reference, budget);
            budget.check()?;
            pipelines.get(&reference.key()).ok_or_else(|| {
                missing(not_resolved(&resolved::missing_object_message(resolved, &reference)))
            })
        }
    }?;
    budget.charge(&pipeline.metadata)?;
    let metadata = &mut object.metadata;
    for (key, value) in &pipeline.metadata.labels {
        let labels = &mut metadata.labels;
        labels.entry(key.clone()).or_insert_with(|| value.clone());
    }
    for (key, value) in &pipeline.metadata.annotations {
        if key != "kubectl.kubernetes.io/last-applied-configuration" && !is_own_annotation(key) {
            let annotations = &mut metadata.annotations;
            annotations.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    narrow_hosts(&mut metadata.annotations, &pipeline.metadata.annotations, budget)?;
    let label = "tekton.dev/pipeline".to_owned();
    let found = pipeline.metadata.name.clone();
    metadata.labels.insert(label, found.clone());
    Ok((found, Some(&pipeline.spec)))
}

fn no_such_pipeline(name: &str) -> String {
    let why = not_found("pipelines", name);
    format!("tekton client cannot get pipeline {name} from local cluster: {why}")
}

fn not_resolved(why: &str) -> String {
    format!("resolver failed to get Pipeline : {why}")
}

/// Checks that the Pipeline to which a PipelineTask refers exists.
fn check_pipeline_task(
    run: &PipelineRun,
    pipeline: &str,
    task: &PipelineTask,
    pipelines: &Pipelines,
    resolved: &BTreeMap<String, ResolvedReference>,
    budget: &Budget,
) -> Result<(), Rejection> {
    let Some(reference) = &task.pipeline_ref else { return Ok(()) };
    let why = if reference.resolver.is_empty() {
        (!pipelines.contains_key(&reference.name)).then(|| no_such_pipeline(&reference.name))
    } else {
        let error = resolved.get(&child_pipeline_reference(run, task, reference, budget).key());
        let error = error.and_then(|found| found.error.as_ref());
        error.map(|error| not_resolved(&format!("error requesting remote resource: {error}")))
    };
    why.map_or(Ok(()), |why| {
        let name = reference_name(&reference.name, &reference.resolver, &reference.params);
        let message = format!(
            "Pipeline {}/{pipeline} can't be Run; it contains child Pipelines that don't exist: Couldn't retrieve Pipeline \"{name}\": {why}",
            run.metadata.namespace
        );
        Err(Rejection::new("CouldntGetPipeline", message))
    })
}

/// Validates the PipelineRun and creates the initial state of its tasks.
pub(super) fn resolve(
    state: &mut PipelineState,
    pipeline: &str,
    spec: &PipelineSpec,
    (tasks, pipelines): (&Tasks, &Pipelines),
    materials: &RunInputs,
    rerun: Option<&Rerun>,
) -> Result<(), Rejection> {
    let budget = &materials.budget;
    materials.check_run(&state.object, pipeline)?;
    let identity = rerun.and_then(|rerun| rerun.identity.as_ref());
    let uid = &mut state.object.metadata.uid;
    let own_uid = identity.map(|identity| std::mem::replace(uid, identity.uid.clone()));
    let prepared = prepare(&state.object, spec, pipeline, &materials.flags, budget);
    if let Some(uid) = own_uid {
        state.object.metadata.uid = uid;
    }
    let original = spec;
    let PreparedPipelineRun { spec, mut workspaces, tasks: graph, finally: _ } = prepared?;
    if let Some(identity) = identity {
        // The remaining variables of a subPath are substituted when its task starts.
        let mut with = Replacements::new(budget);
        with.set("context.pipelineRun.uid", identity.uid.clone());
        workspaces.iter_mut().for_each(|binding| with.apply_to(&mut binding.sub_path));
    }
    if let Some(claims) = rerun.and_then(|rerun| rerun.claims.as_ref()) {
        claim_templates(&mut workspaces, &claims.uid);
    }
    state.spec = Some(budget.copy(&spec)?);
    let metadata = &state.object.metadata;
    check_applied(&spec, &format!("{}/{pipeline}", metadata.namespace), &materials.flags)?;
    let mut resolved = BTreeMap::new();
    for task in spec.tasks.iter().chain(&spec.finally) {
        let known = (tasks, &materials.resolved);
        if let Some(found) =
            resolve_pipeline_task(task, known, &metadata.namespace, pipeline, budget)?
        {
            resolved.insert(task.name.clone(), found);
        }
        check_pipeline_task(&state.object, pipeline, task, pipelines, &materials.resolved, budget)?;
        materials.check_pipeline_task(&state.object, task)?;
    }
    let pipeline_task = spec.tasks.iter().chain(&spec.finally).find(|task| is_pipeline(task));
    if let Some(task) = pipeline_task.filter(|_| materials.delegated) {
        let message = format!(
            "pipeline task {:?} refers to a Pipeline, which is not supported on a Kubernetes cluster: run it without one",
            task.name
        );
        return Err(Rejection::user("PipelineValidationFailed", message));
    }
    check_tasks(&state.object, original, &spec, &resolved, &materials.flags, budget)?;
    let mut builds = BTreeMap::new();
    for task in original.tasks.iter().chain(&original.finally) {
        let Some(found) = resolved.get(&task.name) else { continue };
        let build = BuildDefinition::new((&state.object, original), task, found, materials)?;
        builds.extend(build.map(|build| (task.name.as_str(), build)));
    }
    state.workspaces = workspaces;
    state.dag_len = spec.tasks.len();
    state.order = graph.topological_order();
    state.graph = graph;
    for task in spec.tasks.into_iter().chain(spec.finally) {
        let found = resolved.remove(&task.name).map(Arc::new);
        state.index.insert(task.name.clone(), state.tasks.len());
        let name = task.name.clone();
        let mut task = PipelineTaskState::new(task, found);
        task.build = builds.remove(name.as_str());
        let kept = rerun.and_then(|rerun| rerun.keep.get(&name));
        if let Some(kept) = kept.filter(|_| state.tasks.len() < state.dag_len) {
            task.use_earlier_result(kept.clone());
        }
        state.tasks.push(task);
    }
    state.init_counters();
    // On a Kubernetes cluster, only Tekton stops tasks.
    state.fail_fast = FailFast::from_annotations(state)?.filter(|_| !materials.delegated);
    Ok(())
}

/// Returns the Task that a PipelineTask executes. `None` for custom tasks and child Pipelines.
pub(crate) fn resolve_pipeline_task(
    task: &PipelineTask,
    (tasks, resolved): (&Tasks, &BTreeMap<String, ResolvedReference>),
    namespace: &str,
    pipeline: &str,
    budget: &Budget,
) -> Result<Option<ResolvedTask>, Rejection> {
    if is_custom_task(task) {
        return Ok(None);
    }
    if is_pipeline(task) {
        return Ok(None);
    }
    if let Some(reference) = &task.task_ref {
        let found = resolve_task(reference, tasks, resolved).map_err(|why| {
            let name = reference_name(&reference.name, &reference.resolver, &reference.params);
            let message = format!(
                "Pipeline {namespace}/{pipeline} can't be Run; it contains Tasks that don't exist: Couldn't retrieve Task \"{name}\": {why}"
            );
            Rejection::new("CouldntGetTask", message)
        })?;
        budget.charge(&found)?;
        return Ok(Some(found));
    }
    let embedded = task.task_spec.as_ref();
    let spec = embedded.map(|embedded| budget.copy(&embedded.task_spec)).transpose()?;
    Ok(Some(ResolvedTask { spec: spec.unwrap_or_default(), ..ResolvedTask::default() }))
}

/// Returns the display name of a referenced Task or Pipeline for use in messages. For an unnamed
/// reference, uses the same description as Tekton.
fn reference_name(name: &str, resolver: &str, params: &[Param]) -> String {
    if !name.is_empty() {
        return redact(name);
    }
    let mut text = format!("resolver type {resolver}\n");
    for param in params.iter().filter(|param| matches!(&*param.name, "name" | "url")) {
        let value = param.value.as_str().unwrap_or_default();
        text += &format!("{} = {}\n", param.name, redact(value));
    }
    text
}
