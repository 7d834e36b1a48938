//! Fetches references, and uses the cache where possible.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use tenon_registry::RegistrySettings;
use tenon_webclient::{AllowedHosts, Client};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::error::{Error, ErrorKind, Result};
use crate::fetch::{cluster, command, forge, git, http, hub, registry, sha256};
use crate::plan::{CacheMode, FetchPlan, cache_mode, plan};
use crate::{
    FindCredentials, Reference, ReferenceCache, ResolvedObject, ResolverSettings, Secrets,
};

/// Maximum number of references that are fetched at the same time.
const MAX_CONCURRENT_FETCHES: usize = 16;
/// Maximum number of concurrent fetches for one run on a coordinator, which serves several runs.
const MAX_CONCURRENT_FETCHES_FOR_OTHERS: usize = 4;
/// Maximum age of a cache entry in the mode `cache: always`. It is the same as in Tekton.
const MAX_CACHE_AGE: Duration = Duration::from_secs(300);

/// The options of a resolver.
#[derive(Clone)]
pub struct Options {
    /// The settings of the built-in resolvers.
    pub settings: ResolverSettings,
    /// The Secrets to which references can refer.
    pub secrets: Secrets,
    /// The commands of user-defined resolvers, by the names of the resolvers.
    pub commands: BTreeMap<String, String>,
    /// Whether requests are disabled. Only references in the cache can be resolved.
    pub offline: bool,
    pub cache: ReferenceCache,
    /// Finds the credentials for container registries.
    pub login: Option<FindCredentials>,
    /// The internal hosts that may be accessed when references come from other users, as in a
    /// cluster. If set, all other internal hosts are blocked, and the local user's credentials are
    /// not used.
    pub of_others: Option<AllowedHosts>,
}

/// Fetches the remote objects that pipelines refer to, such as Tasks in Git repositories.
pub struct Resolver {
    options: Options,
    web: OnceLock<Client>,
    permits: Semaphore,
}

impl Resolver {
    /// Creates a resolver. This sends no requests.
    pub fn new(options: Options) -> Resolver {
        let permits = match options.of_others {
            None => MAX_CONCURRENT_FETCHES,
            Some(_) => MAX_CONCURRENT_FETCHES_FOR_OTHERS,
        };
        Resolver { options, web: OnceLock::new(), permits: Semaphore::new(permits) }
    }

    /// Resolves a reference. Can be called several times concurrently.
    pub async fn fetch(&self, reference: &Reference) -> Result<ResolvedObject> {
        let Options { settings, commands, cache, offline, .. } = &self.options;
        let plan = plan(reference, settings, commands)?;
        let mode = match &self.options.of_others {
            None => cache_mode(reference)?,
            // The result is already stored with the run, so a cache would not save requests.
            Some(_) => cache_mode(reference).map(|_| CacheMode::Never)?,
        };
        let credential = self.credential(&plan)?;
        let key = self.cache_key(reference, &plan, credential.as_deref());
        let found = cache.find(&key);
        if *offline {
            return found.map(|(_, answer)| answer).ok_or_else(|| {
                Error::new(ErrorKind::Offline, "was not fetched before, and requests are disabled")
                    .help("run the command once without --offline")
            });
        }
        let cached_age = found.as_ref().map(|(entry, _)| entry.age());
        let is_fresh = |age: Duration| match mode {
            CacheMode::Never => false,
            CacheMode::Auto => plan.is_pinned(),
            CacheMode::Always => plan.is_pinned() || age <= MAX_CACHE_AGE,
        };
        if let Some((entry, answer)) = found
            && is_fresh(entry.age())
        {
            return Ok(answer);
        }
        let _permit = self.permits.acquire().await;
        let fetch_timeout = settings.fetch_timeout(settings_prefix(&plan));
        let deadline = Instant::now() + fetch_timeout;
        let fetched =
            timeout_at(deadline, self.fetch_plan(reference, &plan, credential, deadline)).await;
        let fetched = fetched.unwrap_or_else(|_| {
            let message = format!("no answer within {} s", fetch_timeout.as_secs_f32());
            let setting = format!("{}.fetch-timeout", settings_prefix(&plan));
            Err(Error::unreachable(message)
                .help(format!("increase the timeout with --resolver-setting {setting}=5m")))
        });
        let answer = fetched.map_err(|error| match cached_age {
            Some(age) if error.kind == ErrorKind::Unreachable => {
                let hours = age.as_secs() / 3600;
                error.help(format!(
                    "use --offline to run with the version that was fetched {hours} hours ago"
                ))
            }
            _ => error,
        })?;
        if mode != CacheMode::Never {
            // An error only means that the reference is fetched again next time.
            let _ = cache.store(&key, reference, &answer, plan.is_pinned());
        }
        Ok(answer)
    }

