//! The thread that runs the [`Coordinator`]. It passes committed entries, requests and messages of
//! agents to the coordinator, and carries out its outputs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use tenon_consensus::SnapshotMeta;
use tenon_engine::{RunId, Time};
use tenon_proto::agent::v1::{
    AgentMessage, CoordinatorMessage, Hello, Progress, coordinator_message,
};
use tenon_proto::executor::v1 as executor;
use tenon_proto::raft::v1::FetchRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::output_filter::OutputFilter;
use super::raft_thread::RaftInput;
use super::status::{CoordinatorStatus, FleetView, StateView};
use crate::coordinator::{
    Clocks, CloseReason, Coordinator, Input, Output, Request, RequestError, RequestResult,
};
use crate::duties::SessionId;
use crate::entry::RequestId;
use crate::error::{Error, Result};
use crate::metrics::Metrics;
use crate::replica::snapshot::SnapshotDescriptor;
use crate::replica::{Member, PersistPoint, RetiredRun};
use crate::waiting::Token;
use crate::wall_clock::now;

/// Maximum number of inputs that the coordinator processes in one batch.
const MAX_INPUTS: usize = 1024;
/// The interval at which the coordinator's status is published to other threads. It bounds how
/// stale the status can be.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between two publications of the agent status, as a multiple of the time that
/// publishing took. Publishing gets slower as the number of agents grows.
const AGENT_STATUS_RATIO: u32 = 100;
/// Maximum number of unapplied Raft proposals. At this limit, new client requests and agent
/// messages have to wait.
const MAX_PENDING_PROPOSALS: usize = 16 << 10;
/// Maximum number of threads that build search indexes for masking.
const MAX_INDEX_THREADS: usize = 2;

/// An input from clients, agents, executors or other parts of the process.
pub enum ApplyInput {
    /// A client's request, with a channel for the response.
    Request {
        /// The request that the coordinator must answer.
        request: Request,
        /// The deadline for answering the request.
        deadline: Time,
        /// The channel for the response.
        answer: oneshot::Sender<RequestResult>,
    },
    /// An agent has connected and opens a session.
    Attach {
        /// The first message of the agent, with its name and capacity.
        hello: Hello,
        /// The channel for messages to the agent.
        to_agent: ToAgent,
        /// The channel through which the caller receives the ID of the new session.
        session: oneshot::Sender<SessionId>,
    },
    /// The health of the store for the cluster's files has changed.
    StoreState(tenon_engine::plan::StoreState),
    /// An agent has sent a message in this session.
    Said(SessionId, AgentMessage),
    /// An executor of custom tasks has connected and opens a session.
    AttachExecutor {
        /// The first message of the executor, with its name and the kinds of tasks that it
        /// supports.
        hello: executor::Hello,
        /// The namespaces whose tasks the executor may receive. An empty set stands for all
        /// namespaces.
        namespaces: BTreeSet<String>,
        /// The channel for messages to the executor.
        to_executor: ToExecutor,
        /// The channel that receives the ID of the new session.
        session: oneshot::Sender<SessionId>,
    },
    /// An executor has answered a call in this session.
    Answered(SessionId, executor::Answer),
    /// The connection of an agent or executor has ended.
    Detached(SessionId),
    /// Creates a snapshot of the replicated state for a backup.
    Snapshot(oneshot::Sender<SnapshotDescriptor>),
    /// Writes the replicated state to the store immediately.
    Persist,
    /// Runs a closure on the apply thread with read access to the coordinator.
    Look(Box<dyn FnOnce(&Coordinator) + Send>),
    /// Stops the apply thread.
    Stop,
}

/// An instruction for the task that manages the connection to an agent or executor.
#[derive(Debug)]
pub enum SessionMessage<Told = CoordinatorMessage> {
    /// Send this message to the agent or executor.
    Message(Box<Told>),
    /// Close the connection. Contains the reason why the session ended.
    Close(CloseReason),
}

/// The channel for messages to an agent. It can be unbounded because each task attempt produces
/// only a few messages.
pub type ToAgent = mpsc::UnboundedSender<SessionMessage>;

/// The channel for messages to an executor. It can be unbounded because the number of concurrent
/// calls is limited.
pub type ToExecutor = mpsc::UnboundedSender<SessionMessage<executor::CoordinatorMessage>>;

