//! The scheduler, which decides which agent runs each waiting attempt. The same input always leads
//! to the same decisions.
//!
//! The scheduler takes attempts from a queue ([`queue`]). Namespaces take turns. Within a
//! namespace, attempts with a higher priority or a longer waiting time come first, and runs that have
//! begun keep their place. For each attempt, the scheduler finds the agents that meet the hard constraints ([`fit`]), and then
//! chooses the best one: by the preferences of the Pod, the images and cached directories that the
//! agent already has, and the load.
//!
//! The leader keeps a [`Scheduler`] and updates it incrementally. The function [`plan`] makes the
//! same decisions for a complete [`SchedulerInput`].

mod affinity;
mod board;
mod fit;
mod fleet;
mod messages;
mod queue;
pub mod quota;
mod taints;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use tenon_tekton::pod::HostPermission;

use crate::work::{Requirements, Usage};
use crate::{AttemptId, Time, codes};

pub use affinity::{Expression, Preference, Term, preferences, required_terms};
pub use board::{FILE_AFFINITY_MS, RESERVATION_DELAY_MS, Scheduler, StoreState};
pub use fit::PlacementObstacle;
pub use queue::{
    Claimant, HEAD_START_MS, HeadStart, PRIORITY_POINT_MS, QueuePosition, in_turns, turn,
};
pub use taints::{Effect, Taint, Toleration, tolerations};

/// How the scheduler chooses between agents that are equally suitable for an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Packing {
    /// Choose the agent with the lowest load, so that attempts share resources as little as
    /// possible.
    #[default]
    Spread,
    /// Choose the agent with the highest load that still has enough capacity for the attempt. The
    /// other agents remain free for large attempts, or can be shut down.
    Pack,
}

/// The complete input of the scheduler: all agents and all waiting attempts. The order of the lists
/// does not matter.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SchedulerInput {
    /// The current time, from which waiting times are computed.
    pub now: Time,
    /// How the scheduler chooses between agents that are equally suitable for an attempt.
    pub packing: Packing,
    pub agents: Vec<Agent>,
    /// The attempts that wait for an agent.
    pub waiting: Vec<WaitingAttempt>,
}

/// The properties of an agent that the scheduler needs to know.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Agent {
    /// The name of the agent.
    pub name: String,
    /// The labels of the agent, which node selectors and affinities refer to.
    pub labels: std::collections::BTreeMap<String, String>,
    /// The taints that an attempt must tolerate to run on the agent.
    pub taints: Vec<Taint>,
    /// The maximum number of attempts that can run on the agent at the same time.
    pub slots: u32,
    /// The total CPU for attempts, in thousandths of a CPU. 0 means that the value is unknown. The
    /// scheduler then sets no limit.
    pub cpu_millis: u64,
    /// The total memory for attempts, in bytes. 0 means that the value is unknown. The scheduler
    /// then sets no limit.
    pub memory_bytes: u64,
    /// The number of attempts on this agent, and the CPU and memory that they use.
    pub used: Usage,
    /// The names of the images that the agent already has, so that it does not need to pull them.
    pub images: BTreeSet<String>,
    /// The patterns of the images that the agent may run, in which `*` matches any text. If the
    /// list is empty, all images are allowed.
    pub allowed_images: Vec<String>,
    /// The special permissions that the agent grants to Pods, such as privileged containers.
    pub grants: Vec<HostPermission>,
    /// The reason why the agent does not accept new attempts. `None` if it accepts them.
    pub closed: Option<UnavailableReason>,
    /// Whether the agent has no access to the files of its tasks, because its Docker daemon is remote.
    /// It can then neither restore PersistentVolumeClaims, nor read artifacts and test reports.
    pub cannot_restore: bool,
    /// Whether the agent is unable to save only the changes of a claim, because of its release or its
    /// backend.
    pub cannot_save_layers: bool,
    /// Whether the agent is unable to enforce a list of hosts, because of its release or its backend.
    pub cannot_limit_hosts: bool,
    /// Whether the agent's release would ignore `recursiveReadOnly`, `supplementalGroupsPolicy` and
    /// limits for `ephemeral-storage`.
    pub cannot_restrict_steps: bool,
    /// Whether the agent accepts [comparisons](crate::AttemptId::is_comparison).
    pub can_compare: bool,
    /// Whether the agent only gets attempts that explicitly request it. The scheduler sets this for
    /// agents that run steps without containers, if the cluster also has container agents.
    pub on_request: bool,
}

/// The reasons why an agent does not accept new attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnavailableReason {
    /// An administrator has cordoned the agent.
    Cordoned,
    /// An administrator is draining the agent.
    Draining,
    /// The agent is disconnected.
    Down,
    /// The agent reports a problem, for example that it cannot reach its Docker daemon.
    NotReady,
    /// The disk of the agent is almost full.
    Disk {
        /// The free space on the agent's disk, in bytes.
        free: u64,
        /// The free disk space that the agent needs to accept new attempts, in bytes.
        floor: u64,
    },
}

