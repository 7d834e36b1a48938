//! Limits how many nested runs below one run may exceed their budget. Each has its own budget, so a
//! matrix of them could otherwise occupy a parser for many minutes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_common::children::ChildRefusal;
use tenon_engine::RunId;

/// The number of oversized nested runs after which all further ones are refused.
const MAX_OVERSIZED_RUNS: u32 = 2;
/// Maximum number of remembered outermost runs. The oldest ones are forgotten first.
const MAX_ROOTS: usize = 10_000;

/// The number of oversized nested runs, by the ID of the outermost run.
#[derive(Default)]
pub(crate) struct OversizedChildren(Mutex<BTreeMap<RunId, u32>>);

impl OversizedChildren {
    /// Returns the message for users if no further run may start below `root`.
    pub fn find_refusal(&self, root: RunId) -> Option<String> {
        self.counts().get(&root).filter(|count| **count >= MAX_OVERSIZED_RUNS)?;
        Some(format!(
            "run {root} has reached the limit of {MAX_OVERSIZED_RUNS} nested runs that are too \
             large, so it starts no further ones: see the errors of its other tasks"
        ))
    }

    /// Counts a refused run below `root`, if it was oversized.
    pub fn record(&self, root: RunId, refusal: &ChildRefusal) {
        if !refusal.is_oversized {
            return;
        }
        let mut counts = self.counts();
        if counts.len() >= MAX_ROOTS && !counts.contains_key(&root) {
            counts.pop_first();
        }
        *counts.entry(root).or_default() += 1;
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<RunId, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
