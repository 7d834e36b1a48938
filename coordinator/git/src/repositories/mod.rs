//! Repositories whose pushes and pull requests start runs.
//!
//! The leader processes the stored webhook deliveries: it starts their runs, and stores the checks
//! of their commits. A separate task derives commit statuses from these checks; see [`tenon_checks`].
//! For each repository, the leader processes one delivery at a time. Repositories are independent of
//! each other, so that a slow server does not delay the others.
//!
//! The result of each step is stored in the delivery, unless the delivery has changed meanwhile. If
//! two leaders perform the same step, each run still starts only once, and one leader cannot store
//! its result.

pub(crate) mod activity;
mod annotation_event;
mod annotation_files;
mod attempts;
mod backlog;
mod changed_runs;
mod check;
mod check_details;
mod check_reruns;
mod check_store;
mod checkout;
mod comment_text;
mod commit_parser;
mod commit_statuses;
mod comparison;
mod comparison_schedule;
mod connections;
pub(crate) mod deliveries;
mod existing_runs;
mod expansion;
pub(crate) mod failures;
pub(crate) mod file_cache;
mod forge_checks;
mod forge_requests;
mod fork_token;
mod git_commands;
pub mod keys;
mod leader_cache;
pub mod limited_secrets;
mod manual_start;
mod moved_tags;
pub mod organisations;
mod outcome;
mod outdated_runs;
mod owners_file;
mod path_filters;
mod pattern_warnings;
mod pipeline_params;
mod process_event;
mod pull_request_text;
mod registration;
mod remote_refs;
mod reviews;
mod rewritten_targets;
mod run_metadata;
mod run_repository;
mod run_verdicts;
mod secret_references;
pub(crate) mod secrets;
mod selection;
pub(crate) mod shared_repositories;
mod source_head;
mod start_errors;
mod start_runs;
mod status_queue;
mod status_worker;
mod submit;
mod suggested_pipeline;
mod superseded_runs;
mod target_rules;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;
mod trial_start;
mod unfiltered_runs;
pub(crate) mod verdict_cache;
mod verdict_subjects;
mod verdicts;
mod verified_origin;
mod webhook_body;
mod webhook_setup;

/// The work on a repository's files that parsers do.
pub(crate) mod jobs {
    pub use super::expansion::ExpandRun;
    pub use super::owners_file::IsOwner;
    pub use super::pattern_warnings::CheckPatterns;
    pub use super::pipeline_params::ListPipelines;
    pub use super::secret_references::{CanSelectToken, FindMissingSecrets};
    pub use super::selection::{MatchRuns, SelectRuns};
    pub use super::suggested_pipeline::SuggestPipeline;
    pub use super::webhook_body::ParseWebhook;
}

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
pub use tenon_builtin::approval::{OpenApproval, ROLE_PREFIX};
pub use tenon_builtin::approval_log::parse_decision;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::Repository;
use tenon_limits::{Limit, Pool};
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_service::namespace_slots::new_slots;
use tenon_service::{ReadState as _, StepError, stored};
use tenon_webclient::{Client, Options};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::activity::describe_starter;
pub use self::check::{AccessCheck, Inspection, InspectionOptions, repository_command};
pub use self::check_store::{CheckRecords, StatusRejection};
use self::comparison_schedule::{ComparisonSchedule, Listing, MIN_LIST_INTERVAL};
use self::leader_cache::LeaderCache;
pub use self::manual_start::{RepositoryRevision, StartRequest};
pub use self::registration::ARRIVED_BEFORE_MOVE;
use self::status_queue::StatusQueue;
pub use self::verdict_subjects::VerdictQuery;
pub use self::verdicts::{VerdictReader, VerdictScope};
pub(crate) use self::verified_origin::repository_path;
pub use self::webhook_body::ParsedWebhook;
use super::GitService;

/// The interval at which a node checks whether it is the leader and whether any work is due.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time to wait after a change, so that changes in quick succession are processed together.
const CHANGE_BATCH_DELAY: Duration = Duration::from_millis(30);
/// The timeout for storing a change in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Returns the deadline for storing a change in the cluster.
pub(crate) fn change_deadline() -> Instant {
    Instant::now() + CHANGE_TIMEOUT
}

/// A type of work for a repository. For each repository, only one task of each type runs at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    StartRuns,
    SendStatuses,
    CompareWithForge,
    /// The work for a connection, under its name.
    ListOrganisation,
}

/// The state that the background tasks share with the loop that starts them.
#[derive(Default)]
struct WorkerState {
    busy: BTreeSet<(String, Work)>,
    /// The commits of each repository whose statuses must be examined.
    queues: BTreeMap<String, StatusQueue>,
    schedules: BTreeMap<String, ComparisonSchedule>,
}

/// Marks a type of work as running for a repository, until this value is dropped.
struct WorkGuard {
    state: Arc<Mutex<WorkerState>>,
    key: (String, Work),
}

