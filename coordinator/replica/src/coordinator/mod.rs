//! The state machine of a coordinator. It applies committed commands, responds to waiting requests,
//! and does the work of the leader.
//!
//! A [`Coordinator`] has no threads, no network and no clock. It only accesses the disk and the
//! store that it is given. The caller passes in each input with the current time, and carries out
//! the returned outputs. In production, the caller is a thread ([`crate::threads`]). In tests, it
//! is the simulation.
//!
//! All timers use the monotonic clock. Commands and their consequences use the cluster time, which
//! the private module `clock` describes.

mod agents;
mod clock;
mod command_time;
mod exchange;
mod executors;
mod leadership_checks;
mod leases;
mod merges;
mod options;
mod requests;
mod skipped_times;
mod snapshots;
mod tick_pause;
mod timers;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tenon_engine::plan::StoreState;
use tenon_engine::{AttemptId, RunId, Time};
use tenon_journal::disk::Disk;
use tenon_proto::agent::v1::{DiskSpace, Goodbye, Hello, coordinator_message};

pub use clock::{CLOCK_TOLERANCE_MS, ClockComparison};
pub use exchange::{
    Clocks, CloseReason, CommittedEntry, Input, Output, Request, RequestError, RequestResult,
};
pub(crate) use leases::LeaseTerms;
pub use options::{KEEP_CLAIMS_MS, KEEP_FILES_MS, LeaseTimes, Options, PersistPoints};

use crate::command::Command;
pub use crate::duties::IndexJob;
use crate::duties::{LeaderDuties, SessionId};
use crate::entry::RequestId;
use crate::error::Result;
use crate::replica::snapshot::SnapshotFetch;
use crate::replica::{ApplyEffects, Replica, Reply};
use crate::search_allowance::SearchAllowances;
use crate::waiting::{PendingProposals, Token};
use clock::ClusterClock;
use leadership_checks::LeadershipChecks;
use leases::Leases;
use skipped_times::UnrecordedTimes;
use tick_pause::TickPause;

/// The retry interval in milliseconds for persisting the state when a write is not currently
/// possible.
const PERSIST_RETRY_MS: u64 = 100;
/// Interval in milliseconds after which the fetch of a snapshot is retried, if the other
/// coordinator is unreachable.
const FETCH_RETRY_MS: u64 = 300;

/// The state machine of a coordinator, without its Raft log, threads and network connections.
pub struct Coordinator {
    merge_signal: std::sync::Arc<tokio::sync::Notify>,
    options: Options,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    replica: Replica,
    duties: LeaderDuties,
    leases: Leases,
    leadership_checks: LeadershipChecks,
    proposals: PendingProposals,
    reads: BTreeMap<RequestId, PendingRead>,
    next_request: u64,
    leader: Option<u64>,
    term: u64,
    /// The Raft term in which this coordinator took up its leader duties, or `None` if it is not
    /// the leader.
    leading: Option<u64>,
    /// This coordinator's proposals that have not been applied yet. Small commands are cached here
    /// to avoid decoding them again when they are applied.
    own: BTreeMap<RequestId, (OwnProposal, Option<Box<Command>>)>,
    /// The ID of the most recently proposed `Tick` command. The command is still pending if `own`
    /// contains this ID.
    ticking: Option<RequestId>,
    tick_pause: TickPause,
    fetch: Option<(u64, SnapshotFetch)>,
    /// The monotonic time at which the fetch of a snapshot is retried, or `None` if no retry is
    /// planned.
    fetch_again: Option<u64>,
    /// The monotonic time until which the leader's own proposals are paused.
    paused_until: Option<u64>,
    /// The monotonic time at which the state must be written to the store. `None` while it is being
    /// written.
    persist_by: Option<u64>,
    /// The last log index that was reported to the caller as applied.
    reported_applied: u64,
    outputs: Vec<Output>,
    clock: ClusterClock,
    unrecorded: UnrecordedTimes,
    comparison: Cell<ClockComparison>,
    /// The current cluster time, used to timestamp proposed commands.
    now: Time,
    /// The time of the wall clock when the latest input was processed.
    wall: Time,
    /// The time of the monotonic clock when the latest input was processed.
    steady: u64,
    search_allowances: SearchAllowances,
    /// The health of the store for the cluster's files. It is not replicated.
    store_state: StoreState,
}

