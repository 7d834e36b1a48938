//! Divides a capacity so that one namespace or client cannot use all of it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Limit, LimitExceeded, PerKey};

/// A total capacity, of which each key can use a share.
pub struct Pool<K> {
    total_limit: Limit,
    share_limit: Limit,
    total: Arc<Semaphore>,
    shares: PerKey<K, Semaphore>,
}

/// A part of a [`Pool`]. It returns to the pool when this value and its clones are dropped.
#[derive(Clone, Debug)]
pub struct Permit(pub Vec<Arc<OwnedSemaphorePermit>>);

impl<K: Ord> Pool<K> {
    pub fn new(total_limit: Limit, share_limit: Limit) -> Pool<K> {
        Pool { total_limit, share_limit, total: semaphore(total_limit), shares: PerKey::default() }
    }

    /// Waits for one unit. Callers are served in order, first within their share and then within
    /// the total, so one key cannot fill the common queue. A cancelled call keeps nothing.
    pub async fn acquire(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> Permit {
        // Acquiring only fails for a closed semaphore, and these are never closed.
        let share = self.share(key.to_owned()).acquire_owned().await;
        let total = Arc::clone(&self.total).acquire_owned().await;
        Permit([share, total].into_iter().flatten().map(Arc::new).collect())
    }

    /// Takes `amount` units, or fails without waiting. Without a key, only the total applies.
    pub fn try_acquire(&self, key: Option<K>, amount: u32) -> Result<Permit, LimitExceeded> {
        let share = key.map(|key| (self.share(key), self.share_limit));
        let total = (Arc::clone(&self.total), self.total_limit);
        let permits = share.into_iter().chain([total]).map(|(units, limit)| {
            units.try_acquire_many_owned(amount).map(Arc::new).map_err(|_| limit.exceeded())
        });
        permits.collect::<Result<_, _>>().map(Permit)
    }

    /// Returns whether [`Pool::acquire`] would wait.
    pub fn is_full(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> bool {
        self.total.available_permits() == 0 || self.share(key.to_owned()).available_permits() == 0
    }

    fn share(&self, key: K) -> Arc<Semaphore> {
        self.shares.get_or_create(key, || semaphore(self.share_limit))
    }
}

fn semaphore(limit: Limit) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(limit.as_usize().min(Semaphore::MAX_PERMITS)))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const TOTAL: Limit = Limit::count("all keys", 3, "slots");
    const SHARE: Limit = Limit::count("a key", 2, "slots");

    #[test]
    fn a_refusal_names_its_limit_and_keeps_nothing() {
        let pool = Pool::new(TOTAL, SHARE);
        let held = pool.try_acquire(Some('a'), 2).unwrap();
        assert!(pool.is_full(&'a') && !pool.is_full(&'b'));
        assert_eq!(pool.try_acquire(Some('a'), 1).unwrap_err().limit, SHARE);
        assert_eq!(pool.try_acquire(Some('b'), 2).unwrap_err().limit, TOTAL);
        drop(held);
        assert!(pool.try_acquire(Some('b'), 2).is_ok() && pool.try_acquire(None, 3).is_ok());
    }

    #[test]
    fn a_busy_key_does_not_delay_others_and_cancelled_calls_keep_nothing() {
        let pool = Pool::new(TOTAL, SHARE);
        let [a1, a2, b] = ['a', 'a', 'b'].map(|key| pool.acquire(&key).now_or_never().unwrap());
        let mut calls = [&'a', &'c', &'c', &'d'].map(|key| Box::pin(pool.acquire(key)));
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        let [mut busy, cancelled, mut first, mut second] = calls;

        // The freed unit goes to `cancelled`, which passes it on.
        drop((b, cancelled));
        assert!(pool.try_acquire(None, 1).is_err() && (&mut second).now_or_never().is_none());
        let c = (&mut first).now_or_never().unwrap();
        drop(a1);
        assert!((&mut busy).now_or_never().is_none() && second.now_or_never().is_some());
        drop((busy, a2, c));
        assert!(['a', 'c'].iter().all(|key| pool.try_acquire(Some(*key), 2).is_ok()));
        assert!(pool.try_acquire(None, 3).is_ok());
    }
}
