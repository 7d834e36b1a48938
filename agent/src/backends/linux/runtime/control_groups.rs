//! Finds the cgroup hierarchies in which the agent can create control groups, and converts the
//! resource limits of a container to the settings of cgroup v1 or v2.

#![expect(clippy::disallowed_methods, reason = "files of the kernel")]

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenon_entrypoint::ControlGroup;

use super::Limitation;
use crate::directories::{entries, unique_number, user};
use crate::pod::Resources;

const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The controllers that enforce the limits of containers.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// The prefix of the names of the control groups that launchers create.
const NAME_PREFIX: &str = "tenon-container-";
/// The length of the kernel's CPU quota period, in microseconds.
const CPU_PERIOD: i64 = 100_000;
/// The smallest CPU time per period that the kernel accepts, in microseconds.
const MIN_CPU_QUOTA: i64 = 1_000;
/// The minimum age at which an empty control group is removed. A younger group may belong to a
/// container that is about to start.
const MIN_REMOVAL_AGE: Duration = Duration::from_secs(60);

/// The cgroup hierarchies in which the agent can create control groups.
#[derive(Debug, Default)]
pub struct Hierarchies(Vec<Hierarchy>);

#[derive(Debug)]
struct Hierarchy {
    /// The directory in which the control groups of containers are created.
    parent: PathBuf,
    controllers: Vec<&'static str>,
    is_v2: bool,
}

impl Hierarchies {
    /// Finds the hierarchies of this machine that the current user can write to.
    pub fn detect() -> Hierarchies {
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let root = Path::new(CGROUP_ROOT);
        Hierarchies(match root.join("cgroup.controllers").exists() {
            true => find_v2(root, &membership).into_iter().collect(),
            false => CONTROLLERS.iter().filter_map(|it| find_v1(root, &membership, it)).collect(),
        })
    }

    fn has(&self, controller: &str) -> bool {
        self.0.iter().any(|hierarchy| hierarchy.controllers.contains(&controller))
    }

    /// Returns whether the machine can enforce the CPU and memory limits of a container.
    pub fn can_enforce(&self, resources: &Resources) -> bool {
        (resources.memory.is_none() || self.has("memory"))
            && (resources.nano_cpus.is_none() || self.has("cpu"))
    }

    /// Returns a description of the limitation if this machine cannot enforce all kinds of resource
    /// limits.
    pub fn limitation(&self) -> Option<Limitation> {
        let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|it| !self.has(it)).collect();
        let remedy = match (user(), Path::new(CGROUP_ROOT).join("cgroup.controllers").exists()) {
            (0, _) => "make /sys/fs/cgroup writable, for example with a privileged container",
            (_, true) => {
                "start Tenon with `systemd-run --user --scope`, and set `Delegate=cpu memory pids` \
                 for user@.service"
            }
            (_, false) => "run Tenon as root, or boot the machine with cgroup v2",
        };
        (!missing.is_empty()).then(|| Limitation {
            feature: "limits",
            problem: format!(
                "steps run without limits for {}, because Tenon cannot create control groups",
                missing.join(", ")
            ),
            remedy: remedy.to_owned(),
        })
    }

    /// Returns new control groups with the limits of one container. `pids_limit` is the maximum
    /// number of processes, or 0 for no limit.
    pub fn groups(&self, resources: &Resources, pids_limit: u32) -> Vec<ControlGroup> {
        let name = format!("{NAME_PREFIX}{}-{}", std::process::id(), unique_number());
        let group = |hierarchy: &Hierarchy| {
            let of =
                |controller: &&str| settings(controller, hierarchy.is_v2, resources, pids_limit);
            let all = hierarchy.controllers.iter().flat_map(of);
            ControlGroup {
                path: hierarchy.parent.join(&name).to_string_lossy().into_owned(),
                controller: if hierarchy.is_v2 { "" } else { hierarchy.controllers[0] }.to_owned(),
                settings: all.map(|(file, value)| (file.to_owned(), value)).collect(),
            }
        };
        self.0.iter().map(group).collect()
    }

    /// Removes the empty control groups that killed launchers have left behind. Returns their
    /// number.
    pub fn remove_abandoned(&self) -> usize {
        let is_old = |entry: &fs::DirEntry| {
            let modified = entry.metadata().and_then(|found| found.modified());
            modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MIN_REMOVAL_AGE))
        };
        let all = self.0.iter().flat_map(|it| entries(&it.parent).unwrap_or_default());
        let ours = all.filter(|it| it.file_name().as_bytes().starts_with(NAME_PREFIX.as_bytes()));
        // The kernel refuses to remove a control group that contains processes.
        ours.filter(is_old).filter(|entry| fs::remove_dir(entry.path()).is_ok()).count()
    }
}

