//! Chooses the runs of `tenon run` if the user selects neither an event nor a run.
//!
//! A run for tags only starts on such a tag, or if the user chooses it. Each run that is omitted
//! because of its conditions is named in a note.
//!
//! A trigger run only connects a Pipeline in the same files to Git events, like the PipelineRun
//! from `tenon init`. If nothing else remains, its Pipeline starts directly, without an event.

use std::collections::BTreeSet;
use std::path::Path;

use tenon_intake::as_code::{
    TriggerKind, annotations, can_start, is_only_for_tags, is_only_scheduled, is_run, run_name,
    waits_for,
};
use tenon_intake::{CHECKOUT_ANNOTATION, has_checkout};
use tenon_process::exit::{self, Failure};
use tenon_process::terminal;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{
    Bundle, Document, LoadResult, Source, is_for_pipelines_as_code, load, remove_objects,
};
use tenon_tekton::object::Object;
use tenon_tekton::references::referenced_objects;

use super::select_runs::{DIFFERENT_EVENTS, ask_user, simulate_event};
use super::{Checkout, RunSelection};

/// Removes the runs that must not start from the files. Returns the name of the Pipeline to start,
/// if no run remains and the files contain several Pipelines.
pub fn keep_default_runs(
    selection: &RunSelection,
    flags: &FeatureFlags,
    sources: &mut Vec<Source>,
) -> Result<Option<String>, Failure> {
    if !is_for_pipelines_as_code(sources)
        && !sources.iter().any(|source| source.text.contains(CHECKOUT_ANNOTATION))
    {
        return Ok(None);
    }
    let loaded = load(sources, flags);
    let bundle = &loaded.bundle;
    let mut runs: Vec<&Document> = bundle.documents.iter().filter(|run| is_run(run)).collect();
    if selection.pipeline.is_some() || selection.task.is_some() {
        runs.retain(|run| triggered_pipeline(run, bundle).is_none());
        remove_other_runs(sources, &loaded, &runs);
        return Ok(None);
    }
    note_unused_pipelines(bundle);
    // A run without conditions replaces the trigger runs of the same Pipeline.
    let local = runs.iter().filter(|run| !has_checkout(run) && !has_conditions(run));
    let replaced: BTreeSet<&str> = local.filter_map(|run| pipeline_name(run)).collect();
    runs.retain(|run| triggered_pipeline(run, bundle).is_none_or(|name| !replaced.contains(name)));

    let mut runs = choose_runs(selection, sources, &loaded, omit_scheduled_runs(runs))?;
    let pipeline = common_pipeline(&runs, bundle);
    if pipeline.is_some() {
        runs.clear();
    }
    remove_other_runs(sources, &loaded, &runs);
    // A second run with the name of a removed run would take its place.
    if load(sources, flags).bundle.documents.iter().filter(|run| is_run(run)).count() > runs.len() {
        return Err(exit::diagnostics_failure(&loaded.diagnostics));
    }
    Ok(pipeline.filter(|_| bundle.of_kind("Pipeline").count() > 1).map(str::to_owned))
}

/// Omits the runs that only a schedule starts, unless there are no others.
fn omit_scheduled_runs(runs: Vec<&Document>) -> Vec<&Document> {
    let (scheduled, others): (Vec<&Document>, Vec<&Document>) =
        runs.into_iter().partition(|run| is_only_scheduled(annotations(run)));
    if others.is_empty() {
        return scheduled;
    }
    scheduled.into_iter().for_each(note_omitted_run);
    others
}

fn note_omitted_run(run: &Document) {
    let name = run_name(run);
    let condition = waits_for(annotations(run)).unwrap_or_else(|| "a tag".to_owned());
    terminal::note(&format!(
        "{name} does not start, because it only runs for {condition}; start it with --run {name}"
    ));
}

