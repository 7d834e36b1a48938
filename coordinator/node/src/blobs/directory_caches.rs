//! A node's access to the table of cached directories, and their expiry.

use std::time::Duration;

use tenon_fault::Result;
use tenon_replica::command::{ChangeDirectoryCaches, DirectoryCacheChange};
use tenon_replica::directory_caches::CacheTable;
use tenon_replica::wall_clock::now;
use tokio::time::Instant;

use crate::Handle;
use crate::membership::stopping_error;

/// The timeout for the command that removes expired directories.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle {
    /// Calls `read` with this node's table of cached directories.
    pub async fn read_directory_caches<T: Send + 'static>(
        &self,
        read: impl FnOnce(&CacheTable) -> T + Send + 'static,
    ) -> Result<T> {
        let result = self.query(|coordinator| read(coordinator.replica().directory_caches()));
        result.await.ok_or_else(stopping_error)
    }

    /// Removes the cached directories that have been unused for too long.
    pub(super) async fn remove_expired_directories(&self) -> Result<()> {
        if self.read_directory_caches(|table| table.has_expired(now())).await? {
            let expire =
                ChangeDirectoryCaches { time: now(), change: DirectoryCacheChange::Expire };
            self.perform(expire.into(), Instant::now() + EXPIRY_TIMEOUT).await?;
        }
        Ok(())
    }
}
