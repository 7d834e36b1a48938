//! Converts the plan of a container to a Docker request that creates it.

use std::collections::{BTreeSet, HashMap};

use bollard::models::{
    ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType, MountVolumeOptions,
};
use tenon_entrypoint::OOM_SCORE_ADJUSTMENT;
use tenon_task::pod::{ContainerPlan, ENTRYPOINT, Identity, PodPlan, SPEC_DIR, SPEC_FILE};
use tenon_task::policy::{Capabilities, Rights};
use tenon_task::shell::TerminalSize;

use super::error_output;
use super::images::Image;
use super::network::DEFAULT_MODE;

/// The mount point for volumes that a container mounts only to keep their content alive for other
/// containers.
const HELD_VOLUMES_DIR: &str = "/tekton/.volumes";

/// The network that a container uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Network {
    /// The container has its own network namespace, which is connected to a network of the daemon.
    /// The other containers of the attempt can join it. It also provides the host name and the hosts
    /// file.
    Own,
    /// Like `Own`, but with nothing except a loopback interface.
    Disconnected,
    /// The container joins the network of the container with this name.
    Join(String),
    /// The container uses the network of the machine, without isolation.
    Host,
}

/// The length of the kernel's CPU quota period, in microseconds.
const CPU_PERIOD: i64 = 100_000;
/// The smallest CPU quota per period that the kernel accepts, in microseconds.
const MIN_CPU_QUOTA: i64 = 1_000;
/// The memory limit of the pause container. It leaves room for the container runtime.
pub const PAUSE_MEMORY_BYTES: i64 = 128 << 20;

/// Returns the Docker request that creates the container of a step or sidecar.
pub fn step_container(
    pod: &PodPlan,
    plan: &ContainerPlan,
    image: &Image,
    mounts: Vec<Mount>,
    network: &Network,
    labels: HashMap<String, String>,
) -> ContainerCreateBody {
    let entrypoint = [ENTRYPOINT, "run", &format!("{SPEC_DIR}/{SPEC_FILE}")];
    let mut body = base(pod, &image.reference, network, labels, &entrypoint);
    body.working_dir = plan.working_dir.clone();
    body.user = user(&plan.identity, image);
    let host = body.host_config.get_or_insert_default();
    host.mounts = Some(mounts);
    host.oom_score_adj = Some(OOM_SCORE_ADJUSTMENT.into());
    host.tmpfs = Some(tmpfs(plan));
    apply_permissions(host, &plan.rights);
    host.group_add = Some(plan.identity.groups.iter().map(i64::to_string).collect());
    // If the kernel cannot limit the CPU time, the daemon ignores these values. It would reject
    // `nano_cpus`.
    if let Some(nanos) = plan.resources.nano_cpus {
        let quota = nanos.saturating_mul(CPU_PERIOD / 1_000) / 1_000_000;
        (host.cpu_period, host.cpu_quota) = (Some(CPU_PERIOD), Some(quota.max(MIN_CPU_QUOTA)));
    }
    host.cpu_shares = plan.resources.cpu_shares;
    host.memory = plan.resources.memory;
    // `memory_swap` is the sum of memory and swap. An equal value disables swap.
    host.memory_swap = plan.resources.memory;
    if plan.spec.no_network {
        host.network_mode = Some("none".to_owned());
    }
    body
}

/// Returns the Docker request that creates the pause container. This container only holds the
/// network and IPC namespaces of an attempt with sidecars.
pub fn pause_container(
    pod: &PodPlan,
    image: &str,
    network: &Network,
    labels: HashMap<String, String>,
) -> ContainerCreateBody {
    let mut body = base(pod, image, network, labels, &[ENTRYPOINT, "pause"]);
    body.user = Some("0".to_owned());
    body.working_dir = Some("/".to_owned());
    apply_permissions(body.host_config.get_or_insert_default(), &no_permissions());
    body
}

/// Returns whether a container would be connected to the daemon's default network.
pub fn needs_network(body: &ContainerCreateBody) -> bool {
    body.host_config.as_ref().and_then(|host| host.network_mode.as_deref()) == Some(DEFAULT_MODE)
}

/// Connects a container to a network of the daemon instead of the default one.
pub fn connect(body: &mut ContainerCreateBody, network: &str, dns_options: &[String]) {
    let host = body.host_config.get_or_insert_default();
    host.network_mode = Some(network.to_owned());
    host.dns_options = unless_empty(true, dns_options);
}

