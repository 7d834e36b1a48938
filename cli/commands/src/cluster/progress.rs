//! The progress line of the commands that create, verify and restore backups.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tenon_process::terminal;
use tenon_reporter::pretty::format_size;

/// The time after which the progress is first shown, and the interval between its updates.
const DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(200);

/// A line on the terminal with an activity and a number of bytes. Dropping the value erases it.
pub struct ByteProgress {
    /// The earliest time of the next update, and whether the line is visible.
    state: Mutex<(Instant, bool)>,
}

impl ByteProgress {
    /// Creates a line that is not visible yet.
    #[expect(clippy::new_without_default, reason = "the value depends on the clock")]
    pub fn new() -> ByteProgress {
        ByteProgress { state: Mutex::new((Instant::now() + DELAY, false)) }
    }

    /// Updates the line if an update is due, and stderr is a terminal.
    pub fn show(&self, activity: &str, bytes: u64) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if Instant::now() < state.0 {
            return;
        }
        *state = (Instant::now() + INTERVAL, terminal::stderr_is_live());
        if state.1 && bytes == 0 {
            terminal::show_progress(activity);
        } else if state.1 {
            terminal::show_progress(&format!("{activity}: {}", format_size(bytes)));
        }
    }
}

impl Drop for ByteProgress {
    fn drop(&mut self) {
        if self.state.get_mut().is_ok_and(|state| state.1) {
            terminal::show_progress("");
        }
    }
}
