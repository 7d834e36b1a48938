//! Sets the same default values as Tekton's mutating webhook (`SetDefaults`), so that validation,
//! execution and printed objects match Tekton.

use std::collections::BTreeMap;

use crate::duration::GoDuration;
use crate::flags::FeatureFlags;
use crate::k8s::PodTemplate;
use crate::object::Object;
use crate::settings::Defaults;
use crate::taskrun::merge_pod_templates;
use crate::v1::{
    ParamSpec, PipelineRun, PipelineSpec, PipelineTask, PropertySpec, StepActionSpec, TaskRef,
    TaskSpec,
};

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// The prefix of annotations reserved for Tekton Chains. Such annotations are removed from
/// user-supplied objects.
const RESERVED_ANNOTATION: &str = "chains.tekton.dev/";

/// Sets the fields that are missing in an object to the same default values as in Tekton.
pub fn set_defaults(object: &mut Object, flags: &FeatureFlags) {
    let defaults = &flags.defaults;
    match object {
        Object::Task(task) => task_spec(&mut task.spec, defaults),
        Object::Pipeline(pipeline) => pipeline_spec(&mut pipeline.spec, defaults),
        Object::StepAction(action) => step_action_spec(&mut action.spec),
        Object::TaskRun(run) => {
            remove_reserved_annotations(&mut run.metadata.annotations);
            let labels = &mut run.metadata.labels;
            let manager = || defaults.default_managed_by_label_value.clone();
            labels.entry(MANAGED_BY.to_owned()).or_insert_with(manager);
            let spec = &mut run.spec;
            task_ref(spec.task_ref.as_mut(), defaults);
            spec.timeout.get_or_insert(default_timeout(flags));
            service_account(&mut spec.service_account_name, defaults);
            pod_template(&mut spec.pod_template, defaults);
            if let Some(spec) = &mut spec.task_spec {
                task_spec(spec, defaults);
            }
        }
        Object::PipelineRun(run) => pipeline_run(run, flags),
        Object::CustomRun(run) => service_account(&mut run.spec.service_account_name, defaults),
        Object::ConfigMap(_)
        | Object::Secret(_)
        | Object::PersistentVolumeClaim(_)
        | Object::ServiceAccount(_)
        | Object::LimitRange(_) => {}
    }
}

/// Sets the fields that are missing in a PipelineRun to the same default values as in Tekton.
pub fn pipeline_run(run: &mut PipelineRun, flags: &FeatureFlags) {
    let defaults = &flags.defaults;
    remove_reserved_annotations(&mut run.metadata.annotations);
    let spec = &mut run.spec;
    if let Some(reference) = &mut spec.pipeline_ref {
        resolver(&reference.name, &mut reference.resolver, defaults);
    }
    let timeouts = spec.timeouts.get_or_insert_default();
    timeouts.pipeline.get_or_insert(default_timeout(flags));
    let template = &mut spec.task_run_template;
    service_account(&mut template.service_account_name, defaults);
    pod_template(&mut template.pod_template, defaults);
    if let Some(spec) = &mut spec.pipeline_spec {
        pipeline_spec(spec, defaults);
    }
}

fn default_timeout(flags: &FeatureFlags) -> GoDuration {
    GoDuration::from_secs(i64::from(flags.default_timeout_minutes) * 60)
}

fn service_account(name: &mut String, defaults: &Defaults) {
    if name.is_empty() {
        name.clone_from(&defaults.default_service_account);
    }
}

fn pod_template(template: &mut Option<PodTemplate>, defaults: &Defaults) {
    if defaults.default_pod_template.is_some() {
        *template = merge_pod_templates(template.take(), defaults.default_pod_template.clone());
    }
}

fn resolver(name: &str, resolver: &mut String, defaults: &Defaults) {
    if name.is_empty() && resolver.is_empty() {
        resolver.clone_from(&defaults.default_resolver_type);
    }
}

fn remove_reserved_annotations(annotations: &mut BTreeMap<String, String>) {
    annotations.retain(|key, _| !key.contains(RESERVED_ANNOTATION));
}

fn pipeline_spec(spec: &mut PipelineSpec, defaults: &Defaults) {
    spec.params.iter_mut().for_each(param_spec);
    for task in spec.tasks.iter_mut().chain(&mut spec.finally) {
        pipeline_task(task, defaults);
    }
}

/// Applies default values to a pipeline task. As in Tekton, defaults are not applied to a nested
/// `pipelineSpec`.
fn pipeline_task(task: &mut PipelineTask, defaults: &Defaults) {
    task_ref(task.task_ref.as_mut(), defaults);
    if let Some(embedded) = &mut task.task_spec {
        task_spec(&mut embedded.task_spec, defaults);
    }
}

fn task_ref(reference: Option<&mut TaskRef>, defaults: &Defaults) {
    let Some(reference) = reference else { return };
    resolver(&reference.name, &mut reference.resolver, defaults);
    if reference.kind.is_empty() && reference.resolver.is_empty() {
        "Task".clone_into(&mut reference.kind);
    }
}

fn task_spec(spec: &mut TaskSpec, defaults: &Defaults) {
    for reference in spec.steps.iter_mut().filter_map(|step| step.r#ref.as_mut()) {
        resolver(&reference.name, &mut reference.resolver, defaults);
    }
    spec.params.iter_mut().for_each(param_spec);
    for result in &mut spec.results {
        result_type(&mut result.r#type, &mut result.properties);
    }
}

fn step_action_spec(spec: &mut StepActionSpec) {
    spec.params.iter_mut().for_each(param_spec);
    for result in &mut spec.results {
        result_type(&mut result.r#type, &mut result.properties);
    }
}

/// Infers the type of a param declared without one. A param with declared keys is an `object`. Any
/// other param takes the type of its default value, falling back to `string`.
fn param_spec(param: &mut ParamSpec) {
    if param.r#type.is_empty() {
        let inferred = match &param.default {
            _ if !param.properties.is_empty() => "object",
            Some(default) => default.type_name(),
            None => "string",
        };
        inferred.clone_into(&mut param.r#type);
    }
    property_types(&mut param.properties);
}

fn result_type(result_type: &mut String, properties: &mut BTreeMap<String, PropertySpec>) {
    if result_type.is_empty() {
        let inferred = if properties.is_empty() { "string" } else { "object" };
        inferred.clone_into(result_type);
    }
    property_types(properties);
}

fn property_types(properties: &mut BTreeMap<String, PropertySpec>) {
    for property in properties.values_mut() {
        if property.r#type.is_empty() {
            "string".clone_into(&mut property.r#type);
        }
    }
}
