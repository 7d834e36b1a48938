//! The plan of each container in an attempt. It contains all values that the kubelet would look up.
//!
//! Plans are plain data; this module accesses neither the disk nor a container engine. The
//! environment can contain Secrets, so plans are never logged. The `Debug` output of an environment
//! only contains the names of the variables.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_confined::{ConfinedDir, Entry};
use tenon_entrypoint::Spec;
use tenon_tekton::k8s::{Lifecycle, Probe};
use tenon_tekton::pod::{Dns, NATIVE_IMAGE};

use super::{GroupedVolumes, RecursiveReadOnly, SizeLimit, StorageLimit, TokenFile};
use crate::host_proxy::plan::LimitedNetwork;
use crate::policy::Rights;

/// The name of the file in [`ContainerPlan::spec_dir`] that tells the entrypoint what to run.
pub const SPEC_FILE: &str = "spec";

/// The plans of all containers that execute one attempt of a task, and the settings that they
/// share.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PodPlan {
    /// The name of the Pod, which its containers also use as host name.
    pub hostname: String,
    /// The plans of the steps, in order.
    pub steps: Vec<ContainerPlan>,
    /// For each step, the index of the last step in its container, after which the container is
    /// named. Empty if each step has its own container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub container_owners: Vec<usize>,
    /// The plans of the sidecars.
    pub sidecars: Vec<ContainerPlan>,
    /// Additional lines for the file `/etc/hosts` in the containers. Each line consists of an IP
    /// address and its host names.
    pub host_aliases: Vec<(String, Vec<String>)>,
    /// The DNS settings of the Pod.
    #[serde(default)]
    pub dns: Dns,
    /// Whether the containers use the network of the machine instead of their own.
    pub host_network: bool,
    /// Set if the network of the containers must have nothing but a loopback interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_network: Option<LimitedNetwork>,
    /// Whether a container is privileged or has the socket of the container engine. Not persisted
    /// across agent restarts, because it is only needed to create the containers.
    #[serde(skip)]
    pub controls_engine: bool,
    /// The volumes whose files must be owned by the Pod's `fsGroup`. Not persisted across agent
    /// restarts, because they are only needed before the containers start.
    #[serde(skip)]
    pub fs_group: Option<GroupedVolumes>,
    /// The claims that the backend must copy before it creates the containers.
    #[serde(skip)]
    pub remote_copies: Vec<RemoteCopy>,
    /// The secret values that are masked in the output of the containers.
    pub secrets: Vec<Vec<u8>>,
    /// The values of external secrets and renewed tokens, which are also masked in results.
    #[serde(default)]
    pub external_secrets: Vec<Vec<u8>>,
    /// The files that contain ID tokens.
    #[serde(default)]
    pub token_files: Vec<TokenFile>,
    /// The reason why an ID token is missing or is not renewed. It is added to the message of a
    /// failed step. Empty if there is no such problem.
    #[serde(default)]
    pub token_warning: String,
    /// The contents of `.dockerconfigjson` files, with the credentials for pulling images.
    pub pull_configs: Vec<Vec<u8>>,
    /// The glob patterns that select the files with test reports.
    #[serde(default)]
    pub test_reports: String,
    /// The start and end of each period in which the kept tasks of a rerun ran, in milliseconds since
    /// the Unix epoch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_periods: Vec<(i64, i64)>,
    /// The artifacts that are saved after the last step.
    #[serde(default)]
    pub artifacts: Vec<tenon_proto::agent::v1::ArtifactRequest>,
    /// The directories whose size the agent measures while the containers run.
    #[serde(default)]
    pub size_limits: Vec<SizeLimit>,
    /// The `ephemeral-storage` limits of the containers, or `None` if they have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_limit: Option<StorageLimit>,
    /// Problems that the user should know about, but that do not prevent the attempt from running.
    pub warnings: Vec<String>,
    /// The image IDs that produced the task's cached result, keyed by image name. `None` if the
    /// task's result is not cached.
    ///
    /// If the current images have the same IDs, the cached result is reused and no container
    /// starts.
    #[serde(default)]
    pub remembering: Option<BTreeMap<String, String>>,
}

impl PodPlan {
    /// Returns the plans of all containers: first the steps, then the sidecars.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerPlan> + Clone {
        self.steps.iter().chain(&self.sidecars)
    }

    /// Returns the name of the container in which a step runs.
    pub fn container_of<'a>(&'a self, step: &'a ContainerPlan) -> &'a str {
        let owner = step.step_index().and_then(|index| self.container_owners.get(index));
        &owner.and_then(|owner| self.steps.get(*owner)).unwrap_or(step).container
    }

    /// Returns whether the containers need rights that only exist in the machine's user namespace.
    pub fn needs_host_users(&self) -> bool {
        self.host_network || self.containers().any(|container| container.rights.privileged)
    }
}

