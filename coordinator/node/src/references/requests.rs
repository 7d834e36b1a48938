//! Sends the requests for a set of remote references.
//!
//! The user who submits a run determines which servers this machine contacts. Therefore the
//! requests do not use the machine's own credentials. In the internal network, they can only reach
//! servers that the operator has permitted, and the shared repositories of the run's connection.

use std::collections::BTreeMap;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tenon_backoff::Backoff;
use tenon_common::references::question;
use tenon_engine::resolved::Reference;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::FetchedReference;
use tenon_replica::command::Command;
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_resolve::{
    self as resolve, FindCredentials, ReferenceCache, Resolver, ResolverSettings, Secrets,
};
use tenon_service::references::{FetchScope, FetchedReferences, SharedAccess};
use tenon_service::{StepError, blocking, to_wall_clock};
use tenon_tekton::hosts::{HostLimit, ListSource};
use tenon_tekton::k8s::Secret;
use tenon_tekton::secrets;
use tenon_webclient::AllowedHosts;
use tokio::time::{Instant, sleep, timeout_at};

use super::{CHANGE_TIMEOUT, TURN_TIME};
use crate::Handle;

/// The backoff for retrying requests to an unresponsive server.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);
/// The maximum total size of the stored Secrets that a set of references names, in bytes.
const MAX_SECRET_BYTES: usize = 2 << 20;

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

/// Fails if a reference would send a Secret to a host that the Secret's list does not allow.
fn check_ties(
    reference: &resolve::Reference,
    settings: &ResolverSettings,
    ties: &[HostLimit],
) -> resolve::Result<()> {
    // The resolver reports an invalid reference.
    let Ok(plan) = resolve::plan(reference, settings, &BTreeMap::new()) else { return Ok(()) };
    let Some((secret, url)) = plan.secrets().zip(plan.url_for_secret()) else { return Ok(()) };
    let source = ListSource::Secret(secret.to_owned());
    if ties.iter().any(|tie| tie.source == source && !tie.hosts.allows_url(url)) {
        return Err(resolve::Error::denied(format!("its server is not in {source}")));
    }
    Ok(())
}

impl Handle {
    /// Configures how remote references are fetched. Fetching is unavailable until this is called.
    pub fn set_reference_settings(&self, how: ReferenceSettings) {
        // Only the first call has an effect, because its settings may already be in use.
        let _ = self.shared.reference_settings.set(how);
    }

    /// Fetches several remote references concurrently. `own_secrets` take precedence over the stored
    /// Secrets of the namespace.
    pub(crate) async fn fetch_references(
        &self,
        wanted: Vec<Reference>,
        own_secrets: Secrets,
        scope: &FetchScope<'_>,
    ) -> Result<FetchedReferences> {
        let mut fetched = FetchedReferences::default();
        let Some(how) = self.shared.reference_settings.get().cloned() else {
            let why = "this cluster does not fetch remote references";
            let nothing =
                |it: &Reference| (it.key(), FetchedReference::nothing(it, why.to_owned(), now()));
            fetched.answers = wanted.iter().map(nothing).collect();
            return Ok(fetched);
        };
        let asked: Vec<(String, resolve::Reference)> =
            wanted.into_iter().map(|reference| (reference.key(), question(&reference))).collect();
        let secret_names = asked.iter().filter_map(|(_, question)| {
            let plan = resolve::plan(question, &how.settings, &BTreeMap::new()).ok()?;
            plan.secrets().filter(|name| scope.secret_access.allows(name)).map(str::to_owned)
        });
        let secret_names: Vec<String> = secret_names.collect();
        let (handle, namespace, names) =
            (self.clone(), scope.namespace.to_owned(), secret_names.clone());
        let ties = &blocking(move || handle.read_lists_of_secrets(&namespace, &names)).await?;
        let (handle, namespace) = (self.clone(), scope.namespace.to_owned());
        let add_secrets = move || handle.add_stored_secrets(own_secrets, &namespace, secret_names);
        let options = resolve::Options {
            settings: how.settings,
            secrets: blocking(add_secrets).await?,
            commands: BTreeMap::new(),
            offline: false,
            cache: ReferenceCache::new(&self.options().data_dir),
            login: how.login,
            of_others: Some(AllowedHosts::Only(how.inside)),
        };
        let shared = self.create_shared_resolver(&asked, &options, scope, &mut fetched).await;
        let settings = &options.settings.clone();
        let (resolver, shared) = (&Resolver::new(options), shared.as_ref());
        let start = now();
        let mut requests = FuturesUnordered::new();
        for (key, question) in asked {
            requests.push(async move {
                let authorized = shared
                    .and_then(|(access, resolver)| Some((resolver, access.authorize(&question)?)));
                let answer = match authorized {
                    Some((resolver, question)) => {
                        self.fetch_reference(resolver, &question, scope).await
                    }
                    None => match check_ties(&question, settings, ties) {
                        Ok(()) => self.fetch_reference(resolver, &question, scope).await,
                        Err(refusal) => Err(refusal),
                    },
                };
                (key, question, answer)
            });
        }
        while fetched.bytes <= scope.max_bytes
            && let Some((key, question, answer)) = requests.next().await
        {
            let (text, source) = match answer {
                Ok(answer) => {
                    fetched.bytes += answer.text.len();
                    (Ok(answer.text), serde_json::to_value(answer.source).unwrap_or_default())
                }
                Err(error) => {
                    if let Some(delay) = error.again {
                        fetched.retry_after = fetched.retry_after.max(delay);
                        fetched.unavailable_reason.get_or_insert(format!("{question}: {error}"));
                    }
                    (Err(error.in_tektons_words(&question, scope.namespace)), Default::default())
                }
            };
            let (what, duration_ms) = (question.to_string(), now().0 - start.0);
            fetched
                .answers
                .insert(key, FetchedReference { what, text, source, start, duration_ms });
        }
        Ok(fetched)
    }

