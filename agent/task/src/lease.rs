//! The agent's lease: the time for which the agent may execute steps without contact to the leader.
//!
//! The lease starts when the agent sends a heartbeat, and becomes valid when the leader answers it.
//! It uses a clock that continues while the machine is suspended. If the lease expires,
//! the agent's guard freezes the running steps, because this must also happen if the agent has
//! crashed.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::clock::since_boot;

/// The number of heartbeats whose send time is remembered. Answers to older heartbeats do not
/// extend the lease.
const MAX_HEARTBEATS: usize = 64;

/// The sequence numbers and send times of a session's latest heartbeats. The lease is measured from
/// when a heartbeat was sent, not from when it was answered.
#[derive(Debug, Default)]
pub struct SentHeartbeats(Mutex<VecDeque<(u64, Duration)>>);

impl SentHeartbeats {
    /// Records that a heartbeat is about to be sent, and returns its number. The first number is 1.
    pub fn next(&self) -> u64 {
        let mut heartbeats = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let number = heartbeats.back().map_or(1, |(last, _)| last + 1);
        if heartbeats.len() >= MAX_HEARTBEATS {
            heartbeats.pop_front();
        }
        heartbeats.push_back((number, since_boot()));
        number
    }

    /// Returns the time at which the heartbeat with this number was sent, or `None` if it is too
    /// old or was never sent.
    pub fn sent_at(&self, number: u64) -> Option<Duration> {
        let heartbeats = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        heartbeats.iter().find(|(beat, _)| *beat == number).map(|(_, sent)| *sent)
    }
}

/// The agent's lease: the time until which it may execute steps without contact to the leader. All
/// times are durations [since the boot](since_boot).
pub struct Lease {
    /// The time at which the lease expires, or `None` if it never expires.
    until: Option<Duration>,
    /// The duration of the lease after each heartbeat, as set by the coordinator. `None` if it is
    /// not known yet, or if there is no lease.
    pub length: Option<Duration>,
    announced: watch::Sender<bool>,
}

impl Lease {
    /// Creates a lease that never expires, for an agent whose coordinator is in the same process.
    pub fn unlimited() -> Lease {
        Lease { until: None, length: None, announced: watch::channel(true).0 }
    }

    /// Creates a lease that has already expired. The agent must renew it before it may execute
    /// steps.
    pub fn expired() -> Lease {
        Lease { until: Some(Duration::ZERO), length: None, announced: watch::channel(false).0 }
    }

    /// Returns a handle through which an attempt can check the lease and wait for changes.
    pub fn view(&self) -> LeaseView {
        LeaseView(Some(self.announced.subscribe()))
    }

    /// Returns whether the running attempts were last told that the lease is valid.
    pub fn is_announced(&self) -> bool {
        *self.announced.borrow()
    }

    /// Returns the time until the lease expires, or `None` if it never expires.
    pub fn remaining(&self) -> Option<Duration> {
        self.until.map(|until| until.saturating_sub(since_boot()))
    }

    /// Extends the lease to the given time, or forever if `until` is `None`. Never shortens it.
    /// Returns whether the lease is valid now.
    pub fn renew(&mut self, until: Option<Duration>) -> bool {
        if self.until.is_some_and(|before| until.is_none_or(|until| until > before)) {
            self.until = until;
        }
        self.remaining().is_none_or(|left| !left.is_zero())
    }

    /// Tells the attempts of the agent whether the lease is valid, so that they pause or continue.
    pub fn announce(&self, holds: bool) {
        self.announced.send_if_modified(|announced| std::mem::replace(announced, holds) != holds);
    }
}

/// Allows an attempt to check the agent's lease and to wait for changes. By default, the lease
/// never expires.
#[derive(Clone, Debug, Default)]
pub struct LeaseView(Option<watch::Receiver<bool>>);

impl LeaseView {
    /// Returns whether the lease is valid.
    pub fn holds(&self) -> bool {
        self.0.as_ref().is_none_or(|announced| *announced.borrow())
    }

    /// Waits until the lease is valid. Returns immediately if it already is.
    pub async fn wait(&self) {
        self.change(false).await;
    }

    /// Waits until the lease's validity differs from `known`, and returns the new validity.
    pub async fn change(&self, known: bool) -> bool {
        if let Some(announced) = &self.0 {
            let mut announced = announced.clone();
            if let Ok(holds) = announced.wait_for(|holds| *holds != known).await {
                return *holds;
            }
        } else if !known {
            return true;
        }
        // The agent has shut down, so the lease will not change any more.
        std::future::pending().await
    }

    /// Runs `work` only while the lease is valid. If the lease expires, `work` is paused until it
    /// is renewed.
    pub async fn run_while_valid<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            self.wait().await;
            tokio::select! {
                biased;
                _ = self.change(true) => {}
                done = &mut work => return done,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_never_shortened() {
        let mut lease = Lease::expired();
        assert!(!lease.renew(Some(since_boot().saturating_sub(Duration::from_secs(1)))));
        let later = since_boot() + Duration::from_secs(600);
        assert!(lease.renew(Some(later)));
        // A delayed response to an earlier heartbeat.
        assert!(lease.renew(Some(later - Duration::from_secs(300))));
        assert!(lease.remaining().unwrap() > Duration::from_secs(500));
        assert!(lease.renew(None) && lease.remaining().is_none());
    }

    #[test]
    fn send_times_are_known_for_recent_heartbeats() {
        let heartbeats = SentHeartbeats::default();
        assert_eq!((heartbeats.next(), heartbeats.next()), (1, 2));
        assert!(heartbeats.sent_at(1) <= heartbeats.sent_at(2) && heartbeats.sent_at(3).is_none());
        for _ in 0..MAX_HEARTBEATS {
            heartbeats.next();
        }
        assert_eq!(heartbeats.sent_at(1), None);
    }

    #[tokio::test]
    async fn work_pauses_without_a_lease() {
        let lease = Lease::expired();
        let view = lease.view();
        assert!(!view.holds());
        let work = view.run_while_valid(async { 7 });
        tokio::pin!(work);
        assert!(futures_util::poll!(&mut work).is_pending());
        lease.announce(true);
        assert_eq!(work.await, 7);
        assert_eq!(LeaseView::default().run_while_valid(async { 8 }).await, 8);
    }
}
