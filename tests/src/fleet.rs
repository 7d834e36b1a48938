//! Starts a cluster for a test: coordinators, an agent, and `tenon` commands that use the cluster.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use rustix::process::Signal;
use serde_json::Value;

pub use crate::process::Process;
use crate::{CommandOutput, Tenon, http_get, process, wait_until};

const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff\n";

/// A cluster for a test: coordinators and an agent. The agent is dropped first, so that it can
/// clean up.
pub struct Fleet {
    /// The process of the agent.
    pub agent: Option<Process>,
    /// Additional arguments for all coordinators.
    coordinator_args: Vec<String>,
    /// The processes of the coordinators, in the order in which they were started.
    pub coordinators: Vec<Process>,
    /// The directories of the test, and the `tenon` command.
    pub tenon: Tenon,
}

impl Fleet {
    /// Starts a cluster with this number of coordinators and one agent, which runs steps as
    /// processes of this machine.
    pub fn start(nodes: usize) -> Fleet {
        Fleet::start_on(Tenon::host(), nodes, &[])
    }

    /// Starts a cluster like [`Fleet::start`], but with the backend of `tenon`, and with additional
    /// arguments for the coordinators.
    pub fn start_on(tenon: Tenon, nodes: usize, coordinator_args: &[&str]) -> Fleet {
        tenon.file("secrets.key", KEY);
        let coordinator_args = coordinator_args.iter().map(|&arg| arg.to_owned()).collect();
        let mut fleet = Fleet { agent: None, coordinator_args, coordinators: Vec::new(), tenon };
        for number in 1..=nodes {
            let node = fleet.coordinator(&format!("c{number}"), "127.0.0.1:0");
            fleet.coordinators.push(node);
        }
        let first = fleet.coordinators[0].url.clone();
        let mut init = vec!["cluster", "init", "--server", &first];
        for peer in &fleet.coordinators[1..] {
            init.extend(["--peer", &peer.url]);
        }
        fleet.tenon.tenon(&init).expect(0);
        wait_until("all nodes to be voters and ready", || {
            fleet.coordinators.iter().all(|node| {
                let status = fleet.status(&node.url);
                let members = status["members"].as_array().cloned().unwrap_or_default();
                let voters = members.iter().filter(|member| member["role"] == "voter").count();
                voters == nodes && status["ready"] == true
            })
        });
        fleet.agent = Some(fleet.agent("a1"));
        fleet.until_up("a1");
        fleet
    }

    /// Waits until the cluster reports that the agent is connected.
    pub fn until_up(&self, name: &str) {
        let is_up = |agent: &Value| agent["name"] == name && agent["state"] == "up";
        wait_until(&format!("agent {name}"), || {
            // Only the leader has this information.
            self.coordinators.iter().any(|node| {
                let status = self.status(&node.url);
                status["agents"].as_array().is_some_and(|agents| agents.iter().any(is_up))
            })
        });
    }

    /// Kills the agent, and starts it again with the same directory.
    pub fn restart_agent(&mut self) {
        let name = self.agent.as_ref().unwrap().name.clone();
        self.agent = None;
        self.agent = Some(self.agent(&name));
    }

    /// Kills the guard process of an agent.
    pub fn kill_guard(&self, name: &str) {
        let dir = self.tenon.state_dir().join("agents").join(name);
        let dir = fs::canonicalize(dir).unwrap();
        let is_guard = |line: &[u8]| {
            let words: Vec<&[u8]> = line.split(|&byte| byte == 0).collect();
            let of_it = words.contains(&dir.as_os_str().as_encoded_bytes());
            of_it && words.get(1) == Some(&&b"guard"[..])
        };
        let mut killed = 0;
        for process in fs::read_dir("/proc").unwrap().flatten() {
            // A process that has just exited has an empty command line.
            let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
            if is_guard(&line) {
                let pid = process.file_name().to_str().unwrap().parse().unwrap();
                crate::signal(pid, Signal::KILL);
                killed += 1;
            }
        }
        assert_eq!(killed, 1, "an agent has one guard");
    }

