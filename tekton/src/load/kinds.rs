//! Selects the type to decode from the `apiVersion` and `kind` of a document.

use super::decode::{self, DecodeMode, DecodeResult, Finding};
use super::go::quote;
use super::node::{Entry, Node, Span, Value};
use super::suggest;
use super::v1beta1;
use crate::object::{KINDS, Object};
use crate::{codes, v1};

/// Maximum length in bytes of the `apiVersion` of a list, which is copied into each item.
const MAX_VERSION_LENGTH: usize = 64;

/// An object that was decoded from a YAML document, with the errors and warnings about it.
pub struct DecodedObject {
    pub object: Object,
    pub api_version: String,
    pub found: Vec<Finding>,
    pub v1beta1_fields: Vec<String>,
    /// See [`DecodeResult::size`].
    pub size: usize,
}

const TEKTON: &[&str] = &["tekton.dev/v1", "tekton.dev/v1beta1"];
const STEP_ACTION: &[&str] = &["tekton.dev/v1beta1", "tekton.dev/v1alpha1"];
const CUSTOM_RUN: &[&str] = &["tekton.dev/v1beta1"];
pub(super) const CORE: &[&str] = &["v1"];

/// Returns the API versions that a kind of object can have, such as `tekton.dev/v1`, or `None` for
/// an unknown kind.
pub(super) fn versions(kind: &str) -> Option<&'static [&'static str]> {
    Some(match kind {
        "Task" | "Pipeline" | "TaskRun" | "PipelineRun" => TEKTON,
        "StepAction" => STEP_ACTION,
        "CustomRun" => CUSTOM_RUN,
        "ConfigMap" | "Secret" | "PersistentVolumeClaim" | "ServiceAccount" | "LimitRange" => CORE,
        _ => return None,
    })
}

/// Kinds of Tekton objects that Tenon does not run, such as those of Tekton Triggers. Documents
/// with these kinds are ignored.
pub(super) const IGNORED_KINDS: [&str; 7] = [
    "Trigger",
    "TriggerTemplate",
    "TriggerBinding",
    "ClusterTriggerBinding",
    "EventListener",
    "ClusterInterceptor",
    "VerificationPolicy",
];

/// Returns true if an object belongs to another system and can be ignored. Returns false if it is
/// probably a misspelled Tekton object.
pub fn is_foreign(kind: &str, api_version: &str) -> bool {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    match group {
        // API versions such as `tekton/v1` or `pipeline.tekton.dev/v1` do not exist, so the object
        // is probably a misspelled Tekton object.
        _ if group.contains("tekton") && versions(kind).is_some_and(|it| it != CORE) => false,
        "tekton.dev" => IGNORED_KINDS.contains(&kind),
        "" => suggest::nearest(kind, KINDS.into_iter()).is_none(),
        _ => suggest::nearest(group, ["tekton.dev"].into_iter()).is_none(),
    }
}

/// Returns a help text that explains what to use instead of a kind that Tekton has removed.
fn replacement_for(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "ClusterTask" => "Tekton no longer has ClusterTasks; use `kind: Task`",
        "PipelineResource" => {
            "Tekton no longer has PipelineResources; use params, results and workspaces, and the Task git-clone to fetch sources"
        }
        "Condition" => "Tekton no longer has Conditions; use `when` in the tasks of the Pipeline",
        "Run" => "use `kind: CustomRun` with `apiVersion: tekton.dev/v1beta1` for custom tasks",
        _ => return None,
    })
}

/// Returns the objects in a list such as `List` or `TaskList`, which `kubectl get -o yaml` creates.
/// Returns other documents unchanged.
pub fn list_items(mut root: Node) -> Vec<Node> {
    let is_plain = text(&root, "kind") == Some("List") && text(&root, "apiVersion") == Some("v1");
    let of = if is_plain { Some(Vec::new()) } else { typed_list_entries(&root) };
    if let Value::Map(entries) = &mut root.value
        && let Some(of) = of
        && let Some(items) = entries.iter_mut().find(|entry| &*entry.key == "items")
        && let Value::Seq(items) = &mut items.value.value
    {
        let mut items = std::mem::take(items);
        for item in &mut items {
            if let Value::Map(entries) = &mut item.value {
                let lacks = |entry: &&Entry| !entries.iter().any(|own| own.key == entry.key);
                let missing: Vec<Entry> = of.iter().filter(lacks).cloned().collect();
                entries.extend(missing);
            }
        }
        return items;
    }
    vec![root]
}

