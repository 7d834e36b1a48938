//! Changes wall clocks by hours or days in some simulations: those of single nodes or of all nodes,
//! whether they are running or not.

use tenon_journal::disk::sim::Random;
use tenon_replica::coordinator::{ClockComparison, Request};
use tenon_replica::retention::{Policy, find_removable_runs};

use crate::queue::{MS, SECOND};
use crate::settings::pick;
use crate::world::{Event, Life, Phase, World};

/// An hour in milliseconds. Every simulation is shorter.
const HOUR_MS: i64 = 3_600_000;
/// Maximum change of a wall clock, in hours.
const LONGEST_HOURS: u64 = 100 * 24;

/// The nodes whose wall clocks change by hours or days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jumping {
    /// Single nodes, one at a time.
    OneNode,
    /// All nodes at the same time.
    AllNodes,
}

/// An event that concerns wall clocks.
#[derive(Clone, Copy, Debug)]
pub enum ClockEvent {
    Jump,
    /// Lets a node compare its wall clock with those of the other members.
    Compare(Life),
}

/// The state of the wall clock changes in a simulation.
pub struct Clocks {
    /// A separate random generator, so that simulations without clock changes are not affected.
    random: Random,
    /// The error that all wall clocks still have after all faults were repaired, in milliseconds.
    pub lasting_ms: i64,
    /// A description of a run that a node wanted to remove because of its age, although it is less
    /// than an hour old. This is a bug.
    pub removed: Option<String>,
}

impl Clocks {
    /// Creates the state without any clock errors.
    pub fn new(seed: u64) -> Clocks {
        Clocks { random: Random::new(seed ^ 0xc10c), lasting_ms: 0, removed: None }
    }

    /// Chooses at random whose wall clocks change in this simulation.
    pub fn draw(&mut self) -> Option<Jumping> {
        match self.random.below(8) {
            0 => Some(Jumping::OneNode),
            1 => Some(Jumping::AllNodes),
            _ => None,
        }
    }

    fn jump(&mut self) -> i64 {
        let hours = 1 + self.random.below(LONGEST_HOURS) as i64;
        let back = self.random.one_in(2);
        let hours = if self.random.one_in(3) { 1 + hours % 24 } else { hours };
        if back { -hours * HOUR_MS } else { hours * HOUR_MS }
    }
}

/// Returns the small difference that a clock has without the jumps. Clocks only jump by whole hours.
fn usual_skew(skew_ms: i64) -> i64 {
    (skew_ms + HOUR_MS / 2).rem_euclid(HOUR_MS) - HOUR_MS / 2
}

impl World {
    /// Schedules the first change of a wall clock, if clocks change in this simulation.
    pub fn begin_jumps(&mut self) {
        match self.settings.jumping {
            None => return,
            Some(Jumping::AllNodes) if self.clocks.random.one_in(2) => {
                self.clocks.lasting_ms = self.clocks.jump();
            }
            Some(_) => {}
        }
        let first = self.clocks.random.below(3 * SECOND);
        self.queue.after(first, Event::Clock(ClockEvent::Jump));
    }

    /// Lets a started node compare its wall clock with those of other members regularly, if clocks
    /// change in this simulation.
    pub fn begin_comparing(&mut self, life: Life) {
        if self.settings.jumping.is_some() {
            let soon = 20 * MS + self.clocks.random.below(300 * MS);
            self.queue.after(soon, Event::Clock(ClockEvent::Compare(life)));
        }
    }

    pub fn clock_event(&mut self, event: ClockEvent) {
        match event {
            ClockEvent::Jump => self.jump_clocks(),
            ClockEvent::Compare(life) => self.compare_clocks(life),
        }
    }

    fn jump_clocks(&mut self) {
        if self.phase == Phase::Healed {
            return;
        }
        let next = SECOND / 4 + self.clocks.random.below(4 * SECOND);
        self.queue.after(next, Event::Clock(ClockEvent::Jump));
        let by = self.clocks.jump();
        // A wrong clock can also be corrected.
        let is_put_right = self.clocks.random.one_in(2);
        let mut nodes: Vec<u64> = self.machines.keys().copied().collect();
        if self.settings.jumping == Some(Jumping::OneNode) {
            let one = pick(&mut self.clocks.random, &nodes);
            for machine in self.machines.values_mut().filter(|machine| machine.id != one) {
                // Two wrong clocks could be a majority.
                machine.set_skew(usual_skew(machine.skew_ms), self.queue.now());
            }
            nodes = vec![one];
        }
        self.say(|| format!("-- the clocks of nodes {nodes:?} jump by {by} ms"));
        let with_power_cut = self.phase == Phase::Chaos && self.clocks.random.one_in(3);
        for node in nodes {
            if let Some(machine) = self.machines.get_mut(&node) {
                let usual = usual_skew(machine.skew_ms);
                let skew = if is_put_right { usual } else { usual + by };
                machine.set_skew(skew, self.queue.now());
            }
            if with_power_cut && self.life(node).is_some() {
                self.power_cut(node);
            }
        }
    }

    fn compare_clocks(&mut self, life: Life) {
        if !self.is_alive(life) {
            return;
        }
        let next = SECOND + self.clocks.random.below(2 * SECOND);
        self.queue.after(next, Event::Clock(ClockEvent::Compare(life)));
        let (node, own) = (life.0, self.clock(life.0));
        let Some(running) = self.machines[&node].running.as_ref() else { return };
        let members: Vec<u64> =
            running.coordinator.replica().meta().members.keys().copied().collect();
        let is_reached = |other: &u64| {
            let is_cut = self.cut.contains(&(node, *other)) || self.cut.contains(&(*other, node));
            *other != node && !is_cut && self.life(*other).is_some()
        };
        let reached = members.iter().copied().filter(is_reached);
        let others: Vec<i64> = reached.map(|other| self.clock(other).0 - own.0).collect();
        running.coordinator.set_clock_comparison(ClockComparison::of(members.len(), &others));
    }

    /// Checks which runs a node would remove because they are older than an hour. There must be
    /// none, because every simulation is shorter.
    pub fn remove_old_runs(&mut self, life: Life) -> Request {
        let running = self.machines.get(&life.0).and_then(|machine| machine.running.as_ref());
        let leads = running.filter(|running| running.coordinator.is_leading());
        let found = leads.and_then(|running| {
            let clock = running.coordinator.age_clock().ok()?;
            let policy = Policy { runs: usize::MAX, age_ms: Some(HOUR_MS) };
            find_removable_runs(&running.index, policy, 0, clock, running.events.visible() + 1).ok()
        });
        if let Some(run) = found.and_then(|found| found.past.first().copied()) {
            let what = format!("node {} removes run {run}", life.0);
            self.clocks.removed.get_or_insert(what);
        }
        Request::Read
    }

    /// Returns at random whether a client requests the removal of old runs.
    pub fn removes_old_runs(&mut self) -> bool {
        self.settings.jumping.is_some() && self.clocks.random.one_in(6)
    }
}
