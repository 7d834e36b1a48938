//! The slot of an attempt, which it gives up while it only waits for the store.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_task::store_waits::{StoreWait, StoreWaits};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One attempt's claim to a slot of the agent.
#[derive(Default)]
pub(crate) struct Slot {
    store_waits: StoreWaits,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    permit: Option<OwnedSemaphorePermit>,
    wait: Option<StoreWait>,
}

impl Slot {
    pub fn new(store_waits: StoreWaits) -> Slot {
        Slot { store_waits, state: Mutex::default() }
    }

    /// Waits until the attempt has one of `slots`.
    pub async fn acquire(&self, slots: &Arc<Semaphore>) {
        self.state().wait = None;
        if self.state().permit.is_none() {
            let permit = slots.clone().acquire_owned().await.ok();
            self.state().permit = permit;
        }
    }

    /// Takes one of `slots` if one is free.
    pub fn try_acquire(&self, slots: &Arc<Semaphore>) {
        self.state().permit = slots.clone().try_acquire_owned().ok();
    }

    /// Lets another attempt use the slot, because this one has ended.
    pub fn release(&self) {
        *self.state() = State::default();
    }

    /// Lets another attempt use the slot, and tells the leader.
    pub fn release_for_store(&self) {
        let mut state = self.state();
        state.permit = None;
        state.wait.get_or_insert_with(|| self.store_waits.begin_waiting_for_store());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_attempt_that_waits_for_the_store_lends_its_slot_and_takes_it_back() {
        let (slots, waits) = (Arc::new(Semaphore::new(1)), StoreWaits::default());
        let slot = Slot::new(waits.clone());
        let counts = || (slots.available_permits(), waits.waiting_for_store());
        slot.acquire(&slots).await;
        slot.release_for_store();
        slot.release_for_store();
        assert_eq!(counts(), (1, 1));
        slot.acquire(&slots).await;
        slot.acquire(&slots).await;
        assert_eq!(counts(), (0, 0));
        drop(slot);
        assert_eq!(counts(), (1, 0));
    }
}
