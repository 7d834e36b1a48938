//! The cluster time, which a coordinator assigns to its commands. It equals the wall clock, unless
//! the wall clock is clearly wrong.
//!
//! The time of a command applies to all coordinators, and the replicated state never returns to an
//! earlier time. Wrong times must therefore not get into the log. If the wall clock jumps, a
//! [`ClusterClock`] continues with the monotonic clock. If a majority of the coordinators agrees on
//! another time, it corrects the wall clock.

use tenon_engine::Time;
use tenon_journal::bugs::{self, Bug};

use super::Clocks;

/// The tolerance in milliseconds within which two coordinators' clocks are considered to agree.
pub const CLOCK_TOLERANCE_MS: i64 = 10_000;

/// How long a forward jump of the wall clock must persist before the new time is accepted, in
/// milliseconds. This allows for at least one comparison with the other coordinators' clocks.
const JUMP_CONFIRMATION_MS: u64 = 15_000;

/// The interval in milliseconds at which an idle leader proposes a command. This ensures that the
/// latest command's timestamp shows when the cluster was last running.
pub(super) const IDLE_TICK_MS: i64 = 10 * 60 * 1000;

/// The longest expected gap between two commands, in milliseconds. A longer gap means that the
/// cluster was down or a clock jumped.
pub(super) const MAX_SILENCE_MS: i64 = 2 * IDLE_TICK_MS;

/// The result of comparing the wall clock of this coordinator with those of the other coordinators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockComparison {
    /// It is unknown which time is right, because too few coordinators are reachable or their
    /// clocks differ.
    #[default]
    Undecided,
    /// This coordinator's clock agrees with the clocks of a majority.
    Agrees,
    /// A majority of the coordinators agrees on a different time than this one. Contains the offset
    /// in milliseconds, which is positive if the majority is ahead.
    Differs(i64),
}

impl ClockComparison {
    /// Compares this coordinator's clock with the other coordinators' clocks.
    ///
    /// `members` is the cluster size. `others` contains the offset in milliseconds of each clock
    /// that could be read. A positive offset means that the other clock is ahead.
    pub fn of(members: usize, others: &[i64]) -> ClockComparison {
        let mut clocks: Vec<i64> = others.iter().copied().chain([0]).collect();
        clocks.sort_unstable();
        let majority = members / 2 + 1;
        let agrees = |group: &&[i64]| group[majority - 1] - group[0] <= CLOCK_TOLERANCE_MS;
        let majorities: Vec<&[i64]> = clocks.windows(majority).filter(agrees).collect();
        match majorities.first() {
            None => ClockComparison::Undecided,
            Some(_) if majorities.iter().any(|group| group.contains(&0)) => ClockComparison::Agrees,
            Some(group) => ClockComparison::Differs(group[majority / 2]),
        }
    }

    /// Returns true if the clocks of a majority of the coordinators agree.
    pub fn is_confirmed(self) -> bool {
        matches!(self, ClockComparison::Agrees | ClockComparison::Differs(_))
    }
}

/// This coordinator's source of cluster time, which is shielded from jumps of the wall clock.
#[derive(Default)]
pub(super) struct ClusterClock {
    /// The result of the last `read` call, paired with the monotonic time of that call.
    latest: Option<(Time, u64)>,
    /// The time of the latest applied command, and the monotonic time at which this command was
    /// first seen.
    newest: (Time, u64),
    /// The monotonic time at which the wall clock jumped ahead of the cluster time, or `None` if it
    /// is not ahead.
    ahead_since: Option<u64>,
    comparison: ClockComparison,
}

impl ClusterClock {
    /// Stores the result of comparing this clock with those of the other coordinators.
    pub(super) fn set_comparison(&mut self, comparison: ClockComparison) {
        self.comparison = comparison;
    }

    /// Returns the result of the latest comparison with the clocks of the other coordinators.
    pub(super) fn comparison(&self) -> ClockComparison {
        self.comparison
    }

