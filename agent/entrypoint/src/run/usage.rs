//! Reads the resource usage of a container when it ends, from the kernel's statistics about child
//! processes and from the container's cgroup.

use std::fs;
use std::mem::MaybeUninit;
use std::time::{Duration, Instant};

use tenon_entrypoint::frame::Usage;

use super::Context;
use crate::sys;

/// The path of the cgroup file system in a container.
const CGROUP_DIRECTORY: &str = "/sys/fs/cgroup";
/// The maximum time to wait for killed processes to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between checks whether killed processes have ended.
const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Kills the remaining processes of the container, and returns the resources that it has used.
/// `own_group` says whether the files in [`CGROUP_DIRECTORY`] describe only this container.
pub fn final_usage(own_group: bool) -> Usage {
    // The kernel only counts child processes that have ended. If a shell is stopped together with
    // its children, it can end before them.
    read_usage(own_group, end_children())
}

/// Returns the resources that the container has used since its previous step. The memory peak is
/// that of all steps so far. Background processes keep running until the last step has ended.
pub fn step_usage(own_group: bool, context: &mut Context) -> Usage {
    let total =
        if context.has_later_steps { read_usage(own_group, true) } else { final_usage(own_group) };
    let before = std::mem::replace(&mut context.reported_usage, total);
    let subtract =
        |total: Option<u64>, before: Option<u64>| Some(total?.saturating_sub(before.unwrap_or(0)));
    Usage {
        cpu_micros: subtract(total.cpu_micros, before.cpu_micros),
        memory_peak: total.memory_peak,
        io_read: subtract(total.io_read, before.io_read),
        io_write: subtract(total.io_write, before.io_write),
    }
}

/// Returns whether the kernel has killed a process for lack of memory since the container's
/// previous step. Docker misses such a kill if the container ends soon afterwards.
pub fn has_new_oom_kill(own_group: bool, context: &mut Context) -> bool {
    let count = |path| parse_field(&read_cgroup_file(path)?, "\noom_kill ");
    let total = ["memory.events", "memory/memory.oom_control"].into_iter().find_map(count);
    let total = total.filter(|_| own_group).unwrap_or(0);
    total > std::mem::replace(&mut context.reported_oom_kills, total)
}

fn read_cgroup_file(path: &str) -> Option<String> {
    fs::read_to_string(format!("{CGROUP_DIRECTORY}/{path}")).ok()
}

fn read_usage(own_group: bool, counts_children: bool) -> Usage {
    let mut usage = Usage::default();
    if counts_children {
        usage = children_usage();
        if let Ok(text) = fs::read_to_string("/proc/self/io") {
            (usage.io_read, usage.io_write) = parse_io(&text);
        }
    }
    if own_group {
        let number = |path: &str| read_cgroup_file(path)?.trim().parse().ok();
        let cpu = read_cgroup_file("cpu.stat")
            .and_then(|text| parse_field(&text, "usage_usec "))
            .or_else(|| Some(number("cpuacct/cpuacct.usage")? / 1000));
        usage.cpu_micros = usage.cpu_micros.max(cpu);
        let peak = number("memory.peak").or_else(|| number("memory/memory.max_usage_in_bytes"));
        usage.memory_peak = peak.or(usage.memory_peak);
    }
    usage
}

/// Kills the remaining processes of the container, and returns whether all children have ended.
pub fn end_children() -> bool {
    let deadline = Instant::now() + KILL_TIMEOUT;
    while sys::has_running_children() {
        if Instant::now() >= deadline || !sys::kill_rest_of_container() {
            return false;
        }
        sys::sleep(KILL_CHECK_INTERVAL);
    }
    true
}

/// Returns the CPU time of all child processes that have ended, and the peak memory usage of the
/// largest one.
fn children_usage() -> Usage {
    let mut found = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: rusage is plain data. The call fills it or leaves it zero.
    let found = unsafe {
        libc::getrusage(libc::RUSAGE_CHILDREN, found.as_mut_ptr());
        found.assume_init()
    };
    let micros = |time: libc::timeval| {
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        seconds * 1_000_000 + u64::try_from(time.tv_usec).unwrap_or(0)
    };
    // Linux returns the value in KiB.
    let peak = u64::try_from(found.ru_maxrss).unwrap_or(0) * 1024;
    Usage {
        cpu_micros: Some(micros(found.ru_utime) + micros(found.ru_stime)),
        memory_peak: Some(peak).filter(|&peak| peak > 0),
        ..Usage::default()
    }
}

fn parse_io(text: &str) -> (Option<u64>, Option<u64>) {
    (parse_field(text, "read_bytes: "), parse_field(text, "\nwrite_bytes: "))
}

/// Parses the number after the key `name` in a kernel statistics file.
fn parse_field(text: &str, name: &str) -> Option<u64> {
    let rest = &text[text.find(name)? + name.len()..];
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_of_the_kernel_are_parsed() {
        let text =
            "rchar: 9\nwchar: 8\nread_bytes: 4096\nwrite_bytes: 12\ncancelled_write_bytes: 7\n";
        assert_eq!(parse_io(text), (Some(4096), Some(12)));
        assert_eq!(parse_field("usage_usec 77\nuser_usec 70\n", "usage_usec "), Some(77));
        assert_eq!(parse_field("nothing", "usage_usec "), None);
    }
}
