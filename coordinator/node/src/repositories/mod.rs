//! Repositories whose pushes and pull requests start runs.
//!
//! The leader processes the stored webhook deliveries: it starts their runs and sends commit
//! statuses. For each repository, it processes one delivery at a time. Repositories are independent
//! of each other, so that a slow server does not delay the others.
//!
//! The result of each step is stored in the delivery, unless the delivery has changed meanwhile. If
//! two leaders perform the same step, each run still starts only once, and one leader cannot store
//! its result.

pub(crate) mod activity;
mod annotation_event;
mod annotation_files;
mod attempts;
mod backlog;
mod branches;
mod check;
mod check_reruns;
mod checkout;
mod comment_text;
mod commit_parser;
mod commit_statuses;
mod connections;
mod deliveries;
mod existing_runs;
mod expansion;
mod failures;
mod forge_checks;
mod forge_requests;
mod fork_token;
mod git_commands;
pub mod keys;
pub mod limited_secrets;
mod main_statuses;
mod manual_start;
mod outcome;
mod outdated_runs;
mod owners_file;
mod path_filters;
mod pipeline_params;
mod pull_request_text;
mod registration;
mod reruns;
mod review_statuses;
mod reviews;
mod run_metadata;
mod run_repository;
mod secret_references;
pub(crate) mod secrets;
mod selection;
mod start_runs;
mod start_statuses;
mod submit;
mod suggested_pipeline;
mod superseded_runs;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;
mod trial_start;
mod verified_origin;
mod webhook_body;
mod webhook_setup;

/// The work on a repository's files that parsers do.
pub(crate) mod jobs {
    pub use super::expansion::ExpandRun;
    pub use super::owners_file::IsOwner;
    pub use super::pipeline_params::ListPipelines;
    pub use super::secret_references::{CanSelectToken, FindMissingSecrets};
    pub use super::selection::{LoadedCommit, MatchRuns, SelectRuns};
    pub use super::suggested_pipeline::SuggestPipeline;
    pub use super::webhook_body::ParseWebhook;
}

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
pub use tenon_builtin::approval::{OpenApproval, ROLE_PREFIX};
pub use tenon_builtin::approval_log::parse_decision;
use tenon_consensus::Role;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Delivery, Repository, Stage};
use tenon_replica::replica::{ChangedSubject, ObjectKey};
use tenon_replica::wall_clock::now;
use tenon_webclient::{Client, Options};
use tokio::time::Instant;

pub use self::activity::describe_starter;
use self::backlog::Backlog;
use self::branches::ComparisonSchedule;
pub use self::check::{Inspection, InspectionOptions, repository_command};
use self::failures::FORGE_BACKOFF;
pub(crate) use self::failures::StepError;
pub use self::manual_start::{RepositoryRevision, StartRequest};
pub use self::registration::ARRIVED_BEFORE_MOVE;
use self::reruns::{KnownRuns, Rerun};
pub use self::webhook_body::ParsedWebhook;
use super::Handle;
use crate::namespace_slots::NamespaceSlots;
use crate::object_keys::{DELIVERY, REPOSITORY, deliveries_in};
use crate::stored;

/// The interval at which a node checks whether it is the leader and whether any work is due.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time to wait after a change, so that changes in quick succession are processed together.
const CHANGE_BATCH_DELAY: Duration = Duration::from_millis(30);
/// The timeout for storing a change in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a GitHub App's access token is reused. This is short because tokens expire after an
/// hour, and a run may need most of that hour.
const MAX_TOKEN_AGE: Duration = Duration::from_secs(300);

/// Returns the deadline for storing a change in the cluster.
fn change_deadline() -> Instant {
    Instant::now() + CHANGE_TIMEOUT
}

/// A type of work for a repository. For each repository, only one task of each type runs at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    StartRuns,
    SendStatuses,
    CompareBranches,
    ReportReruns,
}

/// A delivery that still has runs to start or commit statuses to send.
struct OpenDelivery {
    received_ms: i64,
    stage: Stage,
    next_ms: i64,
    backlog: Backlog,
    /// The size of the delivery's JSON, in bytes.
    bytes: usize,
    runs: BTreeSet<String>,
    /// Whether the delivery has commit statuses to send.
    has_statuses: bool,
    /// Whether the commit statuses may have changed since they were last sent.
    needs_update: bool,
}

