//! Limits the downloads of files that a coordinator serves at once.
//!
//! Each download needs memory, and a thread from the pool that all other requests use too. Further
//! downloads wait without either.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of active downloads.
const MAX_DOWNLOADS: usize = 64;
/// Maximum number of active downloads for one namespace, so that it cannot block the others.
const MAX_PER_NAMESPACE: usize = 16;

/// The free places for downloads.
pub struct DownloadSlots {
    all: Arc<Semaphore>,
    by_namespace: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// The permission for one download. Dropping it lets the next one start.
pub struct DownloadSlot {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Default for DownloadSlots {
    fn default() -> DownloadSlots {
        DownloadSlots {
            all: Arc::new(Semaphore::new(MAX_DOWNLOADS)),
            by_namespace: Mutex::default(),
        }
    }
}

impl DownloadSlots {
    /// Waits until a download of this namespace's files may start.
    pub async fn acquire(&self, namespace: &str) -> DownloadSlot {
        // Acquiring only fails for a closed semaphore, and these are never closed.
        let own = self.semaphore_of(namespace).acquire_owned().await.ok();
        DownloadSlot { _permits: [own, self.all.clone().acquire_owned().await.ok()] }
    }

    fn semaphore_of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut known = self.by_namespace.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, semaphore| semaphore.strong_count() > 0);
        known.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(MAX_PER_NAMESPACE));
            known.insert(namespace.to_owned(), Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_namespace_only_gets_its_share_of_the_downloads() {
        let slots = DownloadSlots::default();
        let start_all = |namespace: &str| -> Vec<DownloadSlot> {
            (0..1000).map_while(|_| slots.acquire(namespace).now_or_never()).collect()
        };
        let mut active = ["a", "b", "c", "d", "e"].map(start_all);
        assert_eq!(active.each_ref().map(Vec::len), [16, 16, 16, 16, 0]);
        active[0].pop();
        assert_eq!((start_all("b").len(), start_all("e").len()), (0, 1));
    }
}
