//! The options for the agent's connections to a cluster.

use std::path::PathBuf;

use tenon_client::Access;
use tokio::sync::watch;

use crate::health::Health;
use crate::housekeeping::disk::FreeSpaceLimit;

/// The configuration of the agent's connection to a cluster.
#[derive(Clone, Debug, Default)]
pub struct ServeOptions {
    /// The URLs of some or all coordinators, as returned by [`tenon_client::connect::urls`].
    pub servers: Vec<String>,
    /// The credentials with which the agent connects to the cluster, such as its certificate.
    pub access: Access,
    /// The disks that must have free space for the agent to accept new work. Their state is sent
    /// with each heartbeat.
    pub floor: FreeSpaceLimit,
    /// The health of the backend that runs the steps. It is sent with each heartbeat, and a change
    /// triggers a heartbeat immediately.
    pub health: Health,
    /// The file that stores the ID of the cluster, so that a restarted agent notices if the cluster
    /// was replaced in the meantime.
    pub cluster_file: Option<PathBuf>,
    /// The ID of the cluster that the agent is known to belong to. The agent does not work for
    /// older clusters.
    pub cluster: Option<String>,
    /// The URL of the latest session's coordinator, or an empty text before the first session. It may
    /// have replaced all `servers`. Clones of the options share this value.
    pub session_url: watch::Sender<String>,
}
