//! Fetches the remote references of runs, if the client did not fetch them before the submission.
//! The leader learns which runs need this ([`tenon_replica::coordinator::Output::Resolve`]), and
//! proposes the results.
//!
//! Until then, the run has an encrypted [`RequestDraft`]. The leader proposes the complete submission
//! once, so no coordinator fetches anything while it applies a command.

mod requests;

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use tenon_common::references::secrets;
use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{PreparedRun, RequestDraft, SecretAccess};
use tenon_replica::command::{Command, Resolve};
use tenon_replica::wall_clock::now;
use tenon_service::namespace_slots::run_in_slot;
use tenon_service::origins::trusted_origin;
use tenon_service::references::FetchScope;
use tenon_service::run_secrets::{check_no_placeholders, is_of_repository, restore_secret_access};
use tenon_service::{blocking, parser, to_wall_clock};
use tokio::time::{Instant, sleep};

pub use self::requests::ReferenceSettings;
use super::Handle;
use crate::namespace_defaults::waits_for_pipeline;

/// The timeout for fetching all remote references of a run.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(240);
/// The delay before retrying to fetch a run's remote references if there is still no result, in
/// milliseconds.
pub(crate) const RETRY_INTERVAL_MS: u64 = 300_000;
/// How long requests to unresponsive servers are retried, in milliseconds since the run was
/// submitted.
const MAX_RETRY_AGE_MS: i64 = 600_000;
/// If all slots are occupied, a run retries an unavailable server for this time, and then pauses for
/// the same time without a slot.
const TURN_TIME: Duration = Duration::from_secs(10);
/// The interval at which a fetch checks whether its run was cancelled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for storing the fetched references in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of remote references of one run, including references in the fetched objects.
const MAX_REFERENCES: usize = 256;
/// The maximum total size of the fetched objects of a run, in bytes.
const MAX_TOTAL_BYTES: usize = 2 << 20;

/// The result of one attempt to fetch all references of a run.
enum Attempt {
    Complete(Box<PreparedRun>),
    /// A server is unavailable. Contains the time to wait before the next attempt.
    RetryAfter(Duration),
}

impl Handle {
    /// Fetches the remote references of an accepted run, and stores them in the cluster. The leader
    /// requests this regularly for as long as the run waits.
    pub(crate) async fn resolve(self, run: RunId) {
        let in_progress = || self.shared.resolving.lock().unwrap_or_else(PoisonError::into_inner);
        // A run needs only one task, even if the leader repeats its request in the meantime.
        if !in_progress().insert(run) {
            return;
        }
        loop {
            match self.resolve_in_slot(run).await {
                Ok(Some(delay)) if delay < TOTAL_TIMEOUT => sleep(delay.max(TURN_TIME)).await,
                Ok(_) => break,
                Err(fault) => {
                    tracing::warn!(%run, "cannot fetch the references of this run yet: {fault}");
                    break;
                }
            }
        }
        in_progress().remove(&run);
    }

    /// Makes one attempt as soon as a slot is free. Any number of runs can wait for a slot, so their
    /// files are only read after that. Returns the delay before the next attempt, if one is needed.
    async fn resolve_in_slot(&self, run: RunId) -> Result<Option<Duration>> {
        let handle = self.clone();
        let read_namespace = move || Ok(handle.get_run(run)?.map(|run| run.namespace));
        let Some(namespace) = blocking(read_namespace).await? else { return Ok(None) };
        let slot = self.shared.reference_slots.acquire(&namespace).await;
        if !self.is_resolving(run).await {
            return Ok(None);
        }
        let cancellation = async {
            while self.is_resolving(run).await {
                sleep(CANCEL_CHECK_INTERVAL).await;
            }
        };
        let handle = self.clone();
        let read_draft = move || {
            let (submission, materials, record) = handle.submission(run)?;
            Ok((trusted_origin(&submission, &materials, &record), materials.draft))
        };
        let (origin, mut draft) = blocking(read_draft).await?;
        if let Some(draft) = &mut draft {
            let current =
                self.repositories().current_secret_access(self.as_cluster(), &origin).await?;
            draft.secret_access = current.intersect(draft.secret_access.clone());
        }
        let outcome = match draft {
            Some(draft) => tokio::select! {
                () = cancellation => return Ok(None),
                outcome = run_in_slot(&slot, self.complete_run(*draft, run, &namespace)) => outcome,
            },
            None => Err(Fault::internal("the stored documents of the run are missing")),
        };
        let outcome = match outcome {
            Ok(Attempt::RetryAfter(delay)) => return Ok(Some(delay)),
            Ok(Attempt::Complete(complete)) => Ok(*complete),
            Err(fault) => Err(fault),
        };
        self.store_outcome(run, outcome).await.map(|()| None)
    }

    async fn is_resolving(&self, run: RunId) -> bool {
        self.query(move |it| it.replica().engine().is_resolving(run)).await == Some(true)
    }

