//! Validates names, labels, annotations and keys with the rules of Kubernetes.

use serde_json::{Value, json};
use tenon_tekton::names::is_subdomain;
use tenon_tekton::validate::label_faults;

use crate::derived::text;
use crate::kinds::ResourceKind;
use crate::status::{MAX_CAUSES, Status, StatusCause};

/// Maximum total size of all annotations of an object in bytes.
const MAX_ANNOTATIONS_SIZE: usize = 256 << 10;
/// Maximum number of labels of an object, and also of its finalizers.
const MAX_ITEMS: usize = 1000;
const SUBDOMAIN_RULE: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com')";
const PATH_SEGMENT_RULE: &str = "must have at most 253 bytes, must not be '.' or '..', and must not contain '/', '%' or control characters";
const LABEL_RULE: &str = "a lowercase RFC 1123 label must consist of at most 63 lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name')";

/// Validates the metadata of an object, and the keys of a Secret or ConfigMap.
pub fn check(kind: &ResourceKind, object: &Value) -> Result<(), Status> {
    let name = text(object, "/metadata/name");
    let mut causes = Vec::new();
    check_count(kind, object, "labels")?;
    check_count(kind, object, "finalizers")?;
    let is_label = name.len() <= 63 && !name.contains('.');
    if kind.group == "rbac.authorization.k8s.io" {
        if !is_path_segment(name) {
            causes.push(StatusCause::invalid("metadata.name", &name.into(), PATH_SEGMENT_RULE));
        }
    } else if !is_subdomain(name) {
        causes.push(StatusCause::invalid("metadata.name", &name.into(), SUBDOMAIN_RULE));
    } else if kind.kind == "Namespace" && !is_label {
        causes.push(StatusCause::invalid("metadata.name", &name.into(), LABEL_RULE));
    }
    for (key, value) in object["metadata"]["labels"].as_object().into_iter().flatten() {
        match value.as_str().map(|value| label_faults(key, value)) {
            Some(errors) if errors.is_empty() => {}
            Some(errors) => {
                causes.push(StatusCause::invalid(
                    "metadata.labels",
                    &json!(key),
                    &errors.join("; "),
                ));
            }
            None => causes.push(StatusCause::invalid(
                "metadata.labels",
                &json!(key),
                "must be a string",
            )),
        }
    }
    let annotations = object["metadata"]["annotations"].as_object().into_iter().flatten();
    let length = annotations.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len));
    if length.sum::<usize>() > MAX_ANNOTATIONS_SIZE {
        let message = format!("Too long: may not be more than {MAX_ANNOTATIONS_SIZE} bytes");
        let field = "metadata.annotations".to_owned();
        causes.push(StatusCause { reason: "FieldValueTooLong".into(), message, field });
    }
    if let "Secret" | "ConfigMap" = kind.kind {
        check_keys(object, &mut causes);
    }
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid(kind, name, causes)) }
}

/// Returns whether a name can be a part of a URL path. RBAC objects can have all such names, for
/// example `system:image-puller`.
fn is_path_segment(name: &str) -> bool {
    name.len() <= 253
        && !["", ".", ".."].contains(&name)
        && !name.contains(|c: char| c == '/' || c == '%' || c.is_control())
}

/// Fails if a map or list in the metadata has too many items.
pub fn check_count(kind: &ResourceKind, object: &Value, field: &str) -> Result<(), Status> {
    let count = match &object["metadata"][field] {
        Value::Object(items) => items.len(),
        Value::Array(items) => items.len(),
        _ => 0,
    };
    if count <= MAX_ITEMS {
        return Ok(());
    }
    let message = format!("Too many: {count}: must have at most {MAX_ITEMS} items");
    let field = format!("metadata.{field}");
    let cause = StatusCause { reason: "FieldValueTooMany".into(), message, field };
    Err(Status::invalid(kind, text(object, "/metadata/name"), vec![cause]))
}

/// Validates the keys of a Secret or ConfigMap, which can become names of files and environment
/// variables.
fn check_keys(object: &Value, causes: &mut Vec<StatusCause>) {
    const KEY_RULE: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.', and must not be '.' or begin with '..'";
    let is_valid = |key: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        !key.is_empty()
            && key.len() <= 253
            && key != "."
            && !key.starts_with("..")
            && key.bytes().all(is_allowed)
    };
    for field in ["data", "binaryData"] {
        let keys = object[field].as_object().into_iter().flatten().map(|(key, _)| key);
        let invalid_keys = keys.filter(|key| !is_valid(key)).take(MAX_CAUSES);
        causes
            .extend(invalid_keys.map(|key| {
                StatusCause::invalid(&format!("{field}[{key}]"), &json!(key), KEY_RULE)
            }));
    }
}
