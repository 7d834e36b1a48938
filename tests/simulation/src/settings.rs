//! The settings of a simulation. They are chosen at random, so that simulations test different
//! situations.

use tenon_journal::disk::sim::Random;
use tenon_replica::coordinator::LeaseTimes;

use crate::clocks::Jumping;
use crate::queue::{MS, Micros, SECOND};

/// The settings of a simulation that the user can choose. All others depend on the seed.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    /// The initial number of nodes, or `None` to choose it at random.
    pub nodes: Option<u64>,
}

/// The settings of a simulation, which are chosen at random for each seed.
#[derive(Clone, Debug)]
pub struct Settings {
    pub nodes: u64,
    pub agents: usize,
    pub clients: usize,
    pub subscribers: usize,
    /// The total number of runs that all clients submit.
    pub runs: usize,
    /// The duration of the phase in which faults are injected.
    pub chaos: Micros,
    /// The mean time between two faults.
    pub trouble_every: Micros,
    /// The relative frequency of each kind of fault, in the order of [`FaultKind::ALL`].
    pub weights: Vec<u64>,
    /// The maximum delivery time of a message, unless the message is delayed.
    pub delay: Micros,
    /// On average, one in this number of messages is delayed much longer. 0 means none.
    pub late_one_in: u64,
    /// On average, one in this number of messages between nodes is lost. 0 means none.
    pub lost_one_in: u64,
    /// On average, one in this number of messages between nodes is delivered twice. 0 means none.
    pub doubled_one_in: u64,
    /// Whether messages between two nodes always arrive in their original order.
    pub in_order: bool,
    /// The maximum time after which a thread processes new input.
    pub turn: Micros,
    /// The maximum initial error of wall clocks, in milliseconds.
    pub skew_ms: u64,
    /// The durations of the agents' leases and heartbeats.
    pub leases: LeaseTimes,
    /// The amount of changes in bytes, and the time in milliseconds, after which nodes persist
    /// their state.
    pub persist_bytes: u64,
    pub persist_ms: i64,
    pub log_segment: u64,
    pub log_memory: usize,
    pub history_segment: u64,
    pub chunk: usize,
    pub max_message: usize,
    pub max_unapplied: usize,
    pub snapshot_retry_ticks: usize,
    /// Whether finished runs are removed, and nodes delete records that are not needed any more.
    pub forgets: bool,
    /// Whether some tasks are custom tasks, which simulated executors run.
    pub executors: bool,
    /// Whether pushes to repositories and a schedule start runs.
    pub repositories: bool,
    /// Whether some runs must wait until their references are resolved.
    pub references: bool,
    /// Whether a simulated sink receives the events of runs.
    pub sinks: bool,
    /// The nodes whose wall clocks change by hours or days, or `None` if there are none.
    pub jumping: Option<Jumping>,
}

/// The kinds of faults and other disturbances that a simulation can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Cuts the power of a node.
    PowerCut,
    /// Cuts the power of a node in the middle of a disk operation.
    PowerCutWithin,
    /// Kills the process of a node.
    Kill,
    /// Stops the process of a node regularly.
    Stop,
    /// Interrupts some network connections in one or both directions.
    Partition,
    /// Repairs all network connections.
    Mend,
    /// Changes the wall clock of a node.
    ClockJump,
    /// Fills the disk of a node.
    DiskFull,
    /// Makes disk operations of a node fail.
    DiskError,
    /// Slows down the disk of a node.
    SlowDisk,
    /// Adds or removes a member of the cluster.
    Membership,
    /// Tells the leader to transfer its leadership.
    Transfer,
    /// Breaks the session of an agent.
    AgentBreaks,
    /// Kills an agent, cuts the power of its machine, or erases its disk.
    AgentCrash,
    /// Removes the machine of an agent permanently.
    AgentGone,
    /// Drains one agent after the other, so that work moves away from an agent and soon returns.
    AgentsInTurns,
    /// Suspends the threads of a node for some time.
    Pause,
    /// Lets two nodes communicate only through a third one, which loses power repeatedly.
    Flicker,
    /// Lets two candidates compete for the vote of a node, which loses power after it has voted for
    /// one of them.
    Duel,
}

