//! Finds the errors that the runs in TriggerTemplates have for every payload.
//!
//! Each run is checked twice, with different sample values for the params. An error counts if it is
//! the same both times, and is not at a value that contains a param.

use std::sync::Arc;

use serde_json::Value;
use tenon_intake::codes::INVALID_MANIFEST;
use tenon_tekton::load::{self, Diagnostic, Node, Severity, Span, UntypedDocument};
use tenon_triggers::TriggerFiles;

use super::objects::{Installation, is_literal, items, text};
use super::report::{Finding, MAX_LISTED, with_objects};
use super::start_check::{Start, StartCheck, to_source};

const PARAM_PREFIX: &str = "$(tt.params.";
const UID: &str = "$(uid)";
/// A small and a large number, so that a comparison with a constant fails for only one of them.
const SAMPLES: [usize; 2] = [1, 100_000];

/// A resource of a template, with and without positions.
type Resource<'a> = (&'a Node, &'a Value);

/// Returns a warning for each error in the resources of named and inline templates.
pub fn check_templates(files: &TriggerFiles, start: &StartCheck<'_>) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for document in &files.documents {
        let mut templates = Vec::new();
        find_templates((&document.root, &document.object), &mut templates);
        for resources in templates {
            let [first, second] = SAMPLES.map(|sample| check(document, &resources, sample, start));
            warnings.extend(first.into_iter().filter(|error| second.contains(error)));
        }
    }
    warnings
}

pub fn steps(installation: &Installation, warnings: &[Diagnostic]) -> Vec<Finding> {
    let details = warnings.iter().take(MAX_LISTED);
    let details =
        details.map(|found| format!("{}:{}: {}", found.source.name, found.span.line, found.text()));
    let step = Finding::new(
        "template-runs",
        "The runs of these templates fail for every request. Correct them or their Pipelines, as \
         the warnings above describe.",
    );
    with_objects([step.details(details).about(installation.objects_at(warnings)).blocking()])
}

/// Collects the resources of each template, except for those that are only data.
fn find_templates<'a>((node, json): Resource<'a>, found: &mut Vec<Vec<Resource<'a>>>) {
    let children =
        |(node, json): Resource<'a>| node.as_seq().unwrap_or(&[]).iter().zip(items(json));
    children((node, json)).for_each(|child| find_templates(child, found));
    let load::Value::Map(entries) = &node.value else { return };
    for entry in entries.iter() {
        let child = (&entry.value, &json[&*entry.key]);
        if entry.key.eq_ignore_ascii_case("resourcetemplates") {
            let is_checked =
                |json: &Value| is_run(json) || json["kind"] == "Pipeline" || json["kind"] == "Task";
            found.push(children(child).filter(|(_, json)| is_checked(json)).collect());
        } else {
            find_templates(child, found);
        }
    }
}

fn is_run(resource: &Value) -> bool {
    resource["kind"] == "PipelineRun" || resource["kind"] == "TaskRun"
}

fn check(
    document: &UntypedDocument,
    resources: &[Resource<'_>],
    sample: usize,
    start: &StartCheck<'_>,
) -> Vec<Diagnostic> {
    let warning = |span, error: Diagnostic| Diagnostic {
        severity: Severity::Warning,
        source: Arc::clone(&document.source),
        span,
        related: Vec::new(),
        ..error
    };
    let mut samples = Samples { first: sample, names: Vec::new() };
    let rendered: Vec<Value> = resources.iter().map(|(_, json)| samples.render(json)).collect();
    let (mut warnings, mut is_valid) = (Vec::new(), true);
    for ((written, _), object) in resources.iter().zip(&rendered) {
        let source = to_source(object);
        let roots = load::parse_values(&source.text).unwrap_or_default();
        let found = tenon_intake::check(&[source], start.flags).diagnostics;
        for error in found.into_iter().filter(|found| found.severity == Severity::Error) {
            is_valid = false;
            let place = roots.first().and_then(|root| locate(root, written, error.span));
            if let (span, false) = place.unwrap_or((written.span, false)) {
                warnings.push(warning(span, error));
            }
        }
    }
    if !is_valid {
        return warnings;
    }
    let companions: Vec<Value> = rendered.iter().filter(|json| !is_run(json)).cloned().collect();
    let namespace = text(&document.object["metadata"]["namespace"]);
    for ((written, _), run) in resources.iter().zip(&rendered).filter(|(_, json)| is_run(json)) {
        if let Start::Rejected(reason) = start.check(run, &companions, namespace) {
            let message = format!("the run cannot start: {reason}");
            let span = written.get("kind").unwrap_or(written).span;
            warnings.push(warning(span, document.diagnostic(INVALID_MANIFEST, message, "".into())));
        }
    }
    warnings
}

/// Converts a position in a rendered resource to the position in its template. Also returns whether
/// the value there contains a param.
fn locate(rendered: &Node, written: &Node, span: Span) -> Option<(Span, bool)> {
    if rendered.span.start == span.start {
        let has_param = |text: &str| text.contains(PARAM_PREFIX) || text.contains(UID);
        return Some((written.span, written.as_str().is_some_and(has_param)));
    }
    match (&rendered.value, &written.value) {
        (load::Value::Seq(rendered), load::Value::Seq(written)) => {
            rendered.iter().zip(written.iter()).find_map(|(item, own)| locate(item, own, span))
        }
        (load::Value::Map(rendered), load::Value::Map(written)) => {
            let entry = rendered.iter().rfind(|entry| entry.key_span.start <= span.start)?;
            let own = written.iter().find(|own| own.key == entry.key)?;
            if entry.key_span.start == span.start {
                return Some((own.key_span, false));
            }
            locate(&entry.value, &own.value, span)
        }
        _ => None,
    }
}

/// Gives each param a number as its value.
struct Samples<'a> {
    first: usize,
    names: Vec<&'a str>,
}

impl<'a> Samples<'a> {
    fn render(&mut self, resource: &'a Value) -> Value {
        let mut rendered = self.replace(resource);
        if let Some(metadata) = rendered.get_mut("metadata").and_then(Value::as_object_mut) {
            let has_param = |key: &str| !text(&resource["metadata"][key]).is_none_or(is_literal);
            if has_param("namespace") {
                metadata.remove("namespace");
            }
            // Messages contain the name of the run, so it must be the same for all samples.
            for key in ["name", "generateName"] {
                if has_param(key) && is_run(resource) {
                    metadata.insert(key.to_owned(), "run".into());
                }
            }
        }
        rendered
    }

    fn replace(&mut self, value: &'a Value) -> Value {
        match value {
            Value::String(text) => self.replace_text(text).into(),
            Value::Array(items) => items.iter().map(|item| self.replace(item)).collect(),
            Value::Object(entries) => entries
                .iter()
                .map(|(key, value)| (self.replace_text(key), self.replace(value)))
                .collect(),
            other => other.clone(),
        }
    }

    fn replace_text(&mut self, text: &'a str) -> String {
        let mut pieces = text.split(PARAM_PREFIX);
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = piece.split_once(')').unwrap_or((piece, ""));
            let index = self.names.iter().position(|known| *known == name).unwrap_or_else(|| {
                self.names.push(name);
                self.names.len() - 1
            });
            // A text such as `1m` is a valid name, duration and quantity.
            let unit = if result.is_empty() && rest.is_empty() { "m" } else { "" };
            result += &format!("{}{unit}{rest}", self.first + index);
        }
        result.replace(UID, "uid")
    }
}
