//! Explains to the user which resource limits of a container the Docker daemon ignores.
//!
//! A daemon that cannot use cgroups, such as many rootless daemons, creates the container without
//! the limits and returns warnings.

use bollard::models::HostConfig;

/// Returns a warning for each limit in `requested` that the daemon's `warnings` say it has dropped.
/// `container` is the name of the step or sidecar.
pub fn describe(container: &str, requested: &HostConfig, warnings: &[String]) -> Vec<String> {
    let limits = [
        ("CPU", requested.cpu_quota.is_some(), "cpu cfs"),
        ("memory", requested.memory.is_some(), "memory limit"),
    ];
    let describe_limit = |(resource, is_set, keyword): (&str, bool, &str)| {
        let mut warnings = warnings.iter().filter(|_| is_set);
        let reason = warnings.find(|warning| warning.to_lowercase().contains(keyword))?;
        Some(format!("warning: the {resource} limit of {container} has no effect: {reason}"))
    };
    limits.into_iter().filter_map(describe_limit).collect()
}
