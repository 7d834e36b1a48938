//! Limits for the memory and the files of an attempt, which keep its machine usable.
//!
//! The kernel enforces memory limits, and the size of most volumes in memory. The agent measures
//! the other directories periodically, like the kubelet. Limits that nothing enforces cause a
//! warning.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenon_confined::{ConfinedDir, MAX_MEASURED_LEVELS};
use tenon_journal::output::format_size;
use tenon_tekton::k8s::Volume;
use tenon_tekton::pod::Pod;

use super::build::{MachineContext, VisibleFiles, Volumes};
use super::{ContainerPlan, PodDir, PodPlan, PodRefusal, StorageLimit, quantity};
use crate::policy::Policy;

/// The least memory that the default limit leaves for the agent and the operating system.
const MIN_RESERVED_BYTES: u64 = 256 << 20;
/// The most memory that the default limit leaves for the agent and the operating system.
const MAX_RESERVED_BYTES: u64 = 2 << 30;
/// The smallest default limit. Containers with less memory may not start.
const MIN_DEFAULT_BYTES: u64 = 64 << 20;
/// The minimum interval between two measurements of a directory.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum ratio of the interval to the duration of a measurement, for large directories.
const IDLE_FACTOR: u32 = 20;
/// The reason that Tekton reports if the kubelet has evicted a Pod.
const EVICTION_REASON: &str = "PodEvicted";

/// The memory that the containers of an attempt can use, in bytes. `None` stands for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The limit of each step and sidecar.
    container: Option<u64>,
    /// Whether the owner of the machine has set the limit.
    is_explicit: bool,
    /// The limit for all files that the attempt keeps in memory, except for volumes with a
    /// `sizeLimit`.
    files: Option<u64>,
}

impl MemoryBudget {
    /// Computes the budget on a machine with `machine` bytes of memory. `None` if this is unknown.
    pub fn new(policy: &Policy, machine: Option<u64>) -> MemoryBudget {
        let without_reserve = |total: u64| {
            total - (total / 10).clamp(MIN_RESERVED_BYTES, MAX_RESERVED_BYTES).min(total / 2)
        };
        let container = match policy.step_memory {
            Some(0) => return MemoryBudget::default(),
            Some(bytes) => Some(bytes),
            None => {
                let limits = machine.map(without_reserve).into_iter().chain(policy.total_memory);
                limits.min().map(|bytes| bytes.max(MIN_DEFAULT_BYTES))
            }
        };
        let files = container.into_iter().chain(machine.map(|total| total / 4)).min();
        MemoryBudget { container, is_explicit: policy.step_memory.is_some(), files }
    }

    /// Returns the size of an `emptyDir` in memory. Volumes without a `sizeLimit` get equal shares.
    /// Volumes with a `sizeLimit` shrink in proportion if their sum exceeds the limit of a step.
    pub(super) fn volume_size(&self, pod: &Pod, volume: &Volume) -> Option<u64> {
        match requested_size(volume) {
            Some(bytes) => {
                let in_memory = pod.volumes.iter().filter(|other| is_in_memory(other));
                let total: u128 = in_memory.filter_map(requested_size).map(u128::from).sum();
                let allowed = self.container.map_or(total, u128::from).min(total);
                let share = (u128::from(bytes) * allowed).checked_div(total);
                Some(share.and_then(|share| u64::try_from(share).ok()).unwrap_or(bytes).max(1))
            }
            None => {
                let sharing = pod.volumes.iter().filter(|other| is_in_memory(other));
                let sharing = sharing.filter(|other| requested_size(other).is_none());
                Some(self.files? / sharing.count().max(1) as u64)
            }
        }
    }

    /// Limits the memory of a container to the maximum that the agent allows. Returns a warning if
    /// the Task has asked for a higher limit.
    fn limit_container(&self, plan: &mut ContainerPlan, command: &str) -> Option<String> {
        let allowed = i64::try_from(self.container?).ok()?;
        let resources = &mut plan.resources;
        match resources.memory {
            Some(own) if own <= allowed => {}
            Some(_) => {
                resources.memory = Some(allowed);
                return Some(format!(
                    "the memory limit of {} is lowered to {} MiB, the maximum on this machine; \
                     change the maximum with `{command} --step-memory-mib`",
                    plan.container,
                    allowed >> 20
                ));
            }
            None if self.is_explicit => resources.memory = Some(allowed),
            None => resources.default_memory = Some(allowed),
        }
        None
    }
}

