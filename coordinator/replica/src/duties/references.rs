//! Runs that wait for their remote references. The leader requests the references of each run once,
//! and repeats the request if it has no result for a long time.

use std::collections::BTreeMap;

use tenon_engine::RunId;

/// The runs whose remote references are not fetched yet.
#[derive(Default)]
pub(crate) struct UnresolvedRuns {
    /// The monotonic time at which the references of each run are requested next.
    runs: BTreeMap<RunId, u64>,
    retry_ms: u64,
}

impl UnresolvedRuns {
    /// Creates an empty list of runs. If the references of a run are still missing after `retry_ms`
    /// milliseconds, they are requested again.
    pub(super) fn new(retry_ms: u64) -> UnresolvedRuns {
        UnresolvedRuns { retry_ms, ..UnresolvedRuns::default() }
    }

    /// Returns a new empty list of runs with the same retry interval.
    pub(super) fn cleared(&self) -> UnresolvedRuns {
        UnresolvedRuns::new(self.retry_ms)
    }

    /// Tracks a run if it is still waiting for its references (`waits` is true). Otherwise, stops
    /// tracking it.
    pub(super) fn set(&mut self, run: RunId, waits: bool) {
        match waits {
            true => _ = self.runs.entry(run).or_default(),
            false => _ = self.runs.remove(&run),
        }
    }

    /// Returns the runs whose references must be requested now.
    pub(crate) fn take_due(&mut self, steady: u64) -> Vec<RunId> {
        let next = steady.saturating_add(self.retry_ms);
        let due = self.runs.iter_mut().filter(|(_, at)| **at <= steady);
        let ask = |(run, at): (&RunId, &mut u64)| {
            *at = next;
            *run
        };
        due.map(ask).collect()
    }

    /// Returns the monotonic time at which references must be requested next, or `None` if no run
    /// is waiting.
    pub(crate) fn next_request(&self) -> Option<u64> {
        self.runs.values().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_requested_until_the_run_has_them() {
        let (run, mut references) = (RunId::default(), UnresolvedRuns::new(100));
        references.set(run, true);
        assert_eq!(references.take_due(7), [run]);
        references.set(run, true);
        assert!(references.take_due(8).is_empty());
        assert_eq!(references.next_request(), Some(107));
        assert_eq!(references.take_due(107), [run]);
        references.set(run, false);
        assert_eq!(references.next_request(), None);
    }
}
