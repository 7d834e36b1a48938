//! Chooses the agents for comparisons, which need neither a slot nor a share of a quota.
//!
//! An attempt that can have a comparison is also in the ordinary queue. If no agent can compare it, it
//! therefore waits no longer than any other attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::{Scheduler, StoreState};
use crate::plan::{Agent, Placement, fit};
use crate::work::Requirements;
use crate::{AttemptId, RunId};

/// The maximum number of comparisons on one agent. Each keeps the manifests of its task in memory.
const MAX_COMPARISONS: usize = 4;

/// The comparisons that the scheduler knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Comparisons {
    runs: BTreeMap<RunId, RunComparisons>,
    /// The run that was served last. Runs take turns, so that a large matrix delays no other run.
    last: Option<RunId>,
}

#[derive(Clone, Debug, Default)]
struct RunComparisons {
    /// The waiting attempts that can have a comparison.
    wanted: BTreeSet<AttemptId>,
    /// The agents of the attempts whose command has not been applied yet.
    proposed: BTreeMap<AttemptId, String>,
    /// The agent of each comparison that has not ended.
    agents: Vec<String>,
}

impl Comparisons {
    pub(super) fn is_proposed(&self, attempt: &AttemptId) -> bool {
        self.runs.get(&attempt.run).is_some_and(|run| run.proposed.contains_key(attempt))
    }

    /// Forgets a proposed comparison whose command had no effect.
    pub(super) fn withdraw(&mut self, comparison: &AttemptId) {
        if let Some(run) = self.runs.get_mut(&comparison.run) {
            run.proposed.retain(|attempt, _| attempt.task_run != comparison.task_run);
        }
    }

    fn count_by_agent(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for run in self.runs.values() {
            for agent in run.agents.iter().chain(run.proposed.values()) {
                *counts.entry(agent.clone()).or_default() += 1;
            }
        }
        counts
    }

    /// Returns the attempts that want a comparison: the first one of each run, then the second one.
    fn in_turns(&self) -> Vec<AttemptId> {
        let start = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.runs.range((start, Bound::Unbounded));
        let earlier = self.runs.iter().take_while(|(run, _)| Some(**run) <= self.last);
        let numbered = later.chain(earlier).flat_map(|(_, run)| run.wanted.iter().enumerate());
        let mut numbered: Vec<(usize, &AttemptId)> = numbered.collect();
        numbered.sort_by_key(|(turn, _)| *turn);
        numbered.into_iter().map(|(_, attempt)| attempt.clone()).collect()
    }
}

impl Scheduler {
    /// Sets the waiting attempts of a run that can have a comparison, and the agent of each comparison
    /// that is in progress. Must precede [`Scheduler::wait`] for these attempts.
    pub fn set_comparisons(
        &mut self,
        run: RunId,
        wanted: BTreeSet<AttemptId>,
        agents: Vec<String>,
    ) {
        let mut proposed = self.comparisons.runs.remove(&run).unwrap_or_default().proposed;
        proposed.retain(|attempt, _| wanted.contains(attempt));
        if !wanted.is_empty() || !agents.is_empty() {
            self.comparisons.runs.insert(run, RunComparisons { wanted, proposed, agents });
        }
    }

    /// Takes the attempts from the queue that an agent can compare now, but at most `limit`.
    pub(super) fn place_comparisons(&mut self, limit: usize) -> Vec<Placement> {
        let mut placements = Vec::new();
        if self.comparisons.runs.is_empty() || self.store != StoreState::Available {
            return placements;
        }
        let mut counts = self.comparisons.count_by_agent();
        let able = self.fleet.agents().iter().filter(|it| it.can_compare && it.closed.is_none());
        let room_of = |agent: &Agent| {
            MAX_COMPARISONS.saturating_sub(counts.get(&agent.name).copied().unwrap_or_default())
        };
        let room = able.map(room_of).sum::<usize>().min(limit);
        if room == 0 {
            return placements;
        }
        for attempt in self.comparisons.in_turns() {
            let Some(agent) = self.find_comparing_agent(&attempt, &counts) else { continue };
            self.forget(&attempt);
            *counts.entry(agent.clone()).or_default() += 1;
            self.comparisons.last = Some(attempt.run);
            let comparison = attempt.comparison();
            let run = self.comparisons.runs.entry(attempt.run).or_default();
            run.proposed.insert(attempt, agent.clone());
            placements.push(Placement { attempt: comparison, agent, claim_wait_ms: None });
            if placements.len() == room {
                break;
            }
        }
        placements
    }

    /// Returns an agent that may run the attempt, because it gets its Secrets and checks its images.
    fn find_comparing_agent(
        &self,
        attempt: &AttemptId,
        counts: &BTreeMap<String, usize>,
    ) -> Option<String> {
        let waiting = self.queue.get(attempt)?.requirements.as_ref();
        let requirements = Requirements { home: None, apart: None, ..waiting.clone() };
        let count_of = |agent: &Agent| counts.get(&agent.name).copied().unwrap_or_default();
        let suitable = self.fleet.agents().iter().filter(|agent| {
            agent.can_compare
                && count_of(agent) < MAX_COMPARISONS
                && fit::check_idle_agent(agent, &requirements).is_ok()
        });
        let warm = self.warm_agents.get(attempt).map(Vec::as_slice).unwrap_or_default();
        let best = suitable.min_by_key(|agent| {
            // Agents only list their images when they connect. A warm agent has pulled them since.
            let has_images =
                warm.contains(&agent.name) || requirements.images.is_subset(&agent.images);
            let penalty = fit::preference_penalty(agent, &requirements);
            (penalty, !has_images, count_of(agent), fit::load(agent))
        });
        best.map(|agent| agent.name.clone())
    }
}
