//! Errors while a webhook delivery is processed, and the decision whether and when to retry.

use tenon_backoff::Backoff;
use tenon_forge::{Delivery, Stage, TriggerResult};
use tenon_service::StepError;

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
