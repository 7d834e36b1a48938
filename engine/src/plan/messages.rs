//! Messages for users that explain why an attempt waits for an agent.

use std::collections::BTreeMap;

use tenon_tekton::pod::HostPermission;

use super::fit::{self, PlacementObstacle};
use super::{Agent, ClaimLocation, UnavailableReason};
use crate::work::{FileAffinity, Requirements};
use crate::{AttemptId, SEPARATE_WORKSPACES};

/// The number of agents that cannot run an attempt for the same reason.
#[derive(Default)]
struct RefusalCount {
    count: usize,
    /// The largest capacity among these agents. Depending on the refusal reason, this is free or
    /// total capacity.
    most: u64,
}

/// Explains why an attempt is waiting. Returns the message, and whether the attempt would fit on
/// any agent if that agent were idle.
///
/// `agents` pairs each agent with the other attempt it is reserved for, if any. `seat` is the
/// location of a shared PersistentVolumeClaim that cannot move now.
pub(super) fn explain<'a>(
    agents: impl Iterator<Item = (&'a Agent, Option<&'a AttemptId>)>,
    requirements: &Requirements,
    seat: Option<(&str, &ClaimLocation)>,
) -> (String, bool) {
    let mut found: BTreeMap<PlacementObstacle, RefusalCount> = BTreeMap::new();
    let (mut total, mut could_fit, mut ready, mut kept) = (0, false, 0, 0);
    let mut home = None;
    for (agent, holder) in agents {
        total += 1;
        let at_home = requirements.home.as_ref();
        let at_home = at_home.or(requirements.near.as_ref().filter(|_| requirements.delegated));
        if at_home == Some(&agent.name) {
            home = Some(agent);
        }
        let refusal = fit::check_idle_agent(agent, requirements).and_then(|()| {
            could_fit = true;
            fit::check_free_capacity(agent, requirements)
        });
        let Err(refusal) = refusal else {
            match holder {
                Some(_) => kept += 1,
                None => ready += 1,
            }
            continue;
        };
        let (cpu, memory) = fit::free_capacity(agent);
        let most = match refusal {
            PlacementObstacle::Cpu => cpu,
            PlacementObstacle::Memory => memory,
            PlacementObstacle::SmallCpu => agent.cpu_millis,
            PlacementObstacle::SmallMemory => agent.memory_bytes,
            _ => 0,
        };
        let found = found.entry(refusal).or_default();
        found.count += 1;
        found.most = found.most.max(most);
    }
    let down = found
        .get(&PlacementObstacle::Closed(UnavailableReason::Down))
        .map_or(0, |found| found.count);
    if down == total {
        return ("no agent is connected".to_owned(), false);
    }
    let mut parts: Vec<String> = found
        .iter()
        .map(|(refusal, found)| refusal_message(refusal, found, requirements))
        .collect();
    if kept > 0 {
        let are = if kept == 1 { "is" } else { "are" };
        parts.push(format!("{kept} {are} reserved for a task that has waited longer"));
    }
    if ready > 0 {
        parts.push(format!("{ready} can run it when it is its turn"));
    }
    let agents = if total == 1 { "agent" } else { "agents" };
    let mut message = format!("{total} {agents}: {}", parts.join(", "));
    if requirements.delegated {
        message.push_str(&cluster_advice(&found, total, home, requirements));
        return (message, could_fit);
    }
    let away = home.is_none_or(|home| home.closed == Some(UnavailableReason::Down));
    match (&requirements.home, &requirements.apart, &requirements.near) {
        (Some(name), Some(other), _) => message.push_str(&format!(
            "; it needs the volumes on {name} and on {other}, which cannot move now"
        )),
        (Some(name), None, _) if let Some((claim, seat)) = seat.filter(|it| it.1.agent == *name) => {
            message.push_str(&claim_location_message(claim, seat, away));
        }
        (Some(name), None, _) if away && requirements.unsaved => message.push_str(&format!(
            "; the run's volume is on {name}, which is disconnected, and there is no snapshot of it: \
             start that agent again, or cancel the run"
        )),
        (Some(name), None, _) if home.is_none() => {
            message.push_str(&format!("; the run's volume is on {name}, which is disconnected"));
        }
        (Some(_), None, _) if !requirements.unsaved && found.contains_key(&PlacementObstacle::Volume) => {
            message.push_str(&format!("; with the annotation {SEPARATE_WORKSPACES}, it could run on any agent"));
        }
        (None, _, Some(name))
            if ready > 0 && !name.is_empty() && !requirements.lost_on.contains(name) =>
        {
            message.push_str(&match requirements.affinity_to_files {
                FileAffinity::WhileUp => format!("; it waits for {name}, because other agents cannot restore all its files"),
                _ => format!("; it waits a few seconds for {name}, which has its files"),
            });
        }
        _ => {}
    }
    (message, could_fit)
}

