//! A node: the coordinator process of a cluster. Before it joins a cluster, it waits for an
//! invitation.
//!
//! [`Node`] owns the threads. All other code accesses the node through a [`Handle`], which is cheap
//! to clone. The data directory contains:
//!
//! | name | content |
//! |---|---|
//! | `node.json` | identity of the node ([`identity`]) |
//! | `log/` | Raft log (journal) |
//! | `events/` | events of all runs (journal) |
//! | `state/` | replicated state at the last persist point |
//! | `snapshots/`, `incoming/` | latest Raft snapshot of this node, and a snapshot that it receives |
//! | `blobs/` | chunks of workspace snapshots ([`blobs`]) |
//! | `object-stores` | URLs of the object stores that contain chunks of this cluster |
//! | `reserve` | disk space for cancelling and deleting runs when the disk is full ([`disk`]) |

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError, RwLock};

use tenon_consensus::{ConfState, Core, LogOptions, LogWriter};
use tenon_fault::Fault;
use tenon_journal::disk::Disk;
use tenon_limits::Pool;
use tenon_proto::raft::v1::Header;
use tenon_replica::coordinator::{Coordinator, Input, KEEP_CLAIMS_MS, Options};
use tenon_replica::event_log::{Compactor, EventLog, EventLogReader};
use tenon_replica::metrics::Metrics;
use tenon_replica::recorder::Recorder;
use tenon_replica::replica::snapshot::SnapshotSource;
use tenon_replica::replica::{
    Changes, Configuration, Member, Objects, Replica, RunIndex, RunNames, TrustView,
};
use tenon_replica::seal::SealKey;
use tenon_replica::threads::apply_thread::ApplyInput;
use tenon_replica::threads::raft_thread::RaftInput;
use tenon_replica::threads::status::CoordinatorStatus;
use tenon_replica::threads::{Inboxes, RunningThreads, ThreadConnections};
use tenon_replica::{Error, Result, entry};
use tenon_service::namespace_slots::new_slots;
use tenon_service::parser::ParserPool;
use tenon_service::{ClusterState, Repositories};
use tenon_store::SledStore;
use tenon_trust::SharedIdentity;
use tokio::sync::{mpsc, watch};
use tokio_stream::Stream;

use crate::audit::Audit;
use crate::services::parser_jobs;
use crate::{
    NodeOptions, blobs, disk, full_disks, log_recovery, pools, quotas, references, retention,
    transport, upgrade,
};

use crate::archive::EventArchive;
use crate::blobs::Stores;
use crate::disk::DataDisk;
use crate::identity::Identity;

/// The maximum size of a Raft proposal in bytes. The largest proposals are submitted runs, together
/// with all objects that they refer to.
const MAX_PROPOSAL_BYTES: usize = 4 << 20;

/// The number of bytes that are preallocated (zero-filled) at a time in the Raft log file.
pub(crate) const LOG_PREALLOCATION_BYTES: u64 = 1 << 20;

/// A stream of results, which ends after the first error.
pub type ResultStream<T> = Pin<Box<dyn Stream<Item = Result<T, Fault>> + Send>>;

/// A running node, which is the coordinator process of a cluster.
pub struct Node {
    shared: Arc<Shared>,
}

