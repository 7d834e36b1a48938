//! Measures how long the tasks of each run wait for the home of a claim while other agents have room.

use std::collections::{BTreeMap, BTreeSet};

use crate::{RunId, Time};

#[derive(Clone, Debug, Default)]
pub(super) struct ClaimWaits {
    /// The beginning of the current period, for each run that waits now.
    since: BTreeMap<RunId, Time>,
    /// The length of the earlier periods that no placement has reported yet, in milliseconds.
    unreported: BTreeMap<RunId, i64>,
}

impl ClaimWaits {
    /// Records which runs wait after a scheduling round.
    pub(super) fn update(&mut self, now: Time, waiting: &BTreeSet<RunId>) {
        let next = waiting.iter().map(|run| (*run, now)).collect();
        for (run, since) in std::mem::replace(&mut self.since, next) {
            *self.unreported.entry(run).or_default() += (now.0 - since.0).max(0);
        }
    }

    /// Returns the time that a run has waited since the last call, unless it is 0.
    pub(super) fn take(&mut self, run: RunId, now: Time) -> Option<i64> {
        let current = self.since.remove(&run).map_or(0, |since| (now.0 - since.0).max(0));
        Some(current + self.unreported.remove(&run).unwrap_or_default())
            .filter(|millis| *millis > 0)
    }

    pub(super) fn remove(&mut self, run: RunId) {
        self.since.remove(&run);
        self.unreported.remove(&run);
    }
}
