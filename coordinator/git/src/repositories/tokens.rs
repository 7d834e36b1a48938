//! Issues and caches the access tokens of GitHub Apps. The cache is only in this node's memory.
//!
//! Each repository has one token for each [`TokenScope`], so that runs never get the coordinator's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_engine::RunId;
use tenon_forge::{Forge, Repository, TokenScope};
use tenon_replica::wall_clock::now;
use tenon_service::StepError;
use tokio::time::{Instant, timeout};

use super::forge_requests::{send_required, with_expiring_token};
use crate::GitService;

/// The longest lifetime of a token. It also applies if GitHub states none.
const MAX_LIFETIME: Duration = Duration::from_secs(3600);
/// A token is reused for the first twelfth of its lifetime, because a task may need the rest.
const REUSE_DIVISOR: u32 = 12;
/// The maximum time for which a task or a rerun waits for a token.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after a failure during which tasks do not wait for the same repository again.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);
/// The number of attempts to get a token for a task after temporary errors, and their interval.
const MAX_ATTEMPTS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which tasks wait with a new token, because GitHub can reject it at first.
const ACTIVATION_DELAY: Duration = Duration::from_secs(3);
/// The capacity of each table of the cache.
const CAPACITY: usize = 10_000;

/// The tokens that this node has requested from GitHub or given to tasks.
#[derive(Default)]
pub(crate) struct TokenCache {
    repositories: Mutex<BTreeMap<(String, TokenScope), Arc<CacheEntry>>>,
    /// The tokens that tasks got instead of the token that is stored with their run.
    used: Mutex<BTreeSet<(RunId, String)>>,
}

#[derive(Default)]
struct CacheEntry {
    /// Locked during a request, so that concurrent callers share its token.
    request: tokio::sync::Mutex<()>,
    token: Mutex<Option<IssuedToken>>,
    failed_at: Mutex<Option<Instant>>,
    /// When the latest token was issued that GitHub may not accept yet.
    unconfirmed_at: Mutex<Option<Instant>>,
}

struct IssuedToken {
    /// The settings for which the token was issued, including the token.
    repository: Arc<Repository>,
    requested_at: Instant,
    lifetime: Duration,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CacheEntry {
    /// Returns the token for these settings if its age is below its lifetime divided by `divisor`.
    fn find(&self, settings: &Repository, divisor: u32) -> Option<Arc<Repository>> {
        let token = lock(&self.token);
        let IssuedToken { repository, requested_at, lifetime } = token.as_ref()?;
        let expected = Repository { token: repository.token.clone(), ..settings.clone() };
        let is_usable = requested_at.elapsed() < *lifetime / divisor && **repository == expected;
        is_usable.then(|| Arc::clone(repository))
    }
}

impl TokenCache {
    fn entry(&self, name: &str, scope: TokenScope) -> Arc<CacheEntry> {
        let (mut repositories, key) = (lock(&self.repositories), (name.to_owned(), scope));
        if repositories.len() >= CAPACITY && !repositories.contains_key(&key) {
            repositories.pop_first();
        }
        Arc::clone(repositories.entry(key).or_default())
    }

    /// Waits until the token from [`GitService::with_token_for_run`] is old enough for a task.
    pub(super) async fn wait_for_activation(&self, repository: &Repository) {
        self.wait_for_scope(repository, TokenScope::of_runs(repository)).await;
    }

    async fn wait_for_scope(&self, repository: &Repository, scope: TokenScope) {
        let issued_at = *lock(&self.entry(&repository.name, scope).unconfirmed_at);
        if let Some(time) = issued_at.filter(|_| repository.app.is_some()) {
            tokio::time::sleep_until(time + ACTIVATION_DELAY).await;
        }
    }

    /// Records that a task got a token. It can leave the token in a workspace for later tasks.
    pub(super) fn record_use(&self, run: RunId, token: &str) {
        let mut used = lock(&self.used);
        used.insert((run, token.to_owned()));
        if used.len() > CAPACITY {
            used.pop_first();
        }
    }

    /// Returns the tokens from [`TokenCache::record_use`], which the tasks of a run must mask.
    pub(crate) fn used_by(&self, run: RunId) -> Vec<String> {
        let used = lock(&self.used);
        let of_run = used.range((run, String::new())..).take_while(|(user, _)| *user == run);
        of_run.map(|(_, token)| token.clone()).collect()
    }
}

impl GitService {
    /// Returns the settings of a repository with the coordinator's access token. The token of a
    /// GitHub App has most of its lifetime left.
    pub(super) async fn with_current_token(
        &self,
        repository: &Repository,
    ) -> Result<Arc<Repository>, StepError> {
        self.with_scoped_token(repository, TokenScope::Coordinator).await
    }

    /// Returns the settings of a repository with the token that is stored with a new run.
    pub(super) async fn with_token_for_submission(
        &self,
        repository: &Repository,
    ) -> Result<Arc<Repository>, StepError> {
        self.with_tried_token(repository, TokenScope::of_runs(repository)).await
    }

    /// Returns the settings of a repository with a token that can read the shared repositories.
    pub(super) async fn with_token_for_sharing(
        &self,
        repository: &Repository,
    ) -> Result<Arc<Repository>, StepError> {
        let current = self.with_tried_token(repository, TokenScope::Read).await?;
        self.shared.forge_tokens.wait_for_scope(repository, TokenScope::Read).await;
        Ok(current)
    }

