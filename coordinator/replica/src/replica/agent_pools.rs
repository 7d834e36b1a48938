//! Removes pool agents from the replicated state when they have left the cluster.
//!
//! The record of a pool agent is deleted together with its certificates. No process of that agent
//! can connect afterwards, so the cluster no longer needs the number of the agent's last report.

use tenon_engine::Time;
use tenon_trust::{Change, ChangeError, ChangeResult, PoolChange};

use super::{ApplyEffects, Replica};

impl Replica {
    /// Returns the pool agents that have been down, or have not connected after joining, for longer
    /// than their pool token allows.
    pub fn absent_pool_agents(&self, now: Time) -> Vec<String> {
        let trust = self.trust.newest();
        let absent = trust.pools.agents.iter().filter(|(name, agent)| {
            let record = self.meta.agents.get(*name);
            if record.is_some_and(|record| record.is_up()) {
                return false;
            }
            let lost = record.and_then(|record| record.lost_at).unwrap_or_default();
            let seconds = now.0.saturating_sub(agent.joined.max(lost.0)) / 1000;
            let limit = trust.pools.token_of(name).map_or(0, |it| it.limits.remove_after_seconds);
            agent.serials.is_empty() || u64::try_from(seconds).is_ok_and(|it| it >= limit)
        });
        absent.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_pool_agent(&self, agent: &str) -> bool {
        self.trust.newest().pools.agents.contains_key(agent)
    }

    /// Applies a change of the pool tokens or pool agents.
    pub(super) fn change_pools(
        &mut self,
        change: PoolChange,
        time: Time,
        effects: &mut ApplyEffects,
    ) -> Result<ChangeResult, ChangeError> {
        let PoolChange::RemoveAgents(names) = change else {
            return self.change_trust(Change::Pool(change), time);
        };
        // An agent may have connected again since the removal was proposed.
        let mut absent = self.absent_pool_agents(time);
        absent.retain(|name| names.contains(name));
        self.remove_pool_agents(absent, time, effects);
        Ok(ChangeResult::Done)
    }

    /// Deletes the records and certificates of pool agents. The agents must have no attempts.
    pub(super) fn remove_pool_agents(
        &mut self,
        names: Vec<String>,
        time: Time,
        effects: &mut ApplyEffects,
    ) {
        for name in &names {
            self.meta.agents.remove(name);
            effects.decided.insert(name.clone());
        }
        // Removing agents cannot fail.
        let _ = self.change_trust(Change::Pool(PoolChange::RemoveAgents(names)), time);
    }
}
