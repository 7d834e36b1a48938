//! Reads the objects of another API group, such as Tekton Triggers, which [`super::load`] ignores.

use std::sync::Arc;

use super::problems::Problems;
use super::yaml_budget::YamlBudget;
use super::{Diagnostic, Node, Severity, Source, Span, decode, foreign_objects, kinds};
use super::{limit_length, locate, secret, yaml};

/// An object as JSON, with the positions of its fields.
#[derive(Clone, Debug)]
pub struct UntypedDocument {
    /// The file that contains the object.
    pub source: Arc<Source>,
    /// The YAML tree of the object.
    pub root: Node,
    /// The object as JSON, without the positions of its values.
    pub object: serde_json::Value,
}

/// Returns the objects of an API group, and the YAML errors in the documents of this group. The
/// core group has the empty name.
pub fn load_untyped(sources: &[Source], group: &str) -> (Vec<UntypedDocument>, Vec<Diagnostic>) {
    let is_of_group = |version: &str| version.split_once('/').map_or("", |(own, _)| own) == group;
    let mut documents = Vec::new();
    let mut problems = Problems::default();
    let mut budget = YamlBudget::for_files();
    for source in sources.iter().filter(|source| source.text.contains(group)) {
        let source = Arc::new(source.clone());
        let parsed = yaml::parse_within(&source.text, &mut budget);
        for (_, finding) in parsed.findings {
            let text = secret::document_around(&source.text, finding.span.start as usize);
            if foreign_objects::written_kind(text).is_some_and(|(_, version)| is_of_group(version))
            {
                problems.add_yaml_finding(finding, &source);
            }
        }
        for root in parsed.documents.into_iter().flat_map(|(_, root)| kinds::list_items(root)) {
            if root.get("apiVersion").and_then(Node::as_str).is_some_and(is_of_group) {
                let mode = decode::DecodeMode::STRICT;
                let object = decode::decode(&root, &source.text, mode).value;
                documents.push(UntypedDocument { source: Arc::clone(&source), root, object });
            }
        }
    }
    (documents, problems.found)
}

impl UntypedDocument {
    /// Returns the position of a field's key. See [`super::Document::locate_key`].
    pub fn locate_key(&self, field_path: &str) -> Span {
        locate::locate_key(&self.root, field_path)
    }

    /// Creates an error about the field at `field_path`, with its position in the file.
    pub fn diagnostic(
        &self,
        code: &'static str,
        message: String,
        field_path: String,
    ) -> Diagnostic {
        Diagnostic {
            code,
            severity: Severity::Error,
            message: limit_length(message),
            span: locate::locate(&self.root, &field_path),
            path: field_path,
            details: String::new(),
            source: Arc::clone(&self.source),
            help: None,
            related: Vec::new(),
            missing: None,
        }
    }
}
