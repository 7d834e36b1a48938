//! The Docker backend. Each step runs in its own container. All containers of an attempt are
//! created first, and the entrypoint in each container waits until it is the step's turn.
//!
//! Output and results are transferred through record files instead of the daemon. The daemon
//! creates, starts, signals and removes containers. Its event stream shows when a container has
//! died without writing a result. Usually, the agent and the steps share files, possibly under
//! different paths ([`file_access`]). If this is impossible, the files are copied ([`remote`]).

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests control their own files"))]

mod attempt;
pub mod codes;
mod confinement;
mod create;
mod dns;
#[allow(clippy::disallowed_methods, reason = "only examines files of the machine")]
pub mod doctor;
pub mod endpoint;
mod error;
mod error_output;
pub mod file_access;
mod freeze;
mod helper;
mod housekeeping;
mod ignored_limits;
mod images;
mod kill;
mod labels;
mod lending;
mod memory_volumes;
mod monitor;
mod native;
mod network;
mod network_pool;
mod pinned_mounts;
mod processes;
mod read_only_mounts;
pub mod registry;
mod remote;
mod sidecar;
mod ssh;
mod subnets;
mod tree;
mod user_mapping;

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use bollard::Docker;
use bollard::models::{SystemInfo, SystemInfoCgroupVersionEnum};
use bollard::query_parameters::ListContainersOptionsBuilder;
use futures_util::future::{BoxFuture, join_all};
use tenon_proto::agent::v1::{AttemptId, ClaimUse, RunSpec, TaskInvocation, ended};
use tenon_task::backend::{Backend, BackendOptions, Sink};
use tenon_task::cache_support::CacheSupport;
use tenon_task::cancel::Cancel;
use tenon_task::clean_copy;
pub use tenon_task::entrypoint_binary::place as place_entrypoint;
use tenon_task::error::BackendError;
use tenon_task::health::Health;
use tenon_task::housekeeping::DataInUse;
use tenon_task::housekeeping::orphans::Orphans;
use tenon_task::image_check::ImageUnavailable;
use tenon_task::owner::{disown_directory, is_of_this_machine, own_directory};
use tenon_task::pod::RecoveredWork;
use tenon_task::pod::{DefaultEnv, PodDir, PodPlan, VisibleFiles, attempt_key, claims, runs_dir};
use tenon_task::record::Mark;
use tenon_task::runner::{self, open_shell, shell_options};
use tenon_task::self_check::test_options;
use tenon_task::shell::{ShellRequest, Streams};
use tenon_task::views::{OverlaySupport, Views};

use attempt::DockerContainers;
use file_access::{DaemonFiles, FileAccess, UserDirectories};
pub use freeze::freeze_all;
use images::Images;
pub use lending::share_directory;
use monitor::DaemonMonitor;
use network_pool::NetworkPool;
use remote::RemoteFiles;
use user_mapping::UserMapping;

/// The backend that runs attempts in Docker containers.
pub struct DockerBackend {
    docker: Docker,
    monitor: DaemonMonitor,
    options: BackendOptions,
    images: Images,
    entrypoint_dir: PathBuf,
    tree_remover: tree::TreeRemover,
    lending: tenon_task::lending::LentDirectories,
    file_access: FileAccess,
    /// The user directories that the Docker daemon can access even though it cannot access the
    /// agent's own files.
    user_directories: UserDirectories,
    /// The proxy settings that the user has configured for containers.
    proxies: DefaultEnv,
    /// Information about the machine of the Docker daemon, as of the time of the connection.
    machine: SystemInfo,
    /// The copies of the agent's files on the Docker daemon's machine, or `None` if the daemon can
    /// access the original files.
    remote_files: Option<Arc<RemoteFiles>>,
    /// Whether the Docker API is implemented by Podman. With Podman, the container that owns a
    /// network must be removed last.
    is_podman: bool,
    user_mapping: UserMapping,
    known_users: attempt::caches::KnownUsers,
    orphans: Mutex<Orphans>,
    networks: NetworkPool,
    /// Whether the daemon could not separate networks at the time of the connection.
    lacks_firewall: bool,
    /// Whether the owner of this process has been told why tasks run one at a time.
    has_explained_turns: AtomicBool,
}