/// The description of one container, from which a backend can create it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContainerPlan {
    /// The name of the container in Kubernetes, such as `step-build` or `sidecar-db`. It has at
    /// most 63 characters.
    pub container: String,
    /// The name of the step or sidecar as the Task specifies it. Reports use this name.
    pub name: String,
    /// Whether the container is a step or a sidecar.
    pub kind: ContainerKind,
    /// The name of the image as the Task specifies it. The option `--image-map` can replace it by
    /// another one.
    pub image: String,
    /// The policy that determines when the image is pulled from the registry.
    pub pull_policy: PullPolicy,
    /// The command that the container runs.
    pub entry: ContainerCommand,
    /// The environment variables of the container, which are added to those of the image.
    pub env: Env,
    /// The directories and files of the machine that are mounted in the container. Parent
    /// directories come before their children.
    pub binds: Vec<Bind>,
    /// The in-memory file systems (tmpfs) that are private to this container.
    pub tmpfs: Vec<Tmpfs>,
    /// The absolute working directory in the container, or `None` for the working directory of the
    /// image.
    pub working_dir: Option<String>,
    /// The user and the groups that the processes of the container run as.
    pub identity: Identity,
    /// The container's security permissions. Not persisted across agent restarts, because they are
    /// only needed to create the container.
    #[serde(skip)]
    pub rights: Rights,
    /// The resource limits of the container.
    pub resources: Resources,
    /// The probes and lifecycle hooks of a sidecar, and the ports that they can refer to by name.
    pub probes: Probes,
    /// The instructions for the container's entrypoint. The command is added later by
    /// [`ContainerPlan::write_spec`], because it can depend on the image.
    ///
    /// Not persisted across agent restarts, because it is only needed to create the container.
    #[serde(skip)]
    pub spec: Spec,
    /// The host directory that holds the entrypoint's instructions (the spec file). It is in memory
    /// if possible.
    ///
    /// It is mounted writable at [`crate::pod::SPEC_DIR`], because the entrypoint deletes the file
    /// after reading it.
    pub spec_dir: PathBuf,
    /// The path on the machine of the file in which the entrypoint records the output and the
    /// result of the command. Its directory is mounted at [`crate::pod::RECORD_DIR`].
    pub record: PathBuf,
}

impl ContainerPlan {
    /// Writes the spec file, which tells the entrypoint to run the command `argv`. `own_cgroup`
    /// says whether the container has its own cgroup namespace, as it does in container engines.
    pub fn write_spec(&self, argv: Vec<String>, own_cgroup: bool) -> io::Result<()> {
        let mut spec = self.spec.clone();
        spec.argv = argv;
        spec.own_cgroup = own_cgroup;
        spec.non_root = self.identity.non_root;
        // On the host backend, the files of the user belong to root inside of the container.
        spec.others_files &= own_cgroup;
        // A container engine creates the container without a network itself.
        spec.no_network &= !own_cgroup;
        // The container can run as any user. Other users of the machine cannot access the parent
        // directories.
        ConfinedDir::open(&self.spec_dir)?.write(SPEC_FILE, &spec.encode(), 0o644)
    }

    /// Removes the spec file if it exists, so that the container does nothing if it starts later.
    pub fn remove_spec(&self) -> io::Result<()> {
        ConfinedDir::open(&self.spec_dir)?.remove_tree(SPEC_FILE)
    }

    /// Returns the index of the step that the container runs, or `None` if it is a sidecar.
    pub fn step_index(&self) -> Option<usize> {
        match self.kind {
            ContainerKind::Step { index } => Some(index),
            ContainerKind::Sidecar { .. } => None,
        }
    }

    /// Returns whether the container is a native step. Unlike its `spec`, this is still known after
    /// a restart of the agent.
    pub fn is_native(&self) -> bool {
        self.image == NATIVE_IMAGE && !self.is_sidecar()
    }

    /// Returns whether the container is a sidecar.
    pub fn is_sidecar(&self) -> bool {
        matches!(self.kind, ContainerKind::Sidecar { .. })
    }
}

/// The role of a container in its TaskRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerKind {
    /// The container runs a step, which starts after the previous step has ended.
    Step {
        /// The index of the step, starting at 0.
        index: usize,
    },
    /// The container runs a sidecar, in parallel to the steps.
    Sidecar {
        /// The index of the sidecar, starting at 0.
        index: usize,
    },
}

/// The `imagePullPolicy` of a container, which determines when its image is pulled from the
/// registry. The variants are ordered from the most to the fewest pulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PullPolicy {
    /// Asks the registry for the current image each time, even if the machine has the image.
    Always,
    /// The default for the tag `latest`. Like `IfNotPresent`, but asks the registry for the current
    /// image if the copy came from there. Without an answer, only a local run uses the copy.
    Refresh,
    /// Pulls the image only if the machine does not have it.
    IfNotPresent,
    /// Never pulls the image. The container fails if the machine does not have it.
    Never,
}

