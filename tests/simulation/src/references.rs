//! Simulates resolving the references of runs, which only some simulations do. It can take long,
//! fail, or have several results. Each run must use exactly one of them, even if the leader
//! changes.

use tenon_engine::RunId;
use tenon_replica::command::{Command, Resolve};
use tenon_replica::coordinator::Input;

use crate::queue::SECOND;
use crate::world::{Event, Life, Phase, World};

impl World {
    /// Simulates that the references of a run are resolved for a node. This can take long, fail, or
    /// have several results.
    pub fn follow_references(&mut self, life: Life, run: RunId) {
        let times = match self.phase {
            Phase::Chaos => self.random.below(3),
            _ => 1,
        };
        for _ in 0..times {
            let late = self.random.below(10 * SECOND);
            self.queue.after(late, Event::Followed(life, run));
        }
    }

    /// Sends the resolved run to the node that has requested it, if the node is still running.
    pub fn followed(&mut self, life: Life, run: RunId) {
        let Some(mut submission) = self.unresolved.get(&run).cloned() else { return };
        if !self.is_alive(life) {
            return;
        }
        submission.to_resolve = false;
        // Each fetch returns a different result, which reveals nodes that do not use the same one.
        submission.parallel = Some(1 + self.random.below(1_000) as u32);
        let time = self.clock(life.0);
        let deadline = time.plus_millis(200 + self.random.below(3000) as i64);
        let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
        let Some(running) = running else { return };
        running.next_number += 1;
        let token = running.next_number;
        let resolve = Resolve { time, submission, sealed: Vec::new() };
        let request = Command::from(resolve).into();
        self.tell_user(life, Input::Request { token, request, deadline });
    }
}
