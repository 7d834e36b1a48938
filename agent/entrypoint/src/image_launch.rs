//! The requests with which the agent runs a task in container images: one [`Sandbox`] for the task,
//! and one [`ImageLaunch`] for each of its containers.

use std::net::Ipv4Addr;
use std::ops::Range;

use crate::wire::{DecodeError, Decoder, Encoder};

const SANDBOX_MAGIC: &[u8; 8] = b"TENSBOX3";

/// The user and group IDs of the machine to which [`TaskUsers::Shifted`] maps the IDs from 0
/// upwards. Neither `useradd` nor systemd assigns them.
pub const SHIFTED_IDS: Range<u32> = 0x7000_0000..0x7ff0_0000;

/// The user namespace in which the containers of a task run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TaskUsers {
    /// The namespace in which the agent creates containers.
    #[default]
    OfAgent,
    /// A namespace of the task with the same IDs, for an agent that is not root on the machine.
    Nested,
    /// A namespace of the task with the IDs [`SHIFTED_IDS`], for an agent that is root.
    Shifted,
}

impl TaskUsers {
    fn decode(d: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let all = [TaskUsers::OfAgent, TaskUsers::Nested, TaskUsers::Shifted];
        all.get(usize::from(d.u8()?)).copied().ok_or(DecodeError("unknown kind of user namespace"))
    }
}

/// The settings of a container whose root file system comes from an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageLaunch {
    /// The directory on the host that contains the unpacked layers.
    pub layers_dir: String,
    /// The names of the image's layers in `layers_dir`, starting with the top layer.
    pub layers: Vec<String>,
    /// A directory with the file system changes saved from another container. It is mounted as an
    /// extra layer on top of the image.
    pub saved_changes: Option<String>,
    /// The directory on the host in which the container stores its changes to the image. With
    /// `None`, the changes are stored in memory.
    pub changes: Option<String>,
    /// The files on which the launcher holds a shared lock, so that the image is not deleted.
    pub lock_files: Vec<String>,
    /// The `VOLUME`s of the image. They are not part of the overlay, and are always writable.
    pub volumes: Vec<String>,
    /// Whether the root file system is read-only.
    pub read_only: bool,
    /// Whether the container can use the devices of the host and write to `/sys`.
    pub privileged: bool,
    /// Whether sensitive files in `/proc` and `/sys` are hidden or made read-only.
    pub masks_kernel_files: bool,
    /// Whether the container gets a network of its own that only has a loopback interface.
    pub no_network: bool,
    /// Whether the container's user and group are mapped to the agent's user and group. This is
    /// needed if the container's IDs do not exist in the task's user namespace.
    pub maps_user: bool,
    /// The seccomp filters of the container, as BPF programs in the kernel's format.
    pub seccomp_filters: Vec<Vec<u8>>,
    /// The control groups that the launcher creates for the container, and removes afterwards.
    pub control_groups: Vec<ControlGroup>,
    /// The file that the launcher creates if the container has run out of memory.
    pub oom_file: String,
    /// The user namespace of the container. It must be the same as that of the sandbox.
    pub task_users: TaskUsers,
    /// Whether the container can create namespaces and mounts in the user namespace of its task.
    pub may_nest: bool,
    /// The directory on the host with the in-memory files of attempts. The launcher may change the
    /// owners of these files.
    pub private_dir: String,
    /// The directory on the host that becomes `/dev/shm`. With `None`, the container gets its own.
    pub shared_memory: Option<String>,
    /// Whether the processes keep the supplementary groups of the agent instead of getting others.
    pub keeps_groups: bool,
}

/// The control group of a container in one cgroup hierarchy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlGroup {
    /// The directory of the control group on the host.
    pub path: String,
    /// The name of the controller for cgroup v1, such as `memory`. Empty for cgroup v2.
    pub controller: String,
    /// The cgroup settings to write, as pairs of file name and value.
    pub settings: Vec<(String, String)>,
}

impl ControlGroup {
    /// The extended attribute of a cgroup v2 group that lists its settings as lines `FILE=VALUE`.
    pub const SETTINGS_ATTRIBUTE: &str = "user.tenon.settings";

    /// Returns whether a container may run if the kernel lacks the file of a setting. The files
    /// that limit swap are missing if the kernel does not account for swap.
    #[must_use]
    pub fn is_optional_setting(name: &str) -> bool {
        matches!(name, "memory.swap.max" | "memory.memsw.limit_in_bytes")
    }

    /// Returns whether the kernel has killed a process in the control group at `path`, because the
    /// group ran out of memory. Returns false if the group does not exist.
    #[must_use]
    pub fn has_oom_kill(path: &str) -> bool {
        Self::count_oom_kills(path).is_some_and(|count| count > 0)
    }

    /// Returns how many processes of the control group at `path` the kernel has killed for lack of
    /// memory, or `None` if the group does not count them.
    #[must_use]
    pub fn count_oom_kills(path: &str) -> Option<u64> {
        ["memory.events", "memory.oom_control"].iter().find_map(|name| {
            let events = std::fs::read_to_string(format!("{path}/{name}")).ok()?;
            events.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
        })
    }
}

