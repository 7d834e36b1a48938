//! The thread that runs the Raft algorithm. It never waits for a disk or the network.
//!
//! Proposals that arrive together become one log entry, so that they share one write and one
//! message to each coordinator.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use tenon_consensus::{
    Committed, Core, MembershipChange, MessageError, NodeId, Outgoing, ProposalError, Role,
    SnapshotMeta, SnapshotStep, Status,
};
use tokio::sync::{mpsc, oneshot};

use super::log_thread::LogInput;
use super::status::CoordinatorStatus;
use crate::coordinator::{self, Input};
use crate::entry::{self, RequestId};
use crate::error::{Error, Result};
use crate::metrics::Metrics;
use crate::replica::Configuration;
use crate::replica::snapshot::SnapshotDescriptor;

/// Maximum number of proposals that are combined into one log entry.
const MAX_PROPOSALS_PER_ENTRY: usize = 1024;
/// Approximate maximum size in bytes of a log entry that combines several proposals.
const MAX_ENTRY_BYTES: usize = 512 << 10;
/// Maximum number of inputs that the Raft thread processes before it handles the resulting outputs.
const MAX_INPUTS: usize = 4096;

/// An input for the Raft thread.
pub enum RaftInput {
    /// Encoded Raft messages have arrived from another coordinator.
    Messages(NodeId, Vec<bytes::Bytes>),
    /// Appends proposals to the Raft log. Each proposal comes with its request ID.
    Propose(Vec<(RequestId, Vec<u8>)>),
    /// Starts a Raft ReadIndex request, which confirms the current log index with a quorum so that
    /// a read sees the latest state.
    ReadIndex(RequestId),
    /// The log thread has synced all writes up to this sequence number.
    Persisted(u64),
    /// The apply thread has applied the log up to this index.
    Applied(u64),
    /// The state up to this log index is stored on the disk. The Raft log can therefore be
    /// compacted up to this index.
    Compact(u64),
    /// Proposes a Raft membership change. The response confirms that the change was proposed, not
    /// that it was committed.
    Change(MembershipChange, oneshot::Sender<Result<(), ProposalError>>),
    /// Transfers leadership to the given coordinator.
    Transfer(NodeId),
    /// Offers a snapshot to coordinators that are too far behind.
    Offer(SnapshotMeta),
    /// A snapshot offered by another coordinator has been fully downloaded.
    Fetched(SnapshotDescriptor),
    /// The snapshot that another coordinator has offered could not be fetched.
    FetchFailed(SnapshotDescriptor),
    /// The state of the fetched snapshot was loaded.
    Installed,
    /// Allows messages from the given coordinator even though it is not yet a known member of the
    /// Raft group.
    Vouch(NodeId),
    /// The given coordinator is still downloading a snapshot, so Raft should keep waiting for it.
    SnapshotProgress(NodeId),
    /// The result of sending a snapshot offer to the given coordinator: true on success, false on
    /// failure.
    SnapshotReport(NodeId, bool),
    /// A Raft message could not be delivered to the given coordinator.
    Unreachable(NodeId),
    /// Requests the current Raft status, such as the leader and the term.
    Status(oneshot::Sender<Status>),
    /// Stops the Raft thread.
    Stop,
}

/// The channels and functions to which the Raft thread passes its outputs.
pub struct Links {
    /// The channel to the log thread.
    pub log: Sender<LogInput>,
    /// The channel to the apply thread.
    pub apply: mpsc::UnboundedSender<Input>,
    /// Sends a Raft message to another coordinator.
    pub send: Box<dyn Fn(Outgoing) + Send>,
    /// The metrics of the coordinator.
    pub metrics: Arc<Metrics>,
    /// The number of applied entries that are kept in the Raft log. Coordinators that are slightly
    /// behind can then continue without a snapshot.
    pub keep_entries: u64,
    /// The status of this coordinator, which other threads can read.
    pub standing: Arc<CoordinatorStatus>,
}

/// The state of the Raft thread: the Raft core that it drives, and its channels. The simulation
/// calls [`RaftThread::step`] directly.
pub struct RaftThread {
    core: Core,
    links: Links,
    proposals: Vec<(RequestId, Vec<u8>)>,
    proposed_bytes: usize,
    offered: Option<SnapshotMeta>,
    installing: Option<SnapshotMeta>,
    stopped: bool,
}

