//! Determines which special permissions a Pod needs from the machine.
//!
//! Everything in Kubernetes' *baseline* Pod Security Standard is allowed for all Pods. For anything
//! else, the machine must grant a [`HostPermission`]. A grant has the same format as a demand, and
//! can cover several demands: `host-path=/data` covers `/data/cache`. Paths are only compared as
//! text, so the code that mounts a path must also check symbolic links.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Pod;
use crate::k8s::{Capabilities, SecurityContext, Volume};

/// The Linux capabilities that any container can add without a special permission.
const BASELINE_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The paths of sockets through which a container could control the container engine of the
/// machine.
const CONTAINER_ENGINE_SOCKETS: [&str; 7] = [
    "/run/containerd/containerd.sock",
    "/run/crio/crio.sock",
    "/run/docker.sock",
    "/run/podman/podman.sock",
    "/var/run/containerd/containerd.sock",
    "/var/run/docker.sock",
    "/var/run/podman/podman.sock",
];

/// The name of the CSI driver for workspaces backed by a host directory. The agent implements this
/// driver.
pub const DIRECTORY_DRIVER: &str = "directory.tenon.dev";

/// The key of the volume attribute that names a PersistentVolumeClaim. The agent mounts a host
/// directory for that claim.
pub const DIRECTORY_CLAIM: &str = "claim";

/// A special permission that the operator of a machine can grant, and that a Pod can require.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum HostPermission {
    /// Run privileged containers. They have the same rights as root on the machine.
    Privileged,
    /// Run without the default seccomp or AppArmor profile, or with an unmasked `/proc`.
    Unconfined,
    /// Use the network of the machine, instead of a separate one.
    HostNetwork,
    /// Use the socket of the machine's container engine, such as `/var/run/docker.sock`.
    ContainerSocket,
    /// Add a Linux capability to a container. The name has no prefix `CAP_`, and `ALL` means all
    /// capabilities.
    Capability(String),
    /// Mount a file or directory of the machine. The path is absolute, and contains no `.` or `..`.
    HostPath(String),
    /// Run privileged and unconfined containers in a user namespace, in which they are not root on
    /// the machine. Pods never demand this permission.
    UserNamespaces,
}

impl HostPermission {
    /// Returns true if a machine that grants `self` also allows `other`. For example,
    /// `host-path=/data` covers `host-path=/data/cache`.
    pub fn covers(&self, other: &HostPermission) -> bool {
        match (self, other) {
            (
                HostPermission::Privileged,
                HostPermission::Unconfined | HostPermission::Capability(_),
            ) => true,
            (HostPermission::Capability(own), HostPermission::Capability(_)) if own == "ALL" => {
                true
            }
            (
                HostPermission::UserNamespaces,
                HostPermission::Privileged | HostPermission::Unconfined,
            ) => true,
            (HostPermission::UserNamespaces, HostPermission::Capability(name)) => {
                name == "SYS_ADMIN"
            }
            (HostPermission::HostPath(own), HostPermission::HostPath(path)) => is_below(path, own),
            _ => self == other,
        }
    }

    /// Returns true if one of the machine's `grants` allows this permission.
    pub fn is_granted<'a>(&self, grants: impl IntoIterator<Item = &'a HostPermission>) -> bool {
        grants.into_iter().any(|grant| grant.covers(self))
    }
}

impl fmt::Display for HostPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostPermission::Privileged => f.write_str("privileged"),
            HostPermission::Unconfined => f.write_str("unconfined"),
            HostPermission::HostNetwork => f.write_str("host-network"),
            HostPermission::ContainerSocket => f.write_str("docker-socket"),
            HostPermission::UserNamespaces => f.write_str("user-namespaces"),
            HostPermission::Capability(name) => write!(f, "capability={name}"),
            HostPermission::HostPath(path) => write!(f, "host-path={path}"),
        }
    }
}

