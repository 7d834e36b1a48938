//! Computes how many agents the running and waiting tasks need, for autoscalers.
//!
//! The computation only uses the replicated state, so every coordinator returns the same result.

mod group;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenon_engine::Time;
use tenon_engine::codes::INFRA_NO_STORE;
use tenon_engine::work::{Requirements, Usage, Work};
use tenon_proto::control::v1::Demand;

use crate::replica::{AgentRecord, Offer, Replica};
pub use group::AgentGroup;

/// The prefix of the wait reason of attempts that a quota holds back.
const QUOTA_REASON_PREFIX: &str = "quota/";

/// A copy of the waiting tasks and the connected agents, from which the demand is computed.
#[derive(Clone, Debug, Default)]
pub struct Workload {
    now: Time,
    /// The tasks that a new agent could start, each with the time at which it began to wait.
    waiting: Vec<(Time, Arc<Requirements>)>,
    /// The connected agents, each with the capacity that its tasks use.
    agents: Vec<(AgentRecord, Usage)>,
}

/// The capacity of a new agent. A field is 0 if its value is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AgentSize {
    /// The number of tasks that the agent runs at the same time.
    pub slots: u32,
    /// The CPU capacity in thousandths of a CPU.
    pub cpu_millis: u64,
    /// The memory in bytes.
    pub memory_bytes: u64,
}

impl AgentSize {
    fn from_offer(offer: &Offer) -> AgentSize {
        let Offer { slots, cpu_millis, memory_bytes, .. } = *offer;
        AgentSize { slots, cpu_millis, memory_bytes }
    }

    /// Replaces unknown values with those of `other`.
    fn or(self, other: AgentSize) -> AgentSize {
        let known = |value: u64, other: u64| if value == 0 { other } else { value };
        AgentSize {
            slots: if self.slots == 0 { other.slots } else { self.slots },
            cpu_millis: known(self.cpu_millis, other.cpu_millis),
            memory_bytes: known(self.memory_bytes, other.memory_bytes),
        }
    }

    /// Returns the capacity of an idle agent. Unknown CPU and memory count as unlimited.
    fn capacity(self) -> Usage {
        let size = self.or(AgentSize { slots: 1, cpu_millis: u64::MAX, memory_bytes: u64::MAX });
        Usage { attempts: size.slots, cpu_millis: size.cpu_millis, memory_bytes: size.memory_bytes }
    }
}

impl Workload {
    /// Copies the connected agents and the waiting tasks. Omits tasks that a new agent would not
    /// help: those that wait for a quota, for the store, for files on a certain agent, or for
    /// Kubernetes.
    pub fn collect(replica: &Replica, now: Time) -> Workload {
        let engine = replica.engine();
        let bound_claims: BTreeSet<_> = engine
            .claim_locations()
            .filter_map(|(claim, location)| location?.is_bound().then_some(claim))
            .collect();
        let waiting = engine.pending_work().into_iter().filter_map(|work| {
            let Work::Place { attempt, since, requirements, .. } = work else { return None };
            let reason = engine.wait_reason(&attempt).unwrap_or_default();
            let is_pinned = requirements.home.is_some()
                || requirements.shared.values().any(|claim| bound_claims.contains(claim));
            let is_held =
                is_pinned || reason.starts_with(QUOTA_REASON_PREFIX) || reason == INFRA_NO_STORE;
            (!is_held && !requirements.delegated).then_some((since, requirements))
        });
        let agents = replica.meta().agents.iter().filter(|(_, record)| record.is_up());
        let agents = agents.map(|(name, record)| {
            (record.clone(), engine.used().get(name).copied().unwrap_or_default())
        });
        Workload { now, waiting: waiting.collect(), agents: agents.collect() }
    }

