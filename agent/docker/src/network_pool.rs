//! Finds a network that no other task uses, among all processes that share a daemon.
//!
//! Creating and removing a network takes Docker half as long as a whole container, so networks stay
//! and are reused. A network is in use until the container with its name in [`labels::NETWORK`] has
//! exited. Two processes can choose the same network, so each checks for other users after it has
//! created its container, and before it starts it. At least one of them then sees the other.
//!
//! If the daemon cannot separate networks, tasks take turns on the default bridge in the same way.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State, Network, SystemInfo};
use bollard::query_parameters::ListContainersOptionsBuilder;

use crate::network::{self, DEFAULT_BRIDGE};
use crate::subnets::{self, Subnet};
use crate::{error, labels};

/// Stands for the default bridge if a task controls the engine. Such tasks can enter any network,
/// so they do not wait for each other.
const SHARED_BRIDGE: &str = "shared-bridge";
/// The number of subnets that are tried. Other processes can take them at the same time.
const MAX_CREATIONS: usize = 8;
/// The reason why tasks take turns on a daemon without a firewall, and the remedy.
const NO_FIREWALL: &str = "the Docker daemon has \"iptables\": false or \"ip-masq\": false; \
    remove that setting, or use `--backend containers`";

/// The networks that the attempts of this process are about to use.
#[derive(Default)]
pub struct NetworkPool {
    /// Lets one attempt choose at a time.
    choosing: tokio::sync::Mutex<()>,
    /// The chosen networks whose containers may not exist yet.
    reserved: Mutex<BTreeSet<String>>,
}

/// Keeps the other attempts of this process from choosing a network, until it is dropped.
pub struct Reservation<'a> {
    pool: &'a NetworkPool,
    name: String,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.pool.reserved().remove(&self.name);
    }
}

/// The network that a task must use.
pub enum Choice<'a> {
    /// The daemon gives containers no network, so there is nothing to isolate.
    Disconnected,
    /// A network without other users.
    Own(Reservation<'a>),
    /// The default bridge, as the only task on it, because the daemon has this problem.
    ExclusiveBridge(String),
    /// The default bridge, together with other tasks that control the engine.
    SharedBridge,
}

impl Choice<'_> {
    /// Returns the value of [`labels::NETWORK`], or `None` if other tasks do not matter.
    pub fn label(&self) -> Option<&str> {
        match self {
            Choice::Disconnected => None,
            Choice::Own(reservation) => Some(&reservation.name),
            Choice::ExclusiveBridge(_) => Some(DEFAULT_BRIDGE),
            Choice::SharedBridge => Some(SHARED_BRIDGE),
        }
    }
}

/// The containers of other attempts that use a network, or are about to.
pub struct NetworkUsers(Vec<ContainerSummary>);

impl NetworkUsers {
    /// Lists the users, except for the attempt with this key and its shells.
    pub async fn list(docker: &Docker, key: &str) -> Result<NetworkUsers, Error> {
        let filters = HashMap::from([("label", vec![labels::NETWORK])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        let mut containers = docker.list_containers(Some(options)).await?;
        containers.retain(|container| {
            !matches!(container.state, Some(State::EXITED | State::DEAD | State::STOPPED))
                && label_of(container, labels::KEY) != Some(key)
        });
        Ok(NetworkUsers(containers))
    }

    /// Returns the name of a container that keeps a task from using the network with this label.
    pub fn find_obstacle(&self, label: &str) -> Option<&str> {
        let found = self.0.iter().find(|container| {
            label_of(container, labels::NETWORK).is_some_and(|other| conflicts(label, other))
        })?;
        Some(found.names.iter().flatten().next().map_or("", |name| name.trim_start_matches('/')))
    }
}

fn label_of<'a>(container: &'a ContainerSummary, label: &str) -> Option<&'a str> {
    container.labels.as_ref()?.get(label).map(String::as_str)
}

fn conflicts(one: &str, other: &str) -> bool {
    match (one, other) {
        (SHARED_BRIDGE, other) | (other, SHARED_BRIDGE) => other == DEFAULT_BRIDGE,
        _ => one == other,
    }
}

