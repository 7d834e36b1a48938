//! Limits that runs share: the size of the active runs, and the work of one command.
//!
//! One user or push can start hundreds of runs, each with its own budget, and all coordinators keep
//! them in memory. The large runs of a namespace therefore share a limit, which only counts the part
//! of a run that exceeds [`FREE_SIZE`]. Higher limits apply to the whole size of all runs. The sizes
//! are derived from the runs and are not stored.

use std::collections::BTreeMap;

use tenon_tekton::budget::{
    Budget, MAX_CLUSTER_SIZE, MAX_NAMESPACE_SIZE, MAX_OPERATIONS, MAX_SHARED_SIZE,
};

use crate::origin::OriginClass;
use crate::run::Run;
use crate::{RunId, Submission, VerifiedOrigin};

/// The size in bytes that a run can have, regardless of the large runs.
const FREE_SIZE: usize = 512 << 10;
/// The number of operations that a byte of growth adds to the work of a command.
const OPERATIONS_PER_BYTE: usize = 8;

/// The runs of one class in a namespace, or in the cluster for `None`.
type Pool = (Option<String>, OriginClass);

/// The total size of runs in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Size {
    whole: usize,
    /// The parts that exceed [`FREE_SIZE`].
    excess: usize,
}

impl Size {
    fn plus(self, other: Size) -> Size {
        Size { whole: self.whole + other.whole, excess: self.excess + other.excess }
    }

    fn minus(self, other: Size) -> Size {
        Size {
            whole: self.whole.saturating_sub(other.whole),
            excess: self.excess.saturating_sub(other.excess),
        }
    }
}

/// The sizes of the active runs that have an origin.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunSizes {
    runs: BTreeMap<RunId, ([Pool; 2], Size)>,
    pools: BTreeMap<Pool, Size>,
}

impl RunSizes {
    /// Returns the size in bytes that a new run may have. It leaves a quarter of the totals free, so
    /// that new runs fail before the active ones. `None` if it has no origin.
    pub(crate) fn ceiling_of_new(&self, submission: &Submission) -> Option<usize> {
        let quarters = submission.has_generation_15_limits().then_some(3);
        Some(self.room(&pools_of(submission.origin.as_deref()?), Size::default(), quarters))
    }

    /// Returns the size in bytes up to which a run may grow now. `None` if it has no origin.
    pub(crate) fn ceiling(&self, run: &Run) -> Option<usize> {
        let quarters = run.header.has_generation_15_limits().then_some(4);
        Some(match self.runs.get(&run.id()) {
            Some((pools, own)) => self.room(pools, *own, quarters),
            None => {
                self.room(&pools_of(run.materials.origin.as_deref()?), Size::default(), quarters)
            }
        })
    }

    /// `quarters` is the usable share of the totals. Runs of older releases replay without them.
    fn room(&self, pools: &[Pool; 2], own: Size, quarters: Option<usize>) -> usize {
        let others = |pool| self.pools.get(pool).copied().unwrap_or_default().minus(own);
        let [namespace, cluster] = pools.each_ref().map(others);
        let shared = FREE_SIZE + MAX_SHARED_SIZE.saturating_sub(namespace.excess);
        let Some(quarters) = quarters else { return shared };
        let left = |limit: usize, used: Size| (limit / 4 * quarters).saturating_sub(used.whole);
        shared.min(left(MAX_NAMESPACE_SIZE, namespace)).min(left(MAX_CLUSTER_SIZE, cluster))
    }

    /// Records the current size of a run.
    pub(crate) fn update(&mut self, run: &Run) {
        let whole = run.materials.budget.size();
        let size = Size { whole, excess: whole.saturating_sub(FREE_SIZE) };
        let origin = run.materials.origin.as_deref().filter(|_| !run.is_over());
        if origin.is_some() && self.runs.get(&run.id()).is_some_and(|(_, known)| *known == size) {
            return;
        }
        if let Some((pools, before)) = self.runs.remove(&run.id()) {
            self.change_pools(&pools, |total| total.minus(before));
        }
        if let Some(pools) = origin.map(pools_of) {
            self.change_pools(&pools, |total| total.plus(size));
            self.runs.insert(run.id(), (pools, size));
        }
    }

    fn change_pools(&mut self, pools: &[Pool; 2], change: impl Fn(Size) -> Size) {
        for pool in pools {
            let total = change(self.pools.remove(pool).unwrap_or_default());
            if total != Size::default() {
                self.pools.insert(pool.clone(), total);
            }
        }
    }
}

fn pools_of(origin: &VerifiedOrigin) -> [Pool; 2] {
    let class = origin.class();
    [(Some(origin.namespace.clone()), class), (None, class)]
}

/// The work that the current command has done for all runs, in operations. A command can start or
/// time out any number of runs. After the work of one large run, it leaves the others to a later one.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandWork(usize);

impl CommandWork {
    /// Adds the work of one change of a run. `before` is a copy of the run's budget from before the
    /// change. Runs of older releases replay without this limit.
    pub(crate) fn add(&mut self, run: &Run, before: &Budget) {
        if run.header.has_generation_15_limits() && !before.is_exceeded() {
            let budget = &run.materials.budget;
            let growth = budget.size().saturating_sub(before.size());
            let operations = if budget.is_exceeded() {
                // The charge that exceeds a limit is not recorded.
                MAX_OPERATIONS
            } else {
                budget.operations().saturating_sub(before.operations())
            };
            self.0 = self.0.saturating_add(operations + growth * OPERATIONS_PER_BYTE);
        }
    }

    /// Returns the work of two commands together.
    #[must_use]
    pub fn plus(self, other: CommandWork) -> CommandWork {
        CommandWork(self.0.saturating_add(other.0))
    }

    /// Returns whether further work must be left to the next tick.
    pub fn is_exhausted(self) -> bool {
        self.0 >= MAX_OPERATIONS
    }
}
