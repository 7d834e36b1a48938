//! The sandbox of an attempt: a process that holds the user, network and IPC namespaces and
//! the memory volumes that the containers of the attempt share.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tenon_images::Ownership;
use tenon_task::directories::make_dir;
use tenon_task::failure::Failure;
use tenon_task::pod::{PodDir, PodPlan};
use tenon_task::policy::AddressRange;
use tenon_task::run_connections::note_shared_network;
use tenon_task::running_attempt::Attempt;
use tenon_tekton::pod::HostPermission;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::sync::Mutex;

use super::network::{self, Connector, NameSettings};
use super::{Limitation, Runtime};
use crate::codes;
use crate::launch_request::path_to_text;
use crate::launcher::{Launcher, LauncherResult, RecoveredLauncher};
use crate::launcher_files::SANDBOX_INDEX;

/// The description of a machine whose owner has allowed its network for tasks without a connection.
pub const SHARED_NETWORK: &str = "tasks share the network of this machine, because their own \
    networks cannot be connected and --allow-host-network is set";
/// The mount options of `/dev/shm`. Docker and Kubernetes use the same size.
const SHARED_MEMORY_OPTIONS: &str = "mode=1777,size=64m";

/// Returns the directory that all containers of an attempt mount at `/dev/shm`.
pub fn shared_memory_dir(dir: &PodDir) -> PathBuf {
    dir.private().join("shm")
}

/// Returns whether a task uses the proxy only because its network cannot be connected.
pub fn has_only_proxy(plan: &PodPlan) -> bool {
    plan.limited_network.as_ref().is_some_and(|network| network.is_open())
}

/// Everything needed to start an attempt's sandbox (its shared namespaces), even after an agent
/// restart.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SandboxPlan {
    uses_host_network: bool,
    /// Whether the network has nothing but a loopback interface.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_disconnected: bool,
    names: NameSettings,
    /// The directories that are replaced by a tmpfs of limited size, each with its mount options.
    memory_volumes: Vec<(String, String)>,
    /// Whether the containers run in a user namespace of the task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_own_users: bool,
    /// Whether the network belongs to that user namespace, so that the task can configure it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    owns_network: bool,
}

impl SandboxPlan {
    /// Creates the plan for the sandbox of a Pod. If the attempt keeps its files, memory volumes
    /// remain normal directories, so that their files still exist when the sandbox has ended.
    #[expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a volume")]
    pub fn new(plan: &PodPlan, ownership: &Ownership, attempt: &Attempt<'_>) -> io::Result<Self> {
        let (keeps_files, policy) = (attempt.options.keep, &attempt.options.policy);
        let shared_memory = shared_memory_dir(&attempt.dir);
        make_dir(&shared_memory, 0o1777)?;
        let mut memory_volumes =
            vec![(path_to_text(&shared_memory)?, SHARED_MEMORY_OPTIONS.to_owned())];
        for bind in plan.containers().flat_map(|it| &it.binds).filter(|_| !keeps_files) {
            let Some(size) = bind.size_limit else { continue };
            let found = bind.open_source()?.metadata;
            let group = match ownership {
                Ownership::Root => found.gid(),
                Ownership::Subordinate(ids) if found.gid() != ids.gid => {
                    found.gid().checked_sub(ids.gids.start).map_or(0, |offset| offset + 1)
                }
                _ => 0,
            };
            let options = format!("size={size},mode={:o},gid={group}", found.mode() & 0o7777);
            memory_volumes.push((path_to_text(&fs::canonicalize(&bind.source)?)?, options));
        }
        memory_volumes.sort();
        memory_volumes.dedup();
        // With control of its network, a task can forge packets. Older versions of pasta deliver
        // those to the loopback interface of the machine.
        let owns_network = policy
            .grants_on_machine(&HostPermission::Capability("NET_ADMIN".into()))
            || !plan.containers().any(|container| container.rights.may_nest);
        let has_own_users = plan.containers().any(|container| container.rights.has_own_users);
        Ok(SandboxPlan {
            uses_host_network: plan.host_network,
            is_disconnected: plan.limited_network.is_some(),
            names: NameSettings::from_plan(plan, !policy.host_ports.is_empty()),
            memory_volumes,
            has_own_users,
            owns_network: has_own_users && owns_network,
        })
    }
}

