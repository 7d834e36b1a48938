//! Works through the [`StatusQueue`] of a repository, and retries until the forge agrees.

use tenon_checks::{CommitChecks, Progress, Store, SyncReport, import_reports, prune, synchronize};
use tenon_forge::{Delivery, Repository, Stage};
use tenon_service::StepError;
use tenon_service::object_keys::delivery_key;
use tokio::time::{Duration, Instant};

use super::check_store::{CheckStore, LATEST_REJECTION, StatusRejection};
use super::failures::FORGE_BACKOFF;
use super::status_queue::StatusQueue;
use super::{RepositoryWorker, lock, now};

/// The time after which other repositories of the namespace get their turn.
const TURN: Duration = Duration::from_secs(30);
/// The interval at which a commit with unfinished runs is examined, even if no change was noticed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(300);
/// How long a pull request's webhook is awaited after the push to its branch.
const REQUEST_GRACE_PERIOD: Duration = Duration::from_secs(20);
/// The time in milliseconds after which a rejected status of a commit that is no head is only sent
/// again when the settings or the leader change. The forge may have deleted that commit.
const RETRY_PERIOD_MS: i64 = 24 * 3_600_000;
/// The number of failed attempts after which an unavailable forge is reported like a rejection.
const REPORTED_FAILURES: u32 = 3;
/// The number of events after which old checks are deleted.
const EVENTS_PER_CLEANUP: usize = 300;

impl RepositoryWorker {
    /// Updates the statuses of all commits that are due.
    pub(super) async fn send_statuses(&self, repository: &Repository) -> Result<(), StepError> {
        let _slot = self.slots.statuses.acquire(&repository.namespace).await;
        let store = self.checks_of(repository);
        if !store.with_queue(|queue| std::mem::replace(&mut queue.is_loaded, true)) {
            let loaded = store.load_unsettled().await;
            loaded.inspect_err(|_| store.with_queue(|queue| queue.is_loaded = false))?;
        }
        let deadline = Instant::now() + TURN;
        while self.is_leader()
            && Instant::now() < deadline
            && self.handle.read_repository(&repository.name).await?.as_ref() == Some(repository)
            && let Some((commit, failures)) = store.with_queue(StatusQueue::pop)
        {
            match synchronize(&store, &commit).await {
                Ok(report) => {
                    store.plan_next_step(commit, failures, &report);
                    self.delete_surplus_runs(&report).await;
                }
                Err(error) => {
                    let delay = FORGE_BACKOFF.delay(failures);
                    store.with_queue(|queue| queue.delay(commit, delay, failures + 1));
                    return Err(error);
                }
            }
        }
        if store.with_queue(|queue| queue.new_events >= EVENTS_PER_CLEANUP) {
            store.with_queue(|queue| queue.new_events = 0);
            prune(&store).await?;
        }
        store.publish_rejection().await
    }

    /// Applies the annotation `max-keep-runs` of the runs that have just ended.
    async fn delete_surplus_runs(&self, report: &SyncReport) {
        for check in &report.ended {
            if let Some(keep) = check.keep
                && let Some(run) = check.runs.last().and_then(|run| run.parse().ok())
                && let Err(error) = self.delete_older_runs(run, keep).await
            {
                tracing::warn!(%run, %error, "cannot delete older runs");
            }
        }
    }

    /// Takes over the commit statuses of the deliveries that an earlier release has processed.
    pub(super) async fn import_statuses(&self, repository: &Repository) -> Result<(), StepError> {
        let store = self.checks_of(repository);
        if !store.with_queue(|queue| queue.needs_import) {
            return Ok(());
        }
        for listed in self.deliveries_of(&repository.name).await? {
            import_reports(&store, &listed).await?;
            let key = delivery_key(&repository.name, &listed.id);
            if listed.stage == Stage::Started
                && let Some((delivery, version)) = self.read::<Delivery>(key.clone()).await?
                && delivery.stage == Stage::Started
            {
                self.write(key, &Delivery { stage: Stage::Done, ..delivery }, version).await?;
            }
        }
        store.with_queue(|queue| queue.needs_import = false);
        Ok(())
    }