/// A client's read request that is waiting for a majority's confirmation or for more log entries to
/// be applied. All times are monotonic.
struct PendingRead {
    token: Token,
    deadline: u64,
    /// The time at which the Raft ReadIndex request is retried.
    again: u64,
    /// The log index that must be applied before the read is answered. `None` until a majority has
    /// confirmed the read.
    index: Option<u64>,
}

/// The reason why this coordinator has proposed a command on its own initiative.
enum OwnProposal {
    Place(AttemptId),
    /// The command stems from an agent's message in this session. If the proposal is dropped, the
    /// agent must resend the message.
    Session(SessionId),
    /// The command registers the agent that opened this session. The agent receives a welcome
    /// message once the command is applied.
    Hello(SessionId),
    /// This agent must be declared lost, because it was silent for too long.
    Lost(String),
    /// This agent must be declared lost, because it has announced its shutdown in this session.
    Goodbye(SessionId, String),
    /// The state of this custom task attempt has changed.
    Custom(AttemptId),
    Lead,
    Tick,
    SkippedTime,
    Other,
}

impl Coordinator {
    /// Creates a coordinator with the given state. `dir` is the directory in which it stores Raft
    /// snapshots.
    pub fn new(
        options: Options,
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        replica: Replica,
    ) -> Coordinator {
        Coordinator {
            merge_signal: std::sync::Arc::default(),
            duties: LeaderDuties::new(&options),
            leases: Leases::new(options.leases),
            leadership_checks: LeadershipChecks::default(),
            next_request: options.request_base,
            options,
            disk,
            dir,
            replica,
            proposals: PendingProposals::default(),
            reads: BTreeMap::new(),
            leader: None,
            term: 0,
            leading: None,
            own: BTreeMap::new(),
            ticking: None,
            tick_pause: TickPause::Over,
            fetch: None,
            fetch_again: None,
            paused_until: None,
            persist_by: None,
            reported_applied: 0,
            outputs: Vec::new(),
            clock: ClusterClock::default(),
            unrecorded: UnrecordedTimes::default(),
            comparison: Cell::default(),
            now: Time(0),
            wall: Time(0),
            steady: 0,
            search_allowances: SearchAllowances::default(),
            store_state: StoreState::Available,
        }
    }

    /// Returns the replicated state that this coordinator has applied.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the agents that are connected to this coordinator.
    pub fn agents(&self) -> impl Iterator<Item = &Hello> {
        self.duties.agents()
    }

    /// Returns the space on the fullest disk of an agent. Only the leader knows it.
    pub fn agent_disk(&self, agent: &str) -> Option<DiskSpace> {
        self.duties.agent_disk(agent)
    }

    /// Explains why each of a run's waiting attempts has not been assigned to an agent.
    pub fn explain_waiting(&self, run: RunId) -> Vec<tenon_engine::plan::WaitExplanation> {
        self.duties.explain_waiting(run)
    }

    /// Returns the number of attempts that are waiting for an agent. Only the leader knows this
    /// number.
    pub fn waiting(&self) -> usize {
        self.duties.waiting_count()
    }

    /// Returns true if this coordinator is the leader and has taken up its leader duties.
    pub fn is_leading(&self) -> bool {
        self.leading.is_some()
    }

    /// Returns the number of commands that this coordinator has proposed and not applied yet.
    pub fn under_way(&self) -> usize {
        self.own.len() + self.proposals.len()
    }

    /// Returns the cluster time at which the latest input was processed.
    pub fn time(&self) -> Time {
        self.now
    }

    /// Returns the result of the latest comparison of this coordinator's clock with those of the
    /// other coordinators.
    pub fn clock_comparison(&self) -> ClockComparison {
        self.clock.comparison()
    }

    /// Stores the result of comparing this coordinator's clock with the other coordinators' clocks.
    /// It takes effect with the next input.
    pub fn set_clock_comparison(&self, comparison: ClockComparison) {
        self.comparison.set(comparison);
    }

    fn may_tick(&self) -> bool {
        self.tick_pause == TickPause::Over
            && self.ticking.is_none_or(|tick| !self.own.contains_key(&tick))
    }

    /// Processes a batch of inputs, using `clocks` as the current time. Returns the actions that
    /// the caller must perform, in order. If this fails, the coordinator must stop.
    pub fn handle(
        &mut self,
        clocks: Clocks,
        inputs: impl IntoIterator<Item = Input>,
    ) -> Result<Vec<Output>> {
        self.read_clocks(clocks);
        self.tick_pause = self.tick_pause.at(self.steady);
        let mut effects = ApplyEffects::default();
        for input in inputs {
            self.process_input(input, &mut effects)?;
        }
        self.process_effects(effects)?;
        self.record_skipped_times()?;
        self.process_timers()?;
        if self.leading.is_some() {
            self.do_leader_work()?;
        }
        Ok(std::mem::take(&mut self.outputs))
    }

