//! Plans the network of a task that has a list of hosts, or refuses the task.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use tenon_entrypoint::{NamedPort, ProxyEndpoint};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_tekton::hosts::{ALLOWED_HOSTS, HostLimits};
use tenon_tekton::pod::{HostPermission, PermissionRequest, Pod};

use super::SOCKET_FILE;
use crate::pod::{PodPlan, PodRefusal, SPEC_DIR};
use crate::policy::REJECTION_REASON;

/// The loopback address of the first host with a named port. Further hosts get the next ones.
const FIRST_NAMED_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 3, 0, 1);
/// The capabilities beyond the baseline with which a container cannot leave its network.
const HARMLESS_CAPABILITIES: [&str; 6] =
    ["IPC_LOCK", "NET_ADMIN", "NET_RAW", "SYS_NICE", "SYS_PTRACE", "SYS_RESOURCE"];

/// The network of a task that has only a loopback interface and the agent's proxy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LimitedNetwork {
    pub(super) limits: HostLimits,
    /// Whether only the sidecars get the proxy.
    pub(super) is_hermetic: bool,
}

fn refuse(message: String) -> PodRefusal {
    PodRefusal { reason: REJECTION_REASON, message }
}

/// Limits the network in the plan of a Pod, if the Pod has a list of hosts or records its hosts.
/// `can_limit_hosts` says whether the backend can give a task a network without a connection.
pub(crate) fn apply(
    task: &TaskInvocation,
    pod: &Pod,
    can_limit_hosts: bool,
    plan: &mut PodPlan,
) -> Result<(), PodRefusal> {
    let limits = read_limits(task, pod)?;
    if !limits.needs_proxy() {
        return Ok(());
    }
    if !can_limit_hosts {
        return Err(refuse(
            "the task has a list of hosts or records its hosts, which needs `--backend containers`, \
             or Docker on the agent's machine"
                .to_owned(),
        ));
    }
    if let Some(PermissionRequest { who, field, .. }) = find_bypass(pod, plan) {
        let Some(list) = limits.enforced_lists().next() else {
            let warning = format!("the hosts are not recorded, because {who} sets {field}");
            plan.warnings.push(warning);
            return Ok(());
        };
        return Err(refuse(format!(
            "{who} could bypass {} with {field}; remove this field, or move the step to a task \
             without a list of hosts",
            list.source
        )));
    }
    let endpoint = ProxyEndpoint {
        socket: format!("{SPEC_DIR}/{SOCKET_FILE}"),
        no_proxy: list_local_hosts(plan),
        named_ports: assign_named_ports(&limits, pod, plan),
    };
    for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
        container.spec.proxy = (!container.spec.no_network).then(|| endpoint.clone());
    }
    plan.limited_network = Some(LimitedNetwork { limits, is_hermetic: pod.hermetic });
    Ok(())
}

fn read_limits(task: &TaskInvocation, pod: &Pod) -> Result<HostLimits, PodRefusal> {
    let mut limits = match task.host_limits_json.as_str() {
        "" => HostLimits::default(),
        json => serde_json::from_str(json).map_err(|error| {
            refuse(format!("cannot read the task's lists of hosts: {error}; upgrade this agent"))
        })?,
    };
    pod.add_own_hosts(&mut limits).map_err(|error| refuse(format!("{ALLOWED_HOSTS}: {error}")))?;
    Ok(limits)
}

/// Returns a permission with which a Pod could reach the machine's network.
fn find_bypass(pod: &Pod, plan: &PodPlan) -> Option<PermissionRequest> {
    let has_own_users = plan.containers().all(|container| container.rights.has_own_users);
    pod.permission_requests().into_iter().find(|request| match &request.demand {
        HostPermission::HostNetwork | HostPermission::ContainerSocket => true,
        HostPermission::Privileged => !has_own_users,
        HostPermission::Capability(name) => {
            !has_own_users && !HARMLESS_CAPABILITIES.contains(&name.as_str())
        }
        // Through /proc/sys, root can make the kernel run a program outside of the container.
        HostPermission::Unconfined => !has_own_users && request.field.ends_with("procMount"),
        HostPermission::HostPath(_) | HostPermission::UserNamespaces => false,
    })
}

/// Returns the value of `NO_PROXY`: the names under which a task reaches its own servers.
fn list_local_hosts(plan: &PodPlan) -> String {
    let is_loopback =
        |address: &str| address.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let aliases = plan.host_aliases.iter().filter(|(address, _)| is_loopback(address));
    let aliases = aliases.flat_map(|(_, names)| names).map(String::as_str);
    let own = ["localhost", "127.0.0.1", "::1", "0.0.0.0", &plan.hostname];
    own.into_iter().chain(aliases).collect::<Vec<_>>().join(",")
}

/// Gives each allowed host with a port a loopback address, and adds it to the Pod's `/etc/hosts`.
/// Ports that sidecars declare are left to them.
fn assign_named_ports(limits: &HostLimits, pod: &Pod, plan: &mut PodPlan) -> Vec<NamedPort> {
    let mut ports = limits.named_ports();
    for declared in pod.sidecars.iter().flat_map(|sidecar| &sidecar.ports) {
        ports.retain(|(_, port)| i64::from(*port) != i64::from(declared.container_port));
    }
    let mut addresses = BTreeMap::new();
    let assign = |(host, port): (&str, u16)| {
        let next =
            FIRST_NAMED_ADDRESS.to_bits() + u32::try_from(addresses.len()).unwrap_or_default();
        let address = *addresses.entry(host.to_owned()).or_insert(Ipv4Addr::from_bits(next));
        NamedPort { address, port, host: host.to_owned() }
    };
    let named_ports = ports.into_iter().map(assign).collect();
    let aliases = addresses.into_iter().map(|(host, address)| (address.to_string(), vec![host]));
    plan.host_aliases.extend(aliases);
    named_ports
}
