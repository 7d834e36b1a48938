//! Creates and updates objects: validates the client's object, and sets the fields that only the
//! server may set.

mod admission;
mod metadata;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::unenforced;
use tenon_tekton::names::generated_name;

use crate::derived::{format_uuid, list, text};
use crate::kinds::{ObjectOrigin, ResourceKind};
use crate::options::{DeleteOptions, WriteOptions};
use crate::path::ObjectPath;
use crate::status::{Status, StatusCause};
use crate::{advice, convert};

pub use admission::changes_run_spec;

/// The time and the random bytes for the generated fields of a new object.
#[derive(Clone, Debug)]
pub struct NewObjectValues {
    /// The current time.
    pub now: Timestamp,
    /// 16 random bytes for the UID and the suffix of a generated name.
    pub random: [u8; 16],
}

/// A validated object that is ready to be stored. It has no `resourceVersion` yet. Tekton objects
/// are converted to the storage version and have their defaults applied.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedObject {
    pub object: Value,
    /// Warnings for the client. Each becomes a header `Warning`; see [`warning`].
    pub warnings: Vec<String>,
}

/// Metadata fields that only the server sets. Values from clients are ignored.
const SERVER_FIELDS: [&str; 7] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "selfLink",
    "managedFields",
];

/// Prepares a new object for storage. If a generated name collides with an existing one, the caller
/// should retry with new random bytes, up to 8 times.
pub fn create(
    at: &ObjectPath,
    body: Value,
    options: WriteOptions,
    flags: &FeatureFlags,
    fresh: &NewObjectValues,
) -> Result<ValidatedObject, Status> {
    let kind = at.kind;
    let mut body = match_to_path(at, body)?;
    check_not_started(kind, &body)?;
    if !text(&body, "/metadata/resourceVersion").is_empty() {
        return Err(Status::bad_request(
            "resourceVersion should not be set on objects to be created",
        ));
    }
    let name = match (text(&body, "/metadata/name"), text(&body, "/metadata/generateName")) {
        ("", "") => {
            let detail = "name or generateName is required";
            return Err(Status::invalid(
                kind,
                "",
                vec![StatusCause::required("metadata.name", detail)],
            ));
        }
        // The first eight bytes are visible in the UID. The name therefore uses the others.
        ("", base) => generated_name(base, u64::from_le_bytes(second_half(fresh.random))),
        (name, _) => name.to_owned(),
    };
    body["metadata"]["name"] = name.into();
    let missing = check_secret_values(kind, &body)?;
    restore_server_fields(&mut body, &Value::Null);
    let ValidatedObject { mut object, mut warnings } = admit_and_check(kind, body, options, flags)?;
    warnings.extend(missing);
    let metadata = &mut object["metadata"];
    metadata["uid"] = format_uuid(fresh.random).into();
    metadata["creationTimestamp"] = fresh.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
    if kind.is_tektons() {
        metadata["generation"] = 1.into();
    }
    Ok(ValidatedObject { object, warnings })
}

/// Prepares an update of an existing object, leaving its status unchanged.
///
/// `body` is the body of a PUT request or the result of a patch. `stored` is the current object in
/// the storage version, including its `resourceVersion`.
pub fn update(
    at: &ObjectPath,
    stored: &Value,
    body: Value,
    options: WriteOptions,
    flags: &FeatureFlags,
) -> Result<ValidatedObject, Status> {
    let (kind, name) = (at.kind, at.name.as_str());
    let mut body = match_to_path(at, body)?;
    let actual = text(&body, "/metadata/name");
    if actual != name {
        return Err(Status::bad_request(format!(
            "the name of the object ({actual}) does not match the name on the URL ({name})"
        )));
    }
    check_preconditions(kind, stored, text(&body, "/metadata/uid"), "")?;
    match text(&body, "/metadata/resourceVersion") {
        "" if kind.is_tektons() => {
            let detail = "must be specified for an update";
            let cause = StatusCause::invalid("metadata.resourceVersion", &json!(0), detail);
            return Err(Status::invalid(kind, name, vec![cause]));
        }
        "" => {}
        version if version == text(stored, "/metadata/resourceVersion") => {}
        _ => return Err(Status::modified(kind, name)),
    }
    restore_server_fields(&mut body, stored);
    let mut written = match kind.home {
        // Only the metadata of a run can change, besides its requested status.
        ObjectOrigin::Run => {
            if has_changed_metadata(stored, &body) {
                metadata::check(kind, &body)?;
            } else if stored["metadata"]["finalizers"] != body["metadata"]["finalizers"] {
                metadata::check_count(kind, &body, "finalizers")?;
            }
            ValidatedObject { object: convert::stored(kind, body), warnings: Vec::new() }
        }
        _ => admit_and_check(kind, body, options, flags)?,
    };
    let object = &mut written.object;
    match stored.get("status") {
        Some(status) => object["status"] = status.clone(),
        None => drop(object.as_object_mut().map(|fields| fields.remove("status"))),
    }
    check_immutable(kind, name, stored, object)?;
    let generation = stored["metadata"]["generation"].as_u64();
    if let Some(generation) = generation.filter(|_| has_changed_content(stored, object)) {
        object["metadata"]["generation"] = (generation + 1).into();
    }
    Ok(written)
}

