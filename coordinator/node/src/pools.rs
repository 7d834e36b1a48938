//! The demand for agents, and the background task that maintains agent pools.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tenon_consensus::Role;
use tenon_fault::Result;
use tenon_replica::coordinator::Coordinator;
use tenon_replica::demand::{AgentGroup, AgentSize, Workload};
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tenon_trust::{Change, PoolChange};
use tokio::time::Instant;

use super::Handle;
use super::membership::stopping_error;
use crate::node::Shared;

/// The interval at which absent pool agents are removed and the metrics of pools are updated.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for storing the removal of agents in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Removes absent pool agents and updates the metrics of pools, until the node stops. Only the
/// leader reports these metrics.
pub(crate) async fn maintain_pools(node: Weak<Shared>) {
    loop {
        tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        let Some((handle, member)) = Handle::if_running(&node) else { return };
        if member.standing.raft().role != Role::Leader || member.trust.newest().pools.is_empty() {
            handle.metrics().pools.set(BTreeMap::new());
            continue;
        }
        if let Err(error) = handle.remove_absent_pool_agents().await {
            tracing::warn!(%error, "cannot remove the absent agents of pools; will retry");
        }
        if let Err(error) = handle.update_pool_metrics().await {
            tracing::debug!(%error, "cannot update the metrics of pools");
        }
    }
}

impl Handle {
    /// Returns a copy of the waiting tasks and the connected agents.
    pub async fn workload(&self) -> Result<Workload> {
        self.require_member()?;
        let collect = |it: &Coordinator| Workload::collect(it.replica(), it.time().max(now()));
        self.query(collect).await.ok_or_else(stopping_error)
    }

    async fn remove_absent_pool_agents(&self) -> Result<()> {
        let find = |it: &Coordinator| it.replica().absent_pool_agents(it.time().max(now()));
        let absent = self.query(find).await.ok_or_else(stopping_error)?;
        if !absent.is_empty() {
            let change = Change::Pool(PoolChange::RemoveAgents(absent));
            self.change_trust(change, Instant::now() + CHANGE_TIMEOUT).await?;
        }
        Ok(())
    }

    async fn update_pool_metrics(&self) -> Result<()> {
        let workload = self.workload().await?;
        let trust = self.trust().borrow().clone();
        let compute = move || {
            let mut demand = BTreeMap::new();
            for token in trust.pools.tokens.values() {
                let pool = trust.pools.current_token(&token.pool).cloned();
                let group = AgentGroup { pool, ..AgentGroup::default() };
                demand.insert(token.pool.clone(), workload.demand(&group, AgentSize::default()));
            }
            Ok(demand)
        };
        self.metrics().pools.set(blocking(compute).await?);
        Ok(())
    }
}
