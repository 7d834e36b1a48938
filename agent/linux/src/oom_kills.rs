//! Detects that the kernel has killed a step of the host backend for lack of memory.
//!
//! These steps have no control groups of their own, so the kernel counts their kills in the group
//! of the agent. A step that ends by a signal is assigned one of the kills since its start.

#![expect(clippy::disallowed_methods, reason = "files of the kernel")]

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use tenon_entrypoint::ControlGroup;

use super::runtime::control_groups::{CGROUP_ROOT, own_group};

/// The value of the kernel's counter up to which kills were assigned to steps of this process.
static ASSIGNED_KILLS: AtomicU64 = AtomicU64::new(0);

/// The kernel's count of out-of-memory kills at the start of a container.
pub struct OomBaseline(Option<u64>);

impl OomBaseline {
    /// Reads the current count.
    pub fn now() -> OomBaseline {
        OomBaseline(count_kills())
    }

    /// Returns whether a kill since the baseline explains why a container has ended by a signal.
    /// Each kill explains the end of only one container.
    pub fn claim_kill(&self) -> bool {
        self.0.zip(count_kills()).is_some_and(|(start, now)| claim(&ASSIGNED_KILLS, start, now))
    }
}

fn claim(assigned: &AtomicU64, start: u64, now: u64) -> bool {
    let next = |assigned: u64| Some(assigned.max(start) + 1).filter(|next| *next <= now);
    assigned.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
}

/// Returns the number of kills in the innermost group that contains this process and counts them.
fn count_kills() -> Option<u64> {
    let membership = fs::read_to_string("/proc/self/cgroup").ok()?;
    let root = Path::new(CGROUP_ROOT);
    let group = match own_group(&membership, "memory") {
        Some(group) => root.join("memory").join(group),
        None => root.join(own_group(&membership, "")?),
    };
    let mut groups = group.ancestors().take_while(|group| group.starts_with(root));
    groups.find_map(|group| ControlGroup::count_oom_kills(group.to_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_explains_the_end_of_one_step_that_was_running() {
        let assigned = AtomicU64::new(0);
        assert!(!claim(&assigned, 5, 5), "the kills happened before the step started");
        assert!(claim(&assigned, 5, 7));
        assert!(claim(&assigned, 5, 7));
        assert!(!claim(&assigned, 5, 7), "both kills belong to other steps");
    }
}
