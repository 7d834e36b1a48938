//! The coordinator of `tenon run`: a cluster with one member, inside one process and without a
//! network.
//!
//! It uses the same member as a coordinator of a cluster, with two differences. Each run has its
//! own directory for its events, so that other processes can read them. The state is never
//! persisted, because the Raft log is only needed until all runs have ended.
//!
//! The log is in `<state>/local/<id>/`. If the lock of this directory is free, its process has
//! crashed (see [`crate::recovery`]).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_builtin::drivers::{ExecutorPermissions, executors};
use tenon_common::executor_link::{self, ExecutorLink, answer_of};
use tenon_consensus::{ConfState, Core, LogOptions, LogWriter};
use tenon_engine::cancellation::CancelCause;
use tenon_engine::command::CancelMode;
use tenon_engine::custom::Decision;
use tenon_engine::origin::{Starter, StarterKind, VerifiedOrigin};
use tenon_engine::plan::Packing;
use tenon_engine::{RunId, RunOutcome, Submission, Time};
use tenon_fault::Fault;
use tenon_history::Store;
use tenon_intake::{PreparedRun, RunMaterials};
use tenon_journal::disk;
use tenon_proto::agent::v1::{AgentMessage, CoordinatorMessage, Hello, Progress, agent_message};
use tenon_replica::command::{Cancel, Command, Decide, Submit};
use tenon_replica::coordinator::{Coordinator, KEEP_CLAIMS_MS, LeaseTimes, Options, RequestResult};
use tenon_replica::directory_caches::{LocalCaches, LocalSaves};
use tenon_replica::metrics::Metrics;
use tenon_replica::recorder::{Recorder, RunDirectories};
use tenon_replica::replica::{Member, Replica, Reply, RetiredRun};
use tenon_replica::seal::SealKey;
use tenon_replica::threads::apply_thread::{ApplyInput, SessionMessage};
use tenon_replica::threads::status::CoordinatorStatus;
use tenon_replica::threads::{Inboxes, RunningThreads, ThreadConnections};
use tenon_replica::wall_clock::now;
use tenon_replica::{Error, Result};
use tenon_store::MemoryStore;
use tenon_tekton::Object;
use tenon_webclient::AllowedHosts;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::child_runs::{ChildRuns, LocalRuns};
use crate::claim_store::ClaimStore;
use crate::dir::LocalDir;
use crate::recovery;

/// Capacity of the channel for progress messages. A slow receiver misses older messages.
const PROGRESS_CAPACITY: usize = 256;
/// The Raft ID of the local coordinator, which is the only member of its cluster.
pub(crate) const NODE_ID: u64 = 1;
/// The name of the local coordinator, which is the only member of its cluster.
pub(crate) const NODE_NAME: &str = "local";
/// Interval between Raft ticks. It can be long, because the only member of a cluster elects itself
/// immediately.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum size of a submitted run in bytes. It is limited because several copies of the run must
/// fit into memory.
pub(crate) const MAX_ENTRY_BYTES: usize = 512 << 20;

/// The options of a local coordinator.
#[derive(Clone, Debug)]
pub struct LocalOptions {
    /// The state directory.
    pub state_dir: PathBuf,
    /// The time between SIGTERM and SIGKILL when a step is stopped, in milliseconds.
    pub grace_ms: u64,
    /// Maps each persistent volume claim's `namespace/name` to its directory.
    pub claims: BTreeMap<String, String>,
}

/// The channels between the coordinator and the agent, as seen from the coordinator.
pub struct AgentLink {
    /// Messages from the agent.
    pub from_agent: mpsc::Receiver<AgentMessage>,
    /// Messages to the agent.
    pub to_agent: mpsc::Sender<CoordinatorMessage>,
}

/// A run that has ended.
#[derive(Debug)]
pub struct FinishedRun {
    pub outcome: RunOutcome,
    /// The run object, followed by its TaskRuns and CustomRuns. Each has its final status.
    pub objects: Vec<Object>,
    /// The run object with placeholders for secret values, instead of `***`.
    pub(crate) stored_run: Option<Object>,
}

