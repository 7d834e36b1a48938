//! Tests of the whole service over a replica in memory. Those that need the API or several real
//! nodes are in `coordinator/node/tests`.

mod cluster;
mod gitea;
mod histories;
mod polling;
mod repository;
mod schedules;

use std::time::Duration;

use tokio::time::Instant;

/// The timeout for every operation.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Calls `look` repeatedly until it returns a value.
async fn wait_until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timeout while waiting for {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
