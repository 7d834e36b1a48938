//! The network of a task: the command that connects it to the machine's network, and the files
//! with which its containers resolve names.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_entrypoint::{Sandbox, TapInterface};
use tenon_task::directories::user;
use tenon_task::native::programs::in_path;
use tenon_task::pod::PodPlan;
use tenon_task::policy::HOST_NAME;
use tenon_task::resolv_conf::{compose, setting};
use tenon_tekton::pod::Dns;

use super::Limitation;

/// The IPv4 address assigned to every task that uses `pasta` for networking.
const TASK_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 100);
/// The address of the default gateway that pasta provides.
const GATEWAY_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 2);
/// The address at which pasta forwards DNS queries to the resolver of the machine.
const DNS_ADDRESS: &str = "10.0.2.3";
/// The addresses that `veth.sh` assigns to tasks.
pub const VETH_ADDRESSES: &str = "10.213.0.0/16";
/// The name of the interface through which a task reaches other networks.
const INTERFACE: &str = "eth0";
/// The device through which pasta exchanges packets with the network of a task.
const TUN_DEVICE: &str = "/dev/net/tun";
/// The files in `/etc` that are generated for each task, overriding the versions in its images.
pub const FILE_NAMES: [&str; 3] = ["hostname", "hosts", "resolv.conf"];
/// The first lines of `/etc/hosts`, which are the same in Docker.
const STANDARD_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";
/// The number of bytes at the end of a container's output to scan for a "port already in use"
/// error.
const SEARCHED_OUTPUT_BYTES: u64 = 16 << 10;

/// The method by which the network of a task is connected to the network of the machine.
#[derive(Clone, Debug)]
pub enum Connector {
    /// The program `pasta` at this path forwards the connections. It changes no machine settings.
    Pasta(PathBuf),
    /// The kernel routes the packets through a pair of veth interfaces. This requires root.
    Veth,
}

impl Connector {
    /// Returns the best method that the current user can use, or the reason why there is none.
    pub fn detect() -> Result<Connector, Limitation> {
        let veth = |limitation| if can_use_veth() { Ok(Connector::Veth) } else { Err(limitation) };
        find_pasta().map(Connector::Pasta).or_else(veth)
    }

    /// Returns the tap interface, if any, that the sandbox must create before it runs the network
    /// setup command.
    pub fn tap(&self) -> Option<TapInterface> {
        let name = INTERFACE.to_owned();
        let tap = TapInterface { name, address: TASK_ADDRESS, gateway: GATEWAY_ADDRESS };
        matches!(self, Connector::Pasta(_)).then_some(tap)
    }

    /// Returns the command that connects a network namespace, without the path of the namespace.
    pub fn command(&self) -> Vec<String> {
        match self {
            Connector::Pasta(pasta) => pasta_command(pasta),
            Connector::Veth => {
                ["sh", "-c", include_str!("veth.sh"), "veth"].map(str::to_owned).to_vec()
            }
        }
    }
}

/// Returns whether veth interfaces would give tasks access to other machines and to a DNS server.
fn can_use_veth() -> bool {
    user() == 0
        && ["sh", "ip", "iptables", "nsenter"].into_iter().all(|name| in_path(name).is_some())
        // firewalld rejects the packets of interfaces that it does not know.
        && !Path::new("/run/firewalld").exists()
        && direct_servers(&read_resolv_conf(true)).next().is_some()
}

/// Returns the machine's `resolv.conf`. For veth interfaces, which cannot reach systemd's local
/// stub resolver, it returns the file with the upstream servers instead.
fn read_resolv_conf(for_veth: bool) -> String {
    let own = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    if for_veth && setting(&own, "nameserver").any(|server| server == "127.0.0.53") {
        return fs::read_to_string("/run/systemd/resolve/resolv.conf").unwrap_or(own);
    }
    own
}

/// Returns the DNS servers that a task with its own network reaches without help. Tasks have no
/// IPv6, and their own loopback interface.
fn direct_servers(resolv_conf: &str) -> impl Iterator<Item = &str> {
    let is_reachable = |address: Ipv4Addr| !address.is_loopback();
    setting(resolv_conf, "nameserver").filter(move |server| server.parse().is_ok_and(is_reachable))
}

