//! What the leader has to do for a run, the next timeout of the run, and the agents of its attempts
//! and claims. All values are computed from the state of the run.

use super::Run;
use crate::event_buffer::EventBuffer;
use crate::plan::HeadStart;
use crate::shared::SharedClaims;
use crate::taskrun::AttemptPhase;
use crate::work::{Usage, Work};
use crate::{AttemptId, Engine, RunId, Time};

impl Run {
    /// Returns the next time at which a timeout of the run expires.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        if self.is_over() {
            return None;
        }
        let start = self.is_delayed.then(|| self.latest());
        if let Some(delegation) = &self.delegation {
            return delegation.deadline.into_iter().chain(start).min();
        }
        let restarts = self.interruptions.values().filter_map(|interruption| interruption.deadline);
        restarts.chain(self.due.next()).chain(self.pipeline_deadline()).chain(start).min()
    }

    /// Continues a run that an earlier command has delayed.
    pub(crate) fn resume(&mut self, now: Time, log: &mut EventBuffer) {
        self.is_delayed = false;
        if self.held.is_none() {
            self.advance(now, log);
        }
    }

    /// Adds everything that the leader has to do for the run to `work`, such as choosing an agent.
    pub(crate) fn pending_work(&self, shared: &SharedClaims, work: &mut Vec<Work>) {
        let run = self.header.run;
        if self.is_over() {
            work.push(Work::EndRun { run, agents: self.agents.clone() });
            return;
        }
        if self.is_resolving() {
            work.push(Work::Resolve { run });
            return;
        }
        self.observer_work(work);
        for index in &self.to_do {
            let task_run = &self.task_runs[*index];
            let attempt = task_run.attempt_id(run);
            let agent = task_run.attempt.agent.clone().unwrap_or_default();
            match (task_run.attempt.phase, task_run.attempt.stopping) {
                (AttemptPhase::Waiting, _) if self.interruptions.contains_key(index) => {}
                (AttemptPhase::Waiting, _) => {
                    let since = task_run.attempt.start.unwrap_or(self.start);
                    let not_before = task_run.attempt.not_before.unwrap_or(since);
                    let requirements = self.requirements(shared, task_run);
                    work.push(Work::Place { attempt, since, not_before, requirements });
                }
                // Only an agent that follows a TaskRun on Kubernetes can cancel it.
                (AttemptPhase::Placed, Some(_)) if task_run.followed.is_some() => {
                    work.push(Work::Start { attempt, agent });
                }
                (AttemptPhase::Placed | AttemptPhase::Running, Some(reason)) => {
                    work.push(Work::Stop { attempt, agent, reason });
                }
                (AttemptPhase::Placed, None) => work.push(Work::Start { attempt, agent }),
                (AttemptPhase::Running, None) | (AttemptPhase::Queued | AttemptPhase::Over, _) => {}
            }
        }
        work.extend(self.custom_work());
        // Agents must receive the run before its cancellation.
    }

    /// Returns all attempts that are on an agent and have not ended, with the names of the agents.
    pub(crate) fn placed(&self) -> impl Iterator<Item = (AttemptId, &str)> + '_ {
        let attempts = self.active.iter().filter_map(|index| {
            let task_run = &self.task_runs[*index];
            Some((task_run.attempt_id(self.header.run), task_run.placed_on()?))
        });
        attempts.chain(self.placed_observer())
    }

    /// Returns the agent and the used capacity of each attempt that is on an agent and has not
    /// ended.
    pub(crate) fn placed_on(&self) -> impl Iterator<Item = (&str, Usage)> + '_ {
        let attempts = self.active.iter().filter_map(|index| {
            let task_run = Some(&self.task_runs[*index]).filter(|it| !it.is_compared())?;
            Some((task_run.placed_on()?, task_run.counted))
        });
        attempts.chain(self.observer_usage())
    }

    /// Returns the run under whose directory agents store the PersistentVolumeClaims. This is the
    /// run itself, except for a rerun that reuses an earlier run's claims.
    pub(crate) fn claims_run(&self) -> RunId {
        let rerun = self.materials.rerun.as_ref();
        let claims = rerun.and_then(|rerun| rerun.claims.as_ref());
        claims.map_or(self.id(), |claims| claims.run)
    }
}

impl Engine {
    /// Returns the advantage in the queue that the attempts of a run have because it has begun. A nested
    /// run continues the work of its parent, and has the same advantage.
    pub fn head_start(&self, run: RunId) -> Option<HeadStart> {
        let run = self.runs.get(&run)?;
        let parent = run.header.parent_run().and_then(|parent| self.runs.get(&parent));
        parent.and_then(|parent| parent.head_start).or(run.head_start)
    }
}
