//! The state of the scheduler, which the leader updates whenever agents or waiting attempts change.
//!
//! Each scheduling round ([`round`]) returns new placements, which assign attempts to agents. Their
//! capacity counts as used until the leader calls [`Scheduler::settle`], after the corresponding
//! command was applied or rejected.

mod claim_waits;
mod comparisons;
mod quotas;
mod reservations;
mod round;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fit::CLUSTER_NAME_LABEL;
use super::fleet::Fleet;
use super::queue::{Queue, QueuePosition};
use super::quota::ledger::QuotaLedger;
use super::{Agent, ClaimLocation, Packing, WaitExplanation, WaitingAttempt, messages};
use crate::work::{Requirements, Usage};
use crate::{AttemptId, RunId, Time};

pub use reservations::RESERVATION_DELAY_MS;
pub use round::FILE_AFFINITY_MS;
pub use store::StoreState;

/// The scheduler with its current view of all agents and all waiting attempts.
#[derive(Clone, Debug, Default)]
pub struct Scheduler {
    fleet: Fleet,
    queue: Queue,
    /// The capacity in use on each agent, excluding placements whose command has not been applied
    /// yet.
    settled: BTreeMap<String, Usage>,
    /// The capacity on each agent taken by pending placements, whose command has not been applied
    /// yet.
    pending: BTreeMap<String, Usage>,
    under_way: BTreeMap<AttemptId, PendingPlacement>,
    /// The limits and the usage of each namespace that has a quota.
    quotas: BTreeMap<String, QuotaLedger>,
    /// The PersistentVolumeClaims affected by placements that have not been applied yet. Each value
    /// holds the destination agent and the number of such placements. The key contains the owning
    /// run's ID, or the ID of a shared claim.
    homes: BTreeMap<(RunId, String), (String, usize)>,
    /// The agents that have the files of shared PersistentVolumeClaims, by the ID of the claim.
    claim_locations: BTreeMap<RunId, ClaimLocation>,
    /// For waiting attempts, the agents that have a copy of their cached directories.
    warm_agents: BTreeMap<AttemptId, Vec<String>>,
    reserved: BTreeMap<String, AttemptId>,
    /// The requirements that no current agent can meet. No agent is reserved for attempts with
    /// these requirements.
    hopeless: BTreeSet<Arc<Requirements>>,
    /// The namespace that was served last in the round-robin scheduling.
    last: Option<Arc<str>>,
    /// The namespace that was most recently considered for an agent reservation.
    last_reservation: Option<Arc<str>>,
    /// The earliest time at which some attempt stops waiting for the agent that holds its files,
    /// and may run elsewhere.
    elsewhere: Option<Time>,
    claim_waits: claim_waits::ClaimWaits,
    comparisons: comparisons::Comparisons,
    store: StoreState,
}

/// An assignment of an attempt to an agent whose command has not been applied yet.
#[derive(Clone, Debug)]
struct PendingPlacement {
    agent: String,
    requirements: Arc<Requirements>,
    /// The keys under which the attempt's PersistentVolumeClaims are stored in
    /// [`Scheduler::homes`].
    claims: Vec<(RunId, String)>,
}

/// Returns a key for each PersistentVolumeClaim of the attempt. The key contains the ID of the run,
/// because different runs can have claims with the same name.
fn claim_keys(
    attempt: &AttemptId,
    requirements: &Requirements,
) -> impl Iterator<Item = (RunId, String)> {
    let owner = |name| requirements.shared.get(name).copied().unwrap_or(attempt.run);
    let claims = requirements.claims.iter().map(move |name| (owner(name), name.clone()));
    // The empty name stands for the run itself, because all of its attempts must use the same
    // Kubernetes cluster.
    claims.chain(requirements.delegated.then(|| (attempt.run, String::new())))
}

impl Scheduler {
    /// Creates a scheduler without agents and attempts.
    pub fn new(packing: Packing) -> Scheduler {
        Scheduler { fleet: Fleet::new(packing), ..Scheduler::default() }
    }

    /// Adds or updates an agent. `agent.used` must not include attempts for which the placement
    /// command has not been applied yet.
    pub fn set_agent(&mut self, mut agent: Agent) {
        let pending = self.pending.get(&agent.name).copied().unwrap_or_default();
        self.settled.insert(agent.name.clone(), agent.used);
        agent.used = agent.used.plus(pending);
        self.fleet.set(agent);
        self.hopeless.clear();
    }

    pub fn remove_agent(&mut self, name: &str) {
        self.fleet.remove(name);
        self.settled.remove(name);
        self.reserved.remove(name);
        self.hopeless.clear();
    }

    /// Returns an agent. Its used capacity includes attempts for which the placement command has
    /// not been applied yet.
    pub fn agent(&self, name: &str) -> Option<&Agent> {
        self.fleet.get(name)
    }

