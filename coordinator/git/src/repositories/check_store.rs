//! Gives [`tenon_checks`] access to the stored objects and the pull requests of one repository.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use tenon_checks::{CommitChecks, Head, PullRequests, Record, Store};
use tenon_fault::{Fault, Result};
use tenon_forge::{Delivery, Event, Forge, PullRequest, Repository, Stage};
use tenon_replica::replica::ObjectKey;
use tenon_service::{ObjectChange, ReadState, StepError, blocking};

use super::forge_requests::fetch_request;
use super::keys::repository_scope;
use super::{RepositoryWorker, change_deadline, is_conflict, now};
use crate::GitService;

/// The name of a repository's only [`StatusRejection`].
pub(super) const LATEST_REJECTION: &str = "latest";

/// Exists while the forge rejects a commit status, so that every coordinator can show the reason.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusRejection {
    pub message: String,
    /// The [`Repository::access_digest`] of the credentials that were used.
    pub(super) access: String,
}

impl Record for StatusRejection {
    const KIND: &str = "StatusRejection";
}

/// The checks of one repository.
pub(super) struct CheckStore<'a> {
    pub worker: &'a RepositoryWorker,
    pub repository: &'a Repository,
    /// The type of forge to assume if the repository has none.
    pub forge: Option<Forge>,
}

impl RepositoryWorker {
    pub(super) fn checks_of<'a>(&'a self, repository: &'a Repository) -> CheckStore<'a> {
        CheckStore { worker: self, repository, forge: None }
    }
}

fn record_key<T: Record>(repository: &str, name: &str) -> ObjectKey {
    ObjectKey::new(T::KIND, &repository_scope(repository), name)
}

impl Store for CheckStore<'_> {
    type Error = StepError;

    fn repository(&self) -> &Repository {
        self.repository
    }

    fn now_ms(&self) -> i64 {
        now().0
    }

    async fn read<T: Record>(&self, name: &str) -> Result<Option<(T, u64)>, StepError> {
        let (handle, key) =
            (self.worker.handle.clone(), record_key::<T>(&self.repository.name, name));
        Ok(blocking(move || CheckRecords(&handle).read_record(&key)).await?)
    }

    async fn write<T: Record>(
        &self,
        name: &str,
        record: Option<&T>,
        version: u64,
    ) -> Result<bool, StepError> {
        let handle = &self.worker.handle;
        // A removed repository must leave nothing to a later one with the same name.
        if !handle.is_still_registered(self.repository).await? {
            return Err(StepError::Temporary("the repository was moved or removed".to_owned()));
        }
        let key = record_key::<T>(&self.repository.name, name);
        let content = record.map(serde_json::to_value).transpose().map_err(Fault::internal)?;
        let change = ObjectChange { key, content, expected: Some(version) };
        match handle.cluster.change_object(change, change_deadline()).await {
            Ok(_) => Ok(true),
            Err(fault) if is_conflict(&fault) => Ok(false),
            Err(fault) => Err(fault.into()),
        }
    }

    async fn list<T: Record, R: Send + 'static>(
        &self,
        select: fn(T, u64) -> R,
    ) -> Result<Vec<R>, StepError> {
        let (handle, scope) = (self.worker.handle.clone(), repository_scope(&self.repository.name));
        let visit = move || {
            let mut all = Vec::new();
            handle.state()?.visit_stored_objects(T::KIND, Some(&scope), &mut |object| {
                // A record that a newer release has stored may be unreadable.
                let record = T::deserialize(&*object.content).ok();
                all.extend(record.map(|record| select(record, object.version)));
                ControlFlow::Continue(())
            })?;
            Ok(all)
        };
        Ok(blocking(visit).await?)
    }
}

impl PullRequests for CheckStore<'_> {
    async fn fetch_request(&self, number: u64) -> Result<Option<PullRequest>, StepError> {
        match fetch_request(&self.worker.client, self.repository, self.forge, number).await {
            // Not every token may read pull requests.
            Err(StepError::Permanent(_)) => Ok(None),
            fetched => fetched,
        }
    }
}

/// Reads the stored checks of repositories. The methods block the thread.
pub struct CheckRecords<'a>(pub &'a dyn ReadState);

impl CheckRecords<'_> {
    pub(super) fn read_record<T: Record>(&self, key: &ObjectKey) -> Result<Option<(T, u64)>> {
        let stored = if key.is_sound() { self.0.state()?.stored_object(key)? } else { None };
        let Some(stored) = stored else { return Ok(None) };
        let record = T::deserialize(&*stored.content).map_err(Fault::internal)?;
        Ok(Some((record, stored.version)))
    }

    /// Returns the stored state of the branch or tag with this full name.
    pub fn read_head(&self, repository: &str, git_ref: &str) -> Result<Option<Head>> {
        Ok(self.read_record(&record_key::<Head>(repository, git_ref))?.map(|(head, _)| head))
    }

    /// Returns `open`, `draft` or `closed` for a pull request that has had `commit`, or `None` if
    /// its records were pruned or never stored.
    pub fn read_request_state(
        &self,
        repository: &str,
        number: u64,
        commit: &str,
    ) -> Result<Option<&'static str>> {
        let request = Event { number: Some(number), ..Event::default() };
        if let Some(head) = self.read_head(repository, &request.source_key())? {
            return Ok(Some(if head.event.is_draft { "draft" } else { "open" }));
        }
        // Closing deletes the head and retires the suite. Pruning only deletes the head.
        let key = record_key::<CommitChecks>(repository, commit);
        let checks = self.read_record::<CommitChecks>(&key)?;
        let suite = checks.as_ref().and_then(|(checks, _)| checks.suite_of(&request));
        Ok(suite.filter(|suite| !suite.is_current).map(|_| "closed"))
    }

    /// Returns the reason why the forge currently rejects a commit status of a repository.
    pub fn read_status_rejection(&self, repository: &str) -> Result<Option<StatusRejection>> {
        let key = record_key::<StatusRejection>(repository, LATEST_REJECTION);
        Ok(self.read_record::<StatusRejection>(&key)?.map(|(rejection, _)| rejection))
    }
}

/// These methods block the thread.
impl GitService {
    /// Adds the commit statuses and the reruns to a delivery that is about to be shown.
    pub fn add_progress(&self, repository: &str, delivery: &mut Delivery) -> Result<()> {
        let mut reports = Vec::new();
        for event in delivery.events.clone() {
            let key = record_key::<CommitChecks>(repository, &event.commit);
            let stored = CheckRecords(self).read_record::<CommitChecks>(&key)?;
            let Some((checks, _)) = stored.filter(|(checks, _)| !checks.is_dormant) else {
                continue;
            };
            let progress = checks.progress_of(delivery, &event);
            reports.extend(progress.reports);
            for [name, rerun, of] in progress.reruns {
                delivery.add_rerun(name, rerun, &of);
            }
            if progress.is_unfinished && delivery.stage == Stage::Done {
                delivery.stage = Stage::Started;
            }
        }
        if !reports.is_empty() {
            delivery.reports = reports;
        }
        Ok(())
    }
}
