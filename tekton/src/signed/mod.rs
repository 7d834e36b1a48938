//! Computes the checksum of a Task, Pipeline or StepAction, which signatures cover and which Tekton
//! shows as the `digest` of an object from the cluster. It is the hash of the object's JSON exactly
//! as Tekton writes it, with the default values of Tekton's webhook and the fields in the order of
//! `fields.txt`.
//!
//! No signature covers a field that is missing in that table. An object with such a field is
//! therefore rejected.

mod text;

pub(crate) use text::json;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use sha2::{Digest, Sha256};

use crate::duration::GoDuration;
use crate::k8s::Quantity;
use crate::load::{Node, Value};
use crate::pod::canonical_quantity;
use crate::v1::ParamValue;

/// The annotation that contains the signature of a Task or Pipeline in base64.
pub const SIGNATURE: &str = "tekton.dev/signature";
/// Annotations that signatures do not cover, because they are added after an object was signed.
const ADDED_ANNOTATIONS: [&str; 3] =
    [SIGNATURE, "kubectl-client-side-apply", "kubectl.kubernetes.io/last-applied-configuration"];

/// A table with the JSON fields of each Tekton type, in the order in which Tekton writes them.
///
/// Each line contains a type and its fields in the format `NAME[@VERSION][MARK TYPE]`. The mark `=`
/// means that the field is always written, and `:` that it is omitted if it is empty. The type of a
/// field is `string` (the default), `bool`, `int`, another type of the table, or a type with its
/// own format. `*` marks a Go pointer, `[]` a list, and `{}` a map.
const FIELDS: &str = include_str!("fields.txt");

struct Field {
    name: &'static str,
    /// The API version that has this field, such as `v1beta1`, or `None` if all versions have it.
    version: Option<&'static str>,
    is_always: bool,
    kind: &'static str,
}

fn fields_of_type(of: &str) -> &'static [Field] {
    static TYPES: OnceLock<BTreeMap<&str, Vec<Field>>> = OnceLock::new();
    let types = TYPES.get_or_init(|| {
        let lines = FIELDS.lines().filter_map(|line| line.split_once(' '));
        lines.map(|(name, fields)| (name, fields.split(' ').map(parse_field).collect())).collect()
    });
    types.get(of).map_or(&[], Vec::as_slice)
}

fn parse_field(text: &'static str) -> Field {
    let mark = text.find(['=', ':']).unwrap_or(text.len());
    let (name, version) = match text[..mark].split_once('@') {
        Some((name, version)) => (name, Some(version)),
        None => (&text[..mark], None),
    };
    let kind = text.get(mark + 1..).filter(|kind| !kind.is_empty()).unwrap_or("string");
    Field { name, version, is_always: text[mark..].starts_with('='), kind }
}

/// Returns the two SHA-256 checksums against which the document's signature is verified. The second
/// supports older signing tools, which include a `null` creation time.
pub fn checksums(root: &Node) -> Result<[[u8; 32]; 2], String> {
    let (kind, version) = kind_and_version(root);
    if !matches!((kind, version), ("Task" | "Pipeline", "v1" | "v1beta1")) {
        return Err(format!("resource type not supported: a {kind} has no signature"));
    }
    Ok([compute_checksum(root, false)?, compute_checksum(root, true)?])
}

/// Returns the SHA-256 checksum of a Task, Pipeline or StepAction, which Tekton shows as its
/// `digest`. Returns an error if the object contains a field that Tekton does not know.
pub fn checksum(root: &Node) -> Result<[u8; 32], String> {
    compute_checksum(root, false)
}

fn kind_and_version(root: &Node) -> (&str, &str) {
    let version = root.get("apiVersion").and_then(Node::as_str).unwrap_or_default();
    let kind = root.get("kind").and_then(Node::as_str).unwrap_or_default();
    (kind, version.strip_prefix("tekton.dev/").unwrap_or_default())
}

