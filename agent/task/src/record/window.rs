//! The limit for the output that an agent has reported, but its coordinator has not acknowledged.
//!
//! All reports of an agent are sent in one sequence, so each one waits for the output before it.
//! The window keeps this wait short. Further output stays in the record file of its container.
//! Containers with much output take turns, and those with little output never wait.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The bytes that a report counts besides its chunk, which can be tiny if its lines are equal.
const REPORT_OVERHEAD_BYTES: usize = 512;
/// The unacknowledged output that each container may have even if the window is full, in bytes.
const OWN_BYTES: usize = 16 << 10;
/// The interval at which a waiting thread checks whether it should give up.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The window of an agent. All clones share it. It is unlimited until it is resized.
#[derive(Clone, Debug, Default)]
pub struct OutputWindow(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    size: Option<usize>,
    used: usize,
    /// The tickets of the waiting threads, in the order of their turns.
    waiting: VecDeque<u64>,
    next_ticket: u64,
}

/// The bytes of the window that one container uses.
#[derive(Clone, Debug, Default)]
pub struct OutputShare(Arc<AtomicUsize>);

/// The part of the window that one chunk uses until this value is dropped.
#[derive(Debug)]
pub struct OutputPermit {
    window: OutputWindow,
    share: OutputShare,
    bytes: usize,
}

impl OutputWindow {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        if !state.waiting.is_empty() {
            self.0.changed.notify_all();
        }
    }

    /// Sets the size of the window in bytes.
    pub fn resize(&self, size: usize) {
        self.change(|state| state.size = Some(size));
    }

    /// Returns the bytes of all permits.
    pub fn used(&self) -> usize {
        self.state().used
    }

    /// Returns whether a container waits for room.
    pub fn has_waiters(&self) -> bool {
        !self.state().waiting.is_empty()
    }

    /// Blocks the thread until a container may report a chunk of this size. Returns `None` if it
    /// would have to wait while `gives_up` returns true.
    pub fn acquire(
        &self,
        share: &OutputShare,
        chunk_bytes: usize,
        mut gives_up: impl FnMut() -> bool,
    ) -> Option<OutputPermit> {
        let mut state = self.state();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.waiting.push_back(ticket);
        let is_admitted = loop {
            let own = share.0.load(Ordering::Relaxed) + chunk_bytes + REPORT_OVERHEAD_BYTES;
            let has_room = state.size.is_none_or(|size| state.used < size);
            if own <= OWN_BYTES || has_room && state.waiting.front() == Some(&ticket) {
                break true;
            }
            if gives_up() {
                break false;
            }
            let waited = self.0.changed.wait_timeout(state, CHECK_INTERVAL);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        };
        drop(state);
        let permit = is_admitted.then(|| self.force(share, chunk_bytes));
        self.change(|state| state.waiting.retain(|waiting| *waiting != ticket));
        permit
    }

    /// Returns a permit at once, even if the window is full.
    pub fn force(&self, share: &OutputShare, chunk_bytes: usize) -> OutputPermit {
        let bytes = chunk_bytes + REPORT_OVERHEAD_BYTES;
        share.0.fetch_add(bytes, Ordering::Relaxed);
        self.state().used += bytes;
        OutputPermit { window: self.clone(), share: share.clone(), bytes }
    }
}

impl OutputPermit {
    /// Returns the bytes that the permit takes from the window.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for OutputPermit {
    fn drop(&mut self) {
        self.share.0.fetch_sub(self.bytes, Ordering::Relaxed);
        self.window.change(|state| state.used -= self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 60_000;

    #[test]
    fn a_full_window_only_admits_containers_with_little_output() {
        let window = OutputWindow::default();
        window.resize(LARGE);
        let (loud, quiet) = Default::default();
        let first = window.acquire(&loud, LARGE, || true).unwrap();
        assert!(window.acquire(&loud, 1, || true).is_none());
        let small: Vec<_> = std::iter::from_fn(|| window.acquire(&quiet, 512, || true)).collect();
        assert_eq!(small.len(), 16);
        drop((first, small));
        assert_eq!((window.used(), window.has_waiters()), (0, false));
    }

    #[test]
    fn containers_with_much_output_take_turns() {
        let window = OutputWindow::default();
        window.resize(1);
        let (first, second): (OutputShare, OutputShare) = Default::default();
        let permit = window.force(&first, LARGE);
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| window.acquire(&second, LARGE, || false));
            while !window.has_waiters() {
                std::thread::yield_now();
            }
            drop(permit);
            assert!(window.acquire(&first, LARGE, || true).is_none());
            assert!(waiting.join().unwrap().is_some());
        });
    }
}
