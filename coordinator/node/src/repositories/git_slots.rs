//! Limits the number of repositories that a coordinator reads at the same time. Each namespace can
//! only use a part of the slots, so that its slow Git servers do not block other namespaces.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_fault::{Fault, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of slots for all namespaces together.
const TOTAL_SLOTS: usize = 16;
/// The number of slots that one namespace can use.
const NAMESPACE_SLOTS: usize = 4;

/// A pool of slots for reading repositories.
pub struct GitSlots {
    total: Arc<Semaphore>,
    /// The slots of the namespaces that use a slot or wait for one.
    namespaces: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// An occupied slot. Dropping this value frees it.
pub struct GitSlot {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Default for GitSlots {
    fn default() -> GitSlots {
        GitSlots { total: Arc::new(Semaphore::new(TOTAL_SLOTS)), namespaces: Mutex::default() }
    }
}

impl GitSlots {
    /// Waits until a namespace may read another repository.
    pub async fn acquire(&self, namespace: &str) -> Result<GitSlot> {
        // The namespace's permit comes first, so that one namespace cannot fill the shared queue.
        let own = self.slots_of(namespace).acquire_owned().await.map_err(Fault::internal)?;
        let shared = Arc::clone(&self.total).acquire_owned().await.map_err(Fault::internal)?;
        Ok(GitSlot { _permits: [own, shared] })
    }

    fn slots_of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut namespaces = self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        namespaces.retain(|_, slots| Arc::strong_count(slots) > 1);
        let create = || Arc::new(Semaphore::new(NAMESPACE_SLOTS));
        Arc::clone(namespaces.entry(namespace.to_owned()).or_insert_with(create))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_busy_namespace_leaves_slots_for_others() {
        let slots = GitSlots::default();
        let try_acquire = |namespace: &str| {
            let acquire = pin!(slots.acquire(namespace));
            match acquire.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(slot) => slot.ok(),
                Poll::Pending => None,
            }
        };
        let held: Vec<GitSlot> = (0..TOTAL_SLOTS).filter_map(|_| try_acquire("slow")).collect();
        assert_eq!(held.len(), NAMESPACE_SLOTS);
        assert!(try_acquire("other").is_some());
        drop(held);
        assert!(try_acquire("slow").is_some());
    }
}
