//! Creates submissions from run objects: sets names and IDs, applies the params, workspaces and
//! timeout of the request, and adds the objects that the run can refer to.

use std::collections::BTreeMap;

use tenon_engine::command::{RunObject, Submission};
use tenon_engine::run_context::RunContext;
use tenon_engine::task_cache::recipe::MODE;
use tenon_engine::{RunId, trace_state};
use tenon_tekton::duration::GoDuration;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::load::Bundle;
use tenon_tekton::names::generated_name;
use tenon_tekton::object::Object;
use tenon_tekton::v1::{ParamSpec, PipelineRun, TaskRun, TimeoutFields};

use super::error::{Error, Result};
use super::{PreparedRun, RequestOrigin, RunRequest, RunSeed, params, workspaces};
use crate::codes;
use crate::materials::RunMaterials;

/// Creates the submissions of the selected run objects, in the same order.
pub(super) fn create_submissions(
    request: &RunRequest,
    bundle: &Bundle,
    runs: Vec<Object>,
    chance: &mut RunSeed<'_>,
) -> Result<Vec<PreparedRun>> {
    let timeout = match &request.timeout {
        Some(text) => Some(GoDuration::parse_with_days(text).map_err(|message| {
            let message = format!("{}: {message}", request.front.timeout(text));
            Error::request("timeout", codes::INVALID_TIMEOUT, message)
                .hint(request.front.timeout_example())
        })?),
        None => None,
    };
    let mut prepared: Vec<PreparedRun> = Vec::new();
    for object in runs {
        let run_id = chance.run_id();
        let mut run = match object.clone() {
            Object::PipelineRun(mut run) => {
                set_metadata(request, run_id, "PipelineRun", &mut run.metadata, chance);
                adjust_pipeline_run(request, bundle, timeout, &mut run)?;
                RunObject::PipelineRun(run)
            }
            Object::TaskRun(mut run) => {
                set_metadata(request, run_id, "TaskRun", &mut run.metadata, chance);
                adjust_task_run(request, bundle, timeout, &mut run)?;
                RunObject::TaskRun(run)
            }
            other => {
                return Err(Error::Internal(format!(
                    "an object of kind {} cannot be run",
                    other.kind()
                )));
            }
        };
        crate::cluster_defaults::remove_defaults(request, bundle, &object, &mut run);
        if let Some(traceparent) = &request.traceparent {
            trace_state::continue_trace_with_state(
                &mut run,
                traceparent,
                request.tracestate.as_deref(),
            );
        }
        prepared.push(PreparedRun {
            submission: create_submission(request, bundle, run_id, run),
            materials: collect_materials(bundle),
        });
    }
    Ok(prepared)
}

pub(super) fn create_submission(
    request: &RunRequest,
    bundle: &Bundle,
    run_id: RunId,
    run: RunObject,
) -> Submission {
    let claims = objects_by_name(bundle, |object| {
        matches!(object, Object::PersistentVolumeClaim(_)).then_some(())
    });
    let context = (!claims.is_empty()).then(|| {
        Box::new(RunContext {
            defined_claims: claims.into_keys().collect(),
            ..RunContext::default()
        })
    });
    Submission {
        run_id,
        run,
        tasks: objects_by_name(bundle, |object| match object {
            Object::Task(task) => Some((**task).clone()),
            _ => None,
        }),
        pipelines: objects_by_name(bundle, |object| match object {
            Object::Pipeline(pipeline) => Some((**pipeline).clone()),
            _ => None,
        }),
        step_actions: objects_by_name(bundle, |object| match object {
            Object::StepAction(action) => Some((**action).clone()),
            _ => None,
        }),
        service_accounts: objects_by_name(bundle, |object| match object {
            Object::ServiceAccount(account) => Some((**account).clone()),
            _ => None,
        }),
        flags: request.flags.clone(),
        parallel: request.parallel,
        rerun: None,
        can_be_released: request.front == RequestOrigin::Api,
        host_limits: Default::default(),
        resolved: BTreeMap::new(),
        to_resolve: false,
        materials_size: None,
        context,
        delegated: false,
        origin: None,
    }
}

