//! Limits the downloads of files that a coordinator serves at once.
//!
//! Each download needs memory, and a thread from the pool that all other requests use too. Further
//! downloads wait without either.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tenon_fault::{Fault, Result, codes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of active downloads.
const MAX_DOWNLOADS: usize = 64;
/// Maximum number of active downloads for one namespace, so that it cannot block the others.
const MAX_PER_NAMESPACE: usize = 16;
/// The memory in MiB for the lists of files of all active downloads. Lists below 1 MiB are free.
const MAX_LIST_MIB: usize = 512;

/// The free places for downloads.
pub struct DownloadSlots {
    all: Arc<Semaphore>,
    memory: Arc<Semaphore>,
    by_namespace: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// The permission for one download. Dropping it lets the next one start.
pub struct DownloadSlot {
    permits: Vec<OwnedSemaphorePermit>,
    memory: Arc<Semaphore>,
}

impl DownloadSlot {
    /// Reserves the memory for a list of files until the download ends.
    pub fn reserve_memory(&mut self, bytes: usize) -> Result<()> {
        let mebibytes = u32::try_from(bytes >> 20).unwrap_or(u32::MAX);
        let permit = self.memory.clone().try_acquire_many_owned(mebibytes).map_err(|_| {
            let message = format!(
                "the lists of files of all downloads exceed the limit of {MAX_LIST_MIB} MiB"
            );
            Fault::new(codes::OVERLOADED_DOWNLOADS, message).hint("repeat the download later")
        })?;
        self.permits.push(permit);
        Ok(())
    }
}

impl Default for DownloadSlots {
    fn default() -> DownloadSlots {
        DownloadSlots {
            all: Arc::new(Semaphore::new(MAX_DOWNLOADS)),
            memory: Arc::new(Semaphore::new(MAX_LIST_MIB)),
            by_namespace: Mutex::default(),
        }
    }
}

impl DownloadSlots {
    /// Waits until a download of this namespace's files may start.
    pub async fn acquire(&self, namespace: &str) -> DownloadSlot {
        // Acquiring only fails for a closed semaphore, and these are never closed.
        let own = self.semaphore_of(namespace).acquire_owned().await.ok();
        let shared = self.all.clone().acquire_owned().await.ok();
        DownloadSlot {
            permits: own.into_iter().chain(shared).collect(),
            memory: self.memory.clone(),
        }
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

    #[test]
    fn large_lists_of_files_share_a_memory_limit_that_small_ones_ignore() {
        let slots = DownloadSlots::default();
        let [mut first, mut second] =
            ["a", "b"].map(|namespace| slots.acquire(namespace).now_or_never().unwrap());
        first.reserve_memory(MAX_LIST_MIB << 20).unwrap();
        assert_eq!(second.reserve_memory(1 << 20).unwrap_err().code(), "overloaded/downloads");
        second.reserve_memory(1000).unwrap();
        drop(first);
        second.reserve_memory(1 << 20).unwrap();
    }
}
