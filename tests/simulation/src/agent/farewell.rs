//! Stops an agent regularly: its attempts end, it reports this, and then it sends a goodbye
//! message.

use tenon_engine::AttemptId;
use tenon_proto::agent::v1 as proto;
use tenon_proto::agent::v1::agent_message::Message as Says;
use tenon_replica::coordinator::Input;

use crate::queue::{MS, SECOND};
use crate::world::{Event, World};

impl World {
    /// Tells an agent to stop. It then starts no more attempts, and stops the current ones.
    pub(super) fn agent_is_told_to_stop(&mut self, agent: usize) {
        let state = &mut self.agents[agent];
        if std::mem::replace(&mut state.stopping, true) {
            return;
        }
        let life = state.life;
        state.to_start.clear();
        let live: Vec<AttemptId> = state.live.keys().cloned().collect();
        self.say(|| format!("agent {agent} is told to stop"));
        for attempt in live {
            let delay = self.random.below(500 * MS);
            self.ends_soon(agent, &attempt, delay);
        }
        self.part(agent);
        // Limit the time for which the agent waits for unavailable coordinators.
        self.queue.after(5 * SECOND, Event::AgentLeaves(agent, life));
    }

    /// Sends a goodbye message after all attempts have ended and all reports were acknowledged.
    /// Sends it only once in each session.
    pub(super) fn part(&mut self, agent: usize) {
        let state = &mut self.agents[agent];
        let (Some(session), Some((life, id))) = (state.session, state.remote) else { return };
        let is_done = state.stopping && state.is_quiet() && state.gone.is_empty();
        if !is_done || state.welcome.is_none() || state.parted == Some(session) {
            return;
        }
        state.parted = Some(session);
        if let Some(delay) = self.session_way(life.0, agent, session, false) {
            let message = Some(Says::Goodbye(proto::Goodbye {}));
            let said = Input::Said { session: id, message: proto::AgentMessage { message } };
            self.queue.after(delay, Event::ToUser(life, Box::new(said)));
        } else {
            self.break_session(agent);
        }
    }

    /// Ends the process of an agent that was told to stop. Attempts that are still running
    /// continue, as after a crash.
    pub fn agent_leaves(&mut self, agent: usize, life: u64) {
        let state = &self.agents[agent];
        if !state.is_on || !state.stopping || state.life != life {
            return;
        }
        self.say(|| format!("agent {agent} leaves"));
        self.break_session(agent);
        let state = &mut self.agents[agent];
        state.stop();
        state.session = None;
        let delay = 10 * MS + self.random.below(3 * SECOND);
        self.queue.after(delay, Event::AgentStarts(agent));
    }
}
