//! Limits how many nested runs below one run may exceed their budget. Each has its own budget, so a
//! matrix of them could otherwise occupy a coordinator for many minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_engine::RunId;

/// The number of oversized nested runs after which all further ones are refused.
const MAX_OVERSIZED_RUNS: usize = 2;
/// Maximum number of remembered outermost runs. The oldest ones are forgotten first.
const MAX_ROOTS: usize = 10_000;

/// The names of the oversized nested runs, by the ID of the outermost run.
#[derive(Default)]
pub(crate) struct OversizedChildren(Mutex<BTreeMap<RunId, BTreeSet<String>>>);

impl OversizedChildren {
    /// Returns the message for users if no further run may start below `root`.
    pub fn find_refusal(&self, root: RunId) -> Option<String> {
        self.by_root().get(&root).filter(|names| names.len() >= MAX_OVERSIZED_RUNS)?;
        Some(format!(
            "run {root} has reached the limit of {MAX_OVERSIZED_RUNS} nested runs that are too \
             large, so it starts no further ones: see the errors of its other tasks"
        ))
    }

    /// Records that the run `name` below `root` has exceeded its budget. Each run counts once.
    pub fn record(&self, root: RunId, name: &str) {
        let mut by_root = self.by_root();
        if by_root.len() >= MAX_ROOTS && !by_root.contains_key(&root) {
            by_root.pop_first();
        }
        let names = by_root.entry(root).or_default();
        if names.len() < MAX_OVERSIZED_RUNS {
            names.insert(name.to_owned());
        }
    }

    fn by_root(&self) -> MutexGuard<'_, BTreeMap<RunId, BTreeSet<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
