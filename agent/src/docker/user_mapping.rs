//! Determines how the Docker daemon maps the user IDs in containers to those of its machine.

use bollard::models::SystemInfo;

/// The relation between the user and group IDs in containers and those of the daemon's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserMapping {
    /// Containers use the IDs of the machine.
    Identical,
    /// The daemon itself runs in a user namespace and has its own network. The user root in a
    /// container is the user who has started the daemon.
    Rootless,
    /// The daemon has the option `userns-remap`, which moves all IDs of containers to another
    /// range.
    Remapped {
        /// The ID that the group 0 of a container has on the machine.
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

    /// Converts the ID of a group in a normal container to its ID in a container that uses the user
    /// namespace of the daemon.
    pub fn daemon_group(self, group: u32) -> u32 {
        match self {
            UserMapping::Remapped { first_group } => first_group.saturating_add(group),
            UserMapping::Identical | UserMapping::Rootless => group,
        }
    }
}