/// The state that the background tasks share with the loop that starts them.
#[derive(Default)]
struct WorkerState {
    busy: BTreeSet<(String, Work)>,
    /// The repositories whose Git server asked to back off. Each entry holds the end of the pause
    /// and the number of consecutive pauses.
    paused: BTreeMap<String, (Instant, u32)>,
    /// The repository and ID of each delivery whose commit statuses have to be sent again.
    unsent: Vec<(String, String)>,
    /// The cached GitHub App access tokens, by repository. Each entry holds the issue time and the
    /// repository's configuration including the token.
    tokens: BTreeMap<String, (Instant, Arc<Repository>)>,
    /// The number of consecutive failures to read the branches of each repository.
    failed_comparisons: BTreeMap<String, u32>,
}

/// Marks a type of work as running for a repository, until this value is dropped.
struct WorkGuard {
    state: Arc<Mutex<WorkerState>>,
    key: (String, Work),
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        lock(&self.state).busy.remove(&self.key);
    }
}

fn lock(state: &Mutex<WorkerState>) -> MutexGuard<'_, WorkerState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The leader's copy of the stored repositories and deliveries.
#[derive(Default)]
struct LeaderCache {
    /// The version of the stored objects that this cache reflects.
    seen: Option<u64>,
    repositories: BTreeMap<String, Arc<Repository>>,
    /// The webhook deliveries that are not fully processed, keyed by repository and delivery ID.
    open: BTreeMap<(String, String), OpenDelivery>,
    /// The repositories whose old deliveries should be deleted, although no delivery is waiting to
    /// start runs.
    needs_cleanup: BTreeSet<String>,
    /// The schedule for polling each repository's branches. Polling detects pushes that no webhook
    /// reported.
    schedules: BTreeMap<String, Option<ComparisonSchedule>>,
    known_runs: KnownRuns,
    /// The reruns of each repository that have to be reported, from oldest to newest.
    reruns: BTreeMap<String, Vec<Rerun>>,
    state: Arc<Mutex<WorkerState>>,
}

/// Processes webhook deliveries and polls the branches of repositories. Cheap to clone.
#[derive(Clone)]
struct RepositoryWorker {
    handle: Handle,
    client: Client,
    /// The directory for fetched commits.
    checkout_dir: PathBuf,
    state: Arc<Mutex<WorkerState>>,
    slots: Arc<WorkerSlots>,
    /// A random number that identifies this process in the deliveries that it begins.
    process_id: u32,
    /// Held during each attempt for a delivery that was interrupted by the death of a coordinator.
    interrupted_turn: Arc<tokio::sync::Mutex<()>>,
}

/// Limits the repositories for which each kind of work is done at the same time.
struct WorkerSlots {
    comparisons: NamespaceSlots,
    deliveries: NamespaceSlots,
    statuses: NamespaceSlots,
}

impl Default for WorkerSlots {
    fn default() -> WorkerSlots {
        /// More than the default, so that a few slow servers do not delay runs and their statuses.
        const PER_NAMESPACE: usize = 16;
        WorkerSlots {
            comparisons: NamespaceSlots::default(),
            deliveries: NamespaceSlots::new(PER_NAMESPACE),
            statuses: NamespaceSlots::new(PER_NAMESPACE),
        }
    }
}

impl Handle {
    /// Processes Git repository events while this node is the leader. Also measures the machine's
    /// resources in the meantime. Runs until the node stops.
    pub async fn process_repository_events(self) {
        tokio::select! {
            () = self.clone().measure_machine() => {}
            () = self.watch_repositories() => {}
        }
    }

