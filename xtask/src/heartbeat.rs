//! Prints the progress of a long task at regular intervals, so that it never appears to hang.

use std::io::IsTerminal as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

const TERMINAL_INTERVAL: Duration = Duration::from_secs(15);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The number of tests that have passed so far.
static PASSED_TESTS: AtomicU64 = AtomicU64::new(0);

/// Adds a test to the number in the next message.
pub fn count_passed_test() {
    PASSED_TESTS.fetch_add(1, Ordering::Relaxed);
}

/// Prints the progress until this value is dropped.
pub struct Heartbeat {
    _stop: mpsc::Sender<()>,
}

impl Heartbeat {
    pub fn start() -> Heartbeat {
        let interval =
            if std::io::stdout().is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        let (stop, stopped) = mpsc::channel();
        let start = Instant::now();
        std::thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let seconds = start.elapsed().as_secs();
                let progress = match PASSED_TESTS.load(Ordering::Relaxed) {
                    0 => "still working".to_owned(),
                    passed => format!("{passed} tests have passed"),
                };
                println!("    [{}:{:02}] {progress}", seconds / 60, seconds % 60);
            }
        });
        Heartbeat { _stop: stop }
    }
}
