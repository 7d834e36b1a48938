//! Parses and validates the annotations of Pipelines-as-Code.

use std::collections::BTreeMap;

use tenon_cel::{CostBudget, LimitExceeded, Meter};
use tenon_tekton::load::{Diagnostic, Document, PIPELINES_AS_CODE_PREFIX, Severity, nearest};

use super::path_filter::{IGNORED_PATHS, PathFilter, WANTED_PATHS};
use super::pattern::{AnnotationPattern, InvalidPattern};
use super::{decide, expression, named};
use crate::codes;

/// Maximum number of warnings of one kind. Each one is searched among all annotations.
const MAX_WARNINGS: usize = 100;
/// The annotations of Pipelines-as-Code that users write, without their common prefix.
const USER_ANNOTATIONS: [&str; 13] = [
    "on-event",
    "on-target-branch",
    "on-path-change",
    "on-path-change-ignore",
    "on-label",
    "on-comment",
    "on-cel-expression",
    "max-keep-runs",
    "cancel-in-progress",
    "target-namespace",
    "git-auth-secret",
    "task",
    "pipeline",
];

/// The annotations that Pipelines-as-Code itself adds to runs. Files that were exported from a
/// Kubernetes cluster can contain them.
const GENERATED_ANNOTATIONS: [&str; 27] = [
    "branch",
    "check-run-id",
    "clone-url",
    "controller-info",
    "event-type",
    "execution-order",
    "ghe-url",
    "git-provider",
    "gitlab-pipeline-id",
    "installation-id",
    "log-url",
    "original-prname",
    "pull-request",
    "repo-url",
    "repository",
    "scm-reporting-plr-started",
    "secret-created",
    "sender",
    "sha",
    "sha-title",
    "sha-url",
    "source-branch",
    "source-project-id",
    "source-repo-url",
    "state",
    "target-project-id",
    "url-org",
];

/// The maximum number of items of a list in an annotation.
const MAX_LIST_ITEMS: usize = 100_000;

/// An error in an annotation of Pipelines-as-Code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnnotationError {
    /// The name of the annotation without the common prefix of Pipelines-as-Code.
    pub key: String,
    /// The error message.
    pub message: String,
    /// A suggestion for correcting the annotation, which can be empty.
    pub help: String,
}

impl AnnotationError {
    pub(super) fn new(
        key: &str,
        message: impl Into<String>,
        help: impl Into<String>,
    ) -> AnnotationError {
        AnnotationError { key: key.to_owned(), message: message.into(), help: help.into() }
    }

    /// Creates the error for an annotation whose evaluation exceeds a limit.
    pub(super) fn limit(key: &str, limit: LimitExceeded) -> AnnotationError {
        AnnotationError::new(key, limit.to_string(), "use fewer or simpler conditions")
    }

    /// Creates the error for a pattern for paths that cannot be parsed.
    pub(super) fn invalid_path(key: &str, error: &InvalidPattern) -> AnnotationError {
        match error {
            InvalidPattern::Limit(limit) => AnnotationError::limit(key, *limit),
            _ => AnnotationError::new(key, error.to_string(), "write a pattern such as api/**"),
        }
    }

    /// Converts the error to a diagnostic that shows the position of the annotation in its
    /// document.
    pub fn locate(&self, document: &Document, severity: Severity) -> Diagnostic {
        let message = format!("{PIPELINES_AS_CODE_PREFIX}{}: {}", self.key, self.message);
        let help = Some(self.help.clone()).filter(|help| !help.is_empty());
        Diagnostic {
            severity,
            help,
            ..document.diagnostic(codes::ANNOTATION_PIPELINES_AS_CODE, message, key(&self.key))
        }
    }
}

/// The path of an annotation in its document. `name` is its name without the common prefix of
/// Pipelines-as-Code.
pub fn key(name: &str) -> String {
    format!("metadata.annotations[{PIPELINES_AS_CODE_PREFIX}{name}]")
}

/// The value of an annotation. `name` is its name without the common prefix of Pipelines-as-Code.
pub(super) fn get<'a>(annotations: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    annotations.get(&format!("{PIPELINES_AS_CODE_PREFIX}{name}")).map(String::as_str)
}

/// Parses the value of an annotation that contains a list such as `[a, b]`, or a single item
/// without brackets. `&#44;` stands for a comma inside an item.
pub(super) fn parse_list(
    annotations: &BTreeMap<String, String>,
    name: &str,
) -> Result<Option<Vec<String>>, AnnotationError> {
    let Some(text) = get(annotations, name) else { return Ok(None) };
    let text = text.trim();
    let item = |text: &str| text.trim().replace("&#44;", ",");
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let items: Vec<String> = match inner {
        Some(inner) if inner.split(',').nth(MAX_LIST_ITEMS).is_some() => {
            let message = format!("the list exceeds the limit of {MAX_LIST_ITEMS} items");
            return Err(AnnotationError::new(name, message, "use fewer items"));
        }
        Some(inner) => inner.split(',').map(item).collect(),
        None if !text.contains(|c: char| c.is_whitespace() || c == '[' || c == ']') => {
            vec![item(text)]
        }
        None => {
            let help = format!("write a list in brackets: \"[{}]\"", text.trim_matches(['[', ']']));
            return Err(AnnotationError::new(name, format!("{text:?} is not a valid list"), help));
        }
    };
    if items.first().is_some_and(String::is_empty) {
        return Err(AnnotationError::new(
            name,
            "the list is empty",
            "add an item, or remove the annotation",
        ));
    }
    Ok(Some(items))
}