/// Makes a container join the IPC namespace and `/dev/shm` of the container `owner`. Without an
/// owner, the container gets its own, which others can join.
pub fn share_ipc(body: &mut ContainerCreateBody, owner: Option<&str>) {
    let mode = owner.map_or_else(|| "shareable".to_owned(), |owner| format!("container:{owner}"));
    body.host_config.get_or_insert_default().ipc_mode = Some(mode);
}

/// Limits the number of processes and threads in a container. 0 stands for no limit.
pub fn limit_processes(body: &mut ContainerCreateBody, pids: u32) {
    if pids > 0 {
        body.host_config.get_or_insert_default().pids_limit = Some(i64::from(pids));
    }
}

/// Applies the default memory limit to a container that has no other. It can still use swap.
pub fn limit_memory(body: &mut ContainerCreateBody, bytes: i64) {
    let host = body.host_config.get_or_insert_default();
    (host.memory, host.memory_swap) = (Some(bytes), Some(-1));
}

/// Runs a container in the host's user namespace, even if the Docker daemon remaps user IDs for
/// other containers.
pub fn use_host_users(body: &mut ContainerCreateBody) {
    body.host_config.get_or_insert_default().userns_mode = Some("host".to_owned());
}

/// Mounts a Docker volume in a container that does not use it, so that its content is kept for
/// other containers.
pub fn hold_volume(body: &mut ContainerCreateBody, volume: &str) {
    let host = body.host_config.get_or_insert_default();
    let target = format!("{HELD_VOLUMES_DIR}/{volume}");
    host.mounts.get_or_insert_default().push(volume_mount(volume, &target, true));
}

/// Connects the input and output of a container to the user, for a shell.
pub fn make_interactive(body: &mut ContainerCreateBody, terminal: Option<TerminalSize>) {
    let input = "0";
    let mut entrypoint = [ENTRYPOINT, "shell", &format!("{SPEC_DIR}/{SPEC_FILE}"), input]
        .map(str::to_owned)
        .to_vec();
    entrypoint.extend(terminal.map(|size| size.to_string()));
    body.entrypoint = Some(entrypoint);
    // The output of a shell can contain Secrets.
    let no_log = HostConfigLogConfig { typ: Some("none".to_owned()), config: None };
    body.host_config.get_or_insert_default().log_config = Some(no_log);
    let yes = Some(true);
    (body.attach_stdin, body.attach_stdout, body.attach_stderr) = (yes, yes, yes);
    // The container ends when the client disconnects.
    (body.open_stdin, body.stdin_once) = (yes, yes);
}

/// Returns the permissions of a container that only waits, such as the pause container. It has no
/// capabilities.
pub fn no_permissions() -> Rights {
    let capabilities = Capabilities::Only(BTreeSet::new());
    Rights { capabilities, read_only_root: true, ..Rights::default() }
}

/// Applies permissions to the request for a container. The capabilities are listed explicitly,
/// because the defaults of the Docker daemon can differ. The seccomp and AppArmor profiles of the
/// daemon remain active, unless the permissions disable them.
pub fn apply_permissions(host: &mut HostConfig, rights: &Rights) {
    let mut options = Vec::new();
    if rights.no_new_privileges {
        options.push("no-new-privileges".to_owned());
    }
    if rights.seccomp_unconfined {
        options.push("seccomp=unconfined".to_owned());
    }
    if let Some(profile) = &rights.app_armor {
        options.push(format!("apparmor={profile}"));
    }
    host.security_opt = Some(options);
    host.privileged = Some(rights.privileged);
    host.readonly_rootfs = Some(rights.read_only_root);
    if rights.proc_unmasked {
        (host.masked_paths, host.readonly_paths) = (Some(Vec::new()), Some(Vec::new()));
    }
    let names = |names: &BTreeSet<String>| names.iter().cloned().collect();
    let all = || vec!["ALL".to_owned()];
    let (add, drop) = match &rights.capabilities {
        Capabilities::AllBut(dropped) => (all(), names(dropped)),
        Capabilities::Only(kept) => (names(kept), all()),
    };
    (host.cap_add, host.cap_drop) = (Some(add), Some(drop));
}