fn compute_checksum(root: &Node, has_time: bool) -> Result<[u8; 32], String> {
    let (kind, version) = kind_and_version(root);
    let mut json = JsonWriter { version, has_time, has_defaults: true, text: String::new() };
    json.object(kind, Some(root))?;
    Ok(Sha256::digest(json.text.as_bytes()).into())
}

struct JsonWriter<'a> {
    version: &'a str,
    has_time: bool,
    /// Whether to fill missing fields with the defaults of Tekton's webhook. False inside a nested
    /// Pipeline.
    has_defaults: bool,
    text: String,
}

impl JsonWriter<'_> {
    fn object(&mut self, of: &str, node: Option<&Node>) -> Result<(), String> {
        let entries = node.and_then(Node::as_map).unwrap_or_default();
        let fields = fields_of_type(of);
        let is_known = |key: &str| {
            let is_it = |field: &Field| {
                field.name == key && field.version.is_none_or(|version| version == self.version)
            };
            fields.iter().any(is_it)
        };
        // Signatures do not cover other metadata fields, so these are ignored.
        let unknown = entries.iter().find(|entry| of != "ObjectMeta" && !is_known(&entry.key));
        if let Some(entry) = unknown {
            return Err(format!("no signature covers the field {:?} of a {of}", entry.key));
        }
        let begin = self.text.len();
        self.text.push('{');
        for field in fields {
            if field.version.is_some_and(|version| version != self.version) {
                continue;
            }
            let value = entries.iter().find(|entry| &*entry.key == field.name);
            let value = value.map(|entry| &entry.value).filter(|it| it.value != Value::Null);
            let default =
                default_value(of, field.name, value, entries).filter(|_| self.has_defaults);
            if self.has_time && (of, field.name) == ("ObjectMeta", "labels") {
                self.name(begin, "creationTimestamp");
                self.text.push_str("null");
            }
            if let Some(default) = default {
                self.name(begin, field.name);
                text::string(&mut self.text, default);
            } else if field.is_always || is_written(field.kind, value) {
                self.name(begin, field.name);
                let outside = self.has_defaults;
                self.has_defaults &= field.name != "pipelineSpec" && of != "StepResult";
                self.value(field.kind, value)?;
                self.has_defaults = outside;
            }
        }
        self.text.push('}');
        Ok(())
    }

    fn name(&mut self, begin: usize, name: &str) {
        if self.text.len() > begin + 1 {
            self.text.push(',');
        }
        text::string(&mut self.text, name);
        self.text.push(':');
    }

    fn value(&mut self, kind: &str, value: Option<&Node>) -> Result<(), String> {
        let wrong = || format!("a value is not a valid {kind}");
        if let Some(kind) = kind.strip_prefix("[]") {
            let Some(value) = value else { return self.null() };
            self.text.push('[');
            for (index, item) in value.as_seq().ok_or_else(wrong)?.iter().enumerate() {
                self.text.push_str(if index == 0 { "" } else { "," });
                self.value(kind, Some(item).filter(|it| it.value != Value::Null))?;
            }
            self.text.push(']');
            return Ok(());
        }
        if let Some(kind) = kind.strip_prefix("{}") {
            let Some(value) = value else { return self.null() };
            let mut entries: Vec<_> = value.as_map().ok_or_else(wrong)?.iter().collect();
            entries.sort_by(|a, b| a.key.cmp(&b.key));
            let begin = self.text.len();
            self.text.push('{');
            for entry in entries {
                self.name(begin, &entry.key);
                let value = Some(&entry.value).filter(|it| it.value != Value::Null);
                self.value(kind, value)?;
            }
            self.text.push('}');
            return Ok(());
        }
        if let Some(kind) = kind.strip_prefix('*') {
            return if value.is_some() { self.value(kind, value) } else { self.null() };
        }
        let string = || value.map_or(Some(""), Node::as_str).ok_or_else(wrong);
        match kind {
            "string" => text::string(&mut self.text, string()?),
            "bool" => self.text.push_str(match value.map(|value| &value.value) {
                Some(Value::Bool(true)) => "true",
                Some(Value::Bool(false)) | None => "false",
                Some(_) => return Err(wrong()),
            }),
            "int" | "port" => text::raw(&mut self.text, value, "0"),
            "raw" => text::raw(&mut self.text, value, "null"),
            "value" => {
                let given = value.map(text::json).unwrap_or_default();
                text::param(&mut self.text, &ParamValue::from_json(&given));
            }
            "duration" => {
                let parsed = GoDuration::parse(string()?)?;
                text::string(&mut self.text, &parsed.to_string());
            }
            "quantity" => {
                let given = value.map_or_else(|| "0".into(), text::json);
                let given = given.as_str().map_or_else(|| given.to_string(), str::to_owned);
                let canonical = canonical_quantity(&Quantity(given)).ok_or_else(wrong)?;
                text::string(&mut self.text, &canonical);
            }
            of => {
                // Some annotations are added later, and are not covered by the signature.
                return match (of, value) {
                    ("ObjectMeta", Some(metadata)) => {
                        self.object(of, Some(&without_added_annotations(metadata)))
                    }
                    _ => self.object(of, value),
                };
            }
        }
        Ok(())
    }

    fn null(&mut self) -> Result<(), String> {
        self.text.push_str("null");
        Ok(())
    }
}