impl WorkGuard {
    /// Starts the work as one of `tasks`, and keeps this guard until it ends.
    fn spawn(
        self,
        tasks: &mut JoinSet<()>,
        work: impl Future<Output = Result<(), StepError>> + Send + 'static,
    ) {
        tasks.spawn(async move {
            if let Err(error) = work.await {
                tracing::warn!(repository = self.key.0, %error, "cannot store the result of a repository's event; will retry");
            }
            drop(self);
        });
    }
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        lock(&self.state).busy.remove(&self.key);
    }
}

fn lock(state: &Mutex<WorkerState>) -> MutexGuard<'_, WorkerState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Processes webhook deliveries and polls the branches of repositories. Cheap to clone.
#[derive(Clone)]
struct RepositoryWorker {
    handle: GitService,
    client: Client,
    state: Arc<Mutex<WorkerState>>,
    slots: Arc<WorkerSlots>,
    /// A random number that identifies this process in the deliveries that it begins.
    process_id: u32,
    /// Held during each attempt for a delivery that was interrupted by the death of a coordinator.
    interrupted_turn: Arc<tokio::sync::Mutex<()>>,
}

/// Limits the repositories for which each kind of work is done at the same time.
struct WorkerSlots {
    comparisons: Pool<String>,
    deliveries: Pool<String>,
    statuses: Pool<String>,
}

pub(crate) const MAX_WORKERS: Limit = Limit::count("a coordinator", 64, "repositories");
/// More than the default, so that a few slow servers do not delay runs and their statuses.
pub(crate) const MAX_WORKERS_PER_NAMESPACE: Limit = Limit::count("a namespace", 16, "repositories");

impl Default for WorkerSlots {
    fn default() -> WorkerSlots {
        WorkerSlots {
            comparisons: new_slots(),
            deliveries: Pool::new(MAX_WORKERS, MAX_WORKERS_PER_NAMESPACE),
            statuses: Pool::new(MAX_WORKERS, MAX_WORKERS_PER_NAMESPACE),
        }
    }
}

impl GitService {
    /// Processes Git repository events while this node is the leader. Runs until the node stops.
    /// Dropping the future also stops all work that it has started.
    pub async fn process_repository_events(self) {
        self.cluster.wait_until_member().await;
        let Ok(state) = self.state() else { return };
        let client = match Client::new(&Options::default()) {
            Ok(client) => client,
            Err(error) => {
                return tracing::error!(%error, "cannot create an HTTP client, so events of repositories start no runs");
            }
        };
        let process_id = self.cluster.entropy() as u32;
        let interrupted_turn = Arc::default();
        let mut changes = state.changes.watch();
        let mut cache = LeaderCache::default();
        let slots = Arc::default();
        let mut tasks = JoinSet::new();
        while self.cluster.is_running() {
            while tasks.try_join_next().is_some() {}
            if self.cluster.is_leader() {
                let worker = RepositoryWorker {
                    handle: self.clone(),
                    client: client.clone(),
                    state: Arc::clone(&cache.state),
                    slots: Arc::clone(&slots),
                    process_id,
                    interrupted_turn: Arc::clone(&interrupted_turn),
                };
                if let Err(error) = worker.start_due_work(&mut cache, &mut tasks).await {
                    tracing::warn!(%error, "cannot process the events of repositories; will retry");
                }
            } else {
                cache = LeaderCache::default();
            }
            if tokio::time::timeout(LEADER_CHECK_INTERVAL, changes.changed()).await.is_ok() {
                tokio::time::sleep(CHANGE_BATCH_DELAY).await;
            }
        }
    }
}

impl RepositoryWorker {
    /// Starts a task for all work that is due now.
    async fn start_due_work(&self, cache: &mut LeaderCache, tasks: &mut JoinSet<()>) -> Result<()> {
        self.update_cache(cache).await?;
        self.start_due_listings(cache, tasks);
        let now_ms = now().0;
        for (name, repository) in &cache.repositories {
            let own = (name.clone(), String::new());
            let own = cache.open.range(own..).take_while(|((of, _), _)| of == name);
            let mut due: Vec<_> = own.filter(|(_, open)| open.next_ms <= now_ms).collect();
            due.sort_by_key(|(_, open)| open.received_ms);
            let waiting: Vec<String> = due.into_iter().map(|((_, id), _)| id.clone()).collect();
            let needs_import = self.with_queue(name, |queue| queue.needs_import);
            if (!waiting.is_empty() || needs_import || cache.needs_cleanup.contains(name))
                && let Some(guard) = self.begin_work(name, Work::StartRuns)
            {
                cache.needs_cleanup.remove(name);
                let (worker, repository) =
                    (self.for_repository(repository)?, Arc::clone(repository));
                guard.spawn(
                    tasks,
                    async move { worker.start_runs_of_all(&repository, waiting).await },
                );
            }
            if self.with_queue(name, |queue| queue.has_work())
                && let Some(guard) = self.begin_work(name, Work::SendStatuses)
            {
                let (worker, repository) =
                    (self.for_repository(repository)?, Arc::clone(repository));
                guard.spawn(tasks, async move { worker.send_statuses(&repository).await });
            }
        }
        if cache.repositories.is_empty() {
            return Ok(());
        }
        self.start_due_comparisons(cache, tasks)?;
        self.mark_full_backlogs(cache).await
    }

