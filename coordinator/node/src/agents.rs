//! The agents of the cluster, as returned by the API.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{Stream, stream};
use tenon_engine::Time;
use tenon_engine::explain::{Explanation, TaskState};
use tenon_fault::Result;
use tenon_proto::agent::v1::MemberAddresses;
use tenon_proto::control::v1::{Agent, AgentAttempt};
use tenon_replica::coordinator::Coordinator;
use tenon_replica::replica::AgentRecord;

use super::Handle;
use super::membership::stopping_error;

impl Handle {
    /// Returns the addresses of the members, and again after each change.
    pub fn watch_member_addresses(&self) -> Result<impl Stream<Item = MemberAddresses> + use<>> {
        let member = self.require_member()?;
        let (cluster_id, mut members) = (member.identity.cluster.clone(), member.members.clone());
        members.mark_changed();
        Ok(stream::unfold(members, move |mut members| {
            let cluster_id = cluster_id.clone();
            async move {
                members.changed().await.ok()?;
                let urls = members.borrow_and_update().values().map(|it| it.url.clone()).collect();
                Some((MemberAddresses { cluster_id, urls }, members))
            }
        }))
    }

    /// Returns all agents, sorted by name. Blocks the thread briefly.
    pub fn agents(&self) -> Result<Vec<Agent>> {
        self.require_member()?;
        let look = |it: &Coordinator| list_agents(it, |record| !record.removed);
        self.query_blocking(look).ok_or_else(stopping_error)
    }

    /// Returns an agent with the attempts that it is executing, or `None` if the agent does not
    /// exist. Blocks the thread briefly.
    pub fn agent(&self, name: &str) -> Result<Option<Agent>> {
        self.require_member()?;
        let wanted = name.to_owned();
        self.query_blocking(move |it| find_agent(it, &wanted)).ok_or_else(stopping_error)
    }
}

/// Returns the agents that are connected to the cluster. The leader uses its live sessions. Other
/// nodes use the agent status in the replicated state.
pub(crate) fn connected_agents(coordinator: &Coordinator) -> Vec<Agent> {
    if !coordinator.is_leading() {
        return list_agents(coordinator, AgentRecord::is_up);
    }
    let meta = coordinator.replica().meta();
    let known = coordinator.agents().filter_map(|hello| {
        let record = meta.agents.get(&hello.name).filter(|record| !record.removed)?;
        let mut agent = to_api_agent(coordinator, &hello.name, record);
        if !record.is_up() {
            // The agent has just connected, and is not marked as up in the replicated state yet.
            agent.state = "up".to_owned();
        }
        Some(agent)
    });
    known.collect()
}

/// Returns the agents that were lost or have stopped, and have not connected again.
pub(crate) fn disconnected_agents(coordinator: &Coordinator) -> Vec<Agent> {
    let connected: BTreeSet<&String> = coordinator.agents().map(|hello| &hello.name).collect();
    let mut agents = list_agents(coordinator, |record| record.down && !record.removed);
    agents.retain(|agent| !connected.contains(&agent.name));
    agents
}

/// Extends the explanation of each task whose agent is not ready with the reason why.
pub(crate) fn explain_agents(
    explanation: &mut Explanation,
    agents: &BTreeMap<String, AgentRecord>,
) {
    for task in &mut explanation.tasks {
        for task_run in &mut task.task_runs {
            let agent = task_run.agent.as_ref().filter(|_| task_run.state != TaskState::Ended);
            let record = agent.and_then(|agent| agents.get(agent));
            let Some(record) = record.filter(|it| it.is_up() && !it.offer.is_ready()) else {
                continue;
            };
            let why = &record.offer.not_ready_because;
            let why = format!("; on {}, {why}", task_run.agent.as_deref().unwrap_or_default());
            task_run.message.push_str(&why);
        }
    }
}

fn list_agents(coordinator: &Coordinator, which: fn(&AgentRecord) -> bool) -> Vec<Agent> {
    let replica = coordinator.replica();
    let known = replica.meta().agents.iter().filter(|(_, record)| which(record));
    known.map(|(name, record)| to_api_agent(coordinator, name, record)).collect()
}

fn find_agent(coordinator: &Coordinator, name: &str) -> Option<Agent> {
    let replica = coordinator.replica();
    let record = replica.meta().agents.get(name).filter(|record| !record.removed)?;
    let mut agent = to_api_agent(coordinator, name, record);
    let here = replica.engine().placed().filter(|(_, at)| *at == name);
    agent.attempts = here
        .map(|(attempt, _)| AgentAttempt {
            run_id: attempt.run.to_string(),
            task_run: attempt.task_run,
            attempt: attempt.attempt,
            placement: attempt.placement,
        })
        .collect();
    Some(agent)
}

/// Converts an agent to the type that the API returns.
fn to_api_agent(coordinator: &Coordinator, name: &str, record: &AgentRecord) -> Agent {
    let used = coordinator.replica().engine().used().get(name).copied().unwrap_or_default();
    let disk = coordinator.agent_disk(name);
    let offer = record.offer.clone();
    let deadline = record.drain.and_then(|drain| drain.deadline);
    Agent {
        name: name.to_owned(),
        state: state(record, used.attempts).to_owned(),
        slots: offer.slots,
        running: used.attempts,
        backends: offer.backends,
        labels: offer.labels,
        cpu_millis: offer.cpu_millis,
        cpu_millis_used: used.cpu_millis,
        memory_bytes: offer.memory_bytes,
        memory_bytes_used: used.memory_bytes,
        allowed_images: offer.allowed_images,
        grants: offer.grants,
        taints: offer.taints,
        // If the agent is down, the reason is no longer known.
        not_ready_because: if record.is_up() { offer.not_ready_because } else { String::new() },
        seen_at: record.seen.to_string(),
        drain_deadline: deadline.as_ref().map(Time::to_string).unwrap_or_default(),
        software: offer.software,
        incarnation: record.incarnation.clone(),
        attempts: Vec::new(),
        disk_free_bytes: disk.map(|disk| disk.free_bytes),
        disk_total_bytes: disk.map(|disk| disk.total_bytes),
    }
}

fn state(record: &AgentRecord, attempts: u32) -> &'static str {
    match record {
        record if record.stopped => "stopped",
        record if record.down => "down",
        record if record.drain.is_some() && attempts == 0 => "drained",
        record if record.drain.is_some() => "draining",
        record if record.offer.is_leaving() => "draining",
        record if record.cordoned => "cordoned",
        record if !record.offer.is_ready() => "not-ready",
        _ => "up",
    }
}
