//! Loads YAML and JSON files as typed `tekton.dev/v1` objects with default values. Each object
//! keeps its syntax tree, so that later errors have a source position.
//!
//! [`load`] never panics, and its time, memory and recursion depth are limited for any input. It
//! reports the errors that Tekton's API reports while it *decodes* an object, such as unknown
//! fields. The later checks of Tekton's webhook are in [`crate::validate`]. This module does not
//! read files itself.

mod base64_values;
mod bundle;
mod decode;
mod defaults;
mod diagnostic;
mod edit;
mod encoding;
mod external_secrets;
mod field_hints;
mod foreign_objects;
mod go;
mod kinds;
mod likely_cause;
mod locate;
mod name_lengths;
mod node;
mod other_systems;
mod placeholders;
mod problems;
mod scalar;
mod schema;
mod secret;
mod suggest;
mod syntax_hints;
#[cfg(test)]
mod tests;
mod untyped;
mod v1beta1;
mod yaml;
mod yaml_budget;

use std::sync::Arc;

use foreign_objects::IgnoredObjects;
use placeholders::is_in_tekton_directory;
use problems::Problems;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use yaml_budget::YamlBudget;

pub use bundle::Bundle;
pub(crate) use defaults::pipeline_run as pipeline_run_defaults;
pub use diagnostic::{Diagnostic, RelatedPosition, Severity};
pub use edit::{fill_placeholders, remove_objects, replace_cluster_tasks};
pub use foreign_objects::{WrittenObject, holds_objects, written_object};
pub use name_lengths::MAX_NAME_BYTES;
pub use node::{Entry, Node, Span, Value};
pub(crate) use placeholders::with_annotations;
pub use placeholders::{PIPELINES_AS_CODE_PREFIX, Placeholder, is_for_pipelines_as_code};
pub(crate) use scalar::go_float;
pub use schema::{definitions, schema};
pub use suggest::nearest;
pub use untyped::{UntypedDocument, load_untyped};
pub(crate) use v1beta1::removed_field;
pub use yaml::{MAX_BYTES, MAX_DEPTH, MAX_NODES};
pub use yaml_budget::MAX_YAML_SIZE;

use crate::budget::{self, Budget};
use crate::flags::FeatureFlags;
use crate::object::Object;
use crate::{codes, trusted};

/// The name and content of a file.
#[derive(Clone, Debug, Eq)]
pub struct Source {
    /// The path of the file as the user wrote it, or `<stdin>` for the standard input.
    pub name: String,
    /// The content of the file.
    pub text: Arc<str>,
}

impl PartialEq for Source {
    /// Does not read the text of a copy, because sources are compared for each diagnostic.
    fn eq(&self, other: &Source) -> bool {
        self.name == other.name && (Arc::ptr_eq(&self.text, &other.text) || self.text == other.text)
    }
}

impl Serialize for Source {
    /// Writes a pair of the name and the text. Stored drafts have this format.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.name, &*self.text).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Source {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Source, D::Error> {
        let (name, text) = <(String, String)>::deserialize(deserializer)?;
        Ok(Source { name, text: text.into() })
    }
}

/// A YAML document that was loaded as a Kubernetes object. A file can contain several documents.
#[derive(Clone, Debug)]
pub struct Document {
    /// The file that contains the document.
    pub source: Arc<Source>,
    /// The index of the document in its file. Empty documents are counted too.
    pub index: usize,
    /// The YAML tree as it is in the file, without default values.
    pub root: Node,
    /// The typed object. It was converted to the API version `v1`, and has default values.
    pub object: Object,
    /// The `apiVersion` in the file, such as `tekton.dev/v1beta1`.
    pub declared_api_version: String,
    /// The sorted paths of fields that exist only in API version v1beta1, such as `spec.resources`.
    /// Some validation rules apply only to these fields.
    pub v1beta1_fields: Vec<String>,
}

/// The documents that [`load`] has read, and the errors and warnings about them.
#[derive(Clone, Debug, Default)]
pub struct LoadResult {
    /// All documents without errors, in the order of the files.
    pub bundle: Bundle,
    /// All errors and warnings in the order of the documents. If a document has several errors, the
    /// one that Tekton would report comes first.
    pub diagnostics: Vec<Diagnostic>,
    /// The size in bytes of all YAML values, with the copies of anchors and aliases. If it has reached
    /// [`MAX_YAML_SIZE`], further files were not read.
    pub yaml_size: usize,
    /// The estimated memory of all decoded objects in bytes, excluding the content of strings. It
    /// is [`budget::MAX_SIZE`] if loading has stopped at this limit.
    pub objects_size: usize,
}

