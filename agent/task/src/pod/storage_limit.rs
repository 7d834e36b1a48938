//! Enforces the `ephemeral-storage` limits of an attempt, by periodic measurement like the kubelet.
//!
//! Each limit applies to the changes that its container makes to its image. Their sum applies to
//! the changes of all containers and to the `emptyDir` volumes on the disk together.

use std::path::PathBuf;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tenon_confined::ConfinedDir;
use tenon_journal::output::format_size;
use tenon_tekton::k8s::{ResourceRequirements, Volume};
use tenon_tekton::pod::Pod;

use super::build::{MachineContext, Volumes};
use super::limits::{eviction, repeat_until_failure};
use super::{PodDir, PodPlan, PodRefusal, quantity};
use crate::containers::Containers;

/// The `ephemeral-storage` limits of an attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StorageLimit {
    /// The name and the limit in bytes of each container of the backend. 0 stands for no limit.
    containers: Vec<(String, u64)>,
    /// The `emptyDir` volumes on the disk, including those that Tekton adds.
    directories: Vec<PathBuf>,
}

impl StorageLimit {
    /// Returns the limits of a Pod, or `None` if it has none.
    pub(super) fn find(
        plan: &PodPlan,
        dir: &PodDir,
        machine: &MachineContext,
        pod: &Pod,
        locations: &Volumes,
    ) -> Option<StorageLimit> {
        let steps = pod.steps.iter().map(|step| requested_bytes(&step.compute_resources));
        let sidecars = pod.sidecars.iter().map(|one| requested_bytes(&one.compute_resources));
        let limits = plan.containers().zip(steps.chain(sidecars));
        limits.clone().find(|(_, bytes)| *bytes > 0)?;
        let owners = plan.containers().filter(|one| plan.container_of(one) == one.container);
        // Steps that share a container also share their limits.
        let containers = owners.map(|owner| {
            let members =
                limits.clone().filter(|(one, _)| plan.container_of(one) == owner.container);
            (owner.container.clone(), sum(members.map(|(_, bytes)| bytes)))
        });
        // Prepared volumes are copies of workspaces.
        let empty_dir = |volume: &Volume| {
            let source = &locations.get(&volume.name)?.source;
            let is_counted = *source == dir.volume(&volume.name)
                && !machine.prepared_volumes.contains_key(&volume.name);
            is_counted.then(|| source.clone())
        };
        let mut directories = vec![dir.workspace(), dir.home(), dir.results(), dir.artifacts()];
        directories.extend(pod.volumes.iter().filter_map(empty_dir));
        Some(StorageLimit { containers: containers.collect(), directories })
    }

    /// Returns the error of a backend that cannot measure the files. `why` includes the remedy.
    pub fn refusal(why: &str) -> PodRefusal {
        PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!("cannot enforce the ephemeral-storage limit of this task: {why}"),
        }
    }

    /// Waits until the attempt has exceeded a limit, and returns the reason for stopping it.
    pub(crate) async fn wait_until_exceeded(&self, containers: &impl Containers) -> PodRefusal {
        let check = || async {
            let layers = (0..self.containers.len()).map(|index| containers.changed_bytes(index));
            let volumes = measure_directories(self.directories.clone());
            let (layers, volumes) = tokio::join!(join_all(layers), volumes);
            self.find_excess(&layers, volumes).map_or(Ok(()), |cause| Err(eviction("task", &cause)))
        };
        repeat_until_failure(check).await
    }

    /// Describes the limit that is exceeded, given the bytes of each container and of all volumes.
    fn find_excess(&self, layers: &[u64], volumes: u64) -> Option<String> {
        let mut containers = self.containers.iter().zip(layers);
        let too_large = containers.find(|((_, limit), used)| *limit > 0 && *used > limit);
        if let Some(((name, limit), _)) = too_large {
            let limit = format_size(*limit);
            return Some(format!("{name} has exceeded its ephemeral-storage limit of {limit}"));
        }
        let limit = sum(self.containers.iter().map(|(_, limit)| *limit));
        (sum(layers.iter().copied().chain([volumes])) > limit).then(|| {
            format!(
                "its containers and emptyDir volumes have exceeded {}, the sum of its \
                 ephemeral-storage limits",
                format_size(limit)
            )
        })
    }
}

/// Returns the disk usage of some directories in bytes. Missing directories count as empty.
pub async fn measure_directories(directories: Vec<PathBuf>) -> u64 {
    let measure = move || {
        let opened = directories.iter().filter_map(|path| ConfinedDir::open(path).ok());
        sum(opened.map(|directory| directory.charged_bytes(0)))
    };
    tokio::task::spawn_blocking(measure).await.unwrap_or(0)
}

fn requested_bytes(resources: &ResourceRequirements) -> u64 {
    let limit = resources.limits.get("ephemeral-storage").and_then(|it| quantity::units(&it.0));
    limit.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0)
}

fn sum(bytes: impl Iterator<Item = u64>) -> u64 {
    bytes.fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_container_has_its_limit_and_the_task_has_their_sum() {
        let containers = [("step-a", 100), ("step-b", 0), ("sidecar-c", 50)];
        let containers = containers.map(|(name, bytes)| (name.to_owned(), bytes)).to_vec();
        let limit = StorageLimit { containers, directories: Vec::new() };
        assert_eq!(limit.find_excess(&[100, 20, 10], 20), None);
        assert!(limit.find_excess(&[0, 0, 51], 0).unwrap().starts_with("sidecar-c"));
        assert!(limit.find_excess(&[0, 151, 0], 0).unwrap().contains("the sum"));
        assert!(limit.find_excess(&[100, 0, 0], 51).unwrap().contains("the sum"));
    }
}
