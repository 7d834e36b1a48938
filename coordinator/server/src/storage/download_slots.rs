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
/// The part of [`MAX_LIST_MIB`] that the downloads of one namespace can take.
const MAX_LIST_MIB_PER_NAMESPACE: usize = 256;

/// The free places for downloads.
pub struct DownloadSlots {
    all: Arc<Capacity>,
    by_namespace: Mutex<BTreeMap<String, Weak<Capacity>>>,
}

/// The downloads and the memory that are left, either in total or for one namespace.
struct Capacity {
    downloads: Arc<Semaphore>,
    list_mib: Arc<Semaphore>,
}

/// The permission for one download. Dropping it lets the next one start.
pub struct DownloadSlot {
    permits: Vec<OwnedSemaphorePermit>,
    capacities: [Arc<Capacity>; 2],
}

impl Capacity {
    fn new(downloads: usize, list_mib: usize) -> Arc<Capacity> {
        let [downloads, list_mib] = [downloads, list_mib].map(Semaphore::new).map(Arc::new);
        Arc::new(Capacity { downloads, list_mib })
    }
}

impl DownloadSlot {
    /// Reserves the memory for a list of files until the download ends.
    pub fn reserve_memory(&mut self, bytes: usize) -> Result<()> {
        let mebibytes = u32::try_from(bytes >> 20).unwrap_or(u32::MAX);
        for capacity in &self.capacities {
            let permit = capacity.list_mib.clone().try_acquire_many_owned(mebibytes);
            self.permits.push(permit.map_err(|_| {
                let message = format!(
                    "the lists of files of active downloads exceed the limit of \
                     {MAX_LIST_MIB_PER_NAMESPACE} MiB for a namespace or {MAX_LIST_MIB} MiB in total"
                );
                Fault::new(codes::OVERLOADED_DOWNLOADS, message).hint("repeat the download later")
            })?);
        }
        Ok(())
    }
}

impl Default for DownloadSlots {
    fn default() -> DownloadSlots {
        let all = Capacity::new(MAX_DOWNLOADS, MAX_LIST_MIB);
        DownloadSlots { all, by_namespace: Mutex::default() }
    }
}

impl DownloadSlots {
    /// Waits until a download of this namespace's files may start.
    pub async fn acquire(&self, namespace: &str) -> DownloadSlot {
        let capacities = [self.capacity_of(namespace), self.all.clone()];
        let mut permits = Vec::new();
        for capacity in &capacities {
            // Acquiring only fails for a closed semaphore, and these are never closed.
            permits.extend(capacity.downloads.clone().acquire_owned().await.ok());
        }
        DownloadSlot { permits, capacities }
    }

    fn capacity_of(&self, namespace: &str) -> Arc<Capacity> {
        let mut known = self.by_namespace.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, capacity| capacity.strong_count() > 0);
        known.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let capacity = Capacity::new(MAX_PER_NAMESPACE, MAX_LIST_MIB_PER_NAMESPACE);
            known.insert(namespace.to_owned(), Arc::downgrade(&capacity));
            capacity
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
        let start = |namespace| slots.acquire(namespace).now_or_never().unwrap();
        let refusal = |namespace| start(namespace).reserve_memory(1 << 20).err();
        let mut active = ["a", "b"].map(start);
        active[0].reserve_memory(MAX_LIST_MIB_PER_NAMESPACE << 20).unwrap();
        assert_eq!(refusal("a").unwrap().code(), "overloaded/downloads");
        active[1].reserve_memory(MAX_LIST_MIB_PER_NAMESPACE << 20).unwrap();
        assert_eq!(refusal("c").unwrap().code(), "overloaded/downloads");
        start("a").reserve_memory(1000).unwrap();
        drop(active);
        assert!(refusal("a").is_none());
    }
}
