//! The containers of one attempt on the backends `host` and `containers`. Each container is a
//! process tree with its own launcher process.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _, iter, poll_fn};
use serde::{Deserialize, Serialize};
use tenon_confined::ConfinedDir;
use tenon_entrypoint::{Launch, PATH_DENIED, PATH_MISSING, SOURCE_CHANGED, ShiftedHost};
use tenon_task::backend::Backend as _;
use tenon_task::cache_support::{CacheSupport as _, IdMapping};
use tenon_task::failure::Failure;
use tenon_task::image_resolution::ImageIdentity;
use tenon_task::lending::OwnershipHelper as _;
use tenon_task::pod::{self, DefaultEnv, PodPlan, SPEC_FILE, StorageLimit, VisibleFiles};
use tenon_task::policy::{AddressRange, HOST_NAME, UserIsolation};
use tenon_task::probe::SidecarAccess;
use tenon_task::process;
use tenon_task::proxies::proxy_variables;
use tenon_task::record::ContainerDetails;
use tenon_task::runner::{ContainerEvent, Containers, Signal};
use tenon_task::running_attempt::Attempt;
use tenon_task::write_access::UserSource;
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

use super::launcher::{Launcher, LauncherResult, RecoveredLauncher};
use super::oom_kills::OomBaseline;
use super::runtime::Runtime;
use super::runtime::sandbox::Sandbox;
use super::runtime::task::{ContainerInfo, ImageLocks, ImagePlan, find_changes};
use super::sidecar::HostSidecar;
use super::{HostBackend, IMAGES_IGNORED_NOTE, launch_request, launcher_files};
use crate::codes;

/// The exit code with which a launcher reports that it could not create its container.
const LAUNCH_FAILED: i32 = 125;
/// The interval between checks whether the entrypoint of a container has started.
const ENTRYPOINT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The warning for each task of an agent whose host backend `--host-fallback` has selected.
const IMAGES_IGNORED_WARNING: &str = "warning: the steps use the programs of the agent's machine \
    instead of their images, because the agent cannot reach a registry";

/// The containers of one attempt, each created by a launcher process instead of a container engine.
pub struct HostContainers<'a> {
    pub(super) backend: &'a HostBackend,
    pub(super) attempt: Attempt<'a>,
    launch_plan: LaunchPlan,
    image_locks: ImageLocks,
    /// The sandbox (shared namespaces) for containers that run from images. It is started together
    /// with the first container.
    sandbox: OnceCell<Sandbox>,
    /// For a debug shell: the sandbox of the step being debugged, if it still exists.
    pub(super) step_sandbox: Option<Sandbox>,
    /// For a debug shell: the directory that `step_sandbox` provides as `/dev/shm`.
    pub(super) step_shared_memory: Option<String>,
    containers: Vec<HostContainer>,
    /// The exit events of containers that had already exited when the restarted agent found them.
    /// These events are reported first.
    recovered_events: Mutex<Vec<Result<ContainerEvent, Failure>>>,
    exits: Mutex<JoinSet<Result<ContainerEvent, Failure>>>,
}

struct HostContainer {
    oom_baseline: OomBaseline,
    files: ContainerFiles,
    is_native: bool,
    /// The launcher process of the container, or `None` if the container was not started yet.
    running: Mutex<Option<Launcher>>,
}

/// The name and the spec file of a container.
#[derive(Clone, Default)]
struct ContainerFiles {
    name: String,
    /// The path of the spec file, which contains the command. The entrypoint deletes the file's
    /// content as its first action.
    spec: PathBuf,
    /// The error output of the launcher and the entrypoint, once the container has exited.
    error_output: Arc<OnceLock<String>>,
}

impl ContainerFiles {
    /// Returns whether the entrypoint has started, and thus all volumes have been mounted.
    fn has_entrypoint_started(&self) -> bool {
        let spec = ConfinedDir::containing(&self.spec).and_then(|(dir, name)| dir.metadata(name));
        !spec.is_ok_and(|spec| spec.is_file() && spec.len() > 0)
    }

    async fn wait_for_entrypoint(&self) {
        while !self.has_entrypoint_started() {
            tokio::time::sleep(ENTRYPOINT_POLL_INTERVAL).await;
        }
    }

