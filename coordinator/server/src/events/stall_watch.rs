//! Stops counting a stream whose client no longer reads.
//!
//! A connection asks for the next part of a response only when its client has room for it, so the
//! stream cannot notice a stall by itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::stream_limits::CountedStream;

/// Holds the place of a stream in the limits, until its client stalls.
pub struct StallWatch<T = CountedStream> {
    state: Arc<Mutex<State<T>>>,
    timeout: Duration,
    _timer: JoinSet<()>,
}

struct State<T> {
    place: Option<T>,
    /// The time since which the stream has been waiting for its client.
    waiting_since: Option<Instant>,
}

fn lock<T>(state: &Mutex<State<T>>) -> MutexGuard<'_, State<T>> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: Send + 'static> StallWatch<T> {
    /// Keeps `place` until the stream has waited for its client for `timeout`.
    pub fn new(place: T, timeout: Duration) -> StallWatch<T> {
        let state = Arc::new(Mutex::new(State { place: Some(place), waiting_since: None }));
        let (watched, mut timer) = (Arc::downgrade(&state), JoinSet::new());
        timer.spawn(async move {
            let mut delay = timeout;
            while !delay.is_zero() {
                tokio::time::sleep(delay).await;
                delay = watched.upgrade().map_or(Duration::ZERO, |it| lock(&it).check(timeout));
            }
        });
        StallWatch { state, timeout, _timer: timer }
    }

    /// Records that the stream has returned something, and now waits for its client.
    pub fn wait_for_client(&self) {
        lock(&self.state).waiting_since = Some(Instant::now());
    }

    /// Records that the client asks for more. Returns false if it is too late.
    pub fn resume(&self) -> bool {
        let mut state = lock(&self.state);
        state.check(self.timeout);
        state.waiting_since = None;
        state.place.is_some()
    }
}

impl<T> State<T> {
    /// Returns the time that the client has left, and releases the place if there is none.
    fn check(&mut self, timeout: Duration) -> Duration {
        let left = self.waiting_since.map_or(timeout, |at| timeout.saturating_sub(at.elapsed()));
        if left.is_zero() {
            self.place = None;
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_place_is_released_without_a_call_of_the_client() {
        let (place, released) = oneshot::channel::<()>();
        let watch = StallWatch::new(place, Duration::from_millis(1));
        assert!(watch.resume());
        watch.wait_for_client();
        assert!(released.await.is_err() && !watch.resume());
    }
}
