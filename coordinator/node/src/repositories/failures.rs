//! Errors while a webhook delivery is processed, and the decision whether and when to retry.

use std::fmt;

use tenon_backoff::Backoff;
use tenon_fault::Fault;
use tenon_forge::{Delivery, Stage, TriggerResult};

/// The backoff for retrying a webhook delivery or resending a commit status.
pub const FORGE_BACKOFF: Backoff = Backoff::from_millis(2_000, 600_000);

/// The upper limit on the retry delay that a Git server can request, in milliseconds. It exceeds an
/// hour because GitHub's rate limits are hourly.
const MAX_REQUESTED_PAUSE_MS: i64 = 7_200_000;

/// The time in milliseconds after which a delivery with temporary errors is no longer retried.
const RETRY_PERIOD_MS: i64 = 24 * 3_600_000;

/// The number of attempts to fetch a commit that the Git server does not have yet. Some servers
/// report a push shortly before they publish its commit.
const MAX_FETCH_ATTEMPTS: u32 = 5;

/// An error that occurred while a webhook delivery was processed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepError {
    /// A temporary error. The delivery is processed again later.
    Temporary(String),
    /// The Git server is rate limiting requests. Contains the message and the requested delay in
    /// seconds.
    RateLimited(String, u64),
    /// The commit does not exist, or is not published yet.
    MissingCommit(String),
    /// A permanent error, which a user has to fix.
    Permanent(String),
}

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (StepError::Temporary(why)
        | StepError::RateLimited(why, _)
        | StepError::MissingCommit(why)
        | StepError::Permanent(why)) = self;
        f.write_str(why)
    }
}

impl From<Fault> for StepError {
    fn from(fault: Fault) -> StepError {
        StepError::Temporary(fault.to_string())
    }
}

/// Schedules the next attempt to process a delivery after an error, or marks the delivery as failed
/// if there are no more attempts.
pub fn record_failure(delivery: &mut Delivery, error: &StepError, now_ms: i64) {
    delivery.tries += 1;
    delivery.message = error.to_string();
    let is_over = match error {
        StepError::Temporary(_) | StepError::RateLimited(..) => {
            now_ms - delivery.last_requested_ms() > RETRY_PERIOD_MS && delivery.again == 0
        }
        StepError::MissingCommit(_) => delivery.tries >= MAX_FETCH_ATTEMPTS,
        StepError::Permanent(_) => true,
    };
    if is_over {
        let (name, why) = (delivery.describe(), error.to_string());
        delivery.stage = Stage::Done;
        delivery.findings.push(TriggerResult { name, why, failed: true, run: None });
    } else {
        let wait = FORGE_BACKOFF.delay_ms(delivery.tries);
        let asked = match error {
            StepError::RateLimited(_, seconds) => {
                i64::try_from(*seconds).unwrap_or(i64::MAX).saturating_mul(1000)
            }
            _ => 0,
        };
        delivery.next_ms = now_ms + wait.max(asked.min(MAX_REQUESTED_PAUSE_MS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forge_can_delay_a_delivery_by_at_most_two_hours() {
        for (seconds, pause_ms) in [(60, 60_000), (1 << 62, 7_200_000), (u64::MAX, 7_200_000)] {
            let mut delivery = Delivery::default();
            record_failure(&mut delivery, &StepError::RateLimited(String::new(), seconds), 1_000);
            assert_eq!(delivery.next_ms, 1_000 + pause_ms);
        }
    }
}
