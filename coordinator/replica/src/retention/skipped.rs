//! Times that the cluster clock has skipped, and the age of runs without them.
//!
//! When a cluster starts after a long time, it cannot know whether it was really switched off or
//! has a wrong clock. The same applies if the clocks of all coordinators jump. The leader therefore
//! records each skipped time as a stored object. Runs do not become older by this time until an
//! operator confirms that the clock is right.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

use crate::command::{ChangeObject, ObjectChange};
use crate::error::{Error, Result};
use crate::replica::{ObjectKey, Objects};

/// The object kind under which [`SkippedTime`] periods are stored.
pub const SKIPPED_TIME: &str = "SkippedTime";

/// A gap in the cluster's timeline during which no command was applied, caused by downtime or a
/// clock jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedTime {
    /// The approximate start of the skipped period.
    pub from: Time,
    /// The end of the gap, which is the timestamp of the first command after it. Also serves as the
    /// gap's ID.
    pub to: Time,
}

impl SkippedTime {
    /// Returns the command that stores this skipped period. Applying it again has no effect.
    pub fn record(self, time: Time) -> ChangeObject {
        let name = self.to.0.to_string();
        ChangeObject {
            time,
            key: ObjectKey::new(SKIPPED_TIME, "", &name),
            expected: 0,
            change: ObjectChange::Put { uid: format!("{SKIPPED_TIME}-{name}"), sealed: false },
            content: serde_json::to_vec(&self)
                .expect("a skipped time has string keys only, so it is always valid JSON"),
        }
    }
}

/// Returns the time gaps (downtime or clock jumps) that no operator has confirmed. They do not
/// count towards the age of runs.
pub fn unconfirmed(objects: &Objects) -> Result<Vec<SkippedTime>> {
    let mut found = Vec::new();
    let mut failure = None;
    objects.visit(SKIPPED_TIME, None, &mut |key, record| {
        match serde_json::from_slice(&record.content) {
            Ok(skipped) => found.push(skipped),
            Err(error) => failure = Some(Error::Record(format!("{key:?}: {error}"))),
        }
        ControlFlow::Continue(())
    })?;
    failure.map_or(Ok(found), Err)
}

/// A clock for computing the age of finished runs. It ignores time gaps caused by downtime or clock
/// jumps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgeClock {
    /// The current time, or `None` if the coordinator does not know it.
    now: Option<Time>,
    /// The time gaps to ignore, sorted and non-overlapping.
    skipped: Vec<SkippedTime>,
}

impl AgeClock {
    /// Creates a clock set to `now`. The periods in `skipped` do not count towards the age of runs.
    pub fn new(now: Time, skipped: impl IntoIterator<Item = SkippedTime>) -> AgeClock {
        let mut all: Vec<SkippedTime> = skipped.into_iter().collect();
        all.sort_by_key(|skipped| skipped.from);
        let mut merged: Vec<SkippedTime> = Vec::new();
        for next in all {
            match merged.last_mut() {
                Some(last) if next.from <= last.to => last.to = last.to.max(next.to),
                _ => merged.push(next),
            }
        }
        AgeClock { now: Some(now), skipped: merged }
    }

    /// Creates a clock for use when the current time is unknown. It reports an age of 0 for every
    /// run.
    pub fn stopped() -> AgeClock {
        AgeClock { now: None, skipped: Vec::new() }
    }

    /// Returns the current time, moved back by the length of all time gaps since `past`.
    ///
    /// A run's age is this result minus the run's end time.
    pub fn now_since(&self, past: Time) -> Time {
        let Some(now) = self.now else { return past };
        let skipped = self.skipped.iter().map(|skipped| {
            let (from, to) = (skipped.from.max(past), skipped.to.min(now));
            (to.0 - from.0).max(0)
        });
        now.plus_millis(-skipped.sum::<i64>())
    }
}

impl From<Time> for AgeClock {
    fn from(now: Time) -> AgeClock {
        AgeClock::new(now, [])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_time_does_not_count_for_the_age() {
        let skipped = SkippedTime { from: Time(100), to: Time(1100) };
        let clock = AgeClock::new(Time(1150), [skipped]);
        assert_eq!(clock.now_since(Time(90)), Time(150));
        assert_eq!(clock.now_since(Time(1110)), Time(1150));
        assert_eq!(AgeClock::from(Time(1150)).now_since(Time(90)), Time(1150));
    }

    #[test]
    fn overlapping_gaps_count_once() {
        let gap = |from, to| SkippedTime { from: Time(from), to: Time(to) };
        let clock = AgeClock::new(Time(1000), [gap(150, 950), gap(100, 900)]);
        assert_eq!(clock.now_since(Time(50)), Time(150));
    }

    #[test]
    fn only_skipped_time_before_the_current_time_counts() {
        let skipped = SkippedTime { from: Time(100), to: Time(900) };
        let clock = AgeClock::new(Time(200), [skipped]);
        assert_eq!(clock.now_since(Time(50)), Time(100));
        assert_eq!(clock.now_since(Time(850)), Time(200));
    }
}
