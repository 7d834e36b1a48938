//! The support for cached directories on the Docker backend.

use std::collections::HashMap;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use bollard::errors::Error;
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::{
    ContainerArchiveInfoOptions, CreateContainerOptions, DownloadFromContainerOptions,
    RemoveContainerOptionsBuilder,
};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use tenon_task::cache_support::{CacheSupport, IdMapping, StepUser};
use tenon_task::failure::Failure;
use tenon_task::lending::OwnershipHelper as _;
use tenon_task::pod::users::{ImageUsers, User};
use tenon_task::pod::{ContainerPlan, ENTRYPOINT, PodPlan};
use tenon_task::private_files::{Access, change_access};
use tenon_task::running_attempt::Attempt;

use super::DockerContainers;
use crate::images::Image;
use crate::user_mapping::UserMapping;
use crate::{DockerBackend, create, error, helper, labels};

const MAX_KNOWN_USERS: usize = 100;
const MAX_ACCOUNT_FILE_BYTES: usize = 1 << 20;
/// The number of bytes at the start of a directory's archive in which the agent looks for a file.
const MAX_LISTING_BYTES: usize = 64 << 10;

/// The users of recent steps, by their images and settings.
#[derive(Default)]
pub struct KnownUsers(Mutex<HashMap<String, StepUser>>);

impl CacheSupport for DockerBackend {
    fn step_users<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<StepUser>, Failure>> {
        Box::pin(async move {
            let images = DockerContainers::new(self, attempt.clone()).wait_for_images(plan).await?;
            let mut users = Vec::new();
            for (step, image) in plan.steps.iter().zip(&images) {
                users.push(self.find_user(step, image, paths).await);
            }
            Ok(users)
        })
    }

    fn id_mapping(&self, plan: &PodPlan) -> IdMapping {
        let is_remapped = self.user_mapping.is_remapped() && !self.must_use_host_users(plan);
        let has_machine_ids = self.user_mapping != UserMapping::Rootless && !is_remapped;
        IdMapping {
            has_owners: true,
            has_machine_ids,
            offset: if is_remapped { self.user_mapping.daemon_group(0) } else { 0 },
            is_privileged: has_machine_ids && IdMapping::has_administrator(plan),
        }
    }

    fn run_cache_job<'a>(&'a self, job: &'a Path) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(self.run_helper("cache", &self.options.data_dir, job))
    }

    fn change_private_access<'a>(
        &'a self,
        directory: &'a Path,
        access: Access,
    ) -> BoxFuture<'a, ()> {
        Box::pin(change_access(self, &self.lending, directory, access))
    }

    fn remove_tree<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.tree_remover.remove(path))
    }
}

impl DockerBackend {
    async fn find_user(&self, step: &ContainerPlan, image: &Image, paths: &[String]) -> StepUser {
        let root = StepUser::new(None, Some(&*image.home));
        if runs_as_root(step, image)
            && (step.is_native() || root.targets_in_image(step, paths).is_empty())
        {
            return root;
        }
        // Steps differ in their mounts below `/tekton`, but those contain no caches.
        let targets = step.binds.iter().map(|bind| &bind.target);
        let targets: Vec<&String> =
            targets.filter(|target| !target.starts_with("/tekton/")).collect();
        let question = (&step.identity, step.env.get("HOME"), &step.working_dir, targets, paths);
        let key = format!("{} {question:?}", image.id);
        let known = || self.known_users.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(user) = known().get(&key) {
            return user.clone();
        }
        let Some(user) = self.examine_image(step, image, paths).await else { return root };
        let mut known = known();
        if known.len() >= MAX_KNOWN_USERS {
            known.clear();
        }
        known.insert(key, user.clone());
        user
    }