/// An accepted run, with a channel for its outcome.
#[derive(Debug)]
pub struct RunHandle {
    pub run_id: RunId,
    /// Receives the outcome of the run. Receives an error if the coordinator stopped before the run
    /// ended; see [`LocalCoordinator::close`].
    pub finished: oneshot::Receiver<FinishedRun>,
}

/// Maps each active run to the channel that delivers its outcome to the submitter.
type OutcomeSenders = Arc<Mutex<BTreeMap<RunId, oneshot::Sender<FinishedRun>>>>;

fn lock(
    outcome_senders: &OutcomeSenders,
) -> MutexGuard<'_, BTreeMap<RunId, oneshot::Sender<FinishedRun>>> {
    outcome_senders.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Submits and cancels runs.
#[derive(Clone)]
pub(crate) struct RunSubmitter {
    users: mpsc::Sender<ApplyInput>,
    /// The key that encrypts the Secrets of runs.
    key: SealKey,
    /// The directory of the project to which all runs belong.
    project: Option<String>,
    /// The keys of the machine's claims that the runs can use, in the form `namespace/name`.
    claims: Arc<[String]>,
    outcome_senders: OutcomeSenders,
}

/// The running coordinator of a `tenon run` process.
pub struct LocalCoordinator {
    runner: RunSubmitter,
    child_runs: ChildRuns,
    progress: broadcast::Sender<Progress>,
    notes: mpsc::UnboundedReceiver<String>,
    recovered: Vec<RunId>,
    /// A watch channel that is notified whenever a run ends.
    ends: watch::Receiver<u64>,
    /// The saves of cached directories that are in progress or have failed.
    saves: watch::Receiver<LocalSaves>,
    running: RunningThreads,
    /// The sessions of the agent and of executors.
    sessions: Mutex<JoinSet<()>>,
    claim_store: Arc<ClaimStore>,
    dir: LocalDir,
}

impl LocalCoordinator {
    /// Starts a local coordinator and ends any runs left behind by crashed processes.
    ///
    /// Must be called from within a Tokio runtime. The agent and executor sessions are spawned on
    /// that runtime.
    pub fn open(options: &LocalOptions, link: AgentLink) -> Result<LocalCoordinator> {
        LocalCoordinator::open_for_project(options, link, None)
    }

