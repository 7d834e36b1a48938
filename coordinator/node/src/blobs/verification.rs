//! Reads the whole content of snapshots that an attempt or a download could not read.
//!
//! A report is only a reason to look. A store treats a chunk as absent once a coordinator has read
//! it and found it damaged, so [`super::presence`] then decides whether the snapshot is lost, and the
//! next save stores the chunk again.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, SnapshotId, sorted_chunks_of};
use tenon_fault::Result;
use tenon_service::blocking;
use tokio_util::sync::CancellationToken;

use super::Stores;
use super::presence::PresentObjects;
use crate::Handle;
use crate::chunks::to_fault;

/// The number of chunks that are read at once.
const BATCH_SIZE: usize = 8;
/// The time for which a snapshot that is still lost is not read again.
const REREAD_INTERVAL: Duration = Duration::from_mins(10);
/// The maximum number of lost snapshots that a node remembers.
const MAX_LOST_SNAPSHOTS: usize = 10_000;
/// The number of recently started downloads that a node remembers.
const MAX_RECENT_DOWNLOADS: usize = 32;

/// A node's memory of its verifications and downloads.
#[derive(Default)]
pub(crate) struct Verifications {
    lost: Mutex<HashMap<SnapshotId, Loss>>,
    /// The snapshots whose roots clients have requested, with the latest one at the front.
    downloads: Mutex<VecDeque<SnapshotId>>,
}

/// The result of a verification that has found a snapshot incomplete.
#[derive(Clone, Copy)]
struct Loss {
    time: Instant,
    /// Whether the manifest was unreadable, so that the chunks of the files were not read.
    lacks_manifest: bool,
}

impl Handle {
    /// Records that a client has downloaded these chunks. A download begins with the root alone, and
    /// its later requests do not name the snapshot.
    pub async fn note_download(&self, chunks: &[EncodedChunk]) -> Result<()> {
        let [chunk] = chunks else { return Ok(()) };
        let (chunk, snapshot) = (chunk.clone(), SnapshotId(chunk.id));
        if blocking(move || Ok(chunk.is_snapshot_root())).await? {
            let mut downloads = lock(&self.shared.verifications.downloads);
            downloads.retain(|other| *other != snapshot);
            downloads.push_front(snapshot);
            downloads.truncate(MAX_RECENT_DOWNLOADS);
        }
        Ok(())
    }

    /// Returns the snapshots whose download may have failed because of one of these chunks.
    pub(super) async fn find_failed_downloads(
        &self,
        ids: BTreeSet<ChunkId>,
    ) -> Result<BTreeSet<SnapshotId>> {
        let needed = self.find_needed_snapshots().await?;
        let mut failed: BTreeSet<SnapshotId> =
            ids.iter().map(|id| SnapshotId(*id)).filter(|root| needed.contains(root)).collect();
        let recent = lock(&self.shared.verifications.downloads).clone();
        for snapshot in recent {
            let is_affected = match self.read_chunk_ids(snapshot).await? {
                Some(chunks) => ids.iter().any(|id| chunks.binary_search(id).is_ok()),
                None => needed.contains(&snapshot),
            };
            failed.extend(is_affected.then_some(snapshot));
        }
        Ok(failed)
    }

    /// Verifies a snapshot, unless a recent verification has found it lost and it still is. Returns
    /// whether this call has found it incomplete.
    pub(super) async fn verify_suspect(&self, snapshot: SnapshotId) -> Result<bool> {
        let loss = lock(&self.shared.verifications.lost).get(&snapshot).copied();
        if loss.is_some_and(|loss| loss.time.elapsed() < REREAD_INTERVAL)
            && self.is_snapshot_lost(snapshot, &mut PresentObjects::default()).await?
        {
            return Ok(false);
        }
        Ok(!self.verify_snapshot(snapshot).await?)
    }