/// Returns whether tasks must send their DNS queries to [`DNS_ADDRESS`]. A local resolver cannot be
/// replaced by other servers, because it may be the only one that knows the names of a VPN.
fn needs_dns_forwarding(resolv_conf: &str) -> bool {
    let first = setting(resolv_conf, "nameserver").find_map(|server| server.parse().ok());
    first.is_none_or(|address: Ipv4Addr| address.is_loopback())
}

/// Returns the path of the program `pasta`, or the reason why the current user cannot use it.
fn find_pasta() -> Result<PathBuf, Limitation> {
    let Some(pasta) = in_path("pasta") else {
        return Err(no_connection("pasta is not installed", "install the package passt"));
    };
    match File::options().read(true).write(true).open(TUN_DEVICE) {
        Ok(_) => Ok(pasta),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(no_connection(
            &format!("{TUN_DEVICE} does not exist"),
            &format!("run `modprobe tun`, or start this container with `--device {TUN_DEVICE}`"),
        )),
        Err(_) => Err(no_connection(
            &format!("you cannot open {TUN_DEVICE}"),
            &format!("run `sudo chmod 666 {TUN_DEVICE}`"),
        )),
    }
}

/// The suggestion for a machine on which the command that connects a network fails.
pub const CONNECTOR_REMEDY: &str = "install the package passt, and check that `pasta true` works";

/// Describes a machine that cannot connect the networks of tasks.
pub fn no_connection(reason: &str, remedy: &str) -> Limitation {
    Limitation {
        feature: "connection",
        problem: format!("tasks reach other machines only through an HTTP proxy, because {reason}"),
        remedy: format!(
            "for other connections, {remedy}, or share this machine's network with \
             --allow-host-network"
        ),
    }
}

/// Returns the command line of pasta. It forwards no ports in either direction, so tasks cannot
/// reach the loopback interface of the machine.
fn pasta_command(pasta: &Path) -> Vec<String> {
    // With this option, older versions of pasta change the sender of every response of the
    // machine's DNS server to `DNS_ADDRESS`. A step that asks the server directly drops them.
    let dns_forwarding = if needs_dns_forwarding(&read_resolv_conf(false)) {
        format!("--dns-forward {DNS_ADDRESS}")
    } else {
        String::new()
    };
    let arguments = format!(
        "--ipv4-only --quiet --runas 0 --no-netns-quit --no-map-gw --ns-ifname {INTERFACE} \
         --tcp-ports none --udp-ports none --tcp-ns none --udp-ns none --address {TASK_ADDRESS} \
         --netmask 24 --gateway {GATEWAY_ADDRESS} {dns_forwarding} --netns"
    );
    let program = pasta.to_string_lossy().into_owned();
    [program].into_iter().chain(arguments.split_whitespace().map(str::to_owned)).collect()
}

/// The settings of a Pod that determine how its containers resolve names.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NameSettings {
    hostname: String,
    host_aliases: Vec<(String, Vec<String>)>,
    dns: Dns,
    /// Whether the machine's owner allows ports of its loopback interface.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_host_ports: bool,
    /// Whether the network has nothing but a loopback interface, and therefore no DNS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_disconnected: bool,
}

impl NameSettings {
    /// Copies the settings from the plan of a Pod.
    pub fn from_plan(plan: &PodPlan, has_host_ports: bool) -> NameSettings {
        let (hostname, host_aliases) = (plan.hostname.clone(), plan.host_aliases.clone());
        let is_disconnected = plan.limited_network.is_some();
        let has_host_ports = has_host_ports && !is_disconnected;
        NameSettings {
            hostname,
            host_aliases,
            dns: plan.dns.clone(),
            has_host_ports,
            is_disconnected,
        }
    }

    /// Writes the files [`FILE_NAMES`] to a directory. Existing files are kept, because running
    /// containers may have changed them.
    pub fn write_files(&self, directory: &Path, has_own_network: bool) -> io::Result<()> {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let uses_veth = has_own_network && find_pasta().is_err();
        let contents = [
            format!("{}\n", self.hostname),
            self.hosts((!has_own_network).then(|| read("/etc/hosts")).as_deref(), uses_veth),
            self.resolv_conf(&read_resolv_conf(uses_veth), has_own_network, uses_veth),
        ];
        for (name, content) in FILE_NAMES.iter().zip(contents) {
            let path = directory.join(name);
            if !path.exists() {
                fs::write(&path, content)?;
                fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
            }
        }
        Ok(())
    }

