//! The command for an operator's decision about an agent.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_fault::Fault;

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::Reply;
use crate::{Coordinator, codes};

/// Cordons, drains or removes an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAgent {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The name of the agent.
    pub agent: String,
    /// The decision of the operator.
    pub change: AgentChange,
}

/// An operator's decision about an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentChange {
    /// The agent gets no new attempts.
    Cordon,
    /// The agent gets new attempts again. This also ends a drain.
    Uncordon,
    /// The agent gets no new attempts, so that it can be shut down. Attempts that are still running
    /// at the deadline are stopped and placed on other agents.
    Drain {
        /// The time at which the remaining attempts are stopped, or `None` to wait until they end.
        deadline: Option<Time>,
    },
    /// The agent is removed from the cluster.
    Remove,
}

impl ChangeAgent {
    /// Checks that the agent can be removed from the cluster. Fails if it still has attempts, or if
    /// it may still be connected, since it would then rejoin immediately.
    pub(super) fn check(&self, coordinator: &Coordinator) -> tenon_fault::Result<()> {
        let replica = coordinator.replica();
        let known = replica.meta().agents.get(&self.agent).filter(|record| !record.removed);
        let Some(record) = known.filter(|_| self.change == AgentChange::Remove) else {
            return Ok(());
        };
        let attempts = replica.engine().used().get(&self.agent).map_or(0, |used| used.attempts);
        if attempts > 0 {
            return Reply::AgentInUse(attempts).into_result().map(drop);
        }
        if record.lease_ms > 0 && record.is_up() {
            let message = format!(
                "agent {} is still connected, or its lease has not expired yet",
                self.agent
            );
            return Err(Fault::new(codes::CONFLICT_AGENT_UP, message).hint(
                "stop the agent first, and wait until `tenon agents list` shows it as down",
            ));
        }
        Ok(())
    }
}

impl ReplicatedCommand for ChangeAgent {
    fn shift_times(&mut self, offset_ms: i64) {
        if let AgentChange::Drain { deadline: Some(deadline) } = &mut self.change {
            *deadline = deadline.plus_millis(offset_ms);
        }
    }

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let ChangeAgent { agent, change, .. } = self;
        let attempts = replica.engine.used().get(&agent).map_or(0, |used| used.attempts);
        let record = replica.meta.agents.get_mut(&agent).filter(|record| !record.removed);
        let Some(record) = record else { return Ok(Reply::NoSuchAgent(agent)) };
        if change == AgentChange::Remove && attempts > 0 {
            return Ok(Reply::AgentInUse(attempts));
        }
        if record.decide(time, change) {
            effects.decided.insert(agent.clone());
            replica.bind_lost_claims(effects);
        }
        if change == AgentChange::Remove && replica.is_pool_agent(&agent) {
            replica.remove_pool_agents(vec![agent], time, effects);
        }
        Ok(Reply::Done { index })
    }
}
