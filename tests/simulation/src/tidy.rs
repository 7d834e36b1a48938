//! Removes old runs, and event records that are not needed any more. Nodes also do this by
//! themselves, but here, any node can do it at any time, even with outdated data.

use tenon_replica::command::{Command, Forget};
use tenon_replica::coordinator::Request;
use tenon_replica::retention::{Policy, find_removable_runs};

use crate::world::{Life, World};

impl World {
    /// Creates the request with which a node removes all but `keep` finished runs. Also deletes the
    /// event records that this node does not need any more. Returns `None` if the node cannot read
    /// its data.
    pub fn tidy(&mut self, life: Life, keep: usize) -> Option<Request> {
        let time = self.clock(life.0);
        let running = self.machines.get(&life.0)?.running.as_ref()?;
        let (events, needed_from) =
            (running.events.clone(), running.coordinator.replica().needed_from());
        let policy = Policy { runs: keep, age_ms: None };
        let found =
            find_removable_runs(&running.index, policy, 0, time, events.visible() + 1).ok()?;
        // If the disk has failed, the node stops at its next write.
        let _ = events.journal().delete_prefix(needed_from);
        self.oracle.dropped = self.oracle.dropped.max(events.journal().first_index() - 1);
        self.oracle.unwanted.extend(&found.past);
        let keep_from = if found.past.is_empty() { found.needed_from } else { 0 };
        Some(Command::from(Forget { time, runs: found.past, keep_from }).into())
    }
}
