//! Sessions between the leader and the agents.

use std::collections::BTreeMap;

use tenon_engine::plan::Placement;
use tenon_engine::{AttemptId, RunId};
use tenon_intake::RunMaterials;
use tenon_journal::bugs;
use tenon_proto::agent::v1::{
    Acknowledge, AgentMessage, CoordinatorMessage, EndRun, Heartbeat, Hello, Stop, Welcome,
    agent_message, coordinator_message,
};

use super::leadership_checks::WaitingAgents;
use super::leases::LeaseTerms;
use super::{CloseReason, Coordinator, Output, OwnProposal};
use crate::command::Command;
use crate::directory_caches::wire as caches;
use crate::duties::SessionId;
use crate::error::Result;
use crate::replica::{AgentRecord, Offer};
use crate::report_size::limit_report;
use crate::wire;

impl Coordinator {
    pub(super) fn open_agent_session(
        &mut self,
        session: SessionId,
        mut hello: Hello,
    ) -> Result<()> {
        if self.leading.is_none() {
            self.outputs.push(Output::Close(session, CloseReason::NotLeader));
            return Ok(());
        }
        let known = self.replica.meta().agents.get(&hello.name);
        // Incarnations are ULIDs, which sort by time. If the agent already has a newer incarnation,
        // this request comes from an old process. It is refused, even if the newer process has
        // ended as well.
        if let Some(known) = known.filter(|known| known.incarnation > hello.incarnation) {
            let is_there = known.is_up() || self.duties.session(&hello.name).is_some();
            let why = if is_there { CloseReason::Superseded } else { CloseReason::LifeOver };
            self.outputs.push(Output::Close(session, why));
            return Ok(());
        }
        if self.duties.is_late(&hello) {
            self.outputs.push(Output::Close(session, CloseReason::Late));
            return Ok(());
        }
        // After a restore, the agent only learns the new ID, and returns as another incarnation. An
        // attempt in this session would count as interrupted, although it has never started.
        if !hello.cluster_id.is_empty() && hello.cluster_id != self.replica.meta().cluster {
            hello.slots = 0;
        }
        let offer = Offer::of(&hello);
        let known = known.filter(|known| known.incarnation == hello.incarnation);
        let mut terms = LeaseTerms::for_agent_count(&self.options.leases, self.leases.count() + 1);
        // The lease of an incarnation never becomes shorter, because the agent may still rely on
        // the longer lease that an earlier heartbeat confirmed.
        terms.lease_ms = terms.lease_ms.max(known.map_or(0, |known| known.lease_ms));
        let is_known = known.is_some_and(|known| {
            known.is_up() && known.lease_ms >= terms.lease_ms && known.offer == offer
        });
        let name = hello.name.clone();
        self.leases.record_message(&name, self.steady);
        let (engine, agents) = (self.replica.engine(), &self.replica.meta().agents);
        if let Some(before) = self.duties.attach(session, hello, terms, engine, agents) {
            self.outputs.push(Output::Close(before, CloseReason::Superseded));
        }
        if !is_known || self.leases.is_marked_lost(&name) {
            self.propose_registration(session);
            return Ok(());
        }
        if self.leases.are_enabled() {
            self.leadership_checks.add_hello(session);
            return Ok(());
        }
        self.welcome_agent(session)
    }

    /// Proposes to register an agent that has just connected, so that all coordinators know it.
    fn propose_registration(&mut self, session: SessionId) {
        let Some((hello, terms)) = self.duties.unwelcomed_agent(session) else { return };
        let command = self.registration_command(hello, terms);
        self.propose(command, OwnProposal::Hello(session));
    }

    fn registration_command(&self, hello: &Hello, terms: LeaseTerms) -> Command {
        Command::Agent {
            time: self.now,
            agent: hello.name.clone(),
            incarnation: hello.incarnation.clone(),
            running: running_attempts(hello),
            offer: Box::new(Offer::of(hello)),
            lease_ms: terms.lease_ms,
            term: self.term,
        }
    }