/// A running sandbox.
pub struct Sandbox {
    launcher: Launcher,
    ended: Mutex<BoxFuture<'static, LauncherResult>>,
    /// The standard output of the sandbox process. `None` once the result of the network setup has
    /// been read from it.
    output: Option<Lines<BufReader<pipe::Receiver>>>,
}

impl Sandbox {
    /// Finds the running sandbox of an attempt. `root` is the directory of the attempt.
    pub fn find(root: &Path) -> Option<Sandbox> {
        match Launcher::find(root, SANDBOX_INDEX)? {
            RecoveredLauncher::Alive(launcher, ended) => {
                Some(Sandbox { launcher, ended: Mutex::new(ended), output: None })
            }
            RecoveredLauncher::Dead(_) => None,
        }
    }

    /// Returns the argument with which a launcher joins this sandbox.
    pub fn id(&self) -> String {
        self.launcher.id()
    }

    /// Returns whether the containers in this sandbox have a network of their own.
    #[expect(clippy::disallowed_methods, reason = "files of the kernel")]
    pub fn has_own_network(&self) -> bool {
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
        namespace(&self.launcher.pid().to_string()) != namespace("self")
    }

    /// Writes the name resolution files, such as `hosts` and `resolv.conf`, for the containers in
    /// this sandbox.
    pub fn write_name_files(&self, attempt: &Attempt<'_>, plan: &SandboxPlan) -> io::Result<()> {
        plan.names.write_files(attempt.dir.private(), self.has_own_network())
    }

    /// Waits for the network setup command, and returns its error message if it failed. Returns
    /// `None` if it succeeded or the sandbox exited first.
    async fn network_failure(&mut self) -> Option<String> {
        let line = self.output.take()?.next_line().await.ok()??;
        (line != tenon_entrypoint::Sandbox::CONNECTED).then_some(line)
    }

    /// Stops the sandbox and waits for its processes to exit. Returns the error message of the
    /// network setup command, if it failed and the failure has not been seen yet.
    async fn stop(mut self) -> Option<String> {
        self.launcher.kill();
        self.ended.get_mut().await;
        self.network_failure().await
    }
}

impl Runtime {
    /// Starts the sandbox of an attempt, and waits until containers can join it. If its network
    /// cannot be connected, it only uses that of the machine if the owner has allowed this.
    pub(crate) async fn start_sandbox(
        &self,
        attempt: &Attempt<'_>,
        plan: &SandboxPlan,
        outlives: bool,
    ) -> Result<Sandbox, Failure> {
        let mut request = tenon_entrypoint::Sandbox {
            user_namespace: self.ownership == Ownership::SingleId,
            memory_volumes: plan.memory_volumes.clone(),
            outlives,
            task_users: self.task_users(plan.has_own_users),
            task_owns_network: plan.owns_network,
            ..tenon_entrypoint::Sandbox::default()
        };
        let mut problem = None;
        match &self.connection.connector {
            _ if plan.is_disconnected => request.has_own_network = true,
            _ if plan.uses_host_network => {}
            Ok(connector) => {
                request.has_own_network = true;
                request.network_command = connector.command();
                request.tap = connector.tap();
                request.host_ports.clone_from(&attempt.options.policy.host_ports);
                match self.try_connected_sandbox(attempt, &request).await? {
                    Ok(sandbox) => return Ok(sandbox),
                    Err(why) => problem = Some(why),
                }
                self.connection.record_failure();
                (request.network_command, request.tap) = (Vec::new(), None);
                request.host_ports.clear();
                request.has_own_network = false;
            }
            Err(missing) => problem = Some(missing.problem.clone()),
        }
        if let Some(why) = &problem {
            if !attempt.options.policy.grants_on_machine(&HostPermission::HostNetwork) {
                // The next attempt gets the proxy.
                let message = format!("cannot connect the network of the task: {why}");
                return Err(Failure::Infra { reason: codes::INFRA_HOST_LAUNCH, message });
            }
            let remedy = format!("to give each task its own ports, {}", network::CONNECTOR_REMEDY);
            let limitation =
                Limitation { feature: "network", problem: SHARED_NETWORK.to_owned(), remedy };
            self.notify_once(&limitation, attempt.sink).await;
        }
        if !request.has_own_network {
            note_shared_network(&attempt.options.data_dir, &attempt.id.run_id)?;
        }
        self.try_sandbox(attempt, &request).await?.map_err(|why| Failure::Infra {
            reason: codes::INFRA_HOST_LAUNCH,
            message: format!("cannot start the containers of the task: {why}"),
        })
    }

