//! Access to the chunks of all nodes as a single store, for code that may block.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, Result, SnapshotId, sorted_chunks_of};
use tenon_engine::{Submission, VerifiedOrigin};
use tenon_fault::{Fault, codes};
use tenon_service::{blocking, with_permit};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::presence::PresentObjects;
use crate::Handle;
use crate::chunks::to_fault;

/// The maximum number of chunks in one request.
const MAX_CHUNKS_PER_REQUEST: usize = 8;

/// The maximum number of chunk IDs in one request.
const MAX_IDS_PER_REQUEST: usize = 4096;

/// A view of the workspace chunks on all nodes of the cluster, accessed through this node. Its
/// methods block, and must not be called on an async worker thread.
pub struct ClusterChunks {
    node: Handle,
    /// Cancelled when nobody waits for the result any more. All further requests then fail.
    abandoned: CancellationToken,
    /// The snapshot that is being read.
    snapshot: Mutex<Option<SnapshotId>>,
    /// Whether a missing chunk makes the snapshot a suspect. The checks themselves must not do this.
    reports_losses: bool,
}

impl ClusterChunks {
    /// Creates a store that sends its requests through `node`. If it cannot find a chunk, it requests a
    /// verification of the snapshot.
    pub fn new(node: &Handle) -> ClusterChunks {
        ClusterChunks {
            node: node.clone(),
            abandoned: CancellationToken::new(),
            snapshot: Mutex::default(),
            reports_losses: true,
        }
    }

    fn wait<T>(
        &self,
        action: &str,
        id: Option<ChunkId>,
        work: impl Future<Output = tenon_fault::Result<T>>,
    ) -> Result<T> {
        if self.abandoned.is_cancelled() {
            return Err(Error::Cancelled);
        }
        self.node.shared.runtime.block_on(work).map_err(|fault: Fault| match (fault.code(), id) {
            (codes::NOT_FOUND_CHUNK, Some(id)) => Error::Missing { id },
            _ => Error::Remote { action: action.to_owned(), reason: fault.to_string() },
        })
    }
}

impl Handle {
    /// Calls `read` with the chunks of the cluster on a separate thread. If the future is dropped,
    /// for example at the deadline of a request, the next access to a chunk fails.
    pub async fn read_chunks<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn ChunkStore) -> tenon_fault::Result<T> + Send + 'static,
    ) -> tenon_fault::Result<T> {
        let store = ClusterChunks { reports_losses: false, ..ClusterChunks::new(self) };
        let _cancel_on_drop = store.abandoned.clone().drop_guard();
        with_permit(&self.shared.chunk_peers.chunk_reads, blocking(move || read(&store))).await
    }

    /// Like [`Handle::read_chunks`], but waits while too many other calls are in progress, because
    /// a manifest can need much time and memory.
    pub async fn read_manifest<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn ChunkStore) -> tenon_fault::Result<T> + Send + 'static,
    ) -> tenon_fault::Result<T> {
        with_permit(&self.shared.chunk_peers.manifest_reads, self.read_chunks(read)).await
    }

    /// Passes on the result of reading a snapshot, and requests a verification if a chunk is missing.
    pub async fn suspect_if_missing<T>(
        &self,
        snapshot: SnapshotId,
        result: tenon_fault::Result<T>,
    ) -> tenon_fault::Result<T> {
        if result.as_ref().is_err_and(|fault| fault.code() == codes::NOT_FOUND_CHUNK) {
            self.suspect_snapshot(snapshot.to_string()).await;
        }
        result
    }

    /// Returns whether a snapshot is complete, with the check of [`Handle::check_snapshots`]. Also
    /// considers the known damage of its packs.
    pub(crate) async fn can_restore(&self, snapshot: &str) -> tenon_fault::Result<bool> {
        let Ok(id) = snapshot.parse() else { return Ok(false) };
        if self.find_pack_list(id).await?.is_some()
            && self.find_intact_pack_list(id).await?.is_none()
        {
            return Ok(!self.is_snapshot_lost(id, &mut PresentObjects::default()).await?);
        }
        let checks_content = self.require_member()?.blobs.shared().is_none();
        match self.read_manifest(move |store| check_complete(id, store, checks_content)).await {
            Err(fault) if fault.code() == codes::NOT_FOUND_SNAPSHOT => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Checks that a run with this origin may start with its snapshots, and then that they are
    /// complete. Also marks their chunks as used, which protects them from deletion until the run
    /// refers to them.
    ///
    /// With an object store, only the directory listing is checked, because a full check would need
    /// one request per chunk. New chunks are kept there for days anyway.
    pub(crate) async fn check_snapshots(
        &self,
        submission: &Submission,
        origin: &VerifiedOrigin,
        deadline: Instant,
    ) -> tenon_fault::Result<()> {
        // Otherwise, the run could use a cached task whose files were not restored.
        self.wait_for_file_check().await;
        let parse = |text: &str| text.parse().map_err(|_| missing_snapshot(text));
        let snapshots: BTreeSet<SnapshotId> =
            submission.snapshots().map(parse).collect::<tenon_fault::Result<_>>()?;
        if snapshots.is_empty() {
            return Ok(());
        }
        let checks_content = self.require_member()?.blobs.shared().is_none();
        let check = async {
            self.check_snapshot_owners(origin, &snapshots, deadline).await?;
            for id in snapshots {
                self.read_manifest(move |store| check_complete(id, store, checks_content)).await?;
            }
            Ok(())
        };
        timeout_at(deadline, check).await.unwrap_or_else(|_| Err(Fault::deadline()))
    }
}

/// Fails unless the manifest of a snapshot is valid. With `checks_content`, the chunks of all files
/// must exist too.
fn check_complete(
    id: SnapshotId,
    store: &dyn ChunkStore,
    checks_content: bool,
) -> tenon_fault::Result<()> {
    let chunks = sorted_chunks_of(id, store).map_err(|error| match error {
        Error::Remote { .. } | Error::TooLarge { .. } => to_fault(&error),
        _ => missing_snapshot(&id.to_string()),
    })?;
    for ids in chunks.chunks(MAX_IDS_PER_REQUEST).filter(|_| checks_content) {
        if !store.missing(ids).map_err(|error| to_fault(&error))?.is_empty() {
            return Err(missing_snapshot(&id.to_string()));
        }
    }
    Ok(())
}

fn missing_snapshot(name: &str) -> Fault {
    Fault::new(codes::NOT_FOUND_SNAPSHOT, format!("snapshot {name} is missing or incomplete"))
        .hint("upload the directory again: tenon run -w NAME=DIR")
        .field("workspaces")
}

impl ChunkStore for ClusterChunks {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        self.wait("ask for chunks", None, self.node.missing_chunks(ids.to_vec()))
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.wait("keep chunks", None, self.node.put_chunks(chunks.to_vec()))
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let snapshot = *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        let mut chunks = Vec::with_capacity(ids.len());
        for ids in ids.chunks(MAX_CHUNKS_PER_REQUEST) {
            let first = ids.first().copied();
            let read = async {
                let result = self.node.get_chunks_of(snapshot, ids.to_vec()).await;
                match snapshot.filter(|_| self.reports_losses) {
                    Some(snapshot) => self.node.suspect_if_missing(snapshot, result).await,
                    None => result,
                }
            };
            chunks.extend(self.wait("get chunks", first, read)?);
        }
        Ok(chunks)
    }

    fn select_snapshot(&self, id: SnapshotId) -> Result<()> {
        *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner) = Some(id);
        Ok(())
    }
}
