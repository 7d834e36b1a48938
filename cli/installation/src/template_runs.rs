//! Finds the errors that the runs in TriggerTemplates have for every payload, with their positions.
//!
//! Each run is checked twice, with different sample values for the params. An error counts if it is
//! the same both times, and is not at a value that contains a param.

use std::sync::Arc;

use serde_json::Value;
use tenon_intake::codes::INVALID_MANIFEST;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{self, Diagnostic, Node, Severity, Span, UntypedDocument};
use tenon_triggers::TriggerFiles;

use crate::objects::items;
use crate::planner::{ProblemKind, to_source};
use crate::plans::{Origin, Plans};
use crate::samples::{
    Constants, LARGE_SAMPLE, SMALL_SAMPLE, Samples, has_param, is_run_or_definition,
};

/// A resource of a template, with and without positions.
type Resource<'a> = (&'a Node, &'a Value);

/// Returns a warning for each error in the resources of named and inline templates.
pub fn check_templates(files: &TriggerFiles, flags: &FeatureFlags) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for document in &files.documents {
        let mut templates = Vec::new();
        find_templates((&document.root, &document.object), &mut templates);
        for resources in templates {
            let [first, second] = [SMALL_SAMPLE, LARGE_SAMPLE]
                .map(|sample| check(document, &resources, sample, flags));
            warnings.extend(first.into_iter().filter(|error| second.contains(error)));
        }
    }
    warnings
}

/// Returns a warning for each refusal in the plans of templates.
pub fn refusal_warnings(files: &TriggerFiles, plans: &Plans<'_>) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for planned in &plans.runs {
        let Origin::Template { run, .. } = &planned.origin else { continue };
        let problems = planned.plan.problems.iter();
        for problem in problems.filter(|problem| problem.kind != ProblemKind::Unchecked) {
            let Some(document) = files.documents.iter().find(|document| {
                let Span { line, column, .. } = document.root.span;
                document.source.name == planned.owner.file
                    && (line, column) == planned.owner.position
            }) else {
                continue;
            };
            let mut templates = Vec::new();
            find_templates((&document.root, &document.object), &mut templates);
            let written = templates.into_iter().flatten().find(|(_, json)| json == run);
            let written = written.map_or(&document.root, |(node, _)| node);
            let subject =
                if problem.kind == ProblemKind::Refused { "the run" } else { "a part of the run" };
            let message = format!("{subject} cannot start: {}", problem.message);
            let error = document.diagnostic(INVALID_MANIFEST, message, "".into());
            let found = warning(document, written.get("kind").unwrap_or(written).span, error);
            if !warnings.contains(&found) {
                warnings.push(found);
            }
        }
    }
    warnings
}

fn warning(document: &UntypedDocument, span: Span, error: Diagnostic) -> Diagnostic {
    let source = Arc::clone(&document.source);
    Diagnostic { severity: Severity::Warning, source, span, related: Vec::new(), ..error }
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
            found.push(children(child).filter(|(_, json)| is_run_or_definition(json)).collect());
        } else {
            find_templates(child, found);
        }
    }
}

fn check(
    document: &UntypedDocument,
    resources: &[Resource<'_>],
    sample: usize,
    flags: &FeatureFlags,
) -> Vec<Diagnostic> {
    let constants = Constants::new();
    let mut samples = Samples::new(sample, &constants);
    let mut warnings = Vec::new();
    for (written, json) in resources {
        let source = to_source(&samples.render(json));
        let roots = load::parse_values(&source.text).unwrap_or_default();
        let found = tenon_intake::check(&[source], flags).diagnostics;
        for error in found.into_iter().filter(|found| found.severity == Severity::Error) {
            let place = roots.first().and_then(|root| locate(root, written, error.span));
            if let (span, false) = place.unwrap_or((written.span, false)) {
                warnings.push(warning(document, span, error));
            }
        }
    }
    warnings
}

/// Converts a position in a rendered resource to the position in its template. Also returns whether
/// the value there contains a param.
fn locate(rendered: &Node, written: &Node, span: Span) -> Option<(Span, bool)> {
    if rendered.span.start == span.start {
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