    fn start_due_comparisons(&self, cache: &LeaderCache, tasks: &mut JoinSet<()>) -> Result<()> {
        let now = Instant::now();
        let connection_name = |repository| Some(cache.connection_of(repository)?.name());
        let mut busy_members = BTreeMap::<Option<&str>, u32>::new();
        for (name, schedule) in &lock(&self.state).schedules {
            if let Some(repository) = cache.repositories.get(name) {
                *busy_members.entry(connection_name(repository)).or_default() +=
                    u32::from(schedule.has_open_requests());
            }
        }
        for (name, repository) in &cache.repositories {
            let connection = cache.connection_of(repository);
            let (needs_import, is_urgent) =
                self.with_queue(name, |queue| (queue.needs_import, queue.has_overdue_request()));
            if needs_import || connection.is_some_and(|connection| connection.pause.is_active()) {
                continue;
            }
            let busy_members = busy_members.get(&connection_name(repository)).copied().unwrap_or(0);
            let activity = connection.and_then(|connection| connection.activity_of(repository));
            let listing = activity.map(|activity| Listing { activity, busy_members });
            let is_due = |schedule: &ComparisonSchedule| is_urgent || schedule.is_due(listing, now);
            let is_due = lock(&self.state).schedules.get(name).is_some_and(is_due);
            let guard = is_due.then(|| self.begin_work(name, Work::CompareWithForge));
            let Some(guard) = guard.flatten() else { continue };
            if is_urgent {
                self.with_queue(name, |queue| queue.postpone_overdue_requests(MIN_LIST_INTERVAL));
            }
            let begin = |schedule: &mut ComparisonSchedule| {
                schedule.begin(repository, listing, is_urgent, now)
            };
            let Some(start) = lock(&self.state).schedules.get_mut(name).map(begin) else {
                continue;
            };
            let (worker, repository) = (self.for_repository(repository)?, Arc::clone(repository));
            guard.spawn(tasks, async move { worker.compare_with_forge(&repository, start).await });
        }
        Ok(())
    }

    /// Returns a worker whose client only reaches the servers that a repository may use.
    fn for_repository(&self, repository: &Repository) -> Result<RepositoryWorker> {
        let mut worker = self.clone();
        if repository.has_restricted_addresses {
            worker.client = self.handle.create_forge_client(repository)?;
        }
        Ok(worker)
    }

    /// Marks a type of work for a repository as running. Returns `None` if the same work is already
    /// running.
    fn begin_work(&self, name: &str, work: Work) -> Option<WorkGuard> {
        let key = (name.to_owned(), work);
        let is_free = lock(&self.state).busy.insert(key.clone());
        is_free.then(|| WorkGuard { state: Arc::clone(&self.state), key })
    }

    async fn all<T: DeserializeOwned + Send + 'static>(
        &self,
        kind: &'static str,
        namespace: Option<String>,
    ) -> Result<Vec<T>> {
        stored::all(self.handle.clone(), kind, namespace).await
    }

    /// Returns a stored object and its version. `None` if it does not exist, or if this release
    /// cannot read it.
    async fn read<T: DeserializeOwned>(&self, key: ObjectKey) -> Result<Option<(T, u64)>> {
        let found = stored::read(self.handle.clone(), key).await?;
        Ok(found.and_then(|found| Some((found.value?, found.version))))
    }

    /// Stores an object if the stored version is still `version`. Returns `false` if it is not.
    async fn write(&self, key: ObjectKey, it: &impl Serialize, version: u64) -> Result<bool> {
        let change = stored::change(key, it, version)?;
        match self.handle.cluster.change_object(change, change_deadline()).await {
            Ok(_) => Ok(true),
            Err(fault) if is_conflict(&fault) => Ok(false),
            Err(fault) => Err(fault),
        }
    }

    async fn start_runs_of_all(
        &self,
        repository: &Repository,
        ids: Vec<String>,
    ) -> Result<(), StepError> {
        let _slot = self.slots.deliveries.acquire(&repository.namespace).await;
        self.import_statuses(repository).await?;
        for id in ids {
            // If the repository has moved, the next round processes the remaining deliveries with
            // its new settings.
            if !self.handle.is_still_registered(repository).await? {
                return Ok(());
            }
            self.process_delivery(repository, &id).await?;
        }
        Ok(self.tidy_deliveries(repository).await?)
    }
}

/// Returns whether a change failed because someone else changed, created or deleted the object in
/// the meantime.
pub(crate) fn is_conflict(fault: &Fault) -> bool {
    [codes::CONFLICT_OBJECT_CHANGED, codes::CONFLICT_OBJECT_EXISTS, codes::NOT_FOUND_OBJECT]
        .contains(&fault.code())
}
