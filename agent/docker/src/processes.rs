//! Kills the processes of containers without the Docker daemon, if the daemon does not respond.

#![expect(clippy::disallowed_methods, reason = "files of the kernel")]

use std::fs;

use rustix::process::Signal;
use tenon_entrypoint::container_processes;
use tenon_task::process::Process;

/// The name of the PID namespace in which all processes of a machine are visible, as shown by
/// `/proc/self/ns/pid`.
const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";

/// Returns whether this process can see all processes of the machine.
pub(super) fn can_see_all_processes() -> bool {
    fs::read_link("/proc/self/ns/pid").is_ok_and(|space| space.as_os_str() == INITIAL_PID_NAMESPACE)
}

/// Kills all processes in the containers with these IDs, without the Docker daemon. Returns the
/// number of processes that were found. Killed processes can be found again for a short time.
pub(super) fn kill_in_containers(ids: &[&str]) -> usize {
    let found = container_processes::all().filter_map(|pid| {
        let is_inside = || container_processes::is_inside(pid, ids);
        is_inside().then(|| Process::open_if(pid, is_inside)).flatten()
    });
    found.inspect(|process| process.signal(Signal::KILL)).count()
}