impl From<HostPermission> for String {
    fn from(demand: HostPermission) -> String {
        demand.to_string()
    }
}

impl TryFrom<String> for HostPermission {
    type Error = String;

    fn try_from(text: String) -> Result<HostPermission, String> {
        text.parse()
    }
}

impl FromStr for HostPermission {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPermission, String> {
        match text.split_once('=') {
            None => match text {
                "privileged" => Ok(HostPermission::Privileged),
                "unconfined" => Ok(HostPermission::Unconfined),
                "host-network" => Ok(HostPermission::HostNetwork),
                "docker-socket" => Ok(HostPermission::ContainerSocket),
                "user-namespaces" => Ok(HostPermission::UserNamespaces),
                _ => Err(format!(
                    "unknown permission {text:?}; use privileged, user-namespaces, unconfined, host-network, docker-socket, capability=NAME or host-path=/PATH"
                )),
            },
            Some(("capability", name)) if !name.is_empty() => {
                Ok(HostPermission::Capability(capability(name)))
            }
            Some(("host-path", path)) if path.starts_with('/') => {
                Ok(HostPermission::HostPath(normalize_path(path)))
            }
            Some(_) => Err(format!(
                "unknown permission {text:?}; use privileged, user-namespaces, unconfined, host-network, docker-socket, capability=NAME or host-path=/PATH"
            )),
        }
    }
}

/// A special permission that a Pod requires, and the part of the Pod that requires it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PermissionRequest {
    /// The required permission.
    pub demand: HostPermission,
    /// The part of the Pod that requires the permission, as messages show it: `the step "build"`,
    /// `the volume "cache"` or `the pod`.
    pub who: Arc<str>,
    /// The field that makes the permission necessary, such as `securityContext.privileged`.
    pub field: &'static str,
}

impl Pod {
    /// Returns the special permissions that the Pod requires, with the fields that make them
    /// necessary.
    pub fn permission_requests(&self) -> Vec<PermissionRequest> {
        let mut asked = Vec::new();
        let mut ask = |demand, who: &Arc<str>, field| {
            asked.push(PermissionRequest { demand, who: Arc::clone(who), field });
        };
        let pod = Arc::from("the pod");
        if self.host_network {
            ask(HostPermission::HostNetwork, &pod, "podTemplate.hostNetwork");
        }
        if let Some(shared) = &self.security_context {
            if is_unconfined(&shared.seccomp_profile) {
                let field = "podTemplate.securityContext.seccompProfile";
                ask(HostPermission::Unconfined, &pod, field);
            }
            if replaces_app_armor_profile(&shared.app_armor_profile) {
                let field = "podTemplate.securityContext.appArmorProfile";
                ask(HostPermission::Unconfined, &pod, field);
            }
        }
        let steps = self.steps.iter().map(|step| ("step", &step.name, &step.security_context));
        let sidecars = self.sidecars.iter();
        let sidecars = sidecars.map(|it| ("sidecar", &it.name, &it.security_context));
        for (kind, name, security) in steps.chain(sidecars) {
            let Some(security) = security else { continue };
            let who = format!("the {kind} \"{name}\"").into();
            container_demands(security, &mut |demand, field| ask(demand, &who, field));
        }
        for volume in &self.volumes {
            let who = format!("the volume \"{}\"", volume.name).into();
            let (path, field) = match host_path(volume) {
                Some(found) => found,
                None => continue,
            };
            for demand in path_demands(path) {
                ask(demand, &who, field);
            }
        }
        asked
    }

    /// Returns the special permissions that a machine must grant to run this Pod.
    pub fn required_permissions(&self) -> BTreeSet<HostPermission> {
        self.permission_requests().into_iter().map(|asked| asked.demand).collect()
    }
}