    /// Returns the current cluster time. The result is never earlier than `newest`, the timestamp
    /// of the latest applied command, even if the wall clock is behind.
    pub(super) fn read(&mut self, clocks: Clocks, newest: Time) -> Time {
        let steady = clocks.steady;
        if newest != self.newest.0 {
            self.newest = (newest, steady);
        }
        // If the wall clock is behind the latest command, the cluster time runs slower by a tenth
        // until the wall clock has caught up.
        let at_least = newest.plus_millis(millis_since(self.newest.1, steady) / 10 * 9);
        let wall = self.correct_wall_clock(clocks.wall);
        if bugs::is_on(Bug::TrustWallClock) {
            return clocks.wall;
        }
        let is_plausible = newest == Time(0) || wall.0 - newest.0 <= MAX_SILENCE_MS;
        let time = match self.latest {
            Some((time, then)) => {
                let expected = time.plus_millis(millis_since(then, steady));
                match self.is_ahead(wall, expected, steady) {
                    true if !(is_plausible && self.has_settled(steady)) => expected,
                    _ => wall,
                }
            }
            // After a long pause, only the other coordinators can tell whether the clock is right.
            None if !is_plausible && !self.comparison.is_confirmed() => return at_least,
            None => wall,
        };
        let time = time.max(at_least);
        self.latest = Some((time, steady));
        time
    }

    /// Estimates the current time by adding the elapsed monotonic time to `newest`, the timestamp
    /// of the latest command.
    pub(super) fn expected_time(&self, newest: Time, steady: u64) -> Time {
        let then = if newest == self.newest.0 { self.newest.1 } else { steady };
        newest.plus_millis(millis_since(then, steady))
    }

    /// Adopts the wall clock's time after a forward jump and returns it. Only the leader calls
    /// this, because it must record the skipped period.
    ///
    /// Returns `None` unless the jump has persisted for a while and a majority of the coordinators
    /// agrees. Also returns `None` if the jump would skip `due`, the next deadline.
    pub(super) fn follow_jump(&mut self, clocks: Clocks, due: Option<Time>) -> Option<Time> {
        let wall = self.correct_wall_clock(clocks.wall);
        let is_harmless = due.is_none_or(|due| due > wall);
        let has_settled = self.has_settled(clocks.steady);
        if !(self.comparison.is_confirmed() && is_harmless && has_settled) {
            return None;
        }
        self.ahead_since = None;
        self.latest = Some((wall, clocks.steady));
        Some(wall)
    }

    /// Returns the time that a majority of the coordinators agrees on if it differs from `wall`.
    /// Otherwise, returns `wall`.
    pub(super) fn correct_wall_clock(&self, wall: Time) -> Time {
        match self.comparison {
            ClockComparison::Differs(by) => wall.plus_millis(by),
            _ => wall,
        }
    }

    fn is_ahead(&mut self, wall: Time, expected: Time, steady: u64) -> bool {
        let is_ahead = wall.0 - expected.0 > CLOCK_TOLERANCE_MS;
        self.ahead_since = is_ahead.then(|| self.ahead_since.unwrap_or(steady));
        is_ahead
    }

    fn has_settled(&self, steady: u64) -> bool {
        self.ahead_since.is_some_and(|since| steady.saturating_sub(since) >= JUMP_CONFIRMATION_MS)
    }
}

