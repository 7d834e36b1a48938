//! Properties of this machine, such as its name, CPUs and memory.

use std::path::{Path, PathBuf};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};

/// Returns the host name of this machine.
pub fn name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map_or_else(|_| "local".to_owned(), |name| name.trim().to_owned())
}

/// Returns how many tasks this machine executes at the same time by default. This is more than the
/// number of CPU cores, because steps often wait for the network or a disk.
pub fn slots() -> usize {
    std::thread::available_parallelism().map_or(4, |cores| cores.get().max(2) * 4)
}

/// Returns the number of CPUs of this machine, in thousandths of a CPU.
pub fn cpu_millis() -> u64 {
    std::thread::available_parallelism().map_or(0, |cores| cores.get() as u64 * 1000)
}

/// Returns the size of this machine's memory in bytes, or 0 if it is unknown.
pub fn memory() -> u64 {
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

/// Returns the umask of this process. It contains the permissions that new files do not get.
pub fn umask() -> u16 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let octal = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    octal.and_then(|octal| u16::from_str_radix(octal.trim(), 8).ok()).unwrap_or(0o022)
}

/// Returns whether a file system is mounted somewhere inside a directory, given by its real path.
pub fn has_mounts_below(directory: &Path) -> bool {
    let mounts = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mounts = String::from_utf8_lossy(&mounts);
    let paths = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    let mut paths = paths.map(|path| PathBuf::from(path.replace("\\040", " ")));
    paths.any(|path| path.starts_with(directory) && path != directory)
}

/// Raises this process's open file limit as far as allowed, and returns the new limit.
pub fn raise_open_file_limit() -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
    limit.unwrap_or(usize::MAX).min(usize::MAX / 4)
}

/// Sends a signal to one process.
pub fn send_signal(pid: u32, signal: Signal) -> rustix::io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    kill_process(pid.ok_or(rustix::io::Errno::SRCH)?, signal)
}

/// Returns the CPU architecture of this machine by the name that Kubernetes uses, such as `amd64`.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
