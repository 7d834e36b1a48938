//! Selects the network to which the containers of an attempt are connected.

use bollard::models::Mount;
use tenon_confined::ConfinedDir;
use tenon_task::pod::PodPlan;
use tenon_task::resolv_conf;

use super::{DockerContainers, OWN_NETWORK};
use crate::create::Network;
use crate::network::{self, DEFAULT_MODE};
use crate::user_mapping::UserMapping;
use crate::{dns, helper};

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The setting without which the firewall rules of Docker do not see traffic between containers.
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// Returns the hosts file of a Pod without a network.
fn compose_hosts(plan: &PodPlan) -> String {
    let mut text = format!("127.0.0.1 localhost {}\n::1 localhost\n", plan.hostname);
    for (address, names) in &plan.host_aliases {
        text += &format!("{address} {}\n", names.join(" "));
    }
    text
}

impl DockerContainers<'_> {
    /// Returns the network for the container that owns the attempt's network namespace, and creates
    /// it if necessary. Warns if other tasks can reach the attempt.
    pub(super) async fn connect_network(&self, plan: &PodPlan) -> Network {
        if plan.host_network {
            return Network::Host;
        }
        if let Some(owner) = &self.joined_network {
            return Network::Join(owner.clone());
        }
        if plan.limited_network.is_some() {
            return Network::Disconnected;
        }
        let backend = self.backend;
        let unchanged_dns = |mode: &str| Network::Own {
            mode: mode.to_owned(),
            dns_options: plan.dns.options.clone(),
        };
        // Such a task can enter any network. It may need the containers that it starts on the default
        // one, or DNS servers that its nested containers can reach.
        if plan.controls_engine {
            return unchanged_dns(DEFAULT_MODE);
        }
        let isolated = if backend.is_podman {
            let name = self.unshared_name(OWN_NETWORK);
            network::create_own(&backend.docker, &name, self.labels(OWN_NETWORK)).await
        } else {
            let _lock = backend.network_lock.lock().await;
            network::ensure_shared(&backend.docker, &backend.machine).await
        };
        match isolated {
            Ok(mode) if backend.is_podman || mode == DEFAULT_MODE => unchanged_dns(&mode),
            Ok(mode) => {
                let is_rootless = backend.user_mapping == UserMapping::Rootless;
                if !is_rootless && self.read_machine_file(BRIDGE_FILTER).trim() == "0" {
                    self.warn_about_other_tasks(&format!("{BRIDGE_FILTER} is 0")).await;
                }
                let resolv_conf = self.read_machine_file(RESOLV_CONF);
                Network::Own { mode, dns_options: dns::select_options(&plan.dns, &resolv_conf) }
            }
            Err(reason) => {
                self.warn_about_other_tasks(&reason).await;
                unchanged_dns(DEFAULT_MODE)
            }
        }
    }

    /// Writes the file for resolving names that the daemon would get wrong, and returns its mount.
    pub(super) fn mount_name_file(&self, plan: &PodPlan) -> Option<Mount> {
        let backend = self.backend;
        let (name, text) = if plan.host_network || backend.remote_files.is_some() {
            return None;
        } else if plan.limited_network.is_some() {
            // Without a network, Podman does not share the hosts file between containers.
            ("hosts", backend.is_podman.then(|| compose_hosts(plan))?)
        } else if plan.dns.nameservers.is_empty() {
            return None;
        } else {
            // Docker would name its own DNS server, which forwards the queries.
            let of_machine = self.read_machine_file(RESOLV_CONF);
            ("resolv.conf", resolv_conf::compose(&plan.dns.nameservers, &plan.dns, &of_machine))
        };
        let root = self.attempt.dir.root();
        ConfinedDir::open(root).and_then(|dir| dir.write(name, text.as_bytes(), 0o644)).ok()?;
        let source = backend.file_access.map(&root.join(name));
        Some(helper::bind(&source, &format!("/etc/{name}"), false))
    }

    /// Returns a file of the daemon's machine. It is empty if that is another machine.
    #[expect(clippy::disallowed_methods, reason = "files of the machine")]
    fn read_machine_file(&self, path: &str) -> String {
        let is_local = self.backend.remote_files.is_none();
        is_local.then(|| std::fs::read_to_string(path).ok()).flatten().unwrap_or_default()
    }

    async fn warn_about_other_tasks(&self, reason: &str) {
        let warning = format!(
            "warning: other tasks can reach the ports of this task, because Tenon cannot give it an \
             isolated network: {reason}"
        );
        self.attempt.sink.note(&warning).await;
    }

    /// Removes the attempt's own network, if it has one. Its containers must have been removed.
    pub(super) async fn remove_network(&self) {
        if self.backend.is_podman && self.created {
            // A network that is left is removed with the run.
            let _ = self.backend.docker.remove_network(&self.unshared_name(OWN_NETWORK)).await;
        }
    }
}
