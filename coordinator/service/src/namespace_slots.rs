//! Limits how much slow or expensive work a coordinator does at the same time. Each namespace can
//! only use a part of the slots, so that its work does not block other namespaces.

use tenon_limits::{Limit, Permit, Pool};

use crate::ThreadLimit;

const MAX_SLOTS: Limit = Limit::count("a coordinator", 16, "fetches");
const MAX_SLOTS_PER_NAMESPACE: Limit = Limit::count("a namespace", 4, "fetches");

/// Creates slots for one kind of work, such as fetching a repository, with the default limits.
pub fn new_slots() -> Pool<String> {
    Pool::new(MAX_SLOTS, MAX_SLOTS_PER_NAMESPACE)
}

/// Runs `work`. If it is dropped while one of its threads still runs, that thread keeps the slot.
pub async fn run_in_slot<T>(slot: &Permit, work: impl Future<Output = T>) -> T {
    ThreadLimit::keeping(slot.0.clone()).scope(work).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_thread_of_cancelled_work_keeps_its_slot() {
        let slots = Pool::new(MAX_SLOTS, Limit { value: 1, ..MAX_SLOTS_PER_NAMESPACE });
        let slot = slots.acquire("web").await;
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let work = run_in_slot(&slot, crate::blocking(move || Ok(finished.recv())));
        assert!(futures_util::FutureExt::now_or_never(work).is_none());
        drop(slot);
        assert!(slots.is_full("web"));
        drop(finish);
        slots.acquire("web").await;
    }
}
