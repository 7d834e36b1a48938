//! Asks the forge which summary status the target of a pull request requires.

use tenon_checks::TargetRule;
use tenon_forge::{Event, Forge, RequiredStatuses, parse_ref_name};
use tenon_service::StepError;

use super::check_store::CheckStore;
use super::forge_requests::send_query;

/// Returns the rule for the target of a pull request or merge group, unless that is the main branch.
/// Sets [`Event::main_branch`] to the branch that the Git server has named, if the event lacks it.
pub(super) async fn read_target_rule(
    store: &CheckStore<'_>,
    event: &mut Event,
    main_branch: Option<&str>,
) -> Result<Option<TargetRule>, StepError> {
    let api = store.repository.forge_api(store.forge);
    let api = api.filter(|api| Forge::requires_statuses_by_name(api.forge) && event.is_proposal());
    let Some(api) = api else { return Ok(None) };
    if event.main_branch.is_empty() {
        let name = main_branch.and_then(|name| parse_ref_name(&format!("refs/heads/{name}")));
        event.main_branch = name.unwrap_or_default();
    }
    let Some(target) = event.other_target().filter(|_| api.has_token()) else { return Ok(None) };
    let mut required = RequiredStatuses::default();
    for (position, call) in RequiredStatuses::build_calls(&api, target).into_iter().enumerate() {
        let response = send_query(&store.worker.client, call).await?;
        // Without the right to read the branch, its rule could block the pull request forever. GitHub
        // also refuses the second request if the owner's plan has no rulesets.
        if position == 0 && matches!(response.status, 401 | 403) {
            return Ok(Some(TargetRule::CommonSummary));
        }
        required.add_response(&response.text());
    }
    Ok(Some(TargetRule::find(&required, &store.repository.commit_status_name(None), event)))
}