    /// Returns the demand for a group of agents. Unknown values in `size` are taken from the
    /// group's pool token, and then from a current agent of the group.
    pub fn demand(&self, group: &AgentGroup, size: AgentSize) -> Demand {
        let agents = self.agents.iter().filter(|(record, _)| group.contains(&record.offer.labels));
        let (busy, idle): (Vec<_>, Vec<_>) = agents.partition(|(_, used)| used.attempts > 0);
        let idle: Vec<_> = idle.into_iter().filter(|(record, _)| accepts_tasks(record)).collect();
        let example = busy.iter().chain(&idle).map(|(record, _)| &record.offer);
        let example = example.max_by_key(|offer| offer.slots).map(AgentSize::from_offer);
        let size = size.or(AgentSize { slots: group.slots(), ..AgentSize::default() });
        let size = size.or(example.unwrap_or_default());

        let waiting: Vec<_> = self.waiting.iter().filter(|(_, it)| group.can_run(it)).collect();
        let requests = || waiting.iter().map(|(_, requirements)| requirements.usage());
        let free = busy.iter().chain(&idle).map(|(record, used)| free_capacity(record, *used));
        let packed = pack_tasks(requests(), free.collect(), size.capacity());
        let needed = packed.used_agents.iter().skip(busy.len()).filter(|used| **used).count();
        let total = requests().fold(Usage::default(), Usage::plus);
        let oldest = waiting.iter().map(|(since, _)| *since).min().unwrap_or(self.now);
        Demand {
            wanted: to_count(busy.len() + needed).min(group.max_agents()),
            waiting_tasks: total.attempts,
            waiting_cpu_millis: total.cpu_millis,
            waiting_memory_bytes: total.memory_bytes,
            longest_wait_seconds: u64::try_from((self.now.0 - oldest.0) / 1000).unwrap_or(0),
            oversized_tasks: packed.oversized_tasks,
            busy_agents: to_count(busy.len()),
            idle_agents: to_count(idle.len()),
        }
    }
}

fn to_count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn accepts_tasks(record: &AgentRecord) -> bool {
    !record.cordoned && record.offer.is_ready() && !record.offer.is_leaving()
}

fn free_capacity(record: &AgentRecord, used: Usage) -> Usage {
    match accepts_tasks(record) {
        true => AgentSize::from_offer(&record.offer).capacity().minus(used),
        false => Usage::default(),
    }
}

/// The result of distributing waiting tasks over agents.
struct Packing {
    /// For each current agent and then each new agent, whether it received a waiting task.
    used_agents: Vec<bool>,
    /// The number of tasks that fit neither on a current agent nor on a new one.
    oversized_tasks: u32,
}

/// Distributes tasks over agents with the first-fit decreasing algorithm. `free` is the free
/// capacity of each current agent. Agents with the capacity `new_agent` are added as needed.
fn pack_tasks(
    requests: impl Iterator<Item = Usage>,
    mut free: Vec<Usage>,
    new_agent: Usage,
) -> Packing {
    let mut counts: BTreeMap<(u64, u64), u32> = BTreeMap::new();
    for request in requests {
        *counts.entry((request.cpu_millis, request.memory_bytes)).or_default() += 1;
    }
    let mut packing = Packing { used_agents: vec![false; free.len()], oversized_tasks: 0 };
    for ((cpu_millis, memory_bytes), mut left) in counts.into_iter().rev() {
        let request = Usage { attempts: 1, cpu_millis, memory_bytes };
        let fits = |free: Usage| {
            free.attempts > 0 && free.cpu_millis >= cpu_millis && free.memory_bytes >= memory_bytes
        };
        let mut agent = 0;
        while left > 0 {
            match free.get_mut(agent) {
                Some(free) if fits(*free) => {
                    *free = free.minus(request);
                    packing.used_agents[agent] = true;
                    left -= 1;
                }
                Some(_) => agent += 1,
                None if fits(new_agent) => {
                    free.push(new_agent);
                    packing.used_agents.push(false);
                }
                None => packing.oversized_tasks += std::mem::take(&mut left),
            }
        }
    }
    packing
}