/// Returns the memory of this machine in bytes, or that of the container in which the agent runs.
#[expect(clippy::disallowed_methods, reason = "files of the kernel")]
pub fn machine_memory() -> Option<u64> {
    let info = std::fs::read_to_string("/proc/meminfo").ok()?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let total = total.split_whitespace().next()?.parse::<u64>().ok()? << 10;
    let files = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let read = |file: &&str| std::fs::read_to_string(file).ok()?.trim().parse().ok();
    files.iter().filter_map(read).chain([total]).min()
}

/// Each file in memory counts at least this many bytes, so that empty files cannot use up the inodes
/// that all tasks share.
const MEMORY_ENTRY_BYTES: u64 = 4 << 10;

/// The maximum size of a directory that the agent measures periodically.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SizeLimit {
    directory: PathBuf,
    bytes: u64,
    /// The minimum size that each file counts as.
    #[serde(default)]
    min_entry_bytes: u64,
    /// The cause that the user sees if the directory is too large.
    message: String,
}

impl SizeLimit {
    /// Returns the same limit for the corresponding directory below `to`, or `None` if this
    /// directory is not below `from`.
    pub fn relocated(&self, from: &Path, to: &Path) -> Option<SizeLimit> {
        let directory = to.join(self.directory.strip_prefix(from).ok()?);
        Some(SizeLimit { directory, ..self.clone() })
    }

    /// Waits until the directory is too large, and returns the reason for stopping `subject`, which
    /// is "task" or "shell".
    pub async fn wait_until_exceeded(&self, subject: &str) -> PodRefusal {
        repeat_until_failure(|| self.check(subject)).await
    }

    /// Measures the directory once. If it is too large, returns the reason for stopping `subject`.
    pub async fn check(&self, subject: &str) -> Result<(), PodRefusal> {
        let (directory, minimum) = (self.directory.clone(), self.min_entry_bytes);
        let measure = move || ConfinedDir::open(&directory).map(|open| open.charged_bytes(minimum));
        let cause = match tokio::task::spawn_blocking(measure).await {
            Ok(Ok(u64::MAX)) => format!(
                "a volume with a size limit has more than {MAX_MEASURED_LEVELS} levels of directories"
            ),
            Ok(Ok(bytes)) if bytes > self.bytes => self.message.clone(),
            _ => return Ok(()),
        };
        Err(eviction(subject, &cause))
    }
}

/// Returns the reason for stopping `subject`, whose files have exceeded a limit.
pub(super) fn eviction(subject: &str, cause: &str) -> PodRefusal {
    let message = format!("the {subject} was stopped, because {cause}");
    PodRefusal { reason: EVICTION_REASON, message }
}

/// Repeats a measurement until it fails. The longer it takes, the less often it runs.
pub(super) async fn repeat_until_failure<F>(check: impl Fn() -> F) -> PodRefusal
where
    F: Future<Output = Result<(), PodRefusal>>,
{
    let mut interval = MEASURE_INTERVAL;
    loop {
        tokio::time::sleep(interval).await;
        let start = Instant::now();
        if let Err(refusal) = check().await {
            return refusal;
        }
        interval = MEASURE_INTERVAL.max(start.elapsed() * IDLE_FACTOR);
    }
}

