//! Prepares the containers of one attempt from their images: checks their users, gives them access
//! to the user's directories, and creates the requests for their launchers.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use tenon_entrypoint::{ControlGroup, Launch, TaskUsers, lent};
use tenon_task::failure::Failure;
use tenon_task::pod::users::User;
use tenon_task::pod::{ContainerPlan, PodDir, PodPlan, PodRefusal};
use tenon_task::runner::images::{has_cached_result, root_refusal, write_spec};
use tenon_task::running_attempt::Attempt;

use super::checks::user_limitation;
use super::images::ContainerImage;
use super::request::{can_store_changes, changes_dir};
use super::sandbox::{SHARED_NETWORK, SandboxPlan, has_only_proxy};
use super::{Limitation, Runtime, network};
use crate::launch_request::check_shifted_ids;

/// The data about the images of an attempt that a restarted agent needs to continue the attempt.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ImagePlan {
    pub sandbox: SandboxPlan,
    /// The details of each container: first the steps, then the sidecars.
    pub containers: Vec<ContainerInfo>,
}

/// The details that the agent needs to report a container's exit.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ContainerInfo {
    pub image_id: String,
    #[serde(default)]
    pub image_fingerprint: String,
    control_groups: Vec<String>,
    oom_file: PathBuf,
}

impl ContainerInfo {
    /// Returns whether the kernel has killed a process of the container for lack of memory.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    pub fn is_oom_killed(&self) -> bool {
        // The launcher creates the file before it removes the control groups.
        self.control_groups.iter().any(|path| ControlGroup::has_oom_kill(path))
            || self.oom_file.exists()
    }
}

/// The containers of an attempt, ready to be started.
pub struct PreparedTask {
    pub plan: ImagePlan,
    /// The request for the launcher of each container.
    pub requests: Vec<Launch>,
    pub images: ImageLocks,
}

/// Prevents the deletion of an attempt's images until its launchers have locked them.
#[derive(Default)]
pub struct ImageLocks {
    images: Vec<ContainerImage>,
}

impl ImageLocks {
    /// Returns the fingerprint of each container's image.
    pub fn fingerprints(&self) -> Vec<String> {
        self.images.iter().map(|image| image.identity().fingerprint).collect()
    }
}

