//! Garbage collection in an object store: deletes old chunks that no registered cluster needs.
//!
//! Listing a large store takes minutes, during which a save can write a listed chunk again. The
//! listing therefore only finds candidates. Their use is determined after it, and the age of each
//! chunk is requested again immediately before its deletion.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::join_all;
use object_store::ObjectStoreExt as _;
use tokio::time::timeout;

use super::registrations::OtherCluster;
use super::{MAX_CONCURRENT_REQUESTS, ObjectStore, REFRESH_AGE, is_not_found, now};
use crate::{ChunkId, EncodedChunk, Result, chunks_of};

/// The time in seconds within which a save must be complete, and its snapshot registered.
const GRACE_SECONDS: i64 = Duration::from_hours(2 * 24).as_secs() as i64;
/// The minimum age in seconds at which a chunk is deleted. Saves reuse chunks up to [`REFRESH_AGE`].
const MIN_AGE_SECONDS: i64 = REFRESH_AGE.as_secs() as i64 + GRACE_SECONDS;
/// The timeout for checking and deleting a chunk. Object stores cannot do both atomically, so a write
/// by another process in between is lost. Without a timeout, a deletion could be retried for minutes.
const DELETION_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a garbage collection in an object store.
#[derive(Debug, PartialEq, Eq)]
pub enum SweepOutcome {
    /// This number of chunks was deleted.
    Deleted(u64),
    /// Nothing was deleted, because the file at this URL records a cluster with unknown needs.
    BlockedBy(String),
}

/// Keeps this process from writing a chunk between the last check of its age and its deletion.
/// There is one lock for each first byte of an ID, so that a deletion delays few writes.
pub(super) struct DeletionLocks(Vec<RwLock<()>>);

impl DeletionLocks {
    pub fn new() -> DeletionLocks {
        DeletionLocks((0..=u8::MAX).map(|_| RwLock::default()).collect())
    }

    /// Prevents the deletion of these chunks until the result is dropped.
    pub fn protect(&self, chunks: &[EncodedChunk]) -> Vec<RwLockReadGuard<'_, ()>> {
        let groups: BTreeSet<usize> = chunks.iter().map(|chunk| lock_index(&chunk.id)).collect();
        let lock = |index: usize| self.0[index].read().unwrap_or_else(PoisonError::into_inner);
        groups.into_iter().map(lock).collect()
    }
}

fn lock_index(id: &ChunkId) -> usize {
    usize::from(id.0[0])
}

impl ObjectStore {
    /// Deletes the chunks that are older than nine days, unless a cluster needs them.
    /// `find_needed` must return the chunks that the calling `cluster` needs at that moment.
    pub fn sweep(
        &self,
        cluster: &str,
        find_needed: &dyn Fn() -> Result<HashSet<ChunkId>>,
    ) -> Result<SweepOutcome> {
        let cutoff = now() - MIN_AGE_SECONDS;
        let mut candidates = self.list_written_before(cutoff)?;
        if !candidates.is_empty() {
            let needed = find_needed()?;
            candidates.retain(|id, _| !needed.contains(id));
        }
        if candidates.is_empty() {
            return Ok(SweepOutcome::Deleted(0));
        }
        let Some(others) = self.read_other_clusters(cluster)? else {
            return Ok(SweepOutcome::BlockedBy(self.unknown_cluster_url()));
        };
        for other in &others {
            self.spare_chunks_of(other, &mut candidates)?;
        }
        let unneeded: Vec<ChunkId> = candidates.into_keys().collect();
        let groups = unneeded.chunk_by(|left, right| lock_index(left) == lock_index(right));
        let mut deleted = 0;
        let mut failure = None;
        for batch in groups.flat_map(|group| group.chunks(MAX_CONCURRENT_REQUESTS)) {
            // A cluster that is being restored relies on old chunks without writing them again.
            if self.has_new_cluster(cluster, &others)? {
                break;
            }
            let lock = &self.deletion_locks.0[lock_index(&batch[0])];
            let _no_writes = lock.write().unwrap_or_else(PoisonError::into_inner);
            match self.delete_if_written_before(cutoff, batch) {
                Ok(count) => deleted += count,
                // One protected object must not keep all others from being deleted.
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(SweepOutcome::Deleted(deleted)), Err)
    }

    /// Returns the chunks from before `cutoff`, each with the time of its last write.
    fn list_written_before(&self, cutoff: i64) -> Result<BTreeMap<ChunkId, i64>> {
        let (objects, chunks) = (self.objects.clone(), self.root.clone().join("chunks"));
        self.wait("list the chunks", async move {
            let mut old = BTreeMap::new();
            let mut listed = objects.list(Some(&chunks));
            while let Some(object) = listed.try_next().await? {
                let written = object.last_modified.timestamp();
                if written < cutoff
                    && let Some(id) = object.location.filename().and_then(|name| name.parse().ok())
                {
                    old.insert(id, written);
                }
            }
            Ok(old)
        })
    }

    /// Removes the chunks that another cluster may need from `candidates`.
    fn spare_chunks_of(
        &self,
        other: &OtherCluster,
        candidates: &mut BTreeMap<ChunkId, i64>,
    ) -> Result<()> {
        // If the cluster is stopped, its last snapshots are not in its registration. They consist
        // of chunks that were written during this period.
        let unregistered = other.updated - MIN_AGE_SECONDS..=other.updated + GRACE_SECONDS;
        candidates.retain(|_, written| !unregistered.contains(written));
        for snapshot in &other.snapshots {
            match chunks_of(*snapshot, self, &mut |id| _ = candidates.remove(&id)) {
                Err(error) if !error.is_broken_snapshot() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes those chunks that are still older than `cutoff`, and returns their number.
    fn delete_if_written_before(&self, cutoff: i64, ids: &[ChunkId]) -> Result<u64> {
        let deletions = ids.iter().map(|id| {
            let (objects, path) = (self.objects.clone(), self.path(id));
            let deletion = async move {
                let deleted = match objects.head(&path).await {
                    Ok(object) if object.last_modified.timestamp() >= cutoff => Ok(0),
                    Ok(_) => objects.delete(&path).await.map(|()| 1_u64),
                    Err(error) => Err(error),
                };
                deleted.or_else(|error| if is_not_found(&error) { Ok(0) } else { Err(error) })
            };
            async move {
                timeout(DELETION_TIMEOUT, deletion).await.unwrap_or_else(|elapsed| {
                    Err(object_store::Error::Generic { store: "timeout", source: elapsed.into() })
                })
            }
        });
        let deletions: Vec<_> = deletions.collect();
        self.wait(
            "delete unneeded chunks",
            async move { join_all(deletions).await.into_iter().sum() },
        )
    }
}

#[cfg(test)]
mod tests;