    /// Sets the capacity that is used on an agent by attempts for which the placement command has
    /// been applied.
    pub fn set_used(&mut self, name: &str, used: Usage) {
        if let Some(settled) = self.settled.get_mut(name) {
            *settled = used;
            self.update_usage(name);
        }
    }

    fn update_usage(&mut self, name: &str) {
        let of = |known: &BTreeMap<String, Usage>| known.get(name).copied().unwrap_or_default();
        let used = of(&self.settled).plus(of(&self.pending));
        self.fleet.set_used(name, used);
    }

    /// Adds an attempt to the queue. Does nothing if the scheduler has already assigned the attempt
    /// to an agent.
    pub fn wait(&mut self, waiting: WaitingAttempt) {
        let attempt = &waiting.attempt;
        if !self.under_way.contains_key(attempt) && !self.comparisons.is_proposed(attempt) {
            self.queue.insert(waiting);
        }
    }

    /// Removes an attempt that no longer waits from the queue.
    pub fn forget(&mut self, attempt: &AttemptId) {
        self.queue.remove(attempt);
        self.warm_agents.remove(attempt);
    }

    /// Removes what the scheduler knows about a run without waiting attempts.
    pub fn forget_run(&mut self, run: RunId) {
        self.claim_waits.remove(run);
        self.set_comparisons(run, BTreeSet::new(), Vec::new());
    }

    /// Sets the agents that have a copy of a waiting attempt's cached directories, starting with
    /// the most recent copy. They are preferred if they have room, but the attempt never waits for
    /// them.
    ///
    /// `find` is only called once for each attempt.
    pub fn set_warm_agents(
        &mut self,
        attempt: &AttemptId,
        find: impl FnOnce(&Requirements) -> Vec<String>,
    ) {
        if !self.warm_agents.contains_key(attempt)
            && let Some(waiting) = self.queue.get(attempt)
        {
            self.warm_agents.insert(attempt.clone(), find(&waiting.requirements));
        }
    }

