//! Finds the runs that start although their path filters match no changed file.

use std::collections::BTreeSet;

use tenon_service::StepError;

use super::commit_parser::CommitParser;
use super::outcome::DeliveryOutcome;
use super::pattern_warnings::PatternWarnings;
use super::start_runs::FetchedEvent;

/// The maximum number of such runs of one event whose reasons its delivery shows.
const MAX_EXPLAINED_RUNS: usize = 10;

/// Returns the runs among `filtered` that must start. The others keep the checks that have not passed
/// for an earlier push.
pub(super) async fn find_unfiltered_runs(
    FetchedEvent { event, checkout, .. }: FetchedEvent<'_>,
    parser: &CommitParser,
    mut filtered: Vec<String>,
    outcome: &mut DeliveryOutcome,
) -> Result<BTreeSet<String>, StepError> {
    let mut reasons = PatternWarnings::find_doubts(parser, checkout, &filtered).await?;
    filtered.retain(|name| !reasons.contains_key(name));
    let has_base = match outcome.selection.find_carried_base() {
        Some(base) if !filtered.is_empty() => checkout.fetch_previous_commit(base).await?,
        _ => false,
    };
    for name in outcome.selection.carry_checks(&filtered, has_base) {
        reasons.insert(name, "it has not passed for these files".to_owned());
    }
    for (name, why) in reasons.iter().take(MAX_EXPLAINED_RUNS) {
        outcome.add_message(event, format!("{name} starts despite its path filter, because {why}"));
    }
    Ok(reasons.into_keys().collect())
}
