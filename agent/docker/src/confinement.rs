//! Detects the security systems of a Docker daemon's machine that are known to prevent steps from
//! starting.

use bollard::models::SystemInfo;

/// The explanation for Docker's snap, whose AppArmor profile conflicts with `no-new-privileges`.
const SNAP: &str = "this Docker is installed as a snap, which can forbid containers with \
    no-new-privileges; install Docker from a package, or use `--backend containers`";
/// The explanation for SELinux, which denies containers access to files without its labels.
const SELINUX: &str = "the engine uses SELinux, which can deny containers access to Tenon's \
    unlabelled files; set `label = false` in Podman's containers.conf or `\"selinux-enabled\": \
    false` in Docker's daemon.json, or use `--backend containers`";

/// Returns the name of the machine's security system with a remedy, or `None` if it has none that
/// is known to cause problems.
pub fn describe(machine: &SystemInfo) -> Option<&'static str> {
    let mut options = machine.security_options.iter().flatten();
    if machine.docker_root_dir.as_deref().is_some_and(|root| root.starts_with("/var/snap/")) {
        Some(SNAP)
    } else {
        options.any(|option| option.starts_with("name=selinux")).then_some(SELINUX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_snap_and_selinux_are_named() {
        for (root, option, expected) in [
            ("/var/snap/docker/common/var-lib-docker", "name=apparmor", Some(SNAP)),
            ("/var/lib/containers/storage", "name=selinux", Some(SELINUX)),
            ("/var/lib/docker", "name=apparmor", None),
        ] {
            let machine = SystemInfo {
                docker_root_dir: Some(root.to_owned()),
                security_options: Some(vec![option.to_owned()]),
                ..SystemInfo::default()
            };
            assert_eq!(describe(&machine), expected, "{root}");
        }
    }
}
