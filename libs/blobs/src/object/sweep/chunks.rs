//! Deletes the chunks that are objects of their own, and that no needed snapshot contains.
//!
//! A save can write a listed chunk again, so the age of each chunk is requested once more
//! immediately before its deletion.

use std::collections::{BTreeSet, HashSet};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use futures_util::future::join_all;
use object_store::ObjectStoreExt as _;
use tokio::time::timeout;

use super::{GRACE_SECONDS, Sweep};
use crate::object::{CHUNKS, MAX_CONCURRENT_REQUESTS, ObjectStore, REFRESH_AGE, is_not_found, now};
use crate::{ChunkId, EncodedChunk, Result, chunks_of};

/// The minimum age in seconds at which a chunk is deleted. Saves reuse chunks up to [`REFRESH_AGE`].
const MIN_AGE_SECONDS: i64 = REFRESH_AGE.as_secs() as i64 + GRACE_SECONDS;
/// The timeout for checking and deleting a chunk. Object stores cannot do both atomically, so a write
/// by another process in between is lost. Without a timeout, a deletion could be retried for minutes.
const DELETION_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps this process from writing a chunk between the last check of its age and its deletion.
/// There is one lock for each first byte of an ID, so that a deletion delays few writes.
pub(crate) struct DeletionLocks(Vec<RwLock<()>>);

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

    /// Prevents writes of this chunk, and of all others with its lock, until the result is dropped.
    pub fn exclude_writes(&self, id: &ChunkId) -> RwLockWriteGuard<'_, ()> {
        self.0[lock_index(id)].write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn lock_index(id: &ChunkId) -> usize {
    usize::from(id.0[0])
}

impl Sweep<'_> {
    pub(super) fn delete_chunks(&mut self) -> Result<()> {
        let began = now();
        // The manifests are only read if there is an old chunk.
        let mut needed: Option<HashSet<ChunkId>> = None;
        for page in self.store.list_pages(CHUNKS) {
            let mut old = page?;
            old.retain(|it| {
                !self.is_protected(it.last_modified.timestamp(), MIN_AGE_SECONDS, began)
            });
            if old.is_empty() {
                continue;
            }
            let needed = match &needed {
                Some(needed) => needed,
                None => needed.insert(self.find_needed_chunks()?),
            };
            let ids = old.iter().filter_map(|object| object.location.filename()?.parse().ok());
            let unneeded: BTreeSet<ChunkId> = ids.filter(|id| !needed.contains(id)).collect();
            if self.others.has_unknown && !unneeded.is_empty() {
                self.outcome.blocked_by = Some(self.store.unknown_cluster_url());
                break;
            }
            if !self.delete_unneeded(&Vec::from_iter(unneeded), began - MIN_AGE_SECONDS)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns the chunks of the needed snapshots, except those that are only stored in packs.
    fn find_needed_chunks(&self) -> Result<HashSet<ChunkId>> {
        let mut needed = HashSet::new();
        for snapshot in &self.needed {
            match chunks_of(*snapshot, self.store, &mut |id| _ = needed.insert(id)) {
                Err(error) if !error.is_broken_snapshot() => return Err(error),
                _ => {}
            }
        }
        Ok(needed)
    }

    /// Returns whether the sweep can continue. `ids` must be sorted.
    fn delete_unneeded(&mut self, ids: &[ChunkId], cutoff: i64) -> Result<bool> {
        let groups = ids.chunk_by(|left, right| lock_index(left) == lock_index(right));
        for batch in groups.flat_map(|group| group.chunks(MAX_CONCURRENT_REQUESTS)) {
            if self.must_stop()? {
                return Ok(false);
            }
            let _no_writes = self.store.deletion_locks.exclude_writes(&batch[0]);
            match self.store.delete_if_written_before(cutoff, batch) {
                Ok(count) => self.outcome.deleted += count,
                Err(error) => self.failure = Some(error),
            }
        }
        Ok(true)
    }
}

impl ObjectStore {
    /// Deletes those chunks that are still older than `cutoff`, and returns their number.
    pub(in crate::object) fn delete_if_written_before(
        &self,
        cutoff: i64,
        ids: &[ChunkId],
    ) -> Result<u64> {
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
