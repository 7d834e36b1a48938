//! Finds the runs that can be removed from the history, and the part of the event log that the
//! other runs need.
//!
//! These functions read the records of all runs, which can take long. They must not be called on
//! the apply thread.

pub mod group;
pub mod rules;
pub mod skipped;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use group::{RetentionGroup, SharedUsage};
use rules::{RetentionDecision, RetentionSettings, RuleEvaluator};
use skipped::AgeClock;
use tenon_engine::RunId;

use crate::error::Result;
use crate::replica::RunIndex;

/// The default retention limits (count and age) for finished runs that match no retention rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The number of most recent finished runs to keep. A run is only displaced by newer runs of
    /// the same or a greater [`RetentionGroup`].
    pub runs: usize,
    /// The time in milliseconds for which runs are kept after they have ended, or `None` for no
    /// limit.
    pub age_ms: Option<i64>,
}

impl Default for Policy {
    fn default() -> Self {
        Policy { runs: 100_000, age_ms: None }
    }
}

/// The result of a retention scan: the runs that can be removed, and how much of the event log is
/// still needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovableRuns {
    /// The runs that can be removed, latest first.
    pub past: Vec<RunId>,
    /// The reason for removing each run, in the same order as `past`.
    pub why: Vec<String>,
    /// The number of all stored runs, including those that can be removed.
    pub runs: usize,
    /// The index of the oldest event log record that any stored run needs. Removable runs still
    /// count.
    pub needed_from: u64,
}

impl RemovableRuns {
    fn add_removable(&mut self, run: RunId, why: String) {
        self.past.push(run);
        self.why.push(why);
    }
}

/// Finds the runs that exceed the count or age limit of `policy` and can be removed from the
/// history.
///
/// Failed runs are kept for at least `keep_claims_ms` milliseconds, like their storage claims.
///
/// `next` must be an event log index that is still unwritten at the time of the call. This ensures
/// that runs submitted during the scan need no earlier record.
pub fn find_removable_runs(
    index: &RunIndex,
    policy: Policy,
    keep_claims_ms: i64,
    clock: impl Into<AgeClock>,
    next: u64,
) -> Result<RemovableRuns> {
    find_removable_runs_by_rules(
        index,
        policy,
        &RetentionSettings::default(),
        &BTreeSet::new(),
        keep_claims_ms,
        clock,
        next,
    )
}

/// Like [`find_removable_runs`], but also applies the retention rules in `agreed`. The runs in
/// `in_use` are always kept, because active runs use their files.
pub fn find_removable_runs_by_rules(
    index: &RunIndex,
    policy: Policy,
    agreed: &RetentionSettings,
    in_use: &BTreeSet<RunId>,
    keep_claims_ms: i64,
    clock: impl Into<AgeClock>,
    next: u64,
) -> Result<RemovableRuns> {
    let clock = clock.into();
    let mut found = RemovableRuns { needed_from: next, ..RemovableRuns::default() };
    let mut evaluator = RuleEvaluator::new(&agreed.rules, clock.clone());
    let mut usage = SharedUsage::default();
    index.visit(None, &mut |record| {
        found.runs += 1;
        found.needed_from = found.needed_from.min(record.submission);
        let Some(ended) = record.summary.ended else { return ControlFlow::Continue(()) };
        let (run, now) = (record.summary.id, clock.now_since(ended));
        if agreed.pinned.contains_key(&run) {
            return ControlFlow::Continue(());
        }
        let verdict = match evaluator.evaluate(&record) {
            RetentionDecision::NoRule => {
                let count =
                    usage.add(RetentionGroup::of(&record.origin(), record.summary.status), 1);
                let old = policy.age_ms.is_some_and(|age| ended.plus_millis(age) < now);
                match (count > policy.runs as u64, old) {
                    (true, _) => RetentionDecision::Remove(format!(
                        "only the latest {} runs are kept",
                        policy.runs
                    )),
                    (_, true) => RetentionDecision::Remove(
                        "the run is older than the maximum age".to_owned(),
                    ),
                    _ => RetentionDecision::Keep,
                }
            }
            verdict => verdict,
        };
        if in_use.contains(&run) {
            return ControlFlow::Continue(());
        }
        if record.unwanted.is_some() {
            found.add_removable(run, "a user has requested its removal".to_owned());
        } else if let RetentionDecision::Remove(why) = verdict
            && !record.keeps_claims(keep_claims_ms, now)
        {
            found.add_removable(run, why);
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