/// Returns the `kind` and `apiVersion` implied by a typed list such as `TaskList`, whose items omit
/// these fields.
fn typed_list_entries(root: &Node) -> Option<Vec<Entry>> {
    let kind = text(root, "kind")?.strip_suffix("List")?;
    versions(kind)?;
    text(root, "apiVersion").filter(|version| version.len() <= MAX_VERSION_LENGTH)?;
    let mut of = vec![root.entry("kind")?.clone(), root.entry("apiVersion")?.clone()];
    of[0].value.value = Value::String(kind.into());
    Some(of)
}

fn text<'n>(root: &'n Node, key: &str) -> Option<&'n str> {
    root.get(key).and_then(Node::as_str)
}

/// Converts a YAML document to a typed object according to its `kind` and `apiVersion`. `text` is
/// the content of its file. Returns an error if the kind is missing or unknown. For `lenient`,
/// see [`DecodeMode::lenient`].
pub fn decode(root: &Node, text: &str, lenient: bool) -> Result<DecodedObject, Finding> {
    if root.as_map().is_none() {
        let message = "a document must be a mapping with `apiVersion`, `kind` and `metadata`";
        return Err(reject(codes::DECODE_DOCUMENT, message.to_owned(), "", root.span));
    }
    let kind = required(root, "kind")?;
    let api_version = required(root, "apiVersion")?;
    let versions = check_kind(root, kind, api_version)?;
    let mode = DecodeMode {
        strict: versions != CORE,
        v1beta1: api_version == "tekton.dev/v1beta1" && versions == TEKTON,
        lenient,
    };
    let mut decoded = decode_kind(DocumentTree { root, text }, kind, mode);
    decoded.api_version = api_version.to_owned();
    Ok(decoded)
}

fn required<'n>(root: &'n Node, key: &'static str) -> Result<&'n str, Finding> {
    let entries = root.as_map().unwrap_or_default();
    let entry = entries.iter().find(|entry| &*entry.key == key);
    match entry.map(|entry| (&entry.value.value, entry.value.span)) {
        Some((Value::String(text), _)) if !text.is_empty() => Ok(text),
        Some((Value::String(_) | Value::Null, span)) => {
            Err(reject(codes::DECODE_KIND, format!("`{key}` is empty"), key, span))
        }
        Some((_, span)) => {
            Err(reject(codes::DECODE_KIND, format!("`{key}` must be a string"), key, span))
        }
        None => {
            let message = format!("the document has no `{key}`");
            let mut found = reject(codes::DECODE_KIND, message, key, root.span);
            let keys = entries.iter().take(50);
            found.help = suggest::nearest(key, keys.map(|entry| &*entry.key))
                .map(|near| format!("did you mean `{key}` instead of `{near}`?"))
                .or_else(|| suggest_missing_key(root, key));
            Err(found)
        }
    }
}

/// Suggests a value for a document's missing `apiVersion` or `kind`, if it can be inferred from the
/// other fields.
fn suggest_missing_key(root: &Node, key: &str) -> Option<String> {
    if key == "apiVersion" {
        let version = versions(text(root, "kind")?)?[0];
        return Some(format!("add `apiVersion: {version}`"));
    }
    const PARTS: [(&str, &str); 6] = [
        ("steps", "Task"),
        ("tasks", "Pipeline"),
        ("taskSpec", "TaskRun"),
        ("taskRef", "TaskRun"),
        ("pipelineSpec", "PipelineRun"),
        ("pipelineRef", "PipelineRun"),
    ];
    let of = |node: &Node| PARTS.into_iter().find(|(part, _)| node.get(part).is_some());
    if let Some((_, kind)) = root.get("spec").and_then(of) {
        return Some(format!("add `kind: {kind}`"));
    }
    let (part, kind) = of(root)?;
    Some(format!(
        "`{part}` belongs in the `spec` of a {kind}, which also needs apiVersion, kind and metadata"
    ))
}

fn check_kind(
    root: &Node,
    kind: &str,
    api_version: &str,
) -> Result<&'static [&'static str], Finding> {
    let no_match =
        || format!("no matches for kind {} in version {}", quote(kind), quote(api_version));
    let span = |key| root.get(key).map_or(root.span, |node| node.span);
    let Some(versions) = versions(kind) else {
        let mut found = reject(codes::DECODE_KIND, no_match(), "kind", span("kind"));
        let accepted = format!("accepted kinds: {}", KINDS.join(", "));
        found.help =
            Some(match (replacement_for(kind), suggest::nearest(kind, KINDS.into_iter())) {
                (Some(replacement_for), _) => replacement_for.to_owned(),
                (None, Some(near)) => format!("did you mean `{near}`? {accepted}"),
                (None, None) => accepted,
            });
        return Err(found);
    };
    if !versions.contains(&api_version) {
        let mut found =
            reject(codes::DECODE_API_VERSION, no_match(), "apiVersion", span("apiVersion"));
        let are = if versions.len() == 1 { "is" } else { "are" };
        found.help = Some(format!("the apiVersions of a {kind} {are} {}", versions.join(" and ")));
        return Err(found);
    }
    Ok(versions)
}

