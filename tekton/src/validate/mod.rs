//! Validates documents like Tekton's admission webhook, with the same messages and field paths.
//!
//! Each document is validated separately, after it was decoded and default values were set.
//! References to other objects are not checked here. Each submodule contains the rules for one
//! topic. The rules report all errors of a document in linear time, and never use regular
//! expressions.

mod diagnose;
mod dns;
mod empty_properties;
mod field_error;
mod help_texts;
mod limits;
mod matrix;
mod params;
mod pipeline;
mod pipeline_params;
mod pipeline_results;
mod pipeline_task;
mod pipelinerun;
mod propagated;
mod refs;
mod step;
mod step_template;
mod step_texts;
mod stepaction;
mod task;
mod taskrun;
mod text;
mod v1beta1;
mod variables;
mod when;
mod workspaces;

pub use diagnose::{check, check_within};
pub use dns::label_faults;
pub use field_error::FieldError;
pub use step::has_artifact;

use crate::budget::{Budget, Exceeded};
use crate::flags::{ApiFields, FeatureFlags};
use crate::load::{Document, Node};
use crate::object::Object;
use field_error::FieldErrors;

/// Returns the errors that Tekton's webhook would report for an object. Objects that do not belong
/// to Tekton have no errors.
pub fn validate(object: &Object, flags: &FeatureFlags) -> Vec<FieldError> {
    validate_within(object, flags, &Budget::new()).unwrap_or_else(limit_error)
}

/// Validates an object like [`validate`], and charges the cost to `budget`.
pub(crate) fn validate_within(
    object: &Object,
    flags: &FeatureFlags,
    budget: &Budget,
) -> Result<Vec<FieldError>, Exceeded> {
    Ok(validate_object(Context::new(flags), object, budget)?.into_merged())
}

fn limit_error(exceeded: Exceeded) -> Vec<FieldError> {
    vec![FieldError::new(exceeded.to_string(), "spec")]
}

/// Returns the errors that Tekton's webhook would report for a YAML document. In contrast to
/// [`validate`], documents with the API version v1beta1 are checked by the rules of this version.
pub fn validate_document(document: &Document, flags: &FeatureFlags) -> Vec<FieldError> {
    validate_document_within(document, flags, &Budget::new()).unwrap_or_else(limit_error)
}

fn validate_document_within(
    document: &Document,
    flags: &FeatureFlags,
    budget: &Budget,
) -> Result<Vec<FieldError>, Exceeded> {
    let mut context = Context { written: Some(&document.root), ..Context::new(flags) };
    if document.declared_api_version == "tekton.dev/v1beta1" {
        context.version = Version::V1beta1;
    }
    let mut errors = validate_object(context, &document.object, budget)?;
    if context.version == Version::V1beta1 {
        errors.also(v1beta1::check(document));
    }
    if let Object::StepAction(action) = &document.object
        && document.declared_api_version == "tekton.dev/v1alpha1"
    {
        errors.also(stepaction::check_default_references(&action.spec.params).via_field("spec"));
    }
    let mut errors = errors.into_merged();
    empty_properties::remove_errors(&document.root, &mut errors);
    Ok(errors)
}

fn validate_object(
    context: Context<'_>,
    object: &Object,
    budget: &Budget,
) -> Result<FieldErrors, Exceeded> {
    limits::charge(object, budget)?;
    Ok(match object {
        Object::Task(task) => task::check(context, task),
        Object::Pipeline(pipeline) => pipeline::check(context, pipeline),
        Object::TaskRun(run) => taskrun::check(context, run),
        Object::PipelineRun(run) => pipelinerun::check(context, run),
        Object::StepAction(action) => stepaction::check(context, action),
        _ => FieldErrors::default(),
    })
}

/// The API version of a document, which determines the validation rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V1beta1,
}

/// The settings and the YAML document that validation rules need in addition to the checked object.
#[derive(Clone, Copy)]
struct Context<'a> {
    flags: &'a FeatureFlags,
    version: Version,
    /// The YAML tree of the document, or `None` if an object is validated without its document.
    written: Option<&'a Node>,
}

impl<'a> Context<'a> {
    fn new(flags: &'a FeatureFlags) -> Self {
        Context { flags, version: Version::V1, written: None }
    }

    /// Returns a top-level field of the YAML document, such as `spec`.
    fn written(self, field: &str) -> Option<&'a Node> {
        self.written.and_then(|root| root.get(field))
    }

    /// Returns an error if `enable-api-fields` does not permit this alpha or beta feature. `place`
    /// is the field to highlight, since Tekton's message names none.
    fn gate(self, feature: &str, stability: ApiFields, place: &str) -> Option<FieldError> {
        let current = self.flags.enable_api_fields;
        if current >= stability {
            return None;
        }
        let wanted = match stability {
            ApiFields::Alpha => "\"alpha\"",
            _ => "\"alpha\" or \"beta\"",
        };
        let current = current.as_str();
        let message = format!(
            "{feature} requires \"enable-api-fields\" feature gate to be {wanted} but it is \"{current}\""
        );
        Some(FieldError::about(message, []).at(place).needs_flag("enable-api-fields=alpha"))
    }

    /// Returns true if objects of this kind must refer to Tasks and Pipelines instead of containing
    /// them (`disable-inline-spec`).
    fn is_inline_spec_disabled(self, kind: &str) -> bool {
        self.flags.disable_inline_spec.split(',').any(|disabled| disabled == kind)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::de::DeserializeOwned;

    use super::*;

    /// Parses JSON as an object of the type `T`.
    pub(crate) fn parsed<T: DeserializeOwned>(json: &str) -> T {
        serde_json::from_str(json).unwrap()
    }

    /// Formats validation errors as Tekton shows them, with one error per line.
    pub(crate) fn shown(errors: FieldErrors) -> String {
        let errors: Vec<String> = errors.into_merged().iter().map(ToString::to_string).collect();
        errors.join("\n")
    }

    #[test]
    fn other_kinds_are_not_validated() {
        let object = Object::Secret(Box::default());
        assert_eq!(validate(&object, &FeatureFlags::default()), []);
    }

    proptest! {
        #[test]
        fn any_text_can_be_validated_and_errors_are_sorted(
            text in r#"(\$\(|\)|params|tasks|context\.|results|steps|\.|a|b|\[|\*|\]|"|'| |\n|0){0,30}"#
        ) {
            let params: Vec<crate::v1::ParamSpec> = parsed(
                r#"[{"name":"a","type":"array"},{"name":"b","type":"object","properties":{"a":{"type":"string"}}}]"#,
            );
            let param = crate::v1::Param { name: "p".to_owned(), value: text.as_str().into() };
            let step = crate::v1::Step {
                image: text.clone(),
                script: text.clone(),
                args: vec![text],
                ..Default::default()
            };
            let task_spec = crate::v1::TaskSpec { steps: vec![step], ..Default::default() };
            let task = crate::v1::PipelineTask {
                name: "a".to_owned(),
                params: vec![param],
                task_spec: Some(crate::v1::EmbeddedTask { task_spec, ..Default::default() }),
                ..Default::default()
            };
            let mut pipeline = crate::v1::Pipeline::default();
            pipeline.spec.params = params;
            pipeline.spec.tasks = vec![task];
            let object = Object::Pipeline(Box::new(pipeline));
            let errors = validate(&object, &FeatureFlags::default());
            let texts: Vec<_> = errors.iter().map(|it| (&it.message, &it.details)).collect();
            prop_assert!(texts.is_sorted_by(|before, after| before < after));
            for error in &errors {
                prop_assert!(error.paths.is_sorted_by(|before, after| before < after));
            }
        }
    }
}
