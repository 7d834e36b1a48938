//! Freezes and resumes steps on the host backend. SIGSTOP or SIGCONT is sent to all processes in
//! the PID namespace of a container, until none of them is left in the old state.
//!
//! The launchers are not frozen. They only wait for their containers, and must be able to kill
//! them.

#![expect(clippy::disallowed_methods, reason = "files of the kernel and of the agent")]

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use tenon_task::process::Process;

use super::launcher_files::{self, KILL_SIGNAL};

/// Freezes or kills the running steps and sidecars of this agent. Returns the number of affected
/// processes, including those that are about to start.
pub fn freeze_all(data_dir: &Path, kill: bool) -> usize {
    let pods = fs::read_dir(data_dir.join("pods")).into_iter().flatten().flatten();
    let launchers: Vec<Process> =
        pods.flat_map(|pod| launcher_files::running_containers(&pod.path())).collect();
    if kill {
        launchers.iter().for_each(|launcher| launcher.signal(KILL_SIGNAL));
        return launchers.len();
    }
    let (spaces, unborn) = pid_namespaces(&launchers);
    unborn + signal_all(&spaces, Signal::STOP, ProcessState::is_active)
}

/// Resumes all steps and sidecars of an attempt that were frozen. `root` is the directory of the
/// attempt.
pub fn thaw(root: &Path) {
    let (spaces, _) = pid_namespaces(&launcher_files::running_containers(root));
    signal_all(&spaces, Signal::CONT, ProcessState::is_stopped);
}

/// Returns the PID namespace of each launcher's container, and the number of launchers that have
/// not created a container yet.
fn pid_namespaces(launchers: &[Process]) -> (Vec<PathBuf>, usize) {
    let own = fs::read_link("/proc/self/ns/pid").ok();
    let (mut spaces, mut unborn) = (Vec::new(), 0);
    for launcher in launchers {
        let space = fs::read_link(format!("/proc/{}/ns/pid_for_children", launcher.pid())).ok();
        // If the launcher is still running, its PID has not been assigned to another process.
        match space.filter(|space| Some(space) != own.as_ref()) {
            _ if launcher.has_ended() => {}
            Some(space) => spaces.push(space),
            None => unborn += 1,
        }
    }
    (spaces, unborn)
}

/// Signals every process in the given PID namespaces that matches `which`, repeating until none
/// match. Returns the number of signals sent.
fn signal_all(spaces: &[PathBuf], signal: Signal, which: impl Fn(&ProcessState) -> bool) -> usize {
    let mut count = 0;
    loop {
        let mut more = 0;
        for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let name = process.file_name();
            let Some(pid) = name.to_str().and_then(|name| name.parse::<u32>().ok()) else {
                continue;
            };
            let is_inside = || is_in_namespaces(pid, spaces);
            if is_inside()
                && ProcessState::of(pid).is_some_and(|state| which(&state))
                && let Some(process) = Process::open_if(pid, is_inside)
            {
                process.signal(signal);
                more += 1;
            }
        }
        count += more;
        if more == 0 {
            return count;
        }
    }
}

/// Returns whether a process is in one of the PID namespaces, or in a namespace that a builder or a
/// container engine has created in them.
fn is_in_namespaces(pid: u32, spaces: &[PathBuf]) -> bool {
    std::iter::successors(Some(pid), |&pid| parent_if_nested(pid)).any(|pid| {
        fs::read_link(format!("/proc/{pid}/ns/pid")).is_ok_and(|space| spaces.contains(&space))
    })
}

/// Returns the parent of a process whose PID namespace is at least two levels below the agent's.
fn parent_if_nested(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    // The process has one ID in each namespace from the agent's downwards.
    field("NSpid:")?.split_whitespace().nth(2)?;
    field("PPid:")?.trim().parse().ok()
}

/// The state of a process, as read from `/proc/<pid>/status`.
#[derive(Debug)]
struct ProcessState {
    /// The state of the process as a letter: `T` is stopped, `Z` and `X` are dead, and `D` is an
    /// uninterruptible sleep.
    letter: char,
    /// Whether the process has received SIGSTOP but has not stopped yet.
    stops: bool,
}

