//! The main loop of the agent.
//!
//! A single Tokio task owns the whole state, so no locks are needed. Attempts send their events
//! through a bounded channel. The loop numbers each report, writes it to the spool, and sends it to
//! the coordinator. If the spool is full, the loop stops reading from the channel. Steps with much
//! output are slowed down long before, by the [window](tenon_task::record::OutputWindow).
//!
//! Attempts, report numbers and unacknowledged reports are kept when a session ends. The loop
//! accesses the network and the backends only through their interfaces.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tenon_client::connect::said_at_ms;
use tenon_proto::agent::v1::{
    AgentMessage, AttemptId, CoordinatorMessage, EndRun, Hello, Infra, RunSpec, agent_message,
    coordinator_message, ended, report,
};
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::lease::{Lease, SentHeartbeats};
use tenon_task::pod::RecoveredWork;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::agent_options::AgentOptions;
use crate::attempt_sink::{AttemptMessage, UnnumberedReport};
use crate::ended_attempts::EndedAttempts;
use crate::guard::{Guard, OnExpiry};
use crate::outgoing::Outgoing;
use crate::spool::{RecoveredSpool, Spool, SpoolError, SpoolProgress};
use crate::workspaces::Workspaces;
use crate::{attempt, codes};

mod lease_manager;
mod leaving;
mod saves;
mod tasks;

use lease_manager::{DeferredCommand, LeaseManager};
pub(crate) use leaving::Leaving;

/// The version of the protocol between agent and coordinator that this agent supports.
const PROTOCOL_VERSION: u32 = 3;
/// The version of the protocol for agents whose workspaces cannot move to other agents.
const PROTOCOL_WITHOUT_TRANSFERS: u32 = 1;
/// The capacity of the channel that carries events from the attempts to the main loop.
const EVENT_QUEUE_CAPACITY: usize = 64;
/// The time that running steps get between SIGTERM and SIGKILL when the agent shuts down.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);
/// How long the agent waits at shutdown for the coordinators to acknowledge its last reports.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(5);

/// The channels through which the main loop exchanges messages with a coordinator.
pub(crate) struct Session {
    pub(crate) inbox: mpsc::Receiver<CoordinatorMessage>,
    pub(crate) outbox: mpsc::Sender<AgentMessage>,
    /// The send times of the heartbeats to the coordinator. `None` for an in-process coordinator,
    /// which uses neither a lease nor a welcome message.
    pub(crate) heartbeats: Option<Arc<SentHeartbeats>>,
}

/// The main loop of the agent, which handles the messages of the coordinator and the events of the
/// attempts.
pub(crate) struct MainLoop {
    options: AgentOptions,
    backend: Arc<dyn Backend>,
    workspaces: Workspaces,
    slots: Arc<Semaphore>,
    reports: mpsc::Sender<AttemptMessage>,
    reported: Option<mpsc::Receiver<AttemptMessage>>,
    active: HashMap<AttemptId, Cancel>,
    ended: EndedAttempts,
    tasks: JoinSet<()>,
    saves: saves::BackgroundSaves,
    task_attempts: HashMap<Id, AttemptId>,
    runs: HashMap<String, RunSpec>,
    ending_runs: Vec<EndRun>,
    outgoing: Outgoing,
    lease_manager: LeaseManager,
    /// The times at which heartbeats were sent in the current session, which determine how long the
    /// lease is valid.
    heartbeats: Option<Arc<SentHeartbeats>>,
    /// The number of the latest report that an attempt has sent.
    last_report: u64,
    /// The time after a message for which the leader wants small amounts of output to be collected.
    output_delay: Duration,
    /// The pending flush requests. Each holds a report number, and a channel to notify once that
    /// report is durably stored.
    waiting_flushes: VecDeque<(u64, oneshot::Sender<()>)>,
    leaving: Leaving,
    stopping: bool,
    /// Whether the cluster knows that this agent has shut down.
    goodbye_acknowledged: bool,
    /// The task that deletes unused data, if it is running. There is never more than one.
    housekeeping: JoinSet<Vec<String>>,
}

