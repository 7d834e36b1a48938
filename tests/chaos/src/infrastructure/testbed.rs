//! Starts a cluster on the loopback interface, with infrastructure that the test can break: an
//! object store, a small disk for each agent, and Docker daemons.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::Signal;
use tenon_proto::control::v1::ListAgentsRequest;
use tenon_tests::docker::Daemon;
use tenon_tests::mount::Tmpfs;
use tenon_tests::process::{Process, agent, coordinator};
use tenon_tests::seaweedfs::{BUCKET, SeaweedFs, client_variables};
use tokio::time::{Instant, sleep};

use super::run_blocking;
use crate::Failure;
use crate::processes::{dies_with_us, log, spawn};
use crate::watch::one_node;

/// The names and backends of the agents.
const AGENTS: [(&str, &str); 3] = [("a1", "docker"), ("a2", "docker"), ("a3", "containers")];
/// The size of an agent's disk, which is a tmpfs.
const DISK_SIZE: &str = "512m";
/// The directory of the cluster in the bucket.
pub const STORE_PREFIX: &str = "files";
/// The time within which agents must become ready, and must end after SIGTERM.
const AGENT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The machine of an agent.
#[derive(Clone)]
pub struct Machine {
    /// The name of the agent.
    pub name: String,
    /// The mount point of the disk with the agent's data.
    pub disk: PathBuf,
    /// The agent's own Docker daemon, or `None` if it has the backend `containers`.
    pub docker: Option<Arc<Mutex<Daemon>>>,
}

/// The cluster and its infrastructure. The fields are dropped in this order.
pub struct Testbed {
    agents: Vec<Process>,
    coordinator: Process,
    pub machines: Vec<Machine>,
    pub store: Arc<Mutex<SeaweedFs>>,
    _disks: Vec<Tmpfs>,
}

impl Testbed {
    /// Starts everything with its files in `dir`, and waits until all agents are ready.
    pub async fn start(binary: &Path, dir: &Path) -> Result<Testbed, Failure> {
        let owned_dir = dir.to_owned();
        let (store, machines, disks) = run_blocking(move || {
            let (machines, disks) = create_machines(&owned_dir)?;
            Ok((SeaweedFs::start(&owned_dir.join("store")), machines, disks))
        })
        .await?;
        let mut command = Command::new(binary);
        coordinator(&mut command, "c1", "127.0.0.1:0", &dir.join("c1"));
        command.args(["--bootstrap", "--blobs", &format!("s3://{BUCKET}/{STORE_PREFIX}")]);
        command.envs(client_variables(&store.address())).env("XDG_CONFIG_HOME", dir.join("config"));
        dies_with_us(&mut command);
        let coordinator = Process::listening(command, "c1", &log(dir, "c1"))?;
        let agents = machines.iter().map(|machine| start_agent(binary, dir, machine, &coordinator));
        let agents = agents.collect::<Result<_, _>>()?;
        let store = Arc::new(Mutex::new(store));
        let testbed = Testbed { agents, coordinator, machines, store, _disks: disks };
        testbed.wait_for_agents().await?;
        Ok(testbed)
    }

    /// Returns the URL of the coordinator.
    pub fn url(&self) -> &str {
        &self.coordinator.url
    }

    /// Waits until all agents accept tasks.
    pub async fn wait_for_agents(&self) -> Result<(), Failure> {
        let client = one_node(self.url())?;
        let start = Instant::now();
        loop {
            let agents = client.list_agents(ListAgentsRequest {}).await.map(|list| list.agents);
            let states = agents.map(|agents| {
                agents.into_iter().map(|agent| (agent.name, agent.state)).collect::<Vec<_>>()
            });
            let ready = states.iter().flatten().filter(|(_, state)| state == "up").count();
            if ready == AGENTS.len() {
                return Ok(());
            }
            if start.elapsed() > AGENT_TIMEOUT {
                return Err(format!("not all agents are up after {AGENT_TIMEOUT:?}: {states:?}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Stops the agents. Returns the processes that had already ended, or that do not end.
    pub async fn stop(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        for process in self.agents.iter_mut().chain([&mut self.coordinator]) {
            if let Some(status) = process.ended() {
                problems.push(format!("{} has ended by itself ({status})", process.name));
                continue;
            }
            process.signal(Signal::TERM);
            let start = Instant::now();
            while process.ended().is_none() && start.elapsed() < AGENT_TIMEOUT {
                sleep(POLL_INTERVAL).await;
            }
            if process.ended().is_none() {
                problems.push(format!("{} does not end after SIGTERM", process.name));
            }
        }
        problems
    }
}

fn create_machines(dir: &Path) -> Result<(Vec<Machine>, Vec<Tmpfs>), Failure> {
    let (mut machines, mut disks) = (Vec::new(), Vec::new());
    for (name, backend) in AGENTS {
        // This is the state directory that `spawn` gives the agent.
        let disk = dir.join("state").join(name);
        std::fs::create_dir_all(&disk).map_err(|error| format!("{}: {error}", disk.display()))?;
        // A daemon only sees the file systems that were mounted before its start.
        disks.push(Tmpfs::on(&disk, DISK_SIZE));
        let docker = (backend == "docker").then(|| {
            let daemon = Daemon::start();
            daemon.copy_image("busybox");
            Arc::new(Mutex::new(daemon))
        });
        machines.push(Machine { name: name.to_owned(), disk, docker });
    }
    Ok((machines, disks))
}

fn start_agent(
    binary: &Path,
    dir: &Path,
    machine: &Machine,
    coordinator: &Process,
) -> Result<Process, Failure> {
    let mut command = Command::new(binary);
    let backend = if machine.docker.is_some() { "docker" } else { "containers" };
    agent(&mut command, &machine.name, backend, &coordinator.url);
    command.args(["--slots", "4", "--disk-floor-mib", "32", "--image-gc-high", "100"]);
    if let Some(daemon) = &machine.docker {
        command.env("DOCKER_HOST", super::lock(daemon).host());
    }
    spawn(command, dir, &machine.name)
}
