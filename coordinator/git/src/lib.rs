//! The repositories, schedules and listeners of a coordinator, which start runs without a user.
//!
//! [`GitService`] reaches the cluster only through [`Cluster`]. The cluster in turn asks
//! [`GitState`] about the credentials of runs, through [`tenon_service::Repositories`].

#![forbid(unsafe_code)]

mod failed_starts;
mod guards;
pub mod listeners;
pub mod repositories;
pub mod schedules;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tenon_fault::Result;
use tenon_limits::Pool;
use tenon_replica::replica::Changes;
use tenon_service::namespace_slots::new_slots;
use tenon_service::{Cluster, ClusterState, ReadState};

use crate::listeners::ListenerIndex;
use crate::repositories::file_cache::FileCache;
use crate::repositories::tokens::TokenCache;
use crate::repositories::verdict_cache::VerdictCache;

/// The caches and limits of one coordinator. Clones share them.
#[derive(Clone)]
pub struct GitState(Arc<Shared>);

struct Shared {
    listeners: ListenerIndex,
    forge_tokens: TokenCache,
    pipeline_files: FileCache,
    verdicts: VerdictCache,
    /// Limits the commits that are read for requests and schedules at the same time.
    fetch_slots: Pool<String>,
    /// Limits the webhook deliveries with large pipeline files that are in memory at the same time.
    delivery_slots: Pool<String>,
}

impl Default for GitState {
    fn default() -> GitState {
        GitState(Arc::new(Shared {
            listeners: ListenerIndex::default(),
            forge_tokens: TokenCache::default(),
            pipeline_files: FileCache::default(),
            verdicts: VerdictCache::default(),
            fetch_slots: new_slots(),
            delivery_slots: new_slots(),
        }))
    }
}

impl GitState {
    /// Returns the service for the coordinator that was started with this state.
    pub fn connect(&self, cluster: Arc<dyn Cluster>) -> GitService {
        GitService { cluster, shared: Arc::clone(&self.0) }
    }
}

/// A handle to the repositories, schedules and listeners of a coordinator. Cheap to clone.
#[derive(Clone)]
pub struct GitService {
    cluster: Arc<dyn Cluster>,
    shared: Arc<Shared>,
}

impl ReadState for GitService {
    fn state(&self) -> Result<Arc<ClusterState>> {
        self.cluster.state()
    }
}

impl GitService {
    /// Returns the recent changes of runs and stored objects. Without a cluster, there are none.
    fn changes(&self) -> Changes {
        self.state().map_or_else(|_| Changes::after(0), |state| state.changes.clone())
    }
}
