//! Starts and stops the coordinators of a chaos test. Each one has its own network namespace.
//!
//! The kernel kills each process when the thread that has started it ends. Therefore, the main
//! thread starts all of them.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;

use rustix::process::Signal;
use tenon_tests::process::{Process, coordinator};

use crate::Failure;
use crate::network::{Host, Network, PORT};

/// A coordinator of the test cluster.
pub struct Node {
    /// The number of the node, starting at 1.
    pub number: usize,
    /// The URL of the node.
    pub url: String,
    process: Option<Process>,
}

/// All coordinators of the test cluster.
pub struct Processes {
    binary: PathBuf,
    dir: PathBuf,
    /// The coordinators, sorted by number.
    pub nodes: Vec<Node>,
    options: Vec<String>,
    // This field is dropped after the processes that use the network.
    /// The network that connects coordinators and agents.
    pub network: Rc<Network>,
}

impl Processes {
    /// Starts coordinators with additional options. They do not form a cluster yet. All their files
    /// are stored in `dir`.
    pub fn start(
        binary: &Path,
        dir: &Path,
        nodes: usize,
        options: &[&str],
        network: Rc<Network>,
    ) -> Result<Processes, Failure> {
        let nodes = (1..=nodes).map(|number| {
            let url = format!("http://{}:{PORT}", network.address(Host::Node(number)));
            Node { number, url, process: None }
        });
        let mut processes = Processes {
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            nodes: nodes.collect(),
            options: options.iter().map(|&option| option.to_owned()).collect(),
            network,
        };
        let key = "5a".repeat(32);
        std::fs::write(processes.key(), key).map_err(|error| format!("the key: {error}"))?;
        for number in 1..=processes.nodes.len() {
            processes.start_node(number)?;
        }
        Ok(processes)
    }

    fn key(&self) -> PathBuf {
        self.dir.join("secrets.key")
    }

    /// Returns the URLs of all nodes.
    pub fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.url.clone()).collect()
    }

    /// Starts a node that is not running.
    pub fn start_node(&mut self, number: usize) -> Result<(), Failure> {
        let name = format!("c{number}");
        let mut command = Command::new("ip");
        let host = Host::Node(number);
        command.args(["netns", "exec", &self.network.namespace(host)]).arg(&self.binary);
        let listen = format!("{}:{PORT}", self.network.address(host));
        coordinator(&mut command, &name, &listen, &self.dir.join(&name));
        command.arg("--insecure").arg("--secrets-key").arg(self.key());
        // These small limits cause frequent log compactions and snapshots.
        command.args(["--persist-ms", "700", "--log-segment-kib", "32"]);
        command.args(&self.options);
        self.nodes[number - 1].process = Some(spawn(command, &self.dir, &name)?);
        Ok(())
    }

    /// Adds a remark about a fault to the log of a node.
    pub fn remark(&self, number: usize, what: &str) {
        remark(&self.dir, &format!("c{number}"), what);
    }

    /// Kills a node, and waits until it has ended. Returns whether it was running.
    pub fn kill(&mut self, number: usize) -> bool {
        self.end(number, Signal::KILL)
    }

    /// Sends SIGTERM to a node, and waits until it has ended. Returns whether it was running.
    pub fn terminate(&mut self, number: usize) -> bool {
        self.end(number, Signal::TERM)
    }

    fn end(&mut self, number: usize, signal: Signal) -> bool {
        self.nodes[number - 1].process.take().is_some_and(|mut process| process.end(signal))
    }

    /// Suspends a node, in order to simulate that it hangs.
    pub fn stop(&mut self, number: usize) {
        self.nodes[number - 1].process.iter_mut().for_each(Process::stop);
    }

    /// Resumes a suspended node.
    pub fn go_on(&mut self, number: usize) {
        self.nodes[number - 1].process.iter_mut().for_each(Process::go_on);
    }

    /// Returns whether the test has started this node, and has not stopped it since.
    pub fn is_started(&self, number: usize) -> bool {
        self.nodes[number - 1].process.is_some()
    }

    /// Returns the nodes that have ended although the test did not stop them, such as `c2 (exit
    /// status: 3)`.
    pub fn ended_by_themselves(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        for node in &mut self.nodes {
            if let Some(status) = node.process.as_mut().and_then(Process::ended) {
                ended.push(format!("c{} ({status})", node.number));
                node.process = None;
            }
        }
        ended
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for number in 1..=self.nodes.len() {
            self.kill(number);
        }
    }
}

/// Returns the path of a process's log file.
pub fn log(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.log"))
}

/// Adds a remark about a fault to a log file, which helps to understand the following messages.
pub fn remark(dir: &Path, name: &str, what: &str) {
    use std::io::Write;
    let log = OpenOptions::new().append(true).open(log(dir, name));
    // The note only helps with debugging, so an error is ignored.
    let _ = log.and_then(|mut log: File| writeln!(log, "==== chaos: {what}"));
}

/// Starts a `tenon` command with its directories in `dir`, and writes its output to its log file.
/// It is killed when this process ends.
pub fn spawn(command: Command, dir: &Path, name: &str) -> Result<Process, Failure> {
    spawn_into(command, dir, name, &log(dir, name))
}

/// Starts a `tenon` command like [`spawn`], but appends its standard output to the file `out`.
pub fn spawn_into(
    mut command: Command,
    dir: &Path,
    name: &str,
    out: &Path,
) -> Result<Process, Failure> {
    command
        .current_dir(dir)
        .env("TENON_STATE_DIR", dir.join("state").join(name))
        .env("XDG_CONFIG_HOME", dir.join("config"))
        .env("NO_COLOR", "1")
        .env("RUST_BACKTRACE", "1");
    dies_with_us(&mut command);
    Process::printing(command, name, &log(dir, name), out)
}

/// Makes the kernel kill the process when the thread that has started it ends.
#[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
pub fn dies_with_us(command: &mut Command) {
    // SAFETY: prctl has no effect on memory, and may be called between fork and exec.
    unsafe {
        command.pre_exec(|| {
            let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
            Ok(())
        });
    }
}
