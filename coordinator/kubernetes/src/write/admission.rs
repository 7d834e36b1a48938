//! Admission of objects: decodes and validates them with the same code as `tenon run`, and returns
//! errors in the words of Kubernetes and of Tekton's admission webhook.

use serde_json::Value;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Diagnostic, Document, Severity, Source, load};
use tenon_tekton::object::{KINDS, Object};
use tenon_tekton::validate::validate_document;
use tenon_tekton::{annotations, ignored, unknown_variables};

use super::ValidatedObject;
use crate::convert;
use crate::kinds::ResourceKind;
use crate::options::FieldValidation;
use crate::status::Status;

/// Maximum number of passes for decoding an object. Each pass finds and removes up to 100 unknown
/// fields. An object with even more unknown fields probably has the wrong kind.
const MAX_LOAD_ATTEMPTS: usize = 5;

/// Decodes an object, converts it to the storage version, applies defaults and validates it. Kinds
/// unknown to the YAML loader are only converted.
pub fn admit(
    kind: &ResourceKind,
    mut object: Value,
    unknown: FieldValidation,
    flags: &FeatureFlags,
) -> Result<ValidatedObject, Status> {
    if !KINDS.contains(&kind.kind) {
        let source = Source { name: kind.kind.to_owned(), text: object.to_string().into() };
        refuse(&annotations::check_other_kinds(&[source]))?;
        if kind.group == tenon_triggers::GROUP {
            return admit_triggers_object(kind, object);
        }
        return Ok(ValidatedObject { object: convert::stored(kind, object), warnings: Vec::new() });
    }
    let mut warnings = Vec::new();
    for _ in 0..MAX_LOAD_ATTEMPTS {
        let text = object.to_string().into();
        let mut loaded = load(&[Source { name: kind.kind.to_owned(), text }], flags);
        let (fields, others): (Vec<_>, Vec<_>) = loaded
            .diagnostics
            .into_iter()
            .partition(|diagnostic| diagnostic.code == tenon_tekton::codes::DECODE_UNKNOWN_FIELD);
        let messages =
            fields.iter().map(|diagnostic| format!("unknown field {:?}", diagnostic.path));
        match unknown {
            FieldValidation::Strict if !fields.is_empty() => {
                let messages: Vec<String> = messages.collect();
                return Err(decoding_error(
                    kind,
                    &format!("strict decoding error: {}", messages.join(", ")),
                ));
            }
            FieldValidation::Warn => warnings.extend(messages),
            _ => {}
        }
        if let Some(error) = others.iter().find(|diagnostic| diagnostic.severity == Severity::Error)
        {
            return Err(match kind.is_tektons() {
                true => webhook_error(
                    "webhook.pipeline.tekton.dev",
                    &format!(
                        "mutation failed: cannot decode incoming new object: {}",
                        error.text()
                    ),
                ),
                false => decoding_error(kind, &error.text()),
            });
        }
        if let Some(document) = loaded.bundle.documents.pop() {
            warnings.extend(others.into_iter().map(|diagnostic| diagnostic.message));
            validate(&document, flags)?;
            // The caller warns about ignored kinds, and the submission checks the fields of a run.
            if !kind.is_ignored && !matches!(kind.kind, "PipelineRun" | "TaskRun") {
                let unsupported = ignored::find_unsupported(&document);
                // A run on Kubernetes can use any Task or Pipeline.
                if !kind.is_tektons() {
                    refuse(&unsupported)?;
                }
                let found = unsupported.into_iter().chain(ignored::check_document(&document));
                warnings.extend(found.map(|warning| warning.message));
            }
            let mut object = to_json(document.object);
            tenon_tekton::k8s::use_kubernetes_spelling(&mut object);
            object["apiVersion"] = kind.stored_version().api_version().into();
            return Ok(ValidatedObject { object, warnings });
        }
        fields.iter().for_each(|diagnostic| remove_field(&mut object, &diagnostic.path));
    }
    Err(decoding_error(kind, "too many unknown fields"))
}

/// Validates an object of Tekton Triggers. An unknown field is always an error, because it can be a
/// misspelt check.
fn admit_triggers_object(kind: &ResourceKind, object: Value) -> Result<ValidatedObject, Status> {
    let errors: Vec<String> =
        tenon_triggers::validate(&object).iter().map(ToString::to_string).collect();
    if !errors.is_empty() {
        let message = format!("validation failed: {}", errors.join("\n"));
        return Err(webhook_error("validation.webhook.triggers.tekton.dev", &message));
    }
    let name = format!("{} {}", kind.kind, object["metadata"]["name"]);
    let warnings = tenon_triggers::warnings(&object).into_iter();
    let mut warnings: Vec<_> =
        warnings.map(|warning| format!("{name}: {}", warning.message)).collect();
    warnings.dedup();
    Ok(ValidatedObject { object: convert::stored(kind, object), warnings })
}

/// Returns whether two versions of a run differ in a field of `spec` other than `spec.status`.
pub fn changes_run_spec(before: &Value, after: &Value, flags: &FeatureFlags) -> bool {
    let comparable = |spec: &Value| {
        let mut spec = remove_empty_fields(spec);
        spec.as_object_mut().map(|spec| spec.remove("status"));
        spec
    };
    // A client can send its own file, which lacks the default values.
    let completed = |run: &Value| comparable(&spec_with_defaults(run, flags));
    comparable(&before["spec"]) != comparable(&after["spec"])
        && completed(before) != completed(after)
}