fn container_demands(
    security: &SecurityContext,
    ask: &mut dyn FnMut(HostPermission, &'static str),
) {
    if security.privileged == Some(true) {
        ask(HostPermission::Privileged, "securityContext.privileged");
    }
    for name in added_capabilities(security.capabilities.as_ref()) {
        if !BASELINE_CAPABILITIES.contains(&name.as_str()) {
            ask(HostPermission::Capability(name), "securityContext.capabilities.add");
        }
    }
    if is_unconfined(&security.seccomp_profile) {
        ask(HostPermission::Unconfined, "securityContext.seccompProfile");
    }
    if replaces_app_armor_profile(&security.app_armor_profile) {
        ask(HostPermission::Unconfined, "securityContext.appArmorProfile");
    }
    if security.proc_mount.as_deref() == Some("Unmasked") {
        ask(HostPermission::Unconfined, "securityContext.procMount");
    }
}

fn added_capabilities(capabilities: Option<&Capabilities>) -> impl Iterator<Item = String> {
    capabilities.into_iter().flat_map(|it| it.add.iter().map(|name| capability(name)))
}

fn is_unconfined(profile: &Value) -> bool {
    profile["type"] == "Unconfined"
}

/// Returns whether `profile` selects anything but the default profile. A name does not show what a
/// profile restricts: Ubuntu installs many that restrict nothing.
fn replaces_app_armor_profile(profile: &Value) -> bool {
    is_unconfined(profile)
        || (profile["type"] == "Localhost" && profile["localhostProfile"] != "docker-default")
}

fn host_path(volume: &Volume) -> Option<(&str, &'static str)> {
    if let Some(host) = &volume.host_path {
        return Some((&host.path, "hostPath.path"));
    }
    let csi = volume.csi.as_ref().filter(|csi| csi.driver == DIRECTORY_DRIVER)?;
    let path = csi.volume_attributes.get("path").map_or("/", String::as_str);
    Some((path, "csi.volumeAttributes.path"))
}

/// Returns the permissions needed to mount a host path. A directory that contains a container
/// engine socket also requires the socket permission.
pub fn path_demands(path: &str) -> Vec<HostPermission> {
    let path = normalize_path(path);
    if CONTAINER_ENGINE_SOCKETS.contains(&path.as_str()) {
        return vec![HostPermission::ContainerSocket];
    }
    let holds_socket = CONTAINER_ENGINE_SOCKETS.iter().any(|socket| is_below(socket, &path));
    let mut demands = vec![HostPermission::HostPath(path)];
    demands.extend(holds_socket.then_some(HostPermission::ContainerSocket));
    demands
}

/// Returns the name of a Linux capability in upper case and without the prefix `CAP_`, such as
/// `NET_RAW` for `cap_net_raw`.
pub fn capability(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    upper.strip_prefix("CAP_").map_or(upper.clone(), str::to_owned)
}

fn is_below(path: &str, parent: &str) -> bool {
    parent == "/"
        || path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Removes `.`, `..` and duplicate slashes from an absolute path, without reading the disk.
fn normalize_path(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn asked(pod: Value) -> Vec<String> {
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let asked = pod.permission_requests().into_iter();
        asked.map(|it| format!("{}: {} ({})", it.who, it.demand, it.field)).collect()
    }

    #[test]
    fn the_baseline_needs_no_permissions() {
        let pod = json!({
            "steps": [{"name": "a", "securityContext": {
                "capabilities": {"add": ["CAP_MKNOD", "setfcap"], "drop": ["ALL"]},
                "allowPrivilegeEscalation": true, "privileged": false, "procMount": "Default",
                "seccompProfile": {"type": "RuntimeDefault"},
            }}],
            "volumes": [{"name": "v", "emptyDir": {}}, {"name": "c", "csi": {"driver": "other"}}],
        });
        assert_eq!(asked(pod), [""; 0]);
    }

    #[test]
    fn everything_above_the_baseline_needs_a_permission() {
        let pod = json!({
            "hostNetwork": true,
            "securityContext": {"seccompProfile": {"type": "Unconfined"}},
            "steps": [{"name": "a", "securityContext": {
                "privileged": true, "capabilities": {"add": ["cap_sys_admin", "CHOWN"]},
            }}],
            "sidecars": [{"name": "dind", "securityContext": {
                "procMount": "Unmasked", "appArmorProfile": {"type": "Unconfined"},
            }}],
            "volumes": [
                {"name": "h", "hostPath": {"path": "/data/../srv//x/"}},
                {"name": "s", "hostPath": {"path": "/var/run/docker.sock"}},
                {"name": "r", "hostPath": {"path": "/var/run"}},
                {"name": "d", "csi": {
                    "driver": DIRECTORY_DRIVER, "volumeAttributes": {"path": "/home/me"},
                }},
            ],
        });
        assert_eq!(
            asked(pod),
            [
                "the pod: host-network (podTemplate.hostNetwork)",
                "the pod: unconfined (podTemplate.securityContext.seccompProfile)",
                "the step \"a\": privileged (securityContext.privileged)",
                "the step \"a\": capability=SYS_ADMIN (securityContext.capabilities.add)",
                "the sidecar \"dind\": unconfined (securityContext.appArmorProfile)",
                "the sidecar \"dind\": unconfined (securityContext.procMount)",
                "the volume \"h\": host-path=/srv/x (hostPath.path)",
                "the volume \"s\": docker-socket (hostPath.path)",
                "the volume \"r\": host-path=/var/run (hostPath.path)",
                "the volume \"r\": docker-socket (hostPath.path)",
                "the volume \"d\": host-path=/home/me (csi.volumeAttributes.path)",
            ]
        );
    }

    #[test]
    fn only_the_default_apparmor_profile_needs_no_permission() {
        let select = |name: &str| {
            let profile = json!({"type": "Localhost", "localhostProfile": name});
            asked(json!({"securityContext": {"appArmorProfile": profile}}))
        };
        for name in ["unconfined", "chrome"] {
            let expected = "the pod: unconfined (podTemplate.securityContext.appArmorProfile)";
            assert_eq!(select(name), [expected]);
        }
        assert!(select("docker-default").is_empty());
    }

    #[test]
    fn grants_cover_only_matching_demands() {
        for (grant, demand, covers) in [
            ("privileged", "privileged", true),
            ("privileged", "capability=SYS_ADMIN", true),
            ("privileged", "unconfined", true),
            ("privileged", "host-path=/", false),
            ("privileged", "docker-socket", false),
            ("user-namespaces", "privileged", true),
            ("user-namespaces", "unconfined", true),
            ("user-namespaces", "capability=SYS_ADMIN", true),
            ("user-namespaces", "capability=NET_ADMIN", false),
            ("user-namespaces", "host-network", false),
            ("privileged", "user-namespaces", false),
            ("capability=ALL", "capability=BPF", true),
            ("capability=cap_net_raw", "capability=NET_RAW", true),
            ("capability=NET_RAW", "capability=ALL", false),
            ("capability=ALL", "privileged", false),
            ("host-path=/data", "host-path=/data/a", true),
            ("host-path=/data/", "host-path=/data", true),
            ("host-path=/data", "host-path=/database", false),
            ("host-path=/data", "host-path=/data/../etc", false),
            ("host-path=/", "host-path=/etc", true),
            ("host-path=/", "docker-socket", false),
        ] {
            let (grant, demand): (HostPermission, HostPermission) =
                (grant.parse().unwrap(), demand.parse().unwrap());
            assert_eq!(demand.is_granted([&grant]), covers, "{grant} {demand}");
            assert_eq!(demand.to_string().parse(), Ok(demand));
        }
        for bad in ["", "host-path=data", "capability=", "everything"] {
            assert!(bad.parse::<HostPermission>().is_err(), "{bad}");
        }
    }
}