    /// Ends the sandbox of an attempt, and tells the user about problems with its network.
    pub(crate) async fn stop_sandbox(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
        sandbox: Sandbox,
    ) {
        if !sandbox.has_own_network() {
            Runtime::explain_port_collision(attempt, plan).await;
        }
        if attempt.failed.get().is_some()
            && has_only_proxy(plan)
            && let Some(Limitation { problem, remedy, .. }) = self.connection.find_problem().await
        {
            attempt.sink.note(&format!("{problem}; {remedy}")).await;
        }
        if let Some(why) = sandbox.stop().await {
            self.connection.record_failure();
            let warning = format!("warning: the task could not reach other machines: {why}");
            attempt.sink.note(&warning).await;
        }
    }

    /// Returns the addresses at which this machine can reach tasks, if it can.
    pub(crate) fn task_addresses(&self) -> Option<AddressRange> {
        let uses_veth = matches!(self.connection.connector, Ok(Connector::Veth));
        network::VETH_ADDRESSES.parse().ok().filter(|_| uses_veth)
    }

    /// Starts a sandbox with its own network. The inner error says why this is impossible.
    async fn try_connected_sandbox(
        &self,
        attempt: &Attempt<'_>,
        request: &tenon_entrypoint::Sandbox,
    ) -> io::Result<Result<Sandbox, String>> {
        // If pasta is known to work, containers start without waiting for it.
        let must_wait = request.tap.is_none() || !self.connection.is_known_to_work();
        let mut sandbox = match self.try_sandbox(attempt, request).await? {
            Ok(sandbox) if must_wait => sandbox,
            started => return Ok(started),
        };
        let failure = tokio::select! {
            failure = sandbox.network_failure() => failure,
            // The containers of a cancelled attempt need no network.
            () = attempt.cancel.stop.cancelled() => return Ok(Ok(sandbox)),
        };
        if let Some(why) = failure {
            sandbox.stop().await;
            return Ok(Err(why));
        }
        self.connection.record_success()?;
        Ok(Ok(sandbox))
    }

    /// Starts a sandbox process. The inner error is the message of the process if it has failed.
    async fn try_sandbox(
        &self,
        attempt: &Attempt<'_>,
        request: &tenon_entrypoint::Sandbox,
    ) -> io::Result<Result<Sandbox, String>> {
        let (output, writer) = io::pipe()?;
        let mut command = Command::from(self.command_as_root());
        command.arg("sandbox").stdout(writer);
        // The sandbox is always recorded, so that a shell can join it.
        let place = Some((attempt.dir.root(), SANDBOX_INDEX));
        let (launcher, ended) =
            Launcher::launch(command, &request.encode(), place, request.outlives).await?;
        // The sandbox prints a line when its namespaces exist, and closes the pipe if it fails.
        let mut output = BufReader::new(pipe::Receiver::from_owned_fd(output.into())?).lines();
        Ok(match output.next_line().await? {
            None => Err(ended.await.error),
            Some(_) => Ok(Sandbox { launcher, ended: Mutex::new(ended), output: Some(output) }),
        })
    }
}
