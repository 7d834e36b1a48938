//! Makes the display of a run pause while a shell uses the terminal. Afterwards, the display shows
//! what has happened in the meantime.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_history::StoredEvent;
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::EventDisplay;
use tokio::sync::Notify;

/// The interval at which the display checks whether a shell needs the terminal.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A lock that hands the terminal over between a run's live display and an interactive shell.
#[derive(Debug, Default)]
pub struct TerminalLock {
    state: Mutex<LockState>,
    /// Notifies the paused display that the shell no longer uses the terminal.
    resumed: Condvar,
    /// Notifies a waiting shell that the display no longer uses the terminal.
    paused: Notify,
}

#[derive(Debug, Default)]
struct LockState {
    /// Whether there is a display that uses the terminal.
    has_display: bool,
    /// Whether a shell is waiting for the terminal or using it.
    is_requested: bool,
    /// Whether the display has removed its live lines from the terminal, so that the shell can use
    /// it.
    is_hidden: bool,
    /// Whether the display has stopped writing to the terminal.
    is_paused: bool,
}

/// The exclusive right to use the terminal. The display continues when this value is dropped.
pub struct TerminalGuard<'a>(&'a TerminalLock);

impl TerminalLock {
    fn state(&self) -> MutexGuard<'_, LockState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a shell uses the terminal or waits for it. Notes for the user must then be
    /// printed later.
    pub fn is_held(&self) -> bool {
        self.state().is_requested
    }

    /// Waits until the display has paused, and then returns the exclusive right to use the
    /// terminal. Only one caller may wait at a time.
    pub async fn lock(&self) -> TerminalGuard<'_> {
        self.state().is_requested = true;
        let guard = TerminalGuard(self);
        loop {
            let paused = self.paused.notified();
            let is_free = {
                let state = self.state();
                state.is_paused || !state.has_display
            };
            if is_free {
                return guard;
            }
            paused.await;
        }
    }
}

impl Drop for TerminalGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        (state.is_requested, state.is_hidden, state.is_paused) = (false, false, false);
        self.0.resumed.notify_all();
    }
}

/// A run display that can be paused while a shell uses the terminal.
pub struct PausableDisplay {
    show: Box<dyn EventDisplay + Send>,
    lock: Arc<TerminalLock>,
}

impl PausableDisplay {
    /// Creates the display. There must be no other display on the same terminal.
    pub fn new(show: Box<dyn EventDisplay + Send>, lock: Arc<TerminalLock>) -> PausableDisplay {
        lock.state().has_display = true;
        PausableDisplay { show, lock }
    }
}

impl Drop for PausableDisplay {
    fn drop(&mut self) {
        self.lock.state().has_display = false;
        self.lock.paused.notify_one();
    }
}

impl EventDisplay for PausableDisplay {
    fn event(
        &mut self,
        stored: &StoredEvent,
        filter: &Filter,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.show.event(stored, filter, out)
    }

    fn idle(&mut self, out: &mut Vec<u8>) {
        let mut state = self.lock.state();
        match state.is_requested {
            true => {
                self.show.hide(out);
                state.is_hidden = true;
            }
            false => self.show.idle(out),
        }
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.show.end(out);
    }

    /// Returns the time until the display is updated again. Blocks while a shell uses the terminal.
    fn pace(&self) -> Duration {
        let mut state = self.lock.state();
        while state.is_requested && state.is_hidden {
            state.is_paused = true;
            self.lock.paused.notify_one();
            state = self.lock.resumed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        self.show.pace().min(PAUSE_CHECK_INTERVAL)
    }
}