    fn process_input(&mut self, input: Input, effects: &mut ApplyEffects) -> Result<()> {
        match input {
            Input::Committed(entries) => {
                for entry in entries {
                    self.apply(entry, effects)?;
                }
            }
            Input::Leader { leader, term } => self.leader_changed(leader, term),
            Input::ReadReady { id, index } => {
                if let Some(read) = self.reads.get_mut(&id) {
                    read.index = Some(index);
                }
                self.leadership_checks.confirm(id, index);
            }
            Input::Refused(id) => self.process_dropped_proposal(id),
            Input::Request { token, request, deadline } => {
                self.process_request(token, request, deadline);
            }
            Input::Attach { session, hello } => self.open_agent_session(session, hello)?,
            Input::Said { session, message } => self.process_agent_message(session, message),
            Input::AttachExecutor { session, hello, namespaces } => {
                self.open_executor_session(session, hello, namespaces);
            }
            Input::Answered { session, answer } => self.process_executor_answer(session, *answer),
            Input::Detached(session) => self.remove_session(session),
            Input::Offered { from, descriptor } => self.start_snapshot_fetch(from, &descriptor)?,
            Input::Chunk(chunk) => self.process_chunk(&chunk)?,
            Input::FetchBroken => self.fetch_again = Some(self.steady + FETCH_RETRY_MS),
            Input::FetchCancelled => self.fetch = None,
            Input::Install => self.install_snapshot()?,
            Input::SnapshotWanted => {
                let made = self.make_snapshot()?;
                self.outputs.push(Output::Persisted(self.replica.persisted()));
                self.outputs.push(Output::SnapshotMade(made));
            }
            Input::Persist if self.options.persist.is_some() => self.persist()?,
            Input::Persist => {}
            // The state may already have been persisted for another reason, for example for a Raft
            // snapshot.
            Input::StateWritten(index) if self.replica.persisting() == Some(index) => {
                self.finish_persist()?;
            }
            Input::StateWritten(_) => {}
            Input::StoreState(state) => self.store_state = state,
            Input::Wake => {}
        }
        Ok(())
    }

    fn apply(&mut self, entry: CommittedEntry, effects: &mut ApplyEffects) -> Result<()> {
        match entry {
            CommittedEntry::Entry { index, term, data } => {
                let own = &mut self.own;
                let known =
                    |id| own.get_mut(&id).and_then(|(_, command)| command.take()).map(|it| *it);
                let before = self.replica.meta().last_time;
                self.replica.apply_with(index, term, &data, known, effects)?;
                self.detect_skipped_time(before);
                Ok(())
            }
            CommittedEntry::Membership { index, term, configuration, members } => {
                self.replica.apply_membership(index, term, configuration, members);
                self.outputs.push(Output::Members(self.replica.meta().members.clone()));
                Ok(())
            }
        }
    }