impl LoadResult {
    /// Returns true if at least one document has an error.
    pub fn has_errors(&self) -> bool {
        let is_error = |found: &Diagnostic| found.severity == Severity::Error;
        self.diagnostics.iter().any(is_error)
    }
}

/// Reads the YAML documents in files as typed objects with default values.
///
/// Tekton stops at the first decoding error. This function continues, but the first error of each
/// document is the one that Tekton would report. Documents with errors are not in the result's
/// bundle.
pub fn load(sources: &[Source], flags: &FeatureFlags) -> LoadResult {
    load_filled(sources, flags, &|_| None)
}

/// Like [`load`], but also replaces placeholders `{{ name }}` in the documents. The function
/// `value` returns the value for a name.
pub fn load_filled(
    sources: &[Source],
    flags: &FeatureFlags,
    value: &dyn Fn(&str) -> Option<String>,
) -> LoadResult {
    let mut loader = Loader {
        flags,
        value,
        is_pipelines_as_code: is_for_pipelines_as_code(sources),
        bundle: Bundle::default(),
        problems: Problems::default(),
        ignored: IgnoredObjects::default(),
        external_secrets: Vec::new(),
        budget: Budget::new(),
        yaml_budget: YamlBudget::for_files(),
    };
    for source in sources {
        if !loader.problems.is_full() {
            loader.load_source(&Arc::new(source.clone()));
        }
    }
    for placeholder in loader.external_secrets {
        // A Secret with the same name takes precedence.
        let _ = loader.bundle.insert(placeholder);
    }
    let mut diagnostics = loader.problems.found;
    diagnostics.extend(loader.ignored.into_warning());
    let yaml_size = loader.yaml_budget.size();
    let objects_size = loader.budget.check().map_or(budget::MAX_SIZE, |()| loader.budget.size());
    LoadResult { bundle: loader.bundle, diagnostics, yaml_size, objects_size }
}

/// Cuts a text for a diagnostic, because many of them can quote the same large value.
pub(crate) fn limit_length(text: String) -> String {
    const MAX_BYTES: usize = 16 << 10;
    if text.len() <= MAX_BYTES {
        return text;
    }
    format!("{}…", &text[..text.floor_char_boundary(MAX_BYTES)])
}

struct Loader<'a> {
    flags: &'a FeatureFlags,
    value: &'a dyn Fn(&str) -> Option<String>,
    /// True if the files are written for Pipelines-as-Code, which replaces placeholders such as
    /// `{{ revision }}`.
    is_pipelines_as_code: bool,
    bundle: Bundle,
    problems: Problems,
    ignored: IgnoredObjects,
    /// The placeholder Secrets for the ExternalSecrets in the files.
    external_secrets: Vec<Document>,
    /// Limits the size of all decoded objects.
    budget: Budget,
    yaml_budget: YamlBudget,
}