    /// Converts a launcher's result into a container exit event.
    ///
    /// `is_recovered` means that the launcher was started before an agent restart, so it may never
    /// have received its launch request. `seen` is false if no agent observed the exit. In that
    /// case, the exit code is known only if the launcher wrote it to a file.
    fn to_event(
        &self,
        index: usize,
        exited: &LauncherResult,
        is_recovered: bool,
        seen: bool,
    ) -> Result<ContainerEvent, Failure> {
        let never_ran = !self.has_entrypoint_started();
        let is_caused_by_task = [SOURCE_CHANGED, PATH_DENIED, PATH_MISSING]
            .iter()
            .any(|text| exited.error.contains(text));
        match exited.code {
            None if never_ran && is_recovered => Ok(ContainerEvent::NotStarted(index)),
            None if !seen => Ok(ContainerEvent::Vanished(index)),
            Some(LAUNCH_FAILED) if never_ran && is_caused_by_task => Err(Failure::Refused {
                reason: "CreateContainerConfigError".to_owned(),
                message: format!("cannot start {}: {}", self.name, exited.error),
            }),
            Some(LAUNCH_FAILED) if never_ran => Err(Failure::Infra {
                reason: codes::INFRA_HOST_LAUNCH,
                message: format!("cannot start {}: {}", self.name, exited.error),
            }),
            code => {
                self.error_output.get_or_init(|| exited.error.clone());
                Ok(ContainerEvent::Exited(index, code))
            }
        }
    }
}

/// Everything needed to start an attempt's containers, even after an agent restart.
#[derive(Default, Serialize, Deserialize)]
pub struct LaunchPlan {
    /// The path of the launcher program. It must have the same version as the encoded requests.
    launcher: PathBuf,
    /// The encoded request to start each container: first the steps, then the sidecars.
    orders: Vec<Vec<u8>>,
    /// Whether the containers continue to run if the agent dies, so that a restarted agent can find
    /// them.
    outlives: bool,
    /// The data about the images of the containers, or `None` on the host backend.
    #[serde(default)]
    images: Option<ImagePlan>,
}

impl<'a> HostContainers<'a> {
    /// Creates the manager for an attempt's containers. No containers are started yet.
    pub fn new(backend: &'a HostBackend, attempt: Attempt<'a>) -> HostContainers<'a> {
        HostContainers {
            backend,
            attempt,
            launch_plan: LaunchPlan::default(),
            image_locks: ImageLocks::default(),
            sandbox: OnceCell::new(),
            step_sandbox: None,
            step_shared_memory: None,
            containers: Vec::new(),
            recovered_events: Mutex::default(),
            exits: Mutex::default(),
        }
    }

    fn recovered_events(&self) -> MutexGuard<'_, Vec<Result<ContainerEvent, Failure>>> {
        self.recovered_events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn exits(&self) -> MutexGuard<'_, JoinSet<Result<ContainerEvent, Failure>>> {
        self.exits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a launch request for each container, using the host's programs instead of an image.
    pub(super) fn host_requests(&self, plan: &PodPlan) -> Result<Vec<Launch>, Failure> {
        let (dir, data_dir) = (&self.attempt.dir, &self.attempt.options.data_dir);
        let hosts = write_hosts_file(plan, dir.root())?;
        let root = dir.root().join("root");
        tenon_task::directories::make_dir(&root, 0o700)?;
        let private_dir = launch_request::path_to_text(dir.private_parent())?;
        let shifted = self.backend.shifts_ids.then_some(ShiftedHost { private_dir });
        let mut requests = Vec::new();
        for one in plan.containers() {
            launch_request::check_user(one)?;
            launch_request::check_read_only_mounts(one)?;
            one.write_spec(launch_request::command(one)?, false)?;
            let request = launch_request::create(
                plan,
                one,
                &root,
                hosts.as_deref(),
                data_dir,
                shifted.clone(),
            )?;
            if shifted.is_some() {
                let ids = request.groups.iter().copied().chain(request.uid).chain(request.gid);
                launch_request::check_shifted_ids(one, ids)?;
            }
            requests.push(request);
        }
        Ok(requests)
    }

    /// Returns the command that starts the launcher of a container. If the container runs in an
    /// image, this function first starts the sandbox of the attempt, unless it is already running.
    pub(super) async fn launch_command(
        &self,
        launcher: &Path,
        images: Option<&ImagePlan>,
    ) -> Result<Command, Failure> {
        let mut command = Command::new(launcher);
        command.arg("launch");
        if let (Some(runtime), Some(ImagePlan { sandbox: plan, .. })) =
            (&self.backend.runtime, images)
        {
            let start = || runtime.start_sandbox(&self.attempt, plan, self.launch_plan.outlives);
            let sandbox = match &self.step_sandbox {
                Some(sandbox) => sandbox,
                None => self.sandbox.get_or_try_init(start).await?,
            };
            sandbox.write_name_files(&self.attempt, plan)?;
            command.arg(sandbox.id());
        }
        Ok(command)
    }

    /// Waits in the background until a launcher has ended, and then reports the end of its
    /// container.
    fn watch_launcher(
        &self,
        index: usize,
        is_recovered: bool,
        ended: BoxFuture<'static, LauncherResult>,
    ) {
        let files = self.containers[index].files.clone();
        self.exits().spawn(async move { files.to_event(index, &ended.await, is_recovered, true) });
    }

    fn kill_all(&self) {
        for container in &self.containers {
            container.running().iter().for_each(Launcher::kill);
        }
    }

    /// Waits until all launchers of the attempt have ended. Returns the index and exit code of each
    /// container.
    async fn wait_for_exits(&self) -> Vec<(usize, Option<i32>)> {
        let mut exits = std::mem::take(&mut *self.exits());
        let mut seen = Vec::new();
        while let Some(news) = exits.join_next().await {
            if let Ok(Ok(ContainerEvent::Exited(index, code))) = news {
                seen.push((index, code));
            }
        }
        seen
    }

    fn set_plan(&mut self, plan: &PodPlan, launch_plan: LaunchPlan) {
        self.launch_plan = launch_plan;
        let container = |plan: &pod::ContainerPlan| HostContainer {
            files: ContainerFiles {
                name: plan.container.clone(),
                spec: plan.spec_dir.join(SPEC_FILE),
                error_output: Arc::default(),
            },
            is_native: plan.is_native(),
            oom_baseline: OomBaseline::now(),
            running: Mutex::default(),
        };
        self.containers = plan.containers().map(container).collect();
    }
}

