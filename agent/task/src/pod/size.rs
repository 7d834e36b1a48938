//! Limits the number of containers, volumes and mounts in a Pod, and the lists that its
//! containers copy.

use tenon_tekton::budget::{Budget, MAX_SIZE};
use tenon_tekton::pod::Pod;

use super::plan::ContainerPlan;
use super::refusal::PodRefusal;

/// Maximum number of steps and sidecars of a task. Their containers all exist at the same time.
const MAX_CONTAINERS: usize = 256;
/// Maximum number of volumes of a task, including its workspaces.
const MAX_VOLUMES: usize = 256;
/// Maximum number of mounts in one container. Caches and inputs compare all mounts with each other.
const MAX_CONTAINER_MOUNTS: usize = 256;
/// Maximum number of mounts in all containers.
const MAX_MOUNTS: usize = 4096;
/// Maximum total length in bytes of the mount paths of one container.
const MAX_MOUNT_PATH_BYTES: usize = 32 << 10;

/// Fails if a Pod has too many containers, volumes or mounts.
pub(super) fn check_size(pod: &Pod) -> Result<(), PodRefusal> {
    let steps = pod.steps.iter().map(|step| &step.volume_mounts);
    let mounts = steps.chain(pod.sidecars.iter().map(|sidecar| &sidecar.volume_mounts));
    let counts = mounts.clone().map(Vec::len);
    let path_bytes = mounts.map(|all| all.iter().map(|mount| mount.mount_path.len()).sum());
    let sizes = [
        (counts.clone().count(), MAX_CONTAINERS, "steps and sidecars"),
        (pod.volumes.len(), MAX_VOLUMES, "volumes"),
        (counts.clone().max().unwrap_or(0), MAX_CONTAINER_MOUNTS, "mounts in one container"),
        (counts.sum(), MAX_MOUNTS, "mounts in all containers"),
        (
            path_bytes.max().unwrap_or(0),
            MAX_MOUNT_PATH_BYTES,
            "bytes of mount paths in one container",
        ),
    ];
    let Some((size, limit, what)) = sizes.into_iter().find(|(size, limit, _)| size > limit) else {
        return Ok(());
    };
    let message = format!("the task has {size} {what}, but the limit is {limit}; split the task");
    Err(PodRefusal { reason: "PodCreationFailed", message })
}

/// Charges the lists that a container has copied from its Pod.
pub(super) fn charge_copies(budget: &Budget, plan: &ContainerPlan) -> Result<(), PodRefusal> {
    let copies = (&plan.binds, &plan.spec.results, &plan.identity.groups);
    budget.charge(&copies).map_err(|_| PodRefusal {
        reason: "PodCreationFailed",
        message: format!(
            "the mounts, result names and groups of all steps and sidecars exceed the limit of {} \
             MiB; split the task",
            MAX_SIZE >> 20
        ),
    })
}
