//! Storage of workspace chunks: either in a local store on each node, or in one object store for
//! all nodes.
//!
//! With local stores, a chunk counts as stored when a majority of the voters has it on disk. It
//! counts as existing only if a majority confirms this, because a failed upload may have reached a
//! single node. A chunk can be read from any node. Each node copies the chunks that it lacks
//! ([`copies`]), and deletes those to which the replicated state no longer refers
//! ([`chunk_cleanup`]).
//!
//! With an object store, agents transfer whole packs of chunks themselves ([`packs`]).

mod artifacts;
mod chunk_cleanup;
mod cluster;
mod copies;
mod copy_progress;
mod directory_caches;
mod lost_files;
mod member_files;
mod merges;
mod needed;
mod owners;
mod packs;
mod presence;
mod receipts;
mod restorable;
mod store_health;
mod stores;
mod tickets;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tenon_blobs::{ChunkId, EncodedChunk, Error, PackAccess, SnapshotId};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::{ChunkIds, Chunks};
use tenon_proto::raft::v1::chunks_request::Ask;
use tenon_proto::raft::v1::peers_client::PeersClient;
use tenon_proto::raft::v1::{ChunksReply, ChunksRequest};
use tenon_service::blocking;
use tokio::sync::{Mutex, Semaphore};
use tonic::transport::Channel;

use super::{Handle, transport};
use crate::chunks::{from_wire, ids_from_wire, to_fault, to_wire, verify_chunks};

pub(crate) use chunk_cleanup::maintain_chunks;
pub use cluster::ClusterChunks;
pub(crate) use copy_progress::CopyProgress;
pub(crate) use lost_files::{FirstCheck, watch_files};
pub(crate) use member_files::PendingRemoval;
pub(crate) use merges::serve_merges;
pub(crate) use owners::snapshots_of;
pub use packs::Commit;
pub use receipts::Holder;
pub(crate) use store_health::{StoreHealth, watch_store};
pub(crate) use stores::Stores;
pub(crate) use verification::Verifications;

/// The timeout for a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of uploads to slow nodes that continue in the background after a majority has
/// stored the chunks.
const MAX_BACKGROUND_UPLOADS: usize = 8;
/// The maximum number of manifests that a node reads at once for requests.
const MAX_MANIFEST_READS: usize = 4;
/// The maximum number of blocking threads that wait for chunks. Fetching a chunk needs another
/// thread from tokio's pool of 512, so these must never fill the pool.
const MAX_CHUNK_READS: usize = 128;
/// An object store is checked this many times less often than a disk, by default twice a day, because
/// its requests cost money.
const OBJECT_STORE_INTERVAL_FACTOR: u32 = 72;

/// The number of coordinators that must have a chunk.
#[derive(Clone, Copy)]
enum Copies {
    /// Enough to show that the chunk was stored. Any two majorities have a member in common.
    One,
    /// Enough to survive the loss of a minority.
    Majority,
}

/// The connections to other nodes, and the limits for concurrent transfers.
pub(crate) struct PeerConnections {
    clients: Mutex<BTreeMap<u64, (String, PeersClient<Channel>)>>,
    background_uploads: Arc<Semaphore>,
    manifest_reads: Arc<Semaphore>,
    chunk_reads: Arc<Semaphore>,
}

impl Default for PeerConnections {
    fn default() -> PeerConnections {
        PeerConnections {
            clients: Mutex::default(),
            background_uploads: Arc::new(Semaphore::new(MAX_BACKGROUND_UPLOADS)),
            manifest_reads: Arc::new(Semaphore::new(MAX_MANIFEST_READS)),
            chunk_reads: Arc::new(Semaphore::new(MAX_CHUNK_READS)),
        }
    }
}

impl Handle {
    /// Returns the IDs of the chunks that an agent still has to upload, because a majority of the
    /// coordinators does not have them yet.
    pub async fn missing_chunks(&self, ids: Vec<ChunkId>) -> Result<Vec<ChunkId>> {
        self.find_chunks_without(Copies::Majority, ids).await
    }