impl MainLoop {
    /// Creates the main loop of an agent whose coordinator is in the same process.
    pub(crate) fn local(
        options: AgentOptions,
        backend: Arc<dyn Backend>,
        workspaces: Workspaces,
    ) -> MainLoop {
        let lease_manager = LeaseManager::new(Lease::unlimited(), None, OnExpiry::default());
        let mut work = MainLoop::new(options, backend, workspaces, Spool::default(), lease_manager);
        work.start_local_eviction();
        work
    }

    /// Creates the main loop of an agent in a cluster. The agent starts no work before it has
    /// received a lease.
    pub(crate) fn fleet(
        options: AgentOptions,
        backend: Arc<dyn Backend>,
        workspaces: Workspaces,
        spool: Spool,
        guard: Option<Guard>,
        on_expiry: OnExpiry,
    ) -> MainLoop {
        let lease_manager = LeaseManager::new(Lease::expired(), guard, on_expiry);
        MainLoop::new(options, backend, workspaces, spool, lease_manager)
    }

    /// Continues the attempts and runs that an earlier process of this agent has left behind.
    pub(crate) fn resume_recovered(&mut self, found: RecoveredSpool, recovered: RecoveredWork) {
        let RecoveredSpool { ended, mut marks, .. } = found;
        self.workspaces.keep_only(&recovered.attempts);
        for run in recovered.runs {
            let spec = RunSpec { run_id: run.clone(), ..RunSpec::default() };
            self.runs.insert(run, spec);
        }
        for attempt in recovered.attempts {
            if !ended.contains(&attempt) {
                let marks = marks.remove(&attempt).unwrap_or_default();
                self.lease_manager.recovered.insert(attempt, marks);
                continue;
            }
            // The end of the attempt was reported and its containers were removed, but its
            // directory still exists.
            let backend = self.backend.clone();
            self.tasks.spawn(async move { backend.forget(&attempt).await });
        }
        ended.iter().for_each(|attempt| self.ended.insert(attempt));
        // These attempts were accepted but never started, and no coordinator will start them again.
        for attempt in marks.into_keys() {
            self.ended.insert(&attempt);
            let outcome = ended::Outcome::Infra(Infra {
                reason: codes::INFRA_AGENT_RESTARTED.to_owned(),
                message: "the agent was restarted before the attempt started".to_owned(),
            });
            self.outgoing.report(attempt, now_ms(), attempt::end_report(outcome), None);
        }
    }

    fn new(
        options: AgentOptions,
        backend: Arc<dyn Backend>,
        workspaces: Workspaces,
        spool: Spool,
        lease_manager: LeaseManager,
    ) -> MainLoop {
        let (reports, reported) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        MainLoop {
            slots: Arc::new(Semaphore::new(options.slots.max(1))),
            options,
            backend,
            workspaces,
            reports,
            reported: Some(reported),
            active: HashMap::new(),
            ended: EndedAttempts::default(),
            tasks: JoinSet::new(),
            saves: saves::BackgroundSaves::default(),
            task_attempts: HashMap::new(),
            runs: HashMap::new(),
            ending_runs: Vec::new(),
            outgoing: Outgoing::new(spool),
            lease_manager,
            heartbeats: None,
            last_report: 0,
            output_delay: Duration::ZERO,
            waiting_flushes: VecDeque::new(),
            leaving: Leaving::default(),
            stopping: false,
            goodbye_acknowledged: false,
            housekeeping: JoinSet::new(),
        }
    }

