//! Exponential backoff: computes how long to wait before the next try of a failed operation.
//!
//! This crate reads no clock and never sleeps, so state machines and async tasks can both use it.

#![forbid(unsafe_code)]

use std::time::Duration;

/// A retry delay that grows after each failure, up to a maximum. By default, it doubles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    growth_percent: u32,
}

impl Backoff {
    /// Creates a backoff whose first delay is `initial`, and whose delays never exceed `max`.
    pub const fn new(initial: Duration, max: Duration) -> Backoff {
        Backoff { initial, max, growth_percent: 100 }
    }

    /// Creates a backoff from its first and its maximum delay, both in milliseconds.
    pub const fn from_millis(initial: u64, max: u64) -> Backoff {
        Backoff::new(Duration::from_millis(initial), Duration::from_millis(max))
    }

    /// Makes each delay `percent` percent longer than the previous one.
    pub const fn growing_by(self, percent: u32) -> Backoff {
        Backoff { growth_percent: percent, ..self }
    }

    /// Returns the delay before the next retry. `retries` is the number of retries so far, so 0
    /// returns the first delay.
    pub fn delay(self, retries: u32) -> Duration {
        let mut delay = self.initial;
        for _ in 0..retries {
            let growth = delay.saturating_mul(self.growth_percent) / 100;
            if delay >= self.max || growth.is_zero() {
                break;
            }
            delay = delay.saturating_add(growth);
        }
        delay.min(self.max)
    }

    /// Returns the delay before the next retry in milliseconds. See [`Backoff::delay`].
    pub fn delay_ms(self, retries: u32) -> i64 {
        i64::try_from(self.delay(retries).as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the sequence of delays for one retry loop.
    pub const fn delays(self) -> Delays {
        Delays { backoff: self, retries: 0 }
    }
}

/// The growing delays of one retry loop.
#[derive(Clone, Debug)]
pub struct Delays {
    backoff: Backoff,
    retries: u32,
}

impl Delays {
    /// Counts a failure, and returns the delay before the next retry.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.backoff.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Starts again with the shortest delay. Call this method after the operation has succeeded.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::Backoff;

    const BACKOFF: Backoff = Backoff::from_millis(100, 500);

    #[test]
    fn the_delay_doubles_up_to_the_maximum_and_starts_again_after_a_success() {
        let mut delays = BACKOFF.delays();
        let millis: Vec<u128> = (0..5).map(|_| delays.next_delay().as_millis()).collect();
        assert_eq!(millis, [100, 200, 400, 500, 500]);
        delays.reset();
        assert_eq!(delays.next_delay().as_millis(), 100);
    }

    #[test]
    fn the_delay_can_grow_more_slowly() {
        let backoff = BACKOFF.growing_by(30);
        assert_eq!([0, 1, 2].map(|retries| backoff.delay_ms(retries)), [100, 130, 169]);
    }

    #[test]
    fn any_number_of_retries_results_in_the_maximum() {
        assert_eq!(BACKOFF.delay_ms(u32::MAX), 500);
    }
}
