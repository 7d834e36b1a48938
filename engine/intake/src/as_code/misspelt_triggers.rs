//! Finds the PipelineRuns that no event starts because the name of a trigger annotation is misspelt.
//!
//! Such a run would get no commit status, so its pull request would be green without its tests. The
//! run is still valid for Tekton, so it can be started by its name.

use std::collections::BTreeMap;

use tenon_tekton::load::{Diagnostic, Document, Severity};
use tenon_tekton::object::Object;

use super::annotations::{AnnotationError, annotation_names, get, key, suggest_name};
use super::choose::annotations;
use super::schedules::SCHEDULE_ANNOTATION;

/// The maximum number of annotations of one run that are compared with the known names.
const MAX_COMPARED_NAMES: usize = 200;

/// Returns an error for each PipelineRun that lacks a trigger annotation, and has an unknown one with
/// a similar name. It has the same position as the warning about the unknown annotation.
pub fn find_misspelt_triggers(documents: &[Document]) -> Vec<Diagnostic> {
    let runs = documents.iter().filter(|it| matches!(it.object, Object::PipelineRun(_)));
    runs.filter_map(check_run).collect()
}

fn check_run(run: &Document) -> Option<Diagnostic> {
    let missing = find_missing_triggers(annotations(run));
    let (name, meant) = annotation_names(run).take(MAX_COMPARED_NAMES).find_map(|name| {
        suggest_name(name).filter(|meant| missing.contains(meant)).map(|meant| (name, meant))
    })?;
    let message =
        format!("this annotation is unknown, and without {meant} the run is not triggered");
    let error = AnnotationError::new(name, message, format!("did you mean {meant}?"));
    Some(Diagnostic { span: run.locate_key(&key(name)), ..error.locate(run, Severity::Error) })
}

/// Returns the trigger annotations that a run lacks, or none if a push or a pull request can start it.
fn find_missing_triggers(annotations: &BTreeMap<String, String>) -> Vec<&'static str> {
    let has = |name: &str| get(annotations, name).is_some();
    if has("on-cel-expression") || (has("on-event") && has("on-target-branch")) {
        return Vec::new();
    }
    let mut missing = vec!["on-event", "on-cel-expression", "on-comment"];
    // Comments and schedules need no branch.
    if has("on-event") || !(has("on-comment") || annotations.contains_key(SCHEDULE_ANNOTATION)) {
        missing.push("on-target-branch");
    }
    missing.retain(|name| !has(name));
    missing
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::{PIPELINES_AS_CODE_PREFIX, Source, load};

    use super::*;

    #[test]
    fn only_a_near_miss_of_a_missing_trigger_is_an_error() {
        for (names, expected) in [
            ("on-evnt on-target-branch", Some("on-event")),
            ("on-evnt on-target-brnch", Some("on-event")),
            ("on-evnt on-target-branch on-comment", Some("on-event")),
            ("on-event on-target-branches", Some("on-target-branch")),
            ("on-cel-expresion", Some("on-cel-expression")),
            ("on-coment", Some("on-comment")),
            ("max-keep-runs", None),
            ("on-target-branch", None),
            ("on-path-changed owner", None),
            ("on-event on-evnt on-target-branch", None),
            ("on-cel-expression on-evnt", None),
            ("on-comment on-target-brnch", None),
        ] {
            let entries = names.split(' ').map(|it| format!("{PIPELINES_AS_CODE_PREFIX}{it}: a"));
            let text = format!(
                "{{apiVersion: tekton.dev/v1, kind: PipelineRun, spec: {{pipelineRef: {{name: p}}}}, \
                 metadata: {{name: r, annotations: {{{}}}}}}}",
                entries.collect::<Vec<_>>().join(", ")
            );
            let source = Source { name: "a.yaml".to_owned(), text: text.into() };
            let documents = load(&[source], &FeatureFlags::default()).bundle.documents;
            assert_eq!(documents.len(), 1);
            let help = find_misspelt_triggers(&documents).pop().and_then(|error| error.help);
            assert_eq!(help, expected.map(|name| format!("did you mean {name}?")), "{names}");
        }
    }
}