    /// Returns whether a lost snapshot, whose chunks all exist again, is intact. Reads its files if a
    /// lost manifest has kept them from being verified, because a save does not replace these chunks.
    pub(super) async fn confirm_repair(&self, snapshot: SnapshotId) -> Result<bool> {
        let loss = lock(&self.shared.verifications.lost).get(&snapshot).copied();
        if loss.is_some_and(|loss| loss.lacks_manifest) {
            return self.verify_snapshot(snapshot).await;
        }
        lock(&self.shared.verifications.lost).remove(&snapshot);
        Ok(true)
    }

    /// Reads all chunks of a snapshot, and returns whether each has an intact copy.
    async fn verify_snapshot(&self, snapshot: SnapshotId) -> Result<bool> {
        let mut lacks_manifest = false;
        let is_intact = if self.verify_packs(snapshot).await? {
            true
        } else if let Some(ids) = self.read_chunk_ids(snapshot).await? {
            self.verify_chunks(snapshot, ids).await?
        } else {
            lacks_manifest = true;
            false
        };
        let mut lost = lock(&self.shared.verifications.lost);
        lost.remove(&snapshot);
        if !is_intact {
            tracing::warn!(%snapshot, "stored files are damaged or missing");
            if lost.len() >= MAX_LOST_SNAPSHOTS {
                lost.clear();
            }
            lost.insert(snapshot, Loss { time: Instant::now(), lacks_manifest });
        }
        Ok(is_intact)
    }

    /// Returns whether the current store, or else a previous one, has the snapshot in intact packs.
    async fn verify_packs(&self, snapshot: SnapshotId) -> Result<bool> {
        let abandoned = CancellationToken::new();
        let _cancel_on_drop = abandoned.clone().drop_guard();
        self.with_stores(move |stores| {
            for store in stores.object_stores() {
                if store.verify_packs(snapshot, &|| abandoned.is_cancelled())? {
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await
    }

    /// Returns the sorted IDs of a snapshot's chunks, or `None` if a part of its manifest is lost.
    async fn read_chunk_ids(&self, snapshot: SnapshotId) -> Result<Option<Vec<ChunkId>>> {
        let read = move |store: &dyn ChunkStore| Ok(sorted_chunks_of(snapshot, store));
        match self.read_manifest(read).await? {
            Ok(ids) => Ok(Some(ids)),
            Err(Error::Missing { .. } | Error::Damaged { .. }) => Ok(None),
            // The snapshot is stored as it was saved, but it is invalid.
            Err(Error::Manifest { .. } | Error::TooLarge { .. }) => Ok(Some(Vec::new())),
            Err(error) => Err(to_fault(&error)),
        }
    }

    /// Reads the chunks that are not in intact packs, and returns whether each has an intact copy.
    /// If only another member has one, it replaces the chunk on this node's disk.
    async fn verify_chunks(&self, snapshot: SnapshotId, ids: Vec<ChunkId>) -> Result<bool> {
        let select_unpacked = move |stores: &Stores| match stores.shared() {
            Some(store) => store.filter_unpacked(snapshot, &ids),
            None => Ok(ids),
        };
        let ids = self.with_stores(select_unpacked).await?;
        let (mut is_intact, mut failure) = (true, None);
        for batch in ids.chunks(BATCH_SIZE) {
            let (found, fault) = self.find_chunks(Some(snapshot), batch).await?;
            is_intact &= found.len() == batch.len();
            if self.has_object_store() {
                fault.map_or(Ok(()), Err)?;
                continue;
            }
            // The other chunks on this disk are checked even if a member is down.
            failure = failure.or(fault);
            let chunks = Vec::from_iter(found.into_values());
            let repair = self.with_stores(move |stores| stores.current.chunks().put(&chunks));
            if let Err(error) = repair.await {
                tracing::warn!(%error, "cannot replace damaged chunks on this disk");
            }
        }
        failure.map_or(Ok(is_intact), Err)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