/// Returns the path of the agent's own control group, relative to the root of its hierarchy.
/// `membership` is the content of `/proc/self/cgroup`. An empty `controller` selects cgroup v2.
fn own_group<'a>(membership: &'a str, controller: &str) -> Option<&'a str> {
    membership.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|it| it == controller).then(|| path.trim_start_matches('/'))
    })
}

/// Finds the cgroup v1 hierarchy of a controller. Container groups are created under the agent's
/// own group.
fn find_v1(root: &Path, membership: &str, controller: &'static str) -> Option<Hierarchy> {
    let top = root.join(controller);
    let own = top.join(own_group(membership, controller)?);
    // A container often has its own control group mounted as the top directory.
    let parent = if own.exists() { own } else { top };
    is_writable(&parent).then(|| Hierarchy { parent, controllers: vec![controller], is_v2: false })
}

/// Finds the cgroup v2 hierarchy. Container groups are created under the nearest ancestor that can
/// enable the controllers, because a group with processes cannot have children with limits.
fn find_v2(root: &Path, membership: &str) -> Option<Hierarchy> {
    let own = root.join(own_group(membership, "")?);
    let ancestors = own.ancestors().skip(usize::from(own != root));
    ancestors.take_while(|it| it.starts_with(root) && is_writable(it)).find_map(|parent| {
        let file = parent.join("cgroup.subtree_control");
        let enabled = fs::read_to_string(&file).ok()?;
        let enable = |name: &&str| {
            enabled.split_whitespace().any(|it| it == *name)
                || fs::write(&file, format!("+{name}")).is_ok()
        };
        // The kernel refuses `memory` if the group has processes. It would accept the others, but
        // the children of the group could then not contain processes.
        enable(&"memory").then(|| Hierarchy {
            parent: parent.to_owned(),
            controllers: CONTROLLERS.into_iter().filter(enable).collect(),
            is_v2: true,
        })
    })
}

fn is_writable(directory: &Path) -> bool {
    rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).is_ok()
}

/// Returns the cgroup files to write for one controller, with their values.
fn settings(
    controller: &str,
    is_v2: bool,
    resources: &Resources,
    pids_limit: u32,
) -> Vec<(&'static str, String)> {
    let text = |value: Option<i64>| value.map(|value| value.to_string());
    let quota = resources
        .nano_cpus
        .map(|nanos| (nanos.saturating_mul(CPU_PERIOD / 1_000) / 1_000_000).max(MIN_CPU_QUOTA));
    // Kubernetes maps the shares of cgroup v1 (2 to 262144) to weights (1 to 10000) in this way.
    let weight = resources.cpu_shares.map(|shares| 1 + (shares - 2) * 9_999 / 262_142);
    let memory = resources.memory;
    let any_memory = memory.or(resources.default_memory);
    let all = match (controller, is_v2) {
        ("cpu", true) => vec![
            ("cpu.max", quota.map(|quota| format!("{quota} {CPU_PERIOD}"))),
            ("cpu.weight", text(weight)),
        ],
        ("cpu", false) => {
            vec![("cpu.cfs_quota_us", text(quota)), ("cpu.shares", text(resources.cpu_shares))]
        }
        // A container with a memory limit cannot use swap.
        ("memory", true) => {
            vec![("memory.max", text(any_memory)), ("memory.swap.max", text(memory.map(|_| 0)))]
        }
        ("memory", false) => vec![
            ("memory.limit_in_bytes", text(any_memory)),
            ("memory.memsw.limit_in_bytes", text(memory)),
        ],
        _ => vec![("pids.max", (pids_limit > 0).then(|| pids_limit.to_string()))],
    };
    all.into_iter().filter_map(|(file, value)| Some((file, value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_v2_uses_the_parent_of_the_agents_group() {
        let root = tempfile::tempdir().unwrap();
        let parent = root.path().join("app.slice");
        fs::create_dir_all(parent.join("terminal.scope")).unwrap();
        fs::write(parent.join("cgroup.subtree_control"), "cpu memory pids\n").unwrap();
        let found = find_v2(root.path(), "0::/app.slice/terminal.scope\n").unwrap();
        assert_eq!(found.parent, parent);
        let resources = Resources {
            nano_cpus: Some(500_000_000),
            memory: Some(1024),
            cpu_shares: Some(1024),
            default_memory: None,
        };
        let groups = Hierarchies(vec![found]).groups(&resources, 100);
        let settings = groups[0].settings.iter().map(|(file, value)| format!("{file}={value}"));
        assert_eq!(
            settings.collect::<Vec<_>>().join(", "),
            "cpu.max=50000 100000, cpu.weight=39, memory.max=1024, memory.swap.max=0, pids.max=100"
        );
    }

    #[test]
    fn the_own_group_is_found_in_combined_hierarchies() {
        let membership = "4:cpu,cpuacct:/a/b\n3:cpuset:/c\n0::/d\n";
        let found = ["cpu", "", "memory"].map(|controller| own_group(membership, controller));
        assert_eq!(found, [Some("a/b"), Some("d"), None]);
    }
}