/// The command of a container, which is specified by the Task or by the image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerCommand {
    /// The complete command with its arguments. The command of the image is ignored.
    Argv(Vec<String>),
    /// The command of the image (`ENTRYPOINT` and `CMD`), followed by these arguments.
    Image {
        /// The arguments from the field `args` of the step or sidecar.
        args: Vec<String>,
    },
    /// Runs the image's `ENTRYPOINT` with `args` in place of its `CMD`. This is the Kubernetes
    /// rule, which Tekton uses for sidecars.
    Entrypoint {
        /// The arguments from the field `args` of the sidecar.
        args: Vec<String>,
    },
}

impl ContainerCommand {
    /// Returns the container's full command line.
    ///
    /// If the Task sets no command, this is the image's `ENTRYPOINT` followed by `args`. As in
    /// Tekton, a step also includes the image's `CMD` if `args` or `ENTRYPOINT` is empty.
    pub fn resolve(&self, image_entrypoint: &[String], image_cmd: &[String]) -> Vec<String> {
        match self {
            ContainerCommand::Argv(argv) => argv.clone(),
            ContainerCommand::Entrypoint { args } => [image_entrypoint, args].concat(),
            ContainerCommand::Image { args } => {
                let mut argv = image_entrypoint.to_vec();
                if argv.is_empty() || args.is_empty() {
                    argv.extend_from_slice(image_cmd);
                }
                argv.extend(args.iter().cloned());
                argv
            }
        }
    }
}

/// An ordered list of environment variables. Values can be secret, so the `Debug` output only
/// contains the names.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Env(pub Vec<(String, String)>);

impl fmt::Debug for Env {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

impl Env {
    /// Returns the value of a variable, or `None` if it is not set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Adds the given variables, except for those that are already set.
    pub fn add_defaults(&mut self, defaults: &[(String, String)]) {
        let missing = defaults.iter().filter(|(name, _)| self.get(name).is_none());
        let missing: Vec<_> = missing.cloned().collect();
        self.0.extend(missing);
    }

    /// Sets an environment variable. If it already exists, only its value changes, not its position
    /// in the list.
    pub fn set(&mut self, name: &str, value: String) {
        match self.0.iter_mut().find(|(key, _)| key == name) {
            Some(entry) => entry.1 = value,
            None => self.0.push((name.to_owned(), value)),
        }
    }
}

/// A bind mount: a file or directory of the machine that is visible in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bind {
    /// The absolute path of the file or directory on the machine. It must exist.
    pub source: PathBuf,
    /// The absolute, normalised path at which the container sees the file or directory.
    pub target: String,
    /// Whether the container can read the files but not change them.
    pub read_only: bool,
    /// Set if the file systems that are mounted below `source` must be read-only too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recursive_read_only: Option<RecursiveReadOnly>,
    /// Whether `source` is a user-specified path on the container's host, which may not be the
    /// agent's machine.
    #[serde(default)]
    pub on_host: bool,
    /// The maximum size in bytes of an `emptyDir` volume in memory, or `None` if the size is not
    /// limited. Backends that cannot limit the size ignore it.
    #[serde(default)]
    pub size_limit: Option<u64>,
    /// Set if tasks can replace `source` with a link, as for a `subPath`. Such a source must never
    /// be opened or mounted by its path.
    #[serde(default)]
    pub confinement: Option<Confinement>,
    /// Set if the volume is a local directory: the project that contains it, or else the volume
    /// itself. Steps of other runs can replace any directory inside the project with a link.
    #[serde(default)]
    pub project: Option<PathBuf>,
    /// Whether the volume is a local directory that the whole run may only read. It has no backup,
    /// so the agent must not create directories in it.
    #[serde(default)]
    pub is_immutable: bool,
}

/// A task's copy of a claim that is stored next to a remote Docker daemon, with the agent's paths.
#[derive(Clone, Debug)]
pub struct RemoteCopy {
    pub claim: PathBuf,
    pub sub_path: String,
    pub target: PathBuf,
}

/// The directory that the source of a mount must not leave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confinement {
    /// A parent directory of the source that tasks cannot replace, such as the root of a volume.
    pub root: PathBuf,
    /// Whether the source was a directory when the plan was created.
    pub is_directory: bool,
}

impl Bind {
    /// Creates the mount of a file or directory of the agent, which tasks cannot replace.
    pub fn new(source: PathBuf, target: &str, read_only: bool) -> Bind {
        let target = target.to_owned();
        Bind {
            source,
            target,
            read_only,
            recursive_read_only: None,
            on_host: false,
            size_limit: None,
            confinement: None,
            project: None,
            is_immutable: false,
        }
    }

