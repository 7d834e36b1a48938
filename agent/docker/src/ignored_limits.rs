//! Explains to the user which resource limits of a container the Docker daemon ignores.
//!
//! A daemon that cannot use cgroups, such as many rootless daemons, creates the container without
//! the limits. Some versions of Docker return no warning about this.

use bollard::models::SystemInfo;
use tenon_task::pod::ContainerPlan;

/// Returns a warning for each limit of a container that the daemon's machine does not support.
pub fn find(plan: &ContainerPlan, machine: &SystemInfo) -> Vec<String> {
    let limits = [
        ("CPU", plan.resources.nano_cpus.is_some(), machine.cpu_cfs_quota),
        ("memory", plan.resources.memory.is_some(), machine.memory_limit),
    ];
    let ignored =
        limits.into_iter().filter(|&(_, is_set, support)| is_set && support == Some(false));
    let describe = |(resource, _, _): (&str, bool, Option<bool>)| {
        format!(
            "warning: the {resource} limit of {} has no effect, because the Docker daemon cannot \
             enforce such limits; `docker info` shows the details",
            plan.container
        )
    };
    ignored.map(describe).collect()
}