    /// Runs the main loop, serving one coordinator session after another. Returns once the sessions
    /// have ended or `shutdown` has fired, and all attempts have stopped.
    ///
    /// If reports can no longer be stored, returns immediately and leaves the steps running.
    pub(crate) async fn run(
        mut self,
        mut sessions: mpsc::Receiver<Session>,
        shutdown: CancellationToken,
    ) -> Result<(), SpoolError> {
        let Some(mut reported) = self.reported.take() else { return Ok(()) };
        let mut safe = self.outgoing.spool.safe();
        let (mut inbox, mut outbox) = (None, None);
        let mut more_sessions = true;
        let mut farewell = None;
        let mut last_send = tokio::time::Instant::now();
        let mut looks = self.options.house_every.map(tokio::time::interval);
        loop {
            self.update_leaving();
            if self.has_fewer_slots() {
                (inbox, outbox) = (None, None);
            }
            if self.can_leave_offline() {
                shutdown.cancel();
            }
            if inbox.is_none() {
                // The next session repeats the commands that were not executed yet.
                self.lease_manager.deferred.clear();
            }
            let alone = inbox.is_none() && !more_sessions;
            if alone {
                self.outgoing.abandon();
            }
            let idle = self.tasks.is_empty() && self.saves.tasks.is_empty() && reported.is_empty();
            let is_done = idle && self.stopping && self.outgoing.spool.is_empty();
            if idle && (alone || self.goodbye_acknowledged) || is_done && !self.needs_goodbye() {
                return self.end();
            }
            if is_done {
                self.outgoing.queue_goodbye();
            }
            if idle && self.stopping && farewell.is_none() {
                farewell = Some(tokio::time::Instant::now() + GOODBYE_TIMEOUT);
            }
            self.update_metrics(inbox.is_some());
            let has_room = alone || self.outgoing.spool.has_room();
            let lease_ends = self.next_lease_check();
            let is_waiting = self.outgoing.is_waiting();
            let output_due = last_send + self.output_delay;
            let collects_until = (is_waiting && !self.outgoing.is_urgent())
                .then_some(output_due)
                .filter(|due| *due > tokio::time::Instant::now());
            let must_send = is_waiting && collects_until.is_none();
            tokio::select! {
                biased;
                () = shutdown.cancelled(), if !self.stopping => {
                    self.stopping = true;
                    self.saves.exiting.cancel();
                    self.stop_all();
                    // A new hello message reports 0 slots, so that attempts which end now are not
                    // placed on this agent again. This requires a new session. It is unnecessary if
                    // the agent says goodbye immediately.
                    self.options.slots = 0;
                    let is_done = idle && self.outgoing.spool.is_empty();
                    if !sessions.is_closed() && !is_done {
                        (inbox, outbox) = (None, None);
                    }
                }
                reason = self.leaving.next_reason(), if !self.stopping => self.leave(&reason),
                heard = receive(&mut inbox) => match heard {
                    Some(message) => self.handle_message(message)?,
                    None => (inbox, outbox) = (None, None),
                },
                next = sessions.recv(), if inbox.is_none() && more_sessions => match next {
                    Some(session) => {
                        self.announce_slots();
                        self.outgoing.begin_session(self.hello());
                        if session.heartbeats.is_none() {
                            self.outgoing.accept_session(false);
                        }
                        self.heartbeats = session.heartbeats;
                        (inbox, outbox) = (Some(session.inbox), Some(session.outbox));
                    }
                    None => {
                        more_sessions = false;
                        self.kill_all();
                    }
                },
                open = send_next(outbox.as_ref(), &mut self.outgoing), if must_send => {
                    last_send = tokio::time::Instant::now();
                    if !open? {
                        // All messages that the coordinator had sent were already processed.
                        (inbox, outbox) = (None, None);
                    }
                }
                () = until(collects_until) => {}
                state = wait_for_progress(safe.as_mut()) => {
                    self.notify_stored();
                    if let Some(failed) = state.failed {
                        return Err(failed);
                    }
                }
                Some(renewed) = self.lease_manager.renewal.join_next() => {
                    self.handle_renewal(renewed.unwrap_or_else(|error| Err(error.to_string())));
                }
                () = until(lease_ends) => self.check_lease(),
                Some(message) = reported.recv(), if has_room => {
                    self.handle_attempt_message(message, outbox.as_ref());
                }
                Some(ended) = self.tasks.join_next_with_id(), if !self.tasks.is_empty() => {
                    self.task_ended(ended);
                }
                Some(_) = self.saves.tasks.join_next() => {}
                () = until(farewell) => return self.end(),
                () = tick(looks.as_mut()), if !self.stopping && self.housekeeping.is_empty() => {
                    self.start_housekeeping();
                }
                Some(done) = self.housekeeping.join_next() => {
                    for what in done.unwrap_or_default() {
                        tracing::info!("{what}");
                    }
                }
            }
        }
    }