    /// Stops tracking a pending placement after its command was applied or rejected. The capacity
    /// held for the placement is released.
    pub fn settle(&mut self, attempt: &AttemptId) {
        if attempt.is_comparison() {
            return self.comparisons.withdraw(attempt);
        }
        let Some(placement) = self.under_way.remove(attempt) else { return };
        let PendingPlacement { agent, requirements, claims } = placement;
        let usage = requirements.usage();
        if let Some(ledger) = quotas::ledger_mut(&mut self.quotas, &requirements) {
            ledger.remove_pending(usage);
        }
        for key in claims {
            if let Some((_, count)) = self.homes.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.homes.remove(&key);
                }
            }
        }
        if let Some(pending) = self.pending.get_mut(&agent) {
            *pending = pending.minus(usage);
            if pending.attempts == 0 {
                self.pending.remove(&agent);
            }
        }
        self.update_usage(&agent);
    }

    /// Sets which agent has the files of a shared PersistentVolumeClaim. `None` means that no agent
    /// has them.
    pub fn set_claim_location(&mut self, claim: RunId, seat: Option<ClaimLocation>) {
        match seat {
            Some(seat) => self.claim_locations.insert(claim, seat),
            None => self.claim_locations.remove(&claim),
        };
    }

    /// Returns a run's attempts that have been assigned to an agent, but whose placement command
    /// has not been applied yet.
    pub fn under_way_of(&self, run: RunId) -> Vec<AttemptId> {
        let first = AttemptId { run, task_run: String::new(), attempt: 0, placement: 0 };
        let from_here = self.under_way.range(first..).map(|(attempt, _)| attempt);
        from_here.take_while(|attempt| attempt.run == run).cloned().collect()
    }

    /// Returns the number of attempts that wait for an agent.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns whether no attempt waits for an agent.
    pub fn is_empty(&self) -> bool {
        self.queue.len() == 0
    }

    /// Returns all attempts that wait for an agent, sorted by run and task.
    pub fn waiting(&self) -> impl Iterator<Item = &AttemptId> {
        self.queue.iter().map(|waiting| &waiting.attempt)
    }

    /// Returns the capacity that a waiting attempt would use on an agent.
    #[cfg(test)]
    pub(super) fn usage_of(&self, attempt: &AttemptId) -> Usage {
        self.queue.get(attempt).map(|waiting| waiting.requirements.usage()).unwrap_or_default()
    }

    /// Explains to users why these attempts are waiting for an agent. Attempts that are not in the
    /// queue are ignored.
    pub fn explain(&self, attempts: &[AttemptId]) -> Vec<WaitExplanation> {
        /// Longer explanations are cut. They quote the task's node selector, which has no size limit.
        const MAX_EXPLANATION_BYTES: usize = 2 << 10;
        let mut known: BTreeMap<&Arc<Requirements>, (String, bool)> = BTreeMap::new();
        let (mut explanations, mut blockers) = (Vec::new(), BTreeMap::new());
        for attempt in attempts {
            let Some(waiting) = self.queue.get(attempt) else { continue };
            if self.waits_for_store(&waiting.requirements) {
                explanations.push(WaitExplanation {
                    attempt: attempt.clone(),
                    message: self.explain_store(),
                    could_fit: false,
                    position: self.queue.position(attempt),
                    quota: None,
                    waits_for_store: true,
                });
                continue;
            }
            let requirements = self.with_claim_locations(attempt, &waiting.requirements);
            let seats = requirements.shared.iter();
            let seats =
                seats.filter_map(|(name, id)| Some((name.as_str(), self.claim_locations.get(id)?)));
            let seat = seats.into_iter().find(|(_, seat)| seat.is_bound());
            let explain = || {
                let agents = self.fleet.agents().iter().map(|agent| {
                    let holder = self.reserved.get(&agent.name);
                    let holder = holder.filter(|holder| *holder != attempt);
                    (agent, holder)
                });
                let (mut message, could_fit) = messages::explain(agents, &requirements, seat);
                message.truncate(message.floor_char_boundary(MAX_EXPLANATION_BYTES));
                (message, could_fit)
            };
            let (message, could_fit) =
                known.entry(&waiting.requirements).or_insert_with(explain).clone();
            let (quota_message, quota) = self.explain_quota(waiting, &mut blockers).unzip();
            let mut message = quota_message.unwrap_or(message);
            if self.queue.is_in_backoff(waiting) {
                message.push_str("; after several infrastructure failures, it waits a few seconds before the next attempt");
            }
            let position = self.queue.position(attempt);
            let attempt = attempt.clone();
            explanations.push(WaitExplanation {
                attempt,
                message,
                could_fit,
                position,
                quota,
                waits_for_store: false,
            });
        }
        explanations
    }

    /// Returns the position of an attempt in the queue for agents.
    pub fn position(&self, attempt: &AttemptId) -> QueuePosition {
        self.queue.position(attempt)
    }

    /// Extends an attempt's requirements with the agents that hold, or will soon hold, its
    /// PersistentVolumeClaims.
    fn with_claim_locations(
        &self,
        attempt: &AttemptId,
        requirements: &Arc<Requirements>,
    ) -> Arc<Requirements> {
        if requirements.delegated {
            return self.with_cluster_label(attempt, requirements);
        }
        let requirements = &self.pin_to_local_files(requirements);
        if requirements.claims.is_empty() {
            return requirements.clone();
        }
        let under_way = claim_keys(attempt, requirements).filter_map(|key| self.homes.get(&key));
        let mut bound: BTreeSet<&str> = under_way.map(|(home, _)| home.as_str()).collect();
        let seats = requirements.shared.values().filter_map(|id| self.claim_locations.get(id));
        let (fixed, free): (Vec<&ClaimLocation>, Vec<&ClaimLocation>) =
            seats.partition(|seat| seat.is_bound());
        bound.extend(fixed.iter().map(|seat| seat.agent.as_str()));
        let Some(first) = bound.first() else {
            let near = free.iter().find(|seat| seat.saved).map(|seat| &seat.agent);
            let lacks_near = requirements.near.as_ref().is_none_or(String::is_empty);
            return match near.filter(|_| requirements.home.is_none() && lacks_near) {
                Some(near) => {
                    let near = Some(near.clone());
                    Arc::new(Requirements { near, ..requirements.as_ref().clone() })
                }
                None => requirements.clone(),
            };
        };
        let home = requirements.home.as_deref().unwrap_or(first);
        let apart = bound.iter().find(|other| **other != home).copied();
        let apart = requirements.apart.as_deref().or(apart);
        Arc::new(Requirements {
            home: Some(home.to_owned()),
            apart: apart.map(str::to_owned),
            near: None,
            unsaved: requirements.unsaved || fixed.iter().any(|seat| seat.unsaved),
            ..requirements.as_ref().clone()
        })
    }

    /// Restricts an attempt to the Kubernetes cluster to which its run was already sent. The
    /// original agent is preferred, but any agent of that cluster qualifies.
    fn with_cluster_label(
        &self,
        attempt: &AttemptId,
        requirements: &Arc<Requirements>,
    ) -> Arc<Requirements> {
        let under_way = self.homes.get(&(attempt.run, String::new())).map(|(home, _)| home);
        let Some(home) = requirements.home.as_ref().or(under_way) else {
            return requirements.clone();
        };
        let mut bound = requirements.as_ref().clone();
        match self.fleet.get(home).and_then(|agent| agent.labels.get(CLUSTER_NAME_LABEL)) {
            Some(cluster) => {
                bound.node_selector.insert(CLUSTER_NAME_LABEL.to_owned(), cluster.clone());
                (bound.home, bound.near) = (None, Some(home.clone()));
            }
            None => bound.home = Some(home.clone()),
        }
        Arc::new(bound)
    }
}