    /// Processes the effects of applied commands: publishes their events, answers clients, and
    /// updates the work of the leader.
    fn process_effects(&mut self, effects: ApplyEffects) -> Result<()> {
        let applied = self.replica.meta().applied;
        if effects.events > 0 {
            self.replica.publish()?;
        }
        for agent in effects.lost {
            self.leases.remove(&agent);
        }
        if effects.quotas_changed {
            self.duties.invalidate_quotas();
        }
        for attempt in effects.unplaced {
            self.duties.retry_placement(&attempt);
        }
        for (id, reply) in effects.replies {
            match self.own.remove(&id).map(|(own, _)| own) {
                Some(OwnProposal::Hello(session)) => self.welcome_agent(session)?,
                Some(OwnProposal::Goodbye(session, _)) => {
                    let goodbye = coordinator_message::Message::Goodbye(Goodbye {});
                    self.send_to_agent(session, goodbye);
                }
                Some(OwnProposal::Custom(attempt)) => {
                    self.duties.executors.finish_proposal(&attempt, true, self.steady);
                }
                Some(OwnProposal::Tick) if effects.has_costly_tick => {
                    self.tick_pause = TickPause::Measuring(self.steady);
                }
                _ => {}
            }
            if let Some(token) = self.proposals.take(id) {
                self.outputs.push(Output::Answer(token, Ok(reply)));
            }
        }
        if applied > std::mem::replace(&mut self.reported_applied, applied) {
            self.outputs.push(Output::Applied(applied));
        }
        if effects.members_changed {
            self.outputs.push(Output::Members(self.replica.meta().members.clone()));
        }
        if let Some((node, term)) = effects.leader
            && node == self.options.node
            && self.leader == Some(node)
            && self.term == term
        {
            self.leading = Some(term);
            self.duties.start(self.replica.engine(), &self.replica.meta().agents);
            self.duties.executors.start(self.steady, self.options.any_agent);
            self.start_leases();
        }
        if self.leading.is_some() {
            self.outputs.extend(effects.fared.into_iter().map(Output::FinishedRunResult));
            effects.resolved.iter().for_each(|run| self.duties.remove_materials(*run));
            self.duties.mark_changed(effects.changed.iter().copied());
            effects.hurried.into_iter().for_each(|run| self.duties.skip_grace_period(run));
            let (engine, agents) = (self.replica.engine(), &self.replica.meta().agents);
            self.duties.update_used_capacity(&effects.moved, engine, agents);
            for agent in &effects.decided {
                self.duties.update_agent(agent, engine, agents);
            }
            let mut messages = Vec::new();
            self.duties.update_claim_locations(effects.seats, &effects.left_behind, &mut messages);
            self.send_to_agents(messages);
            self.restart_sessions_of_removed_agents(&effects.decided);
            for (agent, attempt) in effects.forged {
                self.outputs.push(Output::Forged { agent, attempt });
            }
            self.acknowledge_reports(effects.reports);
        }
        for retired in effects.retired {
            let mut messages = Vec::new();
            let keep = retired.keep_claims && !self.options.any_agent;
            self.duties.remove_run(retired.run, &retired.agents, keep, &mut messages);
            if let Some((parent, custom_run)) = &retired.starter {
                self.duties.executors.wake(*parent, custom_run, self.steady);
            }
            if self.leading.is_some() {
                self.send_to_agents(messages);
            }
            self.outputs.push(Output::Retired(retired));
        }
        if let Some(agents) = self.leadership_checks.take_confirmed(applied) {
            self.answer_confirmed_agents(agents)?;
        }
        let ready =
            self.reads.extract_if(.., |_, read| read.index.is_some_and(|index| index <= applied));
        for (_, read) in ready {
            self.outputs.push(Output::Answer(read.token, Ok(Reply::Done { index: applied })));
        }
        Ok(())
    }

    /// Writes the complete applied state to the store, and waits until it is written.
    fn persist(&mut self) -> Result<()> {
        self.finish_persist()?;
        if self.may_persist() {
            self.replica.persist()?;
            self.outputs.push(Output::Persisted(self.replica.persisted()));
        }
        Ok(())
    }

    /// Starts persisting the state. The caller performs the actual write and reports completion
    /// with [`Input::StateWritten`].
    fn begin_persist(&mut self) {
        if self.may_persist()
            && let Some(point) = self.replica.begin_persist()
        {
            self.outputs.push(Output::WriteState(point));
        }
    }

    /// Waits until the state is written to the store, if a write is in progress.
    fn finish_persist(&mut self) -> Result<()> {
        if self.replica.persisting().is_some() {
            self.replica.finish_persist()?;
            self.outputs.push(Output::Persisted(self.replica.persisted()));
        }
        Ok(())
    }

    /// Returns true if the state may be written to the store now. Otherwise, schedules the next
    /// attempt.
    fn may_persist(&mut self) -> bool {
        let must_wait = self.must_delay_persist();
        self.persist_by = must_wait.then_some(self.steady + PERSIST_RETRY_MS);
        !must_wait
    }

    fn leader_changed(&mut self, leader: Option<u64>, term: u64) {
        let before = (self.leader, self.term);
        (self.leader, self.term) = (leader, term);
        if before == (leader, term) {
            return;
        }
        if self.leading.take().is_some() {
            for session in self.duties.stop() {
                self.outputs.push(Output::Close(session, CloseReason::NotLeader));
            }
        }
        self.own.clear();
        self.leases.restart_all([], self.steady);
        self.leadership_checks = LeadershipChecks::default();
        if leader.is_some() {
            self.proposals.leader_changed(self.steady);
            self.reads.values_mut().for_each(|read| read.again = self.steady);
        }
        if leader == Some(self.options.node) {
            let name = self.options.name.clone();
            let node = self.options.node;
            self.propose(Command::Lead { time: self.now, node, name, term }, OwnProposal::Lead);
        }
    }
}