/// A handle to a running coordinator node. Cheap to clone.
///
/// Every potentially slow method returns by its deadline. It fails with `unavailable/no-quorum` if
/// there is no quorum, and with `deadline/exceeded` for any other delay.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) options: NodeOptions,
    pub(crate) data_disk: DataDisk,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) member: RwLock<Option<Arc<MemberNode>>>,
    pub(crate) running: Mutex<Option<RunningThreads>>,
    pub(crate) became_member: watch::Sender<bool>,
    /// Locked during a change of the members. Contains the removal that waits for copies of files.
    pub(crate) changing: tokio::sync::Mutex<Option<blobs::PendingRemoval>>,
    /// The known members of the cluster by their Raft ID.
    pub(crate) members: watch::Sender<BTreeMap<u64, Member>>,
    /// The node's own certificate. `None` if the cluster has no certificate authority.
    pub(crate) certificate: RwLock<Option<SharedIdentity>>,
    /// The audit log of this node.
    pub(crate) audit: OnceLock<Audit>,
    pub(crate) credentials_barrier: crate::catch_up::SharedBarrier,
    /// The empty set of accepted tokens, certificates and roles, used while the node belongs to no
    /// cluster.
    pub(crate) empty_trust: TrustView,
    pub(crate) chunk_peers: blobs::PeerConnections,
    pub(crate) copy_progress: blobs::CopyProgress,
    pub(crate) store_health: blobs::StoreHealth,
    /// The pauses of the namespaces that have started costly runs.
    pub(crate) start_pauses: crate::start_pauses::StartPauses,
    /// Locked while the node copies missing chunks.
    pub(crate) copying_chunks: tokio::sync::Mutex<()>,
    pub(crate) first_check: blobs::FirstCheck,
    pub(crate) verifications: blobs::Verifications,
    pub(crate) storage_cache: quotas::StorageCache,
    pub(crate) object_sizes: crate::object_sizes::ObjectSizes,
    pub(crate) parsers: ParserPool,
    pub(crate) repositories: Arc<dyn Repositories>,
    /// Limits the runs whose remote references are fetched at the same time.
    pub(crate) reference_slots: Pool<String>,
    /// The runs that occupy one of `reference_slots`, or wait for one.
    pub(crate) resolving: Mutex<BTreeSet<tenon_engine::RunId>>,
    /// The HTTP client for external servers.
    pub(crate) web_client: OnceLock<tenon_webclient::Client>,
    /// The settings for fetching remote references.
    pub(crate) reference_settings: OnceLock<references::ReferenceSettings>,
    /// Whether this node exports OpenTelemetry spans when it is the leader.
    pub(crate) sends_spans: AtomicBool,
    /// Ensures that the lost-data warning is logged only once. The warning applies when peers treat
    /// this node as a member but it has no cluster data.
    pub(crate) warned_of_lost_data: Once,
}

/// The state of a node that belongs to a cluster, and the channels to its threads.
pub struct MemberNode {
    /// The node's identity in the cluster.
    pub identity: Identity,
    /// The parts of the state that repositories, schedules and listeners read too.
    pub(crate) state: Arc<ClusterState>,
    /// The index of all runs.
    pub index: RunIndex,
    /// An index that finds runs by the names of their objects.
    pub names: RunNames,
    /// The index of all artifacts.
    pub artifacts: tenon_replica::artifacts::ArtifactIndex,
    /// The stored objects, such as Tasks and Secrets.
    pub objects: Objects,
    /// The recent changes of runs and objects.
    pub changes: Changes,
    /// The event log.
    pub events: EventLogReader,
    /// Reads parts of Raft snapshots for other members.
    pub snapshots: SnapshotSource,
    /// The members of the cluster by their Raft ID.
    pub members: watch::Receiver<BTreeMap<u64, Member>>,
    /// Becomes `true` when the threads of the node have stopped.
    pub ended: watch::Receiver<bool>,
    /// The tokens, certificates and roles that the cluster accepts.
    pub trust: TrustView,
    /// The latest status of the node's threads, which can be read without waiting for them.
    pub standing: Arc<CoordinatorStatus>,
    /// Whether the cluster is known to use the rules of this release.
    pub(crate) is_upgraded: AtomicBool,
    /// The other members that did not respond to the last request for their generation.
    pub(crate) unreachable: Mutex<std::collections::BTreeSet<u64>>,
    /// A lock that prevents records of the event log from being deleted while a backup copies them.
    pub(crate) copying: Arc<tokio::sync::RwLock<()>>,
    /// Frees the disk space of removed runs in the event log.
    pub(crate) compactor: Mutex<Compactor>,
    pub(crate) blobs: Arc<Stores>,
    pub(crate) archive: Option<Arc<EventArchive>>,
    pub(crate) raft: std::sync::mpsc::Sender<RaftInput>,
    pub(crate) users: mpsc::Sender<ApplyInput>,
}