/// Adds the limits of the machine and of the volumes to a plan. Fails if the task needs a device, or
/// has a `sizeLimit` that cannot be enforced.
pub(super) fn apply(
    plan: &mut PodPlan,
    dir: &PodDir,
    machine: &MachineContext,
    pod: &Pod,
    locations: &Volumes,
) -> Result<(), PodRefusal> {
    check_no_devices(pod)?;
    let (budget, command) = (machine.memory, machine.policy.command);
    for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
        plan.warnings.extend(budget.limit_container(container, command));
    }
    plan.storage_limit = StorageLimit::find(plan, dir, machine, pod, locations);
    let can_measure = machine.visible_files != VisibleFiles::Copies;
    let mut requested_memory = 0_u64;
    for volume in &pod.volumes {
        let (Some(bytes), Some(location)) = (requested_size(volume), locations.get(&volume.name))
        else {
            continue;
        };
        let name = &volume.name;
        if location.size_limit.is_none() && !can_measure {
            return Err(refusal(format!(
                "cannot enforce the sizeLimit of the volume \"{name}\", because the Docker daemon is \
                 on another machine: remove the limit, or run the task on another agent"
            )));
        }
        if location.size_limit.is_none() && is_in_memory(volume) {
            plan.warnings.push(format!(
                "the sizeLimit of the volume \"{name}\" is only checked every few seconds, because \
                 the task uses subPath, breakpoints, artifacts or test reports"
            ));
        }
        if is_in_memory(volume) {
            requested_memory = requested_memory.saturating_add(bytes);
        }
        let message =
            format!("the volume \"{name}\" has exceeded its sizeLimit of {}", format_size(bytes));
        let limit =
            SizeLimit { directory: location.source.clone(), bytes, min_entry_bytes: 0, message };
        plan.size_limits.extend(can_measure.then_some(limit));
    }
    if let Some(files) = budget.files.filter(|_| can_measure && dir.private_in_memory()) {
        let bytes = files.saturating_add(requested_memory.min(budget.container.unwrap_or(0)));
        let message = format!(
            "it keeps more than {} of files in memory; use a volume on the disk, set a sizeLimit, or \
             change `{command} --step-memory-mib`",
            format_size(bytes)
        );
        plan.size_limits.push(SizeLimit {
            directory: dir.private().to_owned(),
            bytes,
            min_entry_bytes: MEMORY_ENTRY_BYTES,
            message,
        });
    }
    Ok(())
}

/// Fails if a container has a limit for a device, such as a GPU. Validation refuses such limits, but
/// does not see the reruns of runs from earlier releases.
fn check_no_devices(pod: &Pod) -> Result<(), PodRefusal> {
    let steps = pod.steps.iter().map(|step| &step.compute_resources);
    let all = steps.chain(pod.sidecars.iter().map(|sidecar| &sidecar.compute_resources));
    let device = all.flat_map(|resources| &resources.limits).find(|(name, count)| {
        !["cpu", "memory", "ephemeral-storage"].contains(&name.as_str()) && count.0 != "0"
    });
    device.map_or(Ok(()), |(name, _)| {
        Err(refusal(format!("Tenon cannot provide the resource {name:.80}: remove its limit")))
    })
}

fn refusal(message: String) -> PodRefusal {
    PodRefusal { reason: "CreateContainerConfigError", message }
}

/// Returns whether a volume is an `emptyDir` in memory.
pub(super) fn is_in_memory(volume: &Volume) -> bool {
    volume.empty_dir.as_ref().is_some_and(|empty_dir| empty_dir.medium == "Memory")
}

/// Returns the `sizeLimit` of an `emptyDir` in bytes. As in Kubernetes, 0 stands for no limit.
pub(super) fn requested_size(volume: &Volume) -> Option<u64> {
    let limit = quantity::units(&volume.empty_dir.as_ref()?.size_limit.as_ref()?.0)?;
    u64::try_from(limit).ok().filter(|&bytes| bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_needs_a_device_is_refused() {
        let check = |limits: serde_json::Value| {
            let step = serde_json::json!({"computeResources": {"limits": limits}});
            let steps = vec![serde_json::from_value(step).unwrap()];
            check_no_devices(&Pod { steps, ..Pod::default() }).map_err(|refusal| refusal.message)
        };
        assert_eq!(check(serde_json::json!({"cpu": "1", "nvidia.com/gpu": "0"})), Ok(()));
        let message = check(serde_json::json!({"nvidia.com/gpu": "1"})).unwrap_err();
        assert!(message.contains("cannot provide the resource nvidia.com/gpu"), "{message}");
    }

    #[test]
    fn the_default_limit_leaves_memory_for_the_agent() {
        let limit = |machine: u64, step: Option<u64>, total: Option<u64>| {
            let bytes = |mib: u64| mib << 20;
            let policy = Policy {
                step_memory: step.map(bytes),
                total_memory: total.map(bytes),
                ..Policy::default()
            };
            MemoryBudget::new(&policy, Some(bytes(machine))).container.map(|bytes| bytes >> 20)
        };
        assert_eq!(limit(400, None, None), Some(200));
        assert_eq!(limit(1_024, None, None), Some(768));
        assert_eq!(limit(10_000, None, None), Some(9_000));
        assert_eq!(limit(65_536, None, None), Some(63_488));
        assert_eq!(limit(10_000, None, Some(512)), Some(512));
        assert_eq!(limit(10_000, None, Some(20_000)), Some(9_000));
        assert_eq!(limit(10_000, Some(9_900), Some(512)), Some(9_900));
        assert_eq!(limit(10_000, Some(0), Some(512)), None);
    }
}