/// The channels and functions to which the apply thread passes its outputs.
pub(super) struct Links {
    pub raft: Sender<RaftInput>,
    /// Sends the state to the thread that writes it to the store.
    pub persist: Sender<PersistPoint>,
    /// Requests a chunk of a snapshot from another coordinator. The response arrives as
    /// [`Input::Chunk`] or [`Input::FetchBroken`].
    pub fetch: Box<dyn Fn(u64, FetchRequest) + Send>,
    /// Called with the full list of coordinators whenever the cluster membership changes.
    pub members: Box<dyn Fn(std::collections::BTreeMap<u64, Member>) + Send>,
    pub progress: Box<dyn Fn(Progress) + Send>,
    pub resolve: Box<dyn Fn(RunId) + Send>,
    pub retired: Box<dyn FnMut(RetiredRun) + Send>,
    pub forged: super::OnForged,
    pub metrics: Arc<Metrics>,
    pub standing: Arc<CoordinatorStatus>,
}

/// The state of the apply thread: the coordinator that it drives, and its channels.
pub(super) struct ApplyThread {
    coordinator: Coordinator,
    links: Links,
    answers: HashMap<Token, oneshot::Sender<RequestResult>>,
    sessions: HashMap<SessionId, ToAgent>,
    executors: HashMap<SessionId, ToExecutor>,
    output: OutputFilter,
    index_jobs: JoinSet<()>,
    next: u64,
    snapshots: Vec<oneshot::Sender<SnapshotDescriptor>>,
    began: Instant,
    published_at: Instant,
    /// True if the published status of the coordinator is outdated.
    is_status_outdated: bool,
    /// The earliest time at which the status of all agents is published again.
    agent_status_due: Instant,
    stopping: bool,
}

impl ApplyThread {
    pub fn new(coordinator: Coordinator, links: Links) -> ApplyThread {
        ApplyThread {
            coordinator,
            links,
            answers: HashMap::new(),
            sessions: HashMap::new(),
            executors: HashMap::new(),
            output: OutputFilter::default(),
            index_jobs: JoinSet::new(),
            next: 0,
            snapshots: Vec::new(),
            began: Instant::now(),
            published_at: Instant::now(),
            is_status_outdated: true,
            agent_status_due: Instant::now(),
            stopping: false,
        }
    }

