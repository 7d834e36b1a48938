//! The requests that create a cluster, or change its members or its leader.

use tenon_fault::Result;
use tokio::time::Instant;

use super::Handle;

/// A change of the members or the leader of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    /// Create a new cluster. This coordinator becomes the first member, and then adds the others.
    Init {
        /// URLs of the other coordinators to add. They must not have any data.
        peers: Vec<String>,
    },
    /// Add a coordinator to the cluster.
    Add {
        /// The URL of the new coordinator.
        url: String,
        /// The name of the new coordinator in the cluster. If empty, the coordinator chooses its
        /// own name.
        name: String,
        /// Whether the new member is a learner, which has no vote.
        learner: bool,
        /// The ID that the new coordinator must have. If it has another ID, it is not added. `None`
        /// allows any ID.
        only: Option<u64>,
    },
    /// Remove a coordinator from the cluster.
    Remove {
        /// ID, name or URL of the coordinator to remove.
        member: String,
        /// Remove the coordinator even if the remaining reachable members would not form a quorum.
        force: bool,
    },
    /// Transfer the leadership to another coordinator.
    Transfer {
        /// ID, name or URL of the new leader. If empty, any coordinator can become the leader.
        to: String,
    },
}

impl Handle {
    /// Creates a cluster, adds or removes a coordinator, or changes the leader. Returns when the
    /// change is complete.
    pub async fn change_cluster(&self, change: ClusterChange, deadline: Instant) -> Result<()> {
        let changed = match change {
            ClusterChange::Init { peers } => self.init(&peers, deadline).await,
            ClusterChange::Add { url, name, learner, only } => {
                self.add_member(&url, &name, learner, only, deadline).await
            }
            ClusterChange::Remove { member, force } => {
                self.remove_member(&member, force, deadline).await
            }
            ClusterChange::Transfer { to } => self.transfer(&to, deadline).await,
        };
        // Updates the status immediately, so that the next request sees the change.
        if let (Some(member), Some(status)) = (self.member(), self.raft_status().await) {
            member.standing.set_raft(status);
        }
        changed
    }
}