impl Node {
    /// Starts a node. If it belongs to no cluster yet, it waits for [`Handle::init`] or
    /// [`Handle::adopt`]. Network tasks run on `runtime`.
    pub fn start(
        options: NodeOptions,
        repositories: Arc<dyn Repositories>,
        runtime: tokio::runtime::Handle,
    ) -> Result<Node> {
        let data_disk = DataDisk::open(&options)?;
        let disk = data_disk.mount();
        let identity = Identity::read(&*disk, &options.data_dir)?;
        let (became_member, _) = watch::channel(false);
        let shared = Arc::new(Shared {
            data_disk,
            disk,
            metrics: Arc::new(Metrics::of(tenon_reporter::otlp::node_resource(&options.url))),
            runtime,
            member: RwLock::new(None),
            running: Mutex::new(None),
            became_member,
            changing: tokio::sync::Mutex::new(None),
            members: watch::channel(BTreeMap::new()).0,
            certificate: RwLock::new(None),
            audit: OnceLock::new(),
            empty_trust: TrustView::default(),
            chunk_peers: blobs::PeerConnections::default(),
            copy_progress: blobs::CopyProgress::default(),
            store_health: blobs::StoreHealth::default(),
            start_pauses: crate::start_pauses::StartPauses::default(),
            copying_chunks: tokio::sync::Mutex::default(),
            first_check: blobs::FirstCheck::default(),
            verifications: blobs::Verifications::default(),
            storage_cache: quotas::StorageCache::default(),
            object_sizes: Default::default(),
            parsers: ParserPool::new(options.parser_program.clone(), parser_jobs(&*repositories)),
            repositories,
            reference_slots: new_slots(),
            resolving: Mutex::default(),
            web_client: OnceLock::new(),
            reference_settings: OnceLock::new(),
            sends_spans: AtomicBool::new(false),
            warned_of_lost_data: Once::new(),
            credentials_barrier: crate::catch_up::SharedBarrier::default(),
            options,
        });
        if let Some(identity) = identity {
            shared.start_member(identity)?;
        }
        Ok(Node { shared })
    }

    /// Returns a handle for access to the node.
    pub fn handle(&self) -> Handle {
        Handle { shared: self.shared.clone() }
    }

    /// Saves the state and stops the node. Returns the error of any thread that has already failed.
    ///
    /// This blocks, so do not call it from async code. Call [`Handle::leave`] first to avoid an
    /// election.
    pub fn stop(self) -> Result<()> {
        self.shared.stop()
    }
}

