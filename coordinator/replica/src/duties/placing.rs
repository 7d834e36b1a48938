//! Placement of waiting attempts on agents.

use std::collections::BTreeSet;

use tenon_engine::plan::{ClaimLocation, Placement, StoreState, WaitExplanation, WaitingAttempt};
use tenon_engine::shared::UnusedDirectory;
use tenon_engine::{AttemptId, Engine, RunId, Time};
use tenon_proto::agent::v1::EndRun;
use tenon_proto::agent::v1::coordinator_message::Message;

use super::{Agents, LeaderDuties, LoadedMaterials, Messages, message};
use crate::directory_caches::SecretUse;
use crate::replica::Replica;

/// Maximum number of attempts that are placed on agents at once.
const MAX_PLACEMENTS: usize = 1000;
/// Maximum number of waiting attempts for which the leader looks up warm agents each time their run
/// changes. Placing an attempt also changes the run, so the remaining attempts are handled soon.
const MAX_CACHE_SEARCHES: usize = 256;

impl LeaderDuties {
    /// Sets the attempts of a run that are waiting for an agent.
    pub(super) fn set_waiting(&mut self, run: RunId, waiting: Vec<WaitingAttempt>) {
        let now: BTreeSet<AttemptId> = waiting.iter().map(|it| it.attempt.clone()).collect();
        let before = self.waiting.remove(&run).unwrap_or_default();
        for attempt in before.difference(&now) {
            self.board.forget(attempt);
            self.queued.remove(attempt);
        }
        for attempt in self.board.under_way_of(run) {
            if !now.contains(&attempt) {
                self.board.settle(&attempt);
            }
        }
        for waiting in waiting {
            self.queued.add(&waiting.attempt, waiting.since);
            self.board.wait(waiting);
        }
        if !now.is_empty() {
            self.waiting.insert(run, now);
        }
    }

    /// Tells the scheduler which waiting attempts of a run can have a comparison, and which agents are
    /// busy with one.
    pub(super) fn set_comparisons(
        &mut self,
        engine: &Engine,
        run: RunId,
        waiting: &[WaitingAttempt],
    ) {
        let wanted = waiting.iter().map(|it| &it.attempt).filter(|it| engine.can_compare(it));
        let running = engine.placed_of(run).filter(|(attempt, _)| attempt.is_comparison());
        let agents = running.map(|(_, agent)| agent.to_owned()).collect();
        self.board.set_comparisons(run, wanted.cloned().collect(), agents);
    }

    /// Tells the scheduler the health of the store. After a change, the waiting attempts are checked
    /// again, because their use of the store is only determined while it fails.
    pub(crate) fn set_store_state(&mut self, state: StoreState) {
        if self.board.store_state() != state {
            self.board.set_store_state(state);
            self.changed.extend(self.waiting.keys());
        }
    }

    /// Tells the scheduler which agents have the cached directories for a run's waiting attempts.
    pub(crate) fn prefer_warm_agents(&mut self, run: RunId, replica: &Replica) {
        let mut searches = 0;
        for attempt in self.waiting.get(&run).into_iter().flatten() {
            if searches == MAX_CACHE_SEARCHES {
                break;
            }
            self.board.set_warm_agents(attempt, |requirements| {
                searches += 1;
                let secrets = secret_use(self.loaded.get(&run), replica.engine(), attempt);
                replica.warm_agents(attempt, secrets, !requirements.claims.is_empty())
            });
        }
    }

    /// Returns the kind of Secrets that a waiting attempt will get, if it has cached directories.
    pub(crate) fn secret_use(&self, engine: &Engine, attempt: &AttemptId) -> SecretUse {
        secret_use(self.loaded.get(&attempt.run), engine, attempt)
    }

    /// Updates the used capacity of the given agents, after attempts were placed on them or have
    /// ended there.
    pub(crate) fn update_used_capacity(
        &mut self,
        moved: &BTreeSet<String>,
        engine: &Engine,
        agents: &Agents,
    ) {
        for agent in moved {
            let used = engine.used().get(agent).copied().unwrap_or_default();
            self.board.set_used(agent, used);
            self.plan_due = true;
            // An attempt may have been placed while the agent was being drained. It must end at the
            // drain deadline too.
            if agents.get(agent).is_some_and(|record| record.drain.is_some()) {
                self.draining.insert(agent.clone());
            }
        }
    }

