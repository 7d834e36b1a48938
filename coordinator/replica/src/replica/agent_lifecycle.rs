//! The lifecycle of agents in the replicated state: registration, restart and loss.

use tenon_engine::report::Outcome;
use tenon_engine::{AttemptId, Kind, Report, Time};

use super::{AgentRecord, ApplyEffects, Offer, Replica};
use crate::codes;
use crate::error::Result;

/// A process of an agent that has connected and must be registered.
pub(super) struct AgentProcess {
    pub agent: String,
    pub incarnation: String,
    pub offer: Offer,
    pub lease_ms: u64,
}

/// The reason why an agent's attempts were lost, as an error code and a user-facing message.
///
/// Both are stored in events. They must not change between releases, because replayed events are
/// compared with the stored ones.
struct LossReason {
    reason: &'static str,
    message: String,
}

impl Replica {
    /// Returns true if the agent belongs to the cluster and was not declared lost.
    pub(super) fn is_up(&self, agent: &str) -> bool {
        self.meta.agents.get(agent).is_some_and(AgentRecord::is_up)
    }

    /// Keeps claims with lost snapshots on their agents while these are up.
    pub(super) fn bind_lost_claims(&mut self, effects: &mut ApplyEffects) {
        let agents = &self.meta.agents;
        self.engine.bind_lost_claims(|agent| agents.get(agent).is_some_and(AgentRecord::is_up));
        self.collect_claim_changes(effects);
    }

    /// Registers an agent's current process.
    ///
    /// If the agent has restarted, the attempts of its previous process are marked as lost, except
    /// those in `running`. This happens atomically with the registration, so that no attempt can
    /// end up running twice.
    pub(super) fn register_agent(
        &mut self,
        index: u64,
        time: Time,
        process: AgentProcess,
        running: &[AttemptId],
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        let AgentProcess { agent, incarnation, offer, lease_ms } = process;
        let mut record = self.meta.agents.get(&agent).cloned().unwrap_or_default();
        let mut was_up = self.is_up(&agent);
        if record.incarnation != incarnation {
            let loss = LossReason {
                reason: codes::INFRA_AGENT_RESTARTED,
                message: format!("agent {agent} was restarted and lost its running tasks"),
            };
            self.end_attempts(index, time, &agent, &loss, running, effects)?;
            if was_up {
                self.record_agent_down(time, &agent, lease_ms, &loss, effects)?;
            }
            was_up = false;
            (record.incarnation, record.last, record.lease_ms) = (incarnation, 0, 0);
        }
        record.lease_ms = record.lease_ms.max(lease_ms);
        let was_ready = !was_up || record.offer.is_ready();
        let (is_ready, why) = (offer.is_ready(), offer.not_ready_because.clone());
        (record.offer, record.seen) = (offer, time);
        (record.removed, record.down, record.stopped) = (false, false, false);
        self.meta.agents.insert(agent.clone(), record);
        self.bind_lost_claims(effects);
        effects.decided.insert(agent.clone());
        // Agents without a lease are part of `tenon run`, which has no events about agents.
        if !was_up && lease_ms > 0 {
            let event = self.engine.create_cluster_event(Kind::AgentUp, time, |event| {
                event.agent = Some(agent.clone());
            });
            self.record_events(vec![event], effects)?;
        }
        if is_ready != was_ready && lease_ms > 0 {
            let kind = if is_ready { Kind::AgentReady } else { Kind::AgentNotReady };
            let event = self.engine.create_cluster_event(kind, time, |event| {
                event.agent = Some(agent);
                event.message = Some(why).filter(|why| !why.is_empty());
            });
            self.record_events(vec![event], effects)?;
        }
        Ok(())
    }

    /// Declares an agent lost. `silent_ms` is the time since its last message, or `None` if the
    /// agent was shut down.
    pub(super) fn declare_agent_lost(
        &mut self,
        index: u64,
        time: Time,
        (agent, incarnation): (String, &str),
        silent_ms: Option<u64>,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        let is_pool_agent = self.is_pool_agent(&agent);
        let Some(known) = self.meta.agents.get_mut(&agent) else { return Ok(()) };
        if known.incarnation != incarnation || known.down {
            return Ok(());
        }
        (known.down, known.stopped) = (true, silent_ms.is_none());
        known.lost_at = is_pool_agent.then_some(time);
        let lease_ms = known.lease_ms;
        let loss = match silent_ms.map(|millis| millis / 1000) {
            Some(seconds) => LossReason {
                reason: codes::INFRA_AGENT_LOST,
                message: format!("agent {agent} has not been heard from for {seconds} s"),
            },
            None => LossReason {
                reason: codes::INFRA_AGENT_STOPPED,
                message: format!("agent {agent} was told to stop"),
            },
        };
        self.end_attempts(index, time, &agent, &loss, &[], effects)?;
        self.bind_lost_claims(effects);
        self.record_agent_down(time, &agent, lease_ms, &loss, effects)?;
        effects.decided.insert(agent.clone());
        if is_pool_agent && silent_ms.is_none() {
            self.remove_pool_agents(vec![agent.clone()], time, effects);
        }
        effects.lost.push(agent);
        Ok(())
    }

    /// Ends all attempts on an agent with an infrastructure error, except for the attempts in
    /// `but`.
    fn end_attempts(
        &mut self,
        index: u64,
        time: Time,
        agent: &str,
        loss: &LossReason,
        but: &[AttemptId],
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        let placed = self.engine.placed();
        let lost: Vec<AttemptId> = placed
            .filter(|(attempt, at)| *at == agent && !but.contains(attempt))
            .map(|(attempt, _)| attempt)
            .collect();
        for attempt in lost {
            let (reason, message) = (loss.reason.to_owned(), loss.message.clone());
            let outcome = Outcome::Infra { reason, message };
            let report = Report::ended(time, outcome);
            let lost = tenon_engine::Command::Report { time, attempt, report };
            self.apply_to_engine(index, lost, effects)?;
        }
        Ok(())
    }

    fn record_agent_down(
        &mut self,
        time: Time,
        agent: &str,
        lease_ms: u64,
        loss: &LossReason,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        if lease_ms == 0 {
            return Ok(());
        }
        let event = self.engine.create_cluster_event(Kind::AgentDown, time, |event| {
            event.agent = Some(agent.to_owned());
            event.reason = Some(loss.reason.to_owned());
            event.message = Some(loss.message.clone());
        });
        self.record_events(vec![event], effects)
    }
}
