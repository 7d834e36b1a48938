//! The command `tenon dev`: runs a cluster with several coordinators and agents on this machine, so
//! that users can try out Tenon.
//!
//! `tenon dev up` starts all processes, and they end with it. While it runs, it locks a file in the
//! directory of the cluster. It writes the addresses of the processes to `fleet.json`.

mod backend;
mod process;
mod up;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenon_client::{Client, Options};
use tenon_process::exit::{Exit, Failure};
use tenon_process::runtime;

use crate::args::{DevCommand, DevDownArgs, DevStatusArgs};
use crate::output::{format_table, print_output};

/// Timeout for all processes of a development cluster to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for one coordinator to return its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Executes a subcommand of `tenon dev`.
pub fn dev(command: &DevCommand, state_dir: &Path) -> Result<Exit, Failure> {
    let directory = |dir: &Option<PathBuf>| {
        let dir = dir.clone().unwrap_or_else(|| state_dir.join("dev"));
        FleetDirectory(std::path::absolute(&dir).unwrap_or(dir))
    };
    match command {
        DevCommand::Up(args) => runtime()?.block_on(up::up(args, &directory(&args.dir))),
        DevCommand::Down(args) => down(args, &directory(&args.dir)),
        DevCommand::Status(args) => status(args, &directory(&args.dir)),
    }
}

/// The directory that contains all data of a development cluster.
pub struct FleetDirectory(PathBuf);

/// The processes of a development cluster, as `tenon dev up` stores them in `fleet.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fleet {
    /// The process ID of the `tenon dev up` command that runs the cluster.
    pub pid: u32,
    /// The addresses of all coordinators, in the format of the flag `--server`.
    pub server: String,
    /// The coordinators of the cluster.
    pub coordinators: Vec<FleetProcess>,
    /// The agents of the cluster.
    pub agents: Vec<FleetProcess>,
}

/// A coordinator or an agent of a development cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FleetProcess {
    /// The name of the coordinator or agent.
    pub name: String,
    /// The URL of the coordinator. Empty for agents, because they have no URL.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// The log file of the process, which contains its stderr output.
    pub log: PathBuf,
}

impl FleetDirectory {
    /// Creates the directory and locks it for this process. Fails if a development cluster already
    /// runs in it.
    fn lock(&self) -> Result<File, Failure> {
        let made = fs::create_dir_all(&self.0).and_then(|()| self.open_lock_file());
        let lock = made.map_err(|error| self.unusable(&error))?;
        match lock.try_lock() {
            Ok(()) => Ok(lock),
            Err(fs::TryLockError::Error(error)) => Err(self.unusable(&error)),
            Err(fs::TryLockError::WouldBlock) => {
                let fleet = self.read_fleet().unwrap_or_default();
                let message = format!(
                    "a development cluster is already running in {} (process {}, {})",
                    self.0.display(),
                    fleet.pid,
                    fleet.server
                );
                Err(Failure::new(Exit::Environment, message).hint(
                    "`tenon dev down` stops it; use --dir to run another one in a different directory",
                ))
            }
        }
    }

    fn open_lock_file(&self) -> std::io::Result<File> {
        File::options().create(true).truncate(false).write(true).open(self.0.join("lock"))
    }

    fn unusable(&self, error: &std::io::Error) -> Failure {
        Failure::new(Exit::Environment, format!("cannot use {}: {error}", self.0.display()))
            .hint("--dir selects another directory")
    }

    fn file(&self) -> PathBuf {
        self.0.join("fleet.json")
    }

    /// Reads the development cluster's process list from `fleet.json`. The processes may no longer
    /// be running.
    fn read_fleet(&self) -> Option<Fleet> {
        serde_json::from_slice(&fs::read(self.file()).ok()?).ok()
    }

    fn write_fleet(&self, fleet: &Fleet) -> Result<(), Failure> {
        let draft = self.0.join("fleet.json.new");
        let text = tenon_process::terminal::to_json(fleet)?;
        fs::write(&draft, text)
            .and_then(|()| fs::rename(&draft, self.file()))
            .map_err(|error| self.unusable(&error))
    }