    /// Sends a request with a new token, so that its users only need to wait if GitHub rejects it.
    async fn with_tried_token(
        &self,
        repository: &Repository,
        scope: TokenScope,
    ) -> Result<Arc<Repository>, StepError> {
        if repository.app.is_none() {
            return Ok(Arc::new(repository.clone()));
        }
        let entry = self.shared.forge_tokens.entry(&repository.name, scope);
        let is_new = entry.find(repository, REUSE_DIVISOR).is_none();
        let current = self.with_scoped_token(repository, scope).await?;
        if is_new {
            *lock(&entry.unconfirmed_at) = Some(Instant::now());
            let client = self.create_forge_client(repository)?;
            if let Some(api) = current.forge_api(Some(Forge::GitHub))
                && send_required(&client, api.build_repository_call()).await.is_ok()
            {
                *lock(&entry.unconfirmed_at) = None;
            }
        }
        Ok(current)
    }

    async fn with_scoped_token(
        &self,
        repository: &Repository,
        scope: TokenScope,
    ) -> Result<Arc<Repository>, StepError> {
        if repository.app.is_none() {
            self.forget_token(&repository.name);
            return Ok(Arc::new(repository.clone()));
        }
        let entry = self.shared.forge_tokens.entry(&repository.name, scope);
        let _request = entry.request.lock().await;
        if let Some(known) = entry.find(repository, REUSE_DIVISOR) {
            return Ok(known);
        }
        let requested_at = Instant::now();
        let client = self.create_forge_client(repository)?;
        let (issued, expires_at) = with_expiring_token(&client, repository, scope).await?;
        let lifetime = expires_at.map_or(MAX_LIFETIME, |time| {
            let remaining_ms = (time.as_millisecond() - now().0).max(0);
            Duration::from_millis(remaining_ms.unsigned_abs()).min(MAX_LIFETIME)
        });
        let issued = Arc::new(issued);
        let repository = Arc::clone(&issued);
        *lock(&entry.token) = Some(IssuedToken { repository, requested_at, lifetime });
        Ok(issued)
    }

    /// Like [`GitService::with_current_token`], but reuses a token for half its lifetime. This is enough
    /// for the coordinator's own requests, and spares an idle repository most new tokens.
    pub(super) async fn with_valid_token(
        &self,
        repository: &Repository,
    ) -> Result<Arc<Repository>, StepError> {
        let entry = self.shared.forge_tokens.entry(&repository.name, TokenScope::Coordinator);
        match entry.find(repository, 2) {
            Some(known) => Ok(known),
            None => self.with_current_token(repository).await,
        }
    }

    /// Removes the cached tokens of a repository, for example because the forge has rejected one.
    pub(super) fn forget_token(&self, name: &str) {
        let mut repositories = lock(&self.shared.forge_tokens.repositories);
        for scope in [TokenScope::Coordinator, TokenScope::Read, TokenScope::Granted] {
            repositories.remove(&(name.to_owned(), scope));
        }
    }

    /// Returns the settings of a repository with the token for a task or a rerun. If GitHub issues
    /// none in time, returns the previous one unless it has expired.
    pub(super) async fn with_token_for_run(
        &self,
        repository: &Repository,
    ) -> Option<Arc<Repository>> {
        if repository.app.is_none() {
            return Some(Arc::new(repository.clone()));
        }
        let scope = TokenScope::of_runs(repository);
        let entry = self.shared.forge_tokens.entry(&repository.name, scope);
        let has_failed =
            lock(&entry.failed_at).is_some_and(|time| time.elapsed() < FAILURE_BACKOFF);
        if has_failed {
            return entry.find(repository, 1);
        }
        let is_new = entry.find(repository, REUSE_DIVISOR).is_none();
        let request = async {
            for _ in 1..MAX_ATTEMPTS {
                match self.with_scoped_token(repository, scope).await {
                    Err(StepError::Temporary(_)) => tokio::time::sleep(RETRY_INTERVAL).await,
                    result => return result,
                }
            }
            self.with_scoped_token(repository, scope).await
        };
        let error = match timeout(ISSUE_TIMEOUT, request).await {
            Ok(Ok(current)) => {
                if is_new {
                    *lock(&entry.unconfirmed_at) = Some(Instant::now());
                }
                return Some(current);
            }
            Ok(Err(error)) => error,
            Err(_) => StepError::Temporary("GitHub did not respond in time".to_owned()),
        };
        tracing::warn!(repository = repository.name, %error, "cannot get a new token for a run; it uses an earlier one");
        if !matches!(error, StepError::Permanent(_)) {
            *lock(&entry.failed_at) = Some(Instant::now());
        }
        entry.find(repository, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_only_reused_early_in_its_lifetime_and_for_the_same_settings() {
        let settings = Repository::default();
        for (seconds, is_reused, is_valid) in
            [(3600, true, true), (100, false, true), (5, false, false)]
        {
            let entry = CacheEntry::default();
            *lock(&entry.token) = Some(IssuedToken {
                repository: Arc::new(Repository { token: Some("t".into()), ..settings.clone() }),
                requested_at: Instant::now() - Duration::from_secs(10),
                lifetime: Duration::from_secs(seconds),
            });
            assert_eq!(entry.find(&settings, REUSE_DIVISOR).is_some(), is_reused);
            assert_eq!(entry.find(&settings, 1).is_some(), is_valid);
            assert!(
                entry.find(&Repository { url: "other".into(), ..settings.clone() }, 1).is_none()
            );
        }
    }
}
