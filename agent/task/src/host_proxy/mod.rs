//! Enforces the lists of hosts of an attempt.
//!
//! [`plan`] takes the network away from the attempt's containers, or refuses the attempt. Their only
//! way out is then a socket of the proxy that [`HostProxy`] runs. If the proxy is missing, they reach
//! nothing. At the end, [`report`] lists the requested hosts.
//!
//! If a machine cannot connect the networks of tasks, those without a list also get the proxy.

pub(crate) mod plan;
mod report;

use std::io;
use std::sync::Arc;

use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::report::What;
use tenon_proxy::{AddressRange, AddressRules, HostLog, Proxy, ProxyThread, Settings};
use tenon_webclient::Proxies;

use crate::clock::now_ms;
use crate::container_socket;
use crate::containers::Containers;
use crate::pod::{DefaultEnv, PodDir, PodPlan};
use crate::record::AttemptMasker;
use crate::running_attempt::Attempt;

/// The name of the socket in the directory of a container's spec file.
const SOCKET_FILE: &str = "proxy";
/// The private file with the [`HostLog`] of an attempt, for a restarted agent.
const LOG_FILE: &str = "requested-hosts";
const MAX_LOG_BYTES: u64 = 1 << 20;
/// The ranges for a task without a list. They open neither loopback nor link-local addresses.
const ALL_ADDRESSES: [&str; 2] = ["0.0.0.0/0", "::/0"];

/// The running proxy of an attempt. It stops when this value is dropped.
pub(crate) struct HostProxy {
    proxy: Arc<Proxy>,
    _thread: ProxyThread,
}

impl HostProxy {
    /// Starts the proxy if the attempt needs one. After a restart of the agent, it continues the log
    /// of the earlier proxy.
    pub async fn start(
        containers: &impl Containers,
        plan: &PodPlan,
    ) -> io::Result<Option<HostProxy>> {
        let Some(network) = &plan.limited_network else { return Ok(None) };
        let task_networks = containers.task_networks().await;
        let Attempt { dir, options, .. } = containers.attempt();
        let mut allowed = options.policy.private_addresses.clone();
        if network.is_open() {
            allowed.extend(
                ALL_ADDRESSES.iter().filter_map(|range| range.parse::<AddressRange>().ok()),
            );
        }
        let settings = Settings {
            limits: network.limits.clone(),
            addresses: AddressRules { allowed, task_networks },
            machine_ports: options.policy.host_ports.clone(),
            machine_proxies: select_machine_proxies(&containers.default_env()),
        };
        let connected = plan.containers().filter(|it| it.is_sidecar() || !network.is_hermetic);
        let sockets =
            connected.map(|container| container_socket::create(dir, container, SOCKET_FILE));
        let sockets = sockets.collect::<io::Result<_>>()?;
        let private = ConfinedDir::open(dir.private())?;
        let proxy = Proxy::new(settings, read_log(dir), move |log| {
            let json = serde_json::to_vec(log).map_err(io::Error::from);
            if let Err(error) = json.and_then(|json| private.write(LOG_FILE, &json, 0o600)) {
                tracing::warn!(%error, "cannot save the hosts of a task");
            }
        });
        Ok(Some(HostProxy { _thread: Arc::clone(&proxy).start(sockets)?, proxy }))
    }

    /// Reports the hosts that the attempt has requested so far.
    pub async fn report(&self, attempt: &Attempt<'_>, plan: &PodPlan, masker: &AttemptMasker) {
        let Some(network) = &plan.limited_network else { return };
        let hosts = report::describe(&self.proxy.log(), network.limits.is_recording, masker);
        if network.is_open() && hosts.refused.is_empty() {
            return;
        }
        attempt.sink.report(now_ms(), What::Hosts(hosts), None).await;
    }
}

/// Returns the saved log of an attempt. It is empty if it is missing or was only partly written.
fn read_log(dir: &PodDir) -> HostLog {
    let json = ConfinedDir::open(dir.private()).and_then(|dir| dir.read(LOG_FILE, MAX_LOG_BYTES));
    match json {
        Ok(json) => serde_json::from_slice(&json)
            .unwrap_or_else(|_| HostLog { is_truncated: true, ..HostLog::default() }),
        Err(_) => HostLog::default(),
    }
}

/// Returns the proxies of this process, or else those that containers would get.
fn select_machine_proxies(of_containers: &DefaultEnv) -> Proxies {
    if Proxies::current().urls().next().is_some() {
        return Proxies::current().clone();
    }
    Proxies::from_variables(|name| {
        let found = of_containers.variables.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.clone())
    })
}