impl Loader<'_> {
    fn load_source(&mut self, source: &Arc<Source>) {
        let parsed = yaml::parse_within(&source.text, &mut self.yaml_budget);
        let mut findings = parsed.findings.into_iter().peekable();
        for (index, root) in parsed.documents {
            while let Some((_, finding)) = findings.next_if(|(at, _)| *at <= index) {
                self.report_yaml_finding(finding, source);
            }
            for root in kinds::list_items(root) {
                self.load_document(source, index, root);
            }
        }
        findings.for_each(|(_, finding)| self.report_yaml_finding(finding, source));
    }

    /// Reports a YAML error. Errors in documents of non-Tekton kinds are ignored.
    fn report_yaml_finding(&mut self, finding: yaml::YamlFinding, source: &Arc<Source>) {
        let document = secret::document_around(&source.text, finding.span.start as usize);
        match foreign_objects::written_kind(document) {
            Some((kind, api_version))
                if finding.code != codes::YAML_LIMIT && kinds::is_foreign(kind, api_version) =>
            {
                self.ignored.add(kind, source, finding.span);
            }
            _ => self.problems.add_yaml_finding(finding, source),
        }
    }

    fn load_document(&mut self, source: &Arc<Source>, index: usize, mut root: Node) {
        if root.is_null() || self.budget.is_exceeded() || self.problems.is_full() {
            return;
        }
        if external_secrets::is_external_secret(&root) {
            return self.load_external_secret(source, index, root);
        }
        let text = |key| root.get(key).and_then(Node::as_str);
        if let (Some(kind), Some(api_version)) = (text("kind"), text("apiVersion"))
            && kinds::is_foreign(kind, api_version)
        {
            let span = root.get("kind").map_or(root.span, |kind| kind.span);
            self.ignored.add(kind, source, span);
            return;
        }
        if let Some(found) = other_systems::check(&root) {
            self.problems.add_finding(found, source);
            return;
        }
        if !self.fill_placeholders(source, &mut root) {
            return;
        }
        if let Some(found) = name_lengths::check(&root) {
            self.problems.add_finding(found, source);
            return;
        }
        let lenient = self.is_pipelines_as_code || is_in_tekton_directory(source);
        let mut decoded = match kinds::decode(&root, &source.text, lenient) {
            Ok(decoded) => decoded,
            Err(found) => {
                self.problems.add_finding(found, source);
                return;
            }
        };
        // Each run gets a copy of the default podTemplate.
        let is_run = matches!(decoded.object, Object::TaskRun(_) | Object::PipelineRun(_));
        let template = self.flags.defaults.default_pod_template.as_ref().filter(|_| is_run);
        if self
            .budget
            .charge_size(decoded.size)
            .and_then(|()| self.budget.charge(&template))
            .is_err()
        {
            let limit = budget::MAX_SIZE >> 20;
            let message = format!("the objects in the files exceed the size limit of {limit} MiB");
            let found = kinds::reject(codes::TOO_LARGE_EXPANSION, message, "", root.span);
            self.problems.add_finding(found, source);
            return;
        }
        decoded.found.extend(base64_values::check(&decoded.object, &root));
        let refused = decoded.found.iter().any(|found| !found.warning);
        for found in diagnostic::sort_findings(decoded.found) {
            self.problems.add_finding(found, source);
        }
        if refused || self.problems.is_full() {
            return;
        }
        let mut object = decoded.object;
        defaults::set_defaults(&mut object, self.flags);
        trusted::store_checksums(&root, &mut object);
        let document = Document {
            source: Arc::clone(source),
            index,
            root,
            object,
            declared_api_version: decoded.api_version,
            v1beta1_fields: decoded.v1beta1_fields,
        };
        if let Err((document, first)) = self.bundle.insert(document) {
            self.problems.add(Diagnostic::duplicate(&document, first));
        }
    }

    fn load_external_secret(&mut self, source: &Arc<Source>, index: usize, root: Node) {
        let checked = name_lengths::check(&root).map_or(Ok(()), Err);
        match checked.and_then(|()| external_secrets::to_placeholder(&root)) {
            Ok(secret) => self.external_secrets.push(Document {
                source: Arc::clone(source),
                index,
                root,
                object: Object::Secret(Box::new(secret)),
                declared_api_version: "v1".to_owned(),
                v1beta1_fields: Vec::new(),
            }),
            Err(found) => self.problems.add_finding(found, source),
        }
    }

    /// Replaces the placeholders `{{ name }}` of a document, and reports those without a value.
    /// Returns false if the document is a template for another tool, and cannot be loaded.
    fn fill_placeholders(&mut self, source: &Arc<Source>, root: &mut Node) -> bool {
        let mut open = placeholders::MissingValues::new(&source.text, self.is_pipelines_as_code);
        placeholders::visit(root, &source.text, &mut |placeholder| {
            let value = (self.value)(placeholder.name);
            if value.is_none() {
                open.add(placeholder);
            }
            value
        });
        let found = open.into_findings(root);
        let is_template = found.iter().any(|found| !found.warning);
        found.into_iter().for_each(|found| self.problems.add_finding(found, source));
        !is_template
    }
}

/// Returns true if YAML parses this text as a string when it is unquoted, rather than as a number
/// or boolean.
pub(crate) fn is_plain_string(text: &str) -> bool {
    matches!(scalar::resolve(text), Ok(Value::String(_)))
}

