//! The scheduling rounds. Each round assigns as many waiting attempts as possible to agents, in the
//! order of the queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::quotas::{QuotaDecision, ledger_mut};
use super::{PendingPlacement, Scheduler, claim_keys};
use crate::plan::fit::{self, PlacementObstacle};
use crate::plan::fleet::Candidates;
use crate::plan::queue::{QueueKey, cost};
use crate::plan::{Placement, UnavailableReason, WaitingAttempt};
use crate::work::{FileAffinity, Requirements, StoreUse};
use crate::{AttemptId, RunId, Time};

/// How long an attempt waits for the agent that already has its files if their size is unknown, in
/// milliseconds. After this time, it can run on any suitable agent, and its files are copied there.
pub const FILE_AFFINITY_MS: i64 = 10_000;
/// An attempt whose copies take less than this number of milliseconds goes to the agent with the lowest
/// load, even if another one has its files.
const CHEAP_TRANSFER_MS: i64 = 2_000;
/// The limit for [`FileAffinity::WhileUp`], in milliseconds.
const MAX_AFFINITY_MS: i64 = 86_400_000;

/// The state of a scheduling round, which assigns waiting attempts to agents.
#[derive(Default)]
pub(super) struct SchedulingRound {
    pub now: Time,
    pub candidates: Candidates,
    pub placements: Vec<Placement>,
    /// The runs with an attempt that waits for the home of a claim, although another agent has room.
    pub held_by_claims: BTreeSet<RunId>,
}

impl Scheduler {
    /// Assigns waiting attempts to agents. Returns at most `limit` new placements, in the order of
    /// the decisions.
    pub fn schedule(&mut self, now: Time, limit: usize) -> Vec<Placement> {
        let mut wave = SchedulingRound { now, ..SchedulingRound::default() };
        self.queue.enqueue_due(now);
        self.elsewhere = None;
        wave.placements = self.place_comparisons(limit);
        if self.fleet.has_room() && !self.is_empty() {
            let served = self.place_reserved(limit, &mut wave);
            self.reserve_agents(&served, &mut wave);
            self.place_in_turns(limit, &mut wave);
            // Check again for reservations. An attempt that could have been placed at the start of
            // the round may have lost its capacity to others, and this could happen in every round.
            // If the limit was reached, the remaining namespaces have their turn in the next round.
            if wave.placements.len() < limit {
                self.reserve_agents(&served, &mut wave);
            }
        }
        self.claim_waits.update(now, &wave.held_by_claims);
        wave.placements
    }

    fn place_in_turns(&mut self, limit: usize, wave: &mut SchedulingRound) {
        let mut lanes: Vec<(Arc<str>, Option<QueueKey>)> = self
            .queue
            .namespaces_after(self.last.as_deref())
            .into_iter()
            .map(|it| (it, None))
            .collect();
        while !lanes.is_empty() {
            let mut left = Vec::with_capacity(lanes.len());
            for (namespace, mut skipped) in lanes {
                if wave.placements.len() >= limit || !self.fleet.has_room() {
                    return;
                }
                if let Some(lane) = self.queue.lanes.get_mut(&namespace) {
                    lane.deficit += 1;
                }
                if self.place_from_namespace(&namespace, &mut skipped, limit, wave) {
                    left.push((namespace, skipped));
                }
            }
            lanes = left;
        }
    }

    /// Places attempts from one namespace until it has used up its credits (its fair share) for
    /// this turn. Returns whether it has more attempts to place.
    fn place_from_namespace(
        &mut self,
        namespace: &Arc<str>,
        skipped: &mut Option<QueueKey>,
        limit: usize,
        wave: &mut SchedulingRound,
    ) -> bool {
        loop {
            let Some(lane) = self.queue.lanes.get_mut(namespace) else { return false };
            let Some((place, requirements)) = lane.head_after(skipped.as_ref()) else {
                lane.deficit = 0;
                return false;
            };
            let price = cost(requirements);
            if price > lane.deficit || wave.placements.len() >= limit {
                return true;
            }
            let (place, requirements) = (place.clone(), requirements.clone());
            match self.check_quota(&place.1, &requirements) {
                QuotaDecision::Allow => {}
                QuotaDecision::Skip => {
                    *skipped = Some(place);
                    continue;
                }
                QuotaDecision::Block => {
                    self.queue.reset_credits(namespace);
                    return false;
                }
            }
            match self.find_agent(&place.1, &requirements, wave) {
                Some(agent) => {
                    self.last = Some(namespace.clone());
                    self.place(&place.1, &agent, wave);
                    if let Some(lane) = self.queue.lanes.get_mut(namespace) {
                        lane.deficit -= price;
                    }
                }
                None => {
                    let needs = self.with_claim_locations(&place.1, &requirements);
                    if needs.home.is_none() {
                        let until = self.affinity_deadline(&place.1, &needs, wave.now);
                        self.elsewhere = self.elsewhere.into_iter().chain(until).min();
                    } else if self.could_run_with_copies(&needs, wave) {
                        wave.held_by_claims.insert(place.1.run);
                    }
                    *skipped = Some(place);
                }
            }
        }
    }

