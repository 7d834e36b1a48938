//! Compares the branches, tags and pull requests on the forge with those that were processed, and
//! creates a delivery for each difference.
//!
//! The processed state of a source is its [`Head`]. For a branch or tag without one, it is the entry
//! in the [`BranchSnapshot`]. Only processing an event changes this state, so a difference remains
//! until its delivery has had an effect. The ID of the delivery contains the version of that state.
//! A delivery that fails is therefore not created again.

use std::collections::BTreeMap;

use tenon_forge::{
    BranchSnapshot, Delivery, Event, EventKind, PullRequest, PullRequestList, compare_refs,
};

use crate::selection::close;
use crate::state::{CommitChecks, Head, Suite};
use crate::store::{
    SNAPSHOT, Store, list_heads, read_commit, read_head, read_snapshot, update_commit,
};

/// The maximum number of deliveries that one comparison creates.
const MAX_DELIVERIES: usize = 100;
/// The maximum number of changed branches and tags that start runs. If more change at once, the
/// repository was probably mirrored.
pub const MAX_CHANGED_REFS: usize = 1_000;
/// The age in milliseconds at which an unchanged snapshot is stored again, so that it stays usable.
const REFRESH_MS: i64 = 24 * 3_600_000;
/// The age in milliseconds up to which a head outlasts a new baseline.
const RECENT_HEAD_MS: i64 = 60_000;

/// The forge of a repository, and the deliveries that wait in the cluster.
pub trait ComparisonHost {
    type Error;

    /// Returns the commit of each branch and tag, or `None` if polling is turned off.
    fn list_refs(
        &self,
    ) -> impl Future<Output = Result<Option<BTreeMap<String, String>>, Self::Error>>;

    /// Returns the open pull requests, or `None` if they are unchanged or unavailable. Unless the
    /// list `is_needed`, it may also be withheld to save requests.
    fn list_requests(&self, is_needed: bool) -> impl Future<Output = Option<PullRequestList>>;

    /// Returns the time in milliseconds for which the webhook of an event may be on its way, or
    /// `None` if the repository has no webhook for it.
    fn grace_period_ms(&self, event: &Event) -> Option<i64>;

    /// Returns whether a waiting delivery reports the state of an event's source.
    fn has_waiting_event(&self, event: &Event) -> bool;

    /// Stores a delivery. Returns `false` if one with its ID exists, or if too many are waiting.
    fn add_delivery(&self, delivery: Delivery) -> impl Future<Output = Result<bool, Self::Error>>;
}

/// The result of a comparison, which the next one continues. A new leader begins with the default.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The time at which each difference was first seen, by its source and the version of its head.
    first_seen_ms: BTreeMap<(String, u64), i64>,
    /// The time at which further deliveries can be created, if there are any.
    pub continue_ms: Option<i64>,
    pub has_open_requests: bool,
    /// Whether a pull request differs from its stored state.
    pub has_changed_request: bool,
    /// The number of changed branches and tags, if it exceeds [`MAX_CHANGED_REFS`].
    pub ignored_refs: Option<usize>,
}

/// A source whose state on the forge was not processed.
struct Difference {
    event: Event,
    delivery: Delivery,
    head_version: u64,
    /// Whether another event has shown that the webhook is overdue.
    is_awaited: bool,
}

