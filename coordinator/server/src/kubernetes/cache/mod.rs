//! The watch cache. It contains the current Kubernetes objects and their recent changes, so that
//! each object is read and serialised only once for all clients. Definitions, such as Pipelines,
//! are kept as text instead, because a namespace can have thousands of them.
//!
//! The cache is filled by the first request. Each later request first updates it. While clients are
//! watching, a background task also updates it whenever the coordinator reports a change.

mod load;
pub mod object;
mod state;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tenon_fault::{Fault, Result};
use tenon_node::Handle;
use tenon_service::{blocking, with_permit};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use load::{convert_stored, load_run, to_complete_object};
pub use object::CachedObject;
pub use state::{CacheState, ObjectSource, SourceObjects};

/// Minimum pause between two updates of the watch cache in the background.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a background update of the watch cache, as a multiple of the update's duration.
/// It limits the load that slow updates cause. The pause is capped at [`MAX_PAUSE`].
const PAUSE_FACTOR: u32 = 9;
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of changed objects for an incremental cache update while no client is watching.
/// Beyond this, a full reload is faster.
const MAX_UNWATCHED_CHANGES: usize = 500;

/// The watch cache: the current Kubernetes objects and their recent changes, shared by all clients.
pub struct WatchCache {
    node: Handle,
    state: RwLock<Option<CacheState>>,
    /// A single permit, which prevents two updates at the same time.
    update_permit: Arc<Semaphore>,
    /// Publishes the end position of the cache's change list. Watchers read new changes whenever it
    /// advances.
    end: watch::Sender<u64>,
    watchers: AtomicUsize,
    watcher_added: Notify,
}

/// A guard that each watching client holds. While any guard exists, the watch cache is updated in
/// the background.
pub struct WatchGuard(Arc<WatchCache>);

impl Drop for WatchGuard {
    fn drop(&mut self) {
        self.0.watchers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl WatchCache {
    /// Creates an empty watch cache. The first request fills it.
    pub fn new(node: Handle) -> Arc<WatchCache> {
        Arc::new(WatchCache {
            node,
            state: RwLock::default(),
            update_permit: Arc::new(Semaphore::new(1)),
            end: watch::Sender::new(0),
            watchers: AtomicUsize::new(0),
            watcher_added: Notify::new(),
        })
    }

    /// Updates the watch cache whenever the coordinator reports a change, as long as any client is
    /// watching. Returns when `shutdown` is cancelled.
    pub async fn follow(self: Arc<WatchCache>, shutdown: CancellationToken) {
        let following = async {
            let mut version = self.node.changes().watch();
            loop {
                if self.watchers.load(Ordering::Relaxed) == 0 {
                    self.watcher_added.notified().await;
                    continue;
                }
                let began = Instant::now();
                if let Err(error) = self.catch_up().await {
                    tracing::warn!(%error, "cannot update the watch cache");
                }
                tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE))
                    .await;
                if version.changed().await.is_err() {
                    // The channel is closed when the coordinator joins a cluster or stops. After
                    // joining, there is a new channel.
                    version = self.node.changes().watch();
                    version.mark_changed();
                }
            }
        };
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = following => {}
        }
    }

    /// Updates the watch cache, so that it includes all changes that the coordinator has applied
    /// before the call.
    pub async fn catch_up(&self) -> Result<()> {
        let wanted = self.node.changes().version();
        if self.index() >= Some(wanted) {
            return Ok(());
        }
        let update = async {
            match self.index() {
                index if index >= Some(wanted) => Ok(()),
                index => self.update(index).await,
            }
        };
        with_permit(&self.update_permit, update).await
    }

    /// Updates the watch cache even if the coordinator has reported no change. This is necessary
    /// for claims, because the coordinator does not report their changes.
    pub async fn refresh(&self) -> Result<()> {
        with_permit(&self.update_permit, async { self.update(self.index()).await }).await
    }

    async fn update(&self, since: Option<u64>) -> Result<()> {
        let node = self.node.clone();
        // Without watching clients, nobody needs the individual changes, and a rebuild is cheaper.
        let most = if self.watchers.load(Ordering::Relaxed) == 0 {
            MAX_UNWATCHED_CHANGES
        } else {
            usize::MAX
        };
        let (loaded, is_all) = blocking(move || {
            if let Some(since) = since
                && let Some(loaded) = load::load_changes(&node, since, most)?
            {
                return Ok((loaded, false));
            }
            Ok((load::load_all(&node)?, true))
        })
        .await?;
        let end = {
            let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
            match &mut *state {
                Some(state) if !is_all => {
                    state.apply(loaded.index, loaded.found);
                    state.remove_old_runs();
                }
                state => {
                    // Positions after a rebuild begin with a gap. It tells watching clients that
                    // they have missed changes.
                    let first = state.as_ref().map_or(0, |state| state.end() + 1);
                    *state = Some(CacheState::new(loaded.index, first, loaded.found));
                }
            }
            state.as_ref().map_or(0, CacheState::end)
        };
        self.end.send_if_modified(|known| std::mem::replace(known, end) != end);
        Ok(())
    }

    fn index(&self) -> Option<u64> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        state.as_ref().map(CacheState::index)
    }

    /// Calls `read` with the content of the watch cache. Fails if the cache was never filled.
    pub fn read<T>(&self, read: impl FnOnce(&CacheState) -> T) -> Result<T> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let state = state.as_ref().ok_or_else(|| Fault::internal("the watch cache is empty"))?;
        Ok(read(state))
    }

    /// Registers a watcher. Returns a channel with the end position of the change list, and a guard
    /// that keeps background updates running until it is dropped.
    pub fn watch(self: &Arc<WatchCache>) -> (watch::Receiver<u64>, WatchGuard) {
        self.watchers.fetch_add(1, Ordering::Relaxed);
        self.watcher_added.notify_one();
        (self.end.subscribe(), WatchGuard(self.clone()))
    }
}

#[cfg(test)]
mod tests;