impl FaultKind {
    /// All kinds of faults, in the order of [`Settings::weights`].
    pub const ALL: [FaultKind; 19] = [
        FaultKind::PowerCut,
        FaultKind::PowerCutWithin,
        FaultKind::Kill,
        FaultKind::Stop,
        FaultKind::Partition,
        FaultKind::Mend,
        FaultKind::ClockJump,
        FaultKind::DiskFull,
        FaultKind::DiskError,
        FaultKind::SlowDisk,
        FaultKind::Membership,
        FaultKind::Transfer,
        FaultKind::AgentBreaks,
        FaultKind::AgentCrash,
        FaultKind::AgentGone,
        FaultKind::AgentsInTurns,
        FaultKind::Pause,
        FaultKind::Flicker,
        FaultKind::Duel,
    ];
}

impl Settings {
    /// Chooses the settings at random, except for those in `choice`.
    pub fn draw(random: &mut Random, choice: &Choice) -> Settings {
        let nodes = choice.nodes.unwrap_or_else(|| pick(random, &[1, 3, 3, 3, 3, 3, 5]));
        // Most schedules use only a few kinds of faults, so that each kind also occurs often on its
        // own.
        let weights = FaultKind::ALL
            .iter()
            .map(|trouble| match trouble {
                FaultKind::Mend => 3,
                _ if random.one_in(2) => 0,
                _ => 1 + random.below(4),
            })
            .collect();
        let lease_ms = pick(random, &[800, 2000, 5000]);
        Settings {
            nodes,
            leases: LeaseTimes {
                lease_ms,
                margin_ms: lease_ms / 4,
                heartbeat_ms: lease_ms / pick(random, &[4, 8]),
            },
            agents: 1 + random.below(3) as usize,
            clients: 1 + random.below(3) as usize,
            subscribers: 1 + random.below(3) as usize,
            runs: 3 + random.below(8) as usize,
            chaos: 4 * SECOND + random.below(12 * SECOND),
            trouble_every: 100 * MS + random.below(1500 * MS),
            weights,
            delay: pick(random, &[MS, 3 * MS, 10 * MS, 40 * MS]),
            late_one_in: pick(random, &[0, 0, 200, 30]),
            lost_one_in: pick(random, &[0, 0, 100, 20, 5]),
            doubled_one_in: pick(random, &[0, 0, 50, 5]),
            in_order: random.one_in(2),
            turn: pick(random, &[50, 500, 3 * MS, 15 * MS]),
            skew_ms: pick(random, &[0, 5, 500, 5000]),
            persist_bytes: pick(random, &[2 << 10, 16 << 10, 64 << 10, 1 << 20]),
            persist_ms: pick(random, &[50, 500, 3000, 10_000]),
            log_segment: pick(random, &[8 << 10, 64 << 10, 1 << 20]),
            log_memory: pick(random, &[4 << 10, 64 << 10, 1 << 20]),
            history_segment: pick(random, &[8 << 10, 64 << 10, 1 << 20]),
            chunk: pick(random, &[512, 4 << 10, 64 << 10]),
            max_message: pick(random, &[4 << 10, 64 << 10, 1 << 20]),
            max_unapplied: pick(random, &[8 << 10, 1 << 20, 64 << 20]),
            snapshot_retry_ticks: pick(random, &[10, 30, 100]),
            forgets: false,
            executors: false,
            repositories: false,
            references: false,
            sinks: false,
            jumping: None,
        }
    }

    /// Returns whether so many wall clocks change that the other nodes cannot detect the error by
    /// majority.
    pub fn majority_jumps(&self) -> bool {
        self.jumping == Some(Jumping::AllNodes) || self.jumping.is_some() && self.nodes < 3
    }

    /// Chooses the kind of the next fault.
    pub fn trouble(&self, random: &mut Random) -> FaultKind {
        let mut at = random.below(self.weights.iter().sum());
        for (trouble, weight) in FaultKind::ALL.iter().zip(&self.weights) {
            match at.checked_sub(*weight) {
                Some(rest) => at = rest,
                None => return *trouble,
            }
        }
        FaultKind::Mend
    }
}

/// Returns a random clock speed in thousandths of the correct speed. The safety margin of leases
/// covers all possible values.
pub fn clock_rate(random: &mut Random) -> u64 {
    950 + random.below(101)
}

/// Returns a random element.
pub fn pick<T: Copy>(random: &mut Random, of: &[T]) -> T {
    of[random.below(of.len() as u64) as usize]
}

/// Returns `true` with the probability 1 / `one_in`, or always `false` if `one_in` is 0.
pub fn chance(random: &mut Random, one_in: u64) -> bool {
    one_in > 0 && random.one_in(one_in)
}