    /// Asks a majority of the coordinators, and returns the chunks that have too few copies there.
    async fn find_chunks_without(&self, copies: Copies, ids: Vec<ChunkId>) -> Result<Vec<ChunkId>> {
        if self.require_member()?.blobs.shared().is_some() {
            return self.with_stores(move |stores| stores.current.chunks().missing(&ids)).await;
        }
        let (me, voters) = self.voters()?;
        let wire = ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() };
        let mut answers: FuturesUnordered<_> = voters
            .iter()
            .map(|voter| async {
                match *voter == me {
                    true => {
                        let ids = ids.clone();
                        self.with_stores(move |stores| stores.current.chunks().missing(&ids)).await
                    }
                    false => {
                        let reply = self.request_chunks(*voter, Ask::Missing(wire.clone())).await?;
                        let known = reply.missing.iter();
                        Ok(known.filter_map(|id| ChunkId::from_bytes(id)).collect())
                    }
                }
            })
            .collect();
        let needed = voters.len() / 2 + 1;
        let mut there: BTreeMap<ChunkId, usize> = BTreeMap::new();
        let (mut answered, mut failure) = (0, None);
        while answered < needed
            && let Some(answer) = answers.next().await
        {
            match answer {
                Ok(missing) => {
                    answered += 1;
                    let missing: BTreeSet<ChunkId> = missing.into_iter().collect();
                    for id in ids.iter().filter(|id| !missing.contains(id)) {
                        *there.entry(*id).or_default() += 1;
                    }
                }
                Err(fault) => failure = Some(fault),
            }
        }
        if answered < needed {
            return Err(failure.unwrap_or_else(no_majority));
        }
        let enough = match copies {
            Copies::One => 1,
            Copies::Majority => needed,
        };
        let is_kept = |id: &ChunkId| there.get(id).is_some_and(|count| *count >= enough);
        Ok(ids.iter().filter(|id| !is_kept(id)).copied().collect())
    }

    /// Stores chunks on a majority of the coordinators. The caller must have checked that the
    /// chunks match their IDs.
    pub async fn put_chunks(&self, chunks: Vec<EncodedChunk>) -> Result<()> {
        if self.require_member()?.blobs.shared().is_some() {
            self.require_object_store(PackAccess::Write)?;
            return self.with_stores(move |stores| stores.current.chunks().put(&chunks)).await;
        }
        let (me, voters) = self.voters()?;
        let mut answers: FuturesUnordered<_> = voters
            .iter()
            .map(|voter| {
                let (handle, voter) = (self.clone(), *voter);
                let chunks = chunks.clone();
                async move {
                    if voter == me {
                        handle.with_stores(move |stores| stores.current.chunks().put(&chunks)).await
                    } else {
                        handle.request_chunks(voter, Ask::Put(to_wire(chunks))).await.map(|_| ())
                    }
                }
            })
            .collect();
        let needed = voters.len() / 2 + 1;
        let (mut kept, mut failure) = (0, None);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(()) => kept += 1,
                Err(fault) => failure = Some(fault),
            }
            if kept >= needed {
                // Slow nodes get the chunks in the background, or later from the other nodes
                // ([`copies`]).
                if let Ok(permit) =
                    self.shared.chunk_peers.background_uploads.clone().try_acquire_owned()
                {
                    self.shared.runtime.spawn(async move {
                        while answers.next().await.is_some() {}
                        drop(permit);
                    });
                }
                return Ok(());
            }
        }
        Err(failure.unwrap_or_else(no_majority))
    }

    /// Returns the chunks with the given IDs, in the same order. Fails with `not-found/chunk` if
    /// one of them is not stored on any coordinator. Chunks in packs are only found if their
    /// snapshot was read recently.
    pub async fn get_chunks(&self, ids: Vec<ChunkId>) -> Result<Vec<EncodedChunk>> {
        self.get_chunks_of(None, ids).await
    }

    /// Like [`Handle::get_chunks`], but also finds all chunks in the packs of `snapshot`.
    pub async fn get_chunks_of(
        &self,
        snapshot: Option<SnapshotId>,
        ids: Vec<ChunkId>,
    ) -> Result<Vec<EncodedChunk>> {
        let (found, failure) = self.find_chunks(snapshot, &ids).await?;
        let chunk = |id: &ChunkId| {
            // The chunk is only reported as missing if all nodes have responded.
            let missing =
                || failure.clone().unwrap_or_else(|| to_fault(&Error::Missing { id: *id }));
            found.get(id).cloned().ok_or_else(missing)
        };
        ids.iter().map(chunk).collect()
    }

    /// Returns the chunks with these IDs, except those that no coordinator has. Without `snapshot`,
    /// each missing chunk causes a search in the packs of all snapshots.
    pub async fn get_existing_chunks(
        &self,
        snapshot: Option<SnapshotId>,
        ids: Vec<ChunkId>,
    ) -> Result<Vec<EncodedChunk>> {
        let (mut found, failure) = self.find_chunks(snapshot, &ids).await?;
        let absent = Vec::from_iter(ids.iter().filter(|id| !found.contains_key(id)).copied());
        if snapshot.is_none() && failure.is_none() && !absent.is_empty() && self.may_have_packs() {
            let packed = self.search_packs(self.find_needed_snapshots().await?, absent).await?;
            found.extend(packed.into_iter().map(|chunk| (chunk.id, chunk)));
        }
        failure
            .map_or_else(|| Ok(ids.iter().filter_map(|id| found.get(id).cloned()).collect()), Err)
    }

    /// Reads chunks from the stores of this node, and the rest from other nodes. If a chunk was not
    /// found, and a store or node that may have it has failed, also returns that error.
    async fn find_chunks(
        &self,
        snapshot: Option<SnapshotId>,
        ids: &[ChunkId],
    ) -> Result<(BTreeMap<ChunkId, EncodedChunk>, Option<Fault>)> {
        let mut found: BTreeMap<ChunkId, EncodedChunk> = BTreeMap::new();
        let wanted = ids.to_vec();
        let (here, failure) =
            self.with_stores(move |stores| Ok(stores.read_existing(snapshot, &wanted))).await?;
        found.extend(here.into_iter().map(|chunk| (chunk.id, chunk)));
        let mut failure = failure.as_ref().map(to_fault);
        for node in self.other_members()? {
            let left = ids.iter().filter(|id| !found.contains_key(id));
            let left: Vec<Vec<u8>> = left.map(|id| id.0.to_vec()).collect();
            if left.is_empty() {
                break;
            }
            let request = create_request(snapshot, Ask::Get(ChunkIds { ids: left }));
            match self.send_chunk_request(node, request).await {
                Ok(reply) => {
                    let chunks = from_wire(Chunks { chunks: reply.chunks });
                    let chunks = blocking(move || verify_chunks(chunks?)).await?;
                    found.extend(chunks.into_iter().map(|chunk| (chunk.id, chunk)));
                }
                Err(fault) => failure = failure.or(Some(fault)),
            }
        }
        let is_complete = ids.iter().all(|id| found.contains_key(id));
        Ok((found, failure.filter(|_| !is_complete)))
    }

    /// Handles another coordinator's request for locally stored chunks. Clients outside the cluster
    /// get an error with a `peer/` code.
    pub async fn answer_chunk_request(&self, request: ChunksRequest) -> Result<ChunksReply> {
        self.check_header(&request.header.unwrap_or_default())?;
        if let Some(query) = request.files {
            let files = self.report_own_files(query.check);
            return Ok(ChunksReply { files: Some(files), ..ChunksReply::default() });
        }
        let (mut reply, snapshot) = (ChunksReply::default(), request.snapshot.parse().ok());
        match request.ask {
            Some(Ask::Missing(ids)) => {
                let ids = ids_from_wire(ids)?;
                let missing = if request.only_unreadable {
                    self.with_stores(move |stores| stores.filter_unreadable(snapshot, &ids)).await?
                } else {
                    self.with_stores(move |stores| stores.current.chunks().missing(&ids)).await?
                };
                reply.missing = missing.iter().map(|id| id.0.to_vec().into()).collect();
            }
            Some(Ask::Put(chunks)) => {
                let chunks = from_wire(chunks)?;
                let chunks = blocking(move || verify_chunks(chunks)).await?;
                self.with_stores(move |stores| stores.current.chunks().put(&chunks)).await?;
            }
            Some(Ask::Get(ids)) => {
                let ids = ids_from_wire(ids)?;
                let (chunks, failure) = self
                    .with_stores(move |stores| Ok(stores.read_existing(snapshot, &ids)))
                    .await?;
                if let Some(error) = failure {
                    return Err(to_fault(&error));
                }
                reply.chunks = to_wire(chunks).chunks;
            }
            None => {
                return Err(Fault::new(
                    codes::PEER_MALFORMED,
                    "the request for chunks specifies no operation",
                ));
            }
        }
        Ok(reply)
    }

    /// Returns the interval at which the whole store of chunks is checked and cleaned up.
    fn full_check_interval(&self) -> Duration {
        let factor = if self.has_object_store() { OBJECT_STORE_INTERVAL_FACTOR } else { 1 };
        self.options().sweep_every.saturating_mul(factor)
    }

    /// Returns whether this node stores new chunks in an object store.
    pub fn has_object_store(&self) -> bool {
        self.member().is_some_and(|member| member.blobs.shared().is_some())
    }

    /// Returns the ID of this node, and the IDs of all voters.
    fn voters(&self) -> Result<(u64, BTreeSet<u64>)> {
        let member = self.require_member()?;
        let me = member.identity.node;
        let configuration = member.standing.raft().conf_state;
        let voters = configuration.voters.iter().chain(&configuration.voters_outgoing);
        let mut voters: BTreeSet<u64> = voters.copied().collect();
        if voters.is_empty() {
            // The Raft status is not known yet.
            voters.extend(member.members.borrow().keys());
        }
        Ok((me, voters))
    }

    /// Returns the IDs of the other members. Those that seem to be down come last.
    fn other_members(&self) -> Result<Vec<u64>> {
        let member = self.require_member()?;
        let mut others: Vec<u64> = member.members.borrow().keys().copied().collect();
        others.retain(|node| *node != member.identity.node);
        others.sort_by_cached_key(|node| member.is_unreachable(*node));
        Ok(others)
    }

    /// Accesses the stores of this node on a blocking thread.
    async fn with_stores<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Stores) -> tenon_blobs::Result<T> + Send + 'static,
    ) -> Result<T> {
        let stores = self.require_member()?.blobs.clone();
        blocking(move || work(&stores).map_err(|error| to_fault(&error))).await
    }

    /// Sends a request for chunks to another node.
    async fn request_chunks(&self, node: u64, ask: Ask) -> Result<ChunksReply> {
        self.send_chunk_request(node, create_request(None, ask)).await
    }

    /// Adds the header to a request, and sends it to another node.
    async fn send_chunk_request(&self, node: u64, request: ChunksRequest) -> Result<ChunksReply> {
        let member = self.require_member()?;
        let url = member.members.borrow().get(&node).map(|member| member.url.clone());
        let unreachable = |why: String| {
            Fault::new(
                codes::UNAVAILABLE_PEER,
                format!("cannot request chunks from node {node}: {why}"),
            )
        };
        let url = url.ok_or_else(|| unreachable("its address is unknown".to_owned()))?;
        let mut clients = self.shared.chunk_peers.clients.lock().await;
        let known = clients.get(&node).filter(|(known, _)| *known == url);
        let known = known.map(|(_, client)| client.clone());
        drop(clients);
        let mut client = match known {
            Some(client) => client,
            None => {
                let own = self.shared.certificate();
                let client =
                    transport::connect(&url, node, own.as_ref()).await.map_err(&unreachable)?;
                clients = self.shared.chunk_peers.clients.lock().await;
                clients.insert(node, (url, client.clone()));
                drop(clients);
                client
            }
        };
        let request = ChunksRequest { header: self.header(node), ..request };
        match tokio::time::timeout(REQUEST_TIMEOUT, client.chunks(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                let refusal = tenon_proto::status::from_status(&status);
                if refusal.code.starts_with("overloaded/") {
                    let message = format!("node {node}: {}", refusal.message);
                    return Err(Fault::new(refusal.code, message));
                }
                self.shared.chunk_peers.clients.lock().await.remove(&node);
                Err(unreachable(status.message().to_owned()))
            }
            Err(_) => Err(unreachable("it does not respond".to_owned())),
        }
    }
}

fn create_request(snapshot: Option<SnapshotId>, ask: Ask) -> ChunksRequest {
    let snapshot = snapshot.as_ref().map(SnapshotId::to_string).unwrap_or_default();
    ChunksRequest { ask: Some(ask), snapshot, ..ChunksRequest::default() }
}

fn no_majority() -> Fault {
    Fault::new(
        codes::UNAVAILABLE_NO_QUORUM,
        "cannot access workspace chunks, because too few coordinators respond",
    )
}
