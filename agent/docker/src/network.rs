//! Creates and removes the networks that keep tasks from reaching each other.
//!
//! Each running task has a network to itself, which the engine's firewall separates from the others.
//! Podman creates networks quickly, so they have the same labels and lifetime as the containers of
//! an attempt. Docker's networks are [reused](crate::network_pool).
//!
//! No network has the option `enable_icc=false`. For that option, Docker turns on the kernel's
//! `bridge-nf-call-iptables`, and its firewall then drops the traffic of all other bridges.

use std::collections::HashMap;

use bollard::errors::Error;
use bollard::models::{Ipam, IpamConfig, Network, NetworkCreateRequest, SystemInfo};
use bollard::query_parameters::ListNetworksOptionsBuilder;
use bollard::{ClientVersion, Docker};
use tenon_task::policy::AddressRange;

use crate::subnets::{self, Subnet};
use crate::{error, labels};

/// The name of the daemon's default network.
pub const DEFAULT_BRIDGE: &str = "bridge";
/// The network mode that selects the default network.
pub const DEFAULT_MODE: &str = "default";
/// The name of the network that all tasks of earlier releases have shared.
const OBSOLETE_NETWORK: &str = "tenon";
/// The path of Podman's own operation for creating a network.
const PODMAN_CREATE_PATH: &str = "/v4.0.0/libpod/networks/create";
/// The API of Docker 27, the first release whose firewall separates IPv6 networks by default.
const IPV6_VERSION: ClientVersion = ClientVersion { major_version: 1, minor_version: 46 };

const ICC_OPTION: &str = "com.docker.network.bridge.enable_icc";
const MASQUERADE_OPTION: &str = "com.docker.network.bridge.enable_ip_masquerade";
/// The options of the default bridge that the networks of tasks need too.
const INHERITED_OPTIONS: [&str; 2] =
    ["com.docker.network.driver.mtu", "com.docker.network.host_ipv4"];

type Options = HashMap<String, String>;

fn option<'a>(network: &'a Network, name: &str) -> Option<&'a str> {
    network.options.as_ref()?.get(name).map(String::as_str)
}

fn has_label(network: &Network, label: &str) -> bool {
    network.labels.as_ref().is_some_and(|labels| labels.contains_key(label))
}

/// Returns the address ranges of a network in CIDR notation.
pub fn ranges(network: &Network) -> impl Iterator<Item = &str> {
    let configs = network.ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
    configs.filter_map(|config| config.subnet.as_deref())
}

/// Returns all networks of the daemon.
pub async fn list(docker: &Docker) -> Result<Vec<Network>, Error> {
    docker.list_networks(Some(ListNetworksOptionsBuilder::default().build())).await
}

/// Returns the default bridge, or `None` if the daemon gives containers no network.
pub fn find_default_bridge(networks: &[Network]) -> Option<&Network> {
    networks.iter().find(|network| network.name.as_deref() == Some(DEFAULT_BRIDGE))
}

/// Returns whether Docker has a firewall that separates its networks. Its API does not report
/// `"iptables": false`, but that setting turns off the masquerading of the default bridge.
pub fn has_firewall(default_bridge: &Network) -> bool {
    option(default_bridge, MASQUERADE_OPTION) != Some("false")
}

/// Returns whether tasks can use a network: Tenon has created it with the daemon's current settings.
pub fn is_reusable(network: &Network, default_bridge: &Network) -> bool {
    has_label(network, labels::NETWORK)
        && INHERITED_OPTIONS
            .iter()
            .all(|name| option(network, name) == option(default_bridge, name))
}

/// Creates a network that tasks can reuse on Docker. Without a subnet, the daemon chooses one.
pub async fn create_reusable(
    docker: &Docker,
    name: &str,
    subnet: Option<Subnet>,
    default_bridge: &Network,
) -> Result<(), Error> {
    let mut options = default_bridge.options.clone().unwrap_or_default();
    options.retain(|name, _| INHERITED_OPTIONS.contains(&name.as_str()));
    let config = subnet.map(|it| IpamConfig { subnet: Some(it.to_string()), ..Default::default() });
    let request = |enable_ipv6| NetworkCreateRequest {
        name: name.to_owned(),
        labels: Some(HashMap::from([(labels::NETWORK.to_owned(), name.to_owned())])),
        options: Some(options.clone()),
        enable_ipv6: Some(enable_ipv6),
        ipam: config.clone().map(|config| Ipam { config: Some(vec![config]), ..Ipam::default() }),
        ..NetworkCreateRequest::default()
    };
    let has_ipv6 =
        default_bridge.enable_ipv6 == Some(true) && docker.client_version() >= IPV6_VERSION;
    if has_ipv6 && docker.create_network(request(true)).await.is_ok() {
        return Ok(());
    }
    docker.create_network(request(false)).await.map(drop)
}

