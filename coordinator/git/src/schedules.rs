//! Starts scheduled runs if this node is the leader.
//!
//! The idempotency key of a run contains the planned time. If a new leader repeats a start, there
//! is no second run. A start that fails is recorded as a failed run with the same key.

pub(crate) mod declarations;
mod declared;
pub(crate) mod failures;
mod reconciler;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use serde::Deserialize;
use tenon_backoff::Backoff;
use tenon_engine::cancellation::{CancelCause, Canceller};
use tenon_engine::origin::{Starter, StarterKind, VerifiedOrigin};
use tenon_engine::{RunId, failed_start};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::Repository;
use tenon_intake::RunRequest;
use tenon_replica::command::{Cancel, IdempotencyKey};
use tenon_replica::replica::{ChangedSubject, ObjectKey};
use tenon_replica::wall_clock::now;
use tenon_schedule::{Overlap, RepositorySource, Schedule, ScheduleAction};
use tenon_service::object_keys::{SCHEDULE, schedule_key};
use tenon_service::{ReadState as _, StartedRun, blocking, stored};
use tenon_tekton::load::Source;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

pub use self::declared::ScheduledCommit;
use self::reconciler::Reconciler;
use super::GitService;
use crate::repositories::secrets::RunSecrets;
use crate::repositories::{RepositoryRevision, StartRequest};

/// The interval between checks for due schedules.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader keeps starting the scheduled runs of one namespace before it moves on to the
/// next namespace. The remaining runs start in the next check.
const NAMESPACE_TURN: Duration = Duration::from_secs(5);
/// Maximum length, in characters, of the stored reason why a run has not started.
const MAX_MESSAGE_CHARS: usize = 1000;
/// The timeout for storing a change in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The fixed string used instead of a request hash in the idempotency keys of scheduled runs. It
/// must never change, because reusing a key with a different request is an error.
const IDEMPOTENCY_REQUEST: &str = "started by a schedule";
/// The number of times that the leader retries reading the repository of a schedule.
const MAX_FETCH_RETRIES: u32 = 5;
/// The backoff between these retries.
const FETCH_BACKOFF: Backoff = Backoff::from_millis(2_000, 60_000);
/// The longest time, in milliseconds, for which a schedule's next planned time is not computed again.
/// The rules of its time zone can change.
const MAX_IDLE_MS: i64 = 3_600_000;

/// A stored schedule in the leader's memory.
struct KnownSchedule {
    version: u64,
    schedule: Schedule,
    /// The period, in milliseconds since 1970, in which the schedule is known not to be due.
    idle: Range<i64>,
}

impl KnownSchedule {
    fn key(&self) -> (&String, &String) {
        (&self.schedule.namespace, &self.schedule.name)
    }
}

/// Replaces the known schedules with the stored ones. Unchanged schedules keep their idle periods.
fn replace_schedules(known: &mut Vec<KnownSchedule>, stored: Vec<(u64, Schedule)>) {
    let key = |version: u64, schedule: &Schedule| {
        (version, schedule.namespace.clone(), schedule.name.clone())
    };
    let mut periods: BTreeMap<_, _> =
        known.drain(..).map(|old| (key(old.version, &old.schedule), old.idle)).collect();
    known.extend(stored.into_iter().map(|(version, schedule)| {
        let idle = periods.remove(&key(version, &schedule)).unwrap_or_default();
        KnownSchedule { version, schedule, idle }
    }));
    known.sort_by(|one, other| one.key().cmp(&other.key()));
}

/// Adds, replaces or removes one of the known schedules, which are sorted by namespace and name.
fn update_schedule(
    known: &mut Vec<KnownSchedule>,
    key: &ObjectKey,
    stored: Option<(u64, Schedule)>,
) {
    let at = known.partition_point(|it| it.key() < (&key.namespace, &key.name));
    let exists = known.get(at).is_some_and(|it| it.key() == (&key.namespace, &key.name));
    let new = stored.map(|(version, schedule)| KnownSchedule { version, schedule, idle: 0..0 });
    known.splice(at..at + usize::from(exists), new);
}

/// The starts of schedules that follow a repository or post to a listener. They run in the background,
/// so that a slow Git server or a backlog does not delay other schedules.
#[derive(Default)]
struct BackgroundStarts {
    tasks: JoinSet<()>,
    /// The unfinished starts, by the namespace and name of their schedule.
    by_schedule: BTreeMap<(String, String), AbortHandle>,
}

impl BackgroundStarts {
    fn remove_finished(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        self.by_schedule.retain(|_, task| !task.is_finished());
    }

