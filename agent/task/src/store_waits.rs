//! Counts the attempts whose steps have ended, and that only wait for the store to save their files.
//! The leader treats their slots as free.

use std::sync::Arc;

use tokio::sync::watch;

/// The number of attempts that wait for the store. Clones share the same number.
#[derive(Clone, Debug, Default)]
pub struct StoreWaits(Arc<watch::Sender<u32>>);

/// Counts one attempt as waiting for the store, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct StoreWait(StoreWaits);

impl StoreWaits {
    /// Returns the number of attempts that wait for the store.
    pub fn waiting_for_store(&self) -> u32 {
        *self.0.borrow()
    }

    /// Counts another attempt, until the result is dropped.
    pub fn begin_waiting_for_store(&self) -> StoreWait {
        self.0.send_modify(|count| *count += 1);
        StoreWait(self.clone())
    }

    /// Returns a receiver that is notified when the number changes.
    pub fn changes(&self) -> watch::Receiver<u32> {
        self.0.subscribe()
    }
}

impl Drop for StoreWait {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_counts_until_its_guard_is_dropped() {
        let waits = StoreWaits::default();
        let (first, _second) = (waits.begin_waiting_for_store(), waits.begin_waiting_for_store());
        assert_eq!(waits.waiting_for_store(), 2);
        let changes = waits.changes();
        drop(first);
        assert!(changes.has_changed().unwrap());
        assert_eq!(waits.waiting_for_store(), 1);
    }
}