    /// Stops the guard process, unless running attempts are being left for the restarted agent to
    /// resume.
    fn end(self) -> Result<(), SpoolError> {
        let guard = self.lease_manager.guard.filter(|_| self.lease_manager.recovered.is_empty());
        if let Some(guard) = guard.and_then(Arc::into_inner) {
            guard.end();
        }
        Ok(())
    }

    fn hello(&self) -> Hello {
        let options = &self.options;
        Hello {
            name: options.name.clone(),
            slots: u32::try_from(self.offered_slots()).unwrap_or(u32::MAX),
            backends: vec![self.backend.name().to_owned()],
            running: self
                .active
                .keys()
                .chain(self.lease_manager.recovered.keys())
                .cloned()
                .collect(),
            incarnation: options.incarnation.clone(),
            labels: options.labels.clone(),
            taints: options.taints.clone(),
            runs: self.runs.keys().cloned().collect(),
            protocol: if self.workspaces.can_move() {
                PROTOCOL_VERSION
            } else {
                PROTOCOL_WITHOUT_TRANSFERS
            },
            software: concat!("tenon ", env!("CARGO_PKG_VERSION")).to_owned(),
            cpu_millis: options.cpu_millis,
            memory_bytes: options.memory_bytes,
            images: options.images.clone(),
            allowed_images: options.allowed_images.clone(),
            grants: options.grants.iter().map(ToString::to_string).collect(),
            disk_floor_bytes: options.floor.bytes,
            disk_free_bytes: options.floor.free(),
            not_ready_because: options.floor.not_ready_because(options.readiness.trouble()),
            shells: u32::try_from(options.shells).unwrap_or(u32::MAX),
            said_at_ms: said_at_ms(),
            knows_output_orders: true,
            masks_late_secrets: true,
            limits_hosts: self.backend.can_limit_hosts(),
            restricts_steps: true,
            // The session adds this field.
            cluster_id: String::new(),
            // A comparison would use up one of the tasks of an agent with a limit.
            compares_inputs: self.workspaces.can_move()
                && self.backend.cache_support().is_some()
                && !self.has_task_limit(),
        }
    }

    fn handle_message(&mut self, message: CoordinatorMessage) -> Result<(), SpoolError> {
        use coordinator_message::Message;
        match message.message {
            Some(Message::Welcome(welcome)) => {
                self.outgoing.spool.check(welcome.acknowledged)?;
                self.outgoing.acknowledge(welcome.acknowledged);
                self.outgoing.accept_session(true);
                self.apply_welcome(&welcome);
                self.confirm_slots();
            }
            Some(Message::Prepare(RunSpec { run_id, output: Some(order), .. })) => {
                self.outgoing.output_orders.set(run_id, order.dropped_because);
            }
            Some(Message::Prepare(spec)) => {
                self.runs.insert(spec.run_id.clone(), spec);
            }
            Some(Message::Heartbeat(beat)) => {
                self.output_delay = Duration::from_millis(beat.output_delay_ms.into());
                let heartbeats = self.heartbeats.as_ref();
                if let Some(sent) =
                    heartbeats.and_then(|heartbeats| heartbeats.sent_at(beat.number))
                {
                    self.heartbeat_answered(sent);
                }
            }
            Some(Message::Start(task)) if self.lease_manager.lease.is_announced() => {
                self.start(task);
            }
            Some(Message::Start(task)) => {
                self.lease_manager.deferred.push(DeferredCommand::Start(Box::new(task)));
            }
            Some(Message::Stop(stop)) => self.stop_or_hold(stop),
            Some(Message::Acknowledge(upto)) => self.outgoing.acknowledge(upto.number),
            Some(Message::EndRun(end)) => {
                self.ending_runs.push(end);
                self.end_runs();
            }
            Some(Message::Goodbye(_)) => self.goodbye_acknowledged = true,
            Some(Message::RunWish(wish)) => self.backend.set_run_status(&wish.run_id, &wish.status),
            // The session handles shells.
            Some(Message::Shell(_)) | None => {}
        }
        Ok(())
    }