    /// Spawns a start, unless the previous start of the schedule is unfinished.
    fn spawn(&mut self, schedule: &Schedule, start: impl Future<Output = ()> + Send + 'static) {
        let key = (schedule.namespace.clone(), schedule.name.clone());
        self.by_schedule.entry(key).or_insert_with(|| self.tasks.spawn(start));
    }
}

/// Returns whether a later attempt can succeed without a change by a user.
pub(crate) fn is_temporary(fault: &Fault) -> bool {
    matches!(
        fault.code().split('/').next(),
        Some("unavailable" | "deadline" | "overloaded" | "internal")
    )
}

/// Returns whether a schedule may follow the repository that has the name in its source.
fn belongs_to(schedule: &Schedule, repository: &Repository) -> bool {
    let declaration = schedule.declaration.as_ref();
    schedule.namespace == repository.namespace
        && declaration.is_none_or(|declaration| declaration.registered_ms == repository.created_ms)
}

fn shorten(message: &str) -> String {
    message.chars().take(MAX_MESSAGE_CHARS).collect()
}

impl GitService {
    /// Starts scheduled runs whenever this node is the leader, until the node stops.
    pub async fn start_scheduled_runs(self) {
        self.cluster.wait_until_member().await;
        let mut known = (0, Vec::new());
        let mut starts = BackgroundStarts::default();
        let mut reconciler = Reconciler::default();
        while self.cluster.is_running() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if !self.cluster.is_leader() {
                reconciler = Reconciler::default();
                continue;
            }
            if let Err(error) = self.start_due(&mut known, &mut starts).await {
                tracing::warn!(%error, "cannot start scheduled runs; will retry");
            } else if let Err(error) = reconciler.start_updates(&self, &known).await {
                tracing::warn!(%error, "cannot update the schedules of repositories; will retry");
            }
        }
    }

    /// Starts the runs that are due. A stored schedule is only read again if it has changed.
    async fn start_due(
        &self,
        known: &mut (u64, Vec<KnownSchedule>),
        starts: &mut BackgroundStarts,
    ) -> Result<()> {
        // This comes first, so that the changes contain the results of the finished starts.
        starts.remove_finished();
        let changes = self.changes();
        let version = changes.version();
        let changed = changes.since(known.0).filter(|_| known.0 != 0);
        if changed.is_none() {
            replace_schedules(&mut known.1, self.all_schedules().await?);
        }
        for (_, subject) in changed.into_iter().flatten() {
            if let ChangedSubject::Object(key) = subject
                && key.kind == SCHEDULE
            {
                let stored = stored::read::<Schedule>(self.clone(), (*key).clone()).await?;
                let stored = stored.and_then(|it| Some((it.version, it.value?)));
                update_schedule(&mut known.1, &key, stored);
            }
        }
        known.0 = version;
        let now = self.cluster.time().await?;
        for schedules in
            known.1.chunk_by_mut(|one, next| one.schedule.namespace == next.schedule.namespace)
        {
            let mut until = None;
            for KnownSchedule { version, schedule, idle } in schedules {
                if idle.contains(&now.0) {
                    continue;
                }
                let action = schedule.due(now.0);
                if let Ok(ScheduleAction::Wait(next)) = action {
                    *idle = now.0..next.unwrap_or(i64::MAX).min(now.0 + MAX_IDLE_MS);
                    continue;
                }
                if Instant::now() > *until.get_or_insert_with(|| Instant::now() + NAMESPACE_TURN) {
                    break;
                }
                let (handle, due, version) = (self.clone(), schedule.clone(), *version);
                let start = async move {
                    let (namespace, schedule) = (due.namespace.clone(), due.name.clone());
                    if let Err(error) = handle.apply_action(due, version, action).await {
                        tracing::warn!(namespace, schedule, %error, "cannot start a scheduled run; will retry");
                    }
                };
                if schedule.source.is_some() || schedule.post.is_some() {
                    starts.spawn(schedule, start);
                } else {
                    start.await;
                }
            }
        }
        Ok(())
    }

    /// Starts or skips the run of a schedule that is due, and stores the result in the schedule.
    async fn apply_action(
        &self,
        mut schedule: Schedule,
        version: u64,
        action: Result<ScheduleAction, String>,
    ) -> Result<()> {
        schedule.done_ms = match action.map_err(|why| Fault::new(codes::INVALID_CRON, why))? {
            ScheduleAction::Run(planned) => {
                self.start_planned(&mut schedule, planned).await?;
                planned
            }
            ScheduleAction::Missed(planned) => {
                let why = match schedule.done_ms > planned {
                    true => "the clock of the cluster was wrong",
                    false => "the cluster was down",
                };
                why.clone_into(&mut schedule.message);
                planned
            }
            ScheduleAction::Wait(_) => return Ok(()),
        };
        let key = schedule_key(&schedule.namespace, &schedule.name);
        let change = stored::change(key, &schedule, version)?;
        match self.cluster.change_object(change, Instant::now() + CHANGE_TIMEOUT).await {
            Err(fault) if !fault.code().starts_with("conflict/") => Err(fault),
            // After a conflict, a user or another leader has changed the schedule.
            _ => Ok(()),
        }
    }

    /// Returns all schedules with their versions. Several schedules can have the same version if
    /// they were changed together.
    async fn all_schedules(&self) -> Result<Vec<(u64, Schedule)>> {
        let handle = self.clone();
        let visit = move || {
            let mut all = Vec::new();
            handle.state()?.visit_stored_objects(SCHEDULE, None, &mut |object| {
                // A schedule that cannot be parsed was written by a newer release.
                if let Ok(schedule) = Schedule::deserialize(&*object.content) {
                    all.push((object.version, schedule));
                }
                ControlFlow::Continue(())
            })?;
            Ok(all)
        };
        blocking(visit).await
    }

    async fn start_planned(&self, schedule: &mut Schedule, planned: i64) -> Result<()> {
        schedule.message.clear();
        let key =
            IdempotencyKey { key: schedule.key(planned), request: IDEMPOTENCY_REQUEST.to_owned() };
        let mut started = self.start_unless_archived(schedule, key.clone()).await;
        let is_unreadable = |fault: &Fault| fault.code() == codes::UNAVAILABLE_REPOSITORY;
        for retry in 0..MAX_FETCH_RETRIES {
            if !started.as_ref().is_err_and(is_unreadable) {
                break;
            }
            tokio::time::sleep(FETCH_BACKOFF.delay(retry)).await;
            started = self.start_unless_archived(schedule, key.clone()).await;
        }
        let run = match started {
            Ok(Some(started)) => started.run,
            Ok(None) => {
                "the repository is archived or marked for deletion"
                    .clone_into(&mut schedule.message);
                return Ok(());
            }
            Err(fault)
                if [codes::CONFLICT_RUN_ACTIVE, codes::DEADLINE_DELIVERY]
                    .contains(&fault.code()) =>
            {
                schedule.message = fault.0.message;
                return Ok(());
            }
            Err(fault) if is_temporary(&fault) && !is_unreadable(&fault) => return Err(fault),
            Err(fault) => match self.record_schedule_failure(schedule, &fault, key).await {
                Ok(recorded) => recorded.run,
                Err(error) if is_temporary(&error) => return Err(error),
                // For example, the namespace no longer exists.
                Err(_) => {
                    schedule.message =
                        shorten(&format!("{}{}", failed_start::MESSAGE_PREFIX, fault.0.message));
                    return Ok(());
                }
            },
        };
        // The run decides, because it may come from an earlier leader with another result.
        if run.message.starts_with(failed_start::MESSAGE_PREFIX) {
            schedule.message = shorten(&run.message);
            if self.find_active_run(schedule)?.is_some() {
                // The next start must still notice the overlap.
                return Ok(());
            }
        }
        schedule.run = Some(run.id);
        Ok(())
    }

    /// Like [`GitService::start_schedule`], but skips a schedule that an archived repository declares.
    /// Nobody can remove it from the files.
    async fn start_unless_archived(
        &self,
        schedule: &Schedule,
        key: IdempotencyKey,
    ) -> Result<Option<StartedRun>> {
        let Some(source) = &schedule.source else {
            return self.start_schedule(schedule, Some(key)).await.map(Some);
        };
        let revision = self.fetch_source(schedule, source).await?;
        if revision.is_archived && schedule.declaration.is_some() {
            return Ok(None);
        }
        self.start_source(schedule, source, &revision, Some(key)).await.map(Some)
    }

    /// Starts a run of a schedule, according to its policy for overlapping runs. The caller must store
    /// the run in the schedule.
    pub async fn start_schedule(
        &self,
        schedule: &Schedule,
        key: Option<IdempotencyKey>,
    ) -> Result<StartedRun> {
        if let Some(source) = &schedule.source {
            let revision = self.fetch_source(schedule, source).await?;
            return self.start_source(schedule, source, &revision, key).await;
        }
        let replaced = self.check_overlap(schedule)?;
        let started = self.start_stored(schedule, key).await?;
        self.replace(replaced, started).await
    }

    /// Starts a run from the files or the request that a schedule stores.
    async fn start_stored(
        &self,
        schedule: &Schedule,
        key: Option<IdempotencyKey>,
    ) -> Result<StartedRun> {
        let starter = Starter::new(StarterKind::Schedule, &schedule.name);
        let params = schedule.params.clone();
        if let Some(post) = &schedule.post {
            return self.post_schedule(schedule, post, key.map(|key| key.key)).await;
        }
        let source = |(name, text): &(String, String)| Source {
            name: name.clone(),
            text: text.as_str().into(),
        };
        let sources = schedule.files.iter().map(source).collect();
        let request = RunRequest { sources, params, ..RunRequest::default() };
        let secrets = RunSecrets::default();
        let run = self.prepare_single_run(request, &schedule.namespace, secrets, [].into()).await?;
        let origin = VerifiedOrigin::manual(&schedule.namespace, starter);
        self.cluster
            .submit_run(Box::new(run), origin, key, false, Instant::now() + CHANGE_TIMEOUT)
            .await
    }

    /// Starts a run from the fetched branch that a schedule follows.
    async fn start_source(
        &self,
        schedule: &Schedule,
        source: &RepositorySource,
        revision: &RepositoryRevision,
        key: Option<IdempotencyKey>,
    ) -> Result<StartedRun> {
        let replaced = self.check_overlap(schedule)?;
        let request = StartRequest {
            pipeline: source.pipeline.clone(),
            params: schedule.params.clone(),
            is_operator: source.is_from_operator,
            starter: Starter::new(StarterKind::Schedule, &schedule.name),
            key,
        };
        let started = self.start_revision(revision, &request).await?;
        self.replace(replaced, started).await
    }

    /// Fetches the branch that a schedule follows.
    async fn fetch_source(
        &self,
        schedule: &Schedule,
        source: &RepositorySource,
    ) -> Result<RepositoryRevision> {
        let namespace = &schedule.namespace;
        let repository = self.find_source_repository(schedule, source).await?.ok_or_else(|| {
            let message =
                format!("the namespace {namespace} has no repository {}", source.repository);
            Fault::new(codes::NOT_FOUND_REPOSITORY, message).hint("add it, or remove the schedule")
        })?;
        self.fetch_revision(&repository, &source.git_ref).await
    }

    /// Returns the repository that a schedule follows, unless it has left the schedule's namespace.
    async fn find_source_repository(
        &self,
        schedule: &Schedule,
        source: &RepositorySource,
    ) -> Result<Option<Repository>> {
        let repository = self.read_repository(&source.repository).await?;
        Ok(repository.filter(|repository| belongs_to(schedule, repository)))
    }

    /// Returns the previous run of a schedule if it is in progress.
    fn find_active_run(&self, schedule: &Schedule) -> Result<Option<RunId>> {
        let active = self.state()?.live_runs();
        let previous = schedule.run.as_ref().and_then(|run| run.parse().ok());
        Ok(previous.filter(|run| active.contains(run)))
    }

    /// Returns the run in progress that the next run of a schedule replaces, if any. Fails if the
    /// next run must be skipped instead.
    fn check_overlap(&self, schedule: &Schedule) -> Result<Option<RunId>> {
        let Some(last) = self.find_active_run(schedule)? else { return Ok(None) };
        match schedule.overlap {
            Overlap::Allow => Ok(None),
            Overlap::Replace => Ok(Some(last)),
            Overlap::Skip => Err(Fault::new(
                codes::CONFLICT_RUN_ACTIVE,
                "the previous run was still in progress",
            )
            .hint(format!("wait for the end of run {last}, or cancel it"))),
        }
    }

    /// Cancels the run `replaced`, if there is one, in favour of `started`, and returns `started`.
    async fn replace(&self, replaced: Option<RunId>, started: StartedRun) -> Result<StartedRun> {
        let replaced_by = started.run.id.parse().ok();
        // A repeated request with the same idempotency key returns the previous run.
        let Some(run) = replaced.filter(|run| Some(*run) != replaced_by) else {
            return Ok(started);
        };
        let canceller = Canceller { replaced_by, ..CancelCause::Schedule.into() };
        let cancel = Cancel::with_finally(now(), run, canceller);
        match self.cluster.perform(cancel.into(), Instant::now() + CHANGE_TIMEOUT).await {
            Err(fault) if fault.code() != codes::CONFLICT_RUN_ENDED => Err(fault),
            _ => Ok(started),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_only_affects_its_own_schedule() {
        let mut known = Vec::new();
        for (namespace, name, version) in [
            ("web", "b", Some(1)),
            ("api", "c", Some(2)),
            ("web", "a", Some(3)),
            ("web", "b", Some(4)),
            ("web", "a", None),
            ("api", "a", None),
        ] {
            let schedule =
                Schedule { namespace: namespace.into(), name: name.into(), ..Schedule::default() };
            let stored = version.map(|version| (version, schedule));
            update_schedule(&mut known, &schedule_key(namespace, name), stored);
        }
        let known = Vec::from_iter(known.iter().map(|it| (&*it.schedule.name, it.version)));
        assert_eq!(known, [("c", 2), ("b", 4)]);
    }
}
