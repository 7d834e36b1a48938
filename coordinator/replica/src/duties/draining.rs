//! Stops the steps on drained agents at the deadline of the drain. The attempts end with an
//! infrastructure error and therefore run again on other agents.

use tenon_engine::{AttemptId, Engine, Time};

use super::{Agents, LeaderDuties, Messages};

const STOP_REASON: &str = "the agent is being drained";

impl LeaderDuties {
    /// Returns the earliest deadline at which attempts on a drained agent must be stopped, or
    /// `None` if there is none.
    pub(crate) fn next_drain(&self, agents: &Agents) -> Option<Time> {
        let drains = self.draining.iter().filter_map(|name| agents.get(name)?.drain);
        drains.filter_map(|drain| drain.deadline).min()
    }

    /// Stops all attempts on agents whose drain deadline has passed.
    ///
    /// Attempts placed on such an agent later are also stopped, because
    /// [`LeaderDuties::update_agent`] checks the agent again.
    pub(crate) fn stop_drained_attempts(
        &mut self,
        engine: &Engine,
        agents: &Agents,
        now: Time,
        out: &mut Messages,
    ) {
        let is_due =
            |name: &String| agents.get(name).is_some_and(|it| it.is_drain_deadline_passed(now));
        let due: Vec<String> = self.draining.extract_if(.., |name| is_due(name)).collect();
        if due.is_empty() {
            return;
        }
        let here = engine.placed().filter(|(_, at)| due.iter().any(|name| name == at));
        let here: Vec<(AttemptId, String)> =
            here.map(|(attempt, at)| (attempt, at.to_owned())).collect();
        for (attempt, agent) in here {
            self.stop_attempt(&attempt, &agent, STOP_REASON, out);
        }
    }
}