/// Parses all YAML documents of a text into untyped trees. Returns `None` if the text has a syntax
/// error.
pub fn parse_values(text: &str) -> Option<Vec<Node>> {
    all_roots(yaml::parse(text))
}

/// Returns the objects in a text, including the items of lists. Skips documents with YAML errors.
pub(crate) fn parse_objects(text: &str) -> impl Iterator<Item = Node> {
    yaml::parse(text).documents.into_iter().flat_map(|(_, root)| kinds::list_items(root))
}

/// Like [`parse_values`], with work in proportion to the text. If aliases would add too much, each
/// value only occurs where it is written.
pub(crate) fn parse_written_values(text: &str) -> Option<Vec<Node>> {
    let parse = |skips_aliases: bool| {
        let mut budget = YamlBudget::for_embedded(text);
        budget.skips_aliases = skips_aliases;
        all_roots(yaml::parse_within(text, &mut budget))
    };
    parse(false).or_else(|| parse(true))
}

fn all_roots(parsed: yaml::ParsedYaml) -> Option<Vec<Node>> {
    let is_good = parsed.findings.iter().all(|(_, finding)| finding.warning);
    is_good.then(|| parsed.documents.into_iter().map(|(_, root)| root).collect())
}

/// Converts the first YAML document of a text to JSON, without validation or default values.
pub fn parse_tree(text: &str) -> Result<serde_json::Value, String> {
    first_tree(yaml::parse(text), text)
}

/// Like [`parse_tree`], for YAML in an annotation or a param. Aliases can only add little to it.
pub fn parse_embedded_tree(text: &str) -> Result<serde_json::Value, String> {
    first_tree(yaml::parse_within(text, &mut YamlBudget::for_embedded(text)), text)
}

/// Like [`parse_tree`], for a text with at most `max_values` values. The error is only a code, so it
/// quotes nothing from the text.
pub fn parse_limited_tree(
    text: &str,
    max_values: usize,
) -> Result<serde_json::Value, &'static str> {
    let mut budget = YamlBudget::for_files();
    budget.max_values = max_values;
    let parsed = yaml::parse_within(text, &mut budget);
    let code =
        parsed.findings.last().map_or(crate::codes::YAML_SYNTAX, |(_, finding)| finding.code);
    first_tree(parsed, text).map_err(|_| code)
}

fn first_tree(mut parsed: yaml::ParsedYaml, text: &str) -> Result<serde_json::Value, String> {
    if let Some((_, finding)) = parsed.findings.pop() {
        return Err(finding.message);
    }
    let mode = decode::DecodeMode::STRICT;
    let document = parsed.documents.first();
    document
        .map(|(_, root)| decode::decode(root, text, mode).value)
        .ok_or_else(|| "no document".to_owned())
}

impl Document {
    /// Returns the position of a field. `field_path` is its path in a Tekton message, such as
    /// `spec.tasks[0].taskSpec.steps[1].image`.
    ///
    /// Brackets can contain an index, a key or a name (`spec.params[url]`). Upper and lower case
    /// are ignored. If the field does not exist, returns the position of its nearest existing
    /// parent.
    pub fn locate(&self, field_path: &str) -> Span {
        locate::locate(&self.root, field_path)
    }

    /// Returns the position of a field's key instead of its value, for errors about the key itself.
    pub fn locate_key(&self, field_path: &str) -> Span {
        locate::locate_key(&self.root, field_path)
    }

    /// Returns the position of the text `part` in the value of a field. If the value does not
    /// contain it, returns the position of the whole value.
    pub fn locate_in(&self, field_path: &str, part: &str) -> Span {
        let span = self.locate(field_path);
        let written = self.source.text.get(span.start as usize..span.end as usize);
        match written.and_then(|written| written.find(part)) {
            Some(at) => span.part(written.unwrap_or_default(), at, part.len()),
            None => span,
        }
    }

    /// Creates an error about the field at `field_path`, with its position in the file.
    pub fn diagnostic(
        &self,
        code: &'static str,
        message: impl Into<String>,
        field_path: impl Into<String>,
    ) -> Diagnostic {
        let (message, path) = (limit_length(message.into()), field_path.into());
        Diagnostic {
            code,
            severity: Severity::Error,
            message,
            span: self.locate(&path),
            path,
            details: String::new(),
            source: Arc::clone(&self.source),
            help: None,
            related: Vec::new(),
            missing: None,
        }
    }
}
