//! Decides whether a file contains objects for Tekton. A directory can also contain other files,
//! and some of them are templates that are not valid YAML.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::decode::Finding;
use super::node::Node;
use super::{Diagnostic, Source, Span, kinds, secret, yaml};
use crate::codes;

/// Returns true if a YAML file is empty or appears to contain Kubernetes or Tekton objects, even
/// incomplete ones.
pub fn holds_objects(text: &str) -> bool {
    let parsed = yaml::parse(text);
    let mut documents = parsed.documents.into_iter().flat_map(|(_, root)| kinds::list_items(root));
    let mut is_empty = parsed.findings.is_empty();
    let found = documents.any(|root| {
        is_empty &= root.is_null();
        is_object(&root)
    });
    let mut findings = parsed.findings.iter().filter(|(_, finding)| !finding.warning);
    found
        || is_empty
        || findings.any(|(_, finding)| {
            let document = secret::document_around(text, finding.span.start as usize);
            written_kind(document).is_some() || document.contains("tekton.dev/")
        })
}

fn is_object(root: &Node) -> bool {
    let text = |key| root.entry(key).and_then(|entry| entry.value.as_str());
    let spec = root.entry("spec").map(|entry| &entry.value);
    let is_tektons = |key: &&str| spec.is_some_and(|spec| spec.entry(key).is_some());
    match (text("apiVersion"), text("kind")) {
        (Some(_), Some(_)) => true,
        (Some(version), None) => version.starts_with("tekton.dev"),
        (None, Some(kind)) => crate::object::KINDS.contains(&kind),
        (None, None) => ["steps", "tasks", "taskSpec", "taskRef", "pipelineSpec", "pipelineRef"]
            .iter()
            .any(is_tektons),
    }
}

/// Finds the `kind` and `apiVersion` in the text of a document, even if its YAML is invalid.
pub fn written_kind(document: &str) -> Option<(&str, &str)> {
    let value = |key: &str| {
        let mut lines = document.lines();
        let value = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
        let value = value.split(" #").next().unwrap_or_default().trim();
        Some(value.trim_matches(['"', '\''])).filter(|value| !value.is_empty())
    };
    Some((value("kind")?, value("apiVersion")?))
}

/// The kind and name of an object whose YAML may be invalid. They are `None` if they cannot be
/// found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WrittenObject {
    /// The kind of the object, such as `Task`.
    pub kind: Option<String>,
    /// The name of the object from `metadata.name`.
    pub name: Option<String>,
}

/// Finds the kind and name of the object at a position in a file, even if its YAML is invalid.
pub fn written_object(source: &Source, place: Span) -> WrittenObject {
    let document = secret::document_around(&source.text, place.start as usize).replace('"', "");
    let kind = written_kind(&document).map(|(kind, _)| kind.to_owned());
    let is_key = |at: usize, metadata: &str| metadata[..at].ends_with([' ', '\t', '\n', '{', ',']);
    let name = document.split_once("metadata:").and_then(|(_, metadata)| {
        let mut keys = metadata.match_indices("name:").filter(|(at, _)| is_key(*at, metadata));
        let (at, key) = keys.next()?;
        let value = metadata[at + key.len()..].trim_start().split([' ', '\n', ',', '}']).next()?;
        Some(value.trim_matches('\'').to_owned()).filter(|name| !name.is_empty())
    });
    WrittenObject { kind, name }
}

/// Objects in the files that were ignored, because they do not belong to Tekton Pipelines. The user
/// gets one warning about all of them.
#[derive(Default)]
pub struct IgnoredObjects {
    kinds: BTreeMap<String, usize>,
    first: Option<(Arc<Source>, Span)>,
}

/// Maximum number of ignored kinds that the warning lists.
const MAX_LISTED_KINDS: usize = 12;
const MAX_KIND_LENGTH: usize = 63;

/// Returns a help text for an ignored object of another tool that the user may have wanted to run,
/// such as an Argo Workflow.
fn usage_help(kind: &str) -> Option<&'static str> {
    match kind {
        "Workflow" | "CronWorkflow" | "WorkflowTemplate" | "ClusterWorkflowTemplate" => {
            Some("Workflows belong to Argo; `tenon init` creates a Tekton pipeline")
        }
        "Kustomization" => {
            Some("to apply a Kustomization, use `kubectl kustomize DIR | tenon run -f -`")
        }
        _ => None,
    }
}

impl IgnoredObjects {
    /// Adds an object that was ignored, because it does not belong to Tekton Pipelines. `span` is
    /// the position of its kind.
    pub fn add(&mut self, kind: &str, source: &Arc<Source>, span: Span) {
        // A VerificationPolicy does not run, but Tenon uses it to decide whether a run can start.
        if kind == "VerificationPolicy" {
            return;
        }
        let kind = kind.chars().take(MAX_KIND_LENGTH).collect();
        *self.kinds.entry(kind).or_default() += 1;
        self.first.get_or_insert_with(|| (Arc::clone(source), span));
    }

    /// Returns one warning that lists all ignored objects, or `None` if there are none.
    pub fn into_warning(self) -> Option<Diagnostic> {
        let (source, span) = self.first?;
        let counted = |(kind, count): (&String, &usize)| match count {
            1 => kind.clone(),
            _ => format!("{count} {kind}"),
        };
        let mut named: Vec<String> =
            self.kinds.iter().take(MAX_LISTED_KINDS).map(counted).collect();
        if self.kinds.len() > MAX_LISTED_KINDS {
            named.push("…".to_owned());
        }
        let found = Finding {
            code: codes::DECODE_OTHER_KIND,
            message: format!(
                "ignored, because they do not belong to Tekton Pipelines: {}",
                named.join(", ")
            ),
            path: "kind".to_owned(),
            span,
            help: self.kinds.keys().find_map(|kind| usage_help(kind)).map(str::to_owned),
            aborts: false,
            warning: true,
        };
        Some(Diagnostic::from_decode(found, &source))
    }
}
