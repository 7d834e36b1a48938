//! Finds the commit with which the path filters of a push compare its files.
//!
//! A webhook names the previous commit of the branch. If the webhook of that commit was lost, its
//! changes would never be tested. The filters therefore use the last commit that was processed.

use tenon_forge::{Event, EventKind};

use crate::selection::CommitAge;
use crate::state::{Coverage, Head};
use crate::store::{Store, read_commit, read_head, read_snapshot};

/// The maximum number of pushes that are followed back to the stored head.
pub(crate) const MAX_OVERTAKEN_PUSHES: usize = 20;

/// Returns the value of [`Event::processed`] for an event of a delivery. A repetition of the event
/// gets the same value.
pub(crate) async fn find_processed_commit<S: Store>(
    store: &S,
    delivery: &str,
    event: &Event,
    age: &CommitAge,
) -> Result<Option<String>, S::Error> {
    let is_branch = !event.target_branch.starts_with("refs/tags/");
    if event.kind != EventKind::Push || !is_branch || event.is_proposal() || event.is_comment() {
        return Ok(None);
    }
    let (head, _) = read_head(store, event).await?;
    let (checks, _) = read_commit(store, &event.commit).await?;
    let own = checks.suite_of(event).filter(|suite| suite.delivery == delivery);
    let of_head = head.as_ref().map(|head| &head.event).filter(|head| head.commit == event.commit);
    let earlier = of_head.or(own.map(|suite| &suite.event));
    if let Some(processed) = earlier.and_then(|earlier| earlier.processed.clone()) {
        return Ok(Some(processed));
    }
    if matches!(age, CommitAge::ReplacedBy(_)) || !event.reports_state() {
        return Ok(None);
    }
    let (processed, since_ms) = match &head {
        Some(Head { untested_since: Some(commit), .. }) if *commit != event.commit => {
            return Ok(Some(commit.clone()));
        }
        Some(head) => (Some(head.event.commit.clone()), head.changed_ms),
        None => {
            let (snapshot, _) = read_snapshot(store).await?;
            let Some(mut snapshot) = snapshot else { return Ok(None) };
            (snapshot.branches.remove(&event.target_branch).or(Some(String::new())), 0)
        }
    };
    // The first snapshot can be newer than a push whose webhook is on its way.
    let Some(processed) = processed.filter(|commit| *commit != event.commit) else {
        return Ok(None);
    };
    let has_no_gap = follows_without_gap(store, event, &processed, since_ms).await?;
    Ok(Some(if has_no_gap { event.before.clone() } else { processed }))
}

/// Returns whether all pushes between the commit `processed` and an event were processed after
/// `since_ms`. Such pushes have not become the head, because the branch had already moved on.
async fn follows_without_gap<S: Store>(
    store: &S,
    event: &Event,
    processed: &str,
    since_ms: i64,
) -> Result<bool, S::Error> {
    let is_missing = |commit: &str| commit.bytes().all(|byte| byte == b'0');
    let mut commit = event.before.clone();
    for _ in 0..MAX_OVERTAKEN_PUSHES {
        if commit == processed {
            return Ok(true);
        }
        if is_missing(&commit) {
            // A push has created the branch, unless its event lacks the previous commit.
            return Ok(!commit.is_empty());
        }
        let (checks, _) = read_commit(store, &commit).await?;
        match checks.suite_of(event).filter(|_| checks.changed_ms > since_ms) {
            Some(suite) if suite.coverage == Coverage::Complete => {
                commit.clone_from(&suite.event.before);
            }
            _ => break,
        }
    }
    Ok(false)
}
