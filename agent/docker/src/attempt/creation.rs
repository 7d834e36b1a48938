//! Creates the containers of an attempt: resolves the images, writes the spec files, copies files
//! to a remote daemon, and creates the containers, in parallel where possible.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use bollard::models::{ContainerCreateBody, Mount};
use bollard::query_parameters::CreateContainerOptionsBuilder;
use futures_util::future::join_all;
use tenon_task::failure::Failure;
use tenon_task::image_resolution::resolve_images;
use tenon_task::pod::{Bind, ContainerPlan, PodPlan};
use tenon_task::runner::Containers as _;
use tenon_task::runner::images::{root_refusal, write_spec};
use tenon_task::running_attempt::Attempt;

use super::{DockerContainer, DockerContainers, MEMORY_VOLUMES, PAUSE_CONTAINER, PIN_CONTAINER};
use crate::create::{self, Network};
use crate::error::DockerFailure as _;
use crate::images::Image;
use crate::remote::{self, Helper, RelayConnection};
use crate::{helper, ignored_limits, labels};

impl DockerContainer {
    pub(super) fn new(id: String, plan: &ContainerPlan, image: &Image) -> DockerContainer {
        DockerContainer {
            id,
            name: plan.container.clone(),
            image: image.identity(),
            has_memory_limit: plan.resources.memory.is_some(),
            may_be_running: AtomicBool::new(false),
            oom_killed: AtomicBool::new(false),
        }
    }
}

/// Writes each container's spec file, which tells the entrypoint to run the step's command or the
/// image's default command.
pub(super) fn write_specs(plan: &PodPlan, images: &[Image]) -> Result<(), Failure> {
    for (plan, image) in plan.containers().zip(images) {
        write_spec(plan, &image.entrypoint, &image.cmd, &image.stop_signal)?;
    }
    Ok(())
}