fn millis_since(then: u64, steady: u64) -> i64 {
    i64::try_from(steady.saturating_sub(then)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 24 * 60 * MINUTE;
    /// The time at which each test starts.
    const START: i64 = 1000 * DAY;

    /// Returns the clocks of a coordinator `millis` milliseconds after the start of the test. The
    /// wall clock is ahead by `wrong` milliseconds.
    fn clocks(millis: i64, wrong: i64) -> Clocks {
        Clocks { wall: Time(START + millis + wrong), steady: millis.unsigned_abs() }
    }

    fn started_clock(comparison: ClockComparison) -> ClusterClock {
        let mut clock = ClusterClock::default();
        clock.set_comparison(comparison);
        assert_eq!(clock.read(clocks(0, 0), Time(START)), Time(START));
        clock
    }

    #[test]
    fn a_wall_clock_that_is_ahead_for_seconds_changes_nothing() {
        let mut clock = started_clock(ClockComparison::Agrees);
        for second in 1..10 {
            let time = clock.read(clocks(second * 1000, DAY), Time(START));
            assert_eq!(time, Time(START + second * 1000));
            assert_eq!(clock.follow_jump(clocks(second * 1000, DAY), None), None);
        }
        assert_eq!(clock.read(clocks(10_000, 0), Time(START)), Time(START + 10_000));
        assert_eq!(clock.follow_jump(clocks(10_000, 0), None), None);
    }

    #[test]
    fn the_leader_follows_a_jump_that_lasts_when_nothing_times_out_by_it() {
        let mut clock = started_clock(ClockComparison::Agrees);
        clock.read(clocks(1000, DAY), Time(START));
        let later = clocks(17_000, DAY);
        assert_eq!(clock.read(later, Time(START)), Time(START + 17_000));
        assert_eq!(clock.follow_jump(later, Some(Time(START + MINUTE))), None);
        assert_eq!(clock.follow_jump(later, Some(Time(START + 2 * DAY))), Some(later.wall));
        assert_eq!(clock.read(clocks(18_000, DAY), Time(START)), Time(START + 18_000 + DAY));
    }

    #[test]
    fn nobody_follows_a_jump_that_a_majority_contradicts() {
        let mut clock = started_clock(ClockComparison::Undecided);
        clock.read(clocks(1000, DAY), Time(START));
        clock.read(clocks(MINUTE, DAY), Time(START));
        assert_eq!(clock.follow_jump(clocks(MINUTE, DAY), None), None);
        clock.set_comparison(ClockComparison::Differs(-DAY));
        assert_eq!(clock.read(clocks(MINUTE, DAY), Time(START)), Time(START + MINUTE));
    }

    #[test]
    fn time_goes_on_after_commands_from_the_future() {
        let mut clock = started_clock(ClockComparison::Agrees);
        let future = START + 100 * DAY;
        assert_eq!(clock.read(clocks(1000, 0), Time(future)), Time(future));
        let later = clock.read(clocks(1000 + 10 * MINUTE, 0), Time(future));
        assert_eq!(later, Time(future + 9 * MINUTE));
    }

    #[test]
    fn after_a_long_silence_a_member_waits_for_the_first_comparison() {
        let mut clock = ClusterClock::default();
        let newest = Time(START - 100 * DAY);
        assert_eq!(clock.read(clocks(0, 0), newest), newest);
        clock.set_comparison(ClockComparison::Differs(-100 * DAY));
        assert_eq!(clock.read(clocks(500, 0), newest), Time(newest.0 + 500));
        let mut switched_off = ClusterClock::default();
        switched_off.set_comparison(ClockComparison::Agrees);
        assert_eq!(switched_off.read(clocks(500, 0), newest), Time(START + 500));
    }

    #[test]
    fn a_majority_decides_which_clocks_are_right() {
        use ClockComparison::{Agrees, Differs, Undecided};
        for (members, others, expected) in [
            (1, vec![], Agrees),
            (2, vec![100], Agrees),
            (2, vec![DAY], Undecided),
            (2, vec![], Undecided),
            (3, vec![100], Agrees),
            (3, vec![DAY], Undecided),
            (3, vec![DAY, -5], Agrees),
            (3, vec![DAY, DAY + 10], Differs(DAY + 10)),
            (3, vec![DAY, -DAY], Undecided),
            (5, vec![DAY, DAY, DAY - 9, 3], Differs(DAY)),
            (5, vec![DAY, DAY, 2, 3], Agrees),
        ] {
            assert_eq!(ClockComparison::of(members, &others), expected, "{members} {others:?}");
        }
    }
}
