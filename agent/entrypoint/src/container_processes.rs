//! Finds the processes of Docker and Podman containers without asking the daemon.

use std::fs;

/// Returns the IDs of all visible processes.
pub fn all() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns whether a process belongs to one of the containers in `ids`.
///
/// Docker and Podman name each container's cgroup after the container's ID.
#[must_use]
pub fn is_inside(pid: u32, ids: &[&str]) -> bool {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    ids.iter().any(|id| groups.contains(id))
}
