//! Deletion of workspace chunks that are no longer needed.
//!
//! Each node regularly compares the chunks on its disk with the replicated state, and the leader
//! does so for an object store. Chunks that were stored or requested recently are always kept,
//! because their snapshot may not be known yet.

use std::sync::Weak;
use std::time::{Duration, Instant};

use tenon_blobs::{Error, SweepOutcome};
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
        loop {
            tokio::time::sleep(handle.options().sweep_every).await;
            if let Err(error) = handle.clean_up_chunks().await {
                tracing::warn!(%error, "cannot delete unneeded workspace chunks; will retry");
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
        if is_shared && leads {
            self.clean_up_object_store(member.identity.cluster.clone()).await?;
        }
        Ok(())
    }

    async fn copy_and_clean_up_disk(&self) -> Result<()> {
        let began = Instant::now();
        let grace_period = self.options().unasked;
        // A full disk prevents the copy, and only the deletion can free space.
        let (mut needed, copied) = match self.copy_needed_chunks().await {
            Ok(copy) => (copy.needed, Ok(copy.copied)),
            Err(fault) => (self.find_needed_chunks().await?, Err(fault)),
        };
        // An object store keeps unused chunks for longer than reruns can use them.
        needed.extend(self.find_chunks_for_reruns().await?);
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
                let swept =
                    store.sweep(&|id| needed.contains(id), grace_period + began.elapsed())?;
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
        self.register_snapshots(&self.find_needed_snapshots().await?).await?;
        let handle = self.clone();
        let find_needed = move || {
            let needed = handle.shared.runtime.block_on(handle.find_needed_chunks());
            needed.map_err(|fault| Error::Remote {
                action: "determine the needed chunks".to_owned(),
                reason: fault.to_string(),
            })
        };
        let sweep = move |stores: &Stores| {
            let Some(store) = stores.shared() else { return Ok(SweepOutcome::Deleted(0)) };
            for file in store.list_stopped_clusters()? {
                tracing::info!(
                    "keeping the files of a stopped cluster; if it is no longer needed, delete {file}"
                );
            }
            store.sweep(&cluster, &find_needed)
        };
        match self.with_stores(sweep).await? {
            SweepOutcome::Deleted(0) => {}
            SweepOutcome::Deleted(chunks) => tracing::info!(chunks, "removed chunks"),
            SweepOutcome::BlockedBy(file) => tracing::warn!(
                "unused files stay in the object store, because another cluster with an older release \
                 has used it; when that cluster is upgraded or no longer needed, delete {file}"
            ),
        }
        Ok(())
    }
}
