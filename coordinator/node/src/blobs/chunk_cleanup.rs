//! Deletion of workspace chunks that are no longer needed.
//!
//! Each node regularly compares the chunks on its disk with the replicated state, and the leader
//! does so for an object store. Chunks that were stored or requested recently are always kept,
//! because their snapshot may not be known yet.

use std::sync::Weak;
use std::time::{Duration, Instant};

use tenon_blobs::{ChunkId, SweepOutcome};
use tenon_consensus::Role;
use tenon_fault::Result;

use super::copies::copy_when_needed;
use super::stores::{Store, Stores};
use crate::Handle;
use crate::node::Shared;

/// The timeout for confirming that this node's state is current before it removes expired records.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Copies missing workspace chunks and deletes unneeded ones, until the node stops.
pub(crate) async fn maintain_chunks(node: Weak<Shared>) {
    let Some((handle, member)) = Handle::if_running(&node) else { return };
    let mut ended = member.ended.clone();
    drop(member);
    let clean_up_regularly = async {
        let mut last_sweep: Option<Instant> = None;
        loop {
            tokio::time::sleep(handle.options().sweep_every).await;
            let is_due =
                last_sweep.is_none_or(|last| last.elapsed() >= handle.full_check_interval());
            match handle.clean_up(is_due).await {
                Ok(true) => last_sweep = Some(Instant::now()),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot delete unneeded workspace chunks; will retry");
                }
            }
        }
    };
    tokio::select! {
        () = copy_when_needed(&handle) => {}
        () = clean_up_regularly => {}
        () = async { _ = ended.wait_for(|ended| *ended).await.is_ok(); } => {}
    }
}

impl Handle {
    /// Copies missing workspace chunks, and deletes chunks that are no longer needed.
    pub async fn clean_up_chunks(&self) -> Result<()> {
        self.clean_up(true).await.map(drop)
    }

    /// Returns whether this node has cleaned up the object store.
    async fn clean_up(&self, includes_object_store: bool) -> Result<bool> {
        let member = self.require_member()?;
        self.read_barrier(tokio::time::Instant::now() + CONFIRM_TIMEOUT).await?;
        let leads = member.standing.raft().role == Role::Leader;
        if leads && let Err(error) = self.remove_expired_artifacts().await {
            tracing::warn!(%error, "cannot remove expired artifacts; will retry");
        }
        if leads && let Err(error) = self.remove_expired_directories().await {
            tracing::warn!(%error, "cannot remove unused cached directories; will retry");
        }
        let is_shared = member.blobs.shared().is_some();
        if !is_shared || !member.blobs.previous().is_empty() {
            self.copy_and_clean_up_disk().await?;
        }
        let sweeps = is_shared && leads && includes_object_store;
        if sweeps {
            self.clean_up_object_store(member.identity.cluster.clone()).await?;
        }
        Ok(sweeps)
    }

    async fn copy_and_clean_up_disk(&self) -> Result<()> {
        let began = Instant::now();
        let grace_period = self.options().unasked;
        // A full disk prevents the copy, and only the deletion can free space.
        let (needed, copied) = match self.copy_needed_chunks().await {
            Ok(copy) => (copy.needed, Ok(copy.copied)),
            Err(fault) => (self.find_needed_chunks().await?, Err(fault)),
        };
        let for_reruns = self.find_chunks_for_reruns().await?;
        let had_all_chunks = matches!(copied, Ok(0));
        let clean_up = move |stores: &Stores| {
            // During the grace period, an agent can still report a snapshot in a previous store.
            let is_moved = had_all_chunks && began.duration_since(stores.opened) >= grace_period;
            if is_moved && !stores.previous().is_empty() {
                let released = stores.release_previous()?.join(" and ");
                tracing::info!("all files are moved; this coordinator no longer needs {released}");
            }
            if let Store::Own(store) = &stores.current {
                // `needed` lacks the snapshots that were saved during the copy.
                let is_needed = |id: &ChunkId| needed.contains(id) || for_reruns.contains(id);
                let swept = store.sweep(&is_needed, grace_period + began.elapsed())?;
                if swept.chunks > 0 {
                    tracing::info!(chunks = swept.chunks, bytes = swept.freed, "removed chunks");
                }
            }
            Ok(())
        };
        self.with_stores(clean_up).await?;
        copied.map(drop)
    }

    async fn clean_up_object_store(&self, cluster: String) -> Result<()> {
        let mut needed = self.find_needed_snapshots().await?;
        needed.extend(self.find_snapshots_for_reruns().await?);
        self.register_snapshots(&needed).await?;
        let sweep = move |stores: &Stores| {
            let Some(store) = stores.shared() else { return Ok(SweepOutcome::default()) };
            for file in store.list_stopped_clusters()? {
                tracing::info!(
                    "keeping the files of a stopped cluster; if it is no longer needed, delete {file}"
                );
            }
            store.sweep(&cluster, needed)
        };
        let SweepOutcome { deleted, blocked_by } = self.with_stores(sweep).await?;
        if deleted > 0 {
            tracing::info!(objects = deleted, "removed unneeded files from the object store");
        }
        if let Some(file) = blocked_by {
            tracing::warn!(
                "unused files stay in the object store, because another cluster with an older release \
                 has used it; when that cluster is upgraded or no longer needed, delete {file}"
            );
        }
        Ok(())
    }
}