fn base(
    pod: &PodPlan,
    image: &str,
    network: &Network,
    labels: HashMap<String, String>,
    entrypoint: &[&str],
) -> ContainerCreateBody {
    let has_dns = *network == Network::Own;
    let is_disconnected = *network == Network::Disconnected;
    let is_owner = has_dns || is_disconnected;
    let host = HostConfig {
        log_config: Some(error_output::log_config()),
        network_mode: Some(match network {
            Network::Own => DEFAULT_MODE.to_owned(),
            Network::Disconnected => "none".to_owned(),
            Network::Join(owner) => format!("container:{owner}"),
            Network::Host => "host".to_owned(),
        }),
        // The container that owns the network provides the hosts file and `resolv.conf` for all
        // containers.
        extra_hosts: is_owner.then(|| extra_hosts(pod)),
        dns: unless_empty(has_dns, &pod.dns.nameservers),
        dns_search: unless_empty(has_dns, &pod.dns.searches),
        dns_options: unless_empty(has_dns, &pod.dns.options),
        // Unlike Docker, Podman would not let every user listen on a named port such as 22.
        sysctls: is_disconnected.then(|| {
            HashMap::from([("net.ipv4.ip_unprivileged_port_start".to_owned(), "0".to_owned())])
        }),
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: Some(image.to_owned()),
        hostname: is_owner.then(|| pod.hostname.clone()),
        entrypoint: Some(entrypoint.iter().map(|&word| word.to_owned()).collect()),
        cmd: Some(Vec::new()),
        labels: Some(labels),
        // Disable the health check of the image, because nobody reads its result.
        healthcheck: Some(bollard::models::HealthConfig {
            test: Some(vec!["NONE".to_owned()]),
            ..Default::default()
        }),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    }
}

/// Returns `None` for an empty list, so that the Docker daemon applies its defaults. Sending an
/// empty list would override them.
fn unless_empty(has_dns: bool, list: &[String]) -> Option<Vec<String>> {
    (has_dns && !list.is_empty()).then(|| list.to_vec())
}

fn extra_hosts(pod: &PodPlan) -> Vec<String> {
    let mut hosts = Vec::new();
    for (address, names) in &pod.host_aliases {
        hosts.extend(names.iter().map(|name| format!("{name}:{address}")));
    }
    // Without a network, the daemon does not add the container's own name.
    hosts.extend(pod.limited_network.as_ref().map(|_| format!("{}:127.0.0.1", pod.hostname)));
    hosts
}

/// Returns the user and group that a container gets, or `None` for those of its image.
pub fn user(identity: &Identity, image: &Image) -> Option<String> {
    match (identity.user, identity.group) {
        (None, None) => None,
        (Some(user), None) => Some(user.to_string()),
        (None, Some(group)) => Some(format!("{}:{group}", image_user(image))),
        (Some(user), Some(group)) => Some(format!("{user}:{group}")),
    }
}

/// Returns the name or the ID of the user that an image specifies, without the group.
pub fn image_user(image: &Image) -> &str {
    image.user.split(':').next().filter(|user| !user.is_empty()).unwrap_or("0")
}

/// The driver option that keeps Podman from filling a volume with the files of the image. Podman
/// ignores the option of the mount.
pub const PODMAN_NO_COPY: &str = "nocopy";

/// Creates the mount of a Docker volume. Docker does not fill it with the files of the image.
pub fn volume_mount(volume: &str, target: &str, read_only: bool) -> Mount {
    let options = MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() };
    Mount {
        typ: Some(MountType::VOLUME),
        volume_options: Some(options),
        ..bind(volume, target, read_only)
    }
}

fn bind(source: &str, target: &str, read_only: bool) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.to_owned()),
        target: Some(target.to_owned()),
        read_only: Some(read_only),
        ..Mount::default()
    }
}

fn tmpfs(plan: &ContainerPlan) -> HashMap<String, String> {
    let one = |tmpfs: &tenon_task::pod::Tmpfs| {
        // Docker's default is `noexec`, but a volume of a Pod allows programs.
        let mut options = format!("exec,mode={:o}", tmpfs.mode);
        if let Some(size) = tmpfs.size {
            options.push_str(&format!(",size={size}"));
        }
        (tmpfs.target.clone(), options)
    };
    plan.tmpfs.iter().map(one).collect()
}
