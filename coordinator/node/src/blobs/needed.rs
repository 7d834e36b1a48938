//! Determines the snapshots and chunks that the cluster needs, and registers them in its object
//! store.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenon_blobs::{ChunkId, ChunkStore, Error, Registration, SnapshotId, chunks_of};
use tenon_fault::{Fault, Result};
use tenon_service::blocking;
use tokio::time::Instant;

use super::Stores;
use crate::Handle;
use crate::chunks::to_fault;

/// The timeout for confirming that this node's state is current.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// The chunks of a set of snapshots.
#[derive(Default)]
pub(super) struct NeededChunks {
    /// For each chunk, the index in `snapshots` of one snapshot that contains it.
    pub ids: HashMap<ChunkId, u32>,
    pub snapshots: Vec<SnapshotId>,
    /// Whether the manifest of a snapshot is in none of the stores.
    pub lacks_manifest: bool,
    /// The error that has kept a manifest from being read, in which case `ids` is incomplete.
    pub failure: Option<Fault>,
}

impl NeededChunks {
    /// Fails unless the IDs are complete, so that all other chunks may be deleted.
    pub fn into_complete(self) -> Result<NeededChunks> {
        self.failure.clone().map_or(Ok(self), Err)
    }

    pub fn contains(&self, id: &ChunkId) -> bool {
        self.ids.contains_key(id)
    }
}

impl Handle {
    /// Returns the snapshots that the cluster needs. Fails unless this node's state is current.
    pub async fn find_needed_snapshots(&self) -> Result<BTreeSet<SnapshotId>> {
        self.read_barrier(Instant::now() + CONFIRM_TIMEOUT).await?;
        let handle = self.clone();
        blocking(move || {
            let mut needed = BTreeSet::new();
            handle.visit_snapshots(&mut |_, snapshot| {
                needed.insert(snapshot);
                ControlFlow::Continue(())
            })?;
            Ok(needed)
        })
        .await
    }

    /// Returns all chunks that the cluster needs, except those in the packs of the current store.
    pub(super) async fn find_needed_chunks(&self) -> Result<NeededChunks> {
        self.find_chunks_of(self.find_needed_snapshots().await?).await?.into_complete()
    }

    /// Reads the manifests of snapshots, and returns their chunks. Skips the snapshots that the
    /// current store has in packs.
    pub(super) async fn find_chunks_of(
        &self,
        mut snapshots: BTreeSet<SnapshotId>,
    ) -> Result<NeededChunks> {
        let select_unpacked = move |stores: &Stores| {
            stores.shared().map_or(Ok(()), |store| store.retain_unpacked(&mut snapshots))?;
            Ok(Vec::from_iter(snapshots))
        };
        let snapshots = self.with_stores(select_unpacked).await?;
        self.read_chunks(move |store| {
            let mut needed = NeededChunks { snapshots, ..NeededChunks::default() };
            for (index, &snapshot) in (0..).zip(&needed.snapshots) {
                match chunks_of(snapshot, store, &mut |id| _ = needed.ids.insert(id, index)) {
                    Ok(()) => {}
                    Err(error) if error.is_broken_snapshot() => {
                        needed.lacks_manifest |= matches!(error, Error::Missing { .. });
                        tracing::warn!(%snapshot, %error, "a workspace snapshot is damaged, incomplete or too large");
                    }
                    Err(error @ Error::Cancelled) => return Err(to_fault(&error)),
                    Err(error) => needed.failure = Some(to_fault(&error)),
                }
            }
            Ok(needed)
        })
        .await
    }

    /// Records the needed snapshots in the object store, if there is one. This also tests the rights
    /// that a save needs.
    pub(super) async fn register_snapshots(&self, snapshots: &BTreeSet<SnapshotId>) -> Result<()> {
        let created = self.cluster_creation_time().map_or_else(SystemTime::now, |time| {
            UNIX_EPOCH + Duration::from_millis(time.0.unsigned_abs())
        });
        let cluster = self.require_member()?.identity.cluster.clone();
        let registration = Registration { cluster, created, snapshots: snapshots.clone() };
        let registered = self.with_stores(move |stores| {
            let Some(store) = stores.shared() else { return Ok(()) };
            // Without the right to list the bucket, S3 responds with 403 for a missing object.
            store.missing(&[ChunkId([0; 32])])?;
            store.register(&registration)
        });
        registered.await.map_err(|mut fault| {
            fault.0.message.push_str(
                "; check --blobs, and that its credentials can list, read, write and delete objects",
            );
            fault
        })
    }
}