impl DockerContainers<'_> {
    /// Returns the image of each container in the plan, and pulls missing images.
    pub(super) async fn resolve_images(&self, plan: &PodPlan) -> Result<Vec<Image>, Failure> {
        let images = resolve_images(&self.backend.images, &self.attempt, plan).await?;
        for (plan, image) in plan.containers().zip(&images) {
            self.check_user(plan, image)?;
        }
        Ok(images)
    }

    fn check_user(&self, plan: &ContainerPlan, image: &Image) -> Result<(), Failure> {
        if !plan.identity.non_root {
            return Ok(());
        }
        // The entrypoint rejects other names for root, because only it can look them up.
        let image_user = create::image_user(image);
        let root = match plan.identity.user {
            Some(user) => user == 0,
            None => image_user == "root" || image_user.parse() == Ok(0_u32),
        };
        if root { Err(root_refusal(&self.attempt, plan)) } else { Ok(()) }
    }

    /// Copies the files of the attempt to the Docker daemon's machine, if the daemon cannot access
    /// them on this machine.
    pub(super) async fn copy_to_daemon(
        &mut self,
        plan: &PodPlan,
    ) -> Result<Option<Helper>, Failure> {
        let Some(remote_files) = &self.backend.remote_files else { return Ok(None) };
        let helper = remote_files.helper().await.map_err(Failure::from_relay)?;
        let orders = remote::upload_orders(remote_files, &self.attempt.dir, plan)?;
        let relay = self.relay.insert(RelayConnection::open(remote_files.clone()));
        tokio::select! {
            done = relay.order(orders) => done.map_err(Failure::from_relay)?,
            () = self.attempt.cancel.stop.cancelled() => return Err(Failure::Stopped),
        }
        Ok(Some(helper))
    }

    /// Translates a path as seen by the agent to the path seen by the Docker daemon. The two differ
    /// if the agent runs in a container or the daemon is remote.
    fn daemon_path(&self, helper: Option<&Helper>, path: &Path) -> PathBuf {
        match (&self.backend.remote_files, helper) {
            (Some(remote_files), Some(helper)) => remote_files
                .daemon_path(helper, path)
                .unwrap_or_else(|| self.backend.user_directories.map(path)),
            _ => self.backend.file_access.map(path),
        }
    }

    /// Translates the source of a mount, or one of its parents, to the path seen by the daemon.
    fn source_path(&self, helper: Option<&Helper>, bind: &Bind, path: &Path) -> PathBuf {
        if bind.on_host { path.to_owned() } else { self.daemon_path(helper, path) }
    }

    /// Converts a mount of a container's plan to a mount for the Docker daemon.
    fn mount_of(&self, helper: Option<&Helper>, bind: &Bind) -> Mount {
        let volume = self.memory_volumes.volume_for(bind).or_else(|| self.pinned.volume_for(bind));
        if let Some(volume) = volume {
            return create::volume_mount(&volume, &bind.target, bind.read_only);
        }
        let source = match self.pinned.file_for(bind) {
            Some(file) => self.daemon_path(helper, &file),
            None => self.source_path(helper, bind, &bind.source),
        };
        let bind_options = self.backend.read_only_options(bind);
        Mount { bind_options, ..helper::bind(&source, &bind.target, bind.read_only) }
    }

    /// Creates all containers of the attempt, but does not start them.
    pub(super) async fn create_all(
        &mut self,
        plan: &PodPlan,
        images: &[Image],
        helper: Option<&Helper>,
    ) -> Result<(), Failure> {
        self.attempt.sink.progress("creating containers", 0, 0);
        self.created = true;
        self.choose_network(plan);
        if images.is_empty() {
            return Ok(());
        }
        let labels = self.labels(MEMORY_VOLUMES);
        self.memory_volumes
            .create(&self.backend.docker, self.backend.is_podman, plan, &labels)
            .await?;
        let daemon_path = |bind: &Bind, path: &Path| self.source_path(helper, bind, path);
        let labels = self.labels(PIN_CONTAINER);
        self.pinned.pin_directories(&self.backend.docker, labels, daemon_path).await?;
        let uses_host_users = self.backend.must_use_host_users(plan);
        let own_network = self.select_network(plan);
        if let Some(pause) = &self.pause {
            // The image of a task could block the start of this container.
            let image = remote::image::ensure(&self.backend.docker).await;
            let image = image
                .map_err(|error| Failure::Infra { reason: error.code, message: error.message })?;
            let mut body =
                create::pause_container(plan, &image, &own_network, self.labels(PAUSE_CONTAINER));
            self.memory_volumes.names().for_each(|name| create::hold_volume(&mut body, name));
            create::share_ipc(&mut body, None);
            create::limit_processes(&mut body, self.attempt.options.policy.pids_limit);
            if self.backend.machine.memory_limit == Some(true) {
                create::limit_memory(&mut body, create::PAUSE_MEMORY_BYTES);
            }
            if uses_host_users {
                create::use_host_users(&mut body);
            }
            self.create_network_owner(plan, pause, body).await?;
        }
        let owner = match self.holder {
            Some(owner) => plan.containers().nth(owner).map(|step| self.name(&step.container)),
            None => self.pause.clone(),
        };
        let name_file = self.mount_name_file(plan);
        let mut bodies = Vec::new();
        for (index, (one, image)) in plan.containers().zip(images).enumerate() {
            let other_owner = owner.as_ref().filter(|_| self.holder != Some(index));
            let network = match other_owner.filter(|_| !plan.host_network) {
                Some(owner) => Network::Join(owner.clone()),
                None => own_network.clone(),
            };
            let mut mounts: Vec<Mount> =
                one.binds.iter().map(|bind| self.mount_of(helper, bind)).collect();
            let is_free = |mount: &&Mount| mounts.iter().all(|own| own.target != mount.target);
            mounts.extend(name_file.as_ref().filter(is_free).cloned());
            let labels = self.labels(&one.container);
            let mut body = create::step_container(plan, one, image, mounts, &network, labels);
            body.user = self.backend.find_strict_user(one, image).await?.or(body.user);
            if let (Some(bytes), Some(true)) =
                (one.resources.default_memory, self.backend.machine.memory_limit)
            {
                create::limit_memory(&mut body, bytes);
            }
            create::share_ipc(
                &mut body,
                self.joined_ipc.as_ref().or(other_owner).map(String::as_str),
            );
            create::limit_processes(&mut body, self.attempt.options.policy.pids_limit);
            if uses_host_users {
                create::use_host_users(&mut body);
            }
            if self.first_container() == Some(index) {
                self.memory_volumes.names().for_each(|name| create::hold_volume(&mut body, name));
            }
            if let Some(talk) = &self.interactive {
                create::make_interactive(&mut body, talk.terminal);
            }
            for warning in ignored_limits::find(one, &self.backend.machine) {
                self.attempt.sink.note(&warning).await;
            }
            bodies.push((self.name(&one.container), body));
        }
        self.backend.lending.before_containers(self.attempt.sink).await;
        self.backend.apply_fs_group(plan, self.attempt.sink).await;
        let to_make = bodies.iter_mut().map(|(_, body)| body);
        let borrowers = self.backend.add_borrowers(plan, images, to_make).await;
        let granted = self.backend.grant_access(&borrowers, self.attempt.sink);
        let (ids, ()) = tokio::join!(self.create_containers(plan, bodies), granted);
        for ((id, one), image) in ids?.into_iter().zip(plan.containers()).zip(images) {
            self.containers.push(DockerContainer::new(id, one, image));
        }
        Ok(())
    }

    /// Creates containers from their names and requests. Returns their IDs in the same order.
    async fn create_containers(
        &self,
        plan: &PodPlan,
        mut bodies: Vec<(String, ContainerCreateBody)>,
    ) -> Result<Vec<String>, Failure> {
        // The daemon only creates a container if the owner of its namespaces exists.
        let mut owner = None;
        if let Some(index) = self.holder {
            let (name, body) = bodies.remove(index);
            owner = Some((index, self.create_network_owner(plan, &name, body).await?));
        }
        let rest = bodies.into_iter();
        let rest = rest.map(|(name, body)| async move { self.create_one(&name, body).await });
        let mut ids = join_all(rest).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        if let Some((index, id)) = owner {
            ids.insert(index, id);
        }
        Ok(ids)
    }

    pub(super) async fn create_one(
        &self,
        name: &str,
        body: ContainerCreateBody,
    ) -> Result<String, Failure> {
        let options = CreateContainerOptionsBuilder::default().name(name).build();
        match self.backend.docker.create_container(Some(options), body).await {
            Ok(created) => Ok(created.id),
            Err(error) => Err(self.container_failure(&format!("cannot create {name}"), &error)),
        }
    }

    pub(super) fn labels(&self, container: &str) -> HashMap<String, String> {
        let Attempt { options, id, key, .. } = &self.attempt;
        let mut labels = labels::labels(&options.owner, id, key, container);
        if self.keeps_containers() {
            // Containers without an owner are not removed automatically.
            labels.remove(labels::OWNER);
        }
        labels
    }
}