/// Compares a repository with its forge. `is_urgent` says that a pull request awaits its webhook.
pub async fn compare<S: Store>(
    store: &S,
    host: &impl ComparisonHost<Error = S::Error>,
    previous: &Comparison,
    is_urgent: bool,
) -> Result<Comparison, S::Error> {
    let mut result = Comparison::default();
    // The stored state is read first, so that the forge's state is at least as new.
    let heads = list_heads(store).await?;
    let (earlier, version) = read_snapshot(store).await?;
    let taken_ms = store.now_ms();
    let refs = host.list_refs().await?;
    let is_polled = refs.is_some();
    let mut snapshot = BranchSnapshot {
        branches: refs.unwrap_or_default(),
        taken_ms,
        has_requests: earlier.as_ref().is_some_and(|earlier| earlier.has_requests),
        registration: store.repository().registration(),
    };
    let mut differences = Vec::new();
    if is_polled {
        differences = find_changed_refs(&heads, earlier.as_ref(), version, &snapshot);
        result.ignored_refs = Some(differences.len()).filter(|count| *count > MAX_CHANGED_REFS);
        if earlier.is_none() || result.ignored_refs.is_some() {
            accept_as_baseline(store, std::mem::take(&mut differences)).await?;
        }
        keep_unprocessed(&mut snapshot, &differences);
    }
    let has_new_push =
        differences.iter().any(|found| !previous.first_seen_ms.contains_key(&found.key()));
    let is_continued = previous.has_changed_request && previous.continue_ms.is_some();
    if let Some(list) = host.list_requests(is_urgent || has_new_push || is_continued).await {
        let mut changed =
            find_changed_requests(store, &heads, &list, snapshot.has_requests).await?;
        changed.retain(|difference| is_polled || difference.is_awaited);
        result.has_open_requests = !list.open.is_empty();
        result.has_changed_request = !changed.is_empty();
        snapshot.has_requests |= changed.is_empty();
        differences.extend(changed);
    }
    result.has_open_requests |= heads.iter().any(|(head, _)| head.event.number.is_some());
    report(store, host, differences, previous, &mut result).await?;
    let is_stored = earlier.is_some_and(|earlier| {
        taken_ms - earlier.taken_ms < REFRESH_MS
            && (&earlier.branches, earlier.has_requests)
                == (&snapshot.branches, snapshot.has_requests)
    });
    if is_polled && !is_stored {
        store.write(SNAPSHOT, Some(&snapshot), version).await?;
    }
    Ok(result)
}

impl Difference {
    fn key(&self) -> (String, u64) {
        (self.event.source_key(), self.head_version)
    }
}

/// Returns the branches and tags whose commits in `current` were not processed. `version` is that of
/// the `earlier` snapshot.
fn find_changed_refs(
    heads: &[(Head, u64)],
    earlier: Option<&BranchSnapshot>,
    version: u64,
    current: &BranchSnapshot,
) -> Vec<Difference> {
    let mut processed = earlier.unwrap_or(current).branches.clone();
    let mut versions = BTreeMap::new();
    for (head, version) in heads.iter().filter(|(head, _)| head.event.number.is_none()) {
        let name = &head.event.target_branch;
        let same = head.commits().find(|commit| Some(*commit) == current.branches.get(name));
        processed.insert(name.clone(), same.unwrap_or(&head.event.commit).clone());
        versions.insert(name, *version);
    }
    let to_difference = |event: Event| {
        let head_version = versions.get(&event.target_branch).copied();
        let basis = head_version.unwrap_or(version);
        let mut delivery = Delivery::from_comparison(event.clone(), basis, current.taken_ms);
        delivery.missed = delivery.can_start();
        let head_version = head_version.unwrap_or(0);
        Difference { event, delivery, head_version, is_awaited: false }
    };
    let mut events = compare_refs(&processed, &current.branches);
    // Without a head, a deletion would change nothing but the snapshot.
    events.retain(|event| {
        event.kind == EventKind::Push || versions.contains_key(&event.target_branch)
    });
    events.into_iter().map(to_difference).collect()
}

/// Forgets the heads of changed branches and tags, so that their current commits start no runs.
async fn accept_as_baseline<S: Store>(
    store: &S,
    differences: Vec<Difference>,
) -> Result<(), S::Error> {
    for difference in differences.iter().filter(|difference| difference.head_version > 0) {
        if let (Some(head), _) = read_head(store, &difference.event).await?
            && store.now_ms() - head.changed_ms > RECENT_HEAD_MS
        {
            close(store, &head.event).await?;
        }
    }
    Ok(())
}

/// Gives the changed branches and tags in a snapshot their last processed commits.
fn keep_unprocessed(snapshot: &mut BranchSnapshot, differences: &[Difference]) {
    for Difference { event, .. } in differences {
        if event.before.is_empty() {
            snapshot.branches.remove(&event.target_branch);
        } else {
            snapshot.branches.insert(event.target_branch.clone(), event.before.clone());
        }
    }
}