    async fn watch_repositories(self) {
        let mut became_member = self.became_member();
        // The sender exists as long as this handle.
        let _ = became_member.wait_for(|became| *became).await;
        let Some(member) = self.member() else { return };
        let client = match Client::new(&Options::default()) {
            Ok(client) => client,
            Err(error) => {
                return tracing::error!(%error, "cannot create an HTTP client, so events of repositories start no runs");
            }
        };
        let process_id = self.shared.disk.entropy() as u32;
        let interrupted_turn = Arc::default();
        let mut changes = member.changes.watch();
        let mut cache = LeaderCache::default();
        let slots = Arc::default();
        while !*member.ended.borrow() {
            if member.standing.raft().role == Role::Leader {
                let worker = RepositoryWorker {
                    handle: self.clone(),
                    client: client.clone(),
                    checkout_dir: self.checkout_dir(),
                    state: Arc::clone(&cache.state),
                    slots: Arc::clone(&slots),
                    process_id,
                    interrupted_turn: Arc::clone(&interrupted_turn),
                };
                if let Err(error) = worker.start_due_work(&mut cache).await {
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
    async fn start_due_work(&self, cache: &mut LeaderCache) -> Result<()> {
        self.update_cache(cache).await?;
        for key in std::mem::take(&mut lock(&self.state).unsent) {
            if let Some(open) = cache.open.get_mut(&key) {
                open.needs_update = true;
            }
        }
        let now_ms = now().0;
        for (name, repository) in &cache.repositories {
            let own = (name.clone(), String::new());
            let own = cache.open.range_mut(own..).take_while(|((of, _), _)| of == name);
            let mut all: Vec<(&String, &mut OpenDelivery)> =
                own.map(|((_, id), open)| (id, open)).collect();
            all.sort_by_key(|(_, open)| open.received_ms);
            let is_due =
                |open: &OpenDelivery| open.stage == Stage::Waiting && open.next_ms <= now_ms;
            let waiting = all.iter().filter(|(_, open)| is_due(open));
            let waiting: Vec<String> = waiting.map(|(id, _)| (*id).clone()).collect();
            if (!waiting.is_empty() || cache.needs_cleanup.contains(name))
                && let Some(guard) = self.begin_work(name, Work::StartRuns)
            {
                cache.needs_cleanup.remove(name);
                let (worker, repository) =
                    (self.for_repository(repository)?, Arc::clone(repository));
                self.spawn(
                    guard,
                    async move { worker.start_runs_of_all(&repository, waiting).await },
                );
            }
            let is_paused =
                lock(&self.state).paused.get(name).is_some_and(|it| it.0 > Instant::now());
            let unsent = |open: &OpenDelivery| open.has_statuses && open.needs_update && !is_paused;
            if all.iter().any(|(_, open)| unsent(open))
                && let Some(guard) = self.begin_work(name, Work::SendStatuses)
            {
                let unsent_ids =
                    all.iter_mut().filter(|(_, open)| unsent(open)).map(|(id, open)| {
                        open.needs_update = false;
                        id.clone()
                    });
                let unsent_ids: Vec<String> = unsent_ids.collect();
                let (worker, repository) =
                    (self.for_repository(repository)?, Arc::clone(repository));
                self.spawn(guard, async move {
                    worker.send_all_statuses(&repository, unsent_ids).await
                });
            }
            if cache.reruns.contains_key(name)
                && let Some(guard) = self.begin_work(name, Work::ReportReruns)
                && let Some((name, reruns)) = cache.reruns.remove_entry(name)
            {
                let worker = self.clone();
                self.spawn(guard, async move { worker.report_reruns(&name, &reruns).await });
            }
            let schedule = cache.schedules.entry(name.clone()).or_default();
            if ComparisonSchedule::is_due(schedule, repository)
                && let Some(schedule) = schedule
                && let Some(guard) = self.begin_work(name, Work::CompareBranches)
            {
                let failures = lock(&self.state).failed_comparisons.get(name).copied();
                schedule.advance(failures.unwrap_or_default());
                let (worker, repository) =
                    (self.for_repository(repository)?, Arc::clone(repository));
                self.spawn(guard, async move { worker.compare_branches(&repository).await });
            }
        }
        if cache.repositories.is_empty() {
            return Ok(());
        }
        self.mark_full_backlogs(cache).await
    }

    /// Returns a worker whose client only reaches the servers that a repository may use.
    fn for_repository(&self, repository: &Repository) -> Result<RepositoryWorker> {
        let mut worker = self.clone();
        if repository.has_restricted_addresses {
            worker.client = self.handle.create_forge_client(repository)?;
        }
        Ok(worker)
    }

    /// Returns the configuration of a repository with its access token. For a GitHub App, the token
    /// was issued at most `max_age` ago.
    async fn with_token(
        &self,
        repository: &Repository,
        max_age: Duration,
    ) -> Result<Arc<Repository>, StepError> {
        let with =
            |token: &Option<String>| Repository { token: token.clone(), ..repository.clone() };
        if let Some((since, known)) = lock(&self.state).tokens.get(&repository.name)
            && since.elapsed() < max_age
            && **known == with(&known.token)
        {
            return Ok(Arc::clone(known));
        }
        let found = Arc::new(forge_requests::with_token(&self.client, repository).await?);
        if repository.app.is_some() {
            let known = (Instant::now(), Arc::clone(&found));
            lock(&self.state).tokens.insert(repository.name.clone(), known);
        }
        Ok(found)
    }

    /// Marks a type of work for a repository as running. Returns `None` if the same work is already
    /// running.
    fn begin_work(&self, name: &str, work: Work) -> Option<WorkGuard> {
        let key = (name.to_owned(), work);
        let is_free = lock(&self.state).busy.insert(key.clone());
        is_free.then(|| WorkGuard { state: Arc::clone(&self.state), key })
    }

    fn spawn(&self, guard: WorkGuard, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.handle.shared.runtime.spawn(async move {
            let result = work.await;
            if let Err(error) = result {
                tracing::warn!(repository = guard.key.0, %error, "cannot store the result of a repository's event; will retry");
            }
        });
    }

    /// Updates the leader's cache with the latest changes of stored repositories and deliveries.
    async fn update_cache(&self, cache: &mut LeaderCache) -> Result<()> {
        let changes = self.handle.changes();
        let version = changes.version();
        let known = cache.seen.and_then(|seen| changes.since(seen));
        let Some(changed) = known else {
            cache.repositories = self.all_repositories().await?;
            cache.open.clear();
            for name in cache.repositories.keys() {
                let (handle, name) = (self.handle.clone(), name.clone());
                let read = crate::blocking(move || {
                    let mut open = Vec::new();
                    handle.visit_deliveries(&name, &mut |delivery| {
                        if delivery.stage != Stage::Done {
                            let entry = to_open_delivery(&delivery);
                            open.push(((name.clone(), delivery.id), entry));
                        }
                    })?;
                    Ok(open)
                });
                cache.open.extend(read.await?);
            }
            if !cache.repositories.is_empty() {
                self.collect_reruns(cache, None).await?;
            }
            cache.seen = Some(version);
            return Ok(());
        };
        let (mut new_runs, mut has_changed_repository) = (Vec::new(), false);
        for (_, changed) in changed {
            match changed {
                ChangedSubject::Object(key) if key.kind == REPOSITORY => {
                    has_changed_repository = true;
                }
                ChangedSubject::Object(key) if key.kind == DELIVERY => {
                    let Some(name) = deliveries_in(&key) else { continue };
                    let at = (name.to_owned(), key.name.clone());
                    let known = self.read::<Delivery>(Arc::unwrap_or_clone(key)).await?;
                    cache.open.remove(&at);
                    if known.as_ref().is_some_and(|(delivery, _)| !delivery.can_start()) {
                        cache.needs_cleanup.insert(at.0.clone());
                    }
                    let known = known.filter(|(it, _)| it.stage != Stage::Done);
                    cache.open.extend(known.map(|(it, _)| (at, to_open_delivery(&it))));
                }
                ChangedSubject::Run(run) | ChangedSubject::Removed { run, .. } => {
                    if cache.known_runs.add(run) {
                        new_runs.push(run);
                    }
                    let run = run.to_string();
                    let has_it = |open: &&mut OpenDelivery| open.runs.contains(&run);
                    cache
                        .open
                        .values_mut()
                        .filter(has_it)
                        .for_each(|open| open.needs_update = true);
                }
                ChangedSubject::Object(_) => {}
            }
        }
        if has_changed_repository {
            cache.repositories = self.all_repositories().await?;
        }
        if !new_runs.is_empty() && !cache.repositories.is_empty() {
            self.collect_reruns(cache, Some(new_runs)).await?;
        }
        cache.seen = Some(version);
        Ok(())
    }

    async fn all_repositories(&self) -> Result<BTreeMap<String, Arc<Repository>>> {
        let all = self.all::<Repository>(REPOSITORY, None).await?;
        Ok(all.into_iter().map(|it| (it.name.clone(), Arc::new(it))).collect())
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
        match self.handle.change_object(change, change_deadline()).await {
            Ok(_) => Ok(true),
            Err(fault) if is_conflict(&fault) => Ok(false),
            Err(fault) => Err(fault),
        }
    }

    async fn start_runs_of_all(&self, repository: &Repository, ids: Vec<String>) -> Result<()> {
        let _slot = self.slots.deliveries.acquire(&repository.namespace).await?;
        for id in ids {
            // If the repository has moved, the next round processes the remaining deliveries with
            // its new settings.
            if !self.handle.is_still_registered(repository).await? {
                return Ok(());
            }
            self.process_delivery(repository, &id).await?;
        }
        self.delete_old_deliveries(&repository.name).await
    }
}

fn to_open_delivery(delivery: &Delivery) -> OpenDelivery {
    OpenDelivery {
        received_ms: delivery.received_ms,
        stage: delivery.stage,
        next_ms: delivery.next_ms,
        backlog: Backlog::of(delivery),
        bytes: deliveries::stored_size(delivery),
        runs: delivery.reports.iter().filter_map(|report| report.run.clone()).collect(),
        has_statuses: !delivery.reports.is_empty(),
        needs_update: true,
    }
}

/// Returns whether a change failed because someone else changed, created or deleted the object in
/// the meantime.
fn is_conflict(fault: &Fault) -> bool {
    [codes::CONFLICT_OBJECT_CHANGED, codes::CONFLICT_OBJECT_EXISTS, codes::NOT_FOUND_OBJECT]
        .contains(&fault.code())
}
