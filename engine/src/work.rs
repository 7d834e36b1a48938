//! The pending work of the leader, such as choosing an agent for an attempt.
//!
//! The leader asks the engine for its work with [`crate::Engine::pending_work`]. The engine
//! computes the list from its state alone. An item stays in the list until a command confirms that
//! the work is done. It is safe to do the same work twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::pod::{HostPermission, Pod};

use crate::command::CancelMode;
use crate::custom::{CustomKind, ExecutorStep};
use crate::plan::{Preference, Term, Toleration};
use crate::{AttemptId, RunId, Time};

/// An action that the Raft leader must take for a run. The action stays pending until a replicated
/// command records its completion.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Choose an agent for the attempt (see [`crate::plan`]), and record the choice with
    /// [`Command::Place`](crate::Command::Place).
    Place {
        /// The attempt that needs an agent. `Command::Place` must contain exactly this ID.
        attempt: AttemptId,
        /// The time at which the attempt began to wait for an agent, after leaving its run's own
        /// queue.
        since: Time,
        /// The earliest time at which the attempt can be assigned to an agent. It is in the future
        /// if the attempt has to wait after repeated infrastructure failures.
        not_before: Time,
        /// The properties that an agent must have to run the attempt.
        requirements: Arc<Requirements>,
    },
    /// Send the attempt's Pod ([`crate::Engine::pod`]) to the agent. This item is pending until the
    /// agent reports [`Started`](crate::Report::Started) or [`Ended`](crate::Report::Ended).
    Start {
        /// The attempt to start.
        attempt: AttemptId,
        /// The agent that must start the attempt.
        agent: String,
    },
    /// Tell the agent to stop the attempt. This item is pending until the agent reports
    /// [`Ended`](crate::Report::Ended). An agent that does not know the attempt also reports
    /// `Ended`, with the outcome `Stopped`.
    Stop {
        /// The attempt to stop.
        attempt: AttemptId,
        /// The agent that runs the attempt.
        agent: String,
        /// The reason why the attempt has to be stopped.
        reason: StopReason,
    },
    /// Choose or call an executor, the program that runs a custom task. This work item stays
    /// pending until the attempt has ended. The engine does not track which calls are in progress.
    Custom {
        /// The ID of the custom task's attempt. Its `task_run` field holds the name of the
        /// CustomRun. Its placement number is always 1, because custom tasks are not assigned to
        /// agents.
        attempt: AttemptId,
        /// The kind of custom task, which determines the executors that can run it.
        kind: CustomKind,
        /// The leader's next action: choose an executor, or send a particular request to the
        /// executor.
        next: ExecutorStep,
    },
    /// Fetch the remote Tasks and Pipelines to which the run refers. This item is pending until the
    /// leader sends [`crate::Command::Resolve`].
    Resolve {
        /// The run that waits for the remote objects.
        run: RunId,
    },
    /// Tell the agent to cancel a run that was delegated to its Kubernetes cluster. This work item
    /// stays pending until the run has ended. If the cancel mode changes, the latest mode applies.
    CancelOnCluster {
        /// The run that the Kubernetes cluster executes.
        run: RunId,
        /// The agent that must cancel the run. It is the agent that received the run's latest
        /// attempt.
        agent: String,
        /// Whether running tasks may finish, and whether `finally` tasks still run.
        mode: CancelMode,
    },
    /// Tell the agents to clean up the leftover resources of a finished run, such as
    /// PersistentVolumeClaims and networks. This work item stays pending until the run is removed
    /// with [`crate::Engine::remove`].
    EndRun {
        /// The run that has ended.
        run: RunId,
        /// All agents that have ever received an attempt of the run.
        agents: BTreeSet<String>,
    },
}

/// The reason for stopping an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StopReason {
    /// A user cancelled the run or the task.
    Cancelled,
    /// The timeout of the TaskRun expired.
    TaskTimeout,
    /// A timeout of the PipelineRun expired.
    PipelineTimeout,
}

impl StopReason {
    /// Returns a description of the reason for logs and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            StopReason::Cancelled => "cancelled",
            StopReason::TaskTimeout => "task timeout",
            StopReason::PipelineTimeout => "pipeline timeout",
        }
    }
}

