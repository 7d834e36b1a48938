//! The hard constraints of placement: whether an agent can run an attempt, and why not.

use std::collections::BTreeSet;

use tenon_tekton::pod::{HostPermission, image_is_allowed};

use super::taints::untolerated;
use super::{Agent, Effect, Taint, UnavailableReason};
use crate::work::Requirements;

/// A reason why an agent cannot run an attempt right now. Variants are ordered from most to least
/// permanent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlacementObstacle {
    /// The agent lacks a label that the attempt requires. Contains the name and the value of the
    /// label.
    Label(String, String),
    /// The run needs a Kubernetes cluster, and the agent is not connected to one.
    NoCluster,
    /// The agent is connected to a Kubernetes cluster. It only accepts runs that the cluster
    /// executes as a whole.
    OnlyWhole,
    /// The labels of the agent do not match the required node affinity of the attempt.
    Affinity,
    /// The agent has a taint that the attempt does not tolerate.
    Taint(Taint),
    /// The agent runs steps directly on the host, without containers, and the attempt did not
    /// explicitly ask for that.
    Unasked,
    /// The agent is not allowed to run an image of the attempt. Contains the name of the image.
    Image(String),
    /// The agent does not grant a special permission that the Pod needs, such as privileged
    /// containers.
    Demand(HostPermission),
    /// The attempt needs a volume whose files are on another agent and cannot move now.
    Volume,
    /// The agent cannot restore the snapshot with the files of the attempt's volume.
    Restore,
    /// The agent cannot save the changes of a task with separate workspaces.
    Layers,
    /// The agent cannot read the artifacts and test reports of the attempt.
    RemoteFiles,
    /// The agent cannot enforce the list of hosts of the attempt.
    HostList,
    /// The agent would ignore a field that restricts the steps of the attempt.
    Restriction,
    /// The agent does not accept any new attempts. Contains the reason.
    Closed(UnavailableReason),
    /// The attempt requests more CPU than the agent has in total.
    SmallCpu,
    /// The attempt requests more memory than the agent has in total.
    SmallMemory,
    /// The agent already runs its maximum number of attempts.
    Slots,
    /// The agent does not have enough free CPU right now.
    Cpu,
    /// The agent does not have enough free memory right now.
    Memory,
}

impl PlacementObstacle {
    /// Returns whether this obstacle disappears as soon as other attempts have ended.
    pub fn passes(&self) -> bool {
        matches!(
            self,
            PlacementObstacle::Slots | PlacementObstacle::Cpu | PlacementObstacle::Memory
        )
    }
}

/// The scheduling penalty for an untolerated `PreferNoSchedule` taint. It equals the maximum weight
/// of a node affinity preference.
const SOFT_TAINT_PENALTY: u32 = 100;

/// Checks whether an agent can ever run an attempt, regardless of its current load. Compares
/// labels, affinity, taints, permissions and images.
pub(super) fn check_static_constraints(
    agent: &Agent,
    requirements: &Requirements,
) -> Result<(), PlacementObstacle> {
    match (is_cluster_agent(agent), requirements.delegated) {
        (false, true) => return Err(PlacementObstacle::NoCluster),
        (true, false) => return Err(PlacementObstacle::OnlyWhole),
        _ => {}
    }
    let labels = &agent.labels;
    let lacking =
        requirements.node_selector.iter().find(|(key, value)| labels.get(*key) != Some(*value));
    if let Some((key, value)) = lacking {
        return Err(PlacementObstacle::Label(key.clone(), value.clone()));
    }
    let terms = &requirements.affinity;
    if !terms.is_empty() && !terms.iter().any(|term| term.matches(&agent.name, labels)) {
        return Err(PlacementObstacle::Affinity);
    }
    let mut taints = untolerated(&agent.taints, &requirements.tolerations);
    if let Some(taint) = taints.find(|taint| taint.effect != Effect::PreferNoSchedule) {
        return Err(PlacementObstacle::Taint(taint.clone()));
    }
    if requirements.saves_layers && agent.cannot_save_layers {
        return Err(PlacementObstacle::Layers);
    }
    if requirements.reads_files && agent.cannot_restore {
        return Err(PlacementObstacle::RemoteFiles);
    }
    if requirements.limits_hosts && agent.cannot_limit_hosts {
        return Err(PlacementObstacle::HostList);
    }
    if requirements.restricts_steps && agent.cannot_restrict_steps {
        return Err(PlacementObstacle::Restriction);
    }
    if agent.on_request && !requests_host(requirements) {
        return Err(PlacementObstacle::Unasked);
    }
    let refused = requirements.demands.iter().find(|demand| !demand.is_granted(&agent.grants));
    if let Some(demand) = refused {
        return Err(PlacementObstacle::Demand(demand.clone()));
    }
    match forbidden_image(agent, &requirements.images) {
        Some(image) => Err(PlacementObstacle::Image(image.clone())),
        None => Ok(()),
    }
}