/// Fails if the stored object does not have the UID or version that the client expects.
pub fn check_delete(
    kind: &ResourceKind,
    stored: &Value,
    options: &DeleteOptions,
) -> Result<(), Status> {
    check_preconditions(kind, stored, &options.uid, &options.resource_version)
}

/// Formats a message as the value of the HTTP header `Warning`.
pub fn warning(text: &str) -> String {
    let plain = |c: char| match c {
        '\\' | '"' => format!("\\{c}"),
        ' '..='~' => c.to_string(),
        c if c.is_control() => " ".to_owned(),
        _ => "?".to_owned(),
    };
    format!("299 - \"{}\"", text.chars().map(plain).collect::<String>())
}

fn second_half(bytes: [u8; 16]) -> [u8; 8] {
    let mut half = [0; 8];
    half.copy_from_slice(&bytes[8..]);
    half
}

/// Checks that the kind and namespace of an object match the request path, and adds them if they
/// are missing.
fn match_to_path(at: &ObjectPath, mut body: Value) -> Result<Value, Status> {
    let kind = at.kind;
    let (api_version, namespace) = (kind.api_version(), at.namespace.as_str());
    match text(&body, "/apiVersion") {
        "" => body["apiVersion"] = api_version.into(),
        actual if actual == api_version => {}
        actual => {
            return Err(Status::bad_request(format!(
                "the API version in the data ({actual}) does not match the expected API version ({api_version})"
            )));
        }
    }
    match text(&body, "/kind") {
        "" => body["kind"] = kind.kind.into(),
        actual if actual == kind.kind => {}
        actual => {
            let expected = kind.kind;
            return Err(Status::bad_request(format!(
                "the kind in the data ({actual}) does not match the expected kind ({expected})"
            )));
        }
    }
    match &body["metadata"] {
        Value::Null => body["metadata"] = Value::Object(Map::new()),
        Value::Object(_) => {}
        _ => return Err(Status::bad_request("metadata: Invalid value: must be an object")),
    }
    let actual = text(&body, "/metadata/namespace");
    if kind.namespaced && !actual.is_empty() && actual != namespace {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    if kind.namespaced {
        body["metadata"]["namespace"] = namespace.into();
    } else if let Some(metadata) = body["metadata"].as_object_mut() {
        metadata.remove("namespace");
    }
    Ok(body)
}

/// Discards the client's values for metadata fields that only the server sets. They are replaced
/// with the values in `stored`, or removed if `stored` is null.
fn restore_server_fields(body: &mut Value, stored: &Value) {
    let Some(metadata) = body["metadata"].as_object_mut() else { return };
    for field in SERVER_FIELDS {
        metadata.remove(field);
        if let Some(actual) = stored["metadata"].get(field).filter(|_| field != "resourceVersion") {
            metadata.insert(field.to_owned(), actual.clone());
        }
    }
}

fn admit_and_check(
    kind: &ResourceKind,
    mut body: Value,
    options: WriteOptions,
    flags: &FeatureFlags,
) -> Result<ValidatedObject, Status> {
    if let Some(fields) = body.as_object_mut() {
        fields.remove("status");
    }
    let mut written = admission::admit(kind, body, options.field_validation, flags)?;
    if kind.kind == "Secret" {
        encode_string_data(&mut written.object);
    }
    metadata::check(kind, &written.object)?;
    if let Some(reason) = unenforced::explain(kind.kind, &written.object) {
        return Err(Status::refused(kind, text(&written.object, "/metadata/name"), &reason));
    }
    if kind.is_ignored {
        let advice = advice::for_ignored_kind(kind);
        written.warnings.push(format!("{} has no effect in Tenon: {advice}", kind.kind));
    }
    Ok(written)
}

/// Rejects a run from an export. Its status shows that it has already been executed, and a new run
/// would repeat its effects, such as a deployment.
fn check_not_started(kind: &ResourceKind, body: &Value) -> Result<(), Status> {
    let has_ended = !text(body, "/status/completionTime").is_empty()
        || list(body, "/status/conditions").iter().any(|condition| {
            condition["type"] == "Succeeded"
                && ["True", "False"].contains(&text(condition, "/status"))
        });
    let has_started = has_ended || !text(body, "/status/startTime").is_empty();
    if kind.home != ObjectOrigin::Run || !has_started {
        return Ok(());
    }
    let state = if has_ended { "finished" } else { "started" };
    let detail = format!(
        "this run has already {state}, and creating it would execute it again; leave runs out of an export, or remove `status` to repeat the run"
    );
    let causes = vec![StatusCause::forbidden("status", &detail)];
    Err(Status::invalid(kind, text(body, "/metadata/name"), causes))
}

/// Rejects a new Secret that was copied from a server response in which the values were redacted.
/// Any other Secret with empty values only produces a warning.
fn check_secret_values(kind: &ResourceKind, body: &Value) -> Result<Option<String>, Status> {
    let Some(values) = body["data"].as_object().filter(|_| kind.kind == "Secret") else {
        return Ok(None);
    };
    let is_missing = |(key, value): &(&String, &Value)| {
        value.as_str() == Some("") && body["stringData"].get(key.as_str()).is_none()
    };
    let missing: Vec<&str> =
        values.iter().filter(is_missing).map(|(key, _)| key.as_str()).collect();
    if missing.is_empty() {
        return Ok(None);
    }
    // An export from Kubernetes has the same metadata, but it contains values.
    let is_copy = missing.len() == values.len()
        && ["uid", "creationTimestamp"].iter().any(|field| body["metadata"][field].is_string());
    if is_copy {
        let detail = "Tenon returns Secrets without their values, so a copy has no values either; create the Secret from its original file";
        let causes = missing
            .iter()
            .map(|key| StatusCause::required(&format!("data[{key}]"), detail))
            .collect();
        return Err(Status::invalid(kind, text(body, "/metadata/name"), causes));
    }
    let missing = missing.join(", ");
    Ok(Some(format!(
        "the values of these keys are empty: {missing}. Tenon returns Secrets without their values, so a copy has no values either"
    )))
}

/// Moves a Secret's values from the write-only `stringData` field to `data`, encoding them as
/// Base64.
fn encode_string_data(secret: &mut Value) {
    let Some(fields) = secret.as_object_mut() else { return };
    let texts = fields.remove("stringData");
    fields.entry("type").or_insert_with(|| "Opaque".into());
    let Some(Value::Object(texts)) = texts else { return };
    let data = fields.entry("data").or_insert_with(|| Value::Object(Map::new()));
    for (key, text) in texts {
        data[key] = STANDARD.encode(text.as_str().unwrap_or_default()).into();
    }
}

fn check_preconditions(
    kind: &ResourceKind,
    stored: &Value,
    uid: &str,
    version: &str,
) -> Result<(), Status> {
    for (precondition, field, expected) in
        [("UID", "uid", uid), ("ResourceVersion", "resourceVersion", version)]
    {
        let actual = stored["metadata"][field].as_str().unwrap_or_default();
        if !expected.is_empty() && expected != actual {
            let detail = format!(
                "Precondition failed: {precondition} in precondition: {expected}, {precondition} in object meta: {actual}"
            );
            return Err(Status::conflict(kind, text(stored, "/metadata/name"), &detail));
        }
    }
    Ok(())
}

/// Fails if the update changes an immutable field. The data of objects with `immutable: true` and
/// the type of a Secret are immutable.
fn check_immutable(
    kind: &ResourceKind,
    name: &str,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let mut causes = Vec::new();
    if old["immutable"] == true {
        let changed =
            ["immutable", "data", "binaryData"].into_iter().filter(|it| old[it] != new[it]);
        let detail = "field is immutable when `immutable` is set";
        causes.extend(changed.map(|field| StatusCause::forbidden(field, detail)));
    }
    if kind.kind == "Secret" && old["type"].is_string() && old["type"] != new["type"] {
        causes.push(StatusCause::invalid("type", &new["type"], "field is immutable"));
    }
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid(kind, name, causes)) }
}

/// Returns whether the client-editable metadata differs between two versions of a run.
fn has_changed_metadata(old: &Value, new: &Value) -> bool {
    ["labels", "annotations"].iter().any(|field| old["metadata"][field] != new["metadata"][field])
}

/// Whether two objects differ in a field other than `metadata` and `status`.
fn has_changed_content(old: &Value, new: &Value) -> bool {
    let content = |object: &Value| {
        let mut fields = object.as_object().cloned().unwrap_or_default();
        fields.retain(|field, _| !["metadata", "status"].contains(&field.as_str()));
        fields
    };
    content(old) != content(new)
}

#[cfg(test)]
mod tests;
