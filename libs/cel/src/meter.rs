//! Limits the cost of the expressions and patterns that one Git event or one request evaluates.
//!
//! The cost is counted in units. One unit is about one byte that is read or copied.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum cost of one expression or annotation.
pub const MAX_COST: usize = 100_000_000;
/// Maximum cost of all expressions and patterns together.
pub const MAX_TOTAL_COST: usize = 300_000_000;
/// Maximum size of a value in an expression, in bytes.
pub const MAX_VALUE_SIZE: usize = 16 << 20;

/// A limit that an expression or a pattern has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// See [`MAX_COST`].
    Cost,
    /// See [`MAX_TOTAL_COST`].
    TotalCost,
    /// See [`MAX_VALUE_SIZE`].
    ValueSize,
}

impl fmt::Display for Limit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Limit::Cost => {
                write!(out, "the evaluation exceeds the cost limit of {MAX_COST} units")
            }
            Limit::TotalCost => write!(
                out,
                "all expressions and patterns together exceed the cost limit of {MAX_TOTAL_COST} units"
            ),
            Limit::ValueSize => {
                write!(out, "a value exceeds the size limit of {} MiB", MAX_VALUE_SIZE >> 20)
            }
        }
    }
}

impl std::error::Error for Limit {}

/// The total cost of all expressions and patterns of one event. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct CostBudget(Arc<AtomicUsize>);

impl CostBudget {
    /// Creates the meter for one expression or annotation.
    pub fn meter(&self) -> Meter {
        Meter { total: self.clone(), own: Arc::default() }
    }

    /// Returns the operations that all meters have charged.
    pub fn spent(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// The cost of one expression or annotation. Clones share the count. After a limit was exceeded,
/// every further charge fails.
#[derive(Clone, Debug)]
pub struct Meter {
    total: CostBudget,
    own: Arc<MeterState>,
}

#[derive(Debug, Default)]
struct MeterState {
    cost: AtomicUsize,
    exceeded: std::sync::OnceLock<Limit>,
}

impl Meter {
    /// Fails if any charge has exceeded a limit.
    pub fn check(&self) -> Result<(), Limit> {
        self.own.exceeded.get().map_or(Ok(()), |limit| Err(*limit))
    }

    /// Charges work before it is done. Refused work does not count towards the total.
    pub fn charge(&self, cost: usize) -> Result<(), Limit> {
        self.check()?;
        let with_cost = |spent: &AtomicUsize| spent.load(Ordering::Relaxed).saturating_add(cost);
        if with_cost(&self.own.cost) > MAX_COST {
            return Err(self.exceed(Limit::Cost));
        }
        if with_cost(&self.total.0) > MAX_TOTAL_COST {
            return Err(self.exceed(Limit::TotalCost));
        }
        self.own.cost.fetch_add(cost, Ordering::Relaxed);
        self.total.0.fetch_add(cost, Ordering::Relaxed);
        Ok(())
    }

    /// Charges work that was already done. It counts towards the total even if it exceeds a limit.
    pub(crate) fn charge_completed(&self, cost: usize) -> Result<(), Limit> {
        self.charge(cost).inspect_err(|_| _ = self.total.0.fetch_add(cost, Ordering::Relaxed))
    }

    /// Charges a value of this size in bytes.
    pub(crate) fn charge_value(&self, size: usize) -> Result<(), Limit> {
        self.charge(size.min(MAX_VALUE_SIZE))?;
        if size > MAX_VALUE_SIZE { Err(self.exceed(Limit::ValueSize)) } else { Ok(()) }
    }

    fn exceed(&self, limit: Limit) -> Limit {
        *self.own.exceeded.get_or_init(|| limit)
    }
}