    /// Returns whether an attempt that needs the home of its run's claims could start on another agent
    /// if the run had separate workspaces.
    fn could_run_with_copies(&self, needs: &Requirements, wave: &mut SchedulingRound) -> bool {
        let needs_store = needs.store_use != StoreUse::None;
        if needs.delegated || needs.unsaved || !needs.shared.is_empty() || needs_store {
            return false;
        }
        let free = Arc::new(Requirements { home: None, apart: None, ..needs.clone() });
        self.fleet.choose(&free, None, &self.reserved, &mut wave.candidates).is_some()
    }

    /// Returns the agent that should run an attempt. `None` if the attempt must wait.
    pub(super) fn find_agent(
        &mut self,
        attempt: &AttemptId,
        requirements: &Arc<Requirements>,
        wave: &mut SchedulingRound,
    ) -> Option<String> {
        let requirements = self.with_claim_locations(attempt, requirements);
        if let Some(home) = &requirements.home {
            return self.can_run(home, attempt, &requirements).then(|| home.clone());
        }
        if let Some(near) = agent_with_files(&requirements) {
            if self.can_run(near, attempt, &requirements) {
                return Some(near.clone());
            }
            if self.affinity_deadline(attempt, &requirements, wave.now).is_some() {
                return None;
            }
        }
        let warm = self.warm_agents.get(attempt).map(Vec::as_slice);
        let found = self.fleet.choose(&requirements, warm, &self.reserved, &mut wave.candidates);
        let mut with_only_copy = requirements.unsaved_on.iter().map(String::as_str);
        let last_resort = || with_only_copy.find(|name| self.can_run(name, attempt, &requirements));
        found.or_else(last_resort).map(str::to_owned)
    }

    /// Returns whether an agent can run an attempt now.
    pub(super) fn can_run(
        &self,
        name: &str,
        attempt: &AttemptId,
        requirements: &Requirements,
    ) -> bool {
        let for_another = self.reserved.get(name).is_some_and(|holder| holder != attempt);
        let fits = |agent| {
            fit::check_idle_agent(agent, requirements).is_ok()
                && fit::check_free_capacity(agent, requirements).is_ok()
        };
        !for_another && self.fleet.get(name).is_some_and(fits)
    }

    /// Returns the deadline until which an attempt waits for the agent that holds its files.
    /// Returns `None` if the deadline has passed or that agent cannot run the attempt soon.
    fn affinity_deadline(
        &self,
        attempt: &AttemptId,
        requirements: &Requirements,
        now: Time,
    ) -> Option<Time> {
        let agent = self.fleet.get(agent_with_files(requirements)?)?;
        let is_up = match fit::check_idle_agent(agent, requirements) {
            Ok(()) => true,
            // The agent may be available again soon.
            Err(PlacementObstacle::Closed(
                UnavailableReason::Down | UnavailableReason::NotReady,
            )) => false,
            Err(_) => return None,
        };
        let wait_ms = match requirements.affinity_to_files {
            FileAffinity::Transfer(millis) => millis,
            FileAffinity::WhileUp if is_up => MAX_AFFINITY_MS,
            FileAffinity::WhileUp | FileAffinity::UnknownSize => FILE_AFFINITY_MS,
        };
        let until = self.queue.get(attempt)?.since.plus_millis(wait_ms);
        (until > now).then_some(until)
    }

    /// Returns when the next scheduling round is due, even if nothing else changes. A round is due
    /// when an attempt stops waiting for the agent that holds its files, or when a backoff after an
    /// infrastructure failure ends.
    pub fn next_round(&self) -> Option<Time> {
        self.elsewhere.into_iter().chain(self.queue.next_backoff_end()).min()
    }

    pub(super) fn place(&mut self, attempt: &AttemptId, agent: &str, wave: &mut SchedulingRound) {
        let Some(WaitingAttempt { requirements, .. }) = self.queue.remove(attempt) else { return };
        self.warm_agents.remove(attempt);
        let usage = requirements.usage();
        let claims: Vec<(RunId, String)> = claim_keys(attempt, &requirements).collect();
        for key in claims.iter().cloned() {
            self.homes.entry(key).or_insert_with(|| (agent.to_owned(), 0)).1 += 1;
        }
        let pending = self.pending.entry(agent.to_owned()).or_default();
        *pending = pending.plus(usage);
        if let Some(ledger) = ledger_mut(&mut self.quotas, &requirements) {
            ledger.add_pending(usage);
        }
        let placement = PendingPlacement { agent: agent.to_owned(), requirements, claims };
        self.under_way.insert(attempt.clone(), placement);
        self.update_usage(agent);
        let (agent, claim_wait_ms) =
            (agent.to_owned(), self.claim_waits.take(attempt.run, wave.now));
        wave.placements.push(Placement { attempt: attempt.clone(), agent, claim_wait_ms });
    }
}

/// Returns the agent that holds the attempt's files. `None` if the attempt already had an
/// infrastructure failure on that agent, or if it only needs copies that are quickly made.
fn agent_with_files(requirements: &Requirements) -> Option<&String> {
    let is_cheap = requirements.claims.is_empty()
        && matches!(requirements.affinity_to_files, FileAffinity::Transfer(..CHEAP_TRANSFER_MS));
    requirements.near.as_ref().filter(|near| !is_cheap && !requirements.lost_on.contains(*near))
}