    /// Returns the development cluster that currently runs in this directory, or `None` if there is
    /// none.
    fn find_running(&self) -> Option<Fleet> {
        let lock = self.open_lock_file().ok()?;
        match lock.try_lock() {
            Err(fs::TryLockError::WouldBlock) => self.read_fleet(),
            _ => None,
        }
    }
}

/// Executes `tenon dev down`.
fn down(args: &DevDownArgs, directory: &FleetDirectory) -> Result<Exit, Failure> {
    let fleet = directory.find_running();
    if let Some(fleet) = &fleet {
        process::terminate(fleet.pid);
        let lock = directory.open_lock_file().map_err(|error| directory.unusable(&error))?;
        let ended = runtime()?.block_on(async {
            // `tenon dev up` releases the lock after its last process has ended. If the timeout
            // expires first, the waiting thread ends with this process.
            let waiting = tokio::task::spawn_blocking(move || lock.lock());
            tokio::time::timeout(SHUTDOWN_TIMEOUT, waiting).await.is_ok()
        });
        if !ended {
            let message = format!("process {} does not exit", fleet.pid);
            return Err(Failure::new(Exit::Environment, message)
                .hint("see the logs in its directory; `kill -9` ends it and all processes that it has started"));
        }
    }
    let value = serde_json::json!({"ended": fleet.is_some()});
    print_output(args.output, &value, || match &fleet {
        Some(fleet) => format!("stopped the development cluster of process {}\n", fleet.pid),
        None => "no development cluster is running\n".to_owned(),
    })?;
    Ok(Exit::Success)
}

/// The state of a coordinator or agent, as `tenon dev status` shows it.
#[derive(Serialize)]
struct ProcessState {
    #[serde(flatten)]
    part: FleetProcess,
    state: String,
}

/// Executes `tenon dev status`.
fn status(args: &DevStatusArgs, directory: &FleetDirectory) -> Result<Exit, Failure> {
    let Some(fleet) = directory.find_running() else {
        let value = serde_json::json!({"running": false});
        print_output(args.output, &value, || {
            "no development cluster is running; `tenon dev up` starts one\n".to_owned()
        })?;
        return Ok(Exit::Success);
    };
    let (coordinators, agents) = runtime()?.block_on(query_states(&fleet));
    let value = serde_json::json!({
        "running": true, "pid": fleet.pid, "server": fleet.server, "dir": directory.0,
        "coordinators": coordinators, "agents": agents,
    });
    print_output(args.output, &value, || {
        let rows: Vec<[String; 3]> = coordinators
            .iter()
            .chain(&agents)
            .map(|one| [one.part.name.clone(), one.state.clone(), one.part.url.clone()])
            .collect();
        format!(
            "{}\nprocess {}\nlogs in {}\nexport TENON_SERVER={}\n",
            format_table(&["NAME", "STATE", "URL"], &rows),
            fleet.pid,
            directory.0.join("logs").display(),
            fleet.server
        )
    })?;
    Ok(Exit::Success)
}

async fn query_states(fleet: &Fleet) -> (Vec<ProcessState>, Vec<ProcessState>) {
    let mut coordinators = Vec::new();
    let mut up = Vec::new();
    for part in &fleet.coordinators {
        let options =
            Options { deadline: STATUS_TIMEOUT, attempt: STATUS_TIMEOUT, ..Options::default() };
        let asked = match Client::new(&[&part.url], options) {
            Ok(client) => client.status().await,
            Err(error) => Err(error),
        };
        let state = match asked {
            Ok(status) => {
                let leads = status.role == "leader";
                if leads {
                    let connected = status.agents.iter().filter(|agent| agent.state == "up");
                    up = connected.map(|agent| agent.name.clone()).collect();
                }
                match (status.ready, leads) {
                    (true, true) => "leads",
                    (true, false) => "ready",
                    (false, _) => "not ready",
                }
            }
            Err(_) => "does not answer",
        };
        coordinators.push(ProcessState { part: part.clone(), state: state.to_owned() });
    }
    let agents = fleet.agents.iter().map(|part| {
        let state = if up.contains(&part.name) { "up" } else { "not in contact" };
        ProcessState { part: part.clone(), state: state.to_owned() }
    });
    (coordinators, agents.collect())
}