    /// The password or token in the Secret to which the reference refers.
    fn credential(&self, plan: &FetchPlan) -> Result<Option<String>> {
        let key = match plan {
            FetchPlan::Git(file) => file.token.as_ref(),
            FetchPlan::Forge(file) => Some(&file.token),
            FetchPlan::Http(file) => file.login.as_ref().map(|(_, key)| key),
            _ => None,
        };
        key.map(|key| self.options.secrets.text(key)).transpose()
    }

    /// Computes the cache key for a fetch. The key covers the relevant settings and credentials, so
    /// a cached object is only served to callers with the same credentials. The local user's own
    /// credentials are omitted, because only that user can read the cache.
    ///
    /// The key includes the plan's `Debug` output, so renaming a field or type of a plan
    /// invalidates existing cache entries.
    fn cache_key(
        &self,
        reference: &Reference,
        plan: &FetchPlan,
        credential: Option<&str>,
    ) -> String {
        let mut params = reference.params.clone();
        params.remove("cache");
        let pull = match plan {
            // A coordinator caches nothing, so it does not hash the Secrets for each reference.
            FetchPlan::Bundle(object) if self.options.of_others.is_none() => {
                self.pull_configs(object)
            }
            _ => Vec::new(),
        };
        let plan = format!("{plan:?}");
        let parts = (&reference.resolver, params, plan, credential.map(str::as_bytes), pull);
        sha256(&serde_json::to_vec(&parts).unwrap_or_default())
    }

    fn pull_configs(&self, object: &crate::plan::BundleObject) -> Vec<Vec<u8>> {
        self.options.secrets.pull_configs(object.secret.as_deref(), &object.service_account)
    }

    fn web(&self) -> Result<&Client> {
        if let Some(web) = self.web.get() {
            return Ok(web);
        }
        let web = Client::new(&tenon_webclient::Options {
            inside: self.options.of_others.clone().unwrap_or(AllowedHosts::Any),
            ..Default::default()
        })
        .map_err(|error| Error::new(ErrorKind::Unreachable, error.to_string()))?;
        Ok(self.web.get_or_init(|| web))
    }

    async fn fetch_plan(
        &self,
        reference: &Reference,
        plan: &FetchPlan,
        credential: Option<String>,
        deadline: Instant,
    ) -> Result<ResolvedObject> {
        match plan {
            FetchPlan::Git(file) => {
                let temporary_dir = self.options.cache.temporary_dir().map_err(|error| {
                    Error::new(
                        ErrorKind::Unreachable,
                        format!("cannot write to the state directory: {error}"),
                    )
                })?;
                let inside = self.options.of_others.as_ref();
                git::fetch(file, credential, inside, temporary_dir.path(), deadline).await
            }
            FetchPlan::Forge(file) => {
                forge::fetch(self.web()?, file, &credential.unwrap_or_default(), deadline).await
            }
            FetchPlan::Hub(package) => hub::fetch(self.web()?, package, deadline).await,
            FetchPlan::Http(file) => http::fetch(self.web()?, file, credential, deadline).await,
            FetchPlan::Bundle(object) => {
                let login = match &self.options.login {
                    Some(login) => login(object.image.to_string(), self.pull_configs(object)).await,
                    None => None,
                };
                let mut settings = RegistrySettings::from_environment();
                if self.options.of_others.is_some() {
                    settings = settings.without_client_certificates();
                }
                registry::fetch(self.web()?, &settings, object, login, deadline).await
            }
            FetchPlan::Cluster(_) | FetchPlan::Command(_) if self.options.of_others.is_some() => {
                let message =
                    format!("the resolver \"{}\" cannot be used in a cluster", reference.resolver);
                Err(Error::new(ErrorKind::Off, message))
            }
            FetchPlan::Cluster(object) => cluster::fetch(object).await,
            FetchPlan::Command(text) => command::fetch(reference, text).await,
        }
    }
}

/// Returns the name prefix of the settings for this plan's resolver, such as `git`. It is used to
/// look up the timeout.
fn settings_prefix(plan: &FetchPlan) -> &'static str {
    match plan {
        FetchPlan::Git(_) | FetchPlan::Forge(_) => "git",
        FetchPlan::Hub(_) => "hub",
        FetchPlan::Http(_) => "http",
        FetchPlan::Bundle(_) => "bundles",
        FetchPlan::Cluster(_) => "cluster",
        FetchPlan::Command(_) => "custom",
    }
}