impl DockerBackend {
    /// Connects to the Docker daemon that the user has selected.
    pub async fn connect(options: BackendOptions) -> Result<DockerBackend, BackendError> {
        DockerBackend::connect_to(&endpoint::endpoint()?, options).await
    }

    /// Connects to a Docker daemon, and determines how the daemon can access the agent's files.
    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    pub async fn connect_to(
        endpoint: &endpoint::Endpoint,
        mut options: BackendOptions,
    ) -> Result<DockerBackend, BackendError> {
        let docker = endpoint::connect(endpoint).await?;
        let placed = place_entrypoint(&options.data_dir)
            .and_then(|dir| Ok((dir, fs::canonicalize(&options.data_dir)?)));
        let (entrypoint_dir, data_dir) = placed.map_err(|error| BackendError {
            code: codes::AGENT_DATA_DIR,
            message: format!(
                "cannot write to the agent's directory {}: {error}",
                options.data_dir.display()
            ),
        })?;
        options.data_dir = data_dir;
        let (file_access, is_podman, machine, networks) = tokio::join!(
            file_access::detect(&docker, &options.data_dir),
            is_podman(&docker),
            docker.info(),
            network::list(&docker)
        );
        // Each task checks the networks again, and reports an error.
        let networks = networks.ok().filter(|_| !is_podman).unwrap_or_default();
        network::remove_obsolete(&docker, &networks).await;
        let lacks_firewall =
            network::find_default_bridge(&networks).is_some_and(|it| !network::has_firewall(it));
        let file_access = file_access?;
        // Files that are copied to the daemon are not executed in the agent's directory.
        if file_access != FileAccess::Apart {
            tenon_task::directories::check_mount_options(&options.data_dir)?;
        }
        let mut machine = machine.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the settings of the Docker daemon; assuming defaults");
            SystemInfo::default()
        });
        if is_podman && machine.cgroup_version == Some(SystemInfoCgroupVersionEnum::_2) {
            // Podman only reports the CPU controller of cgroup v1.
            machine.cpu_cfs_quota = None;
        }
        let user_mapping = UserMapping::detect(&machine, is_podman);
        // With other IDs, a helper container changes the owner of each file.
        let overlays = if file_access == FileAccess::Same && user_mapping == UserMapping::Identical
        {
            OverlaySupport::IfVisible(Arc::new(DaemonFiles(docker.clone())))
        } else {
            OverlaySupport::Never
        };
        options.views = Views::new(&options.data_dir, &options.owner, options.keep, overlays);
        let remote_files = (file_access == FileAccess::Apart).then(|| {
            let remote_files =
                RemoteFiles::new(docker.clone(), &options.data_dir, &options.owner, options.keep);
            Arc::new(remote_files)
        });
        Ok(DockerBackend {
            images: Images::new(docker.clone(), &options),
            orphans: Mutex::default(),
            networks: NetworkPool::default(),
            lacks_firewall,
            has_explained_turns: AtomicBool::new(false),
            known_users: Default::default(),
            tree_remover: tree::TreeRemover::new(
                docker.clone(),
                entrypoint_dir.clone(),
                options.owner.clone(),
            ),
            lending: tenon_task::lending::LentDirectories::new(&options),
            monitor: DaemonMonitor::start(docker.clone()),
            docker,
            options,
            entrypoint_dir,
            file_access,
            user_directories: UserDirectories::default(),
            proxies: tenon_task::proxies::proxy_variables(&endpoint.url()),
            user_mapping,
            machine,
            remote_files,
            is_podman,
        })
    }

    /// Returns whether containers can access the files of this machine, or only copies.
    fn visible_files(&self) -> VisibleFiles {
        match self.file_access {
            FileAccess::Same => VisibleFiles::Everything,
            FileAccess::Mapped(_) => VisibleFiles::Mapped,
            FileAccess::Apart => VisibleFiles::Copies,
        }
    }

    /// Returns whether an attempt's containers must run in the host's user namespace. Docker cannot
    /// remap user IDs for privileged or host-network containers. As in Kubernetes, the choice
    /// applies to all containers of a Pod.
    fn must_use_host_users(&self, plan: &PodPlan) -> bool {
        self.user_mapping.is_remapped() && plan.needs_host_users()
    }

    /// Returns whether the container networks may be local to the agent's machine. If they are not,
    /// connecting to a container's IP address could reach an unrelated container of another daemon.
    fn may_share_network(&self) -> bool {
        self.remote_files.is_none() && self.user_mapping != UserMapping::Rootless
    }

    /// Returns whether the owner of a container has ended, so that the container can be removed.
    fn is_dead(&self, owner: &str) -> bool {
        self.options.owner.outlives(owner)
            && (self.remote_files.is_none() || is_of_this_machine(owner))
    }

    fn runs_dir(&self) -> PathBuf {
        runs_dir(&self.options.data_dir)
    }

    fn run_dir(&self, run_id: &str) -> PathBuf {
        self.runs_dir().join(run_id)
    }

    /// Removes the containers and networks that have the given label and match a predicate. Returns
    /// the number removed. The predicate receives the owner's name and whether the object is a helper
    /// container.
    async fn remove_containers(
        &self,
        label: String,
        which: impl Fn(&str, bool) -> bool,
    ) -> Result<usize, BackendError> {
        let filters = std::collections::HashMap::from([("label", vec![label.as_str()])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        let listed = self.docker.list_containers(Some(options)).await;
        let found = listed.map_err(|error| BackendError {
            code: codes::DOCKER_LIST,
            message: error::error_message(&error),
        })?;
        let ids = found.into_iter().filter_map(|container| {
            let mut labels = container.labels?;
            let owner = labels.remove(labels::OWNER).unwrap_or_default();
            let is_helper =
                labels.get(labels::CONTAINER).is_some_and(|name| name == helper::HELPER_NAME);
            which(&owner, is_helper).then_some(container.id?)
        });
        let mut ids: Vec<String> = ids.collect();
        let mut found = ids.len();
        // Podman removes the container that owns a network only after those that use it. A second
        // pass removes the rest.
        for _ in 0..1 + usize::from(self.is_podman) {
            let removals = ids.into_iter().map(|id| async move {
                let removed = self.remove_container(&id).await;
                removed.is_err().then_some(id)
            });
            ids = join_all(removals).await.into_iter().flatten().collect();
        }
        if self.is_podman {
            found += network::remove_own(&self.docker, &label, |owner| which(owner, false)).await;
        }
        Ok(found - ids.len())
    }
}

impl DockerBackend {
    /// Removes the data of agents that no longer use this shared Docker daemon, and returns the
    /// number of items removed. The data can include workspace volumes (claims), so it has the same
    /// retention period as other unused claims.
    async fn remove_abandoned(&self) -> Result<usize, BackendError> {
        if self.remote_files.is_none() {
            return Ok(0);
        }
        let mut left = remote::abandoned_owners(&self.docker, self.options.house.keep_claims).await;
        left.remove(&self.options.owner.name());
        if left.is_empty() {
            return Ok(0);
        }
        let label = labels::OWNER.to_owned();
        let containers = self.remove_containers(label, |owner, _| left.contains(owner)).await?;
        Ok(containers + remote::reap_volumes(&self.docker, |owner| left.contains(owner)).await)
    }

    /// Removes the directories of an attempt from this machine, and their copies from the Docker
    /// daemon's machine.
    async fn remove_directories(&self, dir: &PodDir) {
        if let Some(remote_files) = &self.remote_files {
            remote_files.remove(&[dir.private(), dir.root()]).await;
        }
        // The directory on the disk is removed last, because it records that the attempt was
        // started here.
        for tree in [dir.private(), dir.root()] {
            if let Err(error) = self.tree_remover.remove(tree).await {
                tracing::warn!(path = %tree.display(), %error, "cannot remove a directory");
            }
        }
    }
}

/// Connects to the Docker daemon that the user has selected, and checks that it responds.
pub async fn connect() -> Result<Docker, BackendError> {
    endpoint::connect(&endpoint::endpoint()?).await
}

/// Returns whether the Docker API is implemented by Podman.
async fn is_podman(docker: &Docker) -> bool {
    // The next request will report that the daemon does not respond.
    let version = docker.version().await.unwrap_or_default();
    let components = version.components.unwrap_or_default();
    components.iter().any(|component| component.name.starts_with("Podman"))
}

impl Backend for DockerBackend {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn data_dir(&self) -> Option<&Path> {
        // If the daemon cannot access the agent's files, claims are stored in volumes of the
        // daemon.
        self.remote_files.is_none().then_some(self.options.data_dir.as_path())
    }

    fn views(&self) -> Option<&Views> {
        Some(&self.options.views)
    }

    fn cache_support(&self) -> Option<&dyn CacheSupport> {
        self.remote_files.is_none().then_some(self as &dyn CacheSupport)
    }

    fn can_limit_hosts(&self) -> bool {
        // A Unix socket cannot be copied to another machine.
        self.remote_files.is_none()
    }

    fn max_tasks(&self) -> usize {
        if self.lacks_firewall { 1 } else { usize::MAX }
    }

    fn prepare<'a>(&'a self, run: &'a RunSpec) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            self.tree_remover.prepare().await;
            own_directory(&self.run_dir(&run.run_id), &self.options.owner)
        })
    }

    fn reset_remote_home<'a>(
        &'a self,
        claim: &'a ClaimUse,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let Some(remote_files) = &self.remote_files else { return Ok(()) };
            remote_files.reset_home(claim, &self.options.owner).await
        })
    }

    fn run_task<'a>(
        &'a self,
        task: &'a TaskInvocation,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, ended::Outcome> {
        let make = |attempt| DockerContainers::new(self, attempt);
        Box::pin(async move {
            // In a cluster, the coordinators hold tasks back while the daemon is unavailable.
            if !self.options.owner.is_agent() {
                cancel.stop.run_until_cancelled(self.monitor.wait_for_restart(sink)).await;
            }
            let outcome = runner::run(&self.options, task, sink, cancel, make).await;
            self.monitor.health.observe(&outcome);
            outcome
        })
    }

    fn run_test_task<'a>(
        &'a self,
        task: &'a TaskInvocation,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> Option<BoxFuture<'a, ended::Outcome>> {
        let attempt = task.attempt.as_ref()?;
        Some(Box::pin(async move {
            let options = test_options(&self.options);
            let make = |attempt| DockerContainers::for_test_step(self, attempt);
            let outcome = runner::run(&options, task, sink, cancel, make).await;
            if let Ok(dir) = PodDir::of(&options.data_dir, &attempt_key(attempt)) {
                self.remove_directories(&dir).await;
            }
            if let Some(remote_files) = &self.remote_files {
                remote_files.remove_helper_if_unused().await;
            }
            outcome
        }))
    }

    fn shell<'a>(
        &'a self,
        task: &'a TaskInvocation,
        order: &'a ShellRequest,
        streams: Streams,
        sink: &'a dyn Sink,
    ) -> BoxFuture<'a, Result<i32, BackendError>> {
        Box::pin(async move {
            let options = shell_options(&self.options);
            let make = |attempt| DockerContainers::new(self, attempt);
            let (again, code) = open_shell(&options, task, order, streams, sink, make).await?;
            clean_copy::release(&self.options, self.cache_support(), &again.dir).await;
            self.remove_directories(&again.dir).await;
            if let Some(claims) = &again.claims {
                if let Some(remote_files) = &self.remote_files {
                    remote_files.remove(&[claims]).await;
                }
                if let Err(error) = self.tree_remover.remove(claims).await {
                    tracing::warn!(
                        path = %claims.display(), %error,
                        "cannot remove the claims of a shell"
                    );
                }
            }
            if let Some(remote_files) = &self.remote_files {
                remote_files.remove_helper_if_unused().await;
            }
            code
        })
    }

    fn recovered_work(&self) -> BoxFuture<'_, Result<RecoveredWork, BackendError>> {
        Box::pin(async move { PodDir::left(&self.options.data_dir, &self.options.owner) })
    }

    fn adopt<'a>(
        &'a self,
        attempt: &'a AttemptId,
        marks: &'a BTreeMap<u32, Mark>,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, ended::Outcome> {
        let make = |attempt| DockerContainers::new(self, attempt);
        Box::pin(runner::adopt(&self.options, attempt, marks, sink, cancel, make))
    }

    fn count_writing_attempts(&self) -> Option<u64> {
        Some(self.options.writing_attempts.count())
    }

    fn lend(&self, directories: Vec<PathBuf>) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(self.record_directories(directories))
    }

    fn take_back(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(self.lending.restore_ownership(self, true))
    }

    fn take_back_directory<'a>(
        &'a self,
        directory: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.lending.restore_directory(self, directory))
    }

    fn images(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(self.images.names())
    }

    fn fetch_image<'a>(
        &'a self,
        image: &'a str,
        pull_configs: &'a [Vec<u8>],
        sink: &'a dyn Sink,
    ) -> BoxFuture<'a, Result<(), ImageUnavailable>> {
        Box::pin(self.images.fetch(image, pull_configs, sink))
    }

    fn can_freeze(&self) -> bool {
        freeze::can_freeze(&self.machine)
    }

    fn thaw<'a>(&'a self, attempt: &'a AttemptId) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move { freeze::thaw(&self.docker, &attempt_key(attempt)).await })
    }

    fn forget<'a>(&'a self, attempt: &'a AttemptId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.options.keep {
                return;
            }
            let dir = match PodDir::of(&self.options.data_dir, &attempt_key(attempt)) {
                Ok(dir) => dir,
                Err(error) => {
                    return tracing::warn!(%error, "cannot access the directory of an attempt");
                }
            };
            tenon_task::inputs::remove_views(&self.options, &dir).await;
            clean_copy::release(&self.options, self.cache_support(), &dir).await;
            self.remove_directories(&dir).await;
        })
    }

    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    fn cleanup<'a>(
        &'a self,
        run_id: &'a str,
        keep_claims: bool,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let me = self.options.owner.name();
            let label = format!("{}={run_id}", labels::RUN);
            // Containers that were kept for inspection have no owner.
            let is_kept = |owner: &str| owner.is_empty() && !self.options.keep;
            let is_ours = |owner: &str| owner == me || is_kept(owner);
            if self.remove_containers(label.clone(), |owner, _| is_ours(owner)).await? > 0 {
                remote::remove_volumes(&self.docker, label, is_ours).await;
            }
            self.options.views.clean_up().await;
            let dir = self.run_dir(run_id);
            if self.options.keep || keep_claims && claims::of_run(&dir).is_dir() {
                disown_directory(&dir);
                return Ok(());
            }
            if let Some(remote_files) = &self.remote_files {
                remote_files.remove(&[&dir]).await;
            }
            self.tree_remover.remove(&dir).await.map_err(|error| BackendError {
                code: codes::INFRA_AGENT_FILES,
                message: format!("cannot remove {}: {error}", dir.display()),
            })?;
            if let Some(remote_files) = &self.remote_files {
                remote_files.remove_helper_if_unused().await;
            }
            Ok(())
        })
    }

    fn run_housekeeping<'a>(&'a self, needed: &'a DataInUse) -> BoxFuture<'a, Vec<String>> {
        Box::pin(self.run_housekeeping_pass(needed))
    }

    fn health(&self) -> Health {
        self.monitor.health.clone()
    }

    fn disk_paths(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        Box::pin(async move {
            let roots = self.storage_directories().await;
            roots.into_iter().chain([self.options.data_dir.clone()]).collect()
        })
    }

    fn reap(&self) -> BoxFuture<'_, Result<usize, BackendError>> {
        Box::pin(async move {
            let label = labels::OWNER.to_owned();
            let me = &self.options.owner;
            let own = me.name();
            let is_dead = |owner: &str| self.is_dead(owner);
            // Helper containers of an earlier process of this agent are no longer needed.
            let dead = |owner: &str, is_helper: bool| is_dead(owner) || is_helper && owner == own;
            let containers = self.remove_containers(label, dead).await?
                + self.delete_file_systems(is_dead).await
                + remote::reap_volumes(&self.docker, is_dead).await
                + self.remove_abandoned().await?;
            Ok(containers + PodDir::reap(&self.options.data_dir, me))
        })
    }
}
