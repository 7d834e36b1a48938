//! The checks of `tenon validate` that treat `.tekton/` as a cluster treats that of a commit.

use std::path::Path;

use tenon_intake::LoadedDocuments;
use tenon_intake::as_code::{
    PatternCheck, annotations, find_invalid_path_filter, has_path_filters, is_run, waits_for,
};
use tenon_tekton::codes::DECODE_DUPLICATE;
use tenon_tekton::load::{Diagnostic, Document, Severity, Source};
use tenon_tekton::object::Object;

use super::checkout::LazyCheckout;
use super::project_git::ProjectGit;

/// Reports the problems that fail a commit as errors, and warns about path filters that match no
/// file. Only files in `.tekton/` count, and only if events start one of their runs.
pub fn check_as_commit(checkout: &LazyCheckout, input: &mut LoadedDocuments) {
    let LoadedDocuments { bundle, diagnostics } = input;
    let has_trigger = |run: &&Document| is_run(run) && waits_for(annotations(run)).is_some();
    let mut triggered: Vec<&Document> = bundle.documents.iter().filter(has_trigger).collect();
    if triggered.is_empty() {
        return;
    }
    let checkout = checkout.open();
    let is_read = |source: &Source| {
        let path = checkout.path_in_repository(&source.name);
        let extension = Path::new(&path).extension().unwrap_or_default();
        path.starts_with(".tekton/") && (extension == "yaml" || extension == "yml")
    };
    triggered.retain(|run| is_read(&run.source));
    if triggered.is_empty() {
        return;
    }
    for found in diagnostics.iter_mut() {
        let original = find_duplicated_run(found, &bundle.documents);
        if original.is_some_and(|run| is_read(&run.source) && is_read(&found.source)) {
            found.severity = Severity::Error;
            found.help = Some("rename one of them; a cluster starts neither".to_owned());
        }
    }
    triggered.retain(|run| has_path_filters(annotations(run)));
    for run in &triggered {
        if let Some(error) = find_invalid_path_filter(annotations(run)) {
            let error = error.locate(run, Severity::Error);
            // The error replaces the warning about the same annotation.
            diagnostics.retain(|found| found.span != error.span || found.source != error.source);
            diagnostics.push(error);
        }
    }
    if !triggered.is_empty() {
        diagnostics.extend(find_unmatched_patterns(&triggered, &checkout.repository));
    }
}

/// Returns the first definition, if a diagnostic is about the second one of a PipelineRun.
fn find_duplicated_run<'a>(found: &Diagnostic, documents: &'a [Document]) -> Option<&'a Document> {
    let first = found.related.first().filter(|_| found.code == DECODE_DUPLICATE)?;
    let mut runs = documents.iter().filter(|run| matches!(run.object, Object::PipelineRun(_)));
    runs.find(|run| run.source == first.source && run.locate("metadata.name") == first.span)
}

fn find_unmatched_patterns(runs: &[&Document], git: &ProjectGit) -> Vec<Diagnostic> {
    let Some(list) = git.list_paths() else { return Vec::new() };
    let paths: Vec<&str> = list.split('\0').filter(|path| !path.is_empty()).collect();
    let mut check = PatternCheck::new(&paths);
    let mut warnings = Vec::new();
    for run in runs {
        let unmatched = check.find_unmatched(annotations(run));
        warnings.extend(unmatched.iter().map(|found| found.locate(run, Severity::Warning)));
    }
    warnings
}
