//! A program that runs in the background and writes its output to a log file.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::command::Result;
use crate::files::{create_dir, read_file};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a process has to end after SIGTERM, before it is killed.
const GRACE_PERIOD: Duration = Duration::from_secs(60);

/// A running program. It stops when this value is dropped.
pub struct Process {
    child: Child,
    log: PathBuf,
}

/// The output of a process so far, and its exit status if it has ended.
pub struct Progress {
    pub output: String,
    pub status: Option<ExitStatus>,
}

impl Process {
    pub fn start(mut command: Command, log: &Path) -> Result<Process> {
        log.parent().map_or(Ok(()), create_dir)?;
        let files = File::create(log).and_then(|file| Ok((file.try_clone()?, file)));
        let (stdout, stderr) =
            files.map_err(|error| format!("cannot create {}: {error}", log.display()))?;
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn();
        let child =
            child.map_err(|error| format!("cannot run {:?}: {error}", command.get_program()))?;
        Ok(Process { child, log: log.to_owned() })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the process ends, or until `is_complete` accepts its output.
    #[expect(clippy::disallowed_methods, reason = "the output and the exit status are polled")]
    pub fn wait(
        &mut self,
        timeout: Duration,
        is_complete: impl Fn(&str) -> bool,
    ) -> Result<Progress> {
        let deadline = Instant::now() + timeout;
        loop {
            let status = self.child.try_wait().map_err(|error| format!("cannot wait: {error}"))?;
            let output = read_file(&self.log)?;
            if status.is_some() || is_complete(&output) {
                return Ok(Progress { output, status });
            }
            if Instant::now() > deadline {
                return Err(format!("no result after {timeout:?}; see {}", self.log.display()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // After a process has been reaped, its ID may belong to another one.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        }
        if self.wait(GRACE_PERIOD, |_| false).is_err() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}
