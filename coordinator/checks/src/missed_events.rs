//! Compares the stored heads with the forge, and creates the deliveries that no webhook has brought.
//!
//! The ID of such a delivery contains the version of the head. Each difference therefore causes one
//! delivery, even if that delivery fails.

use std::collections::BTreeMap;

use tenon_forge::{Delivery, Event, EventKind, PullRequestList, compare_refs};

use crate::selection::close;
use crate::state::{CommitChecks, EventFields, Head, Suite, covers};
use crate::store::{Store, list_heads, read_commit, read_head, update_commit};

/// The longest time in milliseconds between reading the refs and comparing them.
const MAX_REFS_AGE_MS: i64 = 60_000;

/// The differences that start runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollScope {
    All,
    /// Only those of pull requests for whose commit another event has arrived.
    Awaited,
    /// Like `Awaited`. The other differences are older than the first poll, and are only stored.
    Baseline,
}

/// Returns a delivery for each pull request whose stored state differs from that in the list.
pub async fn find_missed_requests<S: Store>(
    store: &S,
    list: &PullRequestList,
    scope: PollScope,
) -> Result<Vec<Delivery>, S::Error> {
    let mut missed = Vec::new();
    for request in &list.open {
        let event = &request.event;
        let (head, version) = read_head(store, event).await?;
        let (checks, _) = read_commit(store, &event.commit).await?;
        let suite = checks.suite_of(event);
        let is_covered = suite.is_some_and(|suite| suite.covers(event));
        let is_known = head.as_ref().is_some_and(|head| {
            head.commits().eq([&event.commit])
                && (is_covered
                    || head.is_baseline
                        && !suite.is_some_and(Suite::awaits_event)
                        && covers(
                            &head.event,
                            event,
                            EventFields { draft: true, ..EventFields::default() },
                        ))
        });
        if is_known {
            continue;
        }
        if scope == PollScope::All || head.is_some() && suite.is_some_and(Suite::awaits_event) {
            let mut event = event.clone();
            // A label needs no new approval, and does not repeat the other runs.
            let covers_rest = |suite: &Suite| {
                suite.covers(&Event { labels: suite.event.labels.clone(), ..event.clone() })
            };
            if !is_covered && suite.is_some_and(covers_rest) {
                event.mark_as_label();
            }
            let round = suite.map(|suite| (&suite.round, &suite.delivery));
            let basis = format!("{version} {round:?}");
            missed.push(Delivery::from_poll(event, Some(&request.body), &basis, store.now_ms()));
        } else if scope == PollScope::Baseline && head.is_none() {
            if is_covered {
                // The pull request gets the summary status that an earlier release has not sent.
                let wake = |checks: &mut CommitChecks| checks.is_dormant = false;
                update_commit(store, &event.commit, wake).await?;
            }
            let head = Head {
                event: event.to_state(),
                registration: store.repository().registration(),
                is_admitted: suite.is_some_and(|suite| suite.is_admitted),
                is_baseline: true,
                changed_ms: store.now_ms(),
                ..Head::default()
            };
            store.write(&event.source_key(), Some(&head), version).await?;
        }
    }
    for (head, version) in list_heads(store).await? {
        let is_listed = list.open.iter().any(|open| open.event.number == head.event.number);
        if head.event.number.is_some() && !is_listed && list.is_complete {
            let closing = Event { kind: EventKind::Closed, ..head.event };
            // A pull request that the list omits although it is open must be asked for again.
            let basis = format!("{version} {}", store.now_ms() / 60_000);
            missed.push(Delivery::from_poll(closing, None, &basis, store.now_ms()));
        }
    }
    Ok(missed)
}

/// Returns a delivery for each stored branch or tag that has another commit in `refs`, or is gone.
pub async fn find_missed_pushes<S: Store>(
    store: &S,
    refs: &BTreeMap<String, String>,
    scope: PollScope,
) -> Result<Vec<Delivery>, S::Error> {
    let mut missed = Vec::new();
    for (head, version) in list_heads(store).await? {
        let name = &head.event.target_branch;
        if head.event.number.is_some() || head.commits().any(|id| Some(id) == refs.get(name)) {
            continue;
        }
        if scope == PollScope::Baseline {
            // A head that is newer than `refs` stays.
            if store.now_ms() - head.changed_ms > MAX_REFS_AGE_MS {
                close(store, &head.event).await?;
            }
            continue;
        }
        let stored = [(name.clone(), head.event.commit.clone())].into();
        let current = refs.get(name).map(|commit| (name.clone(), commit.clone()));
        for event in compare_refs(&stored, &current.into_iter().collect()) {
            missed.push(Delivery::from_poll(event, None, &version.to_string(), store.now_ms()));
        }
    }
    Ok(missed)
}
