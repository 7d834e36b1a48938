//! Reading the clocks of a coordinator, and recording the times that the cluster has skipped.

use tenon_engine::Time;

use super::clock::MAX_SILENCE_MS;
use super::{ClockComparison, Clocks, Coordinator, OwnProposal};
use crate::error::Result;
use crate::retention::skipped::{AgeClock, SkippedTime, unconfirmed};

/// Maximum time in milliseconds for which a coordinator does not write its state to the disk,
/// because the leader has not recorded a skipped time yet. If the coordinator restarts in the
/// meantime, it finds the skipped time in the log again.
const RECORD_TIMEOUT_MS: u64 = 10_000;

/// Skipped times that the leader may not have recorded in the replicated state yet.
#[derive(Default)]
pub(super) struct UnrecordedTimes {
    times: Vec<SkippedTime>,
    /// The monotonic time until which the state is not written to the disk.
    delay_persist_until: u64,
}

impl Coordinator {
    /// Updates the current time from the given clocks. If the wall clock has jumped forward, the
    /// leader accepts the new time only if no deadline passes because of it.
    pub(super) fn read_clocks(&mut self, clocks: Clocks) {
        self.wall = clocks.wall;
        self.steady = self.steady.max(clocks.steady);
        let clocks = Clocks { steady: self.steady, ..clocks };
        let is_alone = self.replica.meta().members.len() <= 1;
        self.clock.set_comparison(match is_alone {
            true => ClockComparison::Agrees,
            false => self.comparison.get(),
        });
        self.now = self.clock.read(clocks, self.replica.meta().last_time);
        if self.leading.is_some() {
            let due = self.replica.engine().next_deadline();
            self.now = self.clock.follow_jump(clocks, due).unwrap_or(self.now);
        }
    }

    /// Checks for skipped time after a command was applied. `before` is the time of the previous
    /// command.
    ///
    /// If the difference between both commands is much longer than the time that has passed on this
    /// coordinator, the cluster was not working, or a clock has jumped.
    pub(super) fn detect_skipped_time(&mut self, before: Time) {
        let to = self.replica.meta().last_time;
        // `tenon run` does not keep finished runs in the replicated state.
        if before == Time(0) || to.0 - before.0 <= MAX_SILENCE_MS || self.options.any_agent {
            return;
        }
        let from = self.clock.expected_time(before, self.steady);
        if to.0 - from.0 > MAX_SILENCE_MS {
            self.unrecorded.times.push(SkippedTime { from, to });
            self.unrecorded.delay_persist_until = self.steady + RECORD_TIMEOUT_MS;
        }
    }

    /// Removes skipped times that are recorded in the replicated state from the list. The leader
    /// proposes to record the remaining ones.
    pub(super) fn record_skipped_times(&mut self) -> Result<()> {
        if self.unrecorded.times.is_empty() {
            return Ok(());
        }
        let recorded = unconfirmed(self.replica.objects())?;
        self.unrecorded.times.retain(|skipped| !recorded.iter().any(|it| it.to == skipped.to));
        let is_proposed = self.own.values().any(|(own, _)| matches!(own, OwnProposal::SkippedTime));
        let next = self.unrecorded.times.first().copied();
        let Some(skipped) = next.filter(|_| self.leading.is_some() && !is_proposed) else {
            return Ok(());
        };
        tracing::warn!(
            from = %skipped.from, to = %skipped.to,
            "the cluster clock has jumped forward, and the gap is not added to the age of runs; if \
             the clock is right, run `tenon retention confirm-time`"
        );
        self.propose(skipped.record(self.now).into(), OwnProposal::SkippedTime);
        Ok(())
    }

    /// Returns true if the state must not be written to the disk yet, because a skipped time is not
    /// recorded.
    pub(super) fn must_delay_persist(&self) -> bool {
        !self.unrecorded.times.is_empty() && self.steady < self.unrecorded.delay_persist_until
    }

    /// Returns a clock that determines the age of finished runs. It stands still unless a majority
    /// of the coordinators agrees on the time.
    pub fn age_clock(&self) -> Result<AgeClock> {
        if !self.clock.comparison().is_confirmed() {
            return Ok(AgeClock::stopped());
        }
        // The cluster time can be ahead if it came from a coordinator with a wrong clock.
        let now = self.now.min(self.clock.correct_wall_clock(self.wall));
        let recorded = unconfirmed(self.replica.objects())?;
        Ok(AgeClock::new(now, recorded.into_iter().chain(self.unrecorded.times.iter().copied())))
    }
}
