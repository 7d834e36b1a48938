//! Starts and stops the agents of a chaos test. Each one has its own network namespace and guard
//! process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::Signal;
use tenon_tests::process::{Process, agent};
use tokio::time::{Instant, sleep};

use crate::network::{Host, Network, netns};
use crate::processes::{remark, spawn};
use crate::{Backend, Failure, placements};

/// The time within which an agent must end after SIGTERM. It first stops its tasks, which have a
/// grace period.
const GRACE: Duration = Duration::from_secs(60);

/// An agent in the test cluster.
pub struct Agent {
    /// The name of the agent and of its directory.
    pub name: String,
    process: Option<Process>,
}

/// All agents of the test cluster. Their numbers start at 1.
pub struct Agents {
    binary: PathBuf,
    dir: PathBuf,
    backend: Backend,
    servers: String,
    agents: Vec<Agent>,
    /// The data directories of agents whose machines were removed permanently.
    destroyed: Vec<PathBuf>,
    // This field is dropped after the processes that use the network.
    /// The network that connects agents and coordinators.
    pub network: Rc<Network>,
}

impl Agents {
    /// Starts `count` agents for the cluster at these URLs. All their files are stored in `dir`.
    pub fn start(
        binary: &Path,
        dir: &Path,
        count: usize,
        backend: Backend,
        urls: &[String],
        network: Rc<Network>,
    ) -> Result<Agents, Failure> {
        let named = |number| Agent { name: format!("a{number}"), process: None };
        let mut agents = Agents {
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            backend,
            servers: urls.join(","),
            agents: (1..=count).map(named).collect(),
            destroyed: Vec::new(),
            network,
        };
        for number in 1..=count {
            agents.start_agent(number)?;
        }
        Ok(agents)
    }

    /// Returns the number of agents.
    pub fn count(&self) -> usize {
        self.agents.len()
    }

    /// Returns the name of an agent.
    pub fn name(&self, number: usize) -> &str {
        &self.agents[number - 1].name
    }

    /// Starts an agent that is not running. It uses its previous directory.
    pub fn start_agent(&mut self, number: usize) -> Result<(), Failure> {
        let namespace = netns(&self.network.namespace(Host::Agent(number)));
        // `ip netns exec` is not used, because it also creates a mount namespace.
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", namespace.display())).arg(&self.binary);
        let name = self.name(number).to_owned();
        agent(&mut command, &name, self.backend.name(), &self.servers);
        // Steps write to this directory, in which the test checks their output.
        command.args(["--slots", "4"]).arg("--allow-host-path").arg(&self.dir);
        self.agents[number - 1].process = Some(spawn(command, &self.dir, &name)?);
        Ok(())
    }

    /// Adds a remark about a fault to the log of an agent.
    pub fn remark(&self, number: usize, what: &str) {
        remark(&self.dir, self.name(number), what);
    }

    /// Kills an agent. Its tasks keep running.
    pub fn kill(&mut self, number: usize) {
        self.agents[number - 1].process = None;
    }