    /// Splits the source into the part that tasks cannot replace, and the rest.
    pub fn split_source(&self) -> (&Path, &Path) {
        let root = self.confinement.as_ref().map_or(&self.source, |confinement| &confinement.root);
        (root, self.source.strip_prefix(root).unwrap_or(&self.source))
    }

    /// Like [`Bind::split_source`], but the first part is also safe from the steps of other runs.
    pub fn split_at_project(&self) -> (&Path, &Path) {
        let root = self.project.as_deref().unwrap_or(self.split_source().0);
        (root, self.source.strip_prefix(root).unwrap_or(&self.source))
    }

    fn open_root(&self, root: &Path) -> io::Result<ConfinedDir> {
        if self.project.is_some() {
            ConfinedDir::open_without_links(root)
        } else {
            ConfinedDir::open(root)
        }
    }

    /// Opens the source, which must be a directory or have a [`Confinement`].
    pub fn open_source(&self) -> io::Result<Entry> {
        let (root, rest) = self.split_source();
        self.open_root(root)?.find(rest)
    }

    /// Opens the source. Fails if it is not a directory.
    pub fn open_directory(&self) -> io::Result<ConfinedDir> {
        self.open_source()?.into_directory()
    }

    /// Finds a path in a directory of the volume. Creates missing directories, unless the volume is
    /// immutable.
    pub(super) fn find_or_create(
        &self,
        directory: &ConfinedDir,
        path: impl AsRef<Path>,
    ) -> io::Result<Entry> {
        if !self.is_immutable {
            return directory.find_or_create_shared(path);
        }
        directory.find(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => io::Error::new(
                io::ErrorKind::NotFound,
                "it is missing in a read-only workspace; create it before the run",
            ),
            _ => error,
        })
    }

    /// Sets the source to `path` below the directory `root`, and creates missing directories.
    pub fn confine(&mut self, root: &Path, path: &Path) -> io::Result<()> {
        let entry = self.find_or_create(&self.open_root(root)?, path)?;
        self.source = root.iter().chain(&entry.path).collect();
        let is_directory = entry.metadata.is_dir();
        self.confinement =
            (self.source != root).then(|| Confinement { root: root.to_owned(), is_directory });
        Ok(())
    }
}

/// A file system in memory that is mounted in one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tmpfs {
    /// The absolute, normalised path at which the container sees the file system.
    pub target: String,
    /// The permission bits of the file system's root directory.
    pub mode: u32,
    /// The maximum size of the file system in bytes, or `None` for the default of the kernel.
    pub size: Option<u64>,
}

/// The user and the groups that the processes of a container run as.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The value of `runAsUser`, or `None` for the user of the image.
    pub user: Option<i64>,
    /// The value of `runAsGroup`, or `None` if it is not set.
    pub group: Option<i64>,
    /// The values of `supplementalGroups` and `fsGroup`.
    pub groups: Vec<i64>,
    /// Whether the user must not get the groups that the image lists for it
    /// (`supplementalGroupsPolicy: Strict`). Only needed to create the container.
    #[serde(skip)]
    pub has_strict_groups: bool,
    /// The value of `runAsNonRoot`. If true, containers that would run as root are rejected.
    pub non_root: bool,
}

/// The resource limits of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// The CPU limit in billionths of a CPU.
    pub nano_cpus: Option<i64>,
    /// The memory limit in bytes.
    pub memory: Option<i64>,
    /// The memory limit in bytes that protects the machine if `memory` is not set. Nobody has asked
    /// for it, so it does not restrict swap, and causes no warning if it cannot be enforced.
    #[serde(default)]
    pub default_memory: Option<i64>,
    /// The relative share of CPU time that the container gets when the CPUs are busy. It is
    /// computed from the CPU request.
    pub cpu_shares: Option<i64>,
}

impl Resources {
    /// Returns whether the Task or the owner of the machine has set a CPU or memory limit.
    pub fn has_limits(&self) -> bool {
        self.nano_cpus.is_some() || self.memory.is_some()
    }
}

/// The probes and lifecycle hooks of a sidecar.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Probes {
    /// The `readinessProbe` of a sidecar. The first step starts after it has succeeded.
    pub readiness: Option<Probe>,
    /// The `startupProbe`.
    pub startup: Option<Probe>,
    /// The `livenessProbe` of a sidecar.
    #[serde(default)]
    pub liveness: Option<Probe>,
    /// The port numbers that the sidecar declares, by name.
    pub ports: BTreeMap<String, u16>,
    /// The `postStart` and `preStop` hooks.
    pub lifecycle: Option<Lifecycle>,
}