    /// Looks up the user and the cached directories of a step in a container that is never started.
    async fn examine_image(
        &self,
        step: &ContainerPlan,
        image: &Image,
        paths: &[String],
    ) -> Option<StepUser> {
        let id = self.create_for_reading(image).await.ok()?;
        let mut user = StepUser::new(self.read_user(&id, step, image).await, Some(&*image.home));
        for path in user.targets_in_image(step, paths) {
            if self.has_files(&id, &path).await {
                user.hidden.push(path);
            }
        }
        for path in user.parents(step, paths) {
            let options = ContainerArchiveInfoOptions { path: path.clone() };
            let found = self.docker.get_container_archive_info(&id, Some(options)).await;
            if found.is_err_and(|why| error::http_status(&why) == Some(404)) {
                user.missing.push(path);
            }
        }
        self.remove_after_reading(&id).await;
        Some(user)
    }

    /// Creates a container through which the files of an image can be read, and returns its ID.
    pub(super) async fn create_for_reading(&self, image: &Image) -> Result<String, Error> {
        let body = ContainerCreateBody {
            image: Some(image.reference.clone()),
            entrypoint: Some(vec![ENTRYPOINT.to_owned()]),
            labels: Some(HashMap::from([
                (labels::OWNER.to_owned(), self.options.owner.name()),
                (labels::CONTAINER.to_owned(), helper::HELPER_NAME.to_owned()),
            ])),
            ..ContainerCreateBody::default()
        };
        Ok(self.docker.create_container(None::<CreateContainerOptions>, body).await?.id)
    }

    pub(super) async fn remove_after_reading(&self, container: &str) {
        let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
        // If this fails, the container is removed together with other abandoned ones.
        let _ = self.docker.remove_container(container, Some(options)).await;
    }

    /// Returns `None` for root.
    async fn read_user(
        &self,
        container: &str,
        step: &ContainerPlan,
        image: &Image,
    ) -> Option<User> {
        if runs_as_root(step, image) {
            return None;
        }
        let passwd = self.read_file(container, "/etc/passwd").await.unwrap_or_default();
        let mut group = String::new();
        if image.user.contains(':') {
            group = self.read_file(container, "/etc/group").await.unwrap_or_default();
        }
        let users = ImageUsers { default_user: image.user.clone(), passwd, group };
        User::resolve(&step.identity, &users).ok()
    }

    /// Returns whether a directory contains anything but empty directories.
    async fn has_files(&self, container: &str, path: &str) -> bool {
        // With `/.`, the daemon follows a link at the end of the path, as the mount does.
        let content = format!("{path}/.");
        let Some(start) = self.download_start(container, &content, MAX_LISTING_BYTES).await else {
            return false;
        };
        let mut archive = tar::Archive::new(&start[..]);
        let mut entries = archive.entries().into_iter().flatten().map_while(Result::ok);
        entries.any(|entry| !entry.header().entry_type().is_dir())
    }

    pub(super) async fn read_file(&self, container: &str, path: &str) -> Option<String> {
        let archive = self.download_start(container, path, MAX_ACCOUNT_FILE_BYTES).await?;
        if archive.len() > MAX_ACCOUNT_FILE_BYTES {
            return None;
        }
        let (mut archive, mut text) = (tar::Archive::new(&archive[..]), String::new());
        archive.entries().ok()?.next()?.ok()?.read_to_string(&mut text).ok()?;
        Some(text)
    }

    /// Downloads a path as a tar archive, but stops as soon as it has more than `max_bytes`.
    async fn download_start(
        &self,
        container: &str,
        path: &str,
        max_bytes: usize,
    ) -> Option<Vec<u8>> {
        let options = DownloadFromContainerOptions { path: path.to_owned() };
        let mut parts = Box::pin(self.docker.download_from_container(container, Some(options)));
        let mut archive = Vec::new();
        while archive.len() <= max_bytes
            && let Some(part) = parts.next().await
        {
            archive.extend_from_slice(&part.ok()?);
        }
        Some(archive)
    }
}

fn runs_as_root(step: &ContainerPlan, image: &Image) -> bool {
    let is_root_image = matches!(create::image_user(image), "0" | "root");
    step.identity.user.map_or(is_root_image, |user| user == 0)
}