impl Shared {
    pub(crate) fn member(&self) -> Option<Arc<MemberNode>> {
        self.member.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn stop(&self) -> Result<()> {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        let stopped = running.map_or(Ok(()), RunningThreads::stop);
        // The files are closed, so that another node in this process can open them.
        *self.member.write().unwrap_or_else(PoisonError::into_inner) = None;
        stopped
    }

    /// Opens the stored data and starts the threads.
    pub(crate) fn start_member(self: &Arc<Self>, identity: Identity) -> Result<()> {
        let options = &self.options;
        let dir = &options.data_dir;
        let disk = self.disk.clone();
        self.data_disk.prepare_start();
        let blobs = Stores::open(options, disk.clone())
            .map(Arc::new)
            .map_err(|error| Error::Blobs { code: error.code(), message: error.to_string() })?;
        let archive = options.archive.as_deref().map(EventArchive::open).transpose()?.map(Arc::new);
        let store = Arc::new(SledStore::open(dir.join("state"))?);
        store.use_reserve(self.data_disk.reserve());
        let mut replica = Replica::open(store, |next| {
            let segment = self.data_disk.log_file_bytes(options.history_segment_bytes);
            EventLog::open_with(disk.clone(), &dir.join("events"), next, segment).map(Recorder::Log)
        })?;
        let me = Member { name: identity.name.clone(), url: options.url.clone() };
        if identity.first && replica.meta().applied == 0 {
            replica.bootstrap(&identity.cluster, identity.node, me.clone())?;
        }
        let log_dir = dir.join("log");
        let log_options = LogOptions {
            segment_bytes: self.data_disk.log_file_bytes(options.log_segment_bytes),
            prepare_bytes: LOG_PREALLOCATION_BYTES,
            ..log_options(disk.clone())
        };
        let (mut log, view, _) = LogWriter::open(&log_dir, log_options)?;
        log_recovery::prepare_start(&mut log, dir, identity.node, &mut replica)?;
        let meta = replica.meta();
        let conf_state = ConfState::from(meta.configuration.clone());
        let mut raft = tenon_consensus::Options::new(identity.node);
        raft.election_ticks = options.election_ticks.clone();
        raft.seed = create_unique_number();
        let mut core = Core::new(raft, view, meta.applied, conf_state)?;
        for peer in identity.peers.keys() {
            core.vouch_for(*peer);
        }

        // The members from the time of joining may have been removed since.
        let knows_members = meta.members.contains_key(&identity.node);
        let mut members = if knows_members { BTreeMap::new() } else { identity.peers.clone() };
        members.extend(meta.members.clone());
        members.insert(identity.node, me);
        self.members.send_replace(members);
        let members_receiver = self.members.subscribe();
        let Some(events) = replica.recorder().log().map(|log| log.reader()) else {
            return Err(Error::Stopped);
        };
        if let Some(archive) = &archive {
            events.attach(archive.clone());
        }
        let snapshots = SnapshotSource::new(disk.clone(), dir.join("snapshots"), events.journal());
        let index = replica.index().clone();
        let names = replica.names().clone();
        let artifacts = replica.artifacts().clone();
        let objects = replica.objects().clone();
        let changes = replica.changes().clone();
        let trust = replica.trust().clone();
        let coordinator = Coordinator::new(
            Options {
                node: identity.node,
                name: identity.name.clone(),
                request_base: create_unique_number(),
                grace_ms: options.grace_ms,
                any_agent: false,
                claims: Default::default(),
                key: options.key.clone(),
                persist: Some(options.persist),
                leases: options.leases,
                keep_claims_ms: KEEP_CLAIMS_MS,
                packing: options.packing,
                saves_claims: options.saves_claims,
                max_proposal_bytes: MAX_PROPOSAL_BYTES,
                follow_again_ms: references::RETRY_INTERVAL_MS,
            },
            disk,
            dir.clone(),
            replica,
        );
        let inboxes = Inboxes::default();
        let header = {
            let (identity, shared) = (identity.clone(), self.clone());
            Arc::new(move |to| shared.header(&identity, to))
        };
        let dialler = {
            let shared = self.clone();
            Arc::new(move || shared.certificate())
        };
        let transport = transport::Transport::new(
            header,
            dialler,
            members_receiver.clone(),
            inboxes.raft.clone(),
            self.runtime.clone(),
        );
        let fetch = {
            let (transport, from_log) = (transport.clone(), inboxes.from_log.clone());
            let runtime = self.runtime.clone();
            Box::new(move |from, request| {
                let (transport, from_log) = (transport.clone(), from_log.clone());
                runtime.spawn(async move {
                    // Each request returns one chunk. The next one is requested after this one was
                    // stored.
                    let mut came = false;
                    let fetched = transport.fetch(from, request, |chunk| {
                        came = true;
                        let _ = from_log.send(Input::Chunk(chunk));
                        false
                    });
                    let fetched = fetched.await;
                    if let Err(why) = &fetched {
                        tracing::warn!(from, %why, "cannot fetch a part of a Raft snapshot");
                    }
                    if !came {
                        let _ = from_log.send(Input::FetchBroken);
                    }
                });
            })
        };
        let standing = Arc::<CoordinatorStatus>::default();
        standing.storage.set_output_limit(options.output_limit);
        let users = inboxes.users.clone();
        let raft = inboxes.raft.clone();
        let running = RunningThreads::start(
            core,
            log,
            coordinator,
            options.tick,
            inboxes,
            ThreadConnections {
                send: Box::new(move |message| transport.send(message)),
                fetch,
                members: {
                    let shared = self.clone();
                    Box::new(move |members| drop(shared.members.send_replace(members)))
                },
                progress: Box::new(|_| {}),
                resolve: {
                    let shared = self.clone();
                    Box::new(move |run| {
                        let handle = Handle { shared: shared.clone() };
                        shared.runtime.spawn(handle.resolve(run));
                    })
                },
                retired: Box::new(|_| {}),
                forged: {
                    let shared = self.clone();
                    Box::new(move |agent, attempt| shared.audit_forged_report(agent, attempt))
                },
                metrics: self.metrics.clone(),
                standing: standing.clone(),
            },
        )?;
        let state = Arc::new(ClusterState {
            index: index.clone(),
            objects: objects.clone(),
            changes: changes.clone(),
            events: events.clone(),
            key: options.key.clone(),
            encrypted_kinds: self.repositories.encrypted_kinds(),
        });
        let member = MemberNode {
            identity,
            state,
            index,
            names,
            artifacts,
            objects,
            changes,
            events,
            snapshots,
            members: members_receiver,
            trust,
            ended: running.ended.clone(),
            standing,
            is_upgraded: AtomicBool::new(false),
            unreachable: Mutex::default(),
            copying: Arc::default(),
            compactor: Mutex::default(),
            blobs,
            archive,
            raft,
            users,
        };
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some(running);
        *self.member.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(member));
        self.became_member.send_replace(true);
        self.runtime.spawn(blobs::maintain_chunks(Arc::downgrade(self)));
        self.runtime.spawn(blobs::watch_files(Arc::downgrade(self)));
        self.runtime.spawn(blobs::watch_store(Arc::downgrade(self)));
        self.runtime.spawn(blobs::serve_merges(Arc::downgrade(self)));
        self.runtime.spawn(retention::delete_old_runs(Arc::downgrade(self)));
        self.runtime.spawn(upgrade::watch_members(Arc::downgrade(self)));
        self.runtime.spawn(pools::maintain_pools(Arc::downgrade(self)));
        self.runtime.spawn(disk::measure(Arc::downgrade(self)));
        self.runtime.spawn(full_disks::watch(Arc::downgrade(self)));
        self.runtime.spawn(full_disks::free_space(Arc::downgrade(self)));
        Ok(())
    }

