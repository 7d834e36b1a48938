//! The network of a chaos test. Each coordinator and agent has its own network namespace, and
//! another one contains the switch that connects them. Clients on this machine use an additional
//! network interface.
//!
//! Network failures are simulated with packet filters in these namespaces. On the machine itself,
//! only a rule for the additional interface is added. Everything is removed when the value is
//! dropped. If a test was killed, the next one removes what is left.

use std::fs::File;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::Failure;

/// The prefix for the names of all network namespaces. It is followed by the process ID.
const PREFIX: &str = "tenon-chaos-";
/// The prefix for the name of this machine's network interface to the test network. It is followed
/// by the process ID.
const INTERFACE: &str = "tnch";
/// The directory in which `ip netns` stores the names of network namespaces.
const NAMES: &str = "/run/netns";
/// The port at which all coordinators listen.
pub const PORT: u16 = 7070;
/// The offset for the last part of an agent's IP address: the first agent has the number 101.
const FIRST_AGENT: usize = 100;

/// A simulated machine in the test network. Numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// The machine of a coordinator.
    Node(usize),
    /// The machine of an agent.
    Agent(usize),
}

/// The kinds of network failures that the test can cause for a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cut {
    /// All packets from and to the machine are dropped.
    Off,
    /// Packets from and to these machines are dropped.
    From(Vec<Host>),
    /// Packets from and to the other coordinators are dropped. Agents and clients can still
    /// connect.
    FromPeers,
    /// Packets from the other coordinators are dropped, but not those to them.
    Deaf,
    /// Packets to the other coordinators are dropped, but not those from them.
    Mute,
    /// Packets from and to agents and clients are dropped. The other coordinators can still
    /// connect.
    FromClients,
    /// A quarter of all packets is dropped in both directions.
    Lossy,
    /// All outgoing packets are delayed by 100 to 200 ms, and 2 % of them are dropped.
    Slow,
}

/// The test network, in which each coordinator and agent has its own network namespace.
pub struct Network {
    prefix: String,
    interface: String,
    /// The first three parts of all IP addresses, such as `198.18.7.`
    subnet: String,
    nodes: usize,
    agents: usize,
    can_delay: bool,
}

impl Network {
    /// Creates a network for these numbers of coordinators and agents. Requires root, `ip` and
    /// `iptables`.
    pub fn new(nodes: usize, agents: usize) -> Result<Network, Failure> {
        remove_leftovers();
        let pid = std::process::id();
        let mut network = Network {
            prefix: format!("{PREFIX}{pid}-"),
            interface: format!("{INTERFACE}{pid}"),
            subnet: free_subnet()?,
            nodes,
            agents,
            can_delay: false,
        };
        network.build()?;
        // Some kernels cannot delay packets.
        network.can_delay = network.delay(Host::Node(1)).is_ok();
        network.heal(Host::Node(1))?;
        Ok(network)
    }

    fn build(&self) -> Result<(), Failure> {
        let switch = self.switch();
        run("ip", &["netns", "add", &switch])?;
        run("ip", &["-n", &switch, "link", "add", "bridge0", "type", "bridge"])?;
        run("ip", &["-n", &switch, "link", "set", "bridge0", "up"])?;
        for host in self.hosts() {
            let namespace = self.namespace(host);
            let port = format!("port-{}", name(host));
            run("ip", &["netns", "add", &namespace])?;
            run(
                "ip",
                &[
                    "link", "add", "eth0", "netns", &namespace, "type", "veth", "peer", "name",
                    &port, "netns", &switch,
                ],
            )?;
            run("ip", &["-n", &switch, "link", "set", &port, "master", "bridge0", "up"])?;
            let address = format!("{}/24", self.address(host));
            run("ip", &["-n", &namespace, "address", "add", &address, "dev", "eth0"])?;
            run("ip", &["-n", &namespace, "link", "set", "eth0", "up"])?;
            run("ip", &["-n", &namespace, "link", "set", "lo", "up"])?;
        }
        let interface = &self.interface;
        run(
            "ip",
            &["link", "add", interface, "type", "veth", "peer", "name", "port0", "netns", &switch],
        )?;
        run("ip", &["-n", &switch, "link", "set", "port0", "master", "bridge0", "up"])?;
        let address = format!("{}/24", self.outside());
        run("ip", &["address", "add", &address, "dev", interface])?;
        run("ip", &["link", "set", interface, "up"])?;
        // Agents must reach the containers of the Docker daemon to probe sidecars. Without a
        // daemon, no route is needed.
        let outside = self.outside();
        for agent in (1..=self.agents).map(Host::Agent) {
            let namespace = self.namespace(agent);
            run("ip", &["-n", &namespace, "route", "add", "default", "via", &outside])?;
        }
        run("iptables", &[&["-w", "-I"], &forward(interface)[..]].concat())
    }

