//! Limits the runs that a run starts through `Run` tasks, directly or indirectly.
//!
//! The depth of a run is stored in a label. The number of runs is counted in the memory of the
//! process that starts them, so a new leader counts from zero.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

/// The label with the number of ancestors of a run that a task has started. Users can only set it
/// on a run without a parent, and can thus only lower their own limit.
pub const DEPTH: &str = "tenon.dev/run-depth";
/// Maximum number of ancestors of a run.
pub const MAX_DEPTH: u32 = 10;
/// Maximum number of runs that descend from a run without a parent.
pub const MAX_DESCENDANTS: usize = 1_000;
/// Maximum number of remembered runs. The oldest ones are forgotten first.
const MAX_REMEMBERED_RUNS: usize = 100_000;

/// The limit that prevents a task from starting a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeLimit {
    /// See [`MAX_DEPTH`].
    Depth,
    /// See [`MAX_DESCENDANTS`].
    Descendants,
}

impl std::fmt::Display for TreeLimit {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            TreeLimit::Depth => {
                write!(out, "runs that start runs exceed the limit of {MAX_DEPTH} levels")
            }
            TreeLimit::Descendants => {
                write!(out, "runs that start runs exceed the limit of {MAX_DESCENDANTS} runs")
            }
        }?;
        out.write_str(": check that no Pipeline starts itself")
    }
}

/// Returns the depth of the run that a `Run` task starts. A CustomRun has the labels of its run.
pub fn child_depth(custom_run: &Value) -> u32 {
    let label = custom_run["metadata"]["labels"][DEPTH].as_str();
    label.and_then(|depth| depth.parse::<u32>().ok()).unwrap_or(0).saturating_add(1)
}

/// Counts the runs of each tree of runs.
#[derive(Debug, Default)]
pub struct RunTrees {
    /// The counter of each run's tree, by the ID of the run. IDs are ordered by time.
    counters: Mutex<BTreeMap<String, Arc<AtomicUsize>>>,
}

/// The permission to start one run. If it is dropped unused, the run does not count.
#[derive(Debug)]
pub struct Reservation<'a> {
    trees: &'a RunTrees,
    counter: Option<Arc<AtomicUsize>>,
}

impl RunTrees {
    /// Reserves a place for a child of the run `parent`. `depth` is the depth of the child.
    pub fn reserve(&self, parent: &str, depth: u32) -> Result<Reservation<'_>, TreeLimit> {
        if depth > MAX_DEPTH {
            return Err(TreeLimit::Depth);
        }
        let counter = Arc::clone(self.counters().entry(parent.to_owned()).or_default());
        let count = counter.fetch_add(1, Ordering::Relaxed);
        let reservation = Reservation { trees: self, counter: Some(counter) };
        if count < MAX_DESCENDANTS { Ok(reservation) } else { Err(TreeLimit::Descendants) }
    }

    fn counters(&self) -> MutexGuard<'_, BTreeMap<String, Arc<AtomicUsize>>> {
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        if counters.len() >= MAX_REMEMBERED_RUNS {
            counters.pop_first();
        }
        counters
    }
}

impl Reservation<'_> {
    /// Counts a refused run, whose preparation can cost as much as that of a started run.
    pub fn count_refusal(mut self) {
        self.counter = None;
    }

    /// Adds the started run to the tree of its parent.
    pub fn confirm(mut self, child: &str) {
        let Some(counter) = self.counter.take() else { return };
        // The child may already have started runs, which were counted separately.
        if let Some(own) = self.trees.counters().insert(child.to_owned(), Arc::clone(&counter))
            && !Arc::ptr_eq(&own, &counter)
        {
            counter.fetch_add(own.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if let Some(counter) = &self.counter {
            counter.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_descendants_of_a_run_share_one_limit() {
        let trees = RunTrees::default();
        drop(trees.reserve("root", 1).unwrap());
        trees.reserve("root", 1).unwrap().confirm("child");
        trees.reserve("root", 1).unwrap().count_refusal();
        for number in 2..MAX_DESCENDANTS {
            trees.reserve("child", 2).unwrap().confirm(&number.to_string());
        }
        for parent in ["root", "child", "7"] {
            assert_eq!(trees.reserve(parent, 2).unwrap_err(), TreeLimit::Descendants);
        }
        assert!(trees.reserve("another root", 1).is_ok());
        assert_eq!(trees.reserve("deep", MAX_DEPTH + 1).unwrap_err(), TreeLimit::Depth);
    }
}
