//! The small disks of simulated agents, whose space is counted in directories of claims.
//!
//! An agent without free space gets no attempts. Before each heartbeat, it deletes the unused copies,
//! and the homes on which the cluster does not depend.

use tenon_engine::eviction::HomeState;
use tenon_journal::bugs::{self, Bug};

use super::Agent;
use crate::trace::hash_of;
use crate::world::World;

/// A disk that holds few directories.
#[derive(Clone, Copy)]
pub struct SmallDisk {
    capacity: u64,
    /// The free space below which the agent gets no attempts.
    pub(super) floor: u64,
}

impl SmallDisk {
    /// Returns the disk of the current agents in a simulation, or `None` if it has no limit.
    pub fn choose(seed: u64) -> Option<SmallDisk> {
        // Shared claims without a snapshot can occupy a disk forever.
        let floor = u64::from(!crate::shared::has_shared_claims(seed));
        let capacity = 1 + hash_of((seed, "capacity")) % 2;
        hash_of((seed, "small disks")).is_multiple_of(3).then_some(SmallDisk { capacity, floor })
    }
}

impl Agent {
    pub(super) fn free_space(&self) -> Option<u64> {
        Some(self.disk?.capacity.saturating_sub(self.claims.len() as u64))
    }
}

impl World {
    /// Deletes the directories that an agent does not need, if its disk is full.
    pub(super) fn evict_directories(&mut self, agent: usize) {
        if self.agents[agent].free_space() != Some(0) || bugs::is_on(Bug::KeepIdleWorkspaces) {
            return;
        }
        // A real coordinator only answers when it has applied all committed commands.
        let running = self.machines.values().filter_map(|machine| machine.running.as_ref());
        let mut replicas = running.map(|running| running.coordinator.replica());
        let newest = self.oracle.newest_applied();
        let Some(replica) = replicas.find(|replica| replica.meta().applied >= newest) else {
            return;
        };
        let Agent { name, claims, live, .. } = &mut self.agents[agent];
        let (homes, before) = (replica.engine().homes_on(name), claims.len());
        claims.retain(|key, directory| {
            let state = key.0.parse().ok().and_then(|owner| homes.state(owner, &key.1));
            let is_needed = !directory.is_copy && state.is_none_or(|it| it == HomeState::Needed);
            is_needed || live.values().flat_map(|live| &live.mounts).any(|it| it.key() == *key)
        });
        self.oracle.evicted += (before - claims.len()) as u64;
    }
}