    /// Updates which agents hold each shared storage claim. Agents with an outdated copy are told
    /// to delete it.
    pub(crate) fn update_claim_locations(
        &mut self,
        seats: impl IntoIterator<Item = (RunId, Option<ClaimLocation>)>,
        left_behind: &BTreeSet<UnusedDirectory>,
        out: &mut Messages,
    ) {
        for (claim, seat) in seats {
            self.board.set_claim_location(claim, seat);
            self.plan_due = true;
        }
        for UnusedDirectory { agent, owner } in left_behind {
            // An agent without a session reports its directories when it connects again.
            if let Some(session) = self.sessions.get(agent).filter(|session| session.is_welcomed) {
                let end = EndRun { run_id: owner.to_string(), keep_claims: false };
                out.push((session.id, message(Message::EndRun(end))));
            }
        }
    }

    /// Returns the waiting attempts that can be placed on agents now, with the chosen agents.
    pub(crate) fn take_placements(&mut self, now: Time) -> Vec<Placement> {
        let waited_long = self.next_placement().is_some_and(|due| due <= now);
        if !std::mem::take(&mut self.plan_due) && !waited_long {
            return Vec::new();
        }
        let placements = self.board.schedule(now, MAX_PLACEMENTS);
        // If the maximum number was reached, more attempts may be possible.
        self.plan_due = placements.len() == MAX_PLACEMENTS;
        placements
    }

    /// Returns the next time at which waiting attempts must be checked again, even if nothing else
    /// has changed.
    pub(crate) fn next_placement(&self) -> Option<Time> {
        self.board.next_round()
    }

    /// Records that the proposal to place an attempt was dropped or had no effect. The attempt then
    /// waits for an agent again.
    pub(crate) fn retry_placement(&mut self, attempt: &AttemptId) {
        self.board.settle(attempt);
        self.changed.insert(attempt.run);
        self.plan_due = true;
    }

    /// Returns the number of attempts that are waiting for an agent.
    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.values().map(BTreeSet::len).sum()
    }

    /// Explains why no agent can currently execute each of a run's waiting attempts.
    pub(crate) fn explain_waiting(&self, run: RunId) -> Vec<WaitExplanation> {
        let attempts: Vec<AttemptId> =
            self.waiting.get(&run).into_iter().flatten().cloned().collect();
        self.board.explain(&attempts)
    }

    /// Returns the time at which [`LeaderDuties::take_explanations`] must be called next, or `None`
    /// if no attempt is waiting.
    pub(crate) fn next_explanation(&self) -> Option<Time> {
        self.queued.next_check().filter(|_| !self.any_agent)
    }

    /// Returns the attempts for which a `task-queued` event is due, with the reason why they are
    /// waiting.
    pub(crate) fn take_explanations(&mut self, now: Time) -> Vec<WaitExplanation> {
        if self.next_explanation().is_none_or(|due| due > now) {
            return Vec::new();
        }
        let due = self.queued.take_due(now);
        let mut explanations = self.board.explain(&due);
        explanations.retain(|told| self.queued.set_reason(&told.attempt, &told.message));
        // Events omit the runs that use a quota, because these names would soon be outdated.
        let quotas = explanations.iter_mut().filter_map(|told| told.quota.as_mut());
        quotas.for_each(|quota| quota.holders.clear());
        explanations
    }
}

fn secret_use(loaded: Option<&LoadedMaterials>, engine: &Engine, attempt: &AttemptId) -> SecretUse {
    if engine.directory_cache_plan(attempt).is_none() {
        return SecretUse::None;
    }
    let Some((loaded, pod)) = loaded.zip(engine.pod(attempt)) else { return SecretUse::Limited };
    SecretUse::of(pod, &loaded.materials, &loaded.approvals(engine, attempt))
}
