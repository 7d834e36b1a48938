//! Fetches the remote references of runs, if the client did not fetch them before the submission.
//! The leader learns which runs need this ([`tenon_replica::coordinator::Output::Resolve`]), and
//! proposes the results.
//!
//! The user who submits a run determines which servers this machine contacts. Therefore the
//! requests do not use the machine's own credentials. In the internal network, they can only reach
//! servers that the operator has permitted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenon_backoff::Backoff;
use tenon_common::references::{question, secrets};
use tenon_engine::RunId;
use tenon_engine::resolved::Reference;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{
    FetchedReference, FetchedReferencesByKey, PreparedRun, RequestDraft, SecretAccess,
};
use tenon_replica::command::{Command, Resolve};
use tenon_replica::history::namespace_of;
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_resolve::{self as resolve, FindCredentials, ReferenceCache, Resolver, ResolverSettings};
use tenon_tekton::k8s::Secret;
use tenon_tekton::secrets;
use tenon_webclient::AllowedHosts;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::Handle;
use super::membership::to_wall_clock;
use super::origins::trusted_origin;
use super::repositories::secrets::check_no_placeholders;
use crate::{StoredObjectReader, blocking};

/// The timeout for fetching all remote references of a run.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(240);
/// The delay before retrying to fetch a run's remote references if there is still no result, in
/// milliseconds.
pub(crate) const RETRY_INTERVAL_MS: u64 = 300_000;
/// How long requests to unresponsive servers are retried, in milliseconds since the run was
/// submitted.
const MAX_RETRY_AGE_MS: i64 = 600_000;
/// The backoff for retrying requests to an unresponsive server.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);
/// The timeout for storing the fetched references in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of remote references of one run, including references in the fetched objects.
const MAX_REFERENCES: usize = 256;
/// The maximum total size of the fetched objects of a run, in bytes.
const MAX_TOTAL_BYTES: usize = 2 << 20;

/// The settings for fetching remote references: Tasks and Pipelines on other servers.
#[derive(Clone, Default)]
pub struct ReferenceSettings {
    /// The configuration of the resolvers.
    pub settings: ResolverSettings,
    /// The servers in the internal network that may be contacted.
    pub inside: Vec<tenon_webclient::HostPattern>,
    /// Looks up registry credentials for Tekton bundles. Only the run's own credentials are used.
    pub login: Option<FindCredentials>,
}

/// The results of fetching a set of references.
pub(crate) struct FetchedReferences {
    pub answers: FetchedReferencesByKey,
    /// The reason why a reference could not be fetched because of a temporary problem. `None` if
    /// there was no such problem.
    pub unavailable_reason: Option<String>,
}

impl Handle {
    /// Configures how remote references are fetched. Fetching is unavailable until this is called.
    pub fn set_reference_settings(&self, how: ReferenceSettings) {
        // Only the first call has an effect, because its settings may already be in use.
        let _ = self.shared.reference_settings.set(how);
    }

    /// Fetches all remote references of a draft, including references in the fetched objects, and
    /// returns the complete runs. Only uses the credentials that are stored in `namespace`.
    pub async fn complete(
        &self,
        mut draft: RequestDraft,
        namespace: &str,
    ) -> Result<Vec<PreparedRun>> {
        let deadline = Instant::now() + TOTAL_TIMEOUT;
        let (mut count, mut bytes) = (0, 0);
        loop {
            let (back, runs) = self.prepare(draft, namespace.to_owned()).await?;
            draft = back;
            let Some(wanted) = draft.wanted(&runs) else { return Ok(runs) };
            count += wanted.len();
            if count > MAX_REFERENCES {
                let message = format!("a run can have at most {MAX_REFERENCES} remote references");
                return Err(Fault::new(codes::TOO_LARGE_REFERENCES, message));
            }
            let accepted = runs.first().map_or(0, |run| run.submission.run_id.0.timestamp_ms());
            let FetchedReferences { answers: found, unavailable_reason } = self
                .fetch_references(wanted, runs, namespace, &draft.secret_access, deadline)
                .await?;
            let is_young = now().0 < i64::try_from(accepted).unwrap_or(0) + MAX_RETRY_AGE_MS;
            if let Some(why) = unavailable_reason.filter(|_| is_young) {
                return Err(Fault::new(codes::UNAVAILABLE_REFERENCES, why));
            }
            bytes += found.values().flat_map(|it| &it.text).map(String::len).sum::<usize>();
            if bytes > MAX_TOTAL_BYTES {
                let mib = MAX_TOTAL_BYTES >> 20;
                let message =
                    format!("the fetched references of the run are larger than {mib} MiB");
                return Err(Fault::new(codes::TOO_LARGE_REFERENCES, message));
            }
            draft.answers.extend(found);
        }
    }

