//! Gives Docker containers write access to directories of the user (see [`tenon_task::lending`]). If the
//! agent's user may not change the permissions and owners, a helper container does it as root.

use std::path::{Path, PathBuf};
use std::process::Command;

use bollard::models::{ContainerCreateBody, Mount, MountBindOptions};
use futures_util::future::join_all;
use tenon_entrypoint::lent::{GROUP, GROUP_VARIABLE, log_path};
use tenon_task::backend::Sink;
use tenon_task::directories::user;
use tenon_task::entrypoint_binary;
use tenon_task::error::BackendError;
use tenon_task::lending::{OwnershipHelper, run_directly};
use tenon_task::owner::Owner;
use tenon_task::pod::{ContainerPlan, PodPlan};

use super::file_access::{self, FileAccess};
use super::helper::{self, HelperTask};
use super::images::Image;
use super::remote::image;
use super::user_mapping::UserMapping;
use super::{DockerBackend, error};
use crate::codes;

/// The mount point, inside the helper container, of the directory whose ownership is being changed.
const DIRECTORY_MOUNT: &str = "/tekton/lent";
/// The mount point, inside the helper container, of the file that records the directory's original
/// state.
const RECORD_MOUNT: &str = "/tekton/note";
/// The result of [`log_path`] for [`RECORD_MOUNT`].
const LOG_MOUNT: &str = "/tekton/note.changes";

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

    /// Finds the containers that lack write access to the user's directories, and adds them to the
    /// group that [`Self::grant_access`] gives access. `bodies` holds each container's creation
    /// request, in plan order.
    pub(super) async fn add_borrowers<'a, 'p>(
        &self,
        plan: &'p PodPlan,
        images: &[Image],
        bodies: impl Iterator<Item = &'a mut ContainerCreateBody>,
    ) -> Vec<&'p ContainerPlan> {
        let mut borrowers = Vec::new();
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
            if self.lending.is_mounted_by(plan).await {
                let host = body.host_config.get_or_insert_default();
                host.group_add.get_or_insert_default().push(group.to_string());
                borrowers.push(plan);
            }
        }
        borrowers
    }

    /// Grants containers write access to the user's directories. Must end before they start.
    pub(super) async fn grant_access(&self, borrowers: &[&ContainerPlan], sink: &dyn Sink) {
        for plan in borrowers {
            self.lending.grant_access(self, plan, sink).await;
        }
    }

    /// Gives the volumes of a plan to its `fsGroup`, unless the agent has done this as root.
    pub(super) async fn apply_fs_group(&self, plan: &PodPlan, sink: &dyn Sink) {
        let needs_helper = user() != 0 && self.remote_files.is_none();
        let Some(grouped) = plan.fs_group.as_ref().filter(|_| needs_helper) else { return };
        let group = &self.user_mapping.daemon_group(grouped.group).to_string();
        let apply = async |directory: &Path, read_only: bool| {
            let mut args = vec!["fs-group", group, DIRECTORY_MOUNT];
            args.extend(read_only.then_some("read-only"));
            let mount = helper::bind(&self.file_access.map(directory), DIRECTORY_MOUNT, false);
            self.run_in_helper(&args, vec![mount]).await
        };
        let volumes =
            grouped.volumes.iter().map(|(directory, read_only)| apply(directory, *read_only));
        if let Some(failure) = join_all(volumes).await.into_iter().find(|done| *done != Ok(true)) {
            let why = failure.err().unwrap_or_else(|| "the helper container has failed".to_owned());
            sink.note(&format!("warning: cannot apply fsGroup {}: {why}", grouped.group)).await;
        }
    }

    /// Runs a subcommand of the entrypoint as root in a container. Returns whether it has succeeded.
    async fn run_in_helper(&self, args: &[&str], mounts: Vec<Mount>) -> Result<bool, String> {
        let image = image::ensure(&self.docker).await.map_err(|error| error.message)?;
        let env = vec![format!("{GROUP_VARIABLE}={}", self.user_mapping.daemon_group(GROUP))];
        let helper_task = HelperTask { image, args, env, mounts, ..HelperTask::default() };
        let entrypoint_dir = self.file_access.map(&self.entrypoint_dir);
        let done =
            helper::run(&self.docker, &entrypoint_dir, &self.options.owner, helper_task).await;
        done.map(|code| code == 0).map_err(|error| error::error_message(&error))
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
        // If possible, run the subcommand directly, because starting a container often takes longer
        // than the subcommand itself.
        let has_same_view =
            self.user_mapping == UserMapping::Identical && self.file_access == FileAccess::Same;
        let entrypoint = Command::new(self.entrypoint_dir.join("entrypoint"));
        if has_same_view && run_directly(entrypoint, what, path, record_path).await {
            return Ok(true);
        }
        let mounts = helper_mounts(&self.file_access, path, record_path);
        self.run_in_helper(&[what, DIRECTORY_MOUNT, RECORD_MOUNT], mounts).await
    }
}

/// Runs the helper subcommand `share` in a container, even if steps use another backend. `data_dir`
/// is the canonical path of the agent's directory, which contains the entrypoint program. Returns
/// whether the subcommand has succeeded.
pub async fn share_directory(
    data_dir: &Path,
    path: &Path,
    note: &Path,
) -> Result<bool, BackendError> {
    let docker = super::connect().await?;
    let file_access = file_access::detect(&docker, data_dir).await?;
    if file_access == FileAccess::Apart {
        return Ok(false);
    }
    let helper_task = HelperTask {
        image: image::ensure(&docker).await?,
        args: &["share", DIRECTORY_MOUNT, RECORD_MOUNT],
        mounts: helper_mounts(&file_access, path, note),
        ..HelperTask::default()
    };
    let entrypoint_dir = file_access.map(&entrypoint_binary::directory(data_dir));
    let done = helper::run(&docker, &entrypoint_dir, &Owner::Process, helper_task).await;
    done.map(|code| code == 0).map_err(|error| BackendError {
        code: codes::DOCKER_LENT_DIRECTORY,
        message: error::error_message(&error),
    })
}

/// Returns the mounts of a helper container that changes the directory `path`.
#[expect(clippy::disallowed_methods, reason = "no container of a task mounts the records")]
fn helper_mounts(file_access: &FileAccess, path: &Path, record_path: &Path) -> Vec<Mount> {
    let mut directory = helper::bind(&file_access.map(path), DIRECTORY_MOUNT, false);
    // Do not change file systems that are mounted below the directory.
    directory.bind_options =
        Some(MountBindOptions { non_recursive: Some(true), ..MountBindOptions::default() });
    let mut mounts =
        vec![directory, helper::bind(&file_access.map(record_path), RECORD_MOUNT, true)];
    let log = log_path(record_path);
    if log.exists() {
        mounts.push(helper::bind(&file_access.map(&log), LOG_MOUNT, false));
    }
    mounts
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
