//! Ends the program if translating the files of a project takes too much time or memory.
//!
//! The importers limit known expensive input, such as large matrices, themselves. This watchdog
//! stops expensive input that their limits miss.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::codes::TOO_LARGE_EXPANSION;

const MAX_CPU_SECONDS: i64 = 10;
const MAX_MEMORY_BYTES: usize = 320 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Calls `work`, which must not change any files, because the program can exit at any time.
pub(super) fn with_limits<T>(work: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    let watch = move || {
        while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let cpu_seconds = clock_gettime(ClockId::ProcessCPUTime).tv_sec;
            if let Some(failure) = check(cpu_seconds, used_memory().unwrap_or(0)) {
                tenon_process::exit::print_failure(&failure);
                std::process::exit(failure.exit as i32);
            }
        }
    };
    // Without the thread, only the budgets of the importers apply.
    let thread = std::thread::Builder::new().spawn(watch);
    let result = work();
    drop(running);
    let _ = thread.map(std::thread::JoinHandle::join);
    result
}

fn check(cpu_seconds: i64, memory_bytes: usize) -> Option<Failure> {
    let message = format!(
        "nothing was written, because translating the project's files exceeds the limit of \
         {MAX_CPU_SECONDS} CPU seconds or {} MiB of memory",
        MAX_MEMORY_BYTES >> 20
    );
    let failure = Failure::new(Exit::Validation, message).code(TOO_LARGE_EXPANSION);
    (cpu_seconds >= MAX_CPU_SECONDS || memory_bytes > MAX_MEMORY_BYTES)
        .then(|| failure.hint("select fewer CI files with --from, or ignore them with --detect"))
}

/// Returns the resident memory of this process in bytes, without mapped files.
fn used_memory() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(line.split_whitespace().next()?.parse::<usize>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_and_memory_are_limited() {
        assert!(used_memory().is_some_and(|bytes| bytes > 0));
        assert!(check(9, 300 << 20).is_none());
        assert!(check(10, 0).is_some() && check(0, 400 << 20).is_some());
    }
}
