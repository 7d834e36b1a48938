//! The command `pause`. It keeps a container and its network namespace running, and reaps orphaned
//! processes. It exits immediately when it receives a signal such as SIGTERM. `pause SECONDS` also
//! exits if it is not used for this time.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::sys::{self, PollEntry, Signals};

/// The keep-alive signal for the `pause SECONDS` command. It resets the idle timeout of the
/// container.
pub const KEEP_ALIVE_SIGNAL: libc::c_int = libc::SIGUSR1;

/// Keeps the container running until it receives SIGTERM, SIGINT or SIGHUP. If `idle` is set, it
/// also exits after that long without a [`KEEP_ALIVE_SIGNAL`].
pub fn pause(idle: Option<Duration>) -> ExitCode {
    let signals = match Signals::take_over() {
        Ok(signals) => signals,
        Err(error) => {
            eprintln!("cannot take over signals: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut last_signal = Instant::now();
    loop {
        let left = idle.map(|idle| idle.saturating_sub(last_signal.elapsed()));
        let mut signalled = [PollEntry::new(signals.fd())];
        sys::wait(&mut signalled, left);
        if left == Some(Duration::ZERO) && !signalled[0].is_ready() {
            return ExitCode::SUCCESS;
        }
        while let Some(signal) = signals.next() {
            match signal {
                libc::SIGTERM | libc::SIGINT | libc::SIGHUP => return ExitCode::SUCCESS,
                KEEP_ALIVE_SIGNAL => last_signal = Instant::now(),
                libc::SIGCHLD => while sys::reap().is_some() {},
                _ => {}
            }
        }
    }
}