    pub(crate) fn certificate(&self) -> Option<SharedIdentity> {
        self.certificate.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn header(&self, identity: &Identity, to: u64) -> Header {
        Header {
            cluster_id: identity.cluster.clone(),
            from: identity.node,
            to,
            protocol: u32::from(entry::VERSION),
            key_fingerprint: self.fingerprint(),
            from_url: self.options.url.clone(),
            software: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    pub(crate) fn fingerprint(&self) -> String {
        self.options.key.as_ref().map(SealKey::fingerprint).unwrap_or_default()
    }
}

/// Returns a number that is very unlikely to repeat after a restart. It is used for request IDs and
/// as a random seed.
pub(crate) fn create_unique_number() -> u64 {
    // Two starts of the node only use the same numbers if there are more than 2^20 requests per
    // millisecond.
    u64::try_from(tenon_replica::wall_clock::now().0).unwrap_or_default() << 20
}

/// Returns the default options of a Raft log on this disk.
pub(crate) fn log_options(disk: Arc<dyn Disk>) -> LogOptions {
    LogOptions { disk, ..LogOptions::default() }
}

/// Returns the Raft configuration of a cluster with a single member.
pub(crate) fn single_member_configuration(node: u64) -> Configuration {
    Configuration { voters: vec![node], ..Configuration::default() }
}
