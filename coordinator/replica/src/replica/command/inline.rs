//! Applies the commands that have no file of their own. Each method receives the fields of one
//! command, in the order of their declaration.

use tenon_engine::custom::CustomTaskUpdate;
use tenon_engine::{AttemptId, Command as EngineCommand, Kind, Report, RunId};
use tenon_journal::bugs;

use super::ApplyContext;
use crate::directory_caches::SecretUse;
use crate::error::Result;
use crate::replica::agent_lifecycle::AgentProcess;
use crate::replica::restore::describe_restore;
use crate::replica::{Offer, Reply};

#[allow(clippy::needless_pass_by_value, clippy::boxed_local, reason = "`commands!` moves fields")]
impl ApplyContext<'_> {
    fn done(self) -> Result<Reply> {
        Ok(Reply::Done { index: self.index })
    }

    /// Applies a command to the engine. If `run` is given, the reply says whether it is active.
    fn forward(self, command: EngineCommand, run: Option<RunId>) -> Result<Reply> {
        self.replica.apply_to_engine(self.index, command, self.effects)?;
        let Some(run) = run else { return self.done() };
        self.replica.reply_for_run(run, self.index, self.effects)
    }

    pub(super) fn place(
        self,
        attempt: AttemptId,
        agent: String,
        secrets: SecretUse,
        claim_wait_ms: Option<i64>,
    ) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = self;
        let run = attempt.run;
        // The situation can have changed since the proposal: the agent may have been declared lost,
        // or another agent may use a claim of this attempt.
        let is_up = replica.is_up(&agent);
        if is_up {
            let was_waiting = replica.engine.agent_of(&attempt).is_none();
            replica.announce_emptied_claim(index, time, &attempt, effects)?;
            let record = replica.meta.agents.get(&agent);
            let labels = record.map(|record| record.offer.labels.clone()).unwrap_or_default();
            let place = EngineCommand::Place {
                time,
                attempt: attempt.clone(),
                agent,
                labels,
                claim_wait_ms,
            };
            replica.apply_to_engine(index, place, effects)?;
            if was_waiting {
                replica.grant_directory_caches(time, &attempt, secrets)?;
            }
        }
        if !is_up || replica.engine.agent_of(&attempt).is_none() {
            effects.unplaced.push(attempt);
        }
        replica.reply_for_run(run, index, effects)
    }

    pub(super) fn defer(self, attempt: AttemptId, code: String, message: String) -> Result<Reply> {
        let run = attempt.run;
        let defer = EngineCommand::Defer { time: self.time, attempt, reason: code, message };
        self.forward(defer, Some(run))
    }

    pub(super) fn reject(self, attempt: AttemptId, message: String) -> Result<Reply> {
        let reject = EngineCommand::Reject { time: self.time, attempt, message };
        self.forward(reject, None)
    }

    pub(super) fn register_agent(
        self,
        agent: String,
        incarnation: String,
        running: Vec<AttemptId>,
        offer: Box<Offer>,
        lease_ms: u64,
        term: u64,
    ) -> Result<Reply> {
        if term == self.term {
            let process = AgentProcess { agent, incarnation, offer: *offer, lease_ms };
            self.replica.register_agent(self.index, self.time, process, &running, self.effects)?;
        }
        self.done()
    }

    pub(super) fn report(
        self,
        agent: String,
        incarnation: String,
        number: u64,
        attempt: AttemptId,
        mut report: Report,
    ) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = self;
        // Whatever the report contains, its number counts as used.
        if bugs::is_on(bugs::Bug::OldSnapshot) {
            replica.keep_old_snapshots(attempt.run, &mut report);
        }
        let forged = replica.engine.agent_of(&attempt).is_some_and(|placed_on| placed_on != agent);
        replica.convert_drained_outcome(&agent, time, &mut report);
        let next = replica.accept_report_number(agent.clone(), incarnation, number, effects);
        if forged {
            effects.forged.extend(next.then_some((agent, attempt)));
            return Ok(Reply::Done { index });
        }
        if let (true, Report::ArtifactsSaved { artifacts, .. }) = (next, &mut report) {
            replica.add_artifacts(time, &attempt, artifacts)?;
        }
        if next && let Some(restored) = replica.restore_artifacts(time, &attempt, &report)? {
            let restored =
                EngineCommand::Report { time, attempt: attempt.clone(), report: restored };
            replica.apply_to_engine(index, restored, effects)?;
        }
        if let (true, Report::DirectoryCachesSaved { caches, .. }) = (next, &report) {
            replica.save_directory_caches(time, (&attempt, &agent), caches)?;
        }
        if next || bugs::is_on(bugs::Bug::ApplyTwice) {
            replica.note_suspects(&attempt, &report);
            let report = EngineCommand::Report { time, attempt, report };
            replica.apply_to_engine(index, report, effects)?;
        }
        Ok(Reply::Done { index })
    }

    pub(super) fn skip(self, agent: String, incarnation: String, number: u64) -> Result<Reply> {
        self.replica.accept_report_number(agent, incarnation, number, self.effects);
        self.done()
    }

    pub(super) fn custom(self, attempt: AttemptId, news: CustomTaskUpdate) -> Result<Reply> {
        let custom = EngineCommand::Custom { time: self.time, attempt, news };
        self.forward(custom, None)
    }

    pub(super) fn declare_lost(
        self,
        agent: String,
        incarnation: String,
        silent_ms: u64,
        stopped: bool,
        term: u64,
    ) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, term: current_term } = self;
        if term == current_term {
            let silent_ms = (!stopped).then_some(silent_ms);
            replica.declare_agent_lost(index, time, (agent, &incarnation), silent_ms, effects)?;
        }
        Ok(Reply::Done { index })
    }

    pub(super) fn record_unresolved(self, run: RunId, message: String) -> Result<Reply> {
        let unresolved = EngineCommand::Unresolved { time: self.time, run, message };
        self.forward(unresolved, Some(run))
    }

    pub(super) fn tick(self) -> Result<Reply> {
        let tick = EngineCommand::Tick { time: self.time };
        self.forward(tick, None)
    }

    pub(super) fn abandon(self, run: RunId, message: String) -> Result<Reply> {
        let abandon = EngineCommand::Abandon { time: self.time, run, message };
        self.forward(abandon, Some(run))
    }

    pub(super) fn lead(self, node: u64, name: String, term: u64) -> Result<Reply> {
        let restored_after = self.replica.meta.restored_after.take();
        let engine = &mut self.replica.engine;
        let event = engine.create_cluster_event(Kind::LeaderChange, self.time, |event| {
            event.node = Some(name);
            event.term = Some(term);
            if let Some(last_seq) = restored_after {
                describe_restore(event, last_seq);
            }
        });
        self.replica.record_events(vec![event], self.effects)?;
        self.effects.leader = Some((node, term));
        self.done()
    }

    pub(super) fn reserve_node_id(self) -> Result<Reply> {
        let id = self.replica.meta.next_node;
        self.replica.meta.next_node += 1;
        Ok(Reply::NewNode(id))
    }

    pub(super) fn move_node(self, node: u64, url: String) -> Result<Reply> {
        if let Some(member) = self.replica.meta.members.get_mut(&node) {
            member.url = url;
            self.effects.members_changed = true;
        }
        self.done()
    }

    pub(super) fn record_traced(self, next: u64) -> Result<Reply> {
        self.replica.meta.traced = self.replica.meta.traced.max(next);
        self.done()
    }

    pub(super) fn record_logged(self, next: u64) -> Result<Reply> {
        self.replica.meta.logged = self.replica.meta.logged.max(next);
        self.done()
    }

    pub(super) fn probe(self, _payload: Vec<u8>) -> Result<Reply> {
        self.done()
    }
}
