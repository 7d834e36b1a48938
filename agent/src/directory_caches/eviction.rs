//! Removes the directories in an agent's pools, if they exceed its limits or the user clears them.

use std::path::Path;
use std::time::Duration;

use tenon_confined::ConfinedDir;
use tenon_task::backend::Backend;
use tenon_task::directories::entries;
use tenon_task::housekeeping::pools::lock_evicted;
use tenon_task::pool::{POOLS_DIR, PoolEntry, last_use};

use super::entry::{CacheDir, POOL_PREFIX};
use super::{blocking, remove};

/// The name of the file whose time tells when local runs have last evicted directories.
const EVICTED_FILE: &str = "pools-evicted";
const LOCAL_EVICTION_INTERVAL: Duration = Duration::from_secs(3600);

/// Removes the pooled directories that exceed the limits of the agent. Returns their number.
pub(crate) async fn evict(backend: &dyn Backend, floor: u64) -> usize {
    let Some(data_dir) = backend.data_dir().map(Path::to_owned) else { return 0 };
    let evicted = blocking(move || Ok(lock_evicted(&data_dir, floor))).await.unwrap_or_default();
    let mut count = 0;
    for entry in evicted {
        CacheDir(entry.path().to_owned()).unlist();
        match remove(backend, entry.path()).await {
            Ok(()) => count += 1,
            Err(error) => {
                tracing::warn!(path = %entry.path().display(), %error, "cannot evict a directory");
            }
        }
    }
    count
}

/// Evicts directories unless another process has done so recently. Local runs call this, because
/// they have no housekeeping.
pub(crate) async fn evict_if_due(backend: &dyn Backend) {
    let Some(data_dir) = backend.data_dir() else { return };
    let age = last_use(&data_dir.join(EVICTED_FILE)).and_then(|time| time.elapsed().ok());
    if age.is_none_or(|age| age > LOCAL_EVICTION_INTERVAL)
        && last_use(&data_dir.join(POOLS_DIR)).is_some()
        && ConfinedDir::open(data_dir).and_then(|it| it.write(EVICTED_FILE, b"", 0o600)).is_ok()
    {
        evict(backend, 0).await;
    }
}

/// Removes the cached directories in an agent's directory that no attempt is using. Returns their
/// number. A directory with files of other users may remain, but is never used again.
pub async fn clear(data_dir: &Path) -> usize {
    let pools = entries(&data_dir.join(POOLS_DIR)).unwrap_or_default();
    let mut count = 0;
    for pool in pools.iter().filter(|it| it.file_name().to_string_lossy().starts_with(POOL_PREFIX))
    {
        for found in entries(&pool.path()).unwrap_or_default() {
            let Some(entry) = PoolEntry::try_lock(&found.path()) else { continue };
            CacheDir(entry.path().to_owned()).unlist();
            match crate::local_claims::remove(data_dir, entry.path()).await {
                Ok(()) => count += 1,
                Err(error) => tracing::warn!(%error, "cannot remove a cached directory"),
            }
        }
    }
    count
}
