//! Finds the cgroup hierarchies in which the agent can create control groups, and converts the
//! resource limits of a container to the settings of cgroup v1 or v2.

#![expect(clippy::disallowed_methods, reason = "files of the kernel")]

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, io};

use tenon_entrypoint::ControlGroup;
use tenon_task::directories::{entries, unique_number, user};
use tenon_task::pod::Resources;

use super::{Limitation, delegation};

/// The directory in which the cgroup hierarchies are mounted.
pub const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The controllers that enforce the limits of containers.
pub const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// The prefix of the names of the control groups that launchers create.
const NAME_PREFIX: &str = "tenon-container-";
/// The length of the kernel's CPU quota period, in microseconds.
const CPU_PERIOD: i64 = 100_000;
/// The smallest CPU time per period that the kernel accepts, in microseconds.
const MIN_CPU_QUOTA: i64 = 1_000;
/// The minimum age at which an empty control group is removed. A younger group may belong to a
/// container that is about to start.
const MIN_REMOVAL_AGE: Duration = Duration::from_secs(60);
/// The files that contain the limits of a container on cgroup v2.
const V2_LIMIT_FILES: [&str; 5] =
    ["cpu.max", "cpu.weight", "memory.max", "memory.swap.max", "pids.max"];

/// Tenon's own group on cgroup v2. A process belongs to one group, so it is acquired only once.
static OWN_V2_GROUP: LazyLock<io::Result<PathBuf>> = LazyLock::new(delegation::acquire_group);

/// The cgroup hierarchies in which the agent can create control groups.
#[derive(Debug, Default)]
pub struct Hierarchies {
    usable: Vec<Hierarchy>,
    /// The reason why Tenon has no control group of its own on a machine with cgroup v2.
    failure: Option<String>,
}

#[derive(Debug)]
struct Hierarchy {
    /// The directory in which the control groups of containers are created.
    parent: PathBuf,
    controllers: Vec<&'static str>,
    is_v2: bool,
}

impl Hierarchies {
    /// Finds the hierarchies of this machine in which Tenon may create control groups. On cgroup
    /// v2, this can move the current process to another group.
    pub fn detect() -> Hierarchies {
        if !is_v2() {
            let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
            let find = |controller| find_v1(Path::new(CGROUP_ROOT), &membership, controller);
            let usable = CONTROLLERS.into_iter().filter_map(find).collect();
            return Hierarchies { usable, failure: None };
        }
        match &*OWN_V2_GROUP {
            Ok(parent) => {
                restore_limits(parent);
                Hierarchies { usable: vec![describe_v2(parent)], failure: None }
            }
            Err(error) => Hierarchies { usable: Vec::new(), failure: Some(error.to_string()) },
        }
    }

    fn has(&self, controller: &str) -> bool {
        self.usable.iter().any(|hierarchy| hierarchy.controllers.contains(&controller))
    }

    /// Returns whether the machine can enforce the CPU and memory limits of a container.
    pub fn can_enforce(&self, resources: &Resources) -> bool {
        (resources.memory.is_none() || self.has("memory"))
            && (resources.nano_cpus.is_none() || self.has("cpu"))
    }

    /// Returns a description of the limitation if this machine cannot enforce all kinds of resource
    /// limits.
    pub(super) fn limitation(&self) -> Option<Limitation> {
        let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|it| !self.has(it)).collect();
        if missing.is_empty() {
            return None;
        }
        let (reason, remedy) = if is_v2() {
            let reason = self.failure.as_deref();
            let remedy = delegation::remedy(reason.is_none());
            (reason.unwrap_or("Tenon's control group lacks these controllers"), remedy)
        } else {
            let remedy = match user() {
                0 => "make /sys/fs/cgroup writable, for example with a privileged container",
                _ => "run Tenon as root, or boot the machine with cgroup v2",
            };
            ("Tenon cannot create control groups", remedy.to_owned())
        };
        let problem =
            format!("steps run without limits for {}, because {reason}", missing.join(", "));
        Some(Limitation { feature: "limits", problem, remedy })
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
        self.usable.iter().map(group).collect()
    }

    /// Removes the empty control groups that killed launchers have left behind. Returns their
    /// number.
    pub fn remove_abandoned(&self) -> usize {
        let is_old = |entry: &fs::DirEntry| {
            let modified = entry.metadata().and_then(|found| found.modified());
            modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MIN_REMOVAL_AGE))
        };
        let ours = self.usable.iter().flat_map(|hierarchy| container_groups(&hierarchy.parent));
        // The kernel refuses to remove a control group that contains processes.
        ours.filter(is_old).filter(|entry| fs::remove_dir(entry.path()).is_ok()).count()
    }
}

/// Returns the path of the agent's own control group, relative to the root of its hierarchy.
/// `membership` is the content of `/proc/self/cgroup`. An empty `controller` selects cgroup v2.
pub fn own_group<'a>(membership: &'a str, controller: &str) -> Option<&'a str> {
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

