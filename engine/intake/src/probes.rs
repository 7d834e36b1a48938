//! Creates test submissions that are never executed. They are used to find all references to remote
//! objects in documents.

use std::collections::BTreeMap;

use tenon_engine::{RunId, RunObject, Submission};
use tenon_tekton::budget::Budget;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::{EmptyDirVolumeSource, Secret};
use tenon_tekton::load::{Bundle, Node, Value};
use tenon_tekton::object::Object;
use tenon_tekton::v1::{
    Param, ParamSpec, ParamValue, PipelineRef, PipelineRun, TaskRef, TaskRun, WorkspaceBinding,
};

use super::complete::{collect_materials, create_submission};
use super::resolved::add_referenced;
use super::{FetchedReferencesByKey, RequestOrigin, RunRequest};

/// Creates a trial submission for each run, Pipeline and Task in the documents, paired with the
/// documents' Secrets. Returns an empty list if no document references a remote object.
///
/// Params without a value are left unsubstituted, including inside references.
pub fn probes(
    bundle: &Bundle,
    flags: &FeatureFlags,
    answers: &FetchedReferencesByKey,
) -> Vec<(Submission, BTreeMap<String, Secret>)> {
    if !bundle.documents.iter().any(|document| has_resolver(&document.root)) {
        return Vec::new();
    }
    let request = RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources: Vec::new(),
        pipeline: None,
        task: None,
        run: None,
        params: Vec::new(),
        workspaces: Vec::new(),
        namespace: "default".to_owned(),
        timeout: None,
        parallel: None,
        cache: None,
        records_hosts: false,
        for_cluster: None,
        traceparent: None,
        tracestate: None,
        flags: flags.clone(),
        front: RequestOrigin::CommandLine,
    };
    let runs = bundle.documents.iter().filter_map(|document| create_run(&document.object));
    runs.map(|run| {
        let mut submission = create_submission(&request, bundle, RunId(ulid::Ulid::nil()), run);
        let budget = Budget::new();
        // A Pipeline or Task that was fetched for the run can declare further params.
        add_referenced(&mut submission, answers, None, &budget);
        add_missing_inputs(&mut submission);
        add_referenced(&mut submission, answers, None, &budget);
        (submission, collect_materials(bundle).secrets)
    })
    .collect()
}

fn has_resolver(node: &Node) -> bool {
    match &node.value {
        Value::Seq(items) => items.iter().any(has_resolver),
        Value::Map(entries) => {
            entries.iter().any(|entry| &*entry.key == "resolver" || has_resolver(&entry.value))
        }
        _ => false,
    }
}

fn create_run(object: &Object) -> Option<RunObject> {
    Some(match object {
        Object::PipelineRun(run) => RunObject::PipelineRun(run.clone()),
        Object::TaskRun(run) => RunObject::TaskRun(run.clone()),
        Object::Pipeline(pipeline) => {
            let mut run = PipelineRun::default();
            let name = pipeline.metadata.name.clone();
            run.spec.pipeline_ref = Some(PipelineRef { name, ..PipelineRef::default() });
            RunObject::PipelineRun(Box::new(run))
        }
        Object::Task(task) => {
            let mut run = TaskRun::default();
            let name = task.metadata.name.clone();
            run.spec.task_ref = Some(TaskRef { name, ..TaskRef::default() });
            RunObject::TaskRun(Box::new(run))
        }
        _ => return None,
    })
}

/// Fills in missing params and workspaces. A missing param is set to a variable that refers to
/// itself, and a missing workspace to an empty directory.
fn add_missing_inputs(submission: &mut Submission) {
    let key = submission.run_reference().map(|reference| reference.key());
    let key_of = |name: &str| key.clone().unwrap_or_else(|| name.to_owned());
    match &mut submission.run {
        RunObject::PipelineRun(run) => {
            let reference = run.spec.pipeline_ref.as_ref();
            let found = reference.and_then(|it| submission.pipelines.get(&key_of(&it.name)));
            let spec = found.map(|found| &found.spec).or(run.spec.pipeline_spec.as_ref());
            let Some(spec) = spec else { return };
            add_params(&spec.params, &mut run.spec.params);
            for declared in &spec.workspaces {
                if !run.spec.workspaces.iter().any(|bound| bound.name == declared.name) {
                    run.spec.workspaces.push(WorkspaceBinding {
                        name: declared.name.clone(),
                        empty_dir: Some(EmptyDirVolumeSource::default()),
                        ..WorkspaceBinding::default()
                    });
                }
            }
        }
        RunObject::TaskRun(run) => {
            let reference = run.spec.task_ref.as_ref();
            let found = reference.and_then(|it| submission.tasks.get(&key_of(&it.name)));
            let spec = found.map(|found| &found.spec).or(run.spec.task_spec.as_ref());
            if let Some(spec) = spec {
                add_params(&spec.params, &mut run.spec.params);
            }
        }
    }
}

fn add_params(declared: &[ParamSpec], given: &mut Vec<Param>) {
    for spec in declared.iter().filter(|spec| spec.default.is_none()) {
        let name = &spec.name;
        if given.iter().any(|param| param.name == *name) {
            continue;
        }
        let value = match spec.r#type.as_str() {
            "array" => ParamValue::Array(vec![format!("$(params.{name})")]),
            "object" => {
                let keys = spec.properties.keys();
                ParamValue::Object(
                    keys.map(|key| (key.clone(), format!("$(params.{name}.{key})"))).collect(),
                )
            }
            _ => ParamValue::String(format!("$(params.{name})")),
        };
        given.push(Param { name: name.clone(), value });
    }
}
