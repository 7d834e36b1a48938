//! Plans the network of a task that needs the proxy, or refuses the task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use tenon_entrypoint::{NamedPort, ProxyEndpoint};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_proxy::MACHINE_HOST;
use tenon_tekton::hosts::{ALLOWED_HOSTS, HostLimits};
use tenon_tekton::pod::{HostPermission, PermissionRequest, Pod};

use super::SOCKET_FILE;
use crate::backend::BackendOptions;
use crate::pod::{MachineContext, PodPlan, PodRefusal, SPEC_DIR};
use crate::policy::REJECTION_REASON;

/// The loopback address of the first host with a named port. Further hosts get the next ones.
const FIRST_NAMED_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 3, 0, 1);
/// The capabilities beyond the baseline with which a container cannot leave its network.
const HARMLESS_CAPABILITIES: [&str; 6] =
    ["IPC_LOCK", "NET_ADMIN", "NET_RAW", "SYS_NICE", "SYS_PTRACE", "SYS_RESOURCE"];

/// The network of a task that has only a loopback interface and the agent's proxy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LimitedNetwork {
    pub(crate) limits: HostLimits,
    /// Whether only the sidecars get the proxy.
    pub(super) is_hermetic: bool,
}

impl LimitedNetwork {
    /// Returns whether the proxy only replaces a network connection that the machine cannot provide.
    /// No list of hosts applies then.
    pub fn is_open(&self) -> bool {
        !self.limits.needs_proxy()
    }
}

/// Returns whether a Pod without a list of hosts needs the proxy, because its own network cannot be
/// connected and it must not share that of the machine.
pub(crate) async fn has_only_proxy(
    options: &BackendOptions,
    task: &TaskInvocation,
    pod: &Pod,
) -> bool {
    let Some(check) = &options.connection_check else { return false };
    !options.policy.grants_on_machine(&HostPermission::HostNetwork)
        && read_limits(task, pod).is_ok_and(|limits| !limits.needs_proxy())
        && !check.can_connect().await
}

fn refuse(message: String) -> PodRefusal {
    PodRefusal { reason: REJECTION_REASON, message }
}

/// Limits the network in the plan of a Pod, if the Pod has a list of hosts or records its hosts, or
/// if the machine has only the proxy.
pub(crate) fn apply(
    task: &TaskInvocation,
    pod: &Pod,
    machine: &MachineContext,
    plan: &mut PodPlan,
) -> Result<(), PodRefusal> {
    let limits = read_limits(task, pod)?;
    if !limits.needs_proxy() {
        if machine.has_only_proxy {
            connect_to_proxy(limits, pod, &machine.policy.host_ports, plan);
        }
        return Ok(());
    }
    if !machine.can_limit_hosts {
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
    connect_to_proxy(limits, pod, &[], plan);
    Ok(())
}

/// Makes the proxy the only connection of a Pod. `machine_ports` are forwarded in addition to the
/// ports that the lists name.
fn connect_to_proxy(limits: HostLimits, pod: &Pod, machine_ports: &[u16], plan: &mut PodPlan) {
    let mut ports = limits.named_ports();
    ports.extend(machine_ports.iter().map(|port| (MACHINE_HOST, *port)));
    let endpoint = ProxyEndpoint {
        socket: format!("{SPEC_DIR}/{SOCKET_FILE}"),
        no_proxy: list_local_hosts(plan, !limits.needs_proxy()),
        named_ports: assign_named_ports(ports, pod, plan),
    };
    for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
        container.spec.proxy = (!container.spec.no_network).then(|| endpoint.clone());
    }
    plan.limited_network = Some(LimitedNetwork { limits, is_hermetic: pod.hermetic });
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

/// Returns the value of `NO_PROXY`: the names under which a task reaches its own servers. With
/// `has_all_aliases`, it includes the other `hostAliases`, which the proxy would resolve differently.
fn list_local_hosts(plan: &PodPlan, has_all_aliases: bool) -> String {
    let is_loopback =
        |address: &str| address.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let aliases =
        plan.host_aliases.iter().filter(|(address, _)| has_all_aliases || is_loopback(address));
    let aliases = aliases.flat_map(|(_, names)| names).map(String::as_str);
    let own = ["localhost", "127.0.0.1", "::1", "0.0.0.0", &plan.hostname];
    own.into_iter().chain(aliases).collect::<Vec<_>>().join(",")
}

/// Gives each allowed host with a port a loopback address, and adds it to the Pod's `/etc/hosts`.
/// Ports that sidecars declare are left to them.
fn assign_named_ports(
    mut ports: BTreeSet<(&str, u16)>,
    pod: &Pod,
    plan: &mut PodPlan,
) -> Vec<NamedPort> {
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