fn is_v2() -> bool {
    Path::new(CGROUP_ROOT).join("cgroup.controllers").exists()
}

/// Returns the cgroup v2 hierarchy with the controllers that are enabled for the children of
/// `parent`.
fn describe_v2(parent: &Path) -> Hierarchy {
    let enabled = fs::read_to_string(parent.join("cgroup.subtree_control")).unwrap_or_default();
    let is_enabled = |name: &&str| enabled.split_whitespace().any(|other| other == *name);
    let controllers = CONTROLLERS.into_iter().filter(is_enabled).collect();
    Hierarchy { parent: parent.to_owned(), controllers, is_v2: true }
}

/// Restores the limits of the containers that an earlier agent has started below `parent`.
///
/// Before version 254, systemd cannot restart a service while controllers are enabled in its group.
/// `tenon-agent.service` then disables them when the agent exits, and the kernel forgets the
/// limits.
fn restore_limits(parent: &Path) {
    for group in container_groups(parent).map(|entry| entry.path()) {
        let mut buffer = [0; 1024];
        let Ok(length) =
            rustix::fs::getxattr(&group, ControlGroup::SETTINGS_ATTRIBUTE, &mut buffer)
        else {
            continue;
        };
        let saved = String::from_utf8_lossy(&buffer[..length]);
        let is_unlimited = fs::read_to_string(group.join("memory.max")).is_ok_and(|v| v == "max\n");
        if is_unlimited && saved.contains("memory.max=") {
            tracing::warn!(
                group = %group.display(),
                "a step had no limits while the agent restarted, and its memory limit now counts \
                 only new allocations; this does not happen with systemd 254 or later"
            );
        }
        // A privileged step can change the attribute, so only known limit files are written.
        let settings = saved.lines().filter_map(|line| line.split_once('='));
        for (name, value) in settings.filter(|(name, _)| V2_LIMIT_FILES.contains(name)) {
            let written = fs::write(group.join(name), value);
            // The group disappears when its container ends.
            if let Err(error) = written
                && !ControlGroup::is_optional_setting(name)
                && group.exists()
            {
                let group = group.display();
                tracing::warn!(%group, %error, "a running step has lost its limit {name}");
            }
        }
    }
}

/// Returns the control groups of containers in a directory.
fn container_groups(parent: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    let all = entries(parent).unwrap_or_default().into_iter();
    all.filter(|entry| entry.file_name().as_bytes().starts_with(NAME_PREFIX.as_bytes()))
}

/// Returns whether the current user can create control groups in a directory.
pub fn is_writable(directory: &Path) -> bool {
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
    let weight = resources.cpu_shares.map(cpu_weight);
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

/// Converts the CPU shares of cgroup v1 to a weight of cgroup v2, as container runtimes do. The
/// curve maps the minimum (2 to 1), the default (1024 to 100) and the maximum (262144 to 10000).
fn cpu_weight(shares: i64) -> i64 {
    let bits = (shares.clamp(2, 262_144) as f64).log2();
    10_f64.powf((bits * bits + 125.0 * bits - 126.0) / 612.0).ceil() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_of_one_cpu_has_the_default_weight() {
        let weights = [0, 2, 512, 1024, 2048, 262_144, i64::MAX].map(cpu_weight);
        assert_eq!(weights, [1, 1, 59, 100, 174, 10_000, 10_000]);
    }

    #[test]
    fn limits_are_converted_to_the_files_of_cgroup_v2() {
        let parent = tempfile::tempdir().unwrap();
        fs::write(parent.path().join("cgroup.subtree_control"), "cpu memory pids\n").unwrap();
        let usable = vec![describe_v2(parent.path())];
        let resources = Resources {
            nano_cpus: Some(500_000_000),
            memory: Some(1024),
            cpu_shares: Some(1024),
            default_memory: None,
        };
        let groups = Hierarchies { usable, failure: None }.groups(&resources, 100);
        assert_eq!(Path::new(&groups[0].path).parent(), Some(parent.path()));
        let files: Vec<&str> = groups[0].settings.iter().map(|(file, _)| file.as_str()).collect();
        assert_eq!(files, V2_LIMIT_FILES);
        let settings = groups[0].settings.iter().map(|(file, value)| format!("{file}={value}"));
        assert_eq!(
            settings.collect::<Vec<_>>().join(", "),
            "cpu.max=50000 100000, cpu.weight=100, memory.max=1024, memory.swap.max=0, pids.max=100"
        );
    }

    #[test]
    fn the_own_group_is_found_in_combined_hierarchies() {
        let membership = "4:cpu,cpuacct:/a/b\n3:cpuset:/c\n0::/d\n";
        let found = ["cpu", "", "memory"].map(|controller| own_group(membership, controller));
        assert_eq!(found, [Some("a/b"), Some("d"), None]);
    }
}
