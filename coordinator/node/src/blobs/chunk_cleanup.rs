//! Deletion of workspace chunks that are no longer needed, and copying of missing ones.
//!
//! Each node regularly compares its chunks with the replicated state. It fetches missing chunks
//! from other nodes. [`super::owners`] determines which snapshots are needed. Chunks that were stored
//! or requested recently are always kept, because their snapshot may not be known yet.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::Weak;
use std::time::Duration;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, SnapshotId, chunks_of};
use tenon_consensus::Role;
use tenon_fault::Result;
use tenon_replica::coordinator::Request;
use tenon_replica::wall_clock::now;

use super::cluster::ClusterChunks;
use super::{Blobs, Handle};
use crate::blocking;
use crate::chunks::to_fault;
use crate::node::Shared;

/// The minimum age at which a chunk may be deleted from an object store. It must exceed one week,
/// after which agents upload a chunk again.
///
/// It is used instead of `NodeOptions::unasked`, because an object store does not track accesses.
const MIN_OBJECT_AGE: Duration = Duration::from_secs(9 * 24 * 3600);
/// The timeout, in milliseconds, for confirming that this node's state is up to date before it
/// deletes chunks.
const CONFIRM_TIMEOUT_MS: i64 = 10_000;
/// The maximum number of chunks that are fetched from other nodes at once.
const MAX_FETCHED_CHUNKS: usize = 8;

/// Regularly deletes unneeded workspace chunks, and copies missing ones from other nodes, until the
/// node stops.
pub(crate) async fn maintain_chunks(node: Weak<Shared>) {
    let Some(shared) = node.upgrade() else { return };
    let every = shared.options.sweep_every;
    drop(shared);
    loop {
        tokio::time::sleep(every).await;
        let Some(shared) = node.upgrade() else { return };
        let handle = Handle { shared };
        if handle.member().is_none_or(|member| *member.ended.borrow()) {
            return;
        }
        match handle.clean_up_chunks().await {
            Ok(()) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot delete unneeded workspace chunks; will retry");
            }
        }
    }
}

impl Handle {
    /// Checks the shared object store, if there is one, by writing a test chunk.
    ///
    /// A failure is logged right away, rather than surfacing when a task saves its workspace. It is
    /// not fatal, because nothing else needs the store.
    pub(super) async fn check_shared_store(&self) {
        let Some(member) = self.member() else { return };
        let Blobs::Shared(store) = member.blobs.clone() else { return };
        let put = move || EncodedChunk::new(b"tenon").and_then(|chunk| store.put(&[chunk]));
        let tried = blocking(move || put().map_err(|error| to_fault(&error))).await;
        if let Err(error) = tried {
            tracing::warn!(%error, "cannot save workspaces in the object store; check --blobs and its credentials");
        }
    }

    /// Fetches missing workspace chunks from other nodes, and deletes chunks that are no longer
    /// needed.
    pub async fn clean_up_chunks(&self) -> Result<()> {
        let member = self.require_member()?;
        // The state of this node must be current, because chunks of unknown snapshots would be
        // deleted.
        self.request(Request::Read, now().plus_millis(CONFIRM_TIMEOUT_MS)).await?;
        let leads = member.standing.raft().role == Role::Leader;
        if leads && let Err(error) = self.remove_expired_artifacts().await {
            tracing::warn!(%error, "cannot remove expired artifacts; will retry");
        }
        if leads && let Err(error) = self.remove_expired_directories().await {
            tracing::warn!(%error, "cannot remove unused cached directories; will retry");
        }
        if matches!(member.blobs, Blobs::Shared(_)) && !leads {
            return Ok(());
        }
        let mut needed = BTreeSet::new();
        let handle = self.clone();
        blocking(move || {
            handle.visit_snapshots(&mut |_, snapshot| {
                needed.insert(snapshot);
                ControlFlow::Continue(())
            })?;
            handle.delete_unneeded(&member.blobs, &needed).map_err(|error| to_fault(&error))
        })
        .await
    }

    fn delete_unneeded(
        &self,
        blobs: &Blobs,
        needed: &BTreeSet<SnapshotId>,
    ) -> tenon_blobs::Result<()> {
        let cluster = ClusterChunks::new(self);
        let mut live: HashSet<ChunkId> = HashSet::new();
        for snapshot in needed {
            let result = chunks_of(*snapshot, &cluster, &mut |id| {
                live.insert(id);
            });
            match result {
                Ok(()) => {}
                Err(
                    error @ (Error::Missing { .. }
                    | Error::Damaged { .. }
                    | Error::Manifest { .. }
                    | Error::TooLarge { .. }),
                ) => {
                    tracing::warn!(%snapshot, %error, "a workspace snapshot is damaged, incomplete or too large");
                }
                Err(error) => return Err(error),
            }
        }
        match blobs {
            Blobs::Own(store) => {
                self.fetch_missing(&**store, &cluster, &live)?;
                let unasked = self.shared.options.unasked;
                let swept = store.sweep(&|id| live.contains(id), unasked)?;
                if swept.chunks > 0 {
                    tracing::info!(chunks = swept.chunks, bytes = swept.freed, "removed chunks");
                }
            }
            Blobs::Shared(store) => {
                store.sweep(&|id| live.contains(id), MIN_OBJECT_AGE)?;
            }
        }
        Ok(())
    }

    /// Fetches chunks that this node lacks because it was down or is new.
    fn fetch_missing(
        &self,
        own: &dyn ChunkStore,
        cluster: &ClusterChunks,
        live: &HashSet<ChunkId>,
    ) -> tenon_blobs::Result<()> {
        let live: Vec<ChunkId> = live.iter().copied().collect();
        for ids in own.missing(&live)?.chunks(MAX_FETCHED_CHUNKS) {
            match cluster.get(ids) {
                Ok(chunks) => own.put(&chunks)?,
                // No node has the chunk, so it cannot be copied.
                Err(Error::Missing { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