/// Scores an agent against an attempt's preferences; 0 is best. The score is the total weight of
/// unmet preferences and untolerated taints.
pub(super) fn preference_penalty(agent: &Agent, requirements: &Requirements) -> u32 {
    let lacks = requirements.preferences.iter();
    let lacks = lacks.filter(|it| !it.preference.matches(&agent.name, &agent.labels));
    let taints = untolerated(&agent.taints, &requirements.tolerations);
    let taints = taints.filter(|taint| taint.effect == Effect::PreferNoSchedule);
    lacks.map(|it| it.weight).chain(taints.map(|_| SOFT_TAINT_PENALTY)).fold(0, u32::saturating_add)
}

/// The label of agents that can run steps directly on their machine.
const HOST_BACKEND_LABEL: &str = "tenon.dev/backend-host";
const DOCKER_BACKEND_LABEL: &str = "tenon.dev/backend-docker";
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// The label of agents that are connected to a Kubernetes cluster and send whole runs to it.
const CLUSTER_BACKEND_LABEL: &str = "tenon.dev/backend-cluster";
/// The agent label that names the agent's Kubernetes cluster. Agents with the same value are
/// interchangeable.
pub(super) const CLUSTER_NAME_LABEL: &str = "tenon.dev/cluster";

fn has(agent: &Agent, label: &str) -> bool {
    agent.labels.get(label).is_some_and(|value| value == "true")
}

/// Returns whether the agent only accepts runs that its Kubernetes cluster executes as a whole.
pub(super) fn is_cluster_agent(agent: &Agent) -> bool {
    has(agent, CLUSTER_BACKEND_LABEL)
}

/// Returns whether the agent runs steps in containers, instead of directly on its machine.
pub(super) fn runs_containers(agent: &Agent) -> bool {
    !runs_only_on_host(agent) && !is_cluster_agent(agent)
}

/// Returns whether the agent runs all steps directly on its machine, without their images.
pub(super) fn runs_only_on_host(agent: &Agent) -> bool {
    has(agent, HOST_BACKEND_LABEL) && !has(agent, DOCKER_BACKEND_LABEL)
}

/// Returns whether the attempt explicitly requests a specific machine, or an agent that runs steps
/// directly on its machine.
fn requests_host(requirements: &Requirements) -> bool {
    let is_it = |label: &str| label == HOST_BACKEND_LABEL || label == HOSTNAME_LABEL;
    let terms = requirements.affinity.iter().flat_map(|term| &term.match_expressions);
    requirements.node_selector.keys().any(|label| is_it(label))
        || terms.into_iter().any(|it| is_it(&it.key))
}

fn forbidden_image<'a>(agent: &Agent, images: &'a BTreeSet<String>) -> Option<&'a String> {
    images.iter().find(|image| !image_is_allowed(&agent.allowed_images, image))
}