/// The agent that has the files of a shared PersistentVolumeClaim, and whether the claim can move
/// to another agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimLocation {
    /// The agent that has the newest files of the PersistentVolumeClaim.
    pub agent: String,
    /// Whether an attempt is currently using the PersistentVolumeClaim on this agent.
    pub used: bool,
    /// Whether this agent has the only copy of the PersistentVolumeClaim's files.
    pub unsaved: bool,
    /// Whether a snapshot contains the files, so that another agent can restore them.
    pub saved: bool,
}

impl ClaimLocation {
    /// Returns whether the PersistentVolumeClaim cannot move now, so that all attempts that use it
    /// must run on its current agent.
    pub fn is_bound(&self) -> bool {
        self.used || self.unsaved
    }
}

/// An attempt that waits for an agent, and its requirements.
#[derive(Clone, Debug, PartialEq)]
pub struct WaitingAttempt {
    pub attempt: AttemptId,
    /// The time at which the attempt began to wait for an agent.
    pub since: Time,
    /// The earliest time at which the attempt can be assigned to an agent. It is later than `since`
    /// if the attempt has to wait after an infrastructure failure.
    pub not_before: Time,
    /// Set if the attempt's run has begun.
    pub head_start: Option<HeadStart>,
    /// The properties that an agent must have to run the attempt.
    pub requirements: Arc<Requirements>,
}

/// The decisions of the scheduler: which attempts can start now, and why the others must wait.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The attempts that can be assigned to an agent now, in the order of the scheduler's
    /// decisions.
    pub placements: Vec<Placement>,
    /// The reasons why the remaining attempts must wait, sorted by run and task.
    pub explanations: Vec<WaitExplanation>,
}

/// The decision to run an attempt on an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct Placement {
    pub attempt: AttemptId,
    /// The name of the agent that runs the attempt.
    pub agent: String,
    /// See [`crate::Event::claim_wait_ms`].
    pub claim_wait_ms: Option<i64>,
}

/// The reason why an attempt waits for an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct WaitExplanation {
    pub attempt: AttemptId,
    /// A message for users, such as `3 agents: 2 lack label gpu=true, 1 is full`.
    pub message: String,
    /// Whether the attempt would fit on at least one agent if that agent were idle.
    pub could_fit: bool,
    /// The position of the attempt in the queue for agents.
    pub position: QueuePosition,
    /// The quota for which the attempt waits. `None` if the attempt waits for an agent.
    pub quota: Option<QuotaWait>,
    /// Whether the attempt waits for the store of the cluster's files, and not for an agent.
    pub waits_for_store: bool,
}

/// The limit of a quota that makes an attempt wait.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaWait {
    /// The resource whose limit is reached.
    pub resource: quota::QuotaResource,
    /// The runs that use the most of the resource, as a text for users. It can be empty.
    pub holders: String,
}

impl QuotaWait {
    /// Returns the end of a message that names the holders. Empty if there are none.
    pub fn holders_clause(&self) -> String {
        if self.holders.is_empty() { String::new() } else { format!("; used by {}", self.holders) }
    }
}

/// The prefix of all reason codes for attempts that wait for a quota.
pub const QUOTA_REASON_PREFIX: &str = "quota/";

impl WaitExplanation {
    /// Returns the reason as a stable code for programs, such as `infra/no-room` or `quota/cpu`.
    pub fn reason(&self) -> String {
        match (&self.quota, self.could_fit) {
            _ if self.waits_for_store => codes::INFRA_NO_STORE.to_owned(),
            (Some(quota), _) => quota.resource.wait_reason().to_owned(),
            (None, true) => codes::INFRA_NO_ROOM.to_owned(),
            (None, false) => codes::INFRA_NO_AGENT.to_owned(),
        }
    }
}

impl std::fmt::Display for WaitExplanation {
    /// Writes the message for users, followed by the position in the queue.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)?;
        if let Some(quota) = &self.quota {
            f.write_str(&quota.holders_clause())?;
        }
        let QueuePosition { ahead, waiting } = self.position;
        if waiting > 1 && !self.waits_for_store {
            write!(f, "; {ahead} ahead of it in its namespace, {waiting} waiting in total")?;
        }
        Ok(())
    }
}

/// Decides which waiting attempts can start now, and on which agents.
pub fn plan(snapshot: &SchedulerInput) -> Plan {
    let mut board = Scheduler::new(snapshot.packing);
    for agent in &snapshot.agents {
        board.set_agent(agent.clone());
    }
    for waiting in &snapshot.waiting {
        board.wait(waiting.clone());
    }
    let placements = board.schedule(snapshot.now, usize::MAX);
    let left: Vec<AttemptId> = board.waiting().cloned().collect();
    let explanations = board.explain(&left);
    Plan { placements, explanations }
}
