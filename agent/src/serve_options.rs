//! The options for the agent's connections to a cluster.

use std::path::PathBuf;

use tenon_client::{Access, Client, Options};
use tenon_task::health::Health;
use tenon_task::housekeeping::disk::FreeSpaceLimit;
use tenon_task::store_waits::StoreWaits;

use crate::members::Coordinators;

/// The configuration of the agent's connection to a cluster.
#[derive(Clone, Debug, Default)]
pub struct ServeOptions {
    /// The addresses of the cluster.
    pub coordinators: Coordinators,
    /// The credentials with which the agent connects to the cluster, such as its certificate.
    pub access: Access,
    /// The disks that must have free space for the agent to accept new work. Their state is sent
    /// with each heartbeat.
    pub floor: FreeSpaceLimit,
    /// The health of the backend that runs the steps. It is sent with each heartbeat, and a change
    /// triggers a heartbeat immediately.
    pub health: Health,
    /// The attempts that only wait for the store. Their number is sent like the backend's health.
    pub store_waits: StoreWaits,
    /// The file that stores the ID of the cluster, so that a restarted agent notices if the cluster
    /// was replaced in the meantime.
    pub cluster_file: Option<PathBuf>,
    /// The ID of the cluster that the agent is known to belong to. The agent does not work for
    /// older clusters.
    pub cluster: Option<String>,
}

impl ServeOptions {
    /// Creates a client for the coordinators that are known now.
    pub(crate) fn create_client(&self) -> tenon_client::Result<Client> {
        let options = Options { access: self.access.clone(), ..Options::default() };
        Client::new(&self.coordinators.urls(), options)
    }
}