impl RaftThread {
    /// Creates the state of the Raft thread without starting the thread.
    pub fn new(core: Core, links: Links) -> RaftThread {
        RaftThread {
            core,
            links,
            proposals: Vec::new(),
            proposed_bytes: 0,
            offered: None,
            installing: None,
            stopped: false,
        }
    }

    /// Processes inputs until the thread is stopped, or until Raft or the log fails. Raft's clock
    /// advances once per `tick`.
    pub fn run(mut self, tick: Duration, inbox: &Receiver<RaftInput>) -> Result<()> {
        let mut next_tick = Instant::now() + tick;
        self.step([], false)?;
        while !self.stopped {
            let wait = next_tick.saturating_duration_since(Instant::now());
            let first = match inbox.recv_timeout(wait) {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            // On a busy machine, let other threads add more inputs first, so that they are
            // processed together.
            std::thread::yield_now();
            let now = Instant::now();
            let ticks = now >= next_tick;
            if ticks {
                // If the thread was paused, the missed ticks are skipped. Otherwise, this
                // coordinator would believe that the leader had been silent.
                next_tick = now + tick;
                self.links.standing.set_raft(self.core.status());
            }
            self.step(first.into_iter().chain(inbox.try_iter().take(MAX_INPUTS)), ticks)?;
        }
        // Stop the log thread first, so that it completes all writes.
        let _ = self.links.log.send(LogInput::Stop);
        Ok(())
    }

    /// Processes the inputs and handles the resulting outputs. If `ticks` is true, Raft's clock
    /// advances by one tick.
    pub fn step(&mut self, inputs: impl IntoIterator<Item = RaftInput>, ticks: bool) -> Result<()> {
        for input in inputs {
            self.process_input(input)?;
        }
        if ticks {
            self.core.tick();
        }
        self.propose_waiting();
        self.process_ready()
    }

    fn process_input(&mut self, input: RaftInput) -> Result<()> {
        match input {
            RaftInput::Messages(from, messages) => {
                for message in messages {
                    match self.core.step(from, &message) {
                        Ok(()) => {}
                        Err(refused @ MessageError::Forgotten { .. }) => {
                            return Err(Error::Forgotten(refused.to_string()));
                        }
                        Err(refused) => {
                            tracing::debug!(from, %refused, "refused a Raft message");
                        }
                    }
                }
            }
            RaftInput::Propose(proposals) => {
                for (id, proposal) in proposals {
                    if self.proposed_bytes + proposal.len() > MAX_ENTRY_BYTES
                        || self.proposals.len() >= MAX_PROPOSALS_PER_ENTRY
                    {
                        self.propose_waiting();
                    }
                    self.proposed_bytes += proposal.len();
                    self.proposals.push((id, proposal));
                }
            }
            RaftInput::ReadIndex(id) => {
                // If the request fails, the apply thread repeats it.
                let _ = self.core.read_index(&id.to_bytes());
            }
            RaftInput::Persisted(number) => self.core.persisted(number),
            RaftInput::Applied(index) => self.core.applied(index),
            RaftInput::Compact(index) => {
                let index = self.compaction_index(index);
                if let Some(compaction) = self.core.compact(index) {
                    self.send_to_log(LogInput::Compact(compaction))?;
                }
            }
            RaftInput::Change(change, reply) => {
                let _ = reply.send(self.core.propose_change(&change));
            }
            RaftInput::Transfer(to) => {
                // The caller checks the status, and repeats the request if necessary.
                let _ = self.core.transfer_leader(to);
            }
            RaftInput::Offer(meta) => {
                self.core.offer_snapshot(meta);
            }
            RaftInput::Fetched(descriptor) => {
                if let Some(meta) = self.take_offered(&descriptor) {
                    self.core.snapshot_fetched(&meta);
                }
            }
            RaftInput::FetchFailed(descriptor) => {
                if let Some(meta) = self.take_offered(&descriptor) {
                    self.core.snapshot_failed(&meta);
                }
            }
            RaftInput::Installed => {
                if let Some(meta) = self.installing.take() {
                    self.core.installed(&meta);
                }
            }
            RaftInput::Vouch(id) => self.core.vouch_for(id),
            RaftInput::SnapshotProgress(to) => self.core.snapshot_progress(to),
            RaftInput::SnapshotReport(to, sent) => self.core.report_snapshot(to, sent),
            RaftInput::Unreachable(to) => self.core.report_unreachable(to),
            RaftInput::Status(reply) => {
                let _ = reply.send(self.core.status());
            }
            RaftInput::Stop => self.stopped = true,
        }
        Ok(())
    }

    /// Combines all proposals that have arrived since the last call into one log entry.
    fn propose_waiting(&mut self) {
        if self.proposals.is_empty() {
            return;
        }
        let entry = entry::join(self.proposals.iter().map(|(_, proposal)| proposal.as_slice()));
        if self.core.propose(entry).is_err() {
            for (id, _) in &self.proposals {
                let _ = self.links.apply.send(Input::Refused(*id));
            }
        }
        self.proposals.clear();
        self.proposed_bytes = 0;
    }

    /// Returns the metadata of the snapshot that was fetched. Returns `None` if another coordinator
    /// has offered a newer one in the meantime.
    fn take_offered(&mut self, descriptor: &SnapshotDescriptor) -> Option<SnapshotMeta> {
        self.offered.take_if(|meta| meta.data == descriptor.to_bytes())
    }

    /// Returns the index up to which the Raft log can be compacted, given that the state is
    /// persisted up to `index`. Extra entries are retained so that slightly lagging coordinators
    /// can catch up without a snapshot.
    fn compaction_index(&self, index: u64) -> u64 {
        let is_scarce = self.links.standing.storage.disk().is_scarce();
        let keep_entries = if is_scarce { 0 } else { self.links.keep_entries };
        let kept = index.saturating_sub(keep_entries);
        let status = self.core.status();
        let others = status.peers.iter().filter(|peer| peer.recent_active && peer.id != status.id);
        match others.map(|peer| peer.matched).min() {
            Some(behind) => index.min(behind.max(kept)),
            None if status.conf_state.members().len() > 1 => kept,
            None => index,
        }
    }

    fn send_to_log(&self, input: LogInput) -> Result<()> {
        self.links.log.send(input).map_err(|_| Error::Stopped)
    }

    fn send_to_apply(&self, input: Input) -> Result<()> {
        self.links.apply.send(input).map_err(|_| Error::Stopped)
    }

    /// Handles the work that the Raft core returns, such as messages to send and committed entries.
    fn process_ready(&mut self) -> Result<()> {
        while let Some(ready) = self.core.ready()? {
            for message in ready.messages {
                (self.links.send)(message);
            }
            if let Some(write) = ready.write {
                self.send_to_log(LogInput::Write(write))?;
            }
            if let Some(leadership) = ready.leadership {
                self.links.standing.set_raft(self.core.status());
                if leadership.role == Role::Candidate {
                    self.links.metrics.elections.add(1, &[]);
                }
                self.send_to_apply(Input::Leader {
                    leader: leadership.leader,
                    term: leadership.term,
                })?;
            }
            if !ready.committed.is_empty() {
                let committed = ready.committed.into_iter().map(to_apply).collect();
                self.send_to_apply(Input::Committed(committed))?;
            }
            for (request, index) in ready.reads {
                if let Some(id) = RequestId::from_bytes(&request) {
                    self.send_to_apply(Input::ReadReady { id, index })?;
                }
            }
            match ready.snapshot {
                Some(SnapshotStep::Fetch { from, meta }) => {
                    let descriptor = meta.data.clone();
                    self.offered = Some(meta);
                    self.send_to_apply(Input::Offered { from, descriptor })?;
                }
                Some(SnapshotStep::Cancel) => {
                    self.offered = None;
                    self.send_to_apply(Input::FetchCancelled)?;
                }
                Some(SnapshotStep::Install(meta)) => {
                    self.installing = Some(meta);
                    self.send_to_apply(Input::Install)?;
                }
                None => {}
            }
            // A nearly full disk has no space for a snapshot. Raft requests it again later.
            if ready.wants_snapshot && !self.links.standing.storage.disk().is_nearly_full {
                self.send_to_apply(Input::SnapshotWanted)?;
            }
        }
        Ok(())
    }
}

/// Converts a committed log entry into the form that the coordinator processes.
pub fn to_apply(committed: Committed) -> coordinator::CommittedEntry {
    match committed {
        Committed::Entry { index, term, data } => {
            coordinator::CommittedEntry::Entry { index, term, data }
        }
        Committed::Empty { index, term } => {
            coordinator::CommittedEntry::Entry { index, term, data: bytes::Bytes::new() }
        }
        Committed::Membership { index, term, change, conf_state, taken } => {
            let members = match taken {
                true => serde_json::from_slice(&change.context).unwrap_or_default(),
                false => Default::default(),
            };
            let configuration = Configuration::from(conf_state);
            coordinator::CommittedEntry::Membership { index, term, configuration, members }
        }
    }
}
