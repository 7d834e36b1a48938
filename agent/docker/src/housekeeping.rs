//! Housekeeping for the Docker backend. It removes containers and files of the agent that are no
//! longer needed, and deletes images if the disk is nearly full.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::PoisonError;

use bollard::models::ContainerSummary;
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListImagesOptions, RemoveImageOptions,
};
use tenon_task::clock::now_ms;
use tenon_task::housekeeping::disk::{Disk, images_below};
use tenon_task::housekeeping::images::{LocalImage, removable_images};
use tenon_task::housekeeping::{DataInUse, claims};
use tenon_task::pod::PodDir;

use super::file_access::FileAccess;
use super::{DockerBackend, error, labels};

/// The value of
/// [`HousekeepingOptions::image_high`](tenon_task::housekeeping::HousekeepingOptions::image_high) that
/// disables image cleanup, even on a full disk.
const CLEANUP_DISABLED: u8 = 100;

impl DockerBackend {
    /// Returns the directories in which the Docker daemon stores images and all other data.
    /// Directories that are not visible on this machine are omitted.
    #[expect(clippy::disallowed_methods, reason = "directories of the daemon")]
    pub(super) async fn storage_directories(&self) -> Vec<PathBuf> {
        if self.file_access != FileAccess::Same {
            return Vec::new();
        }
        let info = self.docker.info().await.unwrap_or_default();
        let Some(root) = info.docker_root_dir.map(PathBuf::from) else { return Vec::new() };
        let containerd = info.containerd.and_then(|containerd| containerd.address);
        let driver = info.driver_status.unwrap_or_default();
        let images = images_below(&root, &driver, containerd.as_deref());
        [images, root].into_iter().filter(|root| root.is_dir()).collect()
    }

    /// Removes containers, files and images that are no longer needed. Returns a log message for
    /// each action.
    pub(super) async fn run_housekeeping_pass(&self, needed: &DataInUse) -> Vec<String> {
        let mut done = Vec::new();
        let orphans = self.remove_orphans(needed).await;
        if orphans > 0 {
            done.push(format!("removed {orphans} containers and directories of unknown attempts"));
        }
        if let Some(remote_files) = &self.remote_files {
            remote_files.keep_helper_running().await;
            match self.remove_abandoned().await {
                Ok(0) => {}
                Ok(count) => {
                    done.push(format!("removed {count} containers and volumes of dead agents"));
                }
                Err(error) => tracing::warn!(%error, "cannot search for data of dead agents"),
            }
        }
        let house = &self.options.house;
        for dir in claims::removable_claims(self.runs_dir(), needed, house.keep_claims).await {
            if let Some(remote_files) = &self.remote_files {
                remote_files.remove(&[&dir]).await;
            }
            match self.tree_remover.remove(&dir).await {
                Ok(()) => {
                    done.push(format!("removed unused claims: {}", dir.display()));
                }
                Err(error) => {
                    tracing::warn!(path = %dir.display(), %error, "cannot remove unused claims");
                }
            }
        }
        done.extend(self.remove_unused_images().await);
        done
    }

    async fn remove_orphans(&self, needed: &DataInUse) -> usize {
        let me = self.options.owner.name();
        let filters = HashMap::from([("label", vec![format!("{}={me}", labels::OWNER)])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        let containers = match self.docker.list_containers(Some(options)).await {
            Ok(containers) => containers,
            Err(error) => {
                tracing::warn!(%error, "cannot list the containers of this agent");
                return 0;
            }
        };
        let directories = PodDir::keys(&self.options.data_dir, &self.options.owner);
        // Containers without a key are helpers of the agent and belong to no attempt.
        let key_of = |container: &ContainerSummary| {
            let labels = container.labels.as_ref()?;
            labels.get(labels::KEY).cloned()
        };
        let there = containers.iter().filter_map(key_of).chain(directories.iter().cloned());
        let orphans = {
            let mut orphans = self.orphans.lock().unwrap_or_else(PoisonError::into_inner);
            orphans.find(there, &needed.attempts)
        };
        let mut removed = 0;
        for container in
            containers.iter().filter(|it| key_of(it).is_some_and(|key| orphans.contains(&key)))
        {
            let id = container.id.as_deref().unwrap_or_default();
            match self.remove_container(id).await {
                Ok(()) => removed += 1,
                Err(error) if matches!(error::http_status(&error), Some(404 | 409)) => {}
                Err(error) => tracing::warn!(%id, %error, "cannot remove a container"),
            }
        }
        for key in directories.iter().filter(|key| orphans.contains(*key)) {
            let Ok(dir) = PodDir::of(&self.options.data_dir, key) else { continue };
            self.remove_directories(&dir).await;
            removed += 1;
        }
        removed
    }

    /// Deletes unused images if the disk is nearly full, until enough space is free. Returns a log
    /// message if images were deleted.
    async fn remove_unused_images(&self) -> Option<String> {
        let house = &self.options.house;
        let root = self.storage_directories().await.into_iter().next()?;
        let used = || Disk::for_path(&root).ok().map(|disk| disk.used_percent());
        let images = self.known_images().await.ok()?;
        let there: BTreeSet<String> = images.iter().map(|image| image.id.clone()).collect();
        let record = {
            let mut record = self.images.usage();
            if let Err(error) = record.save(|id| there.contains(id)) {
                tracing::warn!(%error, "cannot store which images were used");
            }
            record.used().clone()
        };
        if house.image_high >= CLEANUP_DISABLED || used()? < house.image_high {
            return None;
        }
        let mut removed = 0;
        for image in removable_images(images, &record, &house.keep_images, now_ms()) {
            if used()? <= house.image_low {
                break;
            }
            removed += usize::from(self.remove_image(&image).await);
        }
        let percent = used()?;
        Some(format!(
            "removed {removed} images; the disk of {} is {percent} % full",
            root.display()
        ))
    }

    async fn known_images(&self) -> Result<Vec<LocalImage>, bollard::errors::Error> {
        let containers = ListContainersOptionsBuilder::default().all(true).build();
        let images = self.docker.list_images(None::<ListImagesOptions>).await?;
        // Containers are listed after the images, so that images which are used in the meantime are
        // not deleted.
        let containers = self.docker.list_containers(Some(containers)).await?;
        let in_use: HashSet<String> =
            containers.into_iter().filter_map(|container| container.image_id).collect();
        let known = images.into_iter().map(|image| {
            let names = image.repo_tags.into_iter().chain(image.repo_digests);
            LocalImage {
                names: names.filter(|name| !name.contains("<none>")).collect(),
                created_ms: image.created.saturating_mul(1000),
                in_use: in_use.contains(&image.id),
                id: image.id,
            }
        });
        Ok(known.collect())
    }

    /// Removes an image by deleting each of its names. Docker refuses to remove an image by ID if
    /// it has several names.
    async fn remove_image(&self, image: &LocalImage) -> bool {
        let names = match image.names.is_empty() {
            true => vec![image.id.clone()],
            false => image.names.clone(),
        };
        let mut is_gone = true;
        for name in names {
            let none = None::<RemoveImageOptions>;
            match self.docker.remove_image(&name, none, None).await {
                Ok(_) => {}
                // The digests of an image are removed together with its last tag.
                Err(error) if error::http_status(&error) == Some(404) => {}
                Err(error) => {
                    tracing::debug!(%name, %error, "cannot remove an image");
                    is_gone = false;
                }
            }
        }
        is_gone
    }
}
