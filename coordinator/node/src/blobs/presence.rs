//! Determines whether the cluster still has all chunks of a snapshot.
//!
//! A chunk only counts as absent if the object store, or every single member, confirms this. If one
//! of them does not respond, the result is an error.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use tenon_blobs::{ChunkId, ChunkStore, Error, SnapshotId, sorted_chunks_of};
use tenon_fault::Result;
use tenon_proto::agent::v1::ChunkIds;
use tenon_proto::raft::v1::chunks_request::Ask;

use super::Blobs;
use crate::chunks::to_fault;
use crate::{Handle, blocking};

/// The maximum number of chunks that are looked up at once.
const BATCH_SIZE: usize = 1024;

impl Handle {
    /// Returns whether a chunk of a snapshot is lost. The chunks in `present` are not looked up.
    pub(super) async fn is_snapshot_lost(
        &self,
        snapshot: SnapshotId,
        present: &HashSet<ChunkId>,
    ) -> Result<bool> {
        let read = move |store: &dyn ChunkStore| Ok(sorted_chunks_of(snapshot, store));
        let is_lost = match self.read_manifest(read).await? {
            Ok(mut chunks) => {
                chunks.retain(|id| !present.contains(id));
                self.is_any_chunk_absent(&chunks).await?
            }
            Err(Error::Missing { .. } | Error::Damaged { .. }) => true,
            // The snapshot is stored as it was saved, but it is invalid.
            Err(Error::Manifest { .. } | Error::TooLarge { .. }) => false,
            Err(error) => return Err(to_fault(&error)),
        };
        if is_lost && let Blobs::Shared(store) = self.require_member()?.blobs.clone() {
            blocking(move || store.check_available().map_err(|error| to_fault(&error))).await?;
        }
        Ok(is_lost)
    }

    /// Lists the chunks in the object store, which saves a request for each of them. The list is
    /// empty for a local store.
    pub(super) async fn list_shared_chunks(&self) -> Result<HashSet<ChunkId>> {
        let Blobs::Shared(store) = self.require_member()?.blobs.clone() else {
            return Ok(HashSet::new());
        };
        blocking(move || store.list_chunks().map_err(|error| to_fault(&error))).await
    }

    async fn is_any_chunk_absent(&self, chunks: &[ChunkId]) -> Result<bool> {
        let blobs = self.require_member()?.blobs.clone();
        for batch in chunks.chunks(BATCH_SIZE) {
            let ids = batch.to_vec();
            let absent = match &blobs {
                Blobs::Shared(store) => {
                    let store = Arc::clone(store);
                    blocking(move || store.absent_chunks(&ids).map_err(|error| to_fault(&error)))
                        .await?
                }
                Blobs::Own(_) => {
                    let absent = self.with_store(&blobs, move |store| store.missing(&ids)).await?;
                    self.filter_absent_on_others(absent).await?
                }
            };
            if !absent.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the chunks in `ids` that no other member has.
    async fn filter_absent_on_others(&self, mut ids: Vec<ChunkId>) -> Result<Vec<ChunkId>> {
        let member = self.require_member()?;
        let mut others: Vec<u64> = member.members.borrow().keys().copied().collect();
        others.retain(|node| *node != member.identity.node);
        let mut failure = None;
        for node in others {
            if ids.is_empty() {
                break;
            }
            let request = ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() };
            match self.request_chunks(node, Ask::Missing(request)).await {
                Ok(reply) => {
                    let missing: BTreeSet<ChunkId> =
                        reply.missing.iter().filter_map(|id| ChunkId::from_bytes(id)).collect();
                    ids.retain(|id| missing.contains(id));
                }
                Err(fault) => failure = Some(fault),
            }
        }
        match failure {
            Some(fault) if !ids.is_empty() => Err(fault),
            _ => Ok(ids),
        }
    }
}
