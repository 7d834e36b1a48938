//! The status of a coordinator, which its threads publish regularly. Readers therefore never have
//! to wait for these threads.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tenon_consensus::Status;

use super::storage::Storage;
use crate::coordinator::Coordinator;
use crate::replica::Configuration;

/// How long a coordinator can be without a leader before it starts rejecting requests immediately.
/// Such requests are unlikely to succeed before their deadline.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The status of a coordinator, as last published by its threads.
#[derive(Default)]
pub struct CoordinatorStatus {
    raft: Mutex<RaftView>,
    state: Mutex<StateView>,
    fleet: Mutex<FleetView>,
    /// The size of the Raft log on the disk in bytes.
    pub log_bytes: AtomicU64,
    /// The number of stored runs at the last full scan. Only available on the leader.
    pub runs: AtomicU64,
    /// The limits for stored data, and the free space on the disk.
    pub storage: Storage,
}

#[derive(Default)]
struct RaftView {
    status: Status,
    /// The time at which this coordinator lost its leader, or `None` if it has a leader.
    leaderless: Option<Instant>,
}

/// Point-in-time statistics about the replicated state.
#[derive(Clone, Debug, Default)]
pub struct StateView {
    /// The index of the last log entry that this coordinator has applied.
    pub applied: u64,
    /// The sequence number (`seq`) of the latest event.
    pub last_seq: u64,
    /// The Raft ID that the next new coordinator would get.
    pub next_node: u64,
    /// The number of active runs.
    pub active_runs: u64,
    /// The number of commands that this coordinator has proposed and not applied yet.
    pub under_way: u64,
    /// The number of runs that are waiting for their concurrency group or for memory.
    pub queued_runs: u64,
    /// The number of cached directories, and their total size in bytes.
    pub cached_directories: (u64, u64),
    /// The limits in bytes for the artifacts of a namespace and of the cluster.
    pub artifact_capacity: (u64, u64),
    /// The number of attempts that wait for an agent. Only the leader knows it.
    pub waiting: u64,
    /// The Raft IDs of the coordinators that have reported a nearly full disk.
    pub full_disks: BTreeSet<u64>,
    /// The members of the Raft group.
    pub configuration: Configuration,
}

/// Point-in-time statistics about all agents. They are published less often than [`StateView`]
/// because the cost of collecting them grows with the number of agents.
#[derive(Clone, Debug, Default)]
pub struct FleetView {
    /// The number of connected agents. Only the leader knows it.
    pub agents: u64,
    /// The total capacity of all connected agents, as a number of concurrent task attempts.
    pub slots: u64,
    /// The number of agents in the cluster, including those that are not connected.
    pub known_agents: u64,
    /// The number of agents that get no new attempts, because an operator has cordoned or drained
    /// them.
    pub closed_agents: u64,
    /// The number of connected agents that cannot take new attempts, because their disk is nearly
    /// full or their backend is unavailable.
    pub not_ready_agents: u64,
    /// The number of task attempts currently assigned to agents.
    pub placed: u64,
}

impl CoordinatorStatus {
    /// Returns the Raft status, such as the leader and the term.
    pub fn raft(&self) -> Status {
        self.lock().status.clone()
    }

    /// Returns the current Raft term.
    pub fn term(&self) -> u64 {
        self.lock().status.term
    }

    /// Returns true if this coordinator knows that it was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        is_removed(&self.lock().status)
    }

    /// Returns true if this coordinator has had no leader for several seconds, in which case
    /// requests would fail.
    pub fn is_alone(&self) -> bool {
        self.lock().leaderless.is_some_and(|since| since.elapsed() >= NO_LEADER_TIMEOUT)
    }

    /// Returns the latest statistics about the replicated state.
    pub fn state(&self) -> StateView {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the latest statistics about all agents.
    pub fn fleet(&self) -> FleetView {
        self.fleet.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Publishes a new Raft status.
    pub fn set_raft(&self, status: Status) {
        let mut view = self.lock();
        if status.leader.is_none() {
            view.leaderless.get_or_insert_with(Instant::now);
        } else {
            view.leaderless = None;
        }
        let before = std::mem::replace(&mut view.status, status);
        let (term, leader) = (view.status.term, view.status.leader);
        let removed = is_removed(&view.status) && !is_removed(&before);
        drop(view);
        if removed {
            tracing::warn!("this coordinator was removed from the cluster");
        } else if before.leader.is_some() && leader.is_none() {
            tracing::warn!(term, "the cluster has no leader");
        }
    }

    fn lock(&self) -> MutexGuard<'_, RaftView> {
        self.raft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_state(&self, state: StateView) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }

    pub(super) fn set_fleet(&self, fleet: FleetView) {
        *self.fleet.lock().unwrap_or_else(PoisonError::into_inner) = fleet;
    }
}

/// Returns true if the Raft status shows that the coordinator was removed from the cluster. This is
/// false as long as the members of the Raft group are not known yet.
fn is_removed(status: &Status) -> bool {
    !status.conf_state.is_empty() && !status.conf_state.contains(status.id)
}

fn count(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

impl StateView {
    pub(super) fn of(coordinator: &Coordinator) -> StateView {
        let replica = coordinator.replica();
        StateView {
            applied: replica.meta().applied,
            last_seq: replica.meta().next_seq - 1,
            next_node: replica.meta().next_node,
            active_runs: count(replica.engine().runs().count()),
            under_way: count(coordinator.under_way()),
            queued_runs: count(
                replica.engine().waiting_in_groups() + replica.engine().waiting_for_memory(),
            ),
            cached_directories: replica.directory_caches().totals(),
            artifact_capacity: replica.artifact_capacity(),
            waiting: count(coordinator.waiting()),
            full_disks: replica.meta().full_disks.clone(),
            configuration: replica.meta().configuration.clone(),
        }
    }
}

impl FleetView {
    pub(super) fn of(coordinator: &Coordinator) -> FleetView {
        let replica = coordinator.replica();
        let running = replica.engine().used();
        let known = || replica.meta().agents.values().filter(|agent| !agent.removed);
        FleetView {
            agents: count(coordinator.agents().count()),
            slots: coordinator.agents().map(|hello| u64::from(hello.slots)).sum(),
            known_agents: count(known().count()),
            closed_agents: count(known().filter(|agent| agent.cordoned).count()),
            not_ready_agents: count(
                known().filter(|agent| agent.is_up() && !agent.offer.is_ready()).count(),
            ),
            placed: running.values().map(|used| u64::from(used.attempts)).sum(),
        }
    }
}