impl ImageLaunch {
    pub(crate) fn encode(&self, e: &mut Encoder) {
        e.str(&self.layers_dir);
        e.strings(&self.layers);
        e.option(self.saved_changes.as_deref(), Encoder::str);
        e.option(self.changes.as_deref(), Encoder::str);
        e.strings(&self.lock_files);
        e.strings(&self.volumes);
        e.bool(self.read_only);
        e.bool(self.privileged);
        e.bool(self.masks_kernel_files);
        e.bool(self.no_network);
        e.bool(self.maps_user);
        e.list(&self.seccomp_filters, |e, filter| e.bytes(filter));
        e.list(&self.control_groups, |e, group| {
            e.str(&group.path);
            e.str(&group.controller);
            e.pairs(&group.settings);
        });
        e.str(&self.oom_file);
        e.u8(self.task_users as u8);
        e.bool(self.may_nest);
        e.str(&self.private_dir);
        e.option(self.shared_memory.as_deref(), Encoder::str);
        e.bool(self.keeps_groups);
    }

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            layers_dir: d.str()?,
            layers: d.strings()?,
            saved_changes: d.option(Decoder::str)?,
            changes: d.option(Decoder::str)?,
            lock_files: d.strings()?,
            volumes: d.strings()?,
            read_only: d.bool()?,
            privileged: d.bool()?,
            masks_kernel_files: d.bool()?,
            no_network: d.bool()?,
            maps_user: d.bool()?,
            seccomp_filters: d.list(|d| Ok(d.bytes()?.to_vec()))?,
            control_groups: d.list(|d| {
                Ok(ControlGroup { path: d.str()?, controller: d.str()?, settings: d.pairs()? })
            })?,
            oom_file: d.str()?,
            task_users: TaskUsers::decode(d)?,
            may_nest: d.bool()?,
            private_dir: d.str()?,
            shared_memory: d.option(Decoder::str)?,
            keeps_groups: d.bool()?,
        })
    }
}

/// The namespaces that all containers of a task share, like the sandbox of a Kubernetes Pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sandbox {
    /// Whether to create a user namespace in which the caller is root and the only user.
    pub user_namespace: bool,
    /// Whether the task gets a network of its own, instead of the host's.
    pub has_own_network: bool,
    /// The command that connects this network to the host's. The path of the namespace is appended
    /// to it. If the command is empty, the network has only a loopback interface.
    pub network_command: Vec<String>,
    /// The tap interface to create before `network_command` runs. If `None`, the command creates
    /// the interface itself.
    pub tap: Option<TapInterface>,
    /// The directories on the host that the containers see as tmpfs, each with its mount options.
    pub memory_volumes: Vec<(String, String)>,
    /// Whether the sandbox continues to exist when the agent ends.
    pub outlives: bool,
    /// The user namespace of the containers.
    pub task_users: TaskUsers,
    /// Whether the network belongs to the task's user namespace. Only then do the capabilities
    /// `NET_ADMIN` and `NET_RAW` have an effect in such a namespace.
    pub task_owns_network: bool,
    /// The TCP ports of the machine's loopback interface that the task reaches at
    /// [`Sandbox::HOST_ADDRESS`].
    pub host_ports: Vec<u16>,
}

/// A tap interface in a task's network namespace, with a /24 address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TapInterface {
    pub name: String,
    pub address: Ipv4Addr,
    pub gateway: Ipv4Addr,
}

impl Sandbox {
    /// The status that the sandbox process prints on its second output line once the network is
    /// connected. On failure, it prints the error message instead.
    pub const CONNECTED: &str = "connected";
    /// The address in the network of a task at which [`Sandbox::host_ports`] are available.
    pub const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 1);

    /// Encodes the request for the launcher's standard input, preceded by its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::default();
        e.bytes.extend_from_slice(SANDBOX_MAGIC);
        e.bool(self.user_namespace);
        e.bool(self.has_own_network);
        e.strings(&self.network_command);
        e.option(self.tap.as_ref(), |e, tap| {
            e.str(&tap.name);
            e.u32(tap.address.into());
            e.u32(tap.gateway.into());
        });
        e.pairs(&self.memory_volumes);
        e.bool(self.outlives);
        e.u8(self.task_users as u8);
        e.bool(self.task_owns_network);
        e.list(&self.host_ports, |e, port| e.u32((*port).into()));
        let mut framed = Encoder::default();
        framed.bytes(&e.bytes);
        framed.bytes
    }

    /// Decodes the request for a sandbox. `bytes` must not contain the length that precedes it.
    ///
    /// # Errors
    /// Fails if the bytes are incomplete, damaged, or from another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(bytes);
        if d.take(SANDBOX_MAGIC.len())? != SANDBOX_MAGIC {
            return Err(DecodeError("not a sandbox of this version"));
        }
        let sandbox = Self {
            user_namespace: d.bool()?,
            has_own_network: d.bool()?,
            network_command: d.strings()?,
            tap: d.option(|d| {
                Ok(TapInterface {
                    name: d.str()?,
                    address: d.u32()?.into(),
                    gateway: d.u32()?.into(),
                })
            })?,
            memory_volumes: d.pairs()?,
            outlives: d.bool()?,
            task_users: TaskUsers::decode(&mut d)?,
            task_owns_network: d.bool()?,
            host_ports: d.list(|d| u16::try_from(d.u32()?).map_err(|_| DecodeError("a port")))?,
        };
        d.end()?;
        Ok(sandbox)
    }
}
