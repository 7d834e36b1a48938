//! Applies the path filters of pull requests again after a force push to their target branch.
//!
//! If the target loses a commit that a pull request contains, merging the pull request would bring that
//! commit's changes back. Its path filters have not seen them.

use tenon_checks::{await_new_selection, find_filtered_requests_to};
use tenon_forge::{Event, EventKind, Forge};
use tenon_service::StepError;
use tokio::time::Instant;

use super::check_store::CheckStore;
use super::checkout::Checkout;

/// Lets the pull requests to a pushed branch select their checks again, if the push has removed commits.
pub(super) async fn recheck_requests_to(
    store: &CheckStore<'_>,
    push: &Event,
    checkout: &Checkout,
) -> Result<(), StepError> {
    let previous = push.processed.as_ref().filter(|commit| !commit.is_empty());
    let previous = previous.unwrap_or(&push.before);
    // Without a list of pull requests, they would stay pending until their next event.
    let can_poll = store.repository.forge.is_some_and(Forge::lists_pull_requests);
    let has_moved = push.kind == EventKind::Push && previous.bytes().any(|byte| byte != b'0');
    if !can_poll || !has_moved || !push.reports_state() {
        return Ok(());
    }
    let requests = find_filtered_requests_to(store, &push.target_branch).await?;
    if requests.is_empty() {
        return Ok(());
    }
    // After `[skip ci]`, the last processed commit is older than the previous head.
    let has_other_head = push.before != *previous && push.before.bytes().any(|byte| byte != b'0');
    if checkout.descends_from(previous).await?
        && (!has_other_head || checkout.descends_from(&push.before).await?)
    {
        return Ok(());
    }
    await_new_selection(store, &requests).await?;
    let due = requests.into_iter().map(|request| (request.commit, Instant::now()));
    store.with_queue(|queue| queue.awaited.extend(due));
    Ok(())
}