/// Describes for users which events start a run with these annotations. Returns `None` if no event
/// starts it.
pub fn waits_for(annotations: &BTreeMap<String, String>) -> Option<String> {
    if super::is_only_scheduled(annotations) {
        return Some("its schedule".to_owned());
    }
    if let Some(expression) = get(annotations, "on-cel-expression") {
        return Some(expression.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    let plain = |name| get(annotations, name).map(|text| text.trim().trim_matches(['[', ']']));
    let Some(events) = plain("on-event") else {
        return plain("on-comment").map(|comment| format!("a comment: {comment}"));
    };
    let mut text = events.to_owned();
    for (name, word) in [("on-target-branch", "to"), ("on-path-change", "of"), ("on-label", "with")]
    {
        if let Some(what) = plain(name) {
            text.push_str(&format!(" {word} {what}"));
        }
    }
    Some(text)
}

/// Returns warnings for unknown or invalid annotations. Pipelines-as-Code ignores such annotations
/// without a message.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut found = find_unknown(documents);
    let budget = CostBudget::default();
    for document in documents {
        let Some(metadata) = document.object.metadata() else { continue };
        let names = annotation_names(document).filter(|name| check_name(name).is_none());
        let faults =
            names.filter_map(|name| check_value(&metadata.annotations, name, &budget.meter()));
        found.extend(
            faults.take(MAX_WARNINGS).map(|fault| fault.locate(document, Severity::Warning)),
        );
    }
    found
}

/// Returns a warning for each annotation of Pipelines-as-Code whose name is unknown.
pub fn find_unknown(documents: &[Document]) -> Vec<Diagnostic> {
    let warn = |document: &Document, name: &str| {
        let fault = check_name(name)?.locate(document, Severity::Warning);
        Some(Diagnostic { span: document.locate_key(&key(name)), ..fault })
    };
    let in_document =
        |document| annotation_names(document).filter_map(move |name| warn(document, name));
    documents.iter().flat_map(in_document).take(MAX_WARNINGS).collect()
}

/// The names of all Pipelines-as-Code annotations in a document, without their common prefix.
pub(super) fn annotation_names(document: &Document) -> impl Iterator<Item = &str> {
    let metadata = document.object.metadata();
    let keys = metadata.into_iter().flat_map(|metadata| metadata.annotations.keys());
    keys.filter_map(|key| key.strip_prefix(PIPELINES_AS_CODE_PREFIX))
}

fn is_known(name: &str) -> bool {
    USER_ANNOTATIONS.contains(&name)
        || GENERATED_ANNOTATIONS.contains(&name)
        || named::is_task(name)
}

/// Returns the annotation that an unknown name probably means.
pub(super) fn suggest_name(name: &str) -> Option<&'static str> {
    if is_known(name) { None } else { nearest(name, USER_ANNOTATIONS.into_iter()) }
}

fn check_name(name: &str) -> Option<AnnotationError> {
    if is_known(name) {
        return None;
    }
    let help = match suggest_name(name) {
        Some(suggestion) => format!("did you mean {suggestion}?"),
        None => format!("use one of {}", USER_ANNOTATIONS.join(", ")),
    };
    Some(AnnotationError::new(name, "Pipelines-as-Code does not support this annotation", help))
}

fn check_value(
    annotations: &BTreeMap<String, String>,
    name: &str,
    meter: &Meter,
) -> Option<AnnotationError> {
    let result = match name {
        "on-event" | "on-label" | "pipeline" => parse_list(annotations, name).map(|_| ()),
        "on-target-branch" => parse_branch_patterns(annotations, meter).map(|_| ()),
        WANTED_PATHS | IGNORED_PATHS => PathFilter::parse(annotations, name, meter).map(|_| ()),
        "on-cel-expression" => expression::check(get(annotations, name)?, meter),
        "on-comment" => decide::parse_comment_pattern(get(annotations, name)?, meter).map(|_| ()),
        name if named::is_task(name) => parse_list(annotations, name).map(|_| ()),
        _ => Ok(()),
    };
    result.err()
}

/// Parses the patterns in the annotation `on-target-branch`.
pub(super) fn parse_branch_patterns(
    annotations: &BTreeMap<String, String>,
    meter: &Meter,
) -> Result<Option<Vec<AnnotationPattern>>, AnnotationError> {
    let name = "on-target-branch";
    let pattern = |item: String| {
        AnnotationPattern::new(&full_branch_name(&item), meter)
            .map_err(|error| AnnotationError::new(name, error.to_string(), ""))
    };
    let Some(items) = parse_list(annotations, name)? else { return Ok(None) };
    items.into_iter().map(pattern).collect::<Result<_, _>>().map(Some)
}

/// Returns the short name of a branch, for example `main` for `refs/heads/main`. A branch whose
/// short name would look like another ref keeps its full name.
pub(super) fn short_branch_name(branch: &str) -> String {
    let short = branch.strip_prefix("refs/heads/").filter(|short| !short.starts_with("refs/"));
    short.unwrap_or(branch).to_owned()
}

/// Returns the full name of a branch, for example `refs/heads/main` for `main`. Tags already have a
/// full name.
pub(super) fn full_branch_name(branch: &str) -> String {
    match branch.starts_with("refs/heads/") || branch.starts_with("refs/tags/") {
        true => branch.to_owned(),
        false => format!("refs/heads/{branch}"),
    }
}
