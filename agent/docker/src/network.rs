//! The networks that keep tasks from reaching each other.
//!
//! On Docker, all tasks share one network in which containers cannot communicate. Creating and
//! removing a network takes half as long as a whole container, so this network stays, like the
//! daemon's default bridge. Podman has no such option, but creates networks quickly. There, each
//! attempt has a network of its own, with the same labels and lifetime as its containers.

use std::collections::HashMap;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::NetworkCreateRequest;
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptionsBuilder};
use tenon_task::policy::AddressRange;

use crate::{error, labels};

/// The name of the network that all tasks share on Docker.
const SHARED_NETWORK: &str = "tenon";
/// The name of the daemon's default network.
const DEFAULT_BRIDGE: &str = "bridge";
/// The network mode that selects the default network.
pub const DEFAULT_MODE: &str = "default";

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
pub async fn ensure_shared(docker: &Docker) -> Result<String, String> {
    let failed = |error: Error| error::error_message(&error);
    if let Some(id) = find_shared(docker).await? {
        return Ok(id);
    }
    let bridge = match docker.inspect_network(DEFAULT_BRIDGE, None::<InspectNetworkOptions>).await {
        Ok(bridge) if !isolates_containers(bridge.options.as_ref()) => bridge,
        // The daemon's owner has already isolated all containers, or has given them no network.
        Ok(_) => return Ok(DEFAULT_MODE.to_owned()),
        Err(error) if error::http_status(&error) == Some(404) => return Ok(DEFAULT_MODE.to_owned()),
        Err(error) => return Err(failed(error)),
    };
    let mut options = bridge.options.unwrap_or_default();
    options.retain(|name, _| INHERITED_OPTIONS.contains(&name.as_str()));
    options.insert(ICC_OPTION.to_owned(), "false".to_owned());
    let request = |enable_ipv6| NetworkCreateRequest {
        name: SHARED_NETWORK.to_owned(),
        options: Some(options.clone()),
        enable_ipv6,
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
    let created = docker.create_network(request).await;
    created.map(|_| name.to_owned()).map_err(|error| error::error_message(&error))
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