/// Returns the runs for the current branch, or asks the user if the choice is unclear.
fn choose_runs<'d>(
    selection: &RunSelection,
    sources: &[Source],
    loaded: &LoadResult,
    runs: Vec<&'d Document>,
) -> Result<Vec<&'d Document>, Failure> {
    let bundle = &loaded.bundle;
    let is_single = runs.len() < 2 || common_pipeline(&runs, bundle).is_some();
    let is_named = |run: &Document| {
        run.source.name == "<stdin>"
            || selection.files.iter().any(|file| file == Path::new(&run.source.name))
    };
    if is_single && runs.iter().all(|run| is_named(run) || !is_only_for_tags(annotations(run))) {
        return Ok(runs);
    }
    let omitted = find_runs_of_other_refs(selection, &Checkout::containing(sources), &runs);
    let kept: Vec<&Document> =
        runs.iter().copied().filter(|run| !contains(&omitted, run)).collect();
    let has_trigger_runs = runs.iter().any(|run| triggered_pipeline(run, bundle).is_some());
    let has_releases = omitted.iter().any(|run| is_only_for_tags(annotations(run)));
    // Files that only test pushes to the main branch can be tried on any branch.
    if kept.is_empty() && !has_trigger_runs && !has_releases {
        return Ok(runs);
    }
    // Beside a trigger run, a run without conditions is probably meant for schedules or manual starts.
    let is_mixed = common_pipeline(&kept, bundle).is_none()
        && has_trigger_runs
        && !kept.iter().all(|run| has_conditions(run));
    if kept.is_empty() || is_mixed {
        if loaded.has_errors() {
            return Err(exit::diagnostics_failure(&loaded.diagnostics));
        }
        let problem = if is_mixed {
            DIFFERENT_EVENTS
        } else {
            "no run in the files is for the current branch"
        };
        return ask_user(problem, &runs);
    }
    omitted.into_iter().for_each(note_omitted_run);
    Ok(kept)
}

/// Returns the runs whose conditions accept neither a push of the current branch or tag, nor a pull
/// request from it.
fn find_runs_of_other_refs<'d>(
    selection: &RunSelection,
    checkout: &Checkout,
    runs: &[&'d Document],
) -> Vec<&'d Document> {
    let push = simulate_event(selection, checkout, TriggerKind::Push, None);
    let request = simulate_event(selection, checkout, TriggerKind::PullRequest, None);
    let is_of_other_ref = |run: &&Document| {
        let decisions = [&push, &request].map(|event| can_start(annotations(run), event));
        // A condition that cannot be evaluated omits a release, but no other run.
        !decisions.contains(&Ok(true))
            && (decisions.iter().all(Result::is_ok) || is_only_for_tags(annotations(run)))
    };
    runs.iter().copied().filter(|run| has_conditions(run)).filter(is_of_other_ref).collect()
}

/// Names the Pipelines that do not start because the files also contain runs for Git events.
fn note_unused_pipelines(bundle: &Bundle) {
    let documents = || bundle.documents.iter();
    if !documents().any(|run| is_run(run) && (has_conditions(run) || has_checkout(run))) {
        return;
    }
    let used: BTreeSet<_> =
        documents().flat_map(|document| referenced_objects(&document.object)).collect();
    for name in bundle.of_kind("Pipeline").map(Document::name) {
        if !used.contains(&("Pipeline", name.to_owned())) {
            terminal::note(&format!(
                "no run refers to the Pipeline {name}; start it with --pipeline {name}"
            ));
        }
    }
}

/// Removes all runs except for `kept`, and the files that contain nothing else.
fn remove_other_runs(sources: &mut Vec<Source>, loaded: &LoadResult, kept: &[&Document]) {
    sources.retain_mut(|source| {
        let own = loaded.bundle.documents.iter().filter(|document| *document.source == *source);
        let (removed, others): (Vec<&Document>, Vec<&Document>) =
            own.partition(|document| is_run(document) && !contains(kept, document));
        if removed.is_empty() {
            return true;
        }
        let has_diagnostics = loaded.diagnostics.iter().any(|found| *found.source == *source);
        let spans: Vec<_> = removed.iter().map(|run| run.root.span).collect();
        *source = remove_objects(source, &spans);
        has_diagnostics || !others.is_empty()
    });
}

fn contains(runs: &[&Document], run: &Document) -> bool {
    runs.iter().any(|other| std::ptr::eq(*other, run))
}

fn has_conditions(run: &Document) -> bool {
    waits_for(annotations(run)).is_some() || is_only_for_tags(annotations(run))
}

fn pipeline_name(run: &Document) -> Option<&str> {
    let Object::PipelineRun(run) = &run.object else { return None };
    Some(&run.spec.pipeline_ref.as_ref()?.name)
}

/// Returns the name of the Pipeline of a trigger run, or `None` for other runs.
fn triggered_pipeline<'d>(run: &'d Document, bundle: &Bundle) -> Option<&'d str> {
    pipeline_name(run).filter(|name| has_checkout(run) && bundle.find("Pipeline", name).is_some())
}

/// Returns the name of a Pipeline if all runs are its trigger runs.
fn common_pipeline<'d>(runs: &[&'d Document], bundle: &Bundle) -> Option<&'d str> {
    let name = triggered_pipeline(runs.first()?, bundle)?;
    runs.iter().all(|run| triggered_pipeline(run, bundle) == Some(name)).then_some(name)
}