    fn switch(&self) -> String {
        format!("{}switch", self.prefix)
    }

    fn hosts(&self) -> impl Iterator<Item = Host> {
        let agents = (1..=self.agents).map(Host::Agent);
        (1..=self.nodes).map(Host::Node).chain(agents)
    }

    /// Returns the name of a machine's network namespace.
    pub fn namespace(&self, host: Host) -> String {
        format!("{}{}", self.prefix, name(host))
    }

    /// Returns the IP address of a machine.
    pub fn address(&self, host: Host) -> String {
        match host {
            Host::Node(number) => format!("{}{number}", self.subnet),
            Host::Agent(number) => format!("{}{}", self.subnet, FIRST_AGENT + number),
        }
    }

    /// Listens on a local address of a simulated machine, such as `127.0.0.1:7071`. Only processes
    /// on the same simulated machine can connect.
    pub fn listen(&self, host: Host, address: &'static str) -> Result<TcpListener, Failure> {
        let namespace = netns(&self.namespace(host));
        let listen = move || -> std::io::Result<TcpListener> {
            let namespace = File::open(namespace)?;
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            let listener = TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            Ok(listener)
        };
        // Only the new thread enters the network namespace, and it ends here.
        let listener = std::thread::spawn(listen).join();
        let listener = listener.map_err(|_| "the thread that listens has panicked".to_owned())?;
        listener.map_err(|error| format!("cannot listen on {address} of {host:?}: {error}"))
    }

    fn outside(&self) -> String {
        format!("{}254", self.subnet)
    }

    /// Returns whether the kernel can delay packets, which [`Cut::Slow`] requires.
    pub fn can_delay(&self) -> bool {
        self.can_delay
    }

    /// Causes a network failure for a machine, in addition to earlier ones.
    pub fn cut(&self, host: Host, how: &Cut) -> Result<(), Failure> {
        let is_peer = |other: &Host| *other != host && matches!(other, Host::Node(_));
        let peers: Vec<String> =
            self.hosts().filter(is_peer).map(|peer| self.address(peer)).collect();
        let lose = ["-m", "statistic", "--mode", "random", "--probability", "0.25"];
        match how {
            Cut::Off => {
                self.filter(host, &["INPUT", "-i", "eth0"])?;
                self.filter(host, &["OUTPUT", "-o", "eth0"])?;
            }
            Cut::From(others) => {
                for other in others {
                    self.part(host, &self.address(*other))?;
                }
            }
            Cut::FromPeers | Cut::Deaf | Cut::Mute => {
                for peer in &peers {
                    if *how != Cut::Mute {
                        self.filter(host, &["INPUT", "-s", peer])?;
                    }
                    if *how != Cut::Deaf {
                        self.filter(host, &["OUTPUT", "-d", peer])?;
                    }
                }
            }
            Cut::FromClients => {
                self.part(host, &self.outside())?;
                for agent in (1..=self.agents).map(Host::Agent) {
                    self.part(host, &self.address(agent))?;
                }
            }
            Cut::Lossy => {
                self.filter(host, &[&["INPUT", "-i", "eth0"], &lose[..]].concat())?;
                self.filter(host, &[&["OUTPUT", "-o", "eth0"], &lose[..]].concat())?;
            }
            Cut::Slow => self.delay(host)?,
        }
        Ok(())
    }

    /// Drops all packets between a machine and this address.
    fn part(&self, host: Host, address: &str) -> Result<(), Failure> {
        self.filter(host, &["INPUT", "-s", address])?;
        self.filter(host, &["OUTPUT", "-d", address])
    }

