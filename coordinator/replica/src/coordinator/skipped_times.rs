//! Reading the clocks of a coordinator, and recording the times that the cluster has skipped.

use tenon_engine::Time;

use super::clock::MAX_SILENCE_MS;
use super::{ClockComparison, Clocks, Coordinator, OwnProposal};
use crate::error::Result;
use crate::retention::skipped::{AgeClock, SkippedTime, unconfirmed};

/// How long persisting the state may be delayed while waiting for the leader to record a time gap,
/// in milliseconds.
///
/// The delay ensures that a restarted coordinator detects the gap again when it replays the log.
const RECORD_TIMEOUT_MS: u64 = 10_000;

/// Gaps in the cluster time, caused by downtime or clock jumps, that the leader may not have
/// recorded yet.
#[derive(Default)]
pub(super) struct UnrecordedTimes {
    times: Vec<SkippedTime>,
    /// The monotonic time until which writing the state to disk is postponed.
    delay_persist_until: u64,
}

impl Coordinator {
    /// Updates the current time from `clocks`. The leader follows a forward jump of the wall clock
    /// only if this would not expire any deadline.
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

    /// Checks for a gap in the cluster time after a command was applied. `before` is the previous
    /// command's timestamp.
    ///
    /// A gap exists if the two timestamps are much further apart than the time that elapsed
    /// locally. This indicates downtime or a clock jump.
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

    /// Discards the time gaps that are already recorded in the replicated state. On the leader,
    /// proposes to record the remaining gaps.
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

    /// Returns true if persisting the state must wait until a gap in the cluster time has been
    /// recorded.
    pub(super) fn must_delay_persist(&self) -> bool {
        !self.unrecorded.times.is_empty() && self.steady < self.unrecorded.delay_persist_until
    }

    /// Returns the clock used to measure the age of finished runs. It only advances while a
    /// majority of the coordinators agrees on the time.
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
