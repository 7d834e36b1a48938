//! Notifies readers about new events of a run, so that they do not need to poll.
//!
//! Readers in the process of the writer use a [`WriterSignal`], and readers in other processes use
//! inotify. If a notification is missed, the reader continues after its timeout, because it always
//! checks the journal itself.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// Notifies readers about new events of a run, if they are in the same process as the writer.
#[derive(Debug, Default)]
pub struct WriterSignal {
    state: Mutex<WriterState>,
    changed: Condvar,
}

/// The progress of a run's writer, as its readers see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriterState {
    /// The index of the last record that readers may see.
    pub visible: u64,
    /// Whether the writer has ended, so that there are no more events.
    pub closed: bool,
}

static WRITERS: Mutex<BTreeMap<PathBuf, Weak<WriterSignal>>> = Mutex::new(BTreeMap::new());

/// Locks a mutex, ignoring poisoning. This is safe because a panic never leaves the protected
/// values inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WriterSignal {
    /// Creates and registers the new-event notifier for a run that this process writes. Readers
    /// look it up by the run's directory `dir`.
    pub fn register(dir: &Path) -> Arc<WriterSignal> {
        let signal = Arc::new(WriterSignal::default());
        let mut writers = lock(&WRITERS);
        writers.retain(|_, writer| writer.strong_count() > 0);
        writers.insert(dir.to_owned(), Arc::downgrade(&signal));
        signal
    }

    /// Looks up the new-event notifier for the run in `dir`. Returns `None` if this process is not
    /// writing that run.
    pub fn find(dir: &Path) -> Option<Arc<WriterSignal>> {
        lock(&WRITERS).get(dir).and_then(Weak::upgrade)
    }

    /// Reports that readers may see all records up to this index.
    pub fn advance(&self, visible: u64) {
        lock(&self.state).visible = visible;
        self.changed.notify_all();
    }

    /// Reports that the writer has ended.
    pub fn close(&self) {
        lock(&self.state).closed = true;
        self.changed.notify_all();
    }

    /// Returns the current state of the writer.
    pub fn state(&self) -> WriterState {
        *lock(&self.state)
    }

    /// Waits until the writer's state differs from `seen`, or until the timeout. Returns the
    /// current state.
    pub fn wait(&self, seen: WriterState, timeout: Duration) -> WriterState {
        let guard = lock(&self.state);
        let (guard, _) = self
            .changed
            .wait_timeout_while(guard, timeout, |state| *state == seen)
            .unwrap_or_else(PoisonError::into_inner);
        *guard
    }
}