    /// Returns the content of `/etc/hosts`. `of_machine` is the content of the host's file, and is
    /// set if the task uses the host's network.
    fn hosts(&self, of_machine: Option<&str>, uses_veth: bool) -> String {
        let mut hosts = STANDARD_HOSTS.to_owned();
        for (address, names) in &self.host_aliases {
            hosts += &format!("{address}\t{}\n", names.join("\t"));
        }
        if self.has_host_ports {
            let address = of_machine.map_or(Sandbox::HOST_ADDRESS, |_| Ipv4Addr::LOCALHOST);
            hosts += &format!("{address}\t{HOST_NAME}\n");
        }
        // Servers in a task announce the address of their host name to clients. The task's address
        // is only known in advance with pasta, so other networks use a loopback address.
        let uses_pasta = of_machine.is_none() && !uses_veth && !self.is_disconnected;
        let own = if uses_pasta { TASK_ADDRESS } else { Ipv4Addr::new(127, 0, 1, 1) };
        hosts + &format!("{own}\t{}\n", self.hostname) + of_machine.unwrap_or_default()
    }

    /// Returns the content of `/etc/resolv.conf`. Each setting of the Pod replaces the same setting
    /// in the machine's file.
    fn resolv_conf(&self, of_machine: &str, has_own_network: bool, uses_veth: bool) -> String {
        if self.is_disconnected {
            return String::new();
        }
        let mut servers = self.dns.nameservers.clone();
        if servers.is_empty() {
            servers.extend(setting(of_machine, "nameserver").map(str::to_owned));
        }
        if has_own_network && self.dns.nameservers.is_empty() {
            let forwarder = (!uses_veth && needs_dns_forwarding(of_machine)).then_some(DNS_ADDRESS);
            let reachable = forwarder.into_iter().chain(direct_servers(of_machine));
            servers = reachable.map(str::to_owned).collect();
        }
        compose(&servers, &self.dns, of_machine)
    }
}

/// Returns whether the end of a container's output says that a port is already in use. `record` is
/// the file that contains the output.
pub fn reports_port_collision(record: &Path) -> bool {
    let read_end = || -> io::Result<Vec<u8>> {
        let (directory, name) = tenon_confined::ConfinedDir::containing(record)?;
        let mut file = directory.open_file(name)?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(SEARCHED_OUTPUT_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(SEARCHED_OUTPUT_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let output = String::from_utf8_lossy(&read_end().unwrap_or_default()).to_lowercase();
    ["address already in use", "address in use", "eaddrinuse"].iter().any(|it| output.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resolver_on_loopback_is_reached_through_pasta() {
        let machine = "# comment\nnameserver 127.0.0.53\nsearch a.test b.test\noptions edns0\n";
        let mut settings = NameSettings::default();
        let rest = "search a.test b.test\noptions edns0\n";
        assert_eq!(
            settings.resolv_conf(machine, true, false),
            format!("nameserver 10.0.2.3\n{rest}")
        );
        assert_eq!(
            settings.resolv_conf(machine, false, false),
            format!("nameserver 127.0.0.53\n{rest}")
        );
        settings.dns.nameservers = vec!["192.0.2.9".to_owned()];
        assert_eq!(
            settings.resolv_conf(machine, true, false),
            format!("nameserver 192.0.2.9\n{rest}")
        );
    }

    #[test]
    fn a_local_resolver_keeps_its_priority_over_other_servers() {
        let machine = "nameserver 127.0.0.1\nnameserver 192.0.2.9\n";
        let for_task = |uses_veth| NameSettings::default().resolv_conf(machine, true, uses_veth);
        assert_eq!(for_task(false), "nameserver 10.0.2.3\nnameserver 192.0.2.9\n");
        assert_eq!(for_task(true), "nameserver 192.0.2.9\n");
    }
}
