//! Omits the PipelineRuns that only connect a Pipeline to Git events, such as the one from
//! `tenon init`. Unless the user selects an event or a run, `tenon run` starts the Pipeline itself.

use tenon_intake::{CHECKOUT_ANNOTATION, has_checkout};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Document, Source, load, remove_objects};
use tenon_tekton::object::Object;

/// Returns the files without the runs that check out a commit for a Pipeline in the same files.
pub fn omit_trigger_runs(sources: Vec<Source>, flags: &FeatureFlags) -> Vec<Source> {
    if !sources.iter().any(|source| source.text.contains(CHECKOUT_ANNOTATION)) {
        return sources;
    }
    let loaded = load(&sources, flags);
    let documents = &loaded.bundle.documents;
    let omit_from = |source: Source| {
        let own = documents.iter().filter(|document| *document.source == source);
        let (triggers, others): (Vec<&Document>, Vec<&Document>) =
            own.partition(|document| is_trigger_run(document, &loaded.bundle));
        if triggers.is_empty() {
            return Some(source);
        }
        let has_diagnostics = loaded.diagnostics.iter().any(|found| *found.source == source);
        let spans: Vec<_> = triggers.iter().map(|run| run.root.span).collect();
        (has_diagnostics || !others.is_empty()).then(|| remove_objects(&source, &spans))
    };
    sources.into_iter().filter_map(omit_from).collect()
}

fn is_trigger_run(document: &Document, bundle: &Bundle) -> bool {
    let Object::PipelineRun(run) = &document.object else { return false };
    let pipeline = run.spec.pipeline_ref.as_ref();
    has_checkout(document)
        && pipeline.is_some_and(|pipeline| bundle.find("Pipeline", &pipeline.name).is_some())
}