/// The scheduling constraints of a task attempt: what an agent must offer to run it, and which
/// suitable agents are preferred.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Requirements {
    /// The namespace of the run.
    pub namespace: String,
    /// The labels that the agent must have (`podTemplate.nodeSelector`).
    pub node_selector: BTreeMap<String, String>,
    /// The images of the steps and sidecars. Agents that already have these images are preferred.
    pub images: BTreeSet<String>,
    /// The special permissions that the Pod needs, such as privileged containers. The agent must
    /// allow them.
    #[serde(default)]
    pub demands: BTreeSet<HostPermission>,
    /// The names of the PersistentVolumeClaims that the attempt uses. The scheduler only gets those
    /// whose home the attempt needs. All attempts that use a home at the same time must run there.
    pub claims: BTreeSet<String>,
    /// Maps each PersistentVolumeClaim in `claims` that is shared between runs to its ID. The
    /// scheduler uses the ID to look up which agents have the claim's files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shared: BTreeMap<String, RunId>,
    /// The agent to which the attempt is pinned by one of its PersistentVolumeClaims. A claim pins
    /// the attempt while it is in use on that agent, or while that agent has the only copy of its
    /// files.
    #[serde(default)]
    pub home: Option<String>,
    /// A second agent, besides `home`, to which one of the attempt's PersistentVolumeClaims is
    /// pinned. If set, the attempt must wait, because it needs all of its claims on one agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apart: Option<String>,
    /// Whether the attempt is pinned to the agent in `home` because that agent has the only copy of
    /// a PersistentVolumeClaim's files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsaved: bool,
    /// The agents that have the only copy of a claim of the attempt's run. They can only free that
    /// space when the run has ended, and therefore take its attempts even if their disks are nearly full.
    #[serde(skip)]
    pub unsaved_on: BTreeSet<String>,
    /// The preferred agent, which already has the files of the attempt's PersistentVolumeClaim.
    /// After `affinity_to_files`, any other agent may run the attempt. An empty name means that no agent
    /// has the files and they must be restored from a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub near: Option<String>,
    /// How long the attempt waits for the agent that has its files.
    #[serde(skip)]
    pub affinity_to_files: FileAffinity,
    /// Whether the agent must be able to save only the changes of a claim.
    #[serde(skip)]
    pub saves_layers: bool,
    /// Whether the agent must be able to enforce a list of hosts.
    #[serde(skip)]
    pub limits_hosts: bool,
    /// Whether the agent must know `recursiveReadOnly`, `supplementalGroupsPolicy` and limits for
    /// `ephemeral-storage`.
    #[serde(skip)]
    pub restricts_steps: bool,
    /// Whether the agent must read files of the steps, because they are artifacts or test reports.
    #[serde(skip)]
    pub reads_files: bool,
    /// What the attempt needs from the store of the cluster's files. The leader only sets it while the
    /// store fails; see [`crate::Engine::store_use`].
    #[serde(skip)]
    pub store_use: StoreUse,
    /// The agents on which this attempt was interrupted by an infrastructure failure. Other agents
    /// are preferred.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_on: BTreeSet<String>,
    /// The required node affinity of `podTemplate.affinity`. At least one term must match, unless
    /// the list is empty.
    #[serde(default)]
    pub affinity: Vec<Term>,
    /// The preferred node affinity of `podTemplate.affinity`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preferences: Vec<Preference>,
    /// The taints that the attempt tolerates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    /// The total CPU request of all containers, in thousandths of a CPU.
    #[serde(default)]
    pub cpu_millis: u64,
    /// The total memory request of all containers, in bytes.
    #[serde(default)]
    pub memory_bytes: u64,
    /// Whether the whole run is delegated to a Kubernetes cluster. If so, only agents connected to
    /// a cluster are eligible, and their capacity is ignored. `home` then names the agent that last
    /// received the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delegated: bool,
    /// The priority of the run, from 0 to 100. Attempts with a higher priority come earlier in the
    /// queue.
    #[serde(default)]
    pub priority: u8,
}

/// Returns the value of [`Requirements::restricts_steps`] for a Pod.
pub(crate) fn restricts_steps(pod: &Pod) -> bool {
    let steps = pod.steps.iter().map(|step| (&step.volume_mounts, &step.compute_resources));
    let sidecars = pod.sidecars.iter().map(|one| (&one.volume_mounts, &one.compute_resources));
    let policy =
        pod.security_context.as_ref().and_then(|it| it.supplemental_groups_policy.as_deref());
    policy == Some("Strict")
        || steps.chain(sidecars).any(|(mounts, resources)| {
            resources.limits.contains_key("ephemeral-storage")
                || mounts
                    .iter()
                    .any(|mount| mount.recursive_read_only.as_deref() == Some("Enabled"))
        })
}

/// How long an attempt waits for the agent that has its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileAffinity {
    /// For [`FILE_AFFINITY_MS`](crate::plan::FILE_AFFINITY_MS).
    #[default]
    UnknownSize,
    /// For the number of milliseconds that a transfer of the files would take.
    Transfer(i64),
    /// As long as that agent is connected, because other ones cannot restore all files.
    WhileUp,
}

/// What an attempt needs from the store of the cluster's files. Caches do not count, because the
/// attempt can run without them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreUse {
    #[default]
    None,
    /// The attempt restores snapshots, and saves nothing.
    Restore {
        /// The agent that already has all these files, and therefore needs no store.
        except_on: Option<String>,
    },
    /// The attempt saves a workspace or artifacts.
    Save,
}

impl Requirements {
    /// Returns the capacity that the attempt uses on its agent.
    pub fn usage(&self) -> Usage {
        Usage { attempts: 1, cpu_millis: self.cpu_millis, memory_bytes: self.memory_bytes }
    }
}

/// The resources that running task attempts take up on an agent: their count, CPU and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The number of attempts on the agent.
    pub attempts: u32,
    /// The total CPU request of the attempts, in thousandths of a CPU.
    pub cpu_millis: u64,
    /// The total memory request of the attempts, in bytes.
    pub memory_bytes: u64,
}

impl Usage {
    /// Returns the sum of this resource usage and `more`.
    pub fn plus(self, more: Usage) -> Usage {
        Usage {
            attempts: self.attempts.saturating_add(more.attempts),
            cpu_millis: self.cpu_millis.saturating_add(more.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(more.memory_bytes),
        }
    }

    /// Subtracts `part` from this resource usage, saturating at zero.
    pub fn minus(self, part: Usage) -> Usage {
        Usage {
            attempts: self.attempts.saturating_sub(part.attempts),
            cpu_millis: self.cpu_millis.saturating_sub(part.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(part.memory_bytes),
        }
    }
}