impl HostContainer {
    fn running(&self) -> MutexGuard<'_, Option<Launcher>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Containers for HostContainers<'_> {
    type Saved = LaunchPlan;
    const LOSES_SIGNALS: bool = false;

    fn attempt(&self) -> &Attempt<'_> {
        &self.attempt
    }

    fn user_source(&self) -> UserSource<'_> {
        self.backend.cache_support().map_or(UserSource::Plan, UserSource::Images)
    }

    fn visible_files(&self) -> VisibleFiles {
        VisibleFiles::Everything
    }

    async fn changed_bytes(&self, index: usize) -> u64 {
        let changes = find_changes(&self.attempt.dir, &self.containers[index].files.name);
        pod::measure_directories(changes.into_iter().map(PathBuf::from).collect()).await
    }

    fn default_env(&self) -> DefaultEnv {
        // Images get the same proxy settings as in Docker.
        let mut env =
            self.backend.runtime.as_ref().map(|_| proxy_variables("default")).unwrap_or_default();
        if !self.attempt.options.policy.host_ports.is_empty() {
            exclude_from_proxy(&mut env, HOST_NAME);
        }
        env
    }

    fn user_isolation(&self) -> UserIsolation {
        self.backend.runtime.as_ref().map_or(UserIsolation::None, |_| UserIsolation::PerTask)
    }

    fn can_limit_hosts(&self) -> bool {
        self.backend.can_limit_hosts()
    }

    fn has_own_network(&self) -> bool {
        self.sandbox.get().is_some_and(Sandbox::has_own_network)
    }

    async fn task_networks(&self) -> Vec<AddressRange> {
        let runtime = self.backend.runtime.as_ref();
        runtime.and_then(Runtime::task_addresses).into_iter().collect()
    }

    fn has_images(&self) -> bool {
        self.backend.runtime.is_some()
    }

    async fn image_ids(&self, plan: &PodPlan) -> Result<Vec<ImageIdentity>, Failure> {
        let Some(runtime) = &self.backend.runtime else { return Ok(Vec::new()) };
        let images = runtime.resolve_images(&self.attempt, plan).await?;
        Ok(images.into_iter().map(|image| image.identity()).collect())
    }

    fn id_mapping(&self, plan: &PodPlan) -> IdMapping {
        self.backend.runtime.as_ref().map(|runtime| runtime.id_mapping(plan)).unwrap_or_default()
    }

    async fn run_as_root(&self, what: &str, directory: &Path, note: &Path) -> bool {
        let Some(runtime) = &self.backend.runtime else { return false };
        runtime.run_helper(what, directory, note).await == Ok(true)
    }

    async fn prepare(&mut self, plan: &PodPlan) -> Result<LaunchPlan, Failure> {
        let Attempt { options, dir, sink, .. } = &self.attempt;
        let (requests, images) = if let Some(runtime) = &self.backend.runtime {
            let prepared = runtime.prepare_task(&self.attempt, plan).await?;
            self.image_locks = prepared.images;
            (prepared.requests, Some(prepared.plan))
        } else {
            if self.backend.warns_each_task {
                sink.note(IMAGES_IGNORED_WARNING).await;
            } else if !self.backend.has_warned.swap(true, Ordering::Relaxed) {
                sink.note(IMAGES_IGNORED_NOTE).await;
            }
            for container in plan.containers().filter(|one| one.resources.has_limits()) {
                let warning = format!(
                    "warning: the CPU and memory limits of {} have no effect on the host backend; \
                     use the backend `docker` or `containers`",
                    container.container
                );
                sink.note(&warning).await;
            }
            (self.host_requests(plan)?, None)
        };
        check_restrictions(plan, &requests)?;
        let is_agent = options.owner.is_agent();
        // A container may only outlive the agent if a restarted agent can continue the attempt, and
        // can identify the processes reliably.
        let outlives = is_agent && process::supports_pidfds() && dir.private_in_memory();
        if is_agent {
            launcher_files::prepare(dir.root())?;
        }
        let mut orders = Vec::new();
        for (index, mut request) in requests.into_iter().enumerate() {
            let exit_file = outlives.then(|| launcher_files::exit_file(dir.root(), index));
            request.outlives =
                exit_file.as_deref().map(launch_request::path_to_text).transpose()?;
            orders.push(request.encode());
        }
        Ok(LaunchPlan { launcher: self.backend.launcher(), orders, outlives, images })
    }

    fn prepared_image_ids(&self, _saved: &LaunchPlan) -> Vec<String> {
        self.image_locks.fingerprints()
    }

    async fn create(&mut self, plan: &PodPlan, saved: LaunchPlan) -> Result<(), Failure> {
        self.set_plan(plan, saved);
        Ok(())
    }

    /// Finds the attempt's containers after an agent restart, using the files that list their
    /// launcher processes.
    async fn find(&mut self, plan: &PodPlan, saved: LaunchPlan) -> Result<Vec<bool>, Failure> {
        if saved.images.is_some() != self.backend.runtime.is_some() {
            return Err(Failure::lost_after_restart("now uses another backend"));
        }
        self.set_plan(plan, saved);
        self.sandbox = OnceCell::new_with(Sandbox::find(self.attempt.dir.root()));
        for index in 0..self.containers.len() {
            let exited = match Launcher::find(self.attempt.dir.root(), index) {
                Some(RecoveredLauncher::Alive(launcher, ended)) => {
                    *self.containers[index].running() = Some(launcher);
                    self.watch_launcher(index, true, ended);
                    continue;
                }
                Some(RecoveredLauncher::Dead(exited)) => exited,
                None => LauncherResult::default(),
            };
            let event = self.containers[index].files.to_event(index, &exited, true, false);
            self.recovered_events().push(event);
        }
        Ok(vec![true; self.containers.len()])
    }

    async fn start(&self, index: usize) -> Result<(), Failure> {
        let LaunchPlan { launcher, orders, outlives, images } = &self.launch_plan;
        let Attempt { options, dir, .. } = &self.attempt;
        let written_down = options.owner.is_agent().then(|| (dir.root(), index));
        let mut command = self.launch_command(launcher, images.as_ref()).await?;
        command.stdout(Stdio::null());
        let (launcher_handle, ended) =
            Launcher::launch(command, &orders[index], written_down, *outlives).await?;
        let container = &self.containers[index];
        let exited = launcher_handle.wait_for_end();
        *container.running() = Some(launcher_handle);
        self.watch_launcher(index, false, ended);
        if container.is_native {
            tokio::select! {
                () = container.files.wait_for_entrypoint() => {}
                Ok(()) = exited => {}
                () = self.attempt.cancel.stop.cancelled() => {}
            }
        }
        Ok(())
    }

    async fn signal(&self, index: usize, signal: Signal) {
        match &*self.containers[index].running() {
            Some(launcher_handle) if signal == Signal::Kill => launcher_handle.kill(),
            Some(launcher_handle) => launcher_handle.terminate(),
            None => {}
        }
    }

    fn events(&self) -> BoxStream<'_, Result<ContainerEvent, Failure>> {
        let recovered = std::mem::take(&mut *self.recovered_events());
        let ends = poll_fn(|context| {
            match ready!(self.exits().poll_join_next(context)) {
                Some(Ok(news)) => Poll::Ready(Some(news)),
                Some(Err(error)) => Poll::Ready(Some(Err(Failure::from(io::Error::other(error))))),
                // More containers can start later, so the stream does not end here.
                None => Poll::Pending,
            }
        });
        iter(recovered).chain(ends).boxed()
    }

    fn sidecar_access(&self, index: usize) -> BoxFuture<'_, Box<dyn SidecarAccess + '_>> {
        let launcher_id = self.containers[index].running().as_ref().map(Launcher::id);
        let reach = HostSidecar {
            launcher: &self.launch_plan.launcher,
            launcher_id: launcher_id.unwrap_or_default(),
            request: &self.launch_plan.orders[index],
            has_image: self.launch_plan.images.is_some(),
            has_own_network: self.has_own_network(),
        };
        Box::pin(async move { Box::new(reach) as Box<dyn SidecarAccess> })
    }

    async fn exit_details(&self, index: usize, may_be_oom: bool) -> ContainerDetails {
        let pid = self.containers[index].running().as_ref().map_or(0, Launcher::pid);
        let info = self.launch_plan.images.as_ref().and_then(|plan| plan.containers.get(index));
        let claim_kill = || self.containers[index].oom_baseline.claim_kill();
        ContainerDetails {
            container_id: format!("{}://{pid}", self.backend.name()),
            image_id: info.map(|info| info.image_id.clone()).unwrap_or_default(),
            image_fingerprint: info.map(|info| info.image_fingerprint.clone()).unwrap_or_default(),
            oom_killed: may_be_oom && info.map_or_else(claim_kill, ContainerInfo::is_oom_killed),
            ..ContainerDetails::default()
        }
    }

    async fn read_error_output(&self, index: usize) -> String {
        self.containers[index].files.error_output.get().cloned().unwrap_or_default()
    }

    async fn abort(&self) -> Vec<(usize, Option<i32>)> {
        self.kill_all();
        self.wait_for_exits().await
    }

    async fn end(&mut self, plan: &PodPlan, ran: &Result<(), Failure>) -> String {
        if ran.is_err() {
            self.kill_all();
        }
        // The kernel kills the remaining processes of each container. Its launcher exits after
        // that.
        self.wait_for_exits().await;
        if let (Some(runtime), Some(sandbox)) = (&self.backend.runtime, self.sandbox.take()) {
            runtime.stop_sandbox(&self.attempt, plan, sandbox).await;
        }
        if self.attempt.adopted {
            launcher_files::kill_all(self.attempt.dir.root()).await;
        }
        String::new()
    }
}

