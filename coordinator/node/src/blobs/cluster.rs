//! Access to the chunks of all nodes as a single store, for code that may block.

use std::collections::BTreeSet;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, Result, SnapshotId, chunks_of};
use tenon_engine::Submission;
use tenon_fault::Fault;
use tenon_replica::history::namespace_of;
use tokio::time::Instant;

use super::Blobs;
use crate::chunks::{SingleSnapshot, to_fault};
use crate::{Handle, blocking};

/// The maximum number of chunks in one request.
const MAX_CHUNKS_PER_REQUEST: usize = 8;

/// The maximum number of chunk IDs in one request.
const MAX_IDS_PER_REQUEST: usize = 4096;

/// A view of the workspace chunks on all nodes of the cluster, accessed through this node.
pub(super) struct ClusterChunks(pub Handle);

impl ClusterChunks {
    fn wait<T>(
        &self,
        action: &str,
        id: Option<ChunkId>,
        work: impl Future<Output = tenon_fault::Result<T>>,
    ) -> Result<T> {
        self.0.shared.runtime.block_on(work).map_err(|fault: Fault| match (fault.code(), id) {
            ("not-found/chunk", Some(id)) => Error::Missing { id },
            _ => Error::Remote { action: action.to_owned(), reason: fault.to_string() },
        })
    }
}

impl Handle {
    /// Checks that the snapshots with which a run starts exist, are complete, and may be used in
    /// its namespace. Also marks their chunks as used, which protects them from deletion until the
    /// run refers to them.
    ///
    /// With an object store, only the directory listing is checked, because a full check would need
    /// one request per chunk. New chunks are kept there for days anyway.
    pub(crate) async fn check_snapshots(
        &self,
        submission: &Submission,
        deadline: Instant,
    ) -> tenon_fault::Result<()> {
        let snapshots: BTreeSet<String> = submission.snapshots().map(str::to_owned).collect();
        if snapshots.is_empty() {
            return Ok(());
        }
        let is_shared = matches!(self.require_member()?.blobs, Blobs::Shared(_));
        let handle = self.clone();
        let look = move || {
            let mut complete = Vec::new();
            for text in snapshots {
                let not_there = || {
                    let message = format!("snapshot {text} is missing or incomplete");
                    Fault::new("not-found/snapshot", message)
                        .hint("upload the directory again: tenon run -w NAME=DIR")
                        .field("workspaces")
                };
                let id: SnapshotId = text.parse().map_err(|_| not_there())?;
                let cluster = SingleSnapshot { store: ClusterChunks(handle.clone()), id };
                let mut chunks = Vec::new();
                chunks_of(id, &cluster, &mut |id| chunks.push(id)).map_err(
                    |error| match error {
                        Error::Remote { .. } => to_fault(&error),
                        _ => not_there(),
                    },
                )?;
                for ids in chunks.chunks(MAX_IDS_PER_REQUEST).filter(|_| !is_shared) {
                    let missing = cluster.missing(ids).map_err(|error| to_fault(&error))?;
                    if !missing.is_empty() {
                        return Err(not_there());
                    }
                }
                complete.push(id);
            }
            Ok(complete)
        };
        let namespace = namespace_of(submission);
        for id in blocking(look).await? {
            self.check_snapshot_owner(&namespace, id, deadline).await?;
        }
        Ok(())
    }
}

impl ChunkStore for ClusterChunks {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        self.wait("ask for chunks", None, self.0.missing_chunks(ids.to_vec()))
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.wait("keep chunks", None, self.0.put_chunks(chunks.to_vec()))
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let mut chunks = Vec::with_capacity(ids.len());
        for ids in ids.chunks(MAX_CHUNKS_PER_REQUEST) {
            let first = ids.first().copied();
            chunks.extend(self.wait("get chunks", first, self.0.get_chunks(ids.to_vec()))?);
        }
        Ok(chunks)
    }
}
