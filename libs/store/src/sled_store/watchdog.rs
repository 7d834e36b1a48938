//! Detects work that is stuck in an endless loop, as sled can be when it reads a damaged tree.
//!
//! The limit applies to CPU time. A slow disk or a suspended process therefore never exceeds it.

use std::io;
use std::os::unix::thread::JoinHandleExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `work` in another thread, and returns its result. `work` receives a function that it must
/// call after each step.
///
/// Returns `None` if a step uses more CPU time than `limit`. The thread cannot be stopped, and
/// continues until the process exits.
pub(super) fn run<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce(&dyn Fn()) -> T + Send + 'static,
) -> io::Result<Option<T>> {
    let has_progressed = Arc::new(AtomicBool::new(false));
    let progress = Arc::clone(&has_progressed);
    let (sender, result) = mpsc::channel();
    let thread = Builder::new().name("store-verify".to_owned()).spawn(move || {
        // Nobody waits for the result after the limit was exceeded.
        let _ = sender.send(work(&|| progress.store(true, Ordering::Relaxed)));
    })?;
    let mut step = CurrentStep::default();
    loop {
        match result.recv_timeout(CHECK_INTERVAL) {
            Ok(value) => return Ok(Some(value)),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                return Err(io::Error::other("the thread has panicked"));
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
        let Some(used) = cpu_time(&thread) else { continue };
        if step.measure(used, has_progressed.swap(false, Ordering::Relaxed)) > limit {
            return Ok(None);
        }
    }
}

/// Measures the CPU time of the current step from periodic checks.
#[derive(Default)]
struct CurrentStep {
    /// The thread's CPU time at the first check that found no progress.
    first_seen: Option<Duration>,
}

impl CurrentStep {
    /// Records a check, and returns a lower bound for the CPU time of the current step. `used` is
    /// the thread's total CPU time, and `has_progressed` is true if a step has ended since the
    /// previous check.
    ///
    /// The measurement starts at the first check without progress. If it started at a check with
    /// progress, it could include steps that ended just after `used` was read.
    fn measure(&mut self, used: Duration, has_progressed: bool) -> Duration {
        if has_progressed {
            self.first_seen = None;
            return Duration::ZERO;
        }
        used.saturating_sub(*self.first_seen.get_or_insert(used))
    }
}

/// Returns the CPU time that a thread has used, or `None` if it has ended.
#[expect(unsafe_code, reason = "rustix cannot read the CPU clock of another thread")]
fn cpu_time(thread: &JoinHandle<()>) -> Option<Duration> {
    let mut clock = 0;
    // SAFETY: The thread ID is valid while its handle exists. Zero is a valid value for all fields
    // of timespec, and both pointers are valid during the calls.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        let id = thread.as_pthread_t() as libc::pthread_t;
        let is_known = libc::pthread_getcpuclockid(id, &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0;
        is_known.then_some(time)?
    };
    Some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_loop_is_detected() {
        static HAS_TEST_ENDED: AtomicBool = AtomicBool::new(false);
        let result = run(Duration::from_millis(50), |_| {
            while !HAS_TEST_ENDED.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        });
        HAS_TEST_ENDED.store(true, Ordering::Relaxed);
        assert_eq!(result.unwrap(), None);
    }

    #[test]
    fn waiting_does_not_count_towards_the_limit() {
        let (_sender, silent) = mpsc::channel::<()>();
        let wait = move |_: &dyn Fn()| silent.recv_timeout(8 * CHECK_INTERVAL).is_err();
        assert_eq!(run(4 * CHECK_INTERVAL, wait).unwrap(), Some(true));
    }

    /// Returns the measured seconds after each check. A check is the thread's total CPU time in
    /// seconds, and whether a step has ended.
    fn measure<const N: usize>(checks: [(u64, bool); N]) -> [u64; N] {
        let mut step = CurrentStep::default();
        checks.map(|(used, progress)| step.measure(Duration::from_secs(used), progress).as_secs())
    }

    #[test]
    fn limit_applies_to_each_step_separately() {
        let checks = [(1, false), (4, false), (5, true), (6, false), (8, false)];
        assert_eq!(measure(checks), [0, 3, 0, 0, 2]);
    }

    #[test]
    fn steps_that_end_during_a_delayed_check_do_not_count_towards_the_next_step() {
        assert_eq!(measure([(1, true), (60, false), (61, false)]), [0, 0, 1]);
    }
}
