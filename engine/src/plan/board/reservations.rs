//! Reservations, which prevent large attempts from waiting forever.
//!
//! Without reservations, small attempts could always use free capacity before there is enough for a
//! large one. Therefore, if the first attempt of a namespace has waited for
//! [`RESERVATION_DELAY_MS`] and still cannot be placed, an agent is reserved for it. This agent
//! gets no other attempts until it has enough free capacity.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Scheduler;
use super::quotas::QuotaDecision;
use super::round::SchedulingRound;
use crate::plan::queue::{NamespaceQueue, cost};
use crate::plan::{Agent, fit};
use crate::work::Requirements;
use crate::{AttemptId, Time};

/// How long an attempt must wait before an agent can be reserved for it, in milliseconds.
pub const RESERVATION_DELAY_MS: i64 = 60_000;

/// The number of agents per allowed reservation. For example, 2 of 16 agents can be reserved at
/// once. Small clusters always allow one reservation.
const AGENTS_PER_RESERVATION: usize = 8;
/// The maximum number of waiting attempts for which each scheduling round considers reserving an
/// agent.
const MAX_RESERVATION_CHECKS: usize = 64;

impl Scheduler {
    /// Assigns attempts to the agents that are reserved for them, before all other attempts.
    /// Returns the namespaces of these attempts.
    pub(super) fn place_reserved(
        &mut self,
        limit: usize,
        wave: &mut SchedulingRound,
    ) -> BTreeSet<String> {
        let keeps = |name: &str, attempt: &AttemptId| {
            let waiting = self.queue.get(attempt);
            let agent = self.fleet.get(name);
            waiting.zip(agent).is_some_and(|(waiting, agent)| {
                let needs = self.with_claim_locations(attempt, &waiting.requirements);
                fit::check_idle_agent(agent, &needs).is_ok()
                    && !self.waits_for_store(&needs)
                    && self.exceeded_quota(attempt, &needs).is_none()
            })
        };
        let holds: Vec<(String, AttemptId)> =
            self.reserved.iter().map(|(name, attempt)| (name.clone(), attempt.clone())).collect();
        let released: Vec<String> = holds
            .into_iter()
            .filter(|(name, attempt)| !keeps(name, attempt))
            .map(|(name, _)| name)
            .collect();
        for name in released {
            self.reserved.remove(&name);
        }
        let mut served = BTreeSet::new();
        for (name, attempt) in self.reserved.clone() {
            let Some(waiting) = self.queue.get(&attempt) else { continue };
            let requirements = waiting.requirements.clone();
            served.insert(requirements.namespace.clone());
            let needs = self.with_claim_locations(&attempt, &requirements);
            let found = match self.can_run(&name, &attempt, &needs) {
                true => Some(name.clone()),
                false => self.find_agent(&attempt, &requirements, wave),
            };
            if let Some(found) = found.filter(|_| wave.placements.len() < limit) {
                self.reserved.remove(&name);
                self.place(&attempt, &found, wave);
                if let Some(lane) = self.queue.lanes.get_mut(requirements.namespace.as_str()) {
                    lane.deficit = lane.deficit.saturating_sub(cost(&requirements));
                }
            }
        }
        served
    }

    /// Reserves agents for overdue attempts that do not fit anywhere yet. An attempt that already
    /// fits gets no reservation and waits for its namespace's turn.
    pub(super) fn reserve_agents(&mut self, served: &BTreeSet<String>, wave: &mut SchedulingRound) {
        let most = (self.fleet.agents().len() / AGENTS_PER_RESERVATION).max(1);
        let mut looks = MAX_RESERVATION_CHECKS;
        for namespace in self.queue.namespaces_after(self.last_reservation.as_deref()) {
            if self.reserved.len() >= most || looks == 0 {
                return;
            }
            if served.contains(&*namespace) {
                continue;
            }
            let lane = self.queue.lanes.get(&namespace);
            let patient =
                lane.and_then(|lane| self.first_overdue_attempt(lane, wave.now, &mut looks));
            let Some((attempt, requirements)) = patient else { continue };
            self.last_reservation = Some(namespace);
            if self.find_agent(&attempt, &requirements, wave).is_some() {
                continue;
            }
            match self.agent_to_reserve(&attempt, &requirements) {
                Some(agent) => {
                    self.reserved.insert(agent, attempt.as_ref().clone());
                }
                None if requirements.claims.is_empty() => {
                    self.hopeless.insert(requirements);
                }
                // An agent may become suitable when the claims of the attempt can move.
                None => {}
            }
        }
    }

    /// Returns the first attempt of a namespace that has waited long enough for a reservation, and
    /// that at least one agent could run. Attempts that wait for a quota get no reservation.
    fn first_overdue_attempt(
        &self,
        lane: &NamespaceQueue,
        now: Time,
        looks: &mut usize,
    ) -> Option<(Arc<AttemptId>, Arc<Requirements>)> {
        let mut after = None;
        while *looks > 0 {
            *looks -= 1;
            let (place, requirements) = lane.head_after(after.as_ref())?;
            let since = self.queue.get(&place.1)?.since;
            if since.plus_millis(RESERVATION_DELAY_MS) > now {
                return None;
            }
            match self.check_quota(&place.1, requirements) {
                QuotaDecision::Block => return None,
                QuotaDecision::Allow if !self.hopeless.contains(requirements) => {
                    return Some((place.1.clone(), requirements.clone()));
                }
                QuotaDecision::Allow | QuotaDecision::Skip => {}
            }
            after = Some(place.clone());
        }
        None
    }

    /// Chooses the agent to reserve for an attempt. Picks the agent with the smallest capacity
    /// shortfall, since it will probably be ready first.
    fn agent_to_reserve(
        &self,
        attempt: &AttemptId,
        requirements: &Arc<Requirements>,
    ) -> Option<String> {
        let requirements = self.with_claim_locations(attempt, requirements);
        if let Some(home) = &requirements.home {
            let agent = self.fleet.get(home)?;
            let is_free = !self.reserved.contains_key(home.as_str());
            let does = is_free && fit::check_idle_agent(agent, &requirements).is_ok();
            return does.then(|| home.clone());
        }
        let demand = requirements.usage();
        let free_ones = self.fleet.agents().iter().filter(|agent| {
            !self.reserved.contains_key(&agent.name)
                && fit::check_idle_agent(agent, &requirements).is_ok()
        });
        let lack = |agent: &Agent| {
            let (cpu, memory) = fit::free_capacity(agent);
            let slot = agent.used.attempts >= agent.slots;
            let memory = demand.memory_bytes.saturating_sub(memory) >> 20;
            (demand.cpu_millis.saturating_sub(cpu).max(memory), slot)
        };
        free_ones.min_by_key(|agent| lack(agent)).map(|agent| agent.name.clone())
    }
}
