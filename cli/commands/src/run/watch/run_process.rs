//! Starts and stops the child process that executes one run of `tenon run --watch`.

use std::io::{self, Read};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Signal, set_parent_process_death_signal, setsid};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::ShutdownMode;

use super::run_reports::{PARENT_VARIABLE, RunReport};

/// A child process that executes the user's command line once. If this value is dropped, the run is
/// cancelled.
pub struct RunProcess {
    child: Child,
    started: Instant,
    reports: UnixStream,
    /// The buffer for a partially received report line.
    received: Vec<u8>,
    /// The number of signals that were sent to the process.
    signals: u8,
}

impl RunProcess {
    /// Starts this program again with the same arguments.
    pub fn start() -> Result<RunProcess, Failure> {
        RunProcess::spawn().map_err(|error| {
            Failure::new(Exit::Environment, format!("cannot start the process for a run: {error}"))
        })
    }

    #[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
    fn spawn() -> io::Result<RunProcess> {
        let (reports, child_socket) = UnixStream::pair()?;
        reports.set_nonblocking(true)?;
        // Programs that read the standard input of the run must not wait for data.
        reports.shutdown(Shutdown::Write)?;
        let mut arguments = std::env::args_os();
        let mut command = Command::new(own_program());
        command.arg0(arguments.next().unwrap_or_default()).args(arguments);
        command.env(PARENT_VARIABLE, std::process::id().to_string());
        command.stdin(OwnedFd::from(child_socket));
        // In a session of its own, the child only receives the signals that this process forwards.
        // If this process is killed, the kernel sends the signal that cancels the run.
        let detach = || {
            setsid()?;
            Ok(set_parent_process_death_signal(Some(Signal::TERM))?)
        };
        // SAFETY: `detach` only makes system calls, which is allowed between fork and exec.
        let child = unsafe { command.pre_exec(detach) }.spawn()?;
        Ok(RunProcess { child, started: Instant::now(), reports, received: Vec::new(), signals: 0 })
    }

    /// Returns the time since the start of the process.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Asks the child process to shut down in the given mode. Does nothing if that mode was already
    /// requested.
    pub fn shut_down(&mut self, mode: ShutdownMode) {
        let needed = match mode {
            ShutdownMode::Cancel => 1,
            ShutdownMode::Stop => 2,
            ShutdownMode::Leave => 3,
        };
        if self.signals < needed && matches!(self.child.try_wait(), Ok(None)) {
            self.signals += 1;
            // The ID still belongs to the child, because its exit status has not been collected.
            let _ = tenon_process::machine::send_signal(self.child.id(), Signal::TERM);
        }
    }

    /// Returns the exit status of the process, or `None` if it is still running.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>, Failure> {
        self.child.try_wait().map_err(|error| {
            Failure::new(Exit::Internal, format!("cannot wait for the process of a run: {error}"))
        })
    }

    /// Returns the reports that the process has sent since the last call.
    pub fn read_reports(&mut self) -> Vec<RunReport> {
        // While the process is running, reading ends with an error after the available bytes.
        let _ = self.reports.read_to_end(&mut self.received);
        let end = self.received.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let complete: Vec<u8> = self.received.drain(..end).collect();
        let lines = complete.split(|byte| *byte == b'\n');
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect()
    }
}

/// Returns a path of the running program. The installed path is preferred, so that `ps` shows the
/// program's name. It is not used if an upgrade or a step has put another file there.
fn own_program() -> PathBuf {
    let running = Path::new("/proc/self/exe");
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let installed = std::env::current_exe().ok();
    installed.filter(|path| identity(path) == identity(running)).unwrap_or_else(|| running.into())
}

impl Drop for RunProcess {
    fn drop(&mut self) {
        self.shut_down(ShutdownMode::Cancel);
        // The process has already printed its own errors.
        let _ = self.child.wait();
    }
}