impl Runtime {
    /// Pulls the images of an attempt, and prepares its containers. Fails with [`Failure::Known`]
    /// if the cache already has the result of the task.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    pub(crate) async fn prepare_task(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
    ) -> Result<PreparedTask, Failure> {
        let images = self.resolve_images(attempt, plan).await?;
        if has_cached_result(plan, images.iter().map(ContainerImage::identity)) {
            return Err(Failure::Known);
        }
        for (container, image) in plan.containers().zip(&images) {
            if let Some(unpacked) = &image.unpacked {
                let changes = changes_dir(&attempt.dir, &container.container);
                fs::write(image_id_file(&changes), &unpacked.id)?;
            }
        }
        self.notify_of_limitations(attempt, plan).await;
        self.prepare_containers(attempt, plan, images).await
    }

    /// Prepares the container for a debug shell. If `step_changes` is set, the shell starts from
    /// the step's image plus the step's file system changes.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    pub(crate) async fn prepare_shell(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
        step_changes: Option<&str>,
    ) -> Result<PreparedTask, Failure> {
        let image_id = step_changes.map(|it| fs::read_to_string(image_id_file(Path::new(it))));
        let same_image = image_id.and_then(|id| self.store.find(&id.ok()?).ok()?);
        let step_changes = step_changes.filter(|_| same_image.is_some());
        let images = match same_image {
            Some(image) => vec![ContainerImage::new("", image)?],
            None => self.resolve_images(attempt, plan).await?,
        };
        let mut prepared = self.prepare_containers(attempt, plan, images).await?;
        for image in prepared.requests.iter_mut().filter_map(|it| it.image.as_mut()) {
            image.saved_changes = step_changes.map(str::to_owned);
            // The directory of the attempt can be shared with earlier shells.
            image.changes =
                image.changes.take().map(|it| it + &tenon_task::directories::unique_number());
        }
        Ok(prepared)
    }

    async fn prepare_containers(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
        images: Vec<ContainerImage>,
    ) -> Result<PreparedTask, Failure> {
        self.lending.before_containers(attempt.sink).await;
        if let Some(grouped) = &plan.fs_group {
            self.apply_fs_group(grouped, attempt.sink).await?;
        }
        // If containers have only one group, all their files appear to belong to it.
        let only_group = plan.fs_group.as_ref().filter(|_| !self.has_other_users());
        let (mut requests, mut containers) = (Vec::new(), Vec::new());
        for (container, image) in plan.containers().zip(&images) {
            check_app_armor(container)?;
            let mut user = resolve_user(attempt, container, image)?;
            if let (Some(grouped), None) = (only_group, container.identity.group) {
                user.gid = grouped.group;
            }
            if self.task_users(container.rights.has_own_users) == TaskUsers::Shifted {
                check_shifted_ids(container, user.groups.iter().copied().chain([user.uid]))?;
            }
            let config = &image.config;
            write_spec(container, &config.entrypoint, &config.cmd, &config.stop_signal)?;
            let is_other_user = user.uid != 0 && user.exists_in(&self.ownership);
            if is_other_user && self.lending.grant_access(self, container, attempt.sink).await {
                user.groups.push(lent::GROUP);
            }
            let request = self.create_request(attempt, &plan.hostname, container, image, &user)?;
            if request.image.as_ref().is_some_and(|image| image.keeps_groups)
                && user.groups.iter().any(|group| *group != user.gid)
                && (is_other_user || !container.identity.groups.is_empty())
            {
                let note = format!(
                    "warning: {} has your groups instead of its own supplementary groups, because \
                     it mounts a socket that needs them",
                    container.container
                );
                attempt.sink.note(&note).await;
            }
            containers.extend(request.image.as_ref().map(|settings| ContainerInfo {
                image_id: image.image_id.clone(),
                image_fingerprint: image.identity().fingerprint,
                control_groups: settings.control_groups.iter().map(|it| it.path.clone()).collect(),
                oom_file: PathBuf::from(&settings.oom_file),
            }));
            requests.push(request);
        }
        let sandbox = SandboxPlan::new(plan, &self.ownership, attempt)?;
        let images = ImageLocks { images };
        Ok(PreparedTask { plan: ImagePlan { sandbox, containers }, requests, images })
    }

    async fn notify_of_limitations(&self, attempt: &Attempt<'_>, plan: &PodPlan) {
        let in_memory = (!can_store_changes(attempt.dir.root())).then(|| Limitation {
            feature: "changes",
            problem: format!(
                "steps store their changes to images in memory, because the file system of {} \
                 does not support overlays",
                self.data_dir.display()
            ),
            remedy: "to save memory, put this directory on a volume or a local disk".to_owned(),
        });
        for limitation in in_memory.iter().chain(&user_limitation(&self.ownership)) {
            self.notify_once(limitation, attempt.sink).await;
        }
        if has_only_proxy(plan)
            && let Some(limitation) = self.connection.find_problem().await
        {
            self.notify_once(&limitation, attempt.sink).await;
        }
        let Some(limits) = self.control_groups.limitation() else { return };
        if plan.containers().all(|it| self.control_groups.can_enforce(&it.resources)) {
            self.notify_once(&limits, attempt.sink).await;
        } else if attempt.options.owner.is_agent()
            || !self.has_warned_of_limits.swap(true, Ordering::Relaxed)
        {
            // A task that sets limits depends on them, so each user gets the warning.
            attempt.sink.note(&format!("warning: {}; {}", limits.problem, limits.remedy)).await;
        }
    }

    /// Tells the user if a container failed to listen on a port because the attempt shares the
    /// host's network.
    pub(super) async fn explain_port_collision(attempt: &Attempt<'_>, plan: &PodPlan) {
        let mut containers = plan.containers().filter(|_| !plan.host_network);
        if let Some(container) = containers.find(|it| network::reports_port_collision(&it.record)) {
            let name = &container.container;
            let note = format!(
                "{name} needs a port that is already in use: {SHARED_NETWORK}; {}",
                network::CONNECTOR_REMEDY
            );
            attempt.sink.note(&note).await;
        }
    }
}

/// Returns the directory with the changes that a container has made to its image, or `None` if
/// they no longer exist. `dir` is the directory of the container's attempt.
#[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
pub fn find_changes(dir: &PodDir, container: &str) -> Option<String> {
    let changes = changes_dir(dir, container);
    changes.to_str().filter(|_| changes.is_dir()).map(str::to_owned)
}

/// Returns the path of the file that records which image a container's file system changes are
/// based on.
fn image_id_file(changes: &Path) -> PathBuf {
    changes.with_added_extension("image")
}

fn resolve_user(
    attempt: &Attempt<'_>,
    plan: &ContainerPlan,
    image: &ContainerImage,
) -> Result<User, Failure> {
    let user = User::resolve(&plan.identity, &image.users).map_err(|why| PodRefusal {
        reason: "CreateContainerError",
        message: format!("{}: image {:?}: {why}", plan.container, plan.image),
    })?;
    if plan.identity.non_root && user.uid == 0 {
        Err(root_refusal(attempt, plan))
    } else {
        Ok(user)
    }
}

/// Fails if a container requires an AppArmor profile, because the launcher cannot apply profiles.
fn check_app_armor(plan: &ContainerPlan) -> Result<(), PodRefusal> {
    match plan.rights.app_armor.as_deref() {
        None | Some("unconfined") => Ok(()),
        Some(profile) => Err(PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!(
                "{}: the backend `containers` cannot apply the AppArmor profile {profile:?}; \
                 remove appArmorProfile, or use Docker",
                plan.container
            ),
        }),
    }
}