/// Returns additional advice for users whose run needs a Kubernetes cluster or is already on one.
fn cluster_advice(
    found: &BTreeMap<PlacementObstacle, RefusalCount>,
    total: usize,
    home: Option<&Agent>,
    requirements: &Requirements,
) -> String {
    let of_others = found.get(&PlacementObstacle::NoCluster).map_or(0, |found| found.count);
    let away = home.is_none_or(|home| home.closed == Some(UnavailableReason::Down));
    match requirements.home.as_ref().or(requirements.near.as_ref()) {
        Some(name) if away => {
            format!(
                "; the run is on the Kubernetes cluster of {name}: start that agent again, or cancel the run"
            )
        }
        None if of_others == total => {
            "; connect one with `tenon agent --backend cluster`".to_owned()
        }
        _ => String::new(),
    }
}

/// Returns an additional sentence that explains why a shared PersistentVolumeClaim cannot move to
/// another agent now.
fn claim_location_message(
    claim: &str,
    ClaimLocation { agent, used, .. }: &ClaimLocation,
    away: bool,
) -> String {
    match (used, away) {
        (true, true) => format!("; claim {claim} is in use on {agent}, which is disconnected"),
        (true, false) => format!("; claim {claim} is in use on {agent}"),
        (false, true) => format!(
            "; the files of claim {claim} are only on {agent}, which is disconnected: start that agent \
             again, or cancel the runs that wait for it, and then remove and recreate the claim"
        ),
        (false, false) => format!("; the files of claim {claim} are only on {agent}"),
    }
}