    /// Sends the welcome message that confirms an agent's session, after which the agent can
    /// receive work.
    ///
    /// By this point, the agent's registration is replicated, and this coordinator's leadership has
    /// been confirmed since the agent connected.
    pub(super) fn welcome_agent(&mut self, session: SessionId) -> Result<()> {
        let Some((hello, terms)) = self.duties.unwelcomed_agent(session) else { return Ok(()) };
        let hello = hello.clone();
        let known = self.replica.meta().agents.get(&hello.name);
        let is_up = |known: &&AgentRecord| known.incarnation == hello.incarnation && known.is_up();
        let Some(known) = known.filter(is_up) else {
            self.restart_session(session);
            return Ok(());
        };
        let welcome = Welcome {
            node: self.options.node,
            node_name: self.options.name.clone(),
            cluster_id: self.replica.meta().cluster.clone(),
            acknowledged: known.last,
            lease_ms: terms.lease_ms,
            heartbeat_ms: terms.heartbeat_ms,
            hears_goodbye: true,
        };
        self.leases.start(hello.name.clone(), known.lease_ms, self.steady);
        self.send_to_agent(session, coordinator_message::Message::Welcome(welcome));
        for run in &hello.runs {
            let Ok(id) = run.parse::<RunId>() else { continue };
            let engine = self.replica.engine();
            if !engine.contains(id) && !engine.needs_directory(&hello.name, id) {
                let keep_claims = self.must_keep_claims(id)? || self.replica.uses_claims_of(id);
                let end = EndRun { run_id: run.clone(), keep_claims };
                self.send_to_agent(session, coordinator_message::Message::EndRun(end));
            }
        }
        for attempt in running_attempts(&hello) {
            let mut placed = self.replica.engine().placed_of(attempt.run);
            let is_its_own = placed.any(|(at, agent)| at == attempt && agent == hello.name);
            drop(placed);
            if !is_its_own {
                // The attempt may already be running on another agent, so this agent gets no grace
                // period.
                let stop = Stop {
                    attempt: Some(wire::attempt_to_wire(&attempt)),
                    reason: "superseded".to_owned(),
                    grace_ms: 0,
                };
                self.send_to_agent(session, coordinator_message::Message::Stop(stop));
            }
        }
        let (engine, agents) = (self.replica.engine(), &self.replica.meta().agents);
        if let Some(number) = self.duties.mark_welcomed(session, engine, agents) {
            self.leadership_checks.add_heartbeat(session, number, self.steady);
        }
        Ok(())
    }

    pub(super) fn remove_session(&mut self, session: SessionId) {
        let (engine, agents) = (self.replica.engine(), &self.replica.meta().agents);
        self.duties.detach(session, engine, agents);
        self.duties.executors.detach(session, self.steady);
    }

    /// Replies to waiting agents once a majority has confirmed this coordinator's leadership as of
    /// the arrival of their messages.
    pub(super) fn answer_confirmed_agents(&mut self, agents: WaitingAgents) -> Result<()> {
        for session in agents.hellos {
            let Some((hello, _)) = self.duties.unwelcomed_agent(session) else { continue };
            if self.leases.is_marked_lost(&hello.name) {
                self.propose_registration(session);
            } else {
                self.welcome_agent(session)?;
            }
        }
        for (session, number) in agents.heartbeats {
            let Some(hello) = self.duties.agent(session) else { continue };
            if !self.leases.is_marked_lost(&hello.name) {
                let output_delay_ms = self.leases.output_delay_ms();
                let heartbeat = Heartbeat { number, output_delay_ms, ..Heartbeat::default() };
                self.send_to_agent(session, coordinator_message::Message::Heartbeat(heartbeat));
            }
        }
        Ok(())
    }

    fn process_heartbeat(&mut self, session: SessionId, heartbeat: Heartbeat) {
        let (engine, agents) = (self.replica.engine(), &self.replica.meta().agents);
        let news = self.duties.update_agent_state(session, &heartbeat, engine, agents);
        let news = news.map(|(hello, terms)| (hello.clone(), terms));
        if let Some((hello, terms)) = news {
            let command = self.registration_command(&hello, terms);
            self.propose(command, OwnProposal::Session(session));
        }
        if !self.leases.are_enabled() {
            self.send_to_agent(session, coordinator_message::Message::Heartbeat(heartbeat));
            return;
        }
        if self.duties.is_heartbeat_too_frequent(session, self.leases.count()) {
            self.restart_session(session);
        } else if self.duties.accept_heartbeat(session, heartbeat.number) {
            self.leadership_checks.add_heartbeat(session, heartbeat.number, self.steady);
        }
    }

