//! Counts the cost of one piece of work, such as parsing a file, against a limit.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::{Limit, LimitExceeded};

/// A counter that only grows. Several threads can share it.
#[derive(Debug)]
pub struct Meter {
    limit: Limit,
    used: AtomicU64,
}

impl Meter {
    pub const fn new(limit: Limit) -> Meter {
        Meter { limit, used: AtomicU64::new(0) }
    }

    /// Counts `amount`, and fails if the sum exceeds the limit. A refused amount also counts, so
    /// all further charges fail.
    pub fn charge(&self, amount: usize) -> Result<(), LimitExceeded> {
        let add = |used: u64| used.saturating_add(amount as u64);
        self.limit.check(add(self.used.update(Relaxed, Relaxed, add)))
    }

    /// Fails if a charge of `amount` would fail. Counts nothing.
    pub fn check_room(&self, amount: usize) -> Result<(), LimitExceeded> {
        self.limit.check(self.used.load(Relaxed).saturating_add(amount as u64))
    }

    /// Returns the sum, including refused amounts.
    pub fn used(&self) -> usize {
        usize::try_from(self.used.load(Relaxed)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meter_accepts_its_limit_and_stays_exceeded_without_overflowing() {
        let limit = Limit::bytes("a file", 10);
        let meter = Meter::new(limit);
        assert_eq!((meter.check_room(11), meter.charge(10)), (Err(limit.exceeded()), Ok(())));
        for amount in [1, 0, usize::MAX, 1] {
            assert_eq!(meter.charge(amount), Err(limit.exceeded()));
        }
        assert_eq!(meter.used(), usize::MAX);
    }
}