    /// Prepares the runs of a draft request. Runs on a blocking thread, because it reads stored
    /// objects.
    pub(crate) async fn prepare(
        &self,
        mut draft: RequestDraft,
        namespace: String,
    ) -> Result<(RequestDraft, Vec<PreparedRun>)> {
        let handle = self.clone();
        let prepare = move || {
            let mut shelf = StoredObjectReader::new(&handle, [namespace].into());
            let disk = handle.shared.disk.clone();
            let runs = draft.prepare(Some(&mut shelf), &mut || disk.entropy(), &mut |_| {});
            shelf.check()?;
            Ok((draft, runs?))
        };
        blocking(prepare).await
    }

    /// Fetches several remote references concurrently. While any of `runs` is waiting for them,
    /// requests to unresponsive servers are retried until the deadline.
    pub(crate) async fn fetch_references(
        &self,
        wanted: Vec<Reference>,
        runs: Vec<PreparedRun>,
        namespace: &str,
        secret_access: &SecretAccess,
        deadline: Instant,
    ) -> Result<FetchedReferences> {
        let Some(how) = self.shared.reference_settings.get().cloned() else {
            let nothing = |it: &Reference| {
                (
                    it.key(),
                    FetchedReference::nothing(
                        it,
                        "this cluster does not fetch remote references".to_owned(),
                        now(),
                    ),
                )
            };
            return Ok(FetchedReferences {
                answers: wanted.iter().map(nothing).collect(),
                unavailable_reason: None,
            });
        };
        let mut secrets = secrets(runs.iter().map(|it| (&it.submission, &it.materials.secrets)));
        let asked = wanted.iter().map(|reference| (reference.key(), question(reference)));
        let asked: Vec<(String, resolve::Reference)> = asked.collect();
        for (_, question) in &asked {
            let plan = resolve::plan(question, &how.settings, &BTreeMap::new());
            for name in plan.iter().flat_map(resolve::FetchPlan::secrets) {
                if !secrets.values.contains_key(name)
                    && secret_access.allows(name)
                    && let Some(stored) = self.stored_secret(namespace, name)?
                {
                    secrets.values.insert(name.to_owned(), stored);
                }
            }
        }
        let resolver = Arc::new(Resolver::new(resolve::Options {
            settings: how.settings,
            secrets,
            commands: BTreeMap::new(),
            offline: false,
            cache: ReferenceCache::new(&self.options().data_dir),
            login: how.login,
            of_others: Some(AllowedHosts::Only(how.inside)),
        }));
        // This frees the prepared runs, because the requests can take minutes.
        let runs: Vec<RunId> = runs.into_iter().map(|run| run.submission.run_id).collect();
        let mut tasks = JoinSet::new();
        for (key, question) in asked {
            let (handle, runs) = (self.clone(), runs.clone());
            let (resolver, namespace) = (resolver.clone(), namespace.to_owned());
            tasks.spawn(async move {
                let start = now();
                let answer = handle.fetch_reference(&resolver, &question, &runs, deadline).await;
                let unavailable_reason =
                    answer.as_ref().err().filter(|error| error.again.is_some());
                let unavailable_reason =
                    unavailable_reason.map(|error| format!("{question}: {error}"));
                let (text, source) = match answer {
                    Ok(answer) => {
                        (Ok(answer.text), serde_json::to_value(answer.source).unwrap_or_default())
                    }
                    Err(error) => {
                        (Err(error.in_tektons_words(&question, &namespace)), Default::default())
                    }
                };
                let (what, duration_ms) = (question.to_string(), now().0 - start.0);
                (
                    key,
                    FetchedReference { what, text, source, start, duration_ms },
                    unavailable_reason,
                )
            });
        }
        let mut followed =
            FetchedReferences { answers: FetchedReferencesByKey::new(), unavailable_reason: None };
        for (key, found, unavailable_reason) in tasks.join_all().await {
            followed.answers.insert(key, found);
            followed.unavailable_reason = followed.unavailable_reason.or(unavailable_reason);
        }
        Ok(followed)
    }

