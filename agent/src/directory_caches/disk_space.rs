//! Keeps cached directories from filling the disk of an agent. On a full disk, other tasks fail, and
//! the agent can neither store the end of an attempt nor remove its files.

use std::path::Path;
use std::time::Duration;

use tenon_task::backend::Backend;
use tokio_util::sync::CancellationToken;

use super::{Cache, remove};

/// Caches leave 5 % of the disk free, but never reserve more than this number of bytes.
const MAX_RESERVE_BYTES: u64 = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const NEARLY_FULL: &str = "the agent's disk is nearly full; free some space, or cache fewer files";

fn is_nearly_full(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|disk| {
        let [total, free] = [disk.f_blocks, disk.f_bavail].map(|n| n.saturating_mul(disk.f_frsize));
        free < (total / 20).min(MAX_RESERVE_BYTES)
    })
}

/// Runs a download into `directory`. If the disk becomes nearly full, cancels `stop`, waits for the
/// end of the download, and fails.
pub(super) async fn download_within_reserve<T>(
    directory: &Path,
    stop: &CancellationToken,
    download: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let mut download = std::pin::pin!(download);
    while !is_nearly_full(directory) {
        if let Ok(done) = tokio::time::timeout(POLL_INTERVAL, &mut download).await {
            return if is_nearly_full(directory) { Err(NEARLY_FULL.to_owned()) } else { done };
        }
    }
    stop.cancel();
    drop(download.await);
    Err(NEARLY_FULL.to_owned())
}

/// Removes the directories of an attempt whose steps have ended, if the disk is nearly full.
pub(super) async fn discard_if_nearly_full(backend: &dyn Backend, caches: &mut [Cache]) {
    for cache in caches {
        let Some(dir) = cache.dir.take_if(|dir| is_nearly_full(&dir.0)) else { continue };
        NEARLY_FULL.clone_into(&mut cache.save_problem);
        dir.unlist();
        if let Err(error) = remove(backend, &dir.0).await {
            tracing::warn!(%error, "cannot remove a cached directory from a full disk");
        }
    }
}
