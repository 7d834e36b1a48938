//! A cache of log indexes, which find the lines of a run by their number. A missing index is
//! created again from the event log.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_engine::RunId;
use tenon_reporter::logs::Index;
use tokio::sync::Semaphore;

/// Approximate memory limit, in bytes, for all log indexes in the cache.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Maximum number of log indexes in the cache.
const MAX_INDEXES: usize = 1000;
/// Maximum number of log searches that run at the same time. Further searches wait, so that they do
/// not slow down other requests.
const MAX_SEARCHES: usize = 2;
/// Maximum number of threads that update a log index or wait for one. Other requests need the same
/// pool of threads.
const MAX_INDEX_THREADS: usize = 32;

/// A cached log index, which locates a run's output lines by line number.
struct CachedIndex {
    run: RunId,
    index: Arc<Mutex<Index>>,
    bytes: usize,
}

/// The cache of log indexes, which locate a run's output lines by line number.
pub struct LogIndexCache {
    /// The log indexes, with the most recently used one at the end.
    indexes: Mutex<Vec<CachedIndex>>,
    /// The semaphore that limits the number of concurrent log searches.
    pub search_permits: Arc<Semaphore>,
    /// The semaphore that limits the number of threads that use log indexes.
    pub index_permits: Arc<Semaphore>,
}

impl Default for LogIndexCache {
    fn default() -> LogIndexCache {
        LogIndexCache {
            indexes: Mutex::default(),
            search_permits: Arc::new(Semaphore::new(MAX_SEARCHES)),
            index_permits: Arc::new(Semaphore::new(MAX_INDEX_THREADS)),
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LogIndexCache {
    /// Returns the log index of a run. If the cache does not contain it, adds an empty one.
    pub(super) fn index(&self, run: RunId) -> Arc<Mutex<Index>> {
        let mut indexes = lock(&self.indexes);
        let found = indexes.iter().position(|it| it.run == run).map(|at| indexes.remove(at));
        let found = found.unwrap_or_else(|| {
            let index = Arc::new(Mutex::new(Index::new(&run.to_string(), 1)));
            CachedIndex { run, index, bytes: 0 }
        });
        let index = found.index.clone();
        indexes.push(found);
        index
    }

    /// Stores the new size of a log index. If the cache exceeds its limits, removes the least
    /// recently used indexes.
    pub(super) fn update_size(&self, run: RunId, bytes: usize) {
        let mut indexes = lock(&self.indexes);
        if let Some(it) = indexes.iter_mut().find(|it| it.run == run) {
            it.bytes = bytes;
        }
        let mut all: usize = indexes.iter().map(|it| it.bytes).sum();
        let mut old = 0;
        while old + 1 < indexes.len()
            && (all > MAX_TOTAL_BYTES || indexes.len() - old > MAX_INDEXES)
        {
            all -= indexes[old].bytes;
            old += 1;
        }
        indexes.drain(..old);
    }
}