    /// Starts the coordinator like [`LocalCoordinator::open`]. All new runs belong to the project in
    /// the directory `project`.
    pub fn open_for_project(
        options: &LocalOptions,
        link: AgentLink,
        project: Option<String>,
    ) -> Result<LocalCoordinator> {
        let store = Store::new(&options.state_dir).for_project(project.clone());
        let recovered = recovery::recover(&options.state_dir, &store)?;
        let dir = LocalDir::create(&options.state_dir)?;
        let conf_state = ConfState::of_voters([NODE_ID]);
        LogWriter::bootstrap(&dir.log(), LogOptions::default(), &conf_state)?;
        let (log, view, _) = LogWriter::open(&dir.log(), LogOptions::default())?;
        let cached_tasks = store.cached_results();
        let mut replica = Replica::open(Arc::new(MemoryStore::new()), |_| {
            Ok(Recorder::Directories(RunDirectories::new(store, false)))
        })?;
        dir.save_cached_tasks(&cached_tasks)?;
        replica.remember(cached_tasks);
        let caches = LocalCaches::new(&options.state_dir);
        let saves = replica.use_local_caches(caches, project.clone().unwrap_or_default());
        let member = Member { name: NODE_NAME.to_owned(), url: String::new() };
        replica.bootstrap(NODE_NAME, NODE_ID, member)?;
        let mut raft = tenon_consensus::Options::new(NODE_ID);
        raft.max_entry_bytes = MAX_ENTRY_BYTES;
        raft.max_uncommitted_bytes = 2 * MAX_ENTRY_BYTES;
        let core = Core::new(raft, view, replica.meta().applied, conf_state)?;
        let key = SealKey::random()?;
        let coordinator = Coordinator::new(
            Options {
                node: NODE_ID,
                name: NODE_NAME.to_owned(),
                request_base: 0,
                grace_ms: options.grace_ms,
                any_agent: true,
                key: Some(key.clone()),
                persist: None,
                leases: LeaseTimes::NONE,
                keep_claims_ms: KEEP_CLAIMS_MS,
                saves_claims: false,
                claims: options.claims.clone(),
                packing: Packing::Spread,
                max_proposal_bytes: MAX_ENTRY_BYTES,
                follow_again_ms: u64::MAX,
            },
            disk::real(),
            dir.path().to_owned(),
            replica,
        );
        let (progress, _) = broadcast::channel(PROGRESS_CAPACITY);
        // The channel is unbounded, because notes are rare and must not be lost.
        let (note, notes) = mpsc::unbounded_channel();
        let outcome_senders = OutcomeSenders::default();
        let (end, ends) = watch::channel(0);
        let inboxes = Inboxes::default();
        let users = inboxes.users.clone();
        let standing = Arc::<CoordinatorStatus>::default();
        let running = RunningThreads::start(
            core,
            log,
            coordinator,
            TICK_INTERVAL,
            inboxes,
            ThreadConnections {
                send: Box::new(|_| {}),
                fetch: Box::new(|_, _| {}),
                members: Box::new(|_| {}),
                progress: {
                    let progress = progress.clone();
                    // It is not an error if nobody receives the message.
                    Box::new(move |remark: Progress| {
                        if remark.note {
                            let _ = note.send(remark.what);
                        } else {
                            let _ = progress.send(remark);
                        }
                    })
                },
                // References were resolved before the run was submitted.
                resolve: Box::new(|_| {}),
                retired: {
                    let outcome_senders = outcome_senders.clone();
                    Box::new(move |retired| send_outcome(&outcome_senders, &end, retired))
                },
                // The agent is part of this process.
                forged: Box::new(|_, _| {}),
                metrics: Arc::new(Metrics::new()),
                standing,
            },
        )?;
        let mut sessions = JoinSet::new();
        sessions.spawn(agent_session(users.clone(), link));
        let claim_store = Arc::new(ClaimStore::new(dir.path().join("snapshots")));
        let merged = claim_store.clone();
        sessions.spawn(tenon_common::merges::serve(users.clone(), move |job| {
            merged.clone().merge(job)
        }));
        let claims = options.claims.keys().cloned().collect();
        let runner = RunSubmitter { users, key, project, claims, outcome_senders };
        let child_runs = ChildRuns::default();
        let sessions = Mutex::new(sessions);
        Ok(LocalCoordinator {
            runner,
            child_runs,
            progress,
            notes,
            recovered,
            ends,
            saves,
            running,
            sessions,
            claim_store,
            dir,
        })
    }

    /// Returns the runs that crashed processes left unfinished and that this coordinator ended at
    /// startup.
    pub fn recovered(&self) -> &[RunId] {
        &self.recovered
    }

    /// Returns the store for the snapshots of separate workspaces, and a directory for the agent's notes
    /// about them. Both are deleted when the coordinator is closed.
    pub fn claim_storage(&self) -> (Arc<dyn tenon_blobs::ChunkStore>, PathBuf) {
        (self.claim_store.clone(), self.dir.path().to_owned())
    }

    /// Connects an executor that is part of this process. Its session ends when the coordinator
    /// stops or the other side of the link is closed.
    pub fn executor(&self, link: ExecutorLink) {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.spawn(executor_link::session(self.runner.users.clone(), link));
    }

    /// Starts the executors of Tenon's built-in custom tasks. They have all permissions of the
    /// user.
    pub fn run_builtin_tasks(&self) {
        let (link, end) = ExecutorLink::pair();
        self.executor(link);
        let runs = LocalRuns { runner: self.runner.clone(), child_runs: self.child_runs.clone() };
        let surroundings = ExecutorPermissions { hosts: AllowedHosts::Any, is_own_machine: true };
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.spawn(executor_link::converse(executors(runs, surroundings), end));
    }

