//! Converts `ExternalSecret` documents to placeholder Secrets, see [`crate::external_secret`].
//!
//! A directory of manifests can contain ExternalSecrets that no run needs. Therefore, an
//! unsupported or invalid document only causes a warning, and is ignored.

use super::decode::Finding;
use super::{Node, Span, Value};
use crate::codes;
use crate::external_secret::{ExternalSecret, GROUP, KIND, RemoteRef};
use crate::k8s::Secret;

/// The supported fields of `spec`. The refresh settings have no effect, because each task fetches
/// the values when it starts.
const SPEC_FIELDS: &[&str] =
    &["secretStoreRef", "data", "target", "refreshInterval", "refreshPolicy"];
/// The supported fields of `spec.target`. Only `name` has an effect.
const TARGET_FIELDS: &[&str] = &["name", "creationPolicy", "deletionPolicy", "immutable"];
/// Fields of a `remoteRef` that the External Secrets Operator sets by default. Tenon only supports
/// these default values.
const DEFAULT_STRATEGIES: [(&str, &str); 3] =
    [("conversionStrategy", "Default"), ("decodingStrategy", "None"), ("metadataPolicy", "None")];
/// Maximum number of values in one ExternalSecret. The agent runs a command for each of them.
const MAX_VALUES: usize = 100;

/// The position and description of a problem in a document.
type Problem = (Span, String);

/// Returns whether a document is an ExternalSecret of the External Secrets Operator.
pub fn is_external_secret(root: &Node) -> bool {
    let text = |key| root.get(key).and_then(Node::as_str);
    let group = text("apiVersion").and_then(|version| version.split_once('/'));
    text("kind") == Some(KIND) && group.is_some_and(|(group, _)| group == GROUP)
}

/// Converts an ExternalSecret to a placeholder Secret. The error is the warning for the user.
pub fn to_placeholder(root: &Node) -> Result<Secret, Finding> {
    parse(root).map_err(|(span, problem)| Finding {
        code: codes::DECODE_EXTERNAL_SECRET,
        message: format!("this ExternalSecret is ignored, because {problem}"),
        path: String::new(),
        span,
        help: Some("docs/pipelines/external-secrets.md lists the supported fields".to_owned()),
        aborts: false,
        warning: true,
    })
}

fn parse(root: &Node) -> Result<Secret, Problem> {
    let spec = field(root, "spec")?;
    check_fields(spec, SPEC_FIELDS)?;
    let mut name = required_text(field(root, "metadata")?, "name")?;
    if let Some(target) = spec.get("target") {
        check_fields(target, TARGET_FIELDS)?;
        name = optional_text(target, "name")?.unwrap_or(name);
    }
    let store = field(spec, "secretStoreRef")?;
    let mut external = ExternalSecret {
        store: required_text(store, "name")?,
        store_kind: optional_text(store, "kind")?.unwrap_or_else(|| "SecretStore".to_owned()),
        ..ExternalSecret::default()
    };
    let data = field(spec, "data")?;
    let items = data.as_seq().filter(|items| (1..=MAX_VALUES).contains(&items.len()));
    let items = items
        .ok_or_else(|| (data.span, format!("`data` must be a list of 1 to {MAX_VALUES} items")))?;
    for item in items {
        check_fields(item, &["secretKey", "remoteRef"])?;
        let key = secret_key(item)?;
        if external.data.insert(key, parse_remote_ref(field(item, "remoteRef")?)?).is_some() {
            return Err((item.span, "two items have the same `secretKey`".to_owned()));
        }
    }
    Ok(external.to_placeholder(&name))
}

/// Returns the `secretKey` of an item in `data`, which must be a valid key of a Kubernetes Secret.
fn secret_key(item: &Node) -> Result<String, Problem> {
    let key = required_text(item, "secretKey")?;
    let is_valid = key.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    let problem = "`secretKey` can only contain letters, digits, `-`, `_` and `.`";
    is_valid.then_some(key).ok_or_else(|| (item.span, problem.to_owned()))
}

fn parse_remote_ref(node: &Node) -> Result<RemoteRef, Problem> {
    let mut supported = vec!["key", "property", "version"];
    for (name, default) in DEFAULT_STRATEGIES {
        if node.get(name).and_then(Node::as_str) == Some(default) {
            supported.push(name);
        }
    }
    check_fields(node, &supported)?;
    Ok(RemoteRef {
        key: required_text(node, "key")?,
        property: optional_text(node, "property")?.unwrap_or_default(),
        version: optional_text(node, "version")?.unwrap_or_default(),
    })
}

fn check_fields(node: &Node, supported: &[&str]) -> Result<(), Problem> {
    let entries = node.as_map().unwrap_or_default();
    match entries.iter().find(|entry| !supported.contains(&&*entry.key)) {
        Some(entry) => {
            Err((entry.key_span, format!("Tenon does not support the field {:?}", entry.key)))
        }
        None => Ok(()),
    }
}

fn missing(node: &Node, key: &str) -> Problem {
    (node.span, format!("the field `{key}` is missing"))
}

fn field<'n>(node: &'n Node, key: &str) -> Result<&'n Node, Problem> {
    node.get(key).ok_or_else(|| missing(node, key))
}

fn required_text(node: &Node, key: &str) -> Result<String, Problem> {
    optional_text(node, key)?.ok_or_else(|| missing(node, key))
}

fn optional_text(node: &Node, key: &str) -> Result<Option<String>, Problem> {
    let Some(child) = node.get(key) else { return Ok(None) };
    match &child.value {
        Value::Null => Ok(None),
        Value::String(text) => Ok((!text.is_empty()).then(|| text.to_string())),
        Value::Int(number) => Ok(Some(number.to_string())),
        _ => Err((child.span, format!("`{key}` must be a string"))),
    }
}
