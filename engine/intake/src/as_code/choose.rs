//! Selects the runs to start from the user's files, and removes all other runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenon_tekton::load::{Document, LoadResult, Severity, Source, Span, remove_objects};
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

/// The positions of the runs and errors in loaded files. They need far less memory than the
/// documents.
pub struct RunPositions {
    /// The runs, by their index among the documents.
    runs: BTreeMap<usize, Position>,
    errors: Vec<Position>,
    /// The documents that define a run a second time, each with the index of that run.
    duplicates: Vec<(usize, Position)>,
}

type Position = (Arc<Source>, Span);

impl RunPositions {
    pub fn new(loaded: &LoadResult) -> RunPositions {
        let documents = loaded.bundle.documents.iter().enumerate();
        let runs: BTreeMap<usize, Position> = documents
            .filter(|(_, document)| is_run(document))
            .map(|(index, run)| (index, (Arc::clone(&run.source), run.root.span)))
            .collect();
        let (mut errors, mut duplicates) = (Vec::new(), Vec::new());
        for found in &loaded.diagnostics {
            let position = (Arc::clone(&found.source), found.span);
            if found.severity == Severity::Error {
                errors.push(position);
            } else if found.code.starts_with("decode/") {
                let originals = runs.iter().filter(|(_, (source, span))| {
                    found.related.iter().any(|first| {
                        (span.start..=span.end).contains(&first.span.start)
                            && *source == first.source
                    })
                });
                duplicates.extend(originals.map(|(index, _)| (*index, position.clone())));
            }
        }
        RunPositions { runs, errors, duplicates }
    }

    /// Returns the files without invalid documents, and without all runs except for the one with
    /// the index `kept` among the documents.
    pub fn keep_only(&self, sources: &[Source], kept: Option<usize>) -> Vec<Source> {
        let duplicates = self.duplicates.iter().map(|(index, position)| (index, position));
        let others = self.runs.iter().chain(duplicates).filter(|(index, _)| Some(**index) != kept);
        let removed: Vec<&Position> = others.map(|(_, it)| it).chain(&self.errors).collect();
        let remaining = |source: &Source| {
            let spans = removed.iter().filter(|(of, _)| **of == *source).map(|(_, span)| *span);
            remove_objects(source, &spans.collect::<Vec<_>>())
        };
        sources.iter().map(remaining).collect()
    }
}