    /// Processes inputs until the thread is stopped, or until an error occurs.
    pub fn run(
        mut self,
        log: mpsc::UnboundedReceiver<Input>,
        users: mpsc::Receiver<ApplyInput>,
    ) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(MAX_INDEX_THREADS)
            .thread_name("mask-index")
            .enable_time()
            .build()
            .map_err(|source| Error::Io {
                action: "start the runtime of",
                path: "the coordinator".into(),
                source,
            })?;
        runtime.block_on(self.serve(log, users))
    }

    async fn serve(
        &mut self,
        mut log: mpsc::UnboundedReceiver<Input>,
        mut users: mpsc::Receiver<ApplyInput>,
    ) -> Result<()> {
        let mut inputs = Vec::new();
        while !self.stopping {
            let room = self.has_room();
            let wakeup = self.coordinator.next_wakeup();
            let timer = async {
                match wakeup {
                    Some(time) => {
                        // Limit the wait, because the wall clock may jump in the meantime.
                        let millis = u64::try_from(time.0 - now().0).unwrap_or(0).min(60_000);
                        tokio::time::sleep(Duration::from_millis(millis)).await;
                    }
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(_) = self.index_jobs.join_next() => inputs.push(Input::Wake),
                message = log.recv() => match message {
                    Some(message) => inputs.push(message),
                    None => break,
                },
                message = users.recv(), if room => match message {
                    Some(message) => self.process_user_input(message, &mut inputs),
                    None => self.stopping = true,
                },
                () = timer => inputs.push(Input::Wake),
                // Publishes the status as soon as there is nothing else to do.
                () = tokio::time::sleep(STATUS_INTERVAL), if self.is_status_outdated => {
                    self.publish_status();
                }
            }
            // On a busy machine, let other threads add more inputs first, so that one log entry
            // contains many of them. On an idle machine, this causes no delay.
            std::thread::yield_now();
            while inputs.len() < MAX_INPUTS && !self.stopping {
                if let Ok(message) = log.try_recv() {
                    inputs.push(message);
                } else if room
                    && self.has_disk_room()
                    && let Ok(message) = users.try_recv()
                {
                    self.process_user_input(message, &mut inputs);
                } else {
                    break;
                }
            }
            self.process_inputs(inputs.drain(..))?;
            let log_bytes = self.coordinator.replica().unpersisted();
            if self.links.standing.storage.must_compact_log(log_bytes) {
                self.process_inputs([Input::Persist])?;
            }
        }
        self.process_inputs([Input::Persist])
    }

    /// Returns true if the thread can accept more input from agents and clients. It applies
    /// backpressure when too many proposals are unapplied or disk space is low.
    fn has_room(&self) -> bool {
        let under_way = self.coordinator.under_way();
        under_way == 0 || under_way < MAX_PENDING_PROPOSALS && self.has_disk_room()
    }

    /// Returns true if the disks have space for more step output than was already accepted. Each
    /// message of an agent can contain output, so the result is only valid for one message.
    fn has_disk_room(&self) -> bool {
        let replica = self.coordinator.replica();
        let output = || self.output.bytes_under_way(|run| replica.output_size(run));
        self.links.standing.storage.has_room_for(output)
    }

    fn process_inputs(&mut self, inputs: impl IntoIterator<Item = Input>) -> Result<()> {
        let began = Instant::now();
        self.is_status_outdated = true;
        let before = self.coordinator.replica().meta().next_seq;
        let steady = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let clocks = Clocks { wall: now(), steady };
        let outputs = self.coordinator.handle(clocks, inputs)?;
        let events = self.coordinator.replica().meta().next_seq.saturating_sub(before);
        self.links.metrics.events.add(events, &[]);
        self.links.metrics.apply.record(began.elapsed().as_secs_f64(), &[]);
        let mut proposals = Vec::new();
        let mut others = Vec::with_capacity(outputs.len());
        for output in outputs {
            match output {
                Output::Propose { id, proposal } => proposals.push((id, proposal)),
                other => others.push(other),
            }
        }
        // Proposals are sent first because they wait for disks, and together so that they become
        // one log entry.
        self.propose(proposals);
        for output in others {
            self.process_output(output);
        }
        for made in std::mem::take(&mut self.snapshots) {
            let descriptor = self.coordinator.make_snapshot()?;
            // The caller that requested the snapshot may no longer exist.
            let _ = made.send(descriptor);
        }
        if self.published_at.elapsed() > STATUS_INTERVAL {
            self.publish_status();
        }
        Ok(())
    }

    fn publish_status(&mut self) {
        self.published_at = Instant::now();
        self.is_status_outdated = false;
        self.links.standing.set_state(StateView::of(&self.coordinator));
        if self.published_at < self.agent_status_due {
            // Publish the status of the agents later, because it takes longer.
            self.is_status_outdated = true;
            return;
        }
        self.links.standing.set_fleet(FleetView::of(&self.coordinator));
        self.agent_status_due =
            self.published_at + self.published_at.elapsed() * AGENT_STATUS_RATIO;
    }

    fn process_user_input(&mut self, message: ApplyInput, inputs: &mut Vec<Input>) {
        self.next += 1;
        match message {
            ApplyInput::Request { request, deadline, answer } => {
                self.answers.insert(self.next, answer);
                inputs.push(Input::Request { token: self.next, request, deadline });
            }
            ApplyInput::Attach { hello, to_agent, session } => {
                self.sessions.insert(self.next, to_agent);
                // If the agent has already disconnected, a `Detached` message follows.
                let _ = session.send(self.next);
                inputs.push(Input::Attach { session: self.next, hello });
            }
            ApplyInput::Said(session, mut message) => {
                let standing = &self.links.standing;
                let previous = inputs.iter_mut().rev().find_map(|input| match input {
                    Input::Said { session: sender, message } if *sender == session => Some(message),
                    _ => None,
                });
                let orders = self.output.filter(
                    session,
                    previous,
                    &mut message,
                    &self.coordinator,
                    standing,
                );
                if let Some(agent) = self.sessions.get(&session) {
                    for order in orders {
                        let message = Some(coordinator_message::Message::Prepare(order));
                        // The agent may have disconnected.
                        let _ = agent.send(SessionMessage::Message(Box::new(CoordinatorMessage {
                            message,
                        })));
                    }
                }
                inputs.push(Input::Said { session, message });
            }
            ApplyInput::AttachExecutor { hello, namespaces, to_executor, session } => {
                self.executors.insert(self.next, to_executor);
                // If the executor has already disconnected, a `Detached` message follows.
                let _ = session.send(self.next);
                inputs.push(Input::AttachExecutor { session: self.next, hello, namespaces });
            }
            ApplyInput::Answered(session, mut answer) => {
                let standing = &self.links.standing;
                self.output.filter_answer(session, &mut answer, &self.coordinator, standing);
                inputs.push(Input::Answered { session, answer: Box::new(answer) });
            }
            ApplyInput::Detached(session) => {
                self.sessions.remove(&session);
                self.output.detach(session);
                self.executors.remove(&session);
                inputs.push(Input::Detached(session));
            }
            ApplyInput::Snapshot(made) => self.snapshots.push(made),
            ApplyInput::Persist => inputs.push(Input::Persist),
            ApplyInput::StoreState(state) => inputs.push(Input::StoreState(state)),
            ApplyInput::Look(look) => look(&self.coordinator),
            ApplyInput::Stop => self.stopping = true,
        }
    }

    fn propose(&self, proposals: Vec<(RequestId, Vec<u8>)>) {
        if !proposals.is_empty() {
            self.links.metrics.proposals.add(proposals.len() as u64, &[]);
            // Sending only fails while the process is shutting down.
            let _ = self.links.raft.send(RaftInput::Propose(proposals));
        }
    }

    fn process_output(&mut self, output: Output) {
        // Sending to the other threads only fails while the process is shutting down. Agents,
        // executors and clients may have disconnected.
        match output {
            Output::Propose { id, proposal } => self.propose(vec![(id, proposal)]),
            Output::ReadIndex(id) => {
                let _ = self.links.raft.send(RaftInput::ReadIndex(id));
            }
            Output::Applied(index) => {
                let _ = self.links.raft.send(RaftInput::Applied(index));
            }
            Output::WriteState(point) => {
                let _ = self.links.persist.send(point);
            }
            Output::Persisted(index) => {
                let _ = self.links.raft.send(RaftInput::Compact(index));
            }
            Output::Members(members) => {
                (self.links.members)(members);
            }
            Output::ToAgent(session, message) => {
                if let Some(agent) = self.sessions.get(&session) {
                    let _ = agent.send(SessionMessage::Message(message));
                }
            }
            Output::ToExecutor(session, message) => {
                self.output.call(session, &message);
                if let Some(executor) = self.executors.get(&session) {
                    let _ = executor.send(SessionMessage::Message(message));
                }
            }
            Output::Close(session, reason) => {
                if let Some(executor) = self.executors.remove(&session) {
                    let _ = executor.send(SessionMessage::Close(reason));
                }
                if let Some(agent) = self.sessions.remove(&session) {
                    let _ = agent.send(SessionMessage::Close(reason));
                }
            }
            Output::Progress(progress) => (self.links.progress)(progress),
            Output::Answer(token, answer) => {
                if let Err(RequestError::Deadline | RequestError::NoQuorum) = &answer {
                    self.links.metrics.proposals_failed.add(1, &[]);
                }
                if let Some(waiting) = self.answers.remove(&token) {
                    let _ = waiting.send(answer);
                }
            }
            Output::FinishedRunResult(fared) => self.links.metrics.runs.count(fared),
            Output::Forged { agent, attempt } => (self.links.forged)(&agent, &attempt),
            Output::Resolve(run) => (self.links.resolve)(run),
            Output::BuildIndex(job) => {
                self.index_jobs.spawn_blocking(move || job.run());
            }
            Output::Retired(retired) => {
                self.output.forget(retired.run);
                (self.links.retired)(retired);
            }
            Output::SnapshotMade(descriptor) => {
                self.links.metrics.snapshot("made");
                let meta = SnapshotMeta {
                    position: tenon_consensus::Position {
                        index: descriptor.index,
                        term: descriptor.term,
                    },
                    conf_state: descriptor.configuration.clone().into(),
                    data: descriptor.to_bytes(),
                };
                let _ = self.links.raft.send(RaftInput::Offer(meta));
            }
            Output::Fetch(from, request) => (self.links.fetch)(from, request),
            Output::Fetched(descriptor) => {
                let _ = self.links.raft.send(RaftInput::Fetched(descriptor));
            }
            Output::FetchFailed(descriptor) => {
                self.links.metrics.snapshot("failed");
                let _ = self.links.raft.send(RaftInput::FetchFailed(descriptor));
            }
            Output::Installed => {
                self.links.metrics.snapshot("installed");
                let _ = self.links.raft.send(RaftInput::Installed);
            }
        }
    }
}