/// Returns whether the agent already has the files of the attempt's PersistentVolumeClaims, or can
/// restore them.
pub(super) fn can_provide_files(agent: &Agent, requirements: &Requirements) -> bool {
    !agent.cannot_restore
        || requirements.delegated
        || requirements.near.as_ref().is_none_or(|near| *near == agent.name)
}

/// Returns whether an agent gets an attempt although it lacks disk space. It runs one such attempt at a
/// time; see [`Requirements::unsaved_on`].
fn must_run_on_full_disk(agent: &Agent, requirements: &Requirements) -> bool {
    is_idle_with_full_disk(agent) && requirements.unsaved_on.contains(&agent.name)
}

/// Returns whether only a lack of disk space keeps an idle agent from accepting attempts.
pub(super) fn is_idle_with_full_disk(agent: &Agent) -> bool {
    matches!(agent.closed, Some(UnavailableReason::Disk { .. })) && agent.used.attempts == 0
}

/// Checks whether the attempt would fit on the agent if the agent were idle.
pub(super) fn check_idle_agent(
    agent: &Agent,
    requirements: &Requirements,
) -> Result<(), PlacementObstacle> {
    check_static_constraints(agent, requirements)?;
    let home = requirements.home.as_ref();
    if home.is_some_and(|home| *home != agent.name) || requirements.apart.is_some() {
        return Err(PlacementObstacle::Volume);
    }
    if !can_provide_files(agent, requirements) {
        return Err(PlacementObstacle::Restore);
    }
    if let Some(closed) = agent.closed.filter(|_| !must_run_on_full_disk(agent, requirements)) {
        return Err(PlacementObstacle::Closed(closed));
    }
    let demand = requirements.usage();
    if agent.cpu_millis != 0 && demand.cpu_millis > agent.cpu_millis {
        return Err(PlacementObstacle::SmallCpu);
    }
    if agent.memory_bytes != 0 && demand.memory_bytes > agent.memory_bytes {
        return Err(PlacementObstacle::SmallMemory);
    }
    Ok(())
}

/// Checks whether the agent has enough free capacity for the attempt.
pub(super) fn check_free_capacity(
    agent: &Agent,
    requirements: &Requirements,
) -> Result<(), PlacementObstacle> {
    // The Kubernetes cluster executes the run, so the capacity of the agent does not matter.
    if requirements.delegated {
        return Ok(());
    }
    let demand = requirements.usage();
    let (cpu, memory) = free_capacity(agent);
    if agent.used.attempts >= agent.slots {
        return Err(PlacementObstacle::Slots);
    }
    if demand.cpu_millis > cpu {
        return Err(PlacementObstacle::Cpu);
    }
    if demand.memory_bytes > memory {
        return Err(PlacementObstacle::Memory);
    }
    Ok(())
}

/// Returns the free CPU (in thousandths) and the free memory (in bytes) of an agent. `u64::MAX`
/// means that the total capacity of the agent is unknown.
pub(super) fn free_capacity(agent: &Agent) -> (u64, u64) {
    let left = |all: u64, used: u64| if all == 0 { u64::MAX } else { all.saturating_sub(used) };
    (
        left(agent.cpu_millis, agent.used.cpu_millis),
        left(agent.memory_bytes, agent.used.memory_bytes),
    )
}

/// Returns the load of an agent in thousandths: the used share of its slots, CPU or memory,
/// whichever is highest.
pub(super) fn load(agent: &Agent) -> u32 {
    let share = |used: u64, all: u64| match all {
        0 => 0,
        all => u32::try_from(used.min(all).saturating_mul(1000) / all).unwrap_or(1000),
    };
    let slots = share(u64::from(agent.used.attempts), u64::from(agent.slots));
    let cpu = share(agent.used.cpu_millis, agent.cpu_millis);
    slots.max(cpu).max(share(agent.used.memory_bytes, agent.memory_bytes))
}
