//! Transfers the snapshots of cached directories to and from a chunk store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenon_blobs::{ChunkStore, Error, LocalStore, Options};
use tenon_task::transfers::Patience;

/// The disk space in bytes that the caches of a local run leave free.
const MIN_FREE_BYTES: u64 = 1_000_000_000;
/// The maximum time to wait while another process uses the local chunk store.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// The chunk store of the cluster, or the directory of the store for local runs.
#[derive(Clone)]
pub(super) struct Store {
    pub cluster: Option<Arc<dyn ChunkStore>>,
    pub local_directory: String,
}

impl Store {
    /// Runs a save or a restore. `patience` must be that of the cluster's store.
    pub async fn transfer<T: Send + 'static>(
        self,
        patience: &Patience,
        work: impl Fn(&dyn ChunkStore, &Options) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, String> {
        if self.cluster.is_none() && self.local_directory.is_empty() {
            return Err("this agent has no storage for caches".to_owned());
        }
        let done = patience.retry(None, move |options| work(&*self.open()?, options));
        done.await.map_err(|error| format!("{error} [{}]", error.code()))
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