    /// Returns the log of an agent.
    pub fn said_by(&self, name: &str) -> String {
        fs::read_to_string(self.log(name)).unwrap()
    }

    /// Starts a coordinator. If its directory contains the data of a cluster, it joins this cluster
    /// again.
    pub fn coordinator(&self, name: &str, listen: &str) -> Process {
        let mut command = self.tenon.command(&[]);
        process::coordinator(&mut command, name, listen, &self.tenon.dir().join(name));
        command.arg("--secrets-key").arg(self.tenon.dir().join("secrets.key"));
        command.args(&self.coordinator_args);
        Process::listening(command, name, &self.log(name)).unwrap()
    }

    /// Starts an agent with this name.
    pub fn agent(&self, name: &str) -> Process {
        self.agent_with(name, &[])
    }

    /// Starts an agent with additional arguments.
    pub fn agent_with(&self, name: &str, more: &[&str]) -> Process {
        let backend = if self.tenon.backend == "cluster" { "host" } else { self.tenon.backend };
        let mut command = self.tenon.command(&[]);
        process::agent(&mut command, name, backend, &self.servers());
        command.args(["--label", "zone=b"]).args(more);
        Process::start(command, name, &self.log(name)).unwrap()
    }

    /// Returns the IDs of the containers that belong to the agents of this cluster. `status` can
    /// limit them to those that are `paused` or `running`. Without Docker, returns the IDs of the
    /// processes in the containers.
    pub fn containers(&self, status: Option<&str>) -> Vec<String> {
        if !self.tenon.is_docker() {
            return self.processes(status);
        }
        let mut command = std::process::Command::new("docker");
        command.args(["ps", "-a", "--no-trunc", "--filter", "label=tenon.key"]);
        command.args(["--format", "{{.ID}} {{.Label \"tenon.owner\"}}"]);
        command.args(status.map(|status| format!("--filter=status={status}")));
        let listed = String::from_utf8(command.output().unwrap().stdout).unwrap();
        let dir = self.tenon.dir().display().to_string();
        let own = listed.lines().filter(|line| line.contains(&dir));
        own.filter_map(|line| line.split_once(' ')).map(|(id, _)| id.to_owned()).collect()
    }

    fn processes(&self, status: Option<&str>) -> Vec<String> {
        let space = |pid: &str, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
        let launchers = self.launchers();
        let inside = |pid: &u32| space(&pid.to_string(), "pid_for_children");
        let spaces: Vec<PathBuf> = launchers.iter().filter_map(inside).collect();
        let names = fs::read_dir("/proc").unwrap().flatten().map(|process| process.file_name());
        let pids = names.filter_map(|name| name.into_string().ok());
        let of_them = |pid: &String| space(pid, "pid").is_some_and(|of| spaces.contains(&of));
        let is_so = |pid: &String| {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            let state = stat.rsplit(')').next().and_then(|rest| rest.trim().chars().next());
            match (state, status) {
                (None | Some('Z' | 'X'), _) => false,
                (Some('T'), Some(status)) => status == "paused",
                // A shell that waits in `vfork` only stops after its stopped child has continued.
                (Some('D'), Some(status)) if is_about_to_stop(pid) => status == "paused",
                (Some(_), Some(status)) => status == "running",
                (Some(_), None) => true,
            }
        };
        pids.filter(of_them).filter(is_so).collect()
    }

    /// Removes all containers of this cluster's agents, even if their tasks are still in progress.
    pub fn remove_containers(&self) {
        for pid in self.launchers().into_iter().chain(self.entrypoints("sandbox")) {
            crate::signal(pid, Signal::KILL);
        }
        if self.tenon.is_docker() {
            for id in self.containers(None) {
                let mut remove = std::process::Command::new("docker");
                let _ = remove.args(["rm", "-f", &id]).stdout(Stdio::null()).status();
            }
        }
    }

    /// Returns the IDs of the processes that keep the containers of this cluster's agents alive, if
    /// the agents do not use Docker.
    pub fn launchers(&self) -> Vec<u32> {
        self.entrypoints("launch")
    }