    /// Fetches all remote references of a draft, including references in the fetched objects, and
    /// returns its run with the ID `id`.
    async fn complete_run(
        &self,
        mut draft: RequestDraft,
        id: RunId,
        namespace: &str,
    ) -> Result<Attempt> {
        let deadline = Instant::now() + TOTAL_TIMEOUT;
        let accepted_ms = i64::try_from(id.0.timestamp_ms()).unwrap_or(0);
        let (mut count, mut bytes) = (0, 0);
        let runs = loop {
            let (back, mut runs) =
                parser::prepare(self.as_cluster(), draft, namespace.to_owned(), BTreeSet::new())
                    .await?;
            draft = back;
            let Some(wanted) = draft.wanted(&runs) else { break runs };
            count += wanted.len();
            if count > MAX_REFERENCES {
                let message = format!("a run can have at most {MAX_REFERENCES} remote references");
                return Err(Fault::new(codes::TOO_LARGE_REFERENCES, message));
            }
            // Resolvers use the namespace's Secret, even if the repository has one of the same name.
            for run in &mut runs {
                run.materials.secrets.retain(|_, secret| !is_of_repository(secret));
            }
            let secrets = secrets(runs.iter().map(|it| (&it.submission, &it.materials.secrets)));
            // Free the prepared runs, because the requests can take minutes.
            drop(runs);
            let secret_access = match &draft.secret_access {
                SecretAccess::Except(_) => &SecretAccess::All,
                access => access,
            };
            let scope = FetchScope {
                namespace,
                secret_access,
                waiting_run: Some(id),
                deadline,
                max_bytes: MAX_TOTAL_BYTES - bytes,
            };
            let fetched = self.fetch_references(wanted, secrets, &scope).await?;
            bytes += fetched.bytes;
            if bytes > MAX_TOTAL_BYTES {
                let mib = MAX_TOTAL_BYTES >> 20;
                let message =
                    format!("the fetched references of the run are larger than {mib} MiB");
                return Err(Fault::new(codes::TOO_LARGE_REFERENCES, message));
            }
            let is_young = now().0 < accepted_ms + MAX_RETRY_AGE_MS;
            if let Some(why) = fetched.unavailable_reason.filter(|_| is_young) {
                let fault = Fault::new(codes::UNAVAILABLE_REFERENCES, why);
                tracing::warn!(run = %id, "cannot fetch the references of this run yet: {fault}");
                return Ok(Attempt::RetryAfter(fetched.retry_after));
            }
            draft.answers.extend(fetched.answers);
        };
        let run = runs.into_iter().find(|it| it.submission.run_id == id);
        let run =
            run.ok_or_else(|| Fault::internal("the stored documents belong to another run"))?;
        self.check_secret_size(&run.materials).await?;
        Ok(Attempt::Complete(Box::new(run)))
    }

    /// Stores the complete run, or makes it fail with the error. A temporary error is returned
    /// instead, and the run keeps waiting.
    async fn store_outcome(&self, run: RunId, outcome: Result<PreparedRun>) -> Result<()> {
        let handle = self.clone();
        let (submission, materials, record) = blocking(move || handle.submission(run)).await?;
        let origin = trusted_origin(&submission, &materials, &record);
        let mut held = PreparedRun { submission, materials };
        // A remote Pipeline can refer to Tasks of the repository that were not checked before.
        let outcome = outcome.and_then(|complete| {
            if origin.has_repository() {
                check_no_placeholders(&complete.submission)?;
            }
            Ok(complete)
        });
        let outcome = match outcome {
            Ok(mut complete) => {
                // The draft only contains the files, without the data that the coordinator has added.
                complete.submission.run.metadata_mut().clone_from(held.submission.run.metadata());
                complete.submission.origin.clone_from(&held.submission.origin);
                complete.submission.context.clone_from(&held.submission.context);
                if waits_for_pipeline(&held.submission) {
                    self.add_namespace_defaults(&mut complete.submission).await?;
                }
                complete.materials.origin.clone_from(&held.materials.origin);
                complete.materials.limited.clone_from(&held.materials.limited);
                restore_secret_access(&mut complete.materials, &held.materials);
                complete.enforce_secret_limits(&origin);
                complete.submission.host_limits.clone_from(&held.submission.host_limits);
                match self.add_host_lists(&mut complete, &origin).await {
                    Ok(()) => self.propose_result(complete).await,
                    Err(fault) => Err(fault),
                }
            }
            Err(fault) => Err(fault),
        };
        let Err(fault) = outcome else { return Ok(()) };
        if matches!(fault.code().split('/').next(), Some("unavailable" | "deadline")) {
            return Err(fault);
        }
        held.give_up(&fault.to_string(), now());
        self.propose_result(held).await
    }

    async fn propose_result(&self, mut complete: PreparedRun) -> Result<()> {
        let by = Instant::now() + CHANGE_TIMEOUT;
        self.add_policies(&mut complete.submission, by).await?;
        let handle = self.clone();
        let seal = move || Ok(Resolve::new(now(), complete, handle.options().key.as_ref())?);
        let resolve = blocking(seal).await?;
        match self.request(Command::from(resolve).into(), to_wall_clock(by)).await {
            Err(error) => Err(error.into()),
            Ok(_) => Ok(()),
        }
    }
}