    /// The IDs of all active runs, including those that were started by tasks of other runs.
    pub fn live(&self) -> Vec<RunId> {
        lock(&self.runner.outcome_senders).keys().copied().collect()
    }

    /// Approves or rejects a task that is waiting for approval. `task` can be empty if only one
    /// task of the run is waiting.
    pub async fn decide(&self, run: RunId, task: &str, decision: Decision) -> Result<(), Fault> {
        let decide = Decide { time: now(), run, task: task.to_owned(), decision };
        self.runner.answer(decide).await?.into_result().map(drop)
    }

    /// Submits a run. When this method returns, the submission is stored on the disk, and readers
    /// can follow the events of the run.
    pub async fn submit(
        &self,
        submission: Submission,
        materials: RunMaterials,
    ) -> Result<RunHandle> {
        let prepared = PreparedRun { submission, materials };
        self.child_runs.register_parent(&prepared);
        self.runner.submit(prepared).await
    }

    /// Cancels a run. Its steps are killed after the grace period.
    pub async fn cancel(&self, run: RunId, mode: CancelMode, message: &str) -> Result<()> {
        self.runner.cancel(run, mode, CancelCause::Request, message, false).await
    }

    /// Kills all steps of a run immediately, including those of `finally` tasks.
    pub async fn kill(&self, run: RunId, message: &str) -> Result<()> {
        self.runner.cancel(run, CancelMode::Cancelled, CancelCause::Request, message, true).await
    }

    /// Receives progress messages of the agent, for example about pulling images.
    pub fn progress(&self) -> broadcast::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Waits for the next note for the user, such as a warning. Returns `None` after the
    /// coordinator has stopped.
    pub async fn note(&mut self) -> Option<String> {
        self.notes.recv().await
    }

    /// Returns the next note for the user if one is available, without waiting.
    pub fn note_now(&mut self) -> Option<String> {
        self.notes.try_recv().ok()
    }

