//! Determines how the Docker daemon maps the user IDs in containers to those of its machine.

use bollard::models::SystemInfo;

/// How user and group IDs in containers map to IDs on the Docker host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserMapping {
    /// Containers use the IDs of the machine.
    Identical,
    /// The daemon runs rootless, in its own user and network namespaces. Root in a container maps
    /// to the user who started the daemon.
    Rootless,
    /// The daemon has the option `userns-remap`, which moves all IDs of containers to another
    /// range.
    Remapped {
        /// The host group ID that group 0 in a container maps to.
        first_group: u32,
    },
}

impl UserMapping {
    /// Returns the mapping that a daemon uses. Podman always counts as rootless, because older
    /// versions do not report whether they are.
    pub fn detect(machine: &SystemInfo, is_podman: bool) -> UserMapping {
        let has_option =
            |name| machine.security_options.iter().flatten().any(|option| option.starts_with(name));
        if is_podman || has_option("name=rootless") {
            return UserMapping::Rootless;
        }
        if !has_option("name=userns") {
            return UserMapping::Identical;
        }
        // The name of the daemon's data directory consists of the first user ID and group ID.
        let directory = machine.docker_root_dir.as_deref().unwrap_or_default();
        let first_group = directory.rsplit('.').next().and_then(|id| id.parse().ok());
        UserMapping::Remapped { first_group: first_group.unwrap_or_default() }
    }

    /// Returns whether the daemon has the option `userns-remap`.
    pub fn is_remapped(self) -> bool {
        matches!(self, UserMapping::Remapped { .. })
    }

    /// Translates a group ID as seen in an ordinary container to the ID seen in the daemon's user
    /// namespace.
    pub fn daemon_group(self, group: u32) -> u32 {
        match self {
            UserMapping::Remapped { first_group } => first_group.saturating_add(group),
            UserMapping::Identical | UserMapping::Rootless => group,
        }
    }
}
