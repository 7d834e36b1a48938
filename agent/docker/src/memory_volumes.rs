//! Volumes in memory whose size is limited, for an `emptyDir` with `medium: Memory` and a
//! `sizeLimit`.
//!
//! The daemon mounts such a volume when the first container starts, and deletes its content when
//! none of the containers is running any more. Therefore, the container that runs longest also mounts
//! the volume.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use bollard::Docker;
use bollard::models::VolumeCreateRequest;
use tenon_confined::ConfinedDir;
use tenon_task::failure::Failure;
use tenon_task::pod::{Bind, PodPlan};

use super::labels;
use super::remote::remove_volume;
use crate::error::DockerFailure as _;

/// An attempt's in-memory Docker volumes, as a map from the local directory being replaced to the
/// volume name.
#[derive(Debug, Default)]
pub struct MemoryVolumes(BTreeMap<PathBuf, String>);

impl MemoryVolumes {
    /// Finds the attempt's size-limited directories that need an in-memory volume, and assigns each
    /// a volume name. `key` identifies the attempt.
    pub fn find(plan: &PodPlan, key: &str) -> MemoryVolumes {
        let binds = plan.containers().flat_map(|container| &container.binds);
        let limited = binds.filter(|bind| bind.size_limit.is_some());
        let name = |source: &Path| {
            let volume = source.file_name().unwrap_or_default().to_string_lossy();
            labels::container_name(key, &format!("memory-{volume}"))
        };
        MemoryVolumes(limited.map(|bind| (bind.source.clone(), name(&bind.source))).collect())
    }

    /// Returns the names of the Docker volumes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(String::as_str)
    }

    /// Creates the volumes in memory. They get the owner and the permissions of the directories
    /// that they replace.
    pub async fn create(
        &self,
        docker: &Docker,
        is_podman: bool,
        plan: &PodPlan,
        labels: &HashMap<String, String>,
    ) -> Result<(), Failure> {
        for (source, name) in &self.0 {
            let mut binds = plan.containers().flat_map(|container| &container.binds);
            let size = binds.find(|bind| bind.source == *source).and_then(|bind| bind.size_limit);
            let found = ConfinedDir::open(source)?.find(".")?.metadata;
            let options = format!(
                "{},mode={:o},uid={},gid={}",
                size_option(size.unwrap_or_default(), is_podman),
                found.permissions().mode() & 0o7777,
                found.uid(),
                found.gid()
            );
            let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", &options)];
            let options = options.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let mut options = HashMap::from(options);
            if is_podman {
                options.insert(crate::create::PODMAN_NO_COPY.to_owned(), String::new());
            }
            let request = VolumeCreateRequest {
                name: Some(name.clone()),
                driver: Some("local".to_owned()),
                driver_opts: Some(options),
                labels: Some(labels.clone()),
                ..VolumeCreateRequest::default()
            };
            let created = docker.create_volume(request).await;
            created.map_err(|error| {
                Failure::from_docker(&format!("cannot create the volume {name}"), &error)
            })?;
        }
        Ok(())
    }

    /// Returns the name of the volume that must be mounted instead of a directory.
    pub fn volume_for(&self, bind: &Bind) -> Option<String> {
        self.0.get(&bind.source).cloned()
    }

    /// Removes the volumes. All containers must have been removed before.
    pub async fn remove(&self, docker: &Docker) {
        for name in self.names() {
            remove_volume(docker, name).await;
        }
    }
}

/// Returns the mount option that limits a tmpfs to a number of bytes.
fn size_option(bytes: u64, is_podman: bool) -> String {
    if !is_podman {
        return format!("size={bytes}");
    }
    // Podman interprets the option `size` as a disk quota, which most file systems do not support.
    format!("nr_blocks={}", bytes.div_ceil(rustix::param::page_size() as u64))
}