/// Removes the network of earlier releases, with which each start of the daemon would turn on
/// `bridge-nf-call-iptables`. The daemon keeps it while containers use it.
pub async fn remove_obsolete(docker: &Docker, networks: &[Network]) {
    let obsolete = networks.iter().filter(|network| {
        network.name.as_deref() == Some(OBSOLETE_NETWORK)
            && option(network, ICC_OPTION) == Some("false")
    });
    for id in obsolete.filter_map(|network| network.id.as_deref()) {
        if let Err(error) = docker.remove_network(id).await {
            tracing::debug!(%error, "cannot remove the network {OBSOLETE_NETWORK} yet");
        }
    }
}

/// Creates the network of one attempt on Podman. The error says why this is impossible.
pub async fn create_own(docker: &Docker, name: &str, labels: Options) -> Result<(), String> {
    let request = NetworkCreateRequest {
        name: name.to_owned(),
        labels: Some(labels),
        options: Some(HashMap::from([("isolate".to_owned(), "true".to_owned())])),
        ..NetworkCreateRequest::default()
    };
    // Docker's operation would add a DNS server, which fails if the machine has one on all addresses,
    // or a firewall for incoming packets. Podman's own accepts the same request.
    let podman = docker.clone().with_request_modifier(|mut request| {
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = PODMAN_CREATE_PATH.parse().ok();
        if let Ok(uri) = parts.try_into() {
            *request.uri_mut() = uri;
        }
        request
    });
    match podman.create_network(request).await {
        // The successful response has other keys than Docker's.
        Ok(_) | Err(Error::JsonDataError { .. }) => Ok(()),
        Err(error) => Err(error::error_message(&error)),
    }
}

/// Removes the networks of attempts that have a label, and whose owner matches a predicate. Returns
/// their number. The others are removed later, or by another process.
pub async fn remove_own(docker: &Docker, label: &str, is_selected: impl Fn(&str) -> bool) -> usize {
    let filters = HashMap::from([("label", vec![label])]);
    let options = ListNetworksOptionsBuilder::default().filters(&filters).build();
    let mut removed = 0;
    for network in docker.list_networks(Some(options)).await.unwrap_or_default() {
        let owner = network.labels.as_ref().and_then(|labels| labels.get(labels::OWNER));
        if let Some(name) = network.name.filter(|_| is_selected(owner.map_or("", String::as_str))) {
            removed += usize::from(docker.remove_network(&name).await.is_ok());
        }
    }
    removed
}

/// Returns whether any attempt has a network of its own on Podman.
pub async fn has_own_networks(docker: &Docker) -> bool {
    list(docker).await.unwrap_or_default().iter().any(|network| has_label(network, labels::KEY))
}

/// Returns the addresses of the networks in which tasks can run. With the settings of a Docker
/// daemon, they include the networks that do not exist yet.
pub async fn list_task_addresses(
    docker: &Docker,
    machine: Option<&SystemInfo>,
) -> Vec<AddressRange> {
    let mut networks = list(docker).await.unwrap_or_default();
    networks.retain(|network| {
        matches!(network.name.as_deref(), Some(OBSOLETE_NETWORK | DEFAULT_BRIDGE))
            || has_label(network, labels::KEY)
            || has_label(network, labels::NETWORK)
    });
    let possible = machine.into_iter().flat_map(|machine| subnets::for_tasks(machine, 0));
    let existing = networks.iter().flat_map(ranges).map(str::to_owned);
    let all = existing.chain(possible.map(|subnet| subnet.to_string()));
    all.filter_map(|range| range.parse().ok()).collect()
}
