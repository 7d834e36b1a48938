//! Measures the CPU time of a process tree.

use std::fs;
use std::time::Duration;

/// Returns the CPU time of a process that has not been waited for, including all its descendants.
/// Processes that cannot be examined count as zero.
pub fn of_tree(pid: u32) -> Duration {
    let (mut pending, mut ticks) = (vec![pid], 0);
    while let Some(pid) = pending.pop() {
        ticks += read_ticks(pid).unwrap_or(0);
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let Ok(children) = fs::read_to_string(thread.path().join("children")) else { continue };
            pending.extend(children.split_whitespace().filter_map(|pid| pid.parse::<u32>().ok()));
        }
    }
    Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second())
}

/// Returns the clock ticks of a process, and of the children that it has waited for.
fn read_ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // These are the fields 14 to 17 of proc(5). The name in field 2 can contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(4);
    Some(times.filter_map(|ticks| ticks.parse::<u64>().ok()).sum())
}
