//! Compares the stored heads of branches and pull requests with the forge, to find lost webhooks.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_checks::{PollScope, find_missed_pushes, find_missed_requests};
use tenon_forge::{
    Delivery, PullRequest, PullRequestList, Repository, build_open_pull_requests_call, to_web_url,
};
use tenon_service::object_keys::delivery_key;
use tenon_service::{StepError, json_size};
use tokio::time::{Duration, Instant};

use super::forge_requests::send_query;
use super::{RepositoryWorker, lock};

/// The maximum number of pages with 50 open pull requests that are compared.
const MAX_PAGES: usize = 20;
/// The maximum memory in bytes for the parsed pages.
const MAX_LIST_MEMORY: usize = 128 << 20;
/// The maximum number of deliveries that one comparison creates.
const MAX_DELIVERIES: usize = 100;
/// The shortest time between two lists of pull requests, unless a branch has changed or a user has
/// set the polling interval. Unlike Git's requests, these count against the rate limit.
const MIN_LIST_INTERVAL: Duration = Duration::from_secs(240);
/// The longest time for which a difference may be explained by a webhook that is on its way.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

impl RepositoryWorker {
    /// Starts the runs of the pull requests whose webhook is overdue.
    pub(super) async fn find_awaited_requests(
        &self,
        repository: &Repository,
    ) -> Result<(), StepError> {
        let next = Instant::now() + MIN_LIST_INTERVAL;
        self.with_queue(&repository.name, |queue| {
            queue
                .awaited
                .values_mut()
                .filter(|due| **due <= Instant::now())
                .for_each(|due| *due = next);
        });
        let Some((list, _)) = self.list_requests(repository, None).await? else { return Ok(()) };
        let missed =
            find_missed_requests(&self.checks_of(repository), &list, PollScope::Awaited).await?;
        self.store_missed(repository, missed).await
    }

    /// Compares the open pull requests. Returns whether the forge has listed them.
    pub(super) async fn compare_requests(
        &self,
        repository: &Repository,
        scope: PollScope,
        has_changed_branch: bool,
    ) -> Result<bool, StepError> {
        let remember = |etag| {
            lock(&self.state)
                .listed_requests
                .insert(repository.name.clone(), (Instant::now(), etag));
        };
        let (time, etag) = lock(&self.state).listed_requests.get(&repository.name).cloned().unzip();
        let is_recent = time.is_some_and(|time| time.elapsed() < MIN_LIST_INTERVAL);
        if is_recent && repository.poll_ms.is_none() && !has_changed_branch {
            return Ok(false);
        }
        let etag = etag.flatten().filter(|_| scope == PollScope::All);
        remember(etag.clone());
        let Some((list, etag)) = self.list_requests(repository, etag).await? else {
            return Ok(false);
        };
        let store = self.checks_of(repository);
        let suspected = find_missed_requests(&store, &list, scope).await?;
        remember(etag.filter(|_| suspected.is_empty()));
        if suspected.is_empty() {
            return Ok(true);
        }
        tokio::time::sleep(grace_period(repository)).await;
        if let Some((list, _)) = self.list_requests(repository, None).await? {
            let mut missed = find_missed_requests(&store, &list, scope).await?;
            let subject = |delivery: &Delivery| {
                delivery
                    .events
                    .first()
                    .map(|event| (event.kind, event.number, event.commit.clone()))
            };
            missed.retain(|delivery| {
                suspected.iter().any(|other| subject(other) == subject(delivery))
            });
            self.store_missed(repository, missed).await?;
        }
        Ok(true)
    }

    /// Finds the branches that a webhook has reported, and that have then been reset or deleted
    /// without one. Two snapshots of `branches` do not show this.
    pub(super) async fn compare_heads(
        &self,
        repository: &Repository,
        branches: &BTreeMap<String, String>,
        scope: PollScope,
    ) -> Result<(), StepError> {
        let store = self.checks_of(repository);
        let suspected = find_missed_pushes(&store, branches, scope).await?;
        if suspected.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(grace_period(repository)).await;
        let mut missed =
            find_missed_pushes(&store, &self.read_branches(repository).await?, scope).await?;
        missed.retain(|delivery| suspected.iter().any(|other| other.id == delivery.id));
        self.store_missed(repository, missed).await
    }

    async fn store_missed(
        &self,
        repository: &Repository,
        missed: Vec<Delivery>,
    ) -> Result<(), StepError> {
        let name = &repository.name;
        if !missed.is_empty() {
            self.handle.confirm_member(repository).await?;
        }
        let mut stored = 0;
        for mut delivery in missed {
            let is_reported = self.with_queue(name, |queue| {
                delivery.events.iter().any(|event| queue.has_waiting_event(event))
            });
            if is_reported
                || stored >= MAX_DELIVERIES
                || !self.handle.is_still_registered(repository).await?
            {
                continue;
            }
            self.handle.check_backlog(name, &delivery).await?;
            (delivery.forge, delivery.registration) = (repository.forge, repository.registration());
            // Only a webhook tells the cluster the ID of a repository.
            delivery.missed = repository.forge_id.is_some() && delivery.can_start();
            if self.write(delivery_key(name, &delivery.id), &delivery, 0).await? {
                stored += 1;
                self.handle.cluster.metrics().missed_webhooks.add(delivery.missed.into(), &[]);
            }
        }
        Ok(())
    }

    /// Returns the open pull requests and the ETag of their first page. Returns `None` if the forge
    /// does not list them, or if that page still has the ETag `known`.
    async fn list_requests(
        &self,
        repository: &Repository,
        mut known: Option<String>,
    ) -> Result<Option<(PullRequestList, Option<String>)>, StepError> {
        if self.with_queue(&repository.name, |queue| queue.is_paused()) {
            return Ok(None);
        }
        let _slot = self.slots.comparisons.acquire(&repository.namespace).await;
        let repository = self.handle.with_valid_token(repository).await?;
        let Some(api) = repository.forge_api(None).filter(|api| api.has_token()) else {
            return Ok(None);
        };
        let (mut list, mut etag) = (PullRequestList::default(), None);
        let mut memory = 0;
        for page in 1..=MAX_PAGES {
            let Some(mut call) = build_open_pull_requests_call(&api, page) else { return Ok(None) };
            // GitHub does not count the response "not modified" against the rate limit.
            call.headers.extend(known.take().map(|known| ("if-none-match", known)));
            let response = send_query(&self.client, call).await?;
            memory += json_size::estimate(&response.body);
            if memory > MAX_LIST_MEMORY {
                break;
            }
            let items = serde_json::from_str::<Vec<Value>>(&response.text()).ok();
            let Some(items) = items.filter(|_| response.is_success()) else { return Ok(None) };
            let url = to_web_url(&repository.url);
            let requests =
                items.iter().filter_map(|item| PullRequest::parse(api.forge, &url, item));
            list.open.extend(
                requests.filter(|request| request.is_open && request.event.number.is_some()),
            );
            etag = etag.or_else(|| response.header("etag").map(str::to_owned));
            list.is_complete =
                !response.header("link").is_some_and(|links| links.contains("\"next\""));
            if list.is_complete {
                break;
            }
        }
        Ok(Some((list, etag)))
    }
}

fn grace_period(repository: &Repository) -> Duration {
    repository.poll_interval().map_or(GRACE_PERIOD, |interval| interval.min(GRACE_PERIOD))
}