    /// Fetches one remote reference. Retries an unresponsive server while any of the runs is
    /// waiting, and shows the reason for the delay in their status.
    async fn fetch_reference(
        &self,
        resolver: &Resolver,
        question: &resolve::Reference,
        runs: &[RunId],
        deadline: Instant,
    ) -> resolve::Result<resolve::ResolvedObject> {
        let (mut delays, mut reported) = (BACKOFF.delays(), String::new());
        loop {
            let answer =
                timeout_at(deadline, resolver.fetch(question)).await.unwrap_or_else(|_| {
                    let why = "fetching all references of the run took too long";
                    Err(resolve::Error::unreachable(why))
                });
            let Err(error) = &answer else { return answer };
            let Some(asked) = error.again else { return answer };
            let wait = delays.next_delay().max(asked);
            let is_late = deadline.saturating_duration_since(Instant::now()) <= wait;
            if is_late || !self.is_any_waiting(runs).await {
                return answer;
            }
            let why = format!("{question}: {error}");
            if reported != why {
                for run in runs {
                    let unresolved =
                        Command::Unresolved { time: now(), run: *run, message: why.clone() };
                    let by = to_wall_clock(Instant::now() + CHANGE_TIMEOUT);
                    // Members of an older release do not support this command. The run waits
                    // regardless.
                    let _ = self.request(unresolved.into(), by).await;
                }
                reported = why;
            }
            sleep(wait).await;
        }
    }

    /// Returns whether any of these runs is still waiting for its references.
    async fn is_any_waiting(&self, runs: &[RunId]) -> bool {
        let runs = runs.to_vec();
        let waits = move |it: &tenon_replica::Coordinator| {
            runs.iter().any(|run| it.replica().engine().is_resolving(*run))
        };
        self.query(waits).await == Some(true)
    }

    fn stored_secret(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<BTreeMap<String, Vec<u8>>>> {
        let stored = self.stored_object(&ObjectKey::new("Secret", namespace, name))?;
        let secret =
            stored.and_then(|it| serde_json::from_value::<Secret>((*it.content).clone()).ok());
        Ok(secret.map(|secret| secrets::values(&secret).unwrap_or_default()))
    }

    /// Fetches the remote references of an accepted run, and stores them in the cluster. After a
    /// temporary failure, the leader requests this again.
    pub(crate) async fn resolve(self, run: RunId) {
        // The stored run is read twice, so that only its draft is in memory during the requests.
        let handle = self.clone();
        let read_draft = move || {
            let (submission, materials, _) = handle.submission(run)?;
            Ok((materials.draft, namespace_of(&submission)))
        };
        let Ok((draft, namespace)) = blocking(read_draft).await else { return };
        let outcome = match draft {
            Some(draft) => self.complete_run(*draft, run, &namespace).await,
            None => Err(Fault::internal("the stored documents of the run are missing")),
        };
        let handle = self.clone();
        let held = blocking(move || handle.submission(run)).await;
        let Ok((submission, materials, record)) = held else { return };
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
                complete.materials.origin.clone_from(&held.materials.origin);
                complete.materials.limited.clone_from(&held.materials.limited);
                complete.enforce_secret_limits(&origin);
                self.propose_result(complete).await
            }
            Err(fault) => Err(fault),
        };
        let Err(fault) = outcome else { return };
        if matches!(fault.code().split('/').next(), Some("unavailable" | "deadline")) {
            tracing::warn!(%run, "cannot fetch the references of this run yet: {fault}");
            return;
        }
        held.give_up(&fault.to_string(), now());
        if let Err(fault) = self.propose_result(held).await {
            tracing::warn!(%run, "cannot fetch the references of this run yet: {fault}");
        }
    }

    async fn complete_run(
        &self,
        draft: RequestDraft,
        id: RunId,
        namespace: &str,
    ) -> Result<PreparedRun> {
        let runs = self.complete(draft, namespace).await?.into_iter();
        let mut runs = runs.filter(|it| it.submission.run_id == id);
        let run = runs
            .next()
            .ok_or_else(|| Fault::internal("the stored documents belong to another run"))?;
        super::runs::check_secret_size(&run)?;
        Ok(run)
    }

    async fn propose_result(&self, mut complete: PreparedRun) -> Result<()> {
        let by = Instant::now() + CHANGE_TIMEOUT;
        self.add_policies(&mut complete.submission, by).await?;
        let resolve = Resolve::new(now(), complete, self.options().key.as_ref())?;
        match self.request(Command::from(resolve).into(), to_wall_clock(by)).await {
            Err(error) => Err(error.into()),
            Ok(_) => Ok(()),
        }
    }
}