/// Strips empty fields from an object for comparison, because Go clients also send fields that were
/// never set.
fn remove_empty_fields(value: &Value) -> Value {
    let is_empty = |value: &Value| match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    };
    match value {
        Value::Object(fields) => {
            let fields =
                fields.iter().map(|(name, value)| (name.clone(), remove_empty_fields(value)));
            fields.filter(|(_, value)| !is_empty(value)).collect()
        }
        Value::Array(items) => items.iter().map(remove_empty_fields).collect(),
        value => value.clone(),
    }
}

/// Returns a run's `spec`, converted to the storage version and with defaults applied. If the run
/// cannot be decoded, its `spec` is returned unchanged.
fn spec_with_defaults(run: &Value, flags: &FeatureFlags) -> Value {
    let mut object = run.clone();
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    let source = Source { name: String::new(), text: object.to_string().into() };
    let document = load(&[source], flags).bundle.documents.pop();
    let mut complete = document.map_or(object, |document| to_json(document.object));
    complete["spec"].take()
}

fn validate(document: &Document, flags: &FeatureFlags) -> Result<(), Status> {
    let errors = validate_document(document, flags);
    if errors.is_empty() {
        let documents = std::slice::from_ref(document);
        return refuse(
            &[unknown_variables::check(documents), annotations::check(documents)].concat(),
        );
    }
    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    let message = format!("validation failed: {}", errors.join("\n"));
    Err(webhook_error("validation.webhook.pipeline.tekton.dev", &message))
}

/// Fails if there are any errors from Tenon's own rules.
fn refuse(errors: &[Diagnostic]) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    Err(Status::bad_request(messages.join("\n")))
}

fn webhook_error(webhook: &str, message: &str) -> Status {
    Status::bad_request(format!("admission webhook {webhook:?} denied the request: {message}"))
}

fn decoding_error(kind: &ResourceKind, message: &str) -> Status {
    let ResourceKind { kind, version, .. } = kind;
    Status::bad_request(format!(
        "{kind} in version {version:?} cannot be handled as a {kind}: {message}"
    ))
}

fn to_json(object: Object) -> Value {
    let json = match object {
        Object::Task(it) => serde_json::to_value(it),
        Object::Pipeline(it) => serde_json::to_value(it),
        Object::TaskRun(it) => serde_json::to_value(it),
        Object::PipelineRun(it) => serde_json::to_value(it),
        Object::StepAction(it) => serde_json::to_value(it),
        Object::CustomRun(it) => serde_json::to_value(it),
        Object::ConfigMap(it) => serde_json::to_value(it),
        Object::Secret(it) => serde_json::to_value(it),
        Object::PersistentVolumeClaim(it) => serde_json::to_value(it),
        Object::ServiceAccount(it) => serde_json::to_value(it),
        Object::LimitRange(it) => Ok(*it),
    };
    json.expect("Tekton's types have string keys and finite numbers only, so they are always JSON")
}

/// Removes the field at a path such as `spec.steps[0].x`. Field names may contain dots.
fn remove_field(object: &mut Value, path: &str) {
    match object {
        Value::Object(fields) => {
            if fields.remove(path).is_some() {
                return;
            }
            for (key, value) in fields {
                let rest = path.strip_prefix(key.as_str());
                if let Some(rest) = rest.filter(|rest| rest.starts_with(['.', '['])) {
                    remove_field(value, rest.strip_prefix('.').unwrap_or(rest));
                }
            }
        }
        Value::Array(items) => {
            let index = path.strip_prefix('[').and_then(|path| path.split_once(']'));
            if let Some((index, rest)) = index
                && let Some(item) = index.parse().ok().and_then(|index: usize| items.get_mut(index))
            {
                remove_field(item, rest.strip_prefix('.').unwrap_or(rest));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the warnings for an object, or the message with which it is refused.
    fn apply(api_version: &str, kind: &str, mut object: Value) -> Result<Vec<String>, String> {
        (object["apiVersion"], object["kind"]) = (api_version.into(), kind.into());
        object["metadata"]["name"] = "a".into();
        let kind = crate::kinds::find_object(api_version, kind).unwrap();
        let admitted = admit(kind, object, FieldValidation::Strict, &FeatureFlags::default());
        admitted.map(|admitted| admitted.warnings).map_err(|status| status.message)
    }

    #[test]
    fn an_object_with_a_misspelt_annotation_is_refused() {
        let object = json!({"metadata": {"annotations": {"tenon.dev/separate-workspace": "true"}}});
        for kind in ["Namespace", "ConfigMap"] {
            let message = apply("v1", kind, object.clone()).unwrap_err();
            assert!(message.ends_with("did you mean tenon.dev/separate-workspaces?"), "{message}");
        }
    }

    #[test]
    fn a_claim_with_a_source_is_refused_but_a_task_with_a_device_is_stored() {
        let claim = json!({"spec": {"volumeName": "datasets"}});
        assert!(apply("v1", "PersistentVolumeClaim", claim).unwrap_err().contains("volumeName"));

        let step = json!({"image": "a", "computeResources": {"limits": {"nvidia.com/gpu": "1"}}});
        let warnings = apply("tekton.dev/v1", "Task", json!({"spec": {"steps": [step]}})).unwrap();
        assert!(warnings[0].contains("nvidia.com/gpu"), "{warnings:?}");
    }
}
