//! Measures the agents, the sinks and the active runs for the metrics. Only the leader reports
//! them, so that the values of all coordinators can be added up.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tenon_consensus::Role;
use tenon_fault::Result;
use tenon_history::RunStatus;
use tenon_replica::command::SINK;
use tenon_replica::coordinator::Coordinator;
use tenon_replica::metrics::{AgentSample, SinkSample};
use tenon_service::blocking;
use tenon_sinks::Health;

use crate::{Handle, MemberNode};

/// The interval between measurements of agents and sinks.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

impl Handle {
    /// Measures the agents and the sinks regularly, until the node stops.
    pub(super) async fn measure_cluster(&self) {
        loop {
            self.metrics().fleet.set(self.sample_agents().await);
            match self.sample_sinks().await {
                Ok(sinks) => self.metrics().sinks.set(sinks),
                Err(error) => tracing::debug!(%error, "cannot update the metrics of sinks"),
            }
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    fn member_if_leader(&self) -> Option<Arc<MemberNode>> {
        self.member().filter(|member| member.standing.raft().role == Role::Leader)
    }

    async fn sample_agents(&self) -> Vec<AgentSample> {
        let Some(member) = self.member_if_leader() else { return Vec::new() };
        let mut agents = self.query(list_agents).await.unwrap_or_default();
        let trust = member.trust.newest();
        for agent in &mut agents {
            agent.pool = trust.pools.token_of(&agent.name).map(|token| token.pool.clone());
        }
        agents
    }

    async fn sample_sinks(&self) -> Result<Vec<SinkSample>> {
        let Some(member) = self.member_if_leader() else { return Ok(Vec::new()) };
        let states = self.query(|it| it.replica().meta().sinks.clone()).await.unwrap_or_default();
        if states.is_empty() {
            return Ok(Vec::new());
        }
        let (handle, next_record) = (self.clone(), member.events.visible() + 1);
        blocking(move || {
            let mut samples = Vec::new();
            handle.visit_stored_objects(SINK, None, &mut |sink| {
                if let Some(progress) = states.get(&sink.uid).map(|state| &state.progress) {
                    samples.push(SinkSample {
                        name: sink.key.name,
                        backlog: next_record.saturating_sub(progress.next),
                        is_failing: progress.health != Health::Working,
                        lost: progress.lost + progress.rejected,
                    });
                }
                ControlFlow::Continue(())
            })?;
            Ok(samples)
        })
        .await
    }

    /// Updates the number of active runs of each pipeline.
    pub(super) async fn measure_active_runs(&self) -> Result<()> {
        let index = self.member_if_leader().map(|member| member.index.clone());
        let runs = blocking(move || {
            let mut runs = Vec::new();
            let Some(index) = index else { return Ok(runs) };
            for run in index.live() {
                // The run may have been removed since it was listed.
                let Ok(Some(record)) = index.get(run) else { continue };
                let has_started = record.summary.status != RunStatus::Pending;
                let pipeline = record.summary.pipeline_name().to_owned();
                runs.push((record.summary.namespace, pipeline, has_started));
            }
            Ok(runs)
        });
        let runs = runs.await?;
        self.metrics().conventions.set_active_runs(runs);
        Ok(())
    }
}

/// Returns all agents of the cluster, without their pools.
fn list_agents(coordinator: &Coordinator) -> Vec<AgentSample> {
    let replica = coordinator.replica();
    let used = replica.engine().used();
    let agents = replica.meta().agents.iter().filter(|(_, record)| !record.removed);
    agents
        .map(|(name, record)| AgentSample {
            name: name.clone(),
            pool: None,
            is_connected: record.is_up(),
            accepts_tasks: record.is_up()
                && record.offer.is_ready()
                && !record.offer.is_leaving()
                && !record.cordoned,
            slots: record.offer.slots,
            running_tasks: used.get(name).map_or(0, |used| used.attempts),
            disk: coordinator.agent_disk(name),
        })
        .collect()
}