/// Fails if the containers of these requests would escape a restriction of their plans.
fn check_restrictions(plan: &PodPlan, requests: &[Launch]) -> Result<(), pod::PodRefusal> {
    for (container, request) in plan.containers().zip(requests) {
        let image = request.image.as_ref();
        let storage_problem = match image {
            None => Some(
                "the host backend cannot measure the files of a step; use the backend `docker` or \
                 `containers`, or remove the limit",
            ),
            Some(image) if image.changes.is_none() && !image.read_only => Some(
                "steps store their changes to images in memory, where the agent cannot measure \
                 them; put the agent's directory on a volume or a local disk",
            ),
            Some(_) => None,
        };
        if let Some(why) = storage_problem.filter(|_| plan.storage_limit.is_some()) {
            return Err(StorageLimit::refusal(why));
        }
        if container.identity.has_strict_groups && image.is_some_and(|image| image.keeps_groups) {
            return Err(pod::PodRefusal {
                reason: "CreateContainerConfigError",
                message: format!(
                    "{}: cannot enforce supplementalGroupsPolicy: Strict, because a mounted socket \
                     needs the groups of the agent's user; run the agent as root, or use Docker",
                    container.container
                ),
            });
        }
    }
    Ok(())
}

/// Adds a host to the variables that list the hosts for which no proxy is used, if there is a
/// proxy.
fn exclude_from_proxy(env: &mut DefaultEnv, host: &str) {
    if env.variables.is_empty() {
        return;
    }
    for name in ["NO_PROXY", "no_proxy"] {
        match env.variables.iter_mut().find(|(known, _)| known == name) {
            Some((_, hosts)) => *hosts = format!("{hosts},{host}"),
            None => env.variables.push((name.to_owned(), host.to_owned())),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "containers mount this file read-only")]
fn write_hosts_file(plan: &PodPlan, root: &Path) -> Result<Option<PathBuf>, Failure> {
    if plan.host_aliases.is_empty() {
        return Ok(None);
    }
    let mut hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    for (address, names) in &plan.host_aliases {
        hosts.push_str(&format!("\n{address}\t{}", names.join("\t")));
    }
    hosts.push('\n');
    let path = root.join("hosts");
    std::fs::write(&path, hosts)?;
    Ok(Some(path))
}

#[cfg(test)]
mod format_tests {
    use tenon_task::runner::Saved;

    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn attempts_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("agent-linux-attempt", rewrite::<Saved<PodPlan, LaunchPlan>>)]);
    }
}
