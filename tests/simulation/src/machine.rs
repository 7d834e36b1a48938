//! A simulated machine with a node of the cluster. Its disk keeps its content after a crash, but
//! its processes are lost.
//!
//! The node consists of the same parts as a real one: the Raft core, its log and the coordinator,
//! each with the code of its thread. The simulation determines the order in which these threads
//! process their inputs.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError};

use tenon_consensus::{ConfState, Core, LogOptions, LogWriter, Outgoing, Position};
use tenon_journal::disk::sim::{Random, SimDisk};
use tenon_replica::coordinator::{Input, Options, PersistPoints};
use tenon_replica::event_log::{EventLog, EventLogReader};
use tenon_replica::metrics::Metrics;
use tenon_replica::recorder::Recorder;
use tenon_replica::replica::snapshot::SnapshotSource;
use tenon_replica::replica::{Member, Replica, RunIndex};
use tenon_replica::threads::log_thread::{LogInput, LogThread};
use tenon_replica::threads::raft_thread::{Links, RaftInput, RaftThread};
use tenon_replica::threads::status::CoordinatorStatus;
use tenon_replica::{Coordinator, Error, SessionId, Token};
use tenon_store::MemoryStore;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::merges::MergeDriver;
use crate::queue::Micros;
use crate::settings::{Settings, clock_rate};

/// The IDs of all nodes that can exist in a simulation. Each node accepts messages from all of
/// them.
const NODES: std::ops::Range<u64> = 1..33;

/// A simulated machine that runs a node of the cluster.
pub struct Machine {
    /// The Raft ID of the node.
    pub id: u64,
    pub disk: SimDisk,
    pub store: MemoryStore,
    /// Whether this node creates the cluster.
    pub founder: bool,
    /// The error of the wall clock in milliseconds.
    pub skew_ms: i64,
    /// The time when the wall clock was last changed.
    pub jumped_at: Micros,
    /// The speed of the monotonic clock, in thousandths of the correct speed.
    pub rate: u64,
    /// The interval of Raft ticks.
    pub tick: Micros,
    /// The number of times that the node was started. Events for an earlier start are ignored.
    pub life: u64,
    pub running: Option<RunningProcesses>,
    /// Whether disk errors were injected or the disk is full. In this case, the node may stop by
    /// itself.
    pub disk_trouble: bool,
    /// Whether the power is cut as soon as a disk operation fails.
    pub doomed: bool,
    /// The time until which the disk is slow, and the maximum additional duration of a sync.
    pub slow: (Micros, Micros),
    /// The time until which the threads of the node are suspended.
    pub paused_until: Micros,
    /// Whether the node was removed from the cluster.
    pub removed: bool,
}

/// The threads of a running node, and their queues.
pub struct RunningProcesses {
    pub raft: RaftThread,
    raft_inbox: Receiver<RaftInput>,
    pub raft_queue: VecDeque<RaftInput>,
    pub raft_due: bool,
    pub log: LogThread,
    log_inbox: Receiver<LogInput>,
    pub log_queue: VecDeque<LogInput>,
    pub log_due: bool,
    pub coordinator: Coordinator,
    apply_inbox: UnboundedReceiver<Input>,
    pub apply_queue: VecDeque<Input>,
    pub users: VecDeque<Input>,
    pub apply_due: bool,
    /// The time of the next planned wakeup of the coordinator.
    pub wakeup: Option<Micros>,
    outgoing: Arc<Mutex<Vec<Outgoing>>>,
    pub events: EventLogReader,
    pub snapshots: SnapshotSource,
    pub index: RunIndex,
    /// The index up to which the event records of this node were compared with those of other
    /// nodes.
    pub compared: u64,
    /// The applied index at which the state was last compared with that of other nodes.
    pub watched: Option<u64>,
    /// The requests that were not answered yet, each with the client and the number of its attempt.
    pub waiting: BTreeMap<Token, (usize, u64)>,
    /// The sessions of agents, each with the agent and its own number for the session.
    pub sessions: BTreeMap<SessionId, (usize, u64)>,
    /// The sessions of executors, each with the executor and its own number for the session.
    pub executors: BTreeMap<SessionId, (usize, u64)>,
    pub merges: MergeDriver,
    pub next_number: u64,
    /// The term in which this node is the leader, or `None` if it is not.
    pub leads: Option<u64>,
}

impl Machine {
    /// Creates a machine with an empty disk.
    pub fn new(id: u64, founder: bool, settings: &Settings, random: &mut Random) -> Machine {
        let wide = 2 * settings.skew_ms + 1;
        Machine {
            id,
            disk: SimDisk::new(random.draw()),
            store: MemoryStore::new(),
            founder,
            skew_ms: random.below(wide) as i64 - settings.skew_ms as i64,
            jumped_at: 0,
            rate: clock_rate(random),
            tick: 36_000 + random.below(8_000),
            life: 0,
            running: None,
            disk_trouble: false,
            doomed: false,
            slow: (0, 0),
            paused_until: 0,
            removed: false,
        }
    }

    /// Sets the error of the wall clock, which therefore jumps.
    pub fn set_skew(&mut self, skew_ms: i64, now: Micros) {
        (self.skew_ms, self.jumped_at) = (skew_ms, now);
    }

