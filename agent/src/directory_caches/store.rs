//! Transfers the snapshots of cached directories to and from a chunk store.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tenon_blobs::{ChunkStore, Error, LocalStore, Options};
use tenon_task::lease::LeaseView;
use tokio_util::sync::CancellationToken;

/// The disk space in bytes that the caches of a local run leave free.
const MIN_FREE_BYTES: u64 = 1_000_000_000;
/// The maximum time to wait while another process uses the local chunk store.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of retries of a transfer that makes no progress.
const MAX_RETRIES: u32 = 5;

/// The chunk store of the cluster, or the directory of the store for local runs.
#[derive(Clone)]
pub(super) struct Store {
    pub cluster: Option<Arc<dyn ChunkStore>>,
    pub local_directory: String,
}

impl Store {
    /// Runs a save or a restore. It is retried only a few times, because a task can run without its
    /// cache.
    pub async fn transfer<T: Send + 'static>(
        self,
        stop: &CancellationToken,
        lease: &LeaseView,
        work: impl Fn(&dyn ChunkStore, &Options) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, String> {
        if self.cluster.is_none() && self.local_directory.is_empty() {
            return Err("this agent has no storage for caches".to_owned());
        }
        let (retries, most_restored) = (AtomicU32::new(0), AtomicU64::new(0));
        let done = tenon_task::transfers::retry(stop, lease, None, move |options| {
            let done = self.open().and_then(|store| work(&*store, options));
            if options.progress.has_advanced(&most_restored) {
                retries.store(0, Ordering::Relaxed);
            }
            match done {
                Err(error @ (Error::NoSpace { .. } | Error::Locked { .. })) => Ok(Err(error)),
                Err(error) if retries.fetch_add(1, Ordering::Relaxed) < MAX_RETRIES => Err(error),
                done => Ok(done),
            }
        });
        done.await.and_then(|done| done).map_err(|error| format!("{error} [{}]", error.code()))
    }

    fn open(&self) -> Result<Arc<dyn ChunkStore>, Error> {
        if let Some(store) = &self.cluster {
            return Ok(store.clone());
        }
        let directory = Path::new(&self.local_directory);
        let store: Arc<dyn ChunkStore> =
            LocalStore::open_shared(directory, MIN_FREE_BYTES, STORE_TIMEOUT)?;
        Ok(store)
    }
}
