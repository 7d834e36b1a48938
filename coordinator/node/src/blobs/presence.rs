//! Determines whether the cluster still has all chunks of a snapshot.
//!
//! A chunk only counts as absent if every single member confirms that none of its stores has it. If
//! a member or a store does not respond, the result is an error. A damaged chunk counts as absent
//! once a coordinator has read it ([`super::verification`]).

use std::collections::{BTreeSet, HashSet};

use tenon_blobs::{ChunkId, ChunkStore, Error, KnownPacks, SnapshotId, sorted_chunks_of};
use tenon_fault::Result;
use tenon_proto::agent::v1::ChunkIds;
use tenon_proto::raft::v1::ChunksRequest;
use tenon_proto::raft::v1::chunks_request::Ask;

use super::{Stores, create_request};
use crate::Handle;
use crate::chunks::to_fault;

/// The maximum number of chunks that are looked up at once.
const BATCH_SIZE: usize = 1024;

/// The objects that a check has already found in the object store.
#[derive(Default)]
pub(super) struct PresentObjects {
    chunks: HashSet<ChunkId>,
    packs: KnownPacks,
}

impl Handle {
    /// Returns whether a chunk of a snapshot is lost. The objects in `present` are not looked up.
    pub(super) async fn is_snapshot_lost(
        &self,
        snapshot: SnapshotId,
        present: &mut PresentObjects,
    ) -> Result<bool> {
        let mut packs = std::mem::take(&mut present.packs);
        let check_packs = move |stores: &Stores| {
            let found = stores.shared().map(|store| store.has_all_packs(snapshot, &mut packs));
            Ok((found.unwrap_or(Ok(false))?, packs))
        };
        let has_all_packs;
        (has_all_packs, present.packs) = self.with_stores(check_packs).await?;
        if has_all_packs {
            return Ok(false);
        }
        let read = move |store: &dyn ChunkStore| Ok(sorted_chunks_of(snapshot, store));
        let is_lost = match self.read_manifest(read).await? {
            Ok(mut chunks) => {
                chunks.retain(|id| !present.chunks.contains(id));
                self.is_any_chunk_absent(snapshot, &chunks).await?
            }
            Err(Error::Missing { .. } | Error::Damaged { .. }) => true,
            // The snapshot is stored as it was saved, but it is invalid.
            Err(Error::Manifest { .. } | Error::TooLarge { .. }) => false,
            Err(error) => return Err(to_fault(&error)),
        };
        if is_lost {
            self.with_stores(Stores::check_available).await?;
        }
        Ok(is_lost)
    }

    /// Finds the chunks of these snapshots in a listing of the object store, which saves a request for
    /// each of them. The result is empty for a local store.
    pub(super) async fn list_present(
        &self,
        snapshots: BTreeSet<SnapshotId>,
    ) -> Result<PresentObjects> {
        if !self.has_object_store() {
            return Ok(PresentObjects::default());
        }
        let needed = self.find_chunks_of(snapshots).await?;
        self.with_stores(move |stores| {
            let mut chunks: HashSet<ChunkId> = needed.ids.into_keys().collect();
            for absent in stores.find_uncopied(chunks.iter().copied())? {
                chunks.remove(&absent);
            }
            Ok(PresentObjects { chunks, packs: KnownPacks::default() })
        })
        .await
    }

    async fn is_any_chunk_absent(&self, snapshot: SnapshotId, chunks: &[ChunkId]) -> Result<bool> {
        for batch in chunks.chunks(BATCH_SIZE) {
            if !self.filter_absent(Some(snapshot), batch.to_vec()).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the chunks in `ids` that no member can read.
    pub(super) async fn filter_absent(
        &self,
        snapshot: Option<SnapshotId>,
        ids: Vec<ChunkId>,
    ) -> Result<Vec<ChunkId>> {
        let mut ids =
            self.with_stores(move |stores| stores.filter_unreadable(snapshot, &ids)).await?;
        let mut failure = None;
        for node in self.other_members()? {
            if ids.is_empty() {
                break;
            }
            let ask = Ask::Missing(ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() });
            let request = ChunksRequest { only_unreadable: true, ..create_request(snapshot, ask) };
            match self.send_chunk_request(node, request).await {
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