    /// Returns the name of the node.
    pub fn name(&self) -> String {
        format!("node-{}", self.id)
    }

    /// Returns the name and URL under which other nodes know the node with this ID.
    pub fn member(id: u64) -> Member {
        Member { name: format!("node-{id}"), url: format!("http://node-{id}") }
    }

    /// Starts the node with the current content of its disk.
    pub fn start(
        &mut self,
        settings: &Settings,
        metrics: &Arc<Metrics>,
        random: &mut Random,
    ) -> Result<(), Error> {
        self.life += 1;
        let disk = self.disk.mount();
        let dir = PathBuf::from("/data");
        let segment = settings.history_segment;
        let mut replica = Replica::open(Arc::new(self.store.clone()), |next| {
            EventLog::open_with(disk.clone(), &dir.join("events"), next, segment).map(Recorder::Log)
        })?;
        if self.founder && replica.meta().applied == 0 {
            replica.bootstrap("simulated", self.id, Machine::member(self.id))?;
        }
        let (applied, term) = (replica.meta().applied, replica.meta().term);
        let conf_state = ConfState::from(replica.meta().configuration.clone());
        let options = LogOptions {
            segment_bytes: settings.log_segment,
            prepare_bytes: settings.log_segment / 4,
            memory_bytes: settings.log_memory,
            disk: disk.clone(),
        };
        let (mut log, view, _) = LogWriter::open(&dir.join("log"), options)?;
        log.repair(Position { index: applied, term })?;
        let mut raft = tenon_consensus::Options::new(self.id);
        raft.seed = random.draw();
        raft.max_message_bytes = settings.max_message;
        raft.max_unapplied_bytes = settings.max_unapplied;
        raft.snapshot_retry_ticks = settings.snapshot_retry_ticks;
        let mut core = Core::new(raft, view, applied, conf_state)?;
        NODES.filter(|id| *id != self.id).for_each(|id| core.vouch_for(id));
        let Some(events) = replica.recorder().log().map(|log| log.reader()) else {
            return Err(Error::Stopped);
        };
        let snapshots = SnapshotSource::new(disk.clone(), dir.join("snapshots"), events.journal())
            .with_chunks_of(settings.chunk);
        let index = replica.index().clone();
        let compared = replica.recorder().log().map_or(0, |log| log.next() - 1);
        let coordinator = Coordinator::new(
            Options {
                node: self.id,
                name: self.name(),
                request_base: self.life << 32,
                grace_ms: 500,
                keep_claims_ms: 60_000,
                saves_claims: true,
                packing: tenon_engine::plan::Packing::Spread,
                any_agent: false,
                claims: Default::default(),
                key: Some(crate::secrets::cluster_key()),
                persist: Some(PersistPoints {
                    bytes: settings.persist_bytes,
                    after_ms: settings.persist_ms,
                }),
                leases: settings.leases,
                max_proposal_bytes: 1 << 20,
                follow_again_ms: 20_000,
            },
            disk,
            Path::new("/data").to_owned(),
            replica,
        );
        let (to_log, log_inbox) = channel();
        let (to_raft, raft_inbox) = channel();
        let (to_apply, apply_inbox) = unbounded_channel();
        let outgoing: Arc<Mutex<Vec<Outgoing>>> = Arc::default();
        let out = outgoing.clone();
        let standing: Arc<CoordinatorStatus> = Arc::default();
        let links = Links {
            log: to_log,
            apply: to_apply,
            send: Box::new(move |message| {
                out.lock().unwrap_or_else(PoisonError::into_inner).push(message);
            }),
            metrics: metrics.clone(),
            // Keeping no entries makes followers need snapshots often.
            keep_entries: 0,
            standing: standing.clone(),
        };
        self.running = Some(RunningProcesses {
            raft: RaftThread::new(core, links),
            raft_inbox,
            raft_queue: VecDeque::new(),
            raft_due: false,
            log: LogThread::new(log, to_raft, metrics.clone(), standing),
            log_inbox,
            log_queue: VecDeque::new(),
            log_due: false,
            coordinator,
            apply_inbox,
            apply_queue: VecDeque::new(),
            users: VecDeque::new(),
            apply_due: false,
            wakeup: None,
            outgoing,
            events,
            snapshots,
            index,
            compared,
            watched: None,
            waiting: BTreeMap::new(),
            sessions: BTreeMap::new(),
            executors: BTreeMap::new(),
            merges: MergeDriver::default(),
            next_number: 0,
            leads: None,
        });
        Ok(())
    }
}

impl RunningProcesses {
    /// Returns the new output of the Raft thread: messages to other nodes, and input for the
    /// coordinator.
    pub fn made_by_raft(&mut self) -> (Vec<Outgoing>, Vec<Input>) {
        self.log_queue.extend(self.log_inbox.try_iter());
        let mut outgoing = self.outgoing.lock().unwrap_or_else(PoisonError::into_inner);
        let messages = std::mem::take(&mut *outgoing);
        let mut to_apply = Vec::new();
        while let Ok(input) = self.apply_inbox.try_recv() {
            to_apply.push(input);
        }
        (messages, to_apply)
    }

    /// Moves the new output of the log thread to the queue of the Raft thread.
    pub fn said_by_log(&mut self) {
        self.raft_queue.extend(self.raft_inbox.try_iter());
    }
}
