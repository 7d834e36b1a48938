//! Recognises the groups of a merge queue whose branches have a prefix other than the default.
//!
//! Gitea sends `push` before `merge_group`, and a poll finds only the branch. If the group counted as
//! an ordinary push until then, a rule with a wildcard could merge it without its tests.

use tenon_checks::{Head, Store};
use tenon_forge::Event;
use tenon_service::StepError;

use crate::repositories::check_store::CheckStore;

/// Sets [`Event::queue_base`] from an earlier event of the same branch, or from the target of the open
/// pull request that the name of the branch contains.
pub(super) async fn recognise_merge_group(
    store: &CheckStore<'_>,
    event: &mut Event,
) -> Result<(), StepError> {
    let Some(number) = event.queued_request() else { return Ok(()) };
    let of_request = Event { number: Some(number), ..Event::default() }.source_key();
    for key in [event.source_key(), of_request] {
        if event.merge_group().is_none()
            && let Some((head, _)) = store.read::<Head>(&key).await?
        {
            event.adopt_queue_base(&head.event);
        }
    }
    Ok(())
}
