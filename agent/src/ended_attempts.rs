//! Remembers the attempts that have ended on this agent, so that a coordinator that does not know
//! this yet cannot start them again.
//!
//! An attempt is remembered until its run has ended. If there are too many attempts, those of the
//! oldest runs are forgotten first. The coordinators have acknowledged the end of these attempts
//! long before.

use std::collections::{BTreeMap, HashSet};

use tenon_proto::agent::v1::AttemptId;

/// The maximum number of ended attempts that the agent remembers, so that they are not started
/// again.
const MAX_ATTEMPTS: usize = 100_000;

/// The attempts that have finished on this agent, grouped by run. They are remembered to avoid
/// starting them again. Run IDs begin with a timestamp, so the oldest run sorts first.
#[derive(Debug, Default)]
pub(crate) struct EndedAttempts {
    runs: BTreeMap<String, HashSet<AttemptId>>,
    count: usize,
}

impl EndedAttempts {
    /// Records that an attempt has ended, so that it is not started again.
    pub(crate) fn insert(&mut self, attempt: &AttemptId) {
        if self.runs.entry(attempt.run_id.clone()).or_default().insert(attempt.clone()) {
            self.count += 1;
        }
        while self.count > MAX_ATTEMPTS
            && let Some((_, oldest)) = self.runs.pop_first()
        {
            self.count -= oldest.len();
        }
    }

    /// Returns whether the attempt has ended on this agent.
    pub(crate) fn contains(&self, attempt: &AttemptId) -> bool {
        self.runs.get(&attempt.run_id).is_some_and(|ended| ended.contains(attempt))
    }

    /// Removes the attempts of a run from the list, because the run has ended.
    pub(crate) fn forget_run(&mut self, run: &str) {
        if let Some(ended) = self.runs.remove(run) {
            self.count -= ended.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(run: &str, number: u32) -> AttemptId {
        AttemptId { run_id: run.into(), task_run: "t".into(), attempt: number, placement: 1 }
    }

    #[test]
    fn ended_attempts_are_remembered_until_the_run_ends() {
        let mut ended = EndedAttempts::default();
        ended.insert(&attempt("a", 1));
        ended.insert(&attempt("a", 1));
        assert!(ended.contains(&attempt("a", 1)));
        assert!(!ended.contains(&attempt("a", 2)) && !ended.contains(&attempt("b", 1)));
        ended.forget_run("a");
        assert!(!ended.contains(&attempt("a", 1)));
        assert_eq!(ended.count, 0);
    }

    #[test]
    fn oldest_runs_are_forgotten_first() {
        let mut ended = EndedAttempts::default();
        ended.insert(&attempt("01A", 1));
        for number in 0..u32::try_from(MAX_ATTEMPTS).unwrap() {
            ended.insert(&attempt("01B", number));
        }
        assert!(!ended.contains(&attempt("01A", 1)));
        assert!(ended.contains(&attempt("01B", 0)));
        assert_eq!(ended.count, MAX_ATTEMPTS);
    }
}
