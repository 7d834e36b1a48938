//! The containers of one attempt on a Docker daemon. All of them are created before the first one
//! starts.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::models::ContainerStateStatusEnum;
use bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptionsBuilder, StartContainerOptions,
};
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};
use tenon_entrypoint::relay::RelayRequest;
use tenon_task::backend::Backend as _;
use tenon_task::cache_support::{CacheSupport as _, IdMapping};
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::image_resolution::ImageIdentity;
use tenon_task::lending::OwnershipHelper as _;
use tenon_task::pod::{DefaultEnv, PodPlan, READY_CONTENT, StorageLimit, VisibleFiles};
use tenon_task::policy::AddressRange;
use tenon_task::probe::SidecarAccess;
use tenon_task::record::{ContainerDetails, RecordFile};
use tenon_task::runner::images::has_cached_result;
use tenon_task::runner::{ContainerEvent, Containers, Signal};
use tenon_task::running_attempt::Attempt;
use tenon_task::shell::TerminalSize;
use tenon_task::write_access::UserSource;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::images::Image;
use super::kill::kill_if_blocked;
use super::memory_volumes::MemoryVolumes;
use super::pinned_mounts::PinnedMounts;
use super::remote::RelayConnection;
use super::sidecar::DockerSidecar;
use super::{DockerBackend, error, error_output, labels, network};
use crate::error::DockerFailure as _;

pub(super) mod caches;
mod connection;
mod creation;
mod events;
mod groups;
mod remove;
mod shell;
mod start_failures;
mod termination;

use termination::wait_until_unavailable;

/// The name of the pause container, which does nothing but hold the network namespace shared by the
/// attempt's containers.
const PAUSE_CONTAINER: &str = "pause";
/// The name of the helper container that holds the [`PinnedMounts`] of an attempt.
const PIN_CONTAINER: &str = "mounts";
/// The name of the attempt's own network on Podman.
const OWN_NETWORK: &str = "network";
/// The value of the [`labels::CONTAINER`] label on in-memory Docker volumes.
const MEMORY_VOLUMES: &str = "memory";
/// The timeout for requests to a Docker daemon that has probably failed.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time to wait for the Docker daemon to report that a step ran out of memory.
const OOM_REPORT_DELAY: Duration = Duration::from_secs(1);

/// The Docker containers of one attempt.
pub struct DockerContainers<'a> {
    backend: &'a DockerBackend,
    attempt: Attempt<'a>,
    /// The start of the time range in which Docker events are relevant to this attempt, in
    /// milliseconds since the Unix epoch.
    events_since_ms: i64,
    containers: Vec<DockerContainer>,
    /// Whether the Docker daemon was asked to create containers. If so, they must be removed at the
    /// end.
    created: bool,
    /// The name of the pause container, which holds the attempt's network namespace. `None` if the
    /// attempt does not need one.
    pause: Option<String>,
    pause_runs: OnceCell<()>,
    /// The index of the step whose network the other containers join. `None` if no step owns the
    /// network.
    network: Option<usize>,
    /// The tmpfs Docker volumes that back the attempt's size-limited in-memory directories.
    memory_volumes: MemoryVolumes,
    pinned: PinnedMounts,
    /// The index of the step that holds the IPC namespace and keeps the in-memory volumes mounted.
    /// `None` if the pause container does this.
    holder: Option<usize>,
    /// The container whose IPC namespace a debug shell joins. Only set if the shell is for a step
    /// paused at a breakpoint.
    joined_ipc: Option<String>,
    /// The container whose network a debug shell joins. Only set if the shell is for a step paused
    /// at a breakpoint.
    joined_network: Option<String>,
    /// For a debug shell: the user of the container whose file system was saved.
    saved_user: String,
    /// The index and exit code of each container that had already ended when a restarted agent
    /// found it.
    ended_before_restart: Vec<(usize, Option<i32>)>,
    /// The connection to the program that copies files to and from the Docker daemon, if the daemon
    /// is on another machine.
    relay: Option<RelayConnection>,
    /// The settings for a user's shell, or `None` if the containers run normal steps.
    interactive: Option<InteractiveSettings>,
    /// Whether the attempt is a test step of the self-check.
    is_test_step: bool,
}

/// The settings of the container in which a user's shell runs.
#[derive(Clone, Copy)]
struct InteractiveSettings {
    terminal: Option<TerminalSize>,
}

