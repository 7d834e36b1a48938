//! Asks the forge which summary statuses the target of a pull request requires.

use std::collections::BTreeSet;

use tenon_checks::{find_other_summaries, name_summary_of};
use tenon_forge::{Event, RepositoryApi, RequiredStatuses, parse_ref_name};
use tenon_intake::as_code::matches_any_pattern;
use tenon_service::StepError;

use super::check_store::CheckStore;
use super::forge_requests::send_query;
use super::outcome::DeliveryOutcome;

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