    fn handle_attempt_message(
        &mut self,
        said: AttemptMessage,
        outbox: Option<&mpsc::Sender<AgentMessage>>,
    ) {
        match said {
            AttemptMessage::Progress(progress) if progress.note => self.outgoing.note(progress),
            AttemptMessage::Progress(progress) => {
                // Progress updates are dropped if the queue is full.
                if let Some(outbox) = outbox
                    && self.outgoing.is_idle()
                {
                    let message = agent_message::Message::Progress(progress);
                    let _ = outbox.try_send(AgentMessage { message: Some(message) });
                }
            }
            AttemptMessage::Save(saves) => self.start_saves(*saves),
            AttemptMessage::Flush(safe) => {
                let last_report = self.waiting_flushes.back().map_or(0, |(number, _)| *number);
                self.waiting_flushes.push_back((last_report.max(self.last_report), safe));
            }
            AttemptMessage::Report(reported) => {
                let UnnumberedReport { attempt, time_ms, mut what, marked, safe } = *reported;
                self.replace_expired_outcome(&attempt, &mut what);
                if matches!(what, report::What::Ended(_)) {
                    self.count_ended_task();
                }
                let number = self.outgoing.report(attempt, time_ms, what, marked);
                self.last_report = number;
                self.waiting_flushes.extend(safe.map(|safe| (number, safe)));
            }
        }
        self.notify_stored();
    }

    /// Notifies the waiting attempts whose reports are now durably stored.
    fn notify_stored(&mut self) {
        let safe = self.outgoing.spool.confirm_stored();
        while let Some((number, _)) = self.waiting_flushes.front()
            && *number <= safe
            && let Some((_, waiting)) = self.waiting_flushes.pop_front()
        {
            let _ = waiting.send(());
        }
    }
}

/// Waits for the next message from the coordinator. Returns `None` when the session has ended.
/// Never returns if there is no session.
async fn receive(
    inbox: &mut Option<mpsc::Receiver<CoordinatorMessage>>,
) -> Option<CoordinatorMessage> {
    match inbox {
        Some(inbox) => inbox.recv().await,
        None => std::future::pending().await,
    }
}

/// Sends the next message to the coordinator as soon as the queue has room. Returns false if the
/// session has ended.
async fn send_next(
    outbox: Option<&mpsc::Sender<AgentMessage>>,
    outgoing: &mut Outgoing,
) -> Result<bool, SpoolError> {
    let Some(outbox) = outbox else { return std::future::pending().await };
    let Ok(permit) = outbox.reserve().await else { return Ok(false) };
    if let Some(message) = outgoing.next()? {
        permit.send(message);
    }
    Ok(true)
}

/// Waits until more reports are safely on the disk, or until they can no longer be stored. Never
/// returns if the reports are only kept in memory.
async fn wait_for_progress(safe: Option<&mut watch::Receiver<SpoolProgress>>) -> SpoolProgress {
    if let Some(safe) = safe
        && safe.changed().await.is_ok()
    {
        return safe.borrow_and_update().clone();
    }
    // Reports in memory are always safe. If the writer has ended, it has already reported the
    // reason.
    std::future::pending().await
}

async fn tick(looks: Option<&mut tokio::time::Interval>) {
    match looks {
        Some(looks) => drop(looks.tick().await),
        None => std::future::pending().await,
    }
}

async fn until(time: Option<tokio::time::Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}
