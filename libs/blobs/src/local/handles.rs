//! Lets the threads of a process, and several processes, take turns with one [`LocalStore`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use super::{LocalStore, lock};
use crate::{Error, Result};

/// The interval at which a store is tried again while another process has opened it.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The stores that this process has opened with [`LocalStore::open_shared`].
static OPEN_STORES: Mutex<BTreeMap<PathBuf, Weak<LocalStore>>> = Mutex::new(BTreeMap::new());

impl LocalStore {
    /// Like [`LocalStore::open`], but returns the existing handle if this process already uses the
    /// store. Waits up to `timeout` while another process uses it, so drop the handle soon.
    pub fn open_shared(dir: &Path, keep_free: u64, timeout: Duration) -> Result<Arc<LocalStore>> {
        let start = Instant::now();
        loop {
            match find_or_open(dir, keep_free) {
                Err(Error::Locked { .. }) if start.elapsed() < timeout => {
                    // A file lock cannot be awaited with a timeout.
                    std::thread::park_timeout(POLL_INTERVAL);
                }
                result => return result,
            }
        }
    }
}

fn find_or_open(dir: &Path, keep_free: u64) -> Result<Arc<LocalStore>> {
    let mut stores = lock(&OPEN_STORES);
    stores.retain(|_, store| store.strong_count() > 0);
    if let Some(store) = stores.get(dir).and_then(Weak::upgrade) {
        return Ok(store);
    }
    let mut store = LocalStore::open(dir, keep_free)?;
    store.closes_on_drop = true;
    let store = Arc::new(store);
    stores.insert(dir.to_owned(), Arc::downgrade(&store));
    Ok(store)
}

impl Drop for LocalStore {
    fn drop(&mut self) {
        if self.closes_on_drop {
            // Without the trailer, the store only takes longer to open.
            let _ = self.seal_if_large();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_store_is_locked_until_its_last_handle_is_dropped() {
        let home = tempfile::tempdir().unwrap();
        let open = || LocalStore::open_shared(home.path(), 0, Duration::from_secs(60));
        let (first, second) = (open().unwrap(), open().unwrap());
        assert!(Arc::ptr_eq(&first, &second));
        drop(first);
        assert!(matches!(LocalStore::open(home.path(), 0), Err(Error::Locked { .. })));
        drop(second);

        let other_process = LocalStore::open(home.path(), 0).unwrap();
        let impatient = LocalStore::open_shared(home.path(), 0, Duration::ZERO);
        assert!(matches!(impatient, Err(Error::Locked { .. })));
        std::thread::scope(|scope| {
            let waiting = scope.spawn(open);
            drop(other_process);
            waiting.join().unwrap().unwrap();
        });
    }
}
