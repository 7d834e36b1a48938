//! The selection of the best agent for an attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Agent, Packing, fit};
use crate::AttemptId;
use crate::work::{Requirements, Usage};

/// All agents that can run attempts.
#[derive(Clone, Debug, Default)]
pub(super) struct Fleet {
    packing: Packing,
    /// All agents of the cluster, sorted by name.
    agents: Vec<Agent>,
    /// The number of agents that run steps in containers, including agents that are currently
    /// disconnected.
    with_images: usize,
}

/// The score of an agent for an attempt; lower is better. The fields, in order of priority, are:
/// whether the attempt was already lost on this agent, the weight of unmet preferences, and the
/// number of missing images.
type Penalty = (bool, u32, usize);

/// A cache of the suitable agents (as fleet indexes) for each set of requirements. It stays valid
/// for one scheduling round, because free capacity never increases within a round.
#[derive(Debug, Default)]
pub(super) struct Candidates(BTreeMap<Arc<Requirements>, Vec<(Penalty, usize)>>);

impl Fleet {
    pub(super) fn new(packing: Packing) -> Fleet {
        Fleet { packing, ..Fleet::default() }
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.agents.binary_search_by(|agent| agent.name.as_str().cmp(name))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Agent> {
        self.find(name).ok().map(|at| &self.agents[at])
    }

    /// Returns all agents, sorted by name.
    pub(super) fn agents(&self) -> &[Agent] {
        &self.agents
    }

    /// Returns whether any agent can currently accept another attempt.
    pub(super) fn has_room(&self) -> bool {
        let is_open = |it: &Agent| {
            it.closed.is_none() && (it.used.attempts < it.slots || fit::is_cluster_agent(it))
        };
        self.agents.iter().any(|agent| is_open(agent) || fit::is_idle_with_full_disk(agent))
    }

    /// Adds or replaces an agent.
    pub(super) fn set(&mut self, mut agent: Agent) {
        self.remove(&agent.name);
        let without_images = fit::runs_only_on_host(&agent);
        let with_images = fit::runs_containers(&agent);
        self.with_images += usize::from(with_images);
        agent.on_request = without_images && self.with_images > 0;
        let at = self.find(&agent.name).unwrap_or_else(|at| at);
        self.agents.insert(at, agent);
        if with_images && self.with_images == 1 {
            self.set_host_agents_on_request(true);
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        let Ok(at) = self.find(name) else { return };
        if fit::runs_containers(&self.agents.remove(at)) {
            self.with_images -= 1;
            if self.with_images == 0 {
                self.set_host_agents_on_request(false);
            }
        }
    }

    /// Sets whether host agents (which run steps without containers) are restricted to attempts
    /// that explicitly request them.
    fn set_host_agents_on_request(&mut self, on_request: bool) {
        for agent in self.agents.iter_mut().filter(|agent| fit::runs_only_on_host(agent)) {
            agent.on_request = on_request;
        }
    }

    /// Sets the used capacity of an agent.
    pub(super) fn set_used(&mut self, name: &str, used: Usage) {
        if let Ok(at) = self.find(name) {
            self.agents[at].used = used;
        }
    }

    /// Returns the most suitable agent that has enough free capacity for an attempt. `None` if
    /// there is no such agent. `warm` contains the agents that have its cached directories,
    /// starting with the most recent copy.
    pub(super) fn choose(
        &self,
        requirements: &Arc<Requirements>,
        warm: Option<&[String]>,
        reserved: &BTreeMap<String, AttemptId>,
        candidates: &mut Candidates,
    ) -> Option<&str> {
        let suitable = || {
            let agents = self.agents.iter().enumerate();
            let suitable = agents.filter(|(_, agent)| {
                agent.closed.is_none()
                    && fit::check_free_capacity(agent, requirements).is_ok()
                    && fit::can_provide_files(agent, requirements)
                    && fit::check_static_constraints(agent, requirements).is_ok()
            });
            suitable.map(|(at, agent)| (placement_penalty(agent, requirements), at)).collect()
        };
        let candidates = candidates.0.entry(requirements.clone()).or_insert_with(suitable);
        candidates
            .retain(|(_, at)| fit::check_free_capacity(&self.agents[*at], requirements).is_ok());
        let free =
            candidates.iter().filter(|(_, at)| !reserved.contains_key(&self.agents[*at].name));
        let best = free.min_by_key(|((has_lost, unmet, missing_images), at)| {
            let age = warm.into_iter().flatten().position(|name| *name == self.agents[*at].name);
            // Agents only list their images when they connect. A warm agent has pulled them since.
            let missing_images = if age.is_some() { 0 } else { *missing_images };
            let lacks_files = requirements.near.as_ref() != Some(&self.agents[*at].name);
            (*has_lost, *unmet, age.is_none(), missing_images, self.load(*at), age, lacks_files)
        });
        best.map(|(_, at)| self.agents[*at].name.as_str())
    }

    fn load(&self, at: usize) -> u32 {
        let load = fit::load(&self.agents[at]);
        match self.packing {
            Packing::Spread => load,
            Packing::Pack => 1000 - load,
        }
    }
}

fn placement_penalty(agent: &Agent, requirements: &Requirements) -> Penalty {
    let missing = requirements.images.iter().filter(|image| !agent.images.contains(*image));
    let has_lost = requirements.lost_on.contains(&agent.name);
    (has_lost, fit::preference_penalty(agent, requirements), missing.count())
}
