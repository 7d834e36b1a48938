//! Copies the needed chunks that this node's current store lacks, from its previous stores and from
//! other nodes.
//!
//! This one mechanism fills a new member, repairs a member that was down, and moves the files after
//! a change of `--blobs`. A node checks its files when it starts, when the voters change, when the
//! leader asks for it, and before each garbage collection on its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tenon_backoff::Backoff;
use tenon_blobs::{ChunkId, SnapshotId};
use tenon_fault::{Fault, Result};
use tokio::time::{Instant, sleep, timeout};

use super::Stores;
use super::needed::NeededChunks;
use crate::Handle;

/// The maximum number of chunks in one request to another node.
const BATCH_SIZE: usize = 8;
/// The number of batches that are copied at the same time.
const CONCURRENT_BATCHES: usize = 4;
/// The interval at which a node tests whether it has a quorum, and whether the voters have changed.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between log messages about the progress.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The delays before a failed copy is repeated.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// Copies missing chunks whenever there is a reason, until the node stops.
pub(super) async fn copy_when_needed(handle: &Handle) {
    let mut failures = 0;
    while handle.member().is_some() {
        let voters = handle.voters().ok();
        let copying = handle.shared.copying_chunks.lock().await;
        let check = handle.shared.copy_progress.begin_check();
        let Ok(snapshots) = handle.find_needed_snapshots().await else {
            // The node has no quorum, or is still receiving the state.
            drop(copying);
            sleep(POLL_INTERVAL).await;
            continue;
        };
        let result = handle.copy_snapshots(check, snapshots).await;
        drop(copying);
        let pause = match result {
            Ok(_) => {
                failures = 0;
                Duration::MAX
            }
            Err(error) => {
                tracing::warn!(%error, "cannot store all files of the cluster; will retry");
                failures += 1;
                RETRY_BACKOFF.delay(failures - 1)
            }
        };
        let voters_changed = async {
            while handle.voters().ok() == voters {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = timeout(pause, voters_changed) => {}
            () = handle.shared.copy_progress.check_requested.notified() => {}
        }
    }
}

/// The result of a successful copy.
pub(super) struct CompletedCopy {
    /// All chunks that the cluster needed when the copy began.
    pub needed: NeededChunks,
    /// The number of copied chunks.
    pub copied: u64,
}

impl Handle {
    /// Copies all needed chunks that the current store lacks, except those that no store has.
    pub(super) async fn copy_needed_chunks(&self) -> Result<CompletedCopy> {
        let _copying = self.shared.copying_chunks.lock().await;
        let check = self.shared.copy_progress.begin_check();
        self.copy_snapshots(check, self.find_needed_snapshots().await?).await
    }

    /// Copies the missing chunks of these snapshots, and records the result as that of `check`.
    async fn copy_snapshots(
        &self,
        check: u64,
        snapshots: BTreeSet<SnapshotId>,
    ) -> Result<CompletedCopy> {
        let progress = &self.shared.copy_progress;
        self.register_snapshots(&snapshots)
            .await
            .inspect_err(|fault| progress.end_check(check, Some(fault)))?;
        let result = self.copy_chunks_of(check, snapshots.clone()).await;
        let mut failure = result.as_ref().err().cloned();
        if failure.is_some() {
            // All members have already confirmed that they lack these snapshots. A member that has
            // failed since then can be removed without asking it again.
            let lost = self.list_lost_snapshots().await?;
            if !lost.is_empty() {
                failure = self.copy_chunks_of(check, &snapshots - &lost).await.err();
            }
        }
        progress.end_check(check, failure.as_ref());
        result
    }

    async fn copy_chunks_of(
        &self,
        check: u64,
        snapshots: BTreeSet<SnapshotId>,
    ) -> Result<CompletedCopy> {
        let needed = self.find_chunks_of(snapshots).await?;
        let (uncopied, needed) = self
            .with_stores(move |stores| {
                Ok((stores.find_uncopied(needed.ids.keys().copied())?, needed))
            })
            .await?;
        let total = uncopied.len() as u64;
        let copied = self.copy_chunks(check, uncopied, &needed).await?;
        if needed.lacks_manifest || copied < total {
            self.with_stores(Stores::check_missing_chunks_are_lost).await?;
        }
        Ok(CompletedCopy { needed: needed.into_complete()?, copied })
    }

    /// Copies as many of these chunks as possible, and returns their number. Fails at the end if a
    /// node that does not respond may have one of the others.
    async fn copy_chunks(
        &self,
        check: u64,
        ids: Vec<ChunkId>,
        needed: &NeededChunks,
    ) -> Result<u64> {
        let total = ids.len() as u64;
        if total == 0 {
            return Ok(0);
        }
        self.shared.copy_progress.set_copying(check, 0, total);
        tracing::info!(chunks = total, "copying missing files");
        // Chunks in packs can only be found through their snapshot.
        let mut groups: BTreeMap<SnapshotId, Vec<ChunkId>> = BTreeMap::new();
        for id in ids {
            groups.entry(needed.snapshots[needed.ids[&id] as usize]).or_default().push(id);
        }
        let mut batches = stream::iter(groups)
            .flat_map(|(snapshot, ids)| {
                stream::iter(ids).chunks(BATCH_SIZE).map(move |batch| (snapshot, batch))
            })
            .map(|(snapshot, batch)| self.copy_batch(snapshot, batch))
            .buffer_unordered(CONCURRENT_BATCHES);
        let mut copied = 0;
        let mut failure = None;
        let mut logged = Instant::now();
        while let Some(result) = batches.next().await {
            let (count, failure_of_node) = result?;
            copied += count;
            failure = failure.or(failure_of_node);
            self.shared.copy_progress.set_copying(check, copied, total);
            if logged.elapsed() >= LOG_INTERVAL {
                logged = Instant::now();
                tracing::info!(copied, chunks = total, "copying missing files");
            }
        }
        tracing::info!(copied, chunks = total, "finished copying missing files");
        failure.map_or(Ok(copied), Err)
    }

    /// Returns the number of copied chunks, and the error of a node that may have the others.
    async fn copy_batch(
        &self,
        snapshot: SnapshotId,
        ids: Vec<ChunkId>,
    ) -> Result<(u64, Option<Fault>)> {
        let (found, failure) = self.find_chunks(Some(snapshot), &ids).await?;
        let chunks = Vec::from_iter(found.into_values());
        let count = chunks.len() as u64;
        self.with_stores(move |stores| stores.current.chunks().put(&chunks)).await?;
        Ok((count, failure))
    }
}