/// Formats one refusal reason with the number of affected agents, such as `2 lack label gpu=true`.
fn refusal_message(
    refusal: &PlacementObstacle,
    found: &RefusalCount,
    requirements: &Requirements,
) -> String {
    let RefusalCount { count, most } = found;
    let one = *count == 1;
    let choose = |singular: &'static str, plural: &'static str| if one { singular } else { plural };
    let at_most = choose("", "at most ");
    let need_cpu = cpu(requirements.cpu_millis);
    let need_memory = memory(requirements.memory_bytes);
    let text = match refusal {
        PlacementObstacle::Label(key, value) => {
            format!("{} label {key}={value}", choose("lacks", "lack"))
        }
        PlacementObstacle::NoCluster => {
            format!("{} not connected to a Kubernetes cluster", choose("is", "are"))
        }
        PlacementObstacle::OnlyWhole => {
            format!("only {} whole runs for a Kubernetes cluster", choose("accepts", "accept"))
        }
        PlacementObstacle::Affinity => {
            let terms: Vec<String> = requirements.affinity.iter().map(|t| t.to_string()).collect();
            let terms = terms.join(", or ");
            format!("{} not match the node affinity ({terms})", choose("does", "do"))
        }
        PlacementObstacle::Taint(taint) => {
            let taint = taint.name();
            format!("{} the taint {taint} that the task does not tolerate", choose("has", "have"))
        }
        PlacementObstacle::Unasked => {
            let runs = choose("runs", "run");
            format!(
                "{runs} steps without containers (only with nodeSelector tenon.dev/backend-host)"
            )
        }
        PlacementObstacle::Image(image) => {
            format!("{} not allow image {image}", choose("does", "do"))
        }
        PlacementObstacle::Demand(demand) => {
            let is_covered = HostPermission::UserNamespaces.covers(demand);
            let alternative = if is_covered { "--allow-user-namespaces or " } else { "" };
            format!("{} not allow {demand} ({alternative}--allow-{demand})", choose("does", "do"))
        }
        PlacementObstacle::Volume if requirements.apart.is_some() => {
            format!("{} not have all of the run's volumes", choose("does", "do"))
        }
        PlacementObstacle::Volume => format!("{} not have the run's volume", choose("does", "do")),
        PlacementObstacle::Restore => "cannot restore workspaces".to_owned(),
        PlacementObstacle::RemoteFiles => format!(
            "{} a local Docker daemon for artifacts and test reports",
            choose("needs", "need")
        ),
        PlacementObstacle::HostList => {
            format!(
                "{} a newer release, and local Docker or the backend containers, for a list of hosts",
                choose("needs", "need")
            )
        }
        PlacementObstacle::Restriction => format!(
            "{} a newer release for recursiveReadOnly, supplementalGroupsPolicy or ephemeral-storage",
            choose("needs", "need")
        ),
        PlacementObstacle::Layers => {
            format!(
                "{} a newer release or a local Docker daemon for separate workspaces",
                choose("needs", "need")
            )
        }
        PlacementObstacle::Closed(UnavailableReason::Disk { free, floor }) => {
            let (free, floor) = (memory(*free), memory(*floor));
            format!(
                "{} {free} free on disk, less than the minimum of {floor}",
                choose("has", "have")
            )
        }
        PlacementObstacle::Closed(UnavailableReason::NotReady) => {
            format!("{} not ready (`tenon agents list` shows why)", choose("is", "are"))
        }
        PlacementObstacle::Closed(closed) => {
            let why = match closed {
                UnavailableReason::Cordoned => "cordoned",
                UnavailableReason::Draining => "being drained",
                UnavailableReason::Down
                | UnavailableReason::NotReady
                | UnavailableReason::Disk { .. } => "disconnected",
            };
            format!("{} {why}", choose("is", "are"))
        }
        PlacementObstacle::SmallCpu => {
            let is = choose("is", "are");
            format!("{is} too small: needs {need_cpu} CPU, {at_most}{} available", cpu(*most))
        }
        PlacementObstacle::SmallMemory => {
            let is = choose("is", "are");
            let most = memory(*most);
            format!("{is} too small: needs {need_memory} of memory, {at_most}{most} available")
        }
        PlacementObstacle::Slots => format!("{} full: no free slot", choose("is", "are")),
        PlacementObstacle::Cpu => {
            let is = choose("is", "are");
            format!("{is} full: needs {need_cpu} CPU, {at_most}{} free", cpu(*most))
        }
        PlacementObstacle::Memory => {
            let is = choose("is", "are");
            let most = memory(*most);
            format!("{is} full: needs {need_memory} of memory, {at_most}{most} free")
        }
    };
    format!("{count} {text}")
}

/// Formats a number of CPUs, such as `2` or `0.5`.
pub(super) fn cpu(millis: u64) -> String {
    let text = format!("{}.{:03}", millis / 1000, millis % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Formats a size, such as `1.5 GiB` or `512 MiB`.
pub(super) fn memory(bytes: u64) -> String {
    const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit = UNITS.iter().find(|(_, shift)| bytes >> shift > 0);
    let Some((name, shift)) = unit else { return format!("{bytes} bytes") };
    let tenths = (u128::from(bytes) * 10) >> shift;
    let text = format!("{}.{}", tenths / 10, tenths % 10);
    format!("{} {name}", text.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_and_memory_are_formatted_with_units() {
        assert_eq!(
            ["2", "0.5", "0.125", "0"],
            [2000, 500, 125, 0].map(cpu).each_ref().map(|t| &**t)
        );
        let sizes = [512 << 20, 3 << 29, 5 << 40, 100];
        let texts = sizes.map(memory);
        assert_eq!(texts.each_ref().map(|t| &**t), ["512 MiB", "1.5 GiB", "5 TiB", "100 bytes"]);
    }
}