    /// Creates the resolver for the references to shared repositories, if the run may read any. A
    /// temporary failure is recorded in `fetched`, so that the run tries again.
    async fn create_shared_resolver(
        &self,
        asked: &[(String, resolve::Reference)],
        options: &resolve::Options,
        scope: &FetchScope<'_>,
        fetched: &mut FetchedReferences,
    ) -> Option<(SharedAccess, Resolver)> {
        let run = scope.waiting_run?;
        let questions: Vec<_> = asked.iter().map(|(_, question)| question).collect();
        let access = match self
            .repositories()
            .find_shared_access(self.as_cluster(), run, &questions)
            .await
        {
            Ok(access) => access?,
            Err(error) => {
                tracing::warn!(%run, %error, "cannot get a token for the shared repositories");
                if !matches!(error, StepError::Permanent(_)) {
                    fetched.unavailable_reason = Some(error.to_string());
                }
                return None;
            }
        };
        let of_others = Some(AllowedHosts::Only(access.host.iter().cloned().collect()));
        let options = resolve::Options { secrets: access.secrets(), of_others, ..options.clone() };
        Some((access, Resolver::new(options)))
    }

    /// Fetches one remote reference. For a waiting run, retries an unresponsive server, and shows
    /// the reason for the delay in the run's status.
    async fn fetch_reference(
        &self,
        resolver: &Resolver,
        question: &resolve::Reference,
        scope: &FetchScope<'_>,
    ) -> resolve::Result<resolve::ResolvedObject> {
        let (start, mut delays, mut reported) = (Instant::now(), BACKOFF.delays(), String::new());
        loop {
            let answer =
                timeout_at(scope.deadline, resolver.fetch(question)).await.unwrap_or_else(|_| {
                    let why = "fetching all references of the run took too long";
                    Err(resolve::Error::unreachable(why))
                });
            let (Err(error), Some(run)) = (&answer, scope.waiting_run) else { return answer };
            let Some(asked) = error.again else { return answer };
            let wait = delays.next_delay().max(asked);
            if scope.deadline.saturating_duration_since(Instant::now()) <= wait {
                return answer;
            }
            let why = format!("{question}: {error}");
            if reported != why {
                let unresolved = Command::Unresolved { time: now(), run, message: why.clone() };
                let by = to_wall_clock(Instant::now() + CHANGE_TIMEOUT);
                // The run waits even if its reason is not recorded.
                let _ = self.request(unresolved.into(), by).await;
                reported = why;
            }
            // Give up the slot if no other is free, so that one unavailable server does not block
            // the runs that use other servers. The caller tries again later.
            if start.elapsed() + wait > TURN_TIME
                && self.shared.reference_slots.is_full(scope.namespace)
            {
                return answer;
            }
            sleep(wait).await;
        }
    }

    /// Adds the stored Secrets with these names, unless `all` already has them. Blocks the thread.
    fn add_stored_secrets(
        &self,
        mut all: Secrets,
        namespace: &str,
        names: Vec<String>,
    ) -> Result<Secrets> {
        let mut bytes = 0;
        for name in names {
            if all.values.contains_key(&name) {
                continue;
            }
            let stored = self.stored_object(&ObjectKey::new("Secret", namespace, &name))?;
            let secret =
                stored.and_then(|it| serde_json::from_value::<Secret>((*it.content).clone()).ok());
            let Some(secret) = secret else { continue };
            let values = secrets::values(&secret).unwrap_or_default();
            bytes += values.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            if bytes > MAX_SECRET_BYTES {
                let mib = MAX_SECRET_BYTES >> 20;
                let message = format!("the Secrets of the references are larger than {mib} MiB");
                return Err(Fault::new(codes::TOO_LARGE_REFERENCES, message)
                    .hint("store the credentials for references in Secrets of their own"));
            }
            all.values.insert(name, values);
        }
        Ok(all)
    }
}
