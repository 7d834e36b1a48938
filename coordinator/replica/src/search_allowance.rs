//! Limits the time that the leader spends searching reports for Secrets, because the search runs on
//! the thread that applies all commands. The runs of one namespace and origin class share a limit.

use std::collections::BTreeMap;

use tenon_engine::origin::RunPool;
use tenon_tekton::budget::{Budget, MAX_OPERATIONS};

/// The operations of each report that are not counted, so that ordinary reports always pass.
const FREE_OPERATIONS: usize = 1_000_000;
/// The operations that become available again in each millisecond. A full refill takes 50 seconds.
const OPERATIONS_PER_MS: usize = 10_000;

/// For each pool with recent expensive reports, the time at which its allowance is full again.
#[derive(Default)]
pub(crate) struct SearchAllowances(BTreeMap<RunPool, u64>);

impl SearchAllowances {
    /// Runs the search for one report with the pool's remaining budget. `now_ms` must be monotonic.
    pub(crate) fn spend(&mut self, pool: &RunPool, now_ms: u64, search: impl FnOnce(&Budget)) {
        self.0.retain(|_, full_at| *full_at > now_ms);
        let refill_ms = self.0.get(pool).map_or(0, |full_at| full_at - now_ms);
        let used = usize::try_from(refill_ms).unwrap_or_default() * OPERATIONS_PER_MS;
        let budget = Budget::new();
        // This cannot fail, because `used` always leaves room for the free operations.
        let _ = budget.charge_operations(used);
        search(&budget);
        let total = if budget.is_exceeded() { MAX_OPERATIONS } else { budget.operations() };
        let counted = total.saturating_sub(FREE_OPERATIONS);
        if counted > used {
            self.0.insert(pool.clone(), now_ms + (counted / OPERATIONS_PER_MS) as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expensive_reports_of_a_pool_share_one_limit_and_ordinary_ones_always_pass() {
        let mut allowances = SearchAllowances::default();
        let mut count_passed = |namespace: &str, now_ms: u64, operations: usize| {
            let pool = RunPool { namespace: namespace.into(), ..RunPool::default() };
            let mut passed = 0;
            for _ in 0..1_000 {
                allowances.spend(&pool, now_ms, |budget| {
                    passed += usize::from(budget.charge_operations(operations).is_ok());
                });
            }
            passed
        };
        assert_eq!(count_passed("web", 0, FREE_OPERATIONS), 1_000);
        assert_eq!(count_passed("web", 0, MAX_OPERATIONS / 5), 5);
        assert_eq!(count_passed("web", 0, 2 * FREE_OPERATIONS), 0);
        assert_eq!(count_passed("web", 0, FREE_OPERATIONS), 1_000);
        assert_eq!(count_passed("other", 0, MAX_OPERATIONS / 5), 5);
        assert_eq!(count_passed("web", 20_000, MAX_OPERATIONS / 5), 2);
    }
}
