//! Handles of Linux processes, based on pidfds. The kernel can assign the PID of a dead process to
//! another process, but a pidfd always refers to the same process.

use std::future::Future;
use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::owner::{is_running, pid_and_start, unique_process_id};

/// A handle to a process. It stays valid after the process exits, and is not affected by PID reuse.
pub struct Process {
    pid: u32,
    /// The unique ID of the process, as returned by [`unique_process_id`].
    name: String,
    /// The process's pidfd, or `None` if the kernel has no pidfd support (before Linux 5.3).
    ///
    /// Without a pidfd, signals are sent by PID, which may have been reused. Callers that cannot
    /// accept this risk must check [`supports_pidfds`] first.
    descriptor: Option<OwnedFd>,
}

/// Returns whether the kernel supports pidfds, which identify a process reliably even after its PID
/// was assigned to another one.
pub fn supports_pidfds() -> bool {
    open_pidfd(std::process::id()).is_some_and(|held| held.is_some())
}

impl Process {
    /// Returns a handle to a child process. The child must not have been reaped yet, because its
    /// PID could then be reused.
    pub fn of_child(pid: u32) -> Process {
        Process { pid, name: unique_process_id(pid), descriptor: open_pidfd(pid).flatten() }
    }

    /// Finds a running process by its unique ID. Returns `None` if the process has ended.
    pub fn find_by_id(name: &str) -> Option<Process> {
        let (pid, _) = pid_and_start(name)?;
        // The pidfd is opened before the check. If the process is running then, the pidfd refers to
        // it.
        let descriptor = open_pidfd(pid)?;
        is_running(name).then(|| Process { pid, name: name.to_owned(), descriptor })
    }

    /// Opens the process with the given PID. `is_it` must confirm that the PID has not been reused.
    /// Returns `None` if that check fails or the process does not exist.
    pub fn open_if(pid: u32, is_it: impl Fn() -> bool) -> Option<Process> {
        let process = Process { pid, name: String::new(), descriptor: open_pidfd(pid)? };
        (is_it() && !process.has_ended()).then_some(process)
    }

    /// Returns the PID of the process.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the unique ID of the process.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sends a signal to the process. Does nothing if the process has already ended.
    pub fn signal(&self, signal: Signal) {
        let _ = match (&self.descriptor, to_pid(self.pid)) {
            (Some(descriptor), _) => pidfd_send_signal(descriptor, signal),
            (None, Some(pid)) if !pid.is_init() && !self.has_ended() => kill_process(pid, signal),
            _ => Ok(()),
        };
    }

    /// Returns whether the process has ended.
    pub fn has_ended(&self) -> bool {
        let Some(descriptor) = &self.descriptor else {
            return !self.name.is_empty() && !is_running(&self.name);
        };
        poll(&mut [PollFd::new(descriptor, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
    }

    /// Waits until the process has ended.
    #[expect(unsafe_code, reason = "`AsyncFd` has no safe constructor")]
    pub fn wait_for_end(&self) -> impl Future<Output = io::Result<()>> + Send + use<> {
        let descriptor = self.descriptor.as_ref().map(OwnedFd::try_clone);
        async move {
            let descriptor = descriptor.ok_or(io::ErrorKind::Unsupported)??;
            // SAFETY: the watcher owns the descriptor, which is open until the watcher is dropped.
            let watched =
                unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE)? };
            watched.readable().await.map(drop)
        }
    }
}

/// Opens a descriptor that identifies the process with this PID. Returns `None` if the process does
/// not exist, and `Some(None)` if the kernel does not support such descriptors.
fn open_pidfd(pid: u32) -> Option<Option<OwnedFd>> {
    match pidfd_open(to_pid(pid)?, PidfdFlags::empty()) {
        Err(Errno::SRCH) => None,
        opened => Some(opened.ok()),
    }
}

fn to_pid(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[tokio::test]
    async fn process_is_found_until_it_ends() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let name = unique_process_id(child.id());
        let found = Process::find_by_id(&name).unwrap();
        assert!(!found.has_ended());
        assert!(Process::open_if(child.id(), || false).is_none());
        found.signal(Signal::KILL);
        found.wait_for_end().await.unwrap();
        assert!(found.has_ended());
        // The PID is still reserved for the dead process, because its parent has not waited for it.
        assert!(Process::find_by_id(&name).is_none());
        child.wait().unwrap();
        found.signal(Signal::KILL);
        // The PID of another process.
        let (boot_and_space, _) = name.rsplit_once('/').unwrap();
        assert!(Process::find_by_id(&format!("{boot_and_space}/1")).is_none());
    }
}