/// Returns the pull requests that were opened, changed or closed. `expects_webhooks` is `false` if
/// they can be older than the repository's connection.
async fn find_changed_requests<S: Store>(
    store: &S,
    heads: &[(Head, u64)],
    list: &PullRequestList,
    expects_webhooks: bool,
) -> Result<Vec<Difference>, S::Error> {
    let mut unlisted: BTreeMap<u64, &(Head, u64)> =
        heads.iter().filter_map(|stored| Some((stored.0.event.number?, stored))).collect();
    let mut differences = Vec::new();
    for request in &list.open {
        let stored = request.event.number.and_then(|number| unlisted.remove(&number));
        if let Some(mut difference) = compare_request(store, request, stored).await? {
            // Only a webhook tells the cluster the ID of a repository.
            difference.delivery.missed = expects_webhooks && store.repository().forge_id.is_some();
            differences.push(difference);
        }
    }
    for (head, version) in unlisted.into_values().filter(|_| list.is_complete) {
        let event = Event { kind: EventKind::Closed, ..head.event.clone() };
        // A pull request that the list omits although it is open must be asked for again.
        let basis = format!("{version} {}", store.now_ms() / 60_000);
        let mut delivery = Delivery::from_poll(event.clone(), None, &basis, store.now_ms());
        delivery.missed = expects_webhooks && store.repository().forge_id.is_some();
        differences.push(Difference { event, delivery, head_version: *version, is_awaited: false });
    }
    Ok(differences)
}

/// Compares an open pull request with its `stored` head and with the checks of its commit.
async fn compare_request<S: Store>(
    store: &S,
    request: &PullRequest,
    stored: Option<&(Head, u64)>,
) -> Result<Option<Difference>, S::Error> {
    let mut event = request.event.clone();
    let (checks, _) = read_commit(store, &event.commit).await?;
    let suite = checks.suite_of(&event);
    let suite = suite.filter(|suite| store.repository().accepts(&suite.registration));
    let covering = suite.filter(|suite| suite.covers(&event));
    match (stored, covering) {
        (Some((head, _)), Some(_)) if head.commits().eq([&event.commit]) => return Ok(None),
        (None, Some(suite)) if checks.is_dormant => {
            return adopt(store, &event, suite).await.map(|()| None);
        }
        _ => {}
    }
    // A label needs no new approval, and does not repeat the other runs.
    let covers_rest = |suite: &Suite| {
        suite.covers(&Event { labels: suite.event.labels.clone(), ..event.clone() })
    };
    if covering.is_none() && suite.is_some_and(covers_rest) {
        event.mark_as_label();
    }
    let head_version = stored.map_or(0, |(_, version)| *version);
    let basis = format!("{head_version} {:?}", suite.map(|suite| (&suite.round, &suite.delivery)));
    let delivery = Delivery::from_poll(event.clone(), Some(&request.body), &basis, store.now_ms());
    let is_awaited = stored.is_some() && suite.is_some_and(Suite::awaits_event);
    Ok(Some(Difference { event, delivery, head_version, is_awaited }))
}

/// Stores the head of a pull request whose checks come from a release without heads. The pull
/// request gets the summary status that this release has not sent.
async fn adopt<S: Store>(store: &S, event: &Event, suite: &Suite) -> Result<(), S::Error> {
    let wake = |checks: &mut CommitChecks| checks.is_dormant = false;
    update_commit(store, &event.commit, wake).await?;
    let head = Head {
        event: event.to_state(),
        registration: store.repository().registration(),
        is_admitted: suite.is_admitted,
        is_baseline: true,
        changed_ms: store.now_ms(),
        ..Head::default()
    };
    store.write(&event.source_key(), Some(&head), 0).await.map(drop)
}

/// Creates the deliveries for the differences that no webhook can explain anymore.
async fn report<S: Store>(
    store: &S,
    host: &impl ComparisonHost<Error = S::Error>,
    differences: Vec<Difference>,
    previous: &Comparison,
    result: &mut Comparison,
) -> Result<(), S::Error> {
    let (now_ms, mut created) = (store.now_ms(), 0);
    for difference in differences {
        let key = difference.key();
        let Difference { event, mut delivery, head_version, is_awaited } = difference;
        let first_seen_ms = previous.first_seen_ms.get(&key).copied().unwrap_or(now_ms);
        result.first_seen_ms.insert(key, first_seen_ms);
        if host.has_waiting_event(&event) {
            continue;
        }
        let grace_ms = host.grace_period_ms(&event);
        let due_ms = first_seen_ms + grace_ms.filter(|_| !is_awaited).unwrap_or(0);
        if due_ms > now_ms || created >= MAX_DELIVERIES {
            result.continue_ms = result.continue_ms.into_iter().chain([due_ms]).min();
            continue;
        }
        let (head, version) = read_head(store, &event).await?;
        if head.map_or(0, |_| version) == head_version {
            delivery.missed &= grace_ms.is_some();
            delivery.registration = store.repository().registration();
            delivery.forge = delivery.forge.or(store.repository().forge);
            created += usize::from(host.add_delivery(delivery).await?);
        }
    }
    Ok(())
}
