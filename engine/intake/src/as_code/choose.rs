//! Selects the runs to start from the user's files, and removes all other runs.

use std::collections::BTreeMap;

use tenon_tekton::load::{Diagnostic, Document, LoadResult, Severity, Source, remove_objects};
use tenon_tekton::names::MAX_NAME_LENGTH;
use tenon_tekton::object::Object;

/// Whether a document is a PipelineRun or a TaskRun.
pub fn is_run(document: &Document) -> bool {
    matches!(document.object, Object::PipelineRun(_) | Object::TaskRun(_))
}

pub fn annotations(run: &Document) -> &BTreeMap<String, String> {
    static NO_ANNOTATIONS: BTreeMap<String, String> = BTreeMap::new();
    run.object.metadata().map_or(&NO_ANNOTATIONS, |metadata| &metadata.annotations)
}

/// The name of a run, or the prefix from which its name is generated.
pub fn run_name(run: &Document) -> &str {
    match (run.name(), run.object.metadata()) {
        ("", Some(metadata)) => metadata.generate_name.trim_end_matches('-'),
        (name, _) => name,
    }
}

/// Turns an overlong PipelineRun name into a prefix for a generated name. Pipelines-as-Code always
/// generates run names, so its files may use names of any length.
pub fn allow_long_name(document: &mut Document) {
    if let Object::PipelineRun(run) = &mut document.object
        && run.metadata.name.len() > MAX_NAME_LENGTH
    {
        run.metadata.generate_name = std::mem::take(&mut run.metadata.name) + "-";
    }
}

/// Returns the files with only the runs in `meant`, removing all other runs and any documents that
/// failed to load. The load errors are returned too, but do not prevent the selected runs from
/// starting.
pub fn only<'l>(
    sources: &[Source],
    loaded: &'l LoadResult,
    meant: &[&Document],
) -> (Vec<Source>, Vec<&'l Diagnostic>) {
    let is_selected = |run: &&Document| meant.iter().any(|it| std::ptr::eq(*it, *run));
    let runs = loaded.bundle.documents.iter().filter(|it| is_run(it));
    let others: Vec<&Document> = runs.filter(|run| !is_selected(run)).collect();
    let mut removed: Vec<_> = others.iter().map(|run| (&run.source, run.root.span)).collect();
    let mut unreadable = Vec::new();
    for found in &loaded.diagnostics {
        let is_copy = found.related.iter().any(|first| {
            others.iter().any(|run| {
                run.source == first.source
                    && (run.root.span.start..=run.root.span.end).contains(&first.span.start)
            })
        });
        if found.severity == Severity::Error {
            unreadable.push(found);
        }
        if found.severity == Severity::Error || is_copy && found.code.starts_with("decode/") {
            removed.push((&found.source, found.span));
        }
    }
    let remaining = |source: &Source| {
        let spans = removed.iter().filter(|(of, _)| ***of == *source).map(|(_, span)| *span);
        remove_objects(source, &spans.collect::<Vec<_>>())
    };
    (sources.iter().map(remaining).collect(), unreadable)
}