impl ProcessState {
    fn of(pid: u32) -> Option<ProcessState> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        let pending = u64::from_str_radix(field("ShdPnd:")?.trim(), 16).ok()?;
        let stops = pending >> (Signal::STOP.as_raw() - 1) & 1 == 1;
        Some(ProcessState { letter: field("State:")?.trim().chars().next()?, stops })
    }

    /// Returns whether the process can still execute code.
    ///
    /// A process in uninterruptible sleep with a pending SIGSTOP counts as inactive, because it
    /// stops as soon as it wakes. It may never wake: for example, a shell that called `vfork` waits
    /// forever for a stopped child.
    fn is_active(&self) -> bool {
        match self.letter {
            'T' | 'Z' | 'X' => false,
            'D' => !self.stops,
            _ => true,
        }
    }

    fn is_stopped(&self) -> bool {
        match self.letter {
            'T' => true,
            'Z' | 'X' => false,
            _ => self.stops,
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Pid, WaitOptions, set_parent_process_death_signal, waitpid};

    use super::*;

    #[test]
    #[ignore = "system test: needs root"]
    fn processes_in_nested_namespaces_belong_to_the_container() {
        let nest = ["--pid", "--kill-child", "unshare", "--pid", "--kill-child", "sleep", "600"];
        let mut launcher = std::process::Command::new("unshare").args(nest).spawn().unwrap();
        let child_of = |pid: u32| {
            let began = std::time::Instant::now();
            loop {
                let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
                if let Ok(child) = children.unwrap().trim().parse::<u32>() {
                    return child;
                }
                assert!(began.elapsed().as_secs() < 20, "process {pid} has no child");
                std::thread::yield_now();
            }
        };
        let first = child_of(launcher.id());
        let processes = [launcher.id(), first, child_of(first)];
        let spaces = [fs::read_link(format!("/proc/{first}/ns/pid")).unwrap()];
        let are_inside = processes.map(|pid| is_in_namespaces(pid, &spaces));
        launcher.kill().unwrap();
        launcher.wait().unwrap();
        assert_eq!(are_inside, [false, true, true]);
    }

    #[test]
    #[expect(unsafe_code, reason = "rustix has no `fork` or `clone`")]
    fn process_waiting_in_vfork_counts_as_frozen() {
        // SAFETY: after a fork in a process with threads, the children only call async-signal-safe
        // functions.
        let parent = unsafe {
            match libc::fork() {
                0 => {
                    let _ = set_parent_process_death_signal(Some(Signal::KILL));
                    // The process waits until its child ends, and shares no memory with it.
                    let flags = libc::CLONE_VFORK | libc::SIGCHLD;
                    if libc::syscall(libc::SYS_clone, flags, 0, 0, 0, 0) == 0 {
                        let _ = set_parent_process_death_signal(Some(Signal::KILL));
                        rustix::event::pause();
                    }
                    libc::_exit(0)
                }
                child => u32::try_from(child).unwrap(),
            }
        };
        let until = |what: &str, holds: &dyn Fn() -> bool| {
            let began = std::time::Instant::now();
            while !holds() {
                assert!(began.elapsed().as_secs() < 20, "{what}: {:?}", ProcessState::of(parent));
                std::thread::yield_now();
            }
        };
        let children = || fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
        until("the child", &|| !children().unwrap().is_empty());
        until("the wait", &|| ProcessState::of(parent).unwrap().letter == 'D');
        let child: u32 = children().unwrap().trim().parse().unwrap();
        let process = |pid| Process::open_if(pid, || true).unwrap();
        for pid in [child, parent] {
            process(pid).signal(Signal::STOP);
            until("nothing to move", &|| !ProcessState::of(pid).unwrap().is_active());
            assert!(ProcessState::of(pid).unwrap().is_stopped());
        }
        assert_eq!(ProcessState::of(parent).unwrap().letter, 'D');
        for pid in [child, parent] {
            process(pid).signal(Signal::CONT);
            until("it to be thawed", &|| !ProcessState::of(pid).unwrap().is_stopped());
        }
        process(child).signal(Signal::KILL);
        let parent = Pid::from_raw(parent.cast_signed());
        assert_eq!(waitpid(parent, WaitOptions::empty()).unwrap().map(|(pid, _)| pid), parent);
    }
}
