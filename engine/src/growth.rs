//! A common size limit for the active runs of a namespace.
//!
//! One user or push can start hundreds of runs, each with its own budget, and all coordinators keep
//! them in memory. The runs therefore also share a limit. It only counts the part of a run that
//! exceeds [`FREE_SIZE`], so small runs always start. This index is derived from the runs and is not
//! stored.

use std::collections::BTreeMap;

use tenon_tekton::budget::MAX_SHARED_SIZE;

use crate::run::Run;
use crate::{RunId, VerifiedOrigin};

/// The size in bytes that each run can have, regardless of other runs.
const FREE_SIZE: usize = 512 << 10;

/// Identifies the runs that share a limit: the namespace, whether the runs are for a main branch, and
/// whether they are for a pull request. Other runs thus cannot use up the limit of main branches.
type Pool = (String, bool, bool);

/// The active runs that exceed [`FREE_SIZE`], with their pool and the number of excess bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct LargeRuns(BTreeMap<RunId, (Pool, usize)>);

impl LargeRuns {
    /// Returns the size in bytes up to which a run may grow now. `None` if it has no origin.
    pub(crate) fn ceiling(&self, run: RunId, origin: Option<&VerifiedOrigin>) -> Option<usize> {
        let origin = origin?;
        let others =
            self.0.iter().filter(|(id, (pool, _))| **id != run && *pool == pool_of(origin));
        let used: usize = others.map(|(_, (_, excess))| excess).sum();
        Some(FREE_SIZE + MAX_SHARED_SIZE.saturating_sub(used))
    }

    /// Records the current size of a run.
    pub(crate) fn update(&mut self, run: &Run) {
        let excess = run.materials.budget.size().saturating_sub(FREE_SIZE);
        let origin = run.materials.origin.as_deref();
        match origin.filter(|_| excess > 0 && !run.is_over()) {
            Some(origin) => self.0.insert(run.id(), (pool_of(origin), excess)),
            None => self.0.remove(&run.id()),
        };
    }
}

fn pool_of(origin: &VerifiedOrigin) -> Pool {
    (origin.namespace.clone(), origin.is_main_branch, origin.pull_request.is_some())
}