    pub(super) fn with_queue<T>(
        &self,
        name: &str,
        access: impl FnOnce(&mut StatusQueue) -> T,
    ) -> T {
        access(lock(&self.state).queues.entry(name.to_owned()).or_default())
    }
}

impl CheckStore<'_> {
    pub(super) fn with_queue<T>(&self, access: impl FnOnce(&mut StatusQueue) -> T) -> T {
        self.worker.with_queue(&self.repository.name, access)
    }

    async fn load_unsettled(&self) -> Result<(), StepError> {
        let if_unsettled = |checks: CommitChecks, _| {
            (!checks.is_settled).then_some((checks.changed_ms, checks.commit))
        };
        let mut all = self.list(if_unsettled).await?;
        all.sort();
        self.with_queue(|queue| {
            queue.end_pause();
            queue.new_events += all.len();
            all.iter().rev().flatten().for_each(|(_, commit)| queue.push(commit));
        });
        Ok(())
    }

    fn plan_next_step(&self, commit: String, failures: u32, report: &SyncReport) {
        let checks = &report.checks;
        let problem =
            describe_problem(checks, failures).filter(|_| report.progress == Progress::Failed);
        let matters = checks.suites.iter().any(|suite| suite.is_current && suite.is_admitted)
            || now().0 - checks.changed_ms < RETRY_PERIOD_MS;
        let retries = problem.is_none() || matters && self.has_credentials();
        self.with_queue(|queue| {
            if report.progress != Progress::Paused {
                queue.rejections.remove(&commit);
                queue
                    .rejections
                    .extend(problem.filter(|_| retries).map(|text| (commit.clone(), text)));
            }
            if report.awaits_event() {
                queue
                    .awaited
                    .entry(commit.clone())
                    .or_insert(Instant::now() + REQUEST_GRACE_PERIOD);
            } else {
                queue.awaited.remove(&commit);
            }
            match report.progress {
                Progress::Unfinished => queue.push(&commit),
                Progress::Paused => queue.delay(commit, Duration::ZERO, failures),
                Progress::Failed if retries => {
                    queue.delay(commit, FORGE_BACKOFF.delay(failures), failures + 1);
                }
                Progress::Agreed if !checks.is_settled => queue.delay(commit, RECHECK_INTERVAL, 0),
                Progress::Agreed | Progress::Failed => {}
            }
        });
    }

    /// Stores one of the current rejections, or deletes the stored one if there are none.
    async fn publish_rejection(&self) -> Result<(), StepError> {
        let message = self.with_queue(|queue| queue.rejections.values().next().cloned());
        let current = message
            .map(|message| StatusRejection { message, access: self.repository.access_digest() });
        let (stored, version) = self.read::<StatusRejection>(LATEST_REJECTION).await?.unzip();
        if current != stored && self.worker.is_leader() {
            if let Some(StatusRejection { message, .. }) = &current {
                tracing::warn!(
                    repository = self.repository.name,
                    error = message,
                    "the forge rejects a commit status; will retry"
                );
            }
            self.write(LATEST_REJECTION, current.as_ref(), version.unwrap_or(0)).await?;
        }
        Ok(())
    }
}

/// Returns why the forge has not accepted a status, unless the cause may be a short outage.
fn describe_problem(checks: &CommitChecks, failures: u32) -> Option<String> {
    let commit = &checks.commit;
    match checks.shown.values().find(|shown| !shown.rejection.is_empty()) {
        Some(shown) => Some(format!("cannot set the status {:?} of commit {commit:.7}: {}", shown.name, shown.rejection)),
        None => (failures >= REPORTED_FAILURES).then(|| {
            format!("cannot set the statuses of commit {commit:.7}: the forge is unavailable, or limits the rate of requests")
        }),
    }
}