/// A Docker container of the attempt.
struct DockerContainer {
    id: String,
    name: String,
    image: ImageIdentity,
    has_memory_limit: bool,
    /// Whether the container may be running: the Docker daemon was asked to start it, and the agent
    /// has not seen its end yet.
    may_be_running: AtomicBool,
    oom_killed: AtomicBool,
}

/// The images of an attempt's containers, which a restarted agent needs to continue the attempt.
#[derive(Serialize, Deserialize)]
pub struct SavedImages {
    images: Vec<Image>,
}

impl<'a> DockerContainers<'a> {
    /// Creates the manager for an attempt's containers. No containers are created yet.
    pub fn new(backend: &'a DockerBackend, attempt: Attempt<'a>) -> DockerContainers<'a> {
        DockerContainers {
            backend,
            attempt,
            events_since_ms: now_ms(),
            containers: Vec::new(),
            created: false,
            pause: None,
            pause_runs: OnceCell::new(),
            network: None,
            memory_volumes: MemoryVolumes::default(),
            pinned: PinnedMounts::default(),
            saved_user: String::new(),
            holder: None,
            joined_ipc: None,
            joined_network: None,
            ended_before_restart: Vec::new(),
            relay: None,
            interactive: None,
            is_test_step: false,
        }
    }

    /// Like [`DockerContainers::new`], for a test step of the self-check.
    pub fn for_test_step(backend: &'a DockerBackend, attempt: Attempt<'a>) -> DockerContainers<'a> {
        DockerContainers { is_test_step: true, ..DockerContainers::new(backend, attempt) }
    }

    /// Returns whether the containers are kept after the end of the attempt, so that the user can
    /// inspect them.
    fn keeps_containers(&self) -> bool {
        self.attempt.options.keep && self.interactive.is_none()
    }

    fn name(&self, container: &str) -> String {
        labels::container_name(&self.attempt.key, container)
    }

    /// Returns the name of a part of the attempt of which each shell needs its own, because a shell
    /// can run while the containers of its attempt still exist.
    fn unshared_name(&self, part: &str) -> String {
        let prefix = if self.interactive.is_some() { "interactive-" } else { "" };
        self.name(&format!("{prefix}{part}"))
    }

    fn find_pinned_mounts(&mut self, plan: &PodPlan) {
        let name = self.unshared_name(PIN_CONTAINER);
        self.pinned =
            PinnedMounts::find(plan, name, self.attempt.dir.root(), self.backend.is_podman);
    }

    /// Chooses the container that owns the attempt's shared namespaces. Without sidecars,
    /// this is the last step, which exits last. With sidecars, it is a pause container, because
    /// sidecars outlive the steps. On the machine's network, it is always the last step.
    fn choose_network(&mut self, plan: &PodPlan) {
        let options = self.attempt.options;
        // The user may want to look at the files after the containers have ended.
        if !options.keep && options.on_failure.is_none() && self.interactive.is_none() {
            self.memory_volumes = MemoryVolumes::find(plan, &self.attempt.key);
        }
        if !plan.host_network && !plan.sidecars.is_empty() {
            self.pause = Some(self.name(PAUSE_CONTAINER));
            return;
        }
        self.holder = plan.steps.len().checked_sub(1);
        self.network = self.holder.filter(|_| !plan.host_network);
    }

    /// Sends a file operation to the relay, the helper on a remote Docker host. Only applies if the
    /// containers cannot access the agent's files.
    fn send_order(
        &self,
        file: &Path,
        order: impl FnOnce(String) -> RelayRequest,
    ) -> io::Result<()> {
        if let (Some(relay), Some(remote_files)) = (&self.relay, &self.backend.remote_files) {
            relay.begin(vec![order(remote_files.copied_path(file)?)]);
        }
        Ok(())
    }

    /// Returns the image of each container, unless the attempt is stopped or the daemon fails first.
    async fn wait_for_images(&self, plan: &PodPlan) -> Result<Vec<Image>, Failure> {
        tokio::select! {
            images = self.resolve_images(plan) => images,
            gone = wait_until_unavailable(self.backend) => Err(gone),
        }
    }

    async fn start_one(&self, id: &str, name: &str) -> Result<(), Failure> {
        let mut start =
            pin!(self.backend.docker.start_container(id, None::<StartContainerOptions>));
        let started = tokio::select! {
            started = &mut start => started,
            () = self.attempt.cancel.stop.cancelled() => {
                kill_if_blocked(&self.backend.docker, &[id], start).await
            }
        };
        let Err(error) = started else { return Ok(()) };
        let failure = self.container_failure(&format!("cannot start {name}"), &error);
        let owner = tokio::time::timeout(DAEMON_TIMEOUT, self.find_failed_owner()).await;
        Err(owner.ok().flatten().unwrap_or(failure))
    }

    /// Returns whether a container ran out of memory. Docker may detect this only after the
    /// container has exited. For containers with a memory limit, the check is therefore retried for
    /// up to [`OOM_REPORT_DELAY`].
    async fn is_oom_killed(&self, container: &DockerContainer) -> bool {
        let patience = if container.has_memory_limit { OOM_REPORT_DELAY } else { Duration::ZERO };
        let until = Instant::now() + patience;
        loop {
            let none = None::<InspectContainerOptions>;
            let inspected = tokio::select! {
                inspected = self.backend.docker.inspect_container(&container.id, none) => inspected,
                _ = wait_until_unavailable(self.backend) => return false,
            };
            let told = inspected.ok().and_then(|container| container.state?.oom_killed);
            if told == Some(true) || Instant::now() >= until {
                return told.unwrap_or(false);
            }
            tokio::time::sleep(OOM_REPORT_DELAY / 20).await;
        }
    }
}

