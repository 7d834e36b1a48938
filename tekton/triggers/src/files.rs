//! Finds the objects of Tekton Triggers in files, and gives their problems a position.

use tenon_tekton::load::{
    Diagnostic, Severity, Source, Span, UntypedDocument, load_untyped, remove_objects,
};

use crate::limits::MAX_PROBLEMS;
use crate::{GROUP, KINDS, Problem, ProblemKind, validate, warnings};

/// The kinds that are recognised, but have no effect.
const INTERCEPTOR_KINDS: [&str; 2] = ["Interceptor", "ClusterInterceptor"];

/// The objects of Tekton Triggers in some files.
pub struct TriggerFiles {
    /// All objects in the order of the files, including the invalid ones.
    pub documents: Vec<UntypedDocument>,
    /// The errors and warnings about the objects, and their YAML errors.
    pub diagnostics: Vec<Diagnostic>,
}

impl TriggerFiles {
    /// Reads and validates the objects.
    pub fn load(sources: &[Source]) -> TriggerFiles {
        let (mut documents, mut diagnostics) = load_untyped(sources, GROUP);
        documents.retain(|document| {
            KINDS.iter().chain(&INTERCEPTOR_KINDS).any(|kind| document.object["kind"] == *kind)
        });
        for check in [validate, warnings] {
            let problems = documents.iter().flat_map(|document| {
                check(&document.object).into_iter().map(move |problem| locate(problem, document))
            });
            diagnostics.extend(problems.take(MAX_PROBLEMS));
        }
        TriggerFiles { documents, diagnostics }
    }

    /// Returns the files without these objects. All other objects keep their positions.
    pub fn remove_from(&self, sources: &[Source]) -> Vec<Source> {
        let remove = |source: &Source| {
            let documents = self.documents.iter().filter(|document| *document.source == *source);
            let places: Vec<Span> = documents.map(|document| document.root.span).collect();
            remove_objects(source, &places)
        };
        sources.iter().map(remove).collect()
    }
}

fn locate(problem: Problem, document: &UntypedDocument) -> Diagnostic {
    let Problem { path, message, kind } = problem;
    let mut diagnostic = document.diagnostic(kind.code(), message, path);
    if matches!(kind, ProblemKind::UnknownField | ProblemKind::Ignored) {
        diagnostic.span = document.locate_key(&diagnostic.path);
    }
    if kind == ProblemKind::Ignored {
        diagnostic.severity = Severity::Warning;
    }
    diagnostic
}