    /// Sends SIGTERM to an agent, and waits until it has ended.
    pub async fn terminate(&mut self, number: usize) -> Result<(), Failure> {
        let Some(mut process) = self.agents[number - 1].process.take() else { return Ok(()) };
        process.go_on();
        process.signal(Signal::TERM);
        let began = Instant::now();
        while process.ended().is_none() {
            if began.elapsed() > GRACE {
                let name = &process.name;
                return Err(format!("{name} does not end within {} s", GRACE.as_secs()));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Suspends an agent, in order to simulate that it hangs. Its guard process and its tasks keep
    /// running.
    pub fn stop(&mut self, number: usize) {
        self.agents[number - 1].process.iter_mut().for_each(Process::stop);
    }

    /// Resumes a suspended agent.
    pub fn go_on(&mut self, number: usize) {
        self.agents[number - 1].process.iter_mut().for_each(Process::go_on);
    }

    /// Returns whether the test has started this agent, and has not stopped it since.
    pub fn is_started(&self, number: usize) -> bool {
        self.agents[number - 1].process.is_some()
    }

    /// Kills the guard process of an agent. Returns whether there was one.
    pub fn kill_guard(&self, number: usize) -> bool {
        let guards = guards(&self.data_dir(number));
        guards.iter().copied().for_each(kill_process);
        !guards.is_empty()
    }

    /// Removes all containers of an agent that was killed.
    fn kill_containers(&self, number: usize) {
        let dir = self.data_dir(number);
        match self.backend {
            Backend::Docker => placements::clean_up(&dir),
            // Killing a launcher also kills its container.
            Backend::Host => launchers(&dir).into_iter().for_each(kill_process),
        }
    }

    /// Simulates the permanent loss of an agent's machine, including its disk. A new agent with
    /// another name replaces it.
    pub fn destroy(&mut self, number: usize) -> Result<(), Failure> {
        self.kill(number);
        self.kill_guard(number);
        let gone = self.data_dir(number);
        self.kill_containers(number);
        // Files that are still being written are removed later, with the directory of the test.
        let _ = fs::remove_dir_all(&gone);
        self.destroyed.push(gone);
        self.agents[number - 1].name = format!("a{number}-{}", self.destroyed.len());
        self.start_agent(number)
    }

    /// Removes the containers that Docker was still creating for machines when they were removed.
    /// On a real machine, they would have been lost too.
    pub fn clean_up_destroyed(&self) {
        if self.backend == Backend::Docker {
            self.destroyed.iter().for_each(|gone| placements::clean_up(gone));
        }
    }

    /// Returns the agents that have ended although the test did not stop them, with their exit
    /// status.
    pub fn ended_by_themselves(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        for agent in &mut self.agents {
            if let Some(status) = agent.process.as_mut().and_then(Process::ended) {
                ended.push(format!("{} ({status})", agent.name));
                agent.process = None;
            }
        }
        ended
    }

    fn data_dir(&self, number: usize) -> PathBuf {
        let name = self.name(number);
        self.dir.join("state").join(name).join("agents").join(name)
    }

    /// Returns the directories that agents still store for their runs.
    pub fn held(&self) -> Vec<PathBuf> {
        let mut held = Vec::new();
        for number in 1..=self.agents.len() {
            for what in ["runs", "pods"] {
                // A missing directory counts as empty.
                let entries = fs::read_dir(self.data_dir(number).join(what));
                held.extend(entries.into_iter().flatten().flatten().map(|entry| entry.path()));
            }
        }
        held
    }

    /// Sends SIGTERM to all agents, and waits until they have ended.
    pub async fn terminate_all(&mut self) -> Result<(), Failure> {
        for number in 1..=self.agents.len() {
            self.terminate(number).await?;
        }
        Ok(())
    }
}

impl Drop for Agents {
    fn drop(&mut self) {
        for number in 1..=self.agents.len() {
            self.kill(number);
            self.kill_guard(number);
            if self.backend == Backend::Host {
                self.kill_containers(number);
            }
        }
    }
}

/// Kills a process that `processes` has returned.
fn kill_process(pid: i32) {
    tenon_tests::signal(pid.cast_unsigned(), Signal::KILL);
}

/// Returns the IDs of the guard processes of the agent with this data directory.
fn guards(data_dir: &Path) -> Vec<i32> {
    let dir = data_dir.as_os_str().as_encoded_bytes();
    processes(|words| words.get(1) == Some(&&b"guard"[..]) && words.contains(&dir))
}

/// Returns the IDs of the processes that keep the containers of an agent alive, if the agent does
/// not use Docker.
fn launchers(data_dir: &Path) -> Vec<i32> {
    let dir = data_dir.join("bin");
    let dir = dir.as_os_str().as_encoded_bytes();
    processes(|words| words.get(1) == Some(&&b"launch"[..]) && words[0].starts_with(dir))
}

/// Returns the IDs of the processes whose arguments meet the condition.
fn processes(which: impl Fn(&[&[u8]]) -> bool) -> Vec<i32> {
    let mut found = Vec::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = process.file_name().to_str().and_then(|name| name.parse::<i32>().ok());
        let Some(pid) = pid else { continue };
        // A process that has just exited has an empty command line.
        let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> = line.split(|&byte| byte == 0).collect();
        if which(&words) {
            found.push(pid);
        }
    }
    found
}
