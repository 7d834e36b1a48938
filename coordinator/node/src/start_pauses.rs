//! Lets namespaces take turns on the thread that applies commands.
//!
//! Starting a costly run occupies this thread on all coordinators. Afterwards, the next runs of the
//! same namespace and origin class wait for a multiple of that time, so that others can proceed.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_engine::RunId;
use tenon_engine::origin::RunPool;
use tokio::time::{Instant, sleep_until};

use crate::Handle;

/// A start that took less time than this never causes a pause.
const MIN_COSTLY_DURATION: Duration = Duration::from_millis(20);
/// The length of a pause, as a multiple of the time that the costly start took.
const PAUSE_FACTOR: u32 = 3;
/// The longest pause. A start can seem slow because of an election.
const MAX_PAUSE: Duration = Duration::from_secs(4);

/// The times until which pools start no further runs through this coordinator.
#[derive(Default)]
pub(crate) struct StartPauses(Mutex<BTreeMap<RunPool, Instant>>);

impl StartPauses {
    /// Waits for the end of a pool's pause, but leaves half of the time until `deadline`, so that
    /// the request does not fail because of the pause.
    pub(crate) async fn wait(&self, pool: &RunPool, deadline: Instant) {
        let now = Instant::now();
        let latest = now + deadline.saturating_duration_since(now) / 2;
        let find_end = || self.lock().get(pool).copied().filter(|_| Instant::now() < latest);
        while let Some(end) = find_end() {
            sleep_until(end.min(latest)).await;
        }
    }

    fn extend(&self, pool: RunPool, start_duration: Duration) {
        let (mut ends, now) = (self.lock(), Instant::now());
        let end = ends.entry(pool).or_insert(now);
        *end = (*end + start_duration * PAUSE_FACTOR).min(now + MAX_PAUSE);
    }

    /// Locks the map, and removes the pauses that are over.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<RunPool, Instant>> {
        let mut ends = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ends.retain(|_, end| *end > Instant::now());
        ends
    }
}

impl Handle {
    /// Begins a pause for the pool of a run if its start, which took `duration`, was costly.
    pub(crate) async fn pause_after_costly_start(
        &self,
        run: RunId,
        pool: RunPool,
        duration: Duration,
    ) {
        if duration >= MIN_COSTLY_DURATION
            && self.query(move |it| it.replica().engine().had_costly_start(run)).await == Some(true)
        {
            self.shared.start_pauses.extend(pool, duration);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_costly_start_delays_only_its_own_namespace_and_not_beyond_a_deadline() {
        let pool = |name: &str| RunPool { namespace: name.into(), ..RunPool::default() };
        let (pauses, late) = (StartPauses::default(), Instant::now() + Duration::from_secs(60));
        pauses.extend(pool("costly"), Duration::from_secs(3600));
        assert!(pauses.wait(&pool("costly"), late).now_or_never().is_none());
        assert!(pauses.wait(&pool("other"), late).now_or_never().is_some());
        pauses.wait(&pool("costly"), Instant::now()).await;
        assert!(pauses.lock()[&pool("costly")] <= Instant::now() + MAX_PAUSE);
    }
}
