//! The control groups below those of a container.
//!
//! If the agent is not root, root in a task is the user who owns the control groups. A container
//! that may mount them could then raise its own limits. It therefore runs in a subgroup, and cannot
//! see the group that limits it. Container engines in a step also create subgroups.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tenon_entrypoint::{ControlGroup, ImageLaunch, TaskUsers};

/// The subgroups to which Docker and systemd move all processes, before they create other groups.
const INIT_GROUPS: [&str; 2] = ["init", "init.scope"];

fn needs_subgroup(image: &ImageLaunch) -> bool {
    image.may_nest && image.task_users == TaskUsers::Nested
}

/// Returns the path of the control group that the container runs in and sees.
pub fn visible_path(image: &ImageLaunch, group: &ControlGroup) -> String {
    if needs_subgroup(image) { format!("{}/task", group.path) } else { group.path.clone() }
}

/// Creates the subgroups that a container needs, and moves this process into them.
pub fn create_and_join(image: &ImageLaunch) -> io::Result<()> {
    for group in image.control_groups.iter().filter(|_| needs_subgroup(image)) {
        let path = visible_path(image, group);
        fs::create_dir_all(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        fs::write(format!("{path}/cgroup.procs"), "0")?;
        // These copies of the limits only inform programs such as Java, so errors do not matter.
        for controller in
            ["+cpu", "+memory", "+pids"].iter().filter(|_| group.controller.is_empty())
        {
            let _ = fs::write(format!("{}/cgroup.subtree_control", group.path), controller);
        }
        for (name, value) in &group.settings {
            let _ = fs::write(format!("{path}/{name}"), value);
        }
    }
    Ok(())
}

/// Moves this process into the control groups of a running container.
pub fn join_running(image: &ImageLaunch) -> io::Result<()> {
    for group in &image.control_groups {
        let path = PathBuf::from(visible_path(image, group));
        let join = |path: &Path| fs::write(path.join("cgroup.procs"), "0");
        // In cgroup v2, a group that passes controllers to its subgroups cannot have processes.
        join(&path).or_else(|error| {
            INIT_GROUPS.iter().find_map(|name| join(&path.join(name)).ok()).ok_or(error)
        })?;
    }
    Ok(())
}

/// Removes the subgroups of a container that has ended, because a control group cannot be removed
/// while it has subgroups.
pub fn remove(image: &ImageLaunch) {
    for group in image.control_groups.iter().filter(|_| image.privileged || image.may_nest) {
        remove_below(Path::new(&group.path));
    }
}

fn remove_below(group: &Path) {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_below(&entry.path());
            // Errors are ignored, because an empty group uses no CPU time and very little memory.
            let _ = fs::remove_dir(entry.path());
        }
    }
}