    /// Closes the session of an agent and asks the agent to open a new one.
    fn restart_session(&mut self, session: SessionId) {
        self.remove_session(session);
        self.outputs.push(Output::Close(session, CloseReason::Again));
    }

    /// Closes the sessions of agents that were removed while they were connected. These agents
    /// reconnect immediately, and thereby become part of the cluster again.
    pub(super) fn restart_sessions_of_removed_agents<'a>(
        &mut self,
        agents: impl IntoIterator<Item = &'a String>,
    ) {
        for agent in agents {
            let record = self.replica.meta().agents.get(agent);
            let session = self.duties.session(agent);
            if let (true, Some(session)) = (record.is_some_and(|it| it.removed), session) {
                self.restart_session(session);
            }
        }
    }

    /// Starts a lease for every agent when this coordinator becomes the leader. Any agent not known
    /// to be lost may still be running steps.
    pub(super) fn start_leases(&mut self) {
        let least = self.options.leases.lease_ms;
        let agents = self.replica.meta().agents.iter().filter(|(_, agent)| agent.is_up());
        let agents = agents.map(|(name, agent)| (name.clone(), agent.lease_ms.max(least)));
        self.leases.restart_all(agents, self.steady);
    }

    /// Declares an agent lost if it has been silent for longer than its lease plus the safety
    /// margin.
    fn declare_silent_agents_lost(&mut self) {
        let duties = &self.duties;
        for (agent, silent_ms) in
            self.leases.take_expired(self.steady, |agent| duties.session(agent).is_some())
        {
            if let Some(session) = self.duties.session(&agent) {
                self.restart_session(session);
            }
            let known = self.replica.meta().agents.get(&agent);
            let incarnation = known.map(|known| known.incarnation.clone()).unwrap_or_default();
            let (time, term) = (self.now, self.term);
            let (lost, stopped) = (agent.clone(), false);
            let lost = Command::Lost { time, agent: lost, incarnation, silent_ms, stopped, term };
            self.propose(lost, OwnProposal::Lost(agent));
        }
    }

    /// Handles an agent's announcement that it is shutting down with no steps running.
    ///
    /// The agent is declared lost immediately, without waiting for its lease to expire. It then
    /// receives only one more message: a confirmation once the loss is replicated. This ensures
    /// that a restarted agent is always registered after its shutdown.
    fn process_agent_shutdown(&mut self, session: SessionId, agent: String, incarnation: String) {
        if self.duties.unwelcomed_agent(session).is_some() {
            return;
        }
        self.remove_session(session);
        self.leases.mark_lost(&agent);
        let lost = Command::Lost {
            time: self.now,
            agent: agent.clone(),
            incarnation,
            silent_ms: 0,
            stopped: true,
            term: self.term,
        };
        self.propose(lost, OwnProposal::Goodbye(session, agent));
    }

    /// Returns true if a finished run's storage claims must be kept because another run may still
    /// use them.
    pub(super) fn must_keep_claims(&self, run: RunId) -> Result<bool> {
        let Some(record) = self.replica.index().get(run)? else { return Ok(false) };
        let clock = self.age_clock()?;
        let now = record.summary.ended.map_or(self.now, |ended| clock.now_since(ended));
        Ok(record.keeps_claims(self.options.keep_claims_ms, now))
    }

    pub(super) fn process_agent_message(&mut self, session: SessionId, message: AgentMessage) {
        use agent_message::Message;
        let Some(hello) = self.duties.agent(session) else { return };
        let (agent, incarnation) = (hello.name.clone(), hello.incarnation.clone());
        self.leases.record_message(&agent, self.steady);
        let reports = match message.message {
            Some(Message::Report(report)) => vec![report],
            Some(Message::Reports(reports)) => reports.reports,
            Some(Message::Progress(progress)) => {
                self.outputs.push(Output::Progress(progress));
                return;
            }
            Some(Message::Heartbeat(heartbeat)) => {
                self.process_heartbeat(session, heartbeat);
                return;
            }
            // A goodbye must not overtake the reports that the agent has to repeat.
            Some(Message::Goodbye(_)) if self.duties.is_paused(session) => return,
            Some(Message::Goodbye(_)) => {
                self.process_agent_shutdown(session, agent, incarnation);
                return;
            }
            Some(Message::Hello(_)) | None => return,
        };
        for report in reports {
            let number = report.number;
            // An agent repeats each report until it is acknowledged. A report that cannot be
            // decoded is therefore skipped and acknowledged.
            caches::note_suspects(&self.replica, &report);
            self.replica.note_unrestored_results(&report);
            let decoded = wire::report_from_wire(report).ok().filter(|(attempt, report)| {
                !caches::is_unexpected_save(&self.replica, attempt, report)
            });
            if let Some((attempt, report)) = &decoded {
                self.load_materials(attempt.run);
                // The agent of `tenon run` does not notice a new session, so it would not repeat its
                // reports.
                if crate::masking::needs_index(report) && !self.options.any_agent {
                    let pool = self.replica.engine().pool_of(attempt.run).unwrap_or_default();
                    self.duties.pause_until_indexed(session, attempt.run, pool);
                }
            }
            if self.duties.is_paused(session) {
                continue;
            }
            let Some((attempt, mut report)) = decoded else {
                let (agent, incarnation) = (agent.clone(), incarnation.clone());
                let command = Command::Skip { time: self.now, agent, incarnation, number };
                self.propose(command, OwnProposal::Session(session));
                continue;
            };
            caches::add_notices(&self.replica, &attempt, &mut report);
            let pool = self.replica.engine().pool_of(attempt.run).unwrap_or_default();
            self.search_allowances.spend(&pool, self.steady, |budget| {
                self.duties.hide_secrets(&attempt, &mut report, self.replica.engine(), budget);
            });
            limit_report(&mut report, self.options.max_proposal_bytes);
            if bugs::is_on(bugs::Bug::AcknowledgeEarly) {
                let acknowledge = Acknowledge { number };
                self.send_to_agent(session, coordinator_message::Message::Acknowledge(acknowledge));
            }
            let (agent, incarnation) = (agent.clone(), incarnation.clone());
            let time = self.now;
            let command = Command::Report { time, agent, incarnation, number, attempt, report };
            self.propose(command, OwnProposal::Session(session));
        }
    }

    /// Decrypts the Secrets and ConfigMaps of a run, and keeps them in memory.
    pub(super) fn load_materials(&mut self, run: RunId) {
        if self.duties.has_materials(run) {
            return;
        }
        let Some(sealed) = self.replica.sealed_materials(run) else { return };
        let opened = match &self.options.key {
            Some(key) => key.open(run, &sealed).ok(),
            None if sealed.is_empty() => Some(RunMaterials::default()),
            None => None,
        };
        if let Some(materials) = opened {
            let pool = self.replica.engine().pool_of(run).unwrap_or_default();
            self.duties.store_materials(run, pool, materials, sealed.len());
        }
    }

    /// Loads the materials of an active run, or postpones the run to the next pass.
    fn load_materials_within_budget(&mut self, run: RunId) {
        let engine = self.replica.engine();
        if self.duties.has_materials(run) || !engine.contains(run) {
            return;
        }
        let bytes = self.replica.sealed_materials(run).map_or(0, |sealed| sealed.len());
        if self.duties.pass_budget.charge(run, engine.pool_of(run).unwrap_or_default(), bytes) {
            self.load_materials(run);
        }
    }

    pub(super) fn acknowledge_reports(&mut self, reports: Vec<(String, String, u64)>) {
        let mut last: BTreeMap<(String, String), u64> = BTreeMap::new();
        for (agent, incarnation, number) in reports {
            last.insert((agent, incarnation), number);
        }
        for ((agent, incarnation), number) in last {
            let Some(session) = self.duties.session(&agent) else { continue };
            let current = self.duties.agent(session);
            if current.is_some_and(|hello| hello.incarnation == incarnation) {
                let acknowledge = Acknowledge { number };
                self.send_to_agent(session, coordinator_message::Message::Acknowledge(acknowledge));
            }
        }
    }

    pub(super) fn send_to_agents(&mut self, messages: Vec<(SessionId, Box<CoordinatorMessage>)>) {
        for (session, mut message) in messages {
            crate::artifacts::wire::add_requests(&self.replica, &mut message);
            caches::add_requests(&self.replica, &mut message);
            self.outputs.push(Output::ToAgent(session, message));
        }
    }

    pub(super) fn send_to_agent(
        &mut self,
        session: SessionId,
        message: coordinator_message::Message,
    ) {
        let message = Box::new(CoordinatorMessage { message: Some(message) });
        self.outputs.push(Output::ToAgent(session, message));
    }

    pub(super) fn do_leader_work(&mut self) -> Result<()> {
        self.duties.load_quotas(&self.replica)?;
        self.duties.set_store_state(self.store_state);
        let mut messages = Vec::new();
        let mut changed = self.duties.take_changed();
        changed.extend(std::mem::take(&mut self.duties.pass_budget).postponed);
        changed.iter().for_each(|run| self.load_materials_within_budget(*run));
        self.outputs.extend(self.duties.take_index_jobs().into_iter().map(Output::BuildIndex));
        // Add the runs whose indexes have just become ready.
        changed.extend(self.duties.take_changed());
        for session in self.duties.take_indexed_sessions() {
            self.restart_session(session);
        }
        for run in changed {
            if self.replica.engine().contains(run) {
                self.duties.process_pending_work(
                    self.replica.engine(),
                    run,
                    self.steady,
                    &mut messages,
                );
                self.duties.prefer_warm_agents(run, &self.replica);
            }
        }
        let (engine, agents) = (self.replica.engine(), &self.replica.meta().agents);
        self.duties.stop_drained_attempts(engine, agents, self.now, &mut messages);
        self.send_to_agents(messages);
        if self.leadership_checks.is_due(self.steady) {
            let id = self.next_request_id();
            self.leadership_checks.start(id, self.steady);
            self.outputs.push(Output::ReadIndex(id));
        }
        if self.paused_until.is_some() {
            return Ok(());
        }
        self.declare_silent_agents_lost();
        self.process_custom_tasks();
        let due = self.duties.references.take_due(self.steady);
        self.outputs.extend(due.into_iter().map(Output::Resolve));
        if std::mem::take(&mut self.duties.have_merges_changed) {
            self.merge_signal.notify_one();
        }
        for Placement { attempt, agent, claim_wait_ms } in self.duties.take_placements(self.now) {
            let engine = self.replica.engine();
            let secrets = self.duties.secret_use(engine, &attempt);
            let place = Command::Place {
                time: self.now,
                attempt: attempt.clone(),
                agent,
                secrets,
                claim_wait_ms,
            };
            self.propose(place, OwnProposal::Place(attempt));
        }
        for (attempt, message) in self.duties.take_rejections() {
            let reject = Command::Reject { time: self.now, attempt: attempt.clone(), message };
            self.propose(reject, OwnProposal::Place(attempt));
        }
        for told in self.duties.take_explanations(self.now) {
            let message = told.to_string();
            let (time, reason, attempt) = (self.now, told.reason(), told.attempt);
            let defer = Command::Defer { time, attempt, reason, message };
            self.propose(defer, OwnProposal::Other);
        }
        if self.next_tick().is_some_and(|due| due <= self.now) && self.may_tick() {
            self.propose(Command::Tick { time: self.now }, OwnProposal::Tick);
        }
        Ok(())
    }
}

/// Returns the attempts that an agent reports as still running in its hello message.
fn running_attempts(hello: &Hello) -> Vec<AttemptId> {
    let running = hello.running.iter();
    running.filter_map(|attempt| wire::attempt_from_wire(Some(attempt.clone())).ok()).collect()
}
