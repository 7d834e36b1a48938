//! The leader's view of each connection: when its next listing is due, and its rate-limit pause.

use std::sync::{Arc, Mutex, PoisonError};

use tenon_fault::Result;
use tenon_forge::{Activity, Connection, ConnectionState, Repository};
use tenon_replica::wall_clock::now;
use tenon_service::StepError;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant};

use super::CONNECTION;
use crate::repositories::leader_cache::LeaderCache;
use crate::repositories::status_queue::MAX_REQUESTED_PAUSE;
use crate::repositories::{RepositoryWorker, Work};

/// The time between two listings if the result of the first cannot be stored.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The pause that a forge has requested. It applies to all members of a connection, because rate
/// limits count the requests of a credential.
#[derive(Clone, Default)]
pub struct SharedPause(Arc<Mutex<Option<Instant>>>);

impl SharedPause {
    pub fn extend(&self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds).min(MAX_REQUESTED_PAUSE);
        let mut until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *until = (*until).max(Some(end));
    }

    pub fn is_active(&self) -> bool {
        let until = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| until > Instant::now())
    }
}

/// A connection in the leader's cache.
pub struct TrackedConnection {
    settings: Arc<Connection>,
    state: ConnectionState,
    pub pause: SharedPause,
    /// The revision with which the latest listing began, and its time.
    started: Option<(u64, Instant)>,
}

impl LeaderCache {
    /// Returns the connection of which a repository is a member.
    pub(in crate::repositories) fn connection_of(
        &self,
        repository: &Repository,
    ) -> Option<&TrackedConnection> {
        let tracked = self.connections.get(&repository.membership.as_ref()?.connection)?;
        tracked.settings.membership_of(repository).map(|_| tracked)
    }
}

impl TrackedConnection {
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// Returns a repository's activity according to the latest listing. Returns `None` if the
    /// repository is not listed, or has its own polling interval.
    pub fn activity_of(&self, repository: &Repository) -> Option<&Activity> {
        self.state.repositories.get(&repository.forge_id?).filter(|_| repository.poll_ms.is_none())
    }

    fn is_due(&self) -> bool {
        let has_just_started = self.started.is_some_and(|(revision, time)| {
            revision == self.settings.revision
                && time.elapsed() < RETRY_INTERVAL.min(self.settings.listing_interval())
        });
        !has_just_started && !self.pause.is_active() && self.state.is_due(&self.settings, now().0)
    }
}

impl RepositoryWorker {
    /// Reads the connections and their states. New credentials end a pause.
    pub(in crate::repositories) async fn reload_connections(
        &self,
        cache: &mut LeaderCache,
    ) -> Result<()> {
        let access = |one: &Connection| (one.created_ms, one.to_placeholder().access_digest());
        let mut all = Vec::new();
        for settings in self.all::<Connection>(CONNECTION, None).await? {
            let state = self.handle.read_connection_state(&settings).await?;
            let known = cache.connections.get(&settings.name);
            let known = known.filter(|known| access(&known.settings) == access(&settings));
            let pause = known.map(|known| known.pause.clone()).unwrap_or_default();
            let started = known.and_then(|known| known.started);
            all.push(TrackedConnection { settings: Arc::new(settings), state, pause, started });
        }
        cache.connections = all.into_iter().map(|one| (one.settings.name.clone(), one)).collect();
        Ok(())
    }

    /// Starts a task for each connection whose listing is due.
    pub(in crate::repositories) fn start_due_listings(
        &self,
        cache: &mut LeaderCache,
        tasks: &mut JoinSet<()>,
    ) {
        for (name, tracked) in &mut cache.connections {
            if tracked.is_due()
                && let Some(guard) = self.begin_work(name, Work::ListOrganisation)
            {
                tracked.started = Some((tracked.settings.revision, Instant::now()));
                let (worker, pause) = (self.clone(), tracked.pause.clone());
                let connection = Arc::clone(&tracked.settings);
                guard
                    .spawn(tasks, async move { worker.list_connection(&connection, &pause).await });
            }
        }
    }

    /// Pauses the connection of a repository if the error is a rate limit.
    pub(in crate::repositories) fn share_rate_limit(&self, name: &str, error: &StepError) {
        if let StepError::RateLimited(_, seconds) = error
            && let Some(pause) = self.with_queue(name, |queue| queue.shared_pause.clone())
        {
            pause.extend(*seconds);
        }
    }
}
