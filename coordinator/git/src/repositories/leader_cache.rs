//! The leader's copy of the stored repositories and of their unfinished deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tenon_checks::{CommitChecks, Record, find_requests_to};
use tenon_fault::{Fault, Result};
use tenon_forge::{Delivery, Event, EventKind, Repository, Stage};
use tenon_replica::replica::ChangedSubject;
use tenon_service::blocking;
use tenon_service::object_keys::{DELIVERY, REPOSITORY, deliveries_in, delivery_key};

use super::backlog::Backlog;
use super::changed_runs::KnownRuns;
use super::comparison_schedule::ComparisonSchedule;
use super::deliveries::stored_size;
use super::organisations::{CONNECTION, CONNECTION_STATE, TrackedConnection};
use super::status_queue::StatusQueue;
use super::{RepositoryWorker, WorkerState, change_deadline, lock};

#[derive(Default)]
pub(super) struct LeaderCache {
    /// The version of the stored objects that this cache reflects.
    seen: Option<u64>,
    pub repositories: BTreeMap<String, Arc<Repository>>,
    pub connections: BTreeMap<String, TrackedConnection>,
    /// The waiting deliveries, by their repository and ID.
    pub open: BTreeMap<(String, String), OpenDelivery>,
    /// The repositories whose stored deliveries must be examined, even if none is waiting.
    pub needs_cleanup: BTreeSet<String>,
    pub known_runs: KnownRuns,
    pub state: Arc<Mutex<WorkerState>>,
}

/// A delivery that still has runs to start.
pub(super) struct OpenDelivery {
    pub received_ms: i64,
    pub next_ms: i64,
    pub backlog: Backlog,
    /// The size of the delivery's JSON, in bytes.
    pub bytes: usize,
}

impl RepositoryWorker {
    /// Updates the cache and the queues of statuses with the latest changes of the replicated state.
    pub(super) async fn update_cache(&self, cache: &mut LeaderCache) -> Result<()> {
        let changes = self.handle.changes();
        let version = changes.version();
        let Some(changed) = cache.seen.and_then(|seen| changes.since(seen)) else {
            self.reload_cache(cache).await?;
            cache.seen = Some(version);
            return Ok(());
        };
        let (mut runs, mut has_changed_repository) = (BTreeSet::new(), false);
        let mut has_new_listing = false;
        for (_, changed) in changed {
            match changed {
                ChangedSubject::Object(key) => match (&*key.kind, deliveries_in(&key)) {
                    (REPOSITORY | CONNECTION, _) => has_changed_repository = true,
                    (CONNECTION_STATE, _) => has_new_listing = true,
                    (DELIVERY, Some(name)) => self.reload_delivery(cache, name, &key.name).await?,
                    (CommitChecks::KIND, Some(name)) => {
                        self.with_queue(name, |queue| queue.push_changed(&key.name));
                    }
                    _ => {}
                },
                ChangedSubject::Run(run) | ChangedSubject::Removed { run, .. } => {
                    runs.insert(run);
                }
            }
        }
        if has_changed_repository {
            self.reload_repositories(cache).await?;
        } else if has_new_listing {
            self.reload_connections(cache).await?;
        }
        self.queue_commits_of(cache, runs).await?;
        cache.seen = Some(version);
        Ok(())
    }

    async fn reload_cache(&self, cache: &mut LeaderCache) -> Result<()> {
        // A new leader must know all deliveries and reruns before it sends a green status.
        self.handle.cluster.read_barrier(change_deadline()).await?;
        self.reload_repositories(cache).await?;
        for name in cache.repositories.keys().cloned().collect::<Vec<_>>() {
            let stored = self.deliveries_of(&name).await?;
            let mut ids = self.with_queue(&name, |queue| {
                queue.is_loaded = false;
                queue.needs_import = stored.iter().any(|delivery| !delivery.reports.is_empty());
                queue.waiting_ids()
            });
            let waiting = stored.into_iter().filter(|delivery| delivery.stage == Stage::Waiting);
            ids.extend(waiting.map(|delivery| delivery.id));
            for id in ids {
                self.reload_delivery(cache, &name, &id).await?;
            }
        }
        if cache.repositories.is_empty() {
            return Ok(());
        }
        let handle = self.handle.clone();
        self.queue_commits_of(cache, blocking(move || handle.list_recent_reruns()).await?).await
    }

    async fn reload_repositories(&self, cache: &mut LeaderCache) -> Result<()> {
        let mut all = BTreeMap::new();
        self.reload_connections(cache).await?;
        for repository in self.handle.read_repositories().await? {
            let name = repository.name.clone();
            let pause = cache.connection_of(&repository).map(|connection| connection.pause.clone());
            self.with_queue(&name, |queue| queue.shared_pause = pause);
            if cache.repositories.get(&name).is_none_or(|known| **known != repository) {
                self.with_queue(&name, StatusQueue::restart);
                cache.needs_cleanup.insert(name.clone());
            }
            all.insert(name, Arc::new(repository));
        }
        let mut state = lock(&self.state);
        state.queues.retain(|name, _| all.contains_key(name));
        state.schedules.retain(|name, _| {
            let registration = |repository: &Arc<Repository>| repository.registration();
            all.get(name).map(registration) == cache.repositories.get(name).map(registration)
        });
        for (name, repository) in &all {
            let create = || ComparisonSchedule::new(repository, all.len());
            state.schedules.entry(name.clone()).or_insert_with(create).apply_settings(repository);
        }
        cache.open.retain(|(name, _), _| all.contains_key(name));
        cache.repositories = all;
        Ok(())
    }

    /// If a waiting delivery deletes a branch, returns an event without a target for each pull request
    /// to that branch. These events make them pending before the delivery is processed.
    async fn find_orphaned_requests(
        &self,
        repository: &Repository,
        delivery: &Delivery,
    ) -> Result<Vec<Event>> {
        let (Stage::Waiting, [Event { kind: EventKind::Deleted, target_branch, .. }]) =
            (delivery.stage, &delivery.events[..])
        else {
            return Ok(Vec::new());
        };
        let found = find_requests_to(&self.checks_of(repository), target_branch).await;
        let without_target =
            |request| Event { target_branch: String::new(), main_branch: String::new(), ..request };
        Ok(found.map_err(Fault::internal)?.into_iter().map(without_target).collect())
    }

    async fn reload_delivery(&self, cache: &mut LeaderCache, name: &str, id: &str) -> Result<()> {
        let (delivery, _) = self.read::<Delivery>(delivery_key(name, id)).await?.unzip();
        let implied = match (&delivery, cache.repositories.get(name)) {
            (Some(delivery), Some(repository)) => {
                self.find_orphaned_requests(repository, delivery).await?
            }
            _ => Vec::new(),
        };
        self.with_queue(name, |queue| queue.update_delivery(id, delivery.as_ref(), implied));
        let key = (name.to_owned(), id.to_owned());
        cache.open.remove(&key);
        let Some(delivery) = delivery else { return Ok(()) };
        if delivery.stage == Stage::Waiting {
            if !delivery.is_from_comparison()
                && let Some(schedule) = lock(&self.state).schedules.get_mut(name)
            {
                schedule.notice_webhook();
            }
            let open = OpenDelivery {
                received_ms: delivery.received_ms,
                next_ms: delivery.next_ms,
                backlog: Backlog::of(&delivery),
                bytes: stored_size(&delivery),
            };
            cache.open.insert(key, open);
        } else if !delivery.can_start() {
            cache.needs_cleanup.insert(key.0);
        }
        Ok(())
    }
}
