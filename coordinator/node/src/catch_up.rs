//! Confirms that this coordinator's state is current, before it rejects a credential.
//!
//! Anybody can send wrong credentials. All waiting requests therefore share one read barrier, and
//! barriers have a minimum interval, so that their number does not depend on the number of requests.

use std::time::Duration;

use tenon_fault::{Fault, Result, codes};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::{Handle, Readiness};

/// The minimum time between the starts of two read barriers.
const BARRIER_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of a read barrier. It is short, because the client can use another coordinator.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of requests that wait for a read barrier.
const MAX_WAITING: usize = 1024;

/// A read barrier that concurrent requests share.
pub(crate) struct SharedBarrier {
    waiting: Semaphore,
    latest: Mutex<Option<Barrier>>,
}

#[derive(Clone, Copy)]
struct Barrier {
    started_at: Instant,
    /// Whether the barrier has succeeded, or `None` if its request was cancelled.
    has_passed: Option<bool>,
}

impl Default for SharedBarrier {
    fn default() -> SharedBarrier {
        SharedBarrier { waiting: Semaphore::new(MAX_WAITING), latest: Mutex::default() }
    }
}

impl SharedBarrier {
    /// Returns the result of a barrier that has started after this call. Calls `barrier` only if no
    /// other request does. The error is the reason for the client.
    async fn pass(&self, barrier: impl Future<Output = bool>) -> Result<(), &'static str> {
        let arrived_at = Instant::now();
        let _waiting = self.waiting.try_acquire().map_err(|_| "too many requests are waiting")?;
        let mut latest = self.latest.lock().await;
        let usable = latest.filter(|latest| latest.started_at > arrived_at);
        let has_passed = if let Some(has_passed) = usable.and_then(|latest| latest.has_passed) {
            has_passed
        } else {
            if let Some(previous) = *latest {
                sleep_until(previous.started_at + BARRIER_INTERVAL).await;
            }
            let started = latest.insert(Barrier { started_at: Instant::now(), has_passed: None });
            *started.has_passed.insert(barrier.await)
        };
        has_passed.then_some(()).ok_or("the node has not caught up with a leader")
    }
}

impl Handle {
    /// Waits until this coordinator knows all tokens and certificates that the cluster had issued or
    /// revoked before the call. Fails with `unavailable/not-ready` if it cannot catch up soon.
    pub async fn catch_up_with_credentials(&self) -> Result<()> {
        let not_ready = |why: &str| {
            let message = format!("this coordinator cannot check the credentials yet: {why}");
            Fault::new(codes::UNAVAILABLE_NOT_READY, message)
                .hint("use another coordinator, or try again")
        };
        if let Readiness::NotReady(why) = self.readiness() {
            return Err(not_ready(&why));
        }
        let barrier = async { self.read_barrier(Instant::now() + BARRIER_TIMEOUT).await.is_ok() };
        self.shared.credentials_barrier.pass(barrier).await.map_err(not_ready)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_flood_of_requests_shares_a_few_barriers() {
        let (shared, barriers) = (SharedBarrier::default(), AtomicUsize::new(0));
        let barrier = async || {
            barriers.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            true
        };
        let results = join_all((0..MAX_WAITING).map(|_| shared.pass(barrier()))).await;
        assert!(results.iter().all(Result::is_ok));
        assert!(barriers.load(Ordering::Relaxed) < MAX_WAITING / 10, "{barriers:?}");
    }

    #[tokio::test]
    async fn a_request_never_uses_an_earlier_barrier() {
        let shared = SharedBarrier::default();
        assert!(shared.pass(async { true }).await.is_ok());
        assert!(shared.pass(async { false }).await.is_err());
        assert!(shared.pass(async { true }).await.is_ok());
    }
}
