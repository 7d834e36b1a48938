//! The networks that keep tasks from reaching each other.
//!
//! On Docker, all tasks share one network in which containers cannot communicate. Creating and
//! removing a network takes half as long as a whole container, so this network stays, like the
//! daemon's default bridge. Podman has no such option, but creates networks quickly. There, each
//! attempt has a network of its own, with the same labels and lifetime as its containers.

use std::collections::HashMap;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest, SystemInfo};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptionsBuilder};
use tenon_task::policy::AddressRange;

use crate::{error, labels};

/// The name of the network that all tasks share on Docker.
const SHARED_NETWORK: &str = "tenon";
/// The name of the daemon's default network.
const DEFAULT_BRIDGE: &str = "bridge";
/// The network mode that selects the default network.
pub const DEFAULT_MODE: &str = "default";

/// The addresses of the shared network if the daemon's usual ranges may be in use. It is small, so
/// that it is unlikely to hide other machines.
const SMALL_SUBNET: &str = "10.214.0.0/22";
/// The path of Podman's own operation for creating a network.
const PODMAN_CREATE_PATH: &str = "/v4.0.0/libpod/networks/create";

/// The option that lets the containers of a network reach each other.
const ICC_OPTION: &str = "com.docker.network.bridge.enable_icc";
/// The options of the default bridge that the shared network needs too.
const INHERITED_OPTIONS: [&str; 3] = [
    "com.docker.network.driver.mtu",
    "com.docker.network.bridge.enable_ip_masquerade",
    "com.docker.network.host_ipv4",
];

type Options = HashMap<String, String>;

fn isolates_containers(options: Option<&Options>) -> bool {
    options.and_then(|options| options.get(ICC_OPTION)).is_some_and(|value| value == "false")
}

/// Returns the network mode for the tasks of a Docker daemon, and creates the shared network if it
/// is missing. The error says why tasks cannot be isolated.
pub async fn ensure_shared(docker: &Docker, machine: &SystemInfo) -> Result<String, String> {
    let failed = |error: Error| error::error_message(&error);
    let inspected = docker.inspect_network(DEFAULT_BRIDGE, None::<InspectNetworkOptions>);
    let (bridge, shared) = tokio::join!(inspected, find_shared(docker));
    let bridge = match bridge {
        Ok(bridge) if !isolates_containers(bridge.options.as_ref()) => bridge,
        // The daemon's owner has already isolated all containers, or has given them no network.
        Ok(_) => return Ok(DEFAULT_MODE.to_owned()),
        Err(error) if error::http_status(&error) == Some(404) => return Ok(DEFAULT_MODE.to_owned()),
        Err(error) => return Err(failed(error)),
    };
    if let Some(id) = shared? {
        return Ok(id);
    }
    let subnets = bridge.ipam.and_then(|ipam| ipam.config).into_iter().flatten();
    let has_usual_subnet = subnets.filter_map(|it| it.subnet).any(|it| is_usual_subnet(&it));
    let has_pools = machine.default_address_pools.as_ref().is_some_and(|pools| !pools.is_empty());
    // An owner who has moved the default bridge probably uses Docker's ranges for something else.
    let ipam = (!has_usual_subnet && !has_pools).then(|| Ipam {
        config: Some(vec![IpamConfig {
            subnet: Some(SMALL_SUBNET.to_owned()),
            ..IpamConfig::default()
        }]),
        ..Ipam::default()
    });
    let mut options = bridge.options.unwrap_or_default();
    options.retain(|name, _| INHERITED_OPTIONS.contains(&name.as_str()));
    options.insert(ICC_OPTION.to_owned(), "false".to_owned());
    let request = |enable_ipv6| NetworkCreateRequest {
        name: SHARED_NETWORK.to_owned(),
        options: Some(options.clone()),
        enable_ipv6,
        ipam: ipam.clone(),
        ..NetworkCreateRequest::default()
    };
    let mut created = docker.create_network(request(bridge.enable_ipv6)).await;
    if created.is_err() && bridge.enable_ipv6 == Some(true) {
        // Before Docker 27, a network gets no IPv6 addresses by itself.
        created = docker.create_network(request(None)).await;
    }
    // Another process may have created the network at the same time. Before Docker 25, both succeed.
    match (find_shared(docker).await?, created) {
        (Some(oldest), Ok(created)) if created.id != oldest => {
            let _ = docker.remove_network(&created.id).await;
            Ok(oldest)
        }
        (Some(id), _) => Ok(id),
        (None, created) => created.map(|created| created.id).map_err(failed),
    }
}

/// Returns whether a subnet is one that Docker chooses by itself.
fn is_usual_subnet(subnet: &str) -> bool {
    subnet.starts_with("172.") && subnet.ends_with(".0.0/16")
}

/// Returns the ID of the oldest network with the name of the shared one.
async fn find_shared(docker: &Docker) -> Result<Option<String>, String> {
    let filters = HashMap::from([("name", vec![SHARED_NETWORK])]);
    let options = ListNetworksOptionsBuilder::default().filters(&filters).build();
    let mut found =
        docker.list_networks(Some(options)).await.map_err(|it| error::error_message(&it))?;
    found.retain(|network| network.name.as_deref() == Some(SHARED_NETWORK));
    match found.into_iter().min_by_key(|network| (network.created.clone(), network.id.clone())) {
        Some(network) if !isolates_containers(network.options.as_ref()) => {
            Err(format!("the network {SHARED_NETWORK} lacks the option {ICC_OPTION}=false"))
        }
        network => Ok(network.and_then(|network| network.id)),
    }
}

/// Creates the network of one attempt on Podman. The error says why this is impossible.
pub async fn create_own(docker: &Docker, name: &str, labels: Options) -> Result<String, String> {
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
        Ok(_) | Err(Error::JsonDataError { .. }) => Ok(name.to_owned()),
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

/// Returns the addresses of the networks in which tasks can run.
pub async fn list_task_addresses(docker: &Docker) -> Vec<AddressRange> {
    let options = ListNetworksOptionsBuilder::default().build();
    let mut networks = docker.list_networks(Some(options)).await.unwrap_or_default();
    networks.retain(|network| {
        matches!(network.name.as_deref(), Some(SHARED_NETWORK | DEFAULT_BRIDGE))
            || network.labels.as_ref().is_some_and(|labels| labels.contains_key(labels::KEY))
    });
    let subnets = networks.into_iter().filter_map(|network| network.ipam?.config).flatten();
    subnets.filter_map(|subnet| subnet.subnet?.parse().ok()).collect()
}