    fn filter(&self, host: Host, rule: &[&str]) -> Result<(), Failure> {
        let namespace = self.namespace(host);
        let begin = ["netns", "exec", &namespace, "iptables", "-w", "-A"];
        run("ip", &[&begin, rule, &["-j", "DROP"]].concat())
    }

    fn delay(&self, host: Host) -> Result<(), Failure> {
        let namespace = self.namespace(host);
        let begin = ["-n", &namespace, "qdisc", "add", "dev", "eth0", "root", "netem"];
        run("tc", &[&begin[..], &["delay", "150ms", "50ms", "loss", "2%"]].concat())
    }

    /// Repairs all network failures of a machine.
    pub fn heal(&self, host: Host) -> Result<(), Failure> {
        let namespace = self.namespace(host);
        run("ip", &["netns", "exec", &namespace, "iptables", "-w", "-F"])?;
        if self.can_delay {
            // The command fails if no delay was set, which is not an error.
            let _ = run("tc", &["-n", &namespace, "qdisc", "del", "dev", "eth0", "root"]);
        }
        Ok(())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let mut names: Vec<String> = self.hosts().map(|host| self.namespace(host)).collect();
        names.push(self.switch());
        let _ = run("iptables", &[&["-w", "-D"], &forward(&self.interface)[..]].concat());
        // Deleting one end of the link also deletes the other. The interface may not exist.
        let _ = run("ip", &["link", "del", &self.interface]);
        for name in names.iter().filter(|name| netns(name).exists()) {
            if let Err(error) = run("ip", &["netns", "del", name]) {
                eprintln!("{error}");
            }
        }
    }
}

/// Returns the `iptables` rule that lets agents connect to containers.
fn forward(interface: &str) -> [&str; 5] {
    ["FORWARD", "-i", interface, "-j", "ACCEPT"]
}

/// Returns the short name of a machine, such as `c1` or `a2`.
fn name(host: Host) -> String {
    match host {
        Host::Node(number) => format!("c{number}"),
        Host::Agent(number) => format!("a{number}"),
    }
}

/// Returns the path at which `ip netns` stores a network namespace.
pub fn netns(namespace: &str) -> PathBuf {
    Path::new(NAMES).join(namespace)
}

/// Removes the network namespaces of earlier tests that were killed.
fn remove_leftovers() {
    for entry in std::fs::read_dir(NAMES).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        let is_dead = |pid: &str| !Path::new("/proc").join(pid).exists();
        if let Some(pid) = pid.filter(|pid| is_dead(pid)) {
            let interface = format!("{INTERFACE}{pid}");
            let _ = run("iptables", &[&["-w", "-D"], &forward(&interface)[..]].concat());
            let _ = run("ip", &["link", "del", &interface]);
            let _ = run("ip", &["netns", "del", &name]);
            // Also remove the pipe of the process, if it exists.
            let _ = std::fs::remove_file(pipe(pid));
        }
    }
}

/// Returns the path of the pipe to which steps write their marks, for the test with this process
/// ID.
pub fn pipe(pid: impl std::fmt::Display) -> PathBuf {
    PathBuf::from(format!("/run/{PREFIX}{pid}"))
}

/// Returns the beginning of an unused subnet, such as `198.18.7.`. The range is reserved for
/// network benchmarks.
fn free_subnet() -> Result<String, Failure> {
    let taken = output("ip", &["-o", "-4", "address"])? + &output("ip", &["-4", "route"])?;
    let first = std::process::id() % 512;
    (0..512)
        .map(|number| (first + number) % 512)
        .map(|number| format!("198.{}.{}.", 18 + number / 256, number % 256))
        .find(|subnet| !taken.contains(subnet.as_str()))
        .ok_or_else(|| "no subnet of 198.18.0.0/15 is free".to_owned())
}

/// Runs a program. Returns an error with its error output if it fails.
pub fn run(program: &str, args: &[&str]) -> Result<(), Failure> {
    output(program, args).map(|_| ())
}

/// Runs a program and returns its output. Returns an error with its error output if it fails.
pub fn output(program: &str, args: &[&str]) -> Result<String, Failure> {
    let shown = || format!("{program} {}", args.join(" "));
    let output = Command::new(program)
        .args(args)
        .output()
        .map_err(|error| format!("cannot run `{}`: {error}", shown()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("`{}` failed ({}): {}", shown(), output.status, said.trim()))
}
