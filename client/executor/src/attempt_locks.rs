//! Locks that prevent an executor from processing two calls for the same attempt at the same time.
//! A repeated call waits until the first one has finished.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Mutex as AttemptLock;

/// Per-attempt locks, indexed by attempt key. An attempt has a lock while calls for it are in
/// progress.
#[derive(Debug, Default)]
pub(crate) struct AttemptLocks(Mutex<HashMap<String, Weak<AttemptLock<()>>>>);

impl AttemptLocks {
    /// Returns the lock of an attempt. Each call for the attempt must hold it while it runs.
    pub(crate) fn get(&self, key: &str) -> Arc<AttemptLock<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(key).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::default();
        locks.insert(key.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_has_one_lock_which_is_removed_after_use() {
        let locks = AttemptLocks::default();
        let (one, other) = (locks.get("a"), locks.get("b"));
        assert!(Arc::ptr_eq(&one, &locks.get("a")) && !Arc::ptr_eq(&one, &other));
        drop((one, other));
        let _third = locks.get("c");
        assert_eq!(locks.0.lock().unwrap().len(), 1);
    }
}