impl Containers for DockerContainers<'_> {
    type Saved = SavedImages;
    const LOSES_SIGNALS: bool = true;

    fn attempt(&self) -> &Attempt<'_> {
        &self.attempt
    }

    fn user_source(&self) -> UserSource<'_> {
        self.backend.cache_support().map_or(UserSource::Unknown, UserSource::Images)
    }

    fn visible_files(&self) -> VisibleFiles {
        self.backend.visible_files()
    }

    async fn disk_paths(&self) -> Vec<PathBuf> {
        self.backend.disk_paths().await
    }

    async fn written_bytes(&self) -> u64 {
        let sizes = join_all((0..self.containers.len()).map(|index| self.changed_bytes(index)));
        sizes.await.into_iter().fold(0, u64::saturating_add)
    }

    async fn changed_bytes(&self, index: usize) -> u64 {
        let options = Some(InspectContainerOptions { size: true });
        let found =
            self.backend.docker.inspect_container(&self.containers[index].id, options).await;
        found.ok().and_then(|found| u64::try_from(found.size_rw?).ok()).unwrap_or(0)
    }

    async fn find_user_directories(&self, wanted: Vec<PathBuf>) -> Vec<PathBuf> {
        if self.backend.remote_files.is_none() {
            return Vec::new();
        }
        self.backend.user_directories.find(&self.backend.docker, wanted).await
    }

    fn default_env(&self) -> DefaultEnv {
        self.backend.proxies.clone()
    }

    fn machine_memory(&self) -> Option<u64> {
        let bytes = self.backend.machine.mem_total.and_then(|bytes| u64::try_from(bytes).ok());
        bytes.filter(|&bytes| bytes > 0)
    }

    fn user_isolation(&self) -> tenon_task::policy::UserIsolation {
        use tenon_task::policy::UserIsolation;
        let is_remapped = self.backend.user_mapping.is_remapped();
        if is_remapped { UserIsolation::OrdinaryContainers } else { UserIsolation::None }
    }

    fn can_limit_hosts(&self) -> bool {
        self.backend.can_limit_hosts()
    }

    async fn task_networks(&self) -> Vec<AddressRange> {
        let machine = (!self.backend.is_podman).then_some(&self.backend.machine);
        network::list_task_addresses(&self.backend.docker, machine).await
    }

    fn has_images(&self) -> bool {
        true
    }

    async fn image_ids(&self, plan: &PodPlan) -> Result<Vec<ImageIdentity>, Failure> {
        Ok(self.wait_for_images(plan).await?.iter().map(Image::identity).collect())
    }

    fn id_mapping(&self, plan: &PodPlan) -> IdMapping {
        self.backend.id_mapping(plan)
    }

    async fn run_as_root(&self, what: &str, directory: &Path, note: &Path) -> bool {
        self.backend.run_helper(what, directory, note).await == Ok(true)
    }

    async fn prepare(&mut self, plan: &PodPlan) -> Result<SavedImages, Failure> {
        if plan.storage_limit.is_some() && self.backend.remote_files.is_some() {
            let why = "the agent cannot measure files on the Docker daemon's machine; run the \
                       agent on that machine, or remove the limit";
            return Err(StorageLimit::refusal(why).into());
        }
        let images = self.wait_for_images(plan).await?;
        if has_cached_result(plan, images.iter().map(Image::identity)) {
            return Err(Failure::Known);
        }
        creation::write_specs(plan, &images)?;
        Ok(SavedImages { images })
    }

    fn prepared_image_ids(&self, saved: &SavedImages) -> Vec<String> {
        let identify = |Image { fingerprint, id, .. }: &Image| {
            if fingerprint.is_empty() { id.clone() } else { fingerprint.clone() }
        };
        saved.images.iter().map(identify).collect()
    }

    async fn create(&mut self, plan: &PodPlan, saved: SavedImages) -> Result<(), Failure> {
        let plan = &*self.backend.add_inner_mounts(plan)?;
        self.find_pinned_mounts(plan);
        self.pinned.pin_files(self.backend.remote_files.is_some())?;
        let helper = self.copy_to_daemon(plan).await?;
        let backend = self.backend;
        tokio::select! {
            created = self.create_all(plan, &saved.images, helper.as_ref()) => created,
            gone = wait_until_unavailable(backend) => Err(gone),
        }
    }

    /// Finds the attempt's existing containers by name after an agent restart.
    async fn find(&mut self, plan: &PodPlan, saved: SavedImages) -> Result<Vec<bool>, Failure> {
        self.created = true;
        self.choose_network(plan);
        self.find_pinned_mounts(self.backend.add_inner_mounts(plan).as_deref().unwrap_or(plan));
        let names: Vec<String> = plan.containers().map(|it| self.name(&it.container)).collect();
        let found = join_all(names.iter().map(|name| {
            let none = None::<InspectContainerOptions>;
            self.backend.docker.inspect_container(name, none)
        }));
        let mut started = Vec::new();
        for (index, ((found, plan), image)) in
            found.await.into_iter().zip(plan.containers()).zip(&saved.images).enumerate()
        {
            let name = &names[index];
            let found = found.map_err(|error| match error::http_status(&error) {
                Some(404) => {
                    Failure::lost_after_restart(&format!("its container {name} no longer exists"))
                }
                _ => Failure::from_docker(&format!("cannot inspect {name}"), &error),
            })?;
            let state = found.state.unwrap_or_default();
            let was_started = state.status != Some(ContainerStateStatusEnum::CREATED);
            let id = found.id.unwrap_or_default();
            let container = DockerContainer::new(id, plan, image);
            let runs = state.running == Some(true);
            container.may_be_running.store(runs, Ordering::Relaxed);
            container.oom_killed.store(state.oom_killed == Some(true), Ordering::Relaxed);
            if was_started && !runs {
                self.ended_before_restart
                    .push((index, state.exit_code.and_then(|code| code.try_into().ok())));
            }
            self.containers.push(container);
            started.push(was_started);
        }
        self.relay = self.backend.remote_files.clone().map(RelayConnection::open);
        Ok(started)
    }

    /// Returns the container that must start first, because it holds the shared namespaces and the
    /// in-memory volumes. This is the last step, since it exits last.
    fn first_container(&self) -> Option<usize> {
        self.holder
    }

    async fn start(&self, index: usize) -> Result<(), Failure> {
        if let Some(pause) = &self.pause {
            self.pause_runs.get_or_try_init(|| self.start_one(pause, pause)).await?;
        }
        self.pinned.check(&self.backend.docker).await?;
        let container = &self.containers[index];
        container.may_be_running.store(true, Ordering::Relaxed);
        self.start_one(&container.id, &container.name).await
    }

    /// Sends a signal to a container. If the agent's lease has expired, only SIGKILL is sent,
    /// because other signals would resume a frozen container.
    async fn signal(&self, index: usize, signal: Signal) {
        let id = &self.containers[index].id;
        let sent = async {
            if signal == Signal::Kill {
                self.backend.kill(id).await;
            } else if self.attempt.cancel.lease.holds() {
                let options = KillContainerOptionsBuilder::default().signal("SIGTERM").build();
                let _ = self.backend.docker.kill_container(id, Some(options)).await;
            }
        };
        let ids = [id.as_str()];
        tokio::select! {
            () = kill_if_blocked(&self.backend.docker, &ids, sent) => {}
            _ = wait_until_unavailable(self.backend) => {}
        }
    }

    fn events(&self) -> BoxStream<'_, Result<ContainerEvent, Failure>> {
        self.container_events()
    }

    async fn wait_for_failure(&self) -> Failure {
        wait_until_unavailable(self.backend).await
    }

    async fn check_for_failure(&self) -> Option<Failure> {
        let monitor = &self.backend.monitor;
        monitor.check().await;
        let trouble = monitor.health.trouble();
        (!trouble.is_empty()).then(|| Failure::docker_unavailable(&trouble))
    }

    fn sidecar_access(&self, index: usize) -> BoxFuture<'_, Box<dyn SidecarAccess + '_>> {
        Box::pin(async move {
            let id = self.containers[index].id.clone();
            let network = self.pause.as_deref().filter(|_| self.backend.may_share_network());
            let reach = DockerSidecar::new(&self.backend.docker, id, network).await;
            Box::new(reach) as Box<dyn SidecarAccess>
        })
    }

    async fn exit_details(&self, index: usize, may_be_oom: bool) -> ContainerDetails {
        let container = &self.containers[index];
        let mut oom_killed = container.oom_killed.load(Ordering::Relaxed);
        if !oom_killed && may_be_oom {
            oom_killed = self.is_oom_killed(container).await;
        }
        ContainerDetails {
            image_id: container.image.id.clone(),
            image_fingerprint: container.image.fingerprint.clone(),
            container_id: format!("docker://{}", container.id),
            oom_killed,
            ..ContainerDetails::default()
        }
    }

    async fn read_error_output(&self, index: usize) -> String {
        error_output::read(&self.backend.docker, &self.containers[index].id).await
    }

    fn explain_failure(&self, failure: Failure) -> Failure {
        self.add_machine_state(failure)
    }

    fn mark_as_ended(&self, index: usize) {
        self.containers[index].may_be_running.store(false, Ordering::Relaxed);
    }

    fn copy_records(&self, records: &[RecordFile]) -> io::Result<()> {
        let (Some(relay), Some(remote_files)) = (&self.relay, &self.backend.remote_files) else {
            return Ok(());
        };
        let mut wanted = Vec::new();
        for record in records.iter().filter(|record| !record.from.end_reported) {
            let there = remote_files.copied_path(&record.path)?;
            wanted.push((there, record.path.clone(), record.from.first_needed()));
        }
        relay.follow(wanted)
    }

    fn open_gate(&self) -> io::Result<()> {
        self.attempt.dir.open_gate()?;
        let contents = READY_CONTENT.to_vec();
        self.send_order(&self.attempt.dir.ready_file(), |path| RelayRequest::File {
            path,
            mode: 0o644,
            contents,
        })
    }

    fn mark_as_exited(&self, step: usize) -> io::Result<()> {
        self.attempt.dir.mark_as_exited(step)?;
        self.send_order(&self.attempt.dir.exit_marker(step), |path| RelayRequest::File {
            path,
            mode: 0o644,
            contents: Vec::new(),
        })
    }

    fn unblock_after(&self, step: usize) -> io::Result<()> {
        let run = self.attempt.dir.run(step);
        match &self.relay {
            None => self.attempt.dir.unblock_after(step),
            Some(_) => self.send_order(&run, |path| RelayRequest::Unblock { path }),
        }
    }

    async fn abort(&self) -> Vec<(usize, Option<i32>)> {
        let kill = (0..self.containers.len()).map(|index| self.signal(index, Signal::Kill));
        let _ = tokio::time::timeout(DAEMON_TIMEOUT, join_all(kill)).await;
        if !self.backend.monitor.health.trouble().is_empty() {
            self.kill_processes();
        }
        if let Some(relay) = &self.relay {
            // Do not wait forever for data that may be lost.
            let _ = tokio::time::timeout(DAEMON_TIMEOUT, relay.order(Vec::new())).await;
        }
        Vec::new()
    }

    async fn end(&mut self, plan: &PodPlan, ran: &Result<(), Failure>) -> String {
        // Docker may be the reason for the failure. Its health is checked before the end of the
        // attempt is reported, so that the coordinators do not place the attempt on this agent
        // again.
        let monitor = &self.backend.monitor;
        if matches!(ran, Err(Failure::Infra { .. })) && monitor.health.trouble().is_empty() {
            monitor.check().await;
        }
        let (is_removed, kept) = self.remove(plan).await;
        if !is_removed {
            self.wait_until_dead(plan).await;
        }
        kept
    }
}

#[cfg(test)]
mod format_tests {
    use tenon_task::runner::Saved;

    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn attempts_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("agent-docker-attempt", rewrite::<Saved<PodPlan, SavedImages>>)]);
    }
}