    /// Returns the IDs of the processes of this cluster's agents that run a command of `entrypoint`.
    fn entrypoints(&self, command: &str) -> Vec<u32> {
        let program = self.tenon.state_dir().join("agents").display().to_string();
        let all = crate::processes_with(&format!("/entrypoint {command}"));
        let own = crate::processes_with(&program);
        all.into_iter().filter(|pid| own.contains(pid)).collect()
    }

    fn log(&self, name: &str) -> PathBuf {
        self.tenon.dir().join(format!("{name}.log"))
    }

    /// Returns the URLs of all coordinators, as a value for `--server`.
    pub fn servers(&self) -> String {
        let urls: Vec<&str> = self.coordinators.iter().map(|node| node.url.as_str()).collect();
        urls.join(",")
    }

    /// Runs a `tenon` command with this cluster as its server.
    pub fn ask(&self, args: &[&str]) -> CommandOutput {
        let mut all = args.to_vec();
        let servers = self.servers();
        all.extend(["--server", &servers]);
        self.tenon.tenon(&all)
    }

    /// Runs a `tenon` command with this cluster as its server, and returns its JSON output.
    pub fn json(&self, args: &[&str]) -> Value {
        let said = self.ask(&[args, &["-o", "json"]].concat()).expect(0);
        serde_json::from_str(&said.stdout).unwrap()
    }

    /// Runs `tenon run` for a YAML text on this cluster.
    pub fn run(&self, yaml: &str, args: &[&str]) -> CommandOutput {
        self.tenon.run(yaml, &[args, &["--server", &self.servers()]].concat())
    }

    /// Returns the status of the cluster as JSON, as reported by one node. Returns `null` if the
    /// node does not respond. Uses HTTP if possible, because starting a program for each request is
    /// slow.
    pub fn status(&self, url: &str) -> Value {
        let answer = match self.tenon.network_of {
            None => http_get(url.strip_prefix("http://").unwrap(), "/v1/cluster"),
            // Only the programs are started in the other namespace.
            Some(_) => {
                let ask = ["cluster", "status", "-o", "json", "--server", url];
                Some(self.tenon.tenon(&ask).stdout)
            }
        };
        serde_json::from_str(&answer.unwrap_or_default()).unwrap_or_default()
    }

    /// Waits until there is a leader, and returns its index in `coordinators`.
    pub fn leader(&self) -> usize {
        let mut found = None;
        wait_until("a leader", || {
            let known =
                |node: &Process| self.status(&node.url)["leaderUrl"].as_str().map(str::to_owned);
            let url = self.coordinators.iter().filter_map(known).find(|url| !url.is_empty());
            found = self.coordinators.iter().position(|node| Some(&node.url) == url.as_ref());
            found.is_some()
        });
        found.unwrap()
    }

    /// Kills the coordinator with this index, and starts it again at the same address.
    pub fn restart(&mut self, position: usize) {
        let node = &mut self.coordinators[position];
        node.kill();
        let (name, url) = (node.name.clone(), node.url.clone());
        let address = url.strip_prefix("http://").unwrap();
        self.coordinators[position] = self.coordinator(&name, address);
    }

    /// Starts `tenon run` in the background. Returns the process, and the path of the file with its
    /// output.
    pub fn start_run(&self, yaml: &str, args: &[&str]) -> (Child, PathBuf) {
        let out = self.tenon.dir().join("run.out");
        let servers = self.servers();
        let all = [&["run", "-f", "-", "-o", "json", "--server", &servers], args].concat();
        let mut command = self.tenon.command(&all);
        command.stdin(Stdio::piped()).stdout(File::create(&out).unwrap());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(yaml.as_bytes()).unwrap();
        (child, out)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.agent = None;
        // The containers of a killed agent would wait for it forever.
        self.remove_containers();
    }
}

/// Returns whether a process has received a stop signal that it has not processed yet.
fn is_about_to_stop(pid: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    let pending = pending.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok());
    pending.is_some_and(|pending| pending >> (Signal::STOP.as_raw() - 1) & 1 == 1)
}
