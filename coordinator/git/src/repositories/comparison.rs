//! Connects [`tenon_checks::compare`] to the Git server, the forge's API and the stored deliveries.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde_json::Value;
use tenon_checks::{Comparison, ComparisonHost, MAX_CHANGED_REFS, compare};
use tenon_fault::codes;
use tenon_forge::{
    Delivery, Event, PullRequest, PullRequestList, Repository, build_open_pull_requests_call,
    to_web_url,
};
use tenon_service::object_keys::delivery_key;
use tenon_service::{StepError, json_size};
use tokio::sync::OnceCell;
use tokio::time::Duration;

use super::check_store::CheckStore;
use super::comparison_schedule::{ComparisonSchedule, ComparisonStart};
use super::forge_requests::send_query;
use super::{RepositoryWorker, lock};

/// The maximum number of pages with 50 open pull requests that are compared.
const MAX_PAGES: usize = 20;
/// The maximum memory in bytes for the parsed pages.
const MAX_LIST_MEMORY: usize = 128 << 20;
/// How long to wait for the webhook of a push, unless the polling interval is shorter.
const PUSH_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// How long to wait for the webhook of a pull request, unless the polling interval is shorter.
const REQUEST_GRACE_PERIOD: Duration = Duration::from_secs(20);

/// One comparison of a repository with its forge.
struct ForgeComparison<'a> {
    store: CheckStore<'a>,
    start: &'a ComparisonStart,
    has_webhook: bool,
    /// Set when the pull requests were requested. Contains the ETag of a list that was received.
    listed: OnceLock<Option<String>>,
    /// Set when the forge has confirmed that the URL still belongs to the same repository.
    confirmed: OnceCell<()>,
}

impl RepositoryWorker {
    /// Compares a repository with its forge. Only the first of several consecutive failures is logged.
    pub(super) async fn compare_with_forge(
        &self,
        repository: &Repository,
        start: ComparisonStart,
    ) -> Result<(), StepError> {
        let name = &repository.name;
        let host = ForgeComparison {
            store: self.checks_of(repository),
            start: &start,
            has_webhook: self.has_webhook(repository).await?,
            listed: OnceLock::new(),
            confirmed: OnceCell::new(),
        };
        let result = compare(&host.store, &host, &start.previous, start.is_urgent).await;
        let finish = |schedule: &mut ComparisonSchedule| {
            schedule.finish(result.as_ref().ok().cloned(), host.listed.into_inner())
        };
        let earlier_failures = lock(&self.state).schedules.get_mut(name).map_or(0, finish);
        match result {
            Ok(Comparison { ignored_refs: Some(changes), .. }) => tracing::warn!(
                repository = name,
                changes,
                "too many branches have changed at once, so none of these pushes starts runs; the limit is {MAX_CHANGED_REFS}"
            ),
            Ok(_) if earlier_failures > 0 => {
                tracing::info!(
                    repository = name,
                    "the branches of this repository can be read again"
                );
                self.retry_deliveries(name, &self.deliveries_of(name).await?, "").await?;
            }
            Ok(_) => {}
            // A first refusal can mean that the token is too new.
            Err(_) if earlier_failures > 0 => self.handle.forget_token(name),
            Err(error) => tracing::warn!(
                repository = name,
                %error,
                "cannot read the branches of this repository, so pushes that no webhook reports start no runs"
            ),
        }
        Ok(())
    }

    /// Returns `false` if a user has set an interval, or still has to create the webhook, and no
    /// webhook has arrived.
    async fn has_webhook(&self, repository: &Repository) -> Result<bool, StepError> {
        let lacks_webhook = repository.awaits_webhook && repository.webhook_id.is_none();
        if repository.poll_ms.is_none() && !lacks_webhook {
            return Ok(true);
        }
        let deliveries = self.deliveries_of(&repository.name).await?;
        Ok(deliveries.iter().any(|delivery| !delivery.is_from_comparison()))
    }

    /// Returns the open pull requests and the ETag of their only page. Returns `None` if the forge
    /// does not list them, or if that page still has the ETag `known`.
    async fn fetch_open_requests(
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
            // The first page does not show that a pull request on a later one was closed.
            etag = response.header("etag").filter(|_| page == 1).map(str::to_owned);
            list.is_complete =
                !response.header("link").is_some_and(|links| links.contains("\"next\""));
            if list.is_complete {
                break;
            }
        }
        Ok(Some((list, etag)))
    }
}

impl ComparisonHost for ForgeComparison<'_> {
    type Error = StepError;

    async fn list_refs(&self) -> Result<Option<BTreeMap<String, String>>, StepError> {
        let CheckStore { worker, repository, .. } = self.store;
        if repository.poll_interval().is_none() {
            return Ok(None);
        }
        let _slot = worker.slots.comparisons.acquire(&repository.namespace).await;
        Ok(Some(worker.handle.read_refs(repository, &[]).await?))
    }

    async fn list_requests(&self, is_needed: bool) -> Option<PullRequestList> {
        let CheckStore { worker, repository, .. } = self.store;
        if !is_needed && !self.start.is_list_due {
            return None;
        }
        let known = self.start.etag.clone().filter(|_| !self.start.is_urgent);
        let fetched = worker.fetch_open_requests(repository, known.clone()).await;
        let fetched = fetched.unwrap_or_else(|error| {
            worker.share_rate_limit(&repository.name, &error);
            tracing::warn!(repository = repository.name, %error, "cannot compare the open pull requests; will retry");
            None
        });
        let (list, etag) = fetched.unzip();
        self.listed.get_or_init(|| etag.unwrap_or(known));
        list
    }

    fn grace_period_ms(&self, event: &Event) -> Option<i64> {
        // Only a webhook shows who has pushed to a fork, so it is awaited even if none has arrived yet.
        let longest = match event.number {
            Some(_) => REQUEST_GRACE_PERIOD,
            None => self.has_webhook.then_some(PUSH_GRACE_PERIOD)?,
        };
        let period = self.store.repository.poll_interval().unwrap_or(longest).min(longest);
        i64::try_from(period.as_millis()).ok()
    }

    fn has_waiting_event(&self, event: &Event) -> bool {
        self.store.with_queue(|queue| queue.has_waiting_event(event))
    }

    async fn add_delivery(&self, delivery: Delivery) -> Result<bool, StepError> {
        let CheckStore { worker, repository, .. } = self.store;
        let (handle, name) = (&worker.handle, &repository.name);
        let key = delivery_key(name, &delivery.id);
        if worker.read::<Delivery>(key.clone()).await?.is_some() {
            return Ok(false);
        }
        let confirm = async || handle.confirm_member(repository).await.map(drop);
        self.confirmed.get_or_try_init(confirm).await?;
        match handle.check_backlog(name, &delivery).await {
            Err(fault) if fault.code() == codes::OVERLOADED_DELIVERIES => return Ok(false),
            checked => checked?,
        }
        if !handle.is_still_registered(repository).await?
            || !worker.write(key, &delivery, 0).await?
        {
            return Ok(false);
        }
        if delivery.missed {
            handle.cluster.metrics().missed_webhooks.add(1, &[]);
            tracing::warn!(
                repository = name,
                what = delivery.describe(),
                "no webhook has reported this event, so its runs start late; check the webhook in the settings of the repository"
            );
        }
        Ok(true)
    }
}
