//! Gives Docker containers write access to directories of the user. A helper container that runs
//! as root changes the permissions and owners (see [`crate::lending`]).

use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, MountBindOptions};
use tenon_entrypoint::lent::{GROUP, GROUP_VARIABLE};

use super::helper::{self, HelperTask};
use super::images::Image;
use super::remote::image;
use super::user_mapping::UserMapping;
use super::{DockerBackend, error};
use crate::backend::Sink;
use crate::codes;
use crate::directories::user;
use crate::error::BackendError;
use crate::lending::OwnershipHelper;
use crate::pod::{ContainerPlan, PodPlan};

/// The mount point, inside the helper container, of the directory whose ownership is being changed.
const DIRECTORY_MOUNT: &str = "/tekton/lent";
/// The mount point, inside the helper container, of the file that records the directory's original
/// state.
const RECORD_MOUNT: &str = "/tekton/note";

impl DockerBackend {
    /// Records the owners of the files in the user's directories, before the steps of a run use the
    /// directories.
    pub(super) async fn record_directories(
        &self,
        directories: Vec<PathBuf>,
    ) -> Result<(), BackendError> {
        if self.remote_files.is_some() {
            return Ok(());
        }
        self.lending.record_directories(self, directories).await
    }

    /// Grants containers write access to the user's directories where they would otherwise lack it.
    /// Call this before creating the containers. `bodies` holds each container's creation request,
    /// in plan order.
    pub(super) async fn grant_access<'a>(
        &self,
        plan: &PodPlan,
        images: &[Image],
        bodies: impl Iterator<Item = &'a mut ContainerCreateBody>,
        sink: &dyn Sink,
    ) {
        let uses_host_users = self.must_use_host_users(plan);
        let is_remapped = self.user_mapping.is_remapped() && !uses_host_users;
        let has_same_ids = self.user_mapping == UserMapping::Identical || uses_host_users;
        let group = if is_remapped { GROUP } else { self.user_mapping.daemon_group(GROUP) };
        for ((plan, image), body) in plan.containers().zip(images).zip(bodies) {
            let who = container_user(plan, image);
            if who == Some(0) && can_write_anywhere(plan) && !is_remapped
                || who == Some(user()) && has_same_ids
            {
                continue;
            }
            if self.lending.grant_access(self, plan, sink).await {
                let host = body.host_config.get_or_insert_default();
                host.group_add.get_or_insert_default().push(group.to_string());
            }
        }
    }
}

impl OwnershipHelper for DockerBackend {
    const ERROR_CODE: &'static str = codes::DOCKER_LENT_DIRECTORY;

    async fn run_helper(
        &self,
        what: &str,
        path: &Path,
        record_path: &Path,
    ) -> Result<bool, String> {
        let image = match self.tree_remover.image() {
            Some(image) => image,
            None => image::ensure(&self.docker).await.map_err(|error| error.message)?,
        };
        let mut directory = helper::bind(&self.file_access.map(path), DIRECTORY_MOUNT, false);
        // Do not change file systems that are mounted below the directory.
        directory.bind_options =
            Some(MountBindOptions { non_recursive: Some(true), ..MountBindOptions::default() });
        let record = helper::bind(&self.file_access.map(record_path), RECORD_MOUNT, true);
        let (args, mounts) = ([what, DIRECTORY_MOUNT, RECORD_MOUNT], vec![directory, record]);
        let env = vec![format!("{GROUP_VARIABLE}={}", self.user_mapping.daemon_group(GROUP))];
        let helper_task = HelperTask { image, args: &args, env, mounts, inside: None };
        let entrypoint_dir = self.file_access.map(&self.entrypoint_dir);
        let done =
            helper::run(&self.docker, &entrypoint_dir, &self.options.owner, helper_task).await;
        done.map(|code| code == 0).map_err(|error| error::error_message(&error))
    }
}

/// Returns the ID of the user that runs a container, or `None` if the image specifies the user by
/// name.
fn container_user(plan: &ContainerPlan, image: &Image) -> Option<u32> {
    match (plan.identity.user, image.user.split(':').next()) {
        (Some(user), _) => u32::try_from(user).ok(),
        (None, None | Some("" | "root")) => Some(0),
        (None, Some(user)) => user.parse().ok(),
    }
}

/// Returns whether the processes in this container can write to any directory if they run as root.
fn can_write_anywhere(plan: &ContainerPlan) -> bool {
    plan.rights.privileged || plan.rights.capabilities.has("DAC_OVERRIDE")
}
