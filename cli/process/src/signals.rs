//! Handles Ctrl-C and similar signals: the first one cancels the run and still executes its
//! `finally` tasks, the second one stops everything immediately, and the third one exits without
//! waiting.
//!
//! A closed terminal sends SIGHUP up to three times. This signal therefore only cancels the run, and
//! has no further effect. If it is ignored when the program starts, as with `nohup`, it stays
//! ignored. Shells also start background jobs of scripts with an ignored SIGINT, but scripts can
//! still cancel a run with this signal.

use std::future::pending;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{Exit, Failure};

/// Listens for Ctrl-C and similar signals. Each additional signal escalates to a faster shutdown.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// Receives the signal SIGHUP, which a closed terminal sends. `None` if the process ignores it,
    /// as with `nohup`.
    hang_up: Option<Signal>,
    counter: SignalCounter,
}

/// How quickly a run ends after a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownMode {
    /// Cancel the run, but still execute its `finally` tasks.
    Cancel,
    /// Kill all running steps, and start no other tasks.
    Stop,
    /// Exit immediately, without waiting for the steps.
    Leave,
}

/// Starts to listen for signals of one kind, such as SIGTERM.
pub fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot listen for signals: {error}"))
    })
}

/// Returns whether this process was started with SIGHUP ignored, as `nohup` does.
#[expect(unsafe_code, reason = "rustix has no `sigaction`")]
fn is_hang_up_ignored() -> bool {
    // SAFETY: an all-zero `sigaction` is valid. Without a new action, the call only writes the
    // current one to it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

impl Signals {
    /// Starts to listen for SIGINT, SIGTERM and SIGHUP.
    pub fn listen() -> Result<Signals, Failure> {
        let hang_up = match is_hang_up_ignored() {
            true => None,
            false => Some(listen(SignalKind::hangup())?),
        };
        Ok(Signals {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hang_up,
            counter: SignalCounter::default(),
        })
    }

    /// Waits for the next signal and returns the shutdown mode that it requests.
    pub async fn next(&mut self) -> ShutdownMode {
        loop {
            let hang_up = async {
                match &mut self.hang_up {
                    Some(signal) => signal.recv().await,
                    None => pending().await,
                }
            };
            let is_hang_up = tokio::select! {
                _ = self.interrupt.recv() => false,
                _ = self.terminate.recv() => false,
                _ = hang_up => true,
            };
            if let Some(mode) = self.counter.count(is_hang_up) {
                return mode;
            }
        }
    }

    /// Waits until repeated signals from the user require the process to exit immediately.
    pub async fn leave(&mut self) {
        while self.next().await != ShutdownMode::Leave {}
    }

    /// Returns whether any signal has arrived. If so, the command must not start another run.
    pub fn any(&self) -> bool {
        self.counter.0 > 0
    }
}

/// The number of signals received so far, excluding ignored SIGHUPs.
#[derive(Debug, Default)]
struct SignalCounter(u32);

impl SignalCounter {
    /// Counts a signal and returns the shutdown mode that it requests. Returns `None` for a SIGHUP
    /// that follows another signal, because it is ignored.
    fn count(&mut self, is_hang_up: bool) -> Option<ShutdownMode> {
        if is_hang_up && self.0 > 0 {
            return None;
        }
        self.0 += 1;
        Some(match self.0 {
            1 => ShutdownMode::Cancel,
            2 => ShutdownMode::Stop,
            _ => ShutdownMode::Leave,
        })
    }
}

impl ShutdownMode {
    /// Returns the message that describes this shutdown mode and what another signal would do.
    pub fn text(self) -> &'static str {
        match self {
            ShutdownMode::Stop => {
                "stopping all steps now; press Ctrl-C again to exit without waiting"
            }
            ShutdownMode::Cancel => {
                "cancelling the run; its finally tasks still run; press Ctrl-C again to stop everything now"
            }
            ShutdownMode::Leave => "exiting immediately; the next `tenon run` cleans up",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_further_signal_requests_a_faster_shutdown() {
        use ShutdownMode::{Cancel, Leave, Stop};
        let mut counter = SignalCounter::default();
        assert_eq!([false; 4].map(|it| counter.count(it)), [Cancel, Stop, Leave, Leave].map(Some));
    }

    #[test]
    fn a_closed_terminal_counts_as_one_signal() {
        use ShutdownMode::{Cancel, Stop};
        let mut counter = SignalCounter::default();
        let seen = [true, true, true, false, true].map(|is_hang_up| counter.count(is_hang_up));
        assert_eq!(seen, [Some(Cancel), None, None, Some(Stop), None]);
    }
}