/// Removes the annotations that were added after the object was signed, because the signature does
/// not cover them.
fn without_added_annotations(metadata: &Node) -> Node {
    let mut metadata = metadata.clone();
    if let Value::Map(entries) = &mut metadata.value {
        for entry in entries.iter_mut().filter(|entry| &*entry.key == "annotations") {
            if let Value::Map(annotations) = &mut entry.value.value {
                annotations.retain(|annotation| !ADDED_ANNOTATIONS.contains(&&*annotation.key));
            }
        }
    }
    metadata
}

/// Returns true if Go would serialize an `omitempty` field with this value. Go omits empty values
/// such as 0 or an empty list.
fn is_written(kind: &str, value: Option<&Node>) -> bool {
    let is_struct = kind.starts_with(|c: char| c.is_ascii_uppercase());
    let Some(value) = value else {
        return is_struct || matches!(kind, "raw" | "quantity" | "port");
    };
    if kind.starts_with('*') || is_struct {
        return true;
    }
    match &value.value {
        Value::Bool(it) => *it,
        Value::Int(it) => *it != 0,
        Value::String(it) => !it.is_empty(),
        Value::Seq(it) => !it.is_empty(),
        Value::Map(it) => !it.is_empty(),
        Value::Null | Value::Uint(_) | Value::Float(_) => true,
    }
}

/// Returns the default value of a missing field, as Tekton's webhook sets it: the type of a param
/// or result, or the kind of a referenced Task. Returns `None` for other fields.
fn default_value(
    of: &str,
    field: &str,
    value: Option<&Node>,
    entries: &[crate::load::Entry],
) -> Option<&'static str> {
    if value.is_some_and(|value| value.as_str() != Some("")) {
        return None;
    }
    let sibling = |name: &str| {
        let entry = entries.iter().find(|entry| &*entry.key == name)?;
        (entry.value.value != Value::Null).then_some(&entry.value)
    };
    match (of, field) {
        ("ParamSpec" | "TaskResult", "type") if sibling("properties").is_some() => Some("object"),
        ("ParamSpec", "type") => Some(match sibling("default") {
            Some(default) => ParamValue::from_json(&text::json(default)).type_name(),
            None => "string",
        }),
        ("TaskResult" | "PropertySpec", "type") => Some("string"),
        ("TaskRef", "kind") => {
            let resolver = sibling("resolver").and_then(Node::as_str).unwrap_or_default();
            resolver.is_empty().then_some("Task")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