/// Returns a number that differs between calls and processes.
pub fn random() -> usize {
    RandomState::new().hash_one(()) as usize
}

impl NetworkPool {
    fn reserved(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.reserved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Chooses a network on Docker for the attempt with this key, and creates one if none is free.
    /// `routes` is the content of `/proc/net/route` on the daemon's machine, if it is known.
    pub async fn choose(
        &self,
        docker: &Docker,
        machine: &SystemInfo,
        key: &str,
        routes: &str,
    ) -> Result<Choice<'_>, Error> {
        let _choosing = self.choosing.lock().await;
        // The container of a reservation that ends after this line is in the list of users.
        let reserved = self.reserved().clone();
        let (networks, users) =
            tokio::join!(network::list(docker), NetworkUsers::list(docker, key));
        let (networks, users) = match (networks, users?) {
            (Ok(networks), users) => (networks, users),
            (Err(error), _) => return Ok(describe_failure(&error)),
        };
        network::remove_obsolete(docker, &networks).await;
        let Some(bridge) = network::find_default_bridge(&networks) else {
            return Ok(Choice::Disconnected);
        };
        if !network::has_firewall(bridge) {
            return Ok(Choice::ExclusiveBridge(NO_FIREWALL.to_owned()));
        }
        let reusable = networks.iter().filter(|network| network::is_reusable(network, bridge));
        let free: Vec<&String> = reusable
            .filter_map(|network| network.name.as_ref())
            .filter(|name| !reserved.contains(*name) && users.find_obstacle(name).is_none())
            .collect();
        let name = if free.is_empty() {
            let unused = find_unused_subnets(machine, &networks, routes);
            match create_any(docker, &unused, bridge).await {
                Ok(name) => name,
                Err(error) => return Ok(describe_failure(&error)),
            }
        } else {
            free[random() % free.len()].clone()
        };
        self.reserved().insert(name.clone());
        Ok(Choice::Own(Reservation { pool: self, name }))
    }
}

fn describe_failure(error: &Error) -> Choice<'static> {
    let message = error::error_message(error);
    Choice::ExclusiveBridge(format!("the Docker daemon cannot create a network: {message}"))
}

fn find_unused_subnets(machine: &SystemInfo, networks: &[Network], routes: &str) -> Vec<Subnet> {
    let of_daemon = networks.iter().flat_map(network::ranges).filter_map(Subnet::parse);
    let used: Vec<Subnet> = of_daemon.chain(subnets::find_connected(routes)).collect();
    let all = subnets::for_tasks(machine, random()).into_iter();
    all.filter(|subnet| !used.iter().any(|it| it.overlaps(*subnet))).take(MAX_CREATIONS).collect()
}

/// Creates a network with the first of the subnets that the daemon accepts, and returns its name.
/// If there are none, the daemon chooses the addresses.
async fn create_any(
    docker: &Docker,
    subnets: &[Subnet],
    bridge: &Network,
) -> Result<String, Error> {
    let mut subnets = subnets.iter().copied().peekable();
    loop {
        let name = format!("tenon-{:08x}", random() as u32);
        let created = network::create_reusable(docker, &name, subnets.next(), bridge).await;
        if created.is_ok() || subnets.peek().is_none() {
            return created.map(|()| name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tasks_that_control_the_engine_share_a_network() {
        for (one, other, expected) in [
            ("tenon-1", "tenon-1", true),
            ("tenon-1", "tenon-2", false),
            ("tenon-1", SHARED_BRIDGE, false),
            (DEFAULT_BRIDGE, DEFAULT_BRIDGE, true),
            (DEFAULT_BRIDGE, SHARED_BRIDGE, true),
            (SHARED_BRIDGE, SHARED_BRIDGE, false),
        ] {
            assert_eq!(
                [conflicts(one, other), conflicts(other, one)],
                [expected; 2],
                "{one} {other}"
            );
        }
    }
}
