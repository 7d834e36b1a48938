//! Chooses the events for which `tenon run` starts the runs of several imported workflows.
//!
//! Workflows often have no event in common, but all of them check the current branch. As in a single
//! imported Pipeline, each assumes a pull request if one starts it, and a push otherwise.

use tenon_init::VARIABLES_PARAM;
use tenon_intake::as_code::{
    RunPositions, TriggerEvent, TriggerKind, annotations, can_start, is_run,
};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Document, Source, load};

use super::select_runs::simulate_event;
use super::{Checkout, RunSelection};

/// Returns the files and the event of each run, or `None` unless `tenon init` has imported all runs.
pub fn select_all(
    selection: &RunSelection,
    flags: &FeatureFlags,
    sources: &[Source],
    checkout: &Checkout,
) -> Option<Vec<(Vec<Source>, TriggerEvent)>> {
    let is_imported = |source: &Source| source.text.contains(VARIABLES_PARAM);
    if !sources.iter().any(is_imported) {
        return None;
    }
    let loaded = load(sources, flags);
    let documents = loaded.bundle.documents.iter().enumerate();
    let runs: Vec<(usize, &Document)> = documents.filter(|(_, run)| is_run(run)).collect();
    if runs.len() < 2
        || loaded.has_errors()
        || !runs.iter().all(|(_, run)| is_imported(&run.source))
    {
        return None;
    }
    let [push, request] = [TriggerKind::Push, TriggerKind::PullRequest]
        .map(|kind| simulate_event(selection, checkout, kind, None));
    let positions = RunPositions::new(&loaded);
    let selected = runs.into_iter().map(|(index, run)| {
        let event =
            if can_start(annotations(run), &request) == Ok(true) { &request } else { &push };
        (positions.keep_only(sources, Some(index)), event.clone())
    });
    Some(selected.collect())
}