    /// Waits until the agent has saved the cached directories of all tasks that have succeeded.
    /// Call this before [`LocalCoordinator::close`], which does not wait for these saves.
    pub async fn wait_for_cached_directories(&self) {
        let (mut saves, mut ended) = (self.saves.clone(), self.running.ended.clone());
        while !saves.borrow_and_update().expected.is_empty() && !*ended.borrow_and_update() {
            let changed = tokio::select! {
                changed = saves.changed() => changed,
                changed = ended.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns a message for each cached directory that could not be saved.
    pub fn failed_saves(&self) -> Vec<String> {
        self.saves.borrow().warnings.clone()
    }

    /// Waits until all runs have ended, stops the coordinator and removes its log. If the
    /// coordinator has already stopped because of an error, returns this error.
    pub async fn close(mut self) -> Result<()> {
        let mut ended = self.running.ended.clone();
        while !lock(&self.runner.outcome_senders).is_empty() && !*ended.borrow() {
            tokio::select! {
                _ = self.ends.changed() => {}
                _ = ended.changed() => {}
            }
        }
        drop(self.runner);
        let (running, dir) = (self.running, self.dir);
        let mut sessions = self.sessions.into_inner().unwrap_or_else(PoisonError::into_inner);
        let close = move || running.stop().and_then(|()| dir.close());
        let closed = tokio::task::spawn_blocking(close).await.unwrap_or(Err(Error::Stopped));
        // The sessions only end after the last messages were sent to the agent.
        while sessions.join_next().await.is_some() {}
        closed
    }
}

impl RunSubmitter {
    pub(crate) async fn submit(&self, mut prepared: PreparedRun) -> Result<RunHandle> {
        let namespace = &prepared.submission.run.metadata().namespace;
        let origin = VerifiedOrigin::manual(namespace, Starter::new(StarterKind::Anonymous, ""));
        let prefix = format!("{namespace}/");
        let claims = self.claims.iter().filter_map(|key| key.strip_prefix(&prefix));
        prepared.submission.origin = Some(Box::new(origin));
        let context = prepared.submission.context.get_or_insert_default();
        context.set_rules(tenon_engine::Rules::Current);
        context.is_local = true;
        context.local_claims = claims.map(str::to_owned).collect();
        context.project.clone_from(&self.project);
        let (done, finished) = oneshot::channel();
        let run_id = prepared.submission.run_id;
        lock(&self.outcome_senders).insert(run_id, done);
        let submit = Submit::new(now(), prepared, None, Some(&self.key))?;
        let answer = self.ask(submit).await;
        if answer.is_err() {
            lock(&self.outcome_senders).remove(&run_id);
        }
        answer.map(|()| RunHandle { run_id, finished })
    }

    pub(crate) async fn cancel(
        &self,
        run: RunId,
        mode: CancelMode,
        cause: CancelCause,
        message: &str,
        immediately: bool,
    ) -> Result<()> {
        let cancel = Cancel::with_finally(now(), run, cause.into());
        self.ask(Cancel { mode, message: message.to_owned(), now: immediately, ..cancel }).await
    }

    async fn ask(&self, command: impl Into<Command>) -> Result<()> {
        self.answer(command).await.map(drop)
    }

    async fn answer(&self, command: impl Into<Command>) -> Result<Reply> {
        let (answer, answered) = oneshot::channel();
        let deadline = Time(i64::MAX);
        let request = command.into().into();
        let request = ApplyInput::Request { request, deadline, answer };
        self.users.send(request).await.map_err(|_| Error::Stopped)?;
        let answer: RequestResult = answer_of(&self.users, answered).await.ok_or(Error::Stopped)?;
        answer.map_err(Error::Request)
    }
}

/// Sends the outcome of an ended run to the caller that submitted the run.
fn send_outcome(outcome_senders: &OutcomeSenders, ends: &watch::Sender<u64>, retired: RetiredRun) {
    if let Some(done) = lock(outcome_senders).remove(&retired.run) {
        let stored_run = retired.objects.first().cloned();
        let objects = tenon_replica::history::shown(retired.objects);
        // The receiver may have been dropped.
        let _ = done.send(FinishedRun { outcome: retired.outcome, objects, stored_run });
    }
    ends.send_modify(|ends| *ends += 1);
}

/// Runs the agent's session until either side closes it. Opening the session is retried until the
/// coordinator has become the leader.
async fn agent_session(users: mpsc::Sender<ApplyInput>, link: AgentLink) {
    let AgentLink { mut from_agent, to_agent } = link;
    let Some(hello) = first_hello(&mut from_agent).await else { return };
    loop {
        let (sender, mut messages) = mpsc::unbounded_channel();
        let (reply, number) = oneshot::channel();
        let attach = ApplyInput::Attach { hello: hello.clone(), to_agent: sender, session: reply };
        if users.send(attach).await.is_err() {
            return;
        }
        let Some(session) = answer_of(&users, number).await else { return };
        let mut closed = false;
        while !closed {
            tokio::select! {
                biased;
                message = messages.recv() => match message {
                    Some(SessionMessage::Message(message)) => {
                        if to_agent.send(*message).await.is_err() {
                            return;
                        }
                    }
                    Some(SessionMessage::Close(_)) => closed = true,
                    None => return,
                },
                message = from_agent.recv() => match message {
                    Some(message) => {
                        if users.send(ApplyInput::Said(session, message)).await.is_err() {
                            return;
                        }
                    }
                    None => {
                        let _ = users.send(ApplyInput::Detached(session)).await;
                        return;
                    }
                },
            }
        }
        // This only happens until the coordinator has elected itself, which takes one `fsync` of
        // the log.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn first_hello(from_agent: &mut mpsc::Receiver<AgentMessage>) -> Option<Hello> {
    loop {
        if let Some(agent_message::Message::Hello(hello)) = from_agent.recv().await?.message {
            return Some(hello);
        }
    }
}
