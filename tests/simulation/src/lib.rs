//! A deterministic simulation of a whole cluster.
//!
//! The engine, Raft, the logs and the coordinator are the real ones, but use simulated disks. The
//! network, clocks, agents and clients are simulated. All events depend only on a seed, so each
//! simulation can be repeated exactly. First, the nodes form a cluster. Then faults are injected,
//! and later repaired. When all work is done, the invariants are checked based on everything that
//! nodes, agents and clients have observed.

#![forbid(unsafe_code)]

mod agent;
mod chaos;
mod client;
mod clocks;
mod directory_caches;
mod duel;
mod executors;
mod expected_files;
mod files;
mod machine;
mod merges;
pub mod oracle;
mod order;
mod origins;
mod pipelines;
mod queue;
mod quiet;
mod references;
mod repositories;
pub mod restarts;
mod secrets;
pub mod settings;
mod shared;
mod sinks;
mod subscriber;
mod tidy;
pub mod trace;
mod workspaces;
mod world;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use expected_files::FileCounts;
use oracle::Violation;
use settings::Choice;
use trace::TraceDetail;
use world::World;

/// A faster memory allocator, because allocations take a fifth of the time of a simulation. Used by
/// the tests and by `simulate`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The result of a simulation.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The violated invariant, or `None` if the simulation has found no bug.
    pub violation: Option<Violation>,
    /// A hash of all events, which shows whether a repeated simulation was identical.
    pub digest: u64,
    /// The last lines of the trace. Empty if the trace was disabled.
    pub story: Vec<String>,
    /// The number of times that relevant events have occurred.
    pub counts: Counts,
}

/// The number of times that relevant events have occurred. They show whether a simulation has
/// tested anything.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub runs: u64,
    pub attempts: u64,
    /// Started attempts of custom tasks.
    pub custom: u64,
    /// Messages that the simulated sink has accepted.
    pub told: u64,
    pub frozen: u64,
    pub thawed: u64,
    pub lost: u64,
    /// Agents that were stopped regularly.
    pub stopped: u64,
    /// Claims that were restored from a snapshot, and claims that were moved to another agent.
    pub restored: u64,
    pub moved: u64,
    /// Claims that were moved back to an agent that still had an old directory of them.
    pub returned: u64,
    /// Attempts that started again after they had written to a claim.
    pub undone: u64,
    /// Directories that agents have deleted because of a full disk.
    pub evicted: u64,
    /// Attempts that found files of another run in a claim.
    pub inherited: u64,
    pub files: FileCounts,
    /// Tasks that have reused the cached result of an identical task.
    pub taken: u64,
    pub records: u64,
    pub snapshots: u64,
    pub installed: u64,
    /// Runs that were removed on request, and event records that a node has deleted.
    pub unwanted: u64,
    pub dropped: u64,
    pub lives: u64,
    pub seconds: u64,
}

impl Counts {
    /// Adds the numbers of another simulation.
    pub fn add(&mut self, other: &Counts) {
        self.runs += other.runs;
        self.attempts += other.attempts;
        self.custom += other.custom;
        self.told += other.told;
        self.frozen += other.frozen;
        self.thawed += other.thawed;
        self.lost += other.lost;
        self.stopped += other.stopped;
        self.restored += other.restored;
        self.moved += other.moved;
        self.returned += other.returned;
        self.undone += other.undone;
        self.evicted += other.evicted;
        self.inherited += other.inherited;
        self.files.add(&other.files);
        self.taken += other.taken;
        self.records += other.records;
        self.snapshots += other.snapshots;
        self.installed += other.installed;
        self.unwanted += other.unwanted;
        self.dropped += other.dropped;
        self.lives += other.lives;
        self.seconds += other.seconds;
    }
}

thread_local! {
    /// The location and message of the latest panic.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Stores panic messages for the outcome of the simulation instead of printing them. Call this
/// function once.
pub fn catch_panics() {
    std::panic::set_hook(Box::new(|panic| {
        PANIC.set(panic.to_string());
    }));
}

/// Runs the simulation for a seed.
pub fn run(seed: u64, choice: &Choice, words: TraceDetail) -> Outcome {
    let mut world = World::new(seed, choice, words);
    let ran = catch_unwind(AssertUnwindSafe(|| world.run()));
    let violation = match ran {
        Ok(Ok(())) => None,
        Ok(Err(violation)) => Some(violation),
        Err(_) => Some(Violation::new("no panic", PANIC.take())),
    };
    let counts = Counts {
        runs: world.oracle.acknowledged.len() as u64,
        attempts: world.oracle.starts,
        custom: world.outside.begun,
        told: world.told.messages,
        frozen: world.oracle.frozen,
        thawed: world.oracle.thawed,
        lost: world.oracle.lost,
        stopped: world.oracle.stopped,
        restored: world.oracle.restored,
        moved: world.oracle.moved,
        returned: world.oracle.returned,
        undone: world.oracle.undone,
        evicted: world.oracle.evicted,
        inherited: world.oracle.shared.inherited,
        files: world.oracle.file_counts,
        taken: world.oracle.equals.taken,
        records: world.oracle.records.len() as u64,
        snapshots: world.oracle.snapshots,
        installed: world.oracle.installed,
        unwanted: world.oracle.unwanted.len() as u64,
        dropped: world.oracle.dropped,
        lives: world.machines.values().map(|machine| machine.life).sum(),
        seconds: world.now() / 1_000_000,
    };
    Outcome { violation, digest: world.trace.digest(), story: world.trace.story(), counts }
}