pub(super) fn collect_materials(bundle: &Bundle) -> RunMaterials {
    RunMaterials {
        config_maps: objects_by_name(bundle, |object| match object {
            Object::ConfigMap(map) => Some((**map).clone()),
            _ => None,
        }),
        secrets: objects_by_name(bundle, |object| match object {
            Object::Secret(secret) => Some((**secret).clone()),
            _ => None,
        }),
        secret_access: super::SecretAccess::All,
        limited: BTreeMap::new(),
        whole: None,
        draft: None,
        origin: None,
    }
}

/// Sets the metadata of a run that the API server of Kubernetes would set, such as the UID.
fn set_metadata(
    request: &RunRequest,
    run_id: RunId,
    kind: &str,
    metadata: &mut ObjectMeta,
    chance: &mut RunSeed<'_>,
) {
    if metadata.name.is_empty() {
        metadata.name = generated_name(&metadata.generate_name, (chance.random)());
    }
    if metadata.namespace.is_empty() {
        metadata.namespace.clone_from(&request.namespace);
    }
    if let Some(mode) = &request.cache {
        metadata.annotations.insert(MODE.to_owned(), mode.clone());
    }
    metadata.uid = run_id.object_uid(kind, &metadata.name);
    metadata.creation_timestamp = Some(chance.now.to_seconds_string());
}

fn adjust_pipeline_run(
    request: &RunRequest,
    bundle: &Bundle,
    timeout: Option<GoDuration>,
    run: &mut PipelineRun,
) -> Result<()> {
    let reference = run.spec.pipeline_ref.as_ref().map(|reference| reference.name.as_str());
    let declared: Option<&[ParamSpec]> =
        match reference.and_then(|name| bundle.find("Pipeline", name)) {
            Some(document) => match &document.object {
                Object::Pipeline(pipeline) => Some(&pipeline.spec.params),
                _ => None,
            },
            None => run.spec.pipeline_spec.as_ref().map(|spec| spec.params.as_slice()),
        };
    params::apply(request, declared, &mut run.spec.params)?;
    workspaces::apply(request, bundle, &mut run.spec.workspaces)?;
    if let Some(timeout) = timeout {
        let timeouts = run.spec.timeouts.take().unwrap_or_default();
        // The timeouts of `tasks` and `finally` must not exceed the new timeout of the Pipeline.
        // Those that do are removed, so that they are computed again.
        let fits = |part: &GoDuration| timeout.0 == 0 || part.0 != 0 && part.0 <= timeout.0;
        run.spec.timeouts = Some(TimeoutFields {
            pipeline: Some(timeout),
            tasks: timeouts.tasks.filter(fits),
            finally: timeouts.finally.filter(fits),
        });
    }
    Ok(())
}

fn adjust_task_run(
    request: &RunRequest,
    bundle: &Bundle,
    timeout: Option<GoDuration>,
    run: &mut TaskRun,
) -> Result<()> {
    let reference = run.spec.task_ref.as_ref().map(|reference| reference.name.as_str());
    let declared: Option<&[ParamSpec]> = match reference.and_then(|name| bundle.find("Task", name))
    {
        Some(document) => match &document.object {
            Object::Task(task) => Some(&task.spec.params),
            _ => None,
        },
        None => None,
    };
    params::apply(request, declared, &mut run.spec.params)?;
    workspaces::apply(request, bundle, &mut run.spec.workspaces)?;
    if timeout.is_some() {
        run.spec.timeout = timeout;
    }
    Ok(())
}

/// Returns the objects of one kind from the documents, by their names.
fn objects_by_name<T>(
    bundle: &Bundle,
    select: impl Fn(&Object) -> Option<T>,
) -> BTreeMap<String, T> {
    bundle
        .documents
        .iter()
        .filter_map(|document| Some((document.name().to_owned(), select(&document.object)?)))
        .collect()
}
