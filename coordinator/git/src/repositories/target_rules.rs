//! Asks the forge which summary statuses the target of a pull request requires.

use std::collections::BTreeSet;

use tenon_checks::{find_branch_of_summary, find_other_summaries, name_summary_of};
use tenon_forge::{Event, RepositoryApi, RequiredStatuses, parse_ref_name};
use tenon_intake::as_code::matches_any_pattern;
use tenon_service::StepError;

use super::check_store::CheckStore;
use super::forge_requests::send_query;
use super::outcome::DeliveryOutcome;

/// The maximum number of other branches whose rules are read for one event.
const MAX_OTHER_RULES: usize = 10;

/// Returns the summaries that the target of a pull request or merge group requires besides its own, or
/// `None` if they are unknown. Sets [`Event::main_branch`] to `main_branch`, if the event lacks it.
pub(super) async fn read_other_summaries(
    store: &CheckStore<'_>,
    event: &mut Event,
    main_branch: Option<&str>,
    outcome: &mut DeliveryOutcome,
) -> Result<Option<BTreeSet<String>>, StepError> {
    let api = store.repository.forge_api(store.forge);
    let api = api.filter(|api| api.forge.requires_statuses_by_name() && event.is_proposal());
    let Some(api) = api else { return Ok(None) };
    if event.main_branch.is_empty() {
        let name = main_branch.and_then(|name| parse_ref_name(&format!("refs/heads/{name}")));
        event.main_branch = name.unwrap_or_default();
    }
    if !api.has_token() || event.main_branch.is_empty() {
        return Ok(None);
    }
    let target = event.other_target().unwrap_or(&event.main_branch);
    let required = match fetch_required_statuses(store, &api, target).await {
        Ok(required) => required,
        // The main branch rarely requires other summaries, so its runs do not wait for the API.
        Err(_) if event.other_target().is_none() => return Ok(None),
        Err(StepError::Permanent(why)) => {
            let own = store.repository.commit_status_name(Some(&name_summary_of(event)));
            outcome.add_message(
                event,
                format!("{why}, so the summary status is only sent as {own:?}"),
            );
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let is_required = |name: &str| matches_any_pattern(&required.patterns, name);
    find_other_summaries(store, event, is_required).await.map(Some)
}

/// Returns those of the `other` summaries of an event that would let its commit into another branch.
pub(super) async fn read_reserved_summaries(
    store: &CheckStore<'_>,
    event: &Event,
    other: Option<&BTreeSet<String>>,
) -> Result<BTreeSet<String>, StepError> {
    let mut reserved = other.cloned().unwrap_or_default();
    let Some(api) = store.repository.forge_api(store.forge) else { return Ok(reserved) };
    let matches = |pattern: &String, name: &str| {
        let name = store.repository.commit_status_name(Some(name));
        matches_any_pattern(std::slice::from_ref(pattern), &name)
    };
    let target = event.other_target().unwrap_or(&event.main_branch);
    let own = name_summary_of(event);
    let names: Vec<String> = reserved.iter().take(MAX_OTHER_RULES).cloned().collect();
    for name in &names {
        let branch = find_branch_of_summary(name, &event.main_branch);
        // A pattern that also accepts the event's own summary cannot tell the targets apart anyway.
        let relies_on_name = |pattern: &String| matches(pattern, name) && !matches(pattern, &own);
        let is_reserved = branch != target
            && match fetch_required_statuses(store, &api, branch).await {
                Ok(required) => required.patterns.iter().any(relies_on_name),
                // An earlier target may have been deleted.
                Err(StepError::Permanent(_)) => branch == event.main_branch,
                Err(error) => return Err(error),
            };
        if !is_reserved {
            reserved.remove(name);
        }
    }
    Ok(reserved)
}

async fn fetch_required_statuses(
    store: &CheckStore<'_>,
    api: &RepositoryApi<'_>,
    branch: &str,
) -> Result<RequiredStatuses, StepError> {
    let mut required = RequiredStatuses::default();
    for (position, call) in RequiredStatuses::build_calls(api, branch).into_iter().enumerate() {
        let response = send_query(&store.worker.client, call).await?;
        // GitHub refuses the second request if the owner's plan has no rulesets.
        if position == 0 && !response.is_success() {
            let status = response.status;
            let why = format!("the token cannot read the protection of {branch} (status {status})");
            return Err(StepError::Permanent(why));
        }
        required.add_response(&response.text());
    }
    Ok(required)
}
