//! Limits the work on Secrets and ConfigMaps in one *pass*: the leader's work after a batch of inputs.
//!
//! Loading a run decrypts all of its materials, and each start of an attempt can copy them. Work above
//! the limit continues in the next pass, so that other inputs and namespaces do not wait for it.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::RunId;
use tenon_engine::origin::RunPool;

/// The bytes of encrypted materials after which a namespace and origin class must wait.
const BYTES_PER_POOL: usize = 1 << 20;

/// The work that each pool has done in the current pass, and the runs that must wait for the next.
#[derive(Default)]
pub(crate) struct PassBudget {
    used: BTreeMap<RunPool, usize>,
    pub(crate) postponed: BTreeSet<RunId>,
}

impl PassBudget {
    /// Charges work on `bytes` of a run's materials. Returns `false` if the run is postponed instead.
    pub(crate) fn charge(&mut self, run: RunId, pool: RunPool, bytes: usize) -> bool {
        let used = self.used.entry(pool).or_default();
        if bytes > 0 && *used >= BYTES_PER_POOL {
            self.postponed.insert(run);
            return false;
        }
        *used += bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::forget_tests::id;

    #[test]
    fn large_materials_only_postpone_other_materials_of_their_namespace() {
        let pool = |name: &str| RunPool { namespace: name.into(), ..RunPool::default() };
        let mut budget = PassBudget::default();
        assert!(budget.charge(id(1), pool("busy"), 3 * BYTES_PER_POOL));
        assert!(!budget.charge(id(2), pool("busy"), 1));
        assert!(budget.charge(id(3), pool("busy"), 0));
        assert!(budget.charge(id(4), pool("other"), 3 * BYTES_PER_POOL));
        assert_eq!(budget.postponed, [id(2)].into());
    }
}
