//! Limits the cost of the expressions and patterns that one Git event or one request evaluates.
//!
//! The cost is counted in operations. One operation is about one byte that is read or copied.

use std::sync::{Arc, OnceLock};

use tenon_limits::{Limit, LimitExceeded};

/// Applies to each expression or annotation.
pub const MAX_COST: Limit = Limit::count("one evaluation", 100_000_000, "operations");
pub const MAX_TOTAL_COST: Limit =
    Limit::count("all expressions and patterns together", 300_000_000, "operations");
pub const MAX_VALUE_SIZE: Limit = Limit::bytes("a value in an expression", 16 << 20);

/// The total cost of all expressions and patterns of one event. Clones share the count.
#[derive(Clone, Debug)]
pub struct CostBudget(Arc<tenon_limits::Meter>);

impl Default for CostBudget {
    fn default() -> CostBudget {
        CostBudget::new(MAX_TOTAL_COST)
    }
}

impl CostBudget {
    /// Creates a budget with another limit than [`MAX_TOTAL_COST`].
    pub fn new(limit: Limit) -> CostBudget {
        CostBudget(Arc::new(tenon_limits::Meter::new(limit)))
    }

    /// Creates the meter for one expression or annotation.
    pub fn meter(&self) -> Meter {
        let own =
            MeterState { cost: tenon_limits::Meter::new(MAX_COST), exceeded: OnceLock::new() };
        Meter { total: self.clone(), own: Arc::new(own) }
    }

    /// Returns the operations that all meters have charged.
    pub fn spent(&self) -> usize {
        self.0.used()
    }
}

/// The cost of one expression or annotation. Clones share the count. After a limit was exceeded,
/// every further charge fails.
#[derive(Clone, Debug)]
pub struct Meter {
    total: CostBudget,
    own: Arc<MeterState>,
}

#[derive(Debug)]
struct MeterState {
    cost: tenon_limits::Meter,
    exceeded: OnceLock<LimitExceeded>,
}

impl Meter {
    /// Fails if any charge has exceeded a limit.
    pub fn check(&self) -> Result<(), LimitExceeded> {
        self.own.exceeded.get().map_or(Ok(()), |limit| Err(*limit))
    }

    /// Charges work before it is done. Refused work does not count towards the total.
    pub fn charge(&self, cost: usize) -> Result<(), LimitExceeded> {
        self.check()?;
        let (own, total) = (&self.own.cost, &self.total.0);
        own.check_room(cost)
            .and_then(|()| total.check_room(cost))
            .and_then(|()| own.charge(cost))
            .and_then(|()| total.charge(cost))
            .map_err(|limit| self.exceed(limit))
    }

    /// Charges work that was already done. It counts towards the total even if it exceeds a limit.
    pub(crate) fn charge_completed(&self, cost: usize) -> Result<(), LimitExceeded> {
        self.charge(cost).inspect_err(|_| _ = self.total.0.charge(cost))
    }

    /// Charges a value of this size in bytes.
    pub(crate) fn charge_value(&self, size: usize) -> Result<(), LimitExceeded> {
        self.charge(size.min(MAX_VALUE_SIZE.as_usize()))?;
        MAX_VALUE_SIZE.check(size as u64).map_err(|limit| self.exceed(limit))
    }

    fn exceed(&self, limit: LimitExceeded) -> LimitExceeded {
        *self.own.exceeded.get_or_init(|| limit)
    }
}
