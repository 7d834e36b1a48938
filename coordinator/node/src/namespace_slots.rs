//! Limits how much slow or expensive work a coordinator does at the same time. Each namespace can
//! only use a part of the slots, so that its work does not block other namespaces.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_fault::{Fault, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ThreadLimit;

/// The default number of slots that one namespace can use.
const NAMESPACE_SLOTS: usize = 4;
/// The number of namespaces that can use all their slots at the same time.
const BUSY_NAMESPACES: usize = 4;

/// A set of slots. Each piece of work, such as fetching a repository, needs one slot. `K` is
/// the name of a namespace, or a `RunPool` if main branches need their own slots.
pub struct NamespaceSlots<K = String> {
    total: Arc<Semaphore>,
    per_namespace: usize,
    /// The slots of the namespaces that use a slot or wait for one.
    namespaces: Mutex<BTreeMap<K, Arc<Semaphore>>>,
}

/// An occupied slot. Dropping this value frees it.
pub struct NamespaceSlot {
    permits: [Arc<OwnedSemaphorePermit>; 2],
}

impl NamespaceSlot {
    /// Runs `work`. If it is dropped while one of its threads still runs, that thread keeps the slot.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        ThreadLimit::keeping(self.permits.to_vec()).scope(work).await
    }
}

impl Default for NamespaceSlots {
    fn default() -> NamespaceSlots {
        NamespaceSlots::new(NAMESPACE_SLOTS)
    }
}

impl<K: Ord> NamespaceSlots<K> {
    pub fn new(per_namespace: usize) -> NamespaceSlots<K> {
        let total = Arc::new(Semaphore::new(per_namespace * BUSY_NAMESPACES));
        NamespaceSlots { total, per_namespace, namespaces: Mutex::default() }
    }

    /// Waits until a slot is free for a namespace.
    pub async fn acquire(
        &self,
        namespace: &(impl ToOwned<Owned = K> + ?Sized),
    ) -> Result<NamespaceSlot> {
        // The namespace's permit comes first, so that one namespace cannot fill the shared queue.
        let own = self.slots_of(namespace).acquire_owned().await.map_err(Fault::internal)?;
        let shared = Arc::clone(&self.total).acquire_owned().await.map_err(Fault::internal)?;
        Ok(NamespaceSlot { permits: [own, shared].map(Arc::new) })
    }

    /// Returns whether a namespace would have to wait for a slot.
    pub fn is_full(&self, namespace: &(impl ToOwned<Owned = K> + ?Sized)) -> bool {
        self.total.available_permits() == 0 || self.slots_of(namespace).available_permits() == 0
    }

    fn slots_of(&self, namespace: &(impl ToOwned<Owned = K> + ?Sized)) -> Arc<Semaphore> {
        let mut namespaces = self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        namespaces.retain(|_, slots| Arc::strong_count(slots) > 1);
        let create = || Arc::new(Semaphore::new(self.per_namespace));
        Arc::clone(namespaces.entry(namespace.to_owned()).or_insert_with(create))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn the_thread_of_cancelled_work_keeps_its_slot() {
        let slots = NamespaceSlots::new(1);
        let slot = slots.acquire("web").await.unwrap();
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let work = slot.run(crate::blocking(move || Ok(finished.recv())));
        assert!(futures_util::FutureExt::now_or_never(work).is_none());
        drop(slot);
        assert!(slots.is_full("web"));
        drop(finish);
        slots.acquire("web").await.unwrap();
    }

    #[test]
    fn a_busy_namespace_leaves_slots_for_others() {
        let slots = NamespaceSlots::default();
        let try_acquire = |namespace: &str| {
            let acquire = pin!(slots.acquire(namespace));
            match acquire.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(slot) => slot.ok(),
                Poll::Pending => None,
            }
        };
        let held: Vec<NamespaceSlot> =
            (0..2 * NAMESPACE_SLOTS).filter_map(|_| try_acquire("slow")).collect();
        assert_eq!(held.len(), NAMESPACE_SLOTS);
        assert!(slots.is_full("slow") && !slots.is_full("other"));
        assert!(try_acquire("other").is_some());
        drop(held);
        assert!(try_acquire("slow").is_some());
    }
}
