//! The control groups of a privileged container in the cgroup v1 hierarchies that enforce none of
//! its limits. A container engine in the container creates its own groups in all hierarchies.

#![expect(clippy::disallowed_methods, reason = "files of the kernel")]

use std::fs;
use std::path::Path;

use tenon_entrypoint::ControlGroup;

const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The settings that a new group must copy from its parent before it accepts processes.
const INHERITED_SETTINGS: [&str; 2] = ["cpuset.cpus", "cpuset.mems"];

/// Returns a group in each writable cgroup v1 hierarchy that contains none of the `limiting`
/// groups.
pub fn groups(limiting: &[ControlGroup]) -> Vec<ControlGroup> {
    let Some(name) = limiting.first().and_then(|group| Path::new(&group.path).file_name()) else {
        return Vec::new();
    };
    let is_used = |controller: &str| limiting.iter().any(|group| group.controller == controller);
    let group = |line: &str| {
        let (controllers, own_path) = line.split_once(':')?.1.split_once(':')?;
        if controllers.is_empty() || controllers.split(',').any(is_used) {
            return None;
        }
        let controller = controllers.trim_start_matches("name=").to_owned();
        let top = Path::new(CGROUP_ROOT).join(&controller);
        let own = top.join(own_path.trim_start_matches('/'));
        // A container often has its own control group mounted as the top directory.
        let parent = if own.exists() { own } else { top };
        rustix::fs::access(&parent, rustix::fs::Access::WRITE_OK).ok()?;
        let inherit =
            |file: &str| Some((file.to_owned(), fs::read_to_string(parent.join(file)).ok()?));
        let settings = INHERITED_SETTINGS.into_iter().filter_map(inherit).collect();
        Some(ControlGroup { path: parent.join(name).to_str()?.to_owned(), controller, settings })
    };
    let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    membership.lines().filter_map(group).collect()
}