fn decode_kind(tree: DocumentTree<'_>, kind: &str, mode: DecodeMode) -> DecodedObject {
    match kind {
        "Task" => decode_object(tree, mode, |task: v1::Task| {
            Object::Task(Box::new(v1::Task { api_version: "tekton.dev/v1".to_owned(), ..task }))
        }),
        "Pipeline" => decode_object(tree, mode, |pipeline: v1::Pipeline| {
            Object::Pipeline(Box::new(v1::Pipeline {
                api_version: "tekton.dev/v1".to_owned(),
                ..pipeline
            }))
        }),
        "TaskRun" => decode_object(tree, mode, |run: v1::TaskRun| {
            Object::TaskRun(Box::new(v1::TaskRun {
                api_version: "tekton.dev/v1".to_owned(),
                ..run
            }))
        }),
        "PipelineRun" => pipeline_run(tree, mode),
        "StepAction" => decode_boxed_object(tree, mode, Object::StepAction),
        "CustomRun" => decode_boxed_object(tree, mode, Object::CustomRun),
        "ConfigMap" => decode_boxed_object(tree, mode, Object::ConfigMap),
        "Secret" => decode_boxed_object(tree, mode, Object::Secret),
        "PersistentVolumeClaim" => decode_boxed_object(tree, mode, Object::PersistentVolumeClaim),
        "ServiceAccount" => decode_boxed_object(tree, mode, Object::ServiceAccount),
        _ => decode_boxed_object(tree, mode, Object::LimitRange),
    }
}

/// The YAML tree of a document, and the content of its file.
#[derive(Clone, Copy)]
struct DocumentTree<'de> {
    root: &'de Node,
    text: &'de str,
}

fn decode_object<'de, T: serde::Deserialize<'de> + Default>(
    tree: DocumentTree<'de>,
    mode: DecodeMode,
    wrap: impl FnOnce(T) -> Object,
) -> DecodedObject {
    let DecodeResult { value, found, v1beta1_fields, size } =
        decode::decode(tree.root, tree.text, mode);
    DecodedObject { object: wrap(value), api_version: String::new(), found, v1beta1_fields, size }
}

fn decode_boxed_object<'de, T: serde::Deserialize<'de> + Default>(
    tree: DocumentTree<'de>,
    mode: DecodeMode,
    wrap: impl FnOnce(Box<T>) -> Object,
) -> DecodedObject {
    decode_object(tree, mode, |value: T| wrap(Box::new(value)))
}

fn pipeline_run(tree: DocumentTree<'_>, mode: DecodeMode) -> DecodedObject {
    let wrap = |run: v1::PipelineRun| {
        Object::PipelineRun(Box::new(v1::PipelineRun {
            api_version: "tekton.dev/v1".to_owned(),
            ..run
        }))
    };
    if !mode.v1beta1 {
        return decode_object(tree, mode, wrap);
    }
    let (moved, paths) = v1beta1::rearrange(tree.root);
    let mut decoded = decode_object(DocumentTree { root: &moved, ..tree }, mode, wrap);
    decoded.v1beta1_fields.extend(paths);
    decoded.v1beta1_fields.sort();
    let spec = tree.root.get("spec");
    if let Some(entry) = spec.and_then(|spec| spec.entry("taskRunTemplate")) {
        let message = format!("json: unknown field {}", quote(&entry.key));
        let path = format!("spec.{}", entry.key);
        let mut found = reject(codes::DECODE_UNKNOWN_FIELD, message, &path, entry.key_span);
        found.aborts = false;
        found.warning = mode.lenient;
        found.help =
            v1beta1::hint_for_v1_field("PipelineRunSpec", "taskRunTemplate").map(str::to_owned);
        decoded.found.push(found);
    }
    decoded
}

pub(super) fn reject(code: &'static str, message: String, path: &str, span: Span) -> Finding {
    Finding { code, message, path: path.to_owned(), span, help: None, aborts: true, warning: false }
}
