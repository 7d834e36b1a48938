//! Creates the volumes of a Pod as directories or files of this machine.
//!
//! Volumes with Secrets are in the private directory of the attempt. Claims exist as long as their
//! run. Volumes that only a Kubernetes cluster can provide, such as CSI drivers and network
//! storage, cause an error.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::step_files::check_mount_point;
use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::{CsiVolumeSource, HostPathVolumeSource, Volume};
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod};

use super::build::{BuildError, MachineContext, VisibleFiles};
use super::volume_errors::{missing, path_error, safe_name};
use super::{
    Bind, Claims, Materials, PodDir, PodRefusal, TEST_REPORTS_ANNOTATION, generated_files, limits,
    paths,
};
use crate::directories::make_dir;
use crate::policy::Policy;

/// The file or directory on this machine that backs a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeLocation {
    /// The path of the file or directory that is mounted in containers.
    pub source: PathBuf,
    /// Whether containers can read the volume but not change it.
    pub read_only: bool,
    /// Whether this is a user-specified path on the containers' host, which may not be the agent's
    /// machine.
    pub on_host: bool,
    /// The maximum size in bytes of an `emptyDir` volume in memory, or `None` if the size is not
    /// limited.
    pub size_limit: Option<u64>,
    /// Whether only the agent can change the files, as in a volume with a ConfigMap.
    is_generated: bool,
    /// The outermost directory above `source` that tasks can also mount, if there is one. They can
    /// then replace `source` with a link.
    shared_parent: Option<PathBuf>,
    /// See [`Bind::project`].
    project: Option<PathBuf>,
}

impl VolumeLocation {
    fn new(source: PathBuf, read_only: bool) -> VolumeLocation {
        VolumeLocation {
            source,
            read_only,
            on_host: false,
            size_limit: None,
            is_generated: false,
            shared_parent: None,
            project: None,
        }
    }

    /// Returns the location of a read-only volume whose files the agent has written.
    fn generated(source: PathBuf) -> VolumeLocation {
        VolumeLocation { is_generated: true, ..VolumeLocation::new(source, true) }
    }

    /// Returns the location of a path that the user or the task has chosen.
    fn of_user(source: PathBuf, read_only: bool, machine: &MachineContext) -> VolumeLocation {
        let shared_parent = match machine.visible_files {
            VisibleFiles::Everything => machine.policy.outermost_parent(&source),
            VisibleFiles::Mapped | VisibleFiles::Copies => {
                let workspace = machine.policy.enclosing_workspace(&source);
                workspace.filter(|it| *it != source && machine.can_mount(it)).map(Path::to_owned)
            }
        };
        VolumeLocation { shared_parent, ..VolumeLocation::new(source, read_only) }
    }

    /// Returns the location of a local directory. `source` must contain no symbolic links.
    fn of_directory(source: PathBuf, read_only: bool, machine: &MachineContext) -> VolumeLocation {
        let location = VolumeLocation::of_user(source, read_only, machine);
        let root = location.shared_parent.as_ref().unwrap_or(&location.source);
        let projects = machine.policy.project_directories.iter();
        let project = projects.filter(|it| root.starts_with(it) && machine.can_mount(it)).min();
        VolumeLocation { project: Some(project.unwrap_or(root).clone()), ..location }
    }

    /// Returns the mount of `sub_path` in this volume, and creates missing directories. An empty
    /// path stands for the whole volume.
    pub fn bind(&self, target: &str, sub_path: &Path, read_only: bool) -> io::Result<Bind> {
        let mut bind = Bind {
            on_host: self.on_host,
            size_limit: self.size_limit,
            project: self.project.clone(),
            is_immutable: self.read_only && self.project.is_some(),
            ..Bind::new(self.source.clone(), target, read_only || self.read_only)
        };
        let root = self.shared_parent.as_ref().unwrap_or(&self.source);
        let path = self.source.strip_prefix(root).map_err(io::Error::other)?;
        let path = path.join(sub_path.strip_prefix("/").unwrap_or(sub_path));
        if !path.as_os_str().is_empty() {
            bind.confine(root, &path)?;
        }
        bind.confinement.take_if(|_| self.is_generated);
        Ok(bind)
    }

    /// Fails if the mount point of `inner` in `outer`, a mount of this volume, is behind a link.
    pub fn check_mount_point(&self, outer: &Bind, inner: &Bind) -> io::Result<()> {
        let path =
            Path::new(&inner.target).strip_prefix(&outer.target).map_err(io::Error::other)?;
        match outer.open_directory() {
            Ok(directory) if !self.is_generated => check_mount_point(&directory, path),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Err(io::Error::new(io::ErrorKind::InvalidInput, error))
            }
            _ => Ok(()),
        }
    }

    /// Creates the mount point for `inner` in `outer`, which is a mount of this volume. The kubelet
    /// does this for generated volumes too, because they are read-only in the container.
    pub fn create_mount_point(
        &self,
        outer: &Bind,
        inner: &Bind,
        inner_volume: &VolumeLocation,
    ) -> io::Result<()> {
        if !self.is_generated {
            return Ok(());
        }
        let path =
            Path::new(&inner.target).strip_prefix(&outer.target).map_err(io::Error::other)?;
        let directory = ConfinedDir::open(&outer.source)?;
        if directory.metadata(path).is_ok() {
            return Ok(());
        }
        let is_file = inner_volume.is_generated && ConfinedDir::open(&inner.source).is_err();
        let parent = path.parent().filter(|_| is_file).unwrap_or(path);
        directory.find_or_create_shared(Path::new(".").join(parent))?;
        if is_file { directory.create_new(path, 0o444).map(drop) } else { Ok(()) }
    }
}

/// Returns the local directories that the user has bound to a Pod's volumes, if the policy allows
/// them. For a directory inside a workspace, also returns its parents up to the root of that
/// workspace.
pub fn user_directories(pod: &Pod, claims: &Claims, policy: &Policy) -> Vec<PathBuf> {
    let directory = |volume: &Volume| {
        let claim = volume.persistent_volume_claim.as_ref();
        if let Some(claim) = claim.filter(|claim| claims.is_user_directory(&claim.claim_name)) {
            return claims.directory(&claim.claim_name).ok();
        }
        let csi = volume.csi.as_ref().filter(|csi| csi.driver == DIRECTORY_DRIVER)?;
        let path = real(Path::new(csi.volume_attributes.get("path")?)).ok()?;
        (policy.check_path("", &path).is_ok() && ConfinedDir::open(&path).is_ok()).then_some(path)
    };
    let mut directories: Vec<PathBuf> = pod.volumes.iter().filter_map(directory).collect();
    let enclosing = directories.iter().flat_map(|path| path.ancestors().skip(1));
    let enclosing = enclosing.filter(|parent| policy.enclosing_workspace(parent).is_some());
    let enclosing: Vec<PathBuf> = enclosing.map(Path::to_owned).collect();
    directories.extend(enclosing);
    directories
}

/// Creates the files and directories for all volumes of a Pod, and returns their locations by
/// volume name.
pub fn make(
    dir: &PodDir,
    machine: &MachineContext,
    pod: &Pod,
    materials: &Materials,
    budget: &Budget,
) -> Result<BTreeMap<String, VolumeLocation>, BuildError> {
    let mut made = BTreeMap::new();
    for volume in &pod.volumes {
        let mounted = make_one(dir, machine, pod, materials, volume, budget)?;
        made.insert(volume.name.clone(), mounted);
    }
    Ok(made)
}

fn make_one(
    dir: &PodDir,
    machine: &MachineContext,
    pod: &Pod,
    materials: &Materials,
    volume: &Volume,
    budget: &Budget,
) -> Result<VolumeLocation, BuildError> {
    if let Some(source) = machine.prepared_volumes.get(&volume.name) {
        return Ok(VolumeLocation::new(source.clone(), false));
    }
    let name = safe_name(&volume.name)?;
    if let Some(source) = generated_files::write_volume(dir, pod, materials, volume, budget)? {
        return Ok(VolumeLocation::generated(source));
    }
    if let Some(claim) = &volume.persistent_volume_claim {
        let source = machine.claims.directory(&claim.claim_name)?;
        if machine.claims.is_user_directory(&claim.claim_name) && !machine.can_mount(&source) {
            return Err(remote_directory_error(volume, &source));
        }
        if ConfinedDir::open(&source).is_err() {
            make_dir(&source, 0o777)?;
        }
        if machine.claims.is_user_directory(&claim.claim_name) {
            return Ok(VolumeLocation::of_user(source, claim.read_only, machine));
        }
        return Ok(VolumeLocation::new(source, claim.read_only));
    }
    if let Some(host) = &volume.host_path {
        let source = match machine.visible_files {
            VisibleFiles::Everything => host_path(&machine.policy, volume, host)?,
            VisibleFiles::Mapped | VisibleFiles::Copies => {
                daemon_host_path(&machine.policy, volume, host)?
            }
        };
        return Ok(VolumeLocation {
            on_host: true,
            ..VolumeLocation::of_user(source, false, machine)
        });
    }
    if let Some(csi) = &volume.csi
        && csi.driver == DIRECTORY_DRIVER
    {
        let source = local_directory(volume, csi)?;
        if !machine.can_mount(&source) {
            return Err(remote_directory_error(volume, &source));
        }
        machine.policy.check_path(&format!("the volume \"{}\"", volume.name), &source)?;
        return Ok(VolumeLocation::of_directory(source, csi.read_only == Some(true), machine));
    }
    if let Some(kind) = cluster_only_type(volume) {
        return Err(BuildError::Refused(PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!(
                "volume \"{}\" is of type {kind}, which only a Kubernetes cluster can provide; \
                 use an emptyDir, configMap, secret, projected, persistentVolumeClaim or hostPath",
                volume.name
            ),
        }));
    }
    // A volume without a source is an `emptyDir`.
    let in_memory = limits::is_in_memory(volume);
    let source = if in_memory { dir.private_volume(name) } else { dir.volume(name) };
    make_dir(&source, 0o777)?;
    let size_limit = if in_memory { size_limit(machine, pod, volume) } else { None };
    Ok(VolumeLocation { size_limit, ..VolumeLocation::new(source, false) })
}

/// Returns the real path of a directory that is bound to a workspace. The policy must still check it.
fn local_directory(volume: &Volume, csi: &CsiVolumeSource) -> Result<PathBuf, BuildError> {
    let path = csi.volume_attributes.get("path");
    let source = PathBuf::from(path.map(String::as_str).unwrap_or_default());
    if !source.is_absolute() || ConfinedDir::open(&source).is_err() {
        return Err(missing(volume, &format!("\"{}\" is not a directory", source.display())));
    }
    Ok(real(&source)?)
}

/// Returns the real path of a claim or a local directory, or `None` for other volumes. The directory
/// of a claim may not exist yet.
pub fn find_stored_files(
    machine: &MachineContext,
    volume: &Volume,
) -> Result<Option<PathBuf>, BuildError> {
    if let Some(claim) = &volume.persistent_volume_claim {
        let source = machine.claims.directory(&claim.claim_name)?;
        // Tasks can create links below a directory that they may mount.
        let is_replaceable = machine.policy.outermost_parent(&source).is_some();
        return Ok(Some(if is_replaceable { source } else { real(&source)? }));
    }
    let csi = volume.csi.as_ref().filter(|csi| csi.driver == DIRECTORY_DRIVER);
    let Some(csi) = csi else { return Ok(None) };
    let source = local_directory(volume, csi)?;
    machine.policy.check_path(&format!("the volume \"{}\"", volume.name), &source)?;
    Ok(Some(source))
}

/// Returns the size in bytes of the file system for an in-memory `emptyDir` volume.
///
/// With `None`, the volume is a directory whose size the agent measures. This is necessary if a
/// container mounts a `subPath` of the volume, or if the agent or the user may need its files.
fn size_limit(machine: &MachineContext, pod: &Pod, volume: &Volume) -> Option<u64> {
    if machine.keeps_files && limits::requested_size(volume).is_none() {
        return None;
    }
    let limit = machine.memory.volume_size(pod, volume);
    let steps = pod.steps.iter().flat_map(|step| &step.volume_mounts);
    let mut mounts = steps.chain(pod.sidecars.iter().flat_map(|sidecar| &sidecar.volume_mounts));
    let has_parts = mounts.any(|mount| {
        mount.name == volume.name && !(mount.sub_path.is_empty() && mount.sub_path_expr.is_empty())
    });
    let is_read_by_agent = pod.breakpoints.is_some()
        || pod.annotations.contains_key(TEST_REPORTS_ANNOTATION)
        || pod.annotations.contains_key(super::ARTIFACTS_ANNOTATION);
    limit.filter(|&bytes| bytes > 0 && !has_parts && !is_read_by_agent)
}

fn cluster_only_type(volume: &Volume) -> Option<&'static str> {
    let kinds = [
        ("csi", volume.csi.is_some()),
        ("ephemeral", volume.ephemeral.is_some()),
        ("image", !volume.image.is_null()),
        ("nfs", !volume.nfs.is_null()),
        ("iscsi", !volume.iscsi.is_null()),
        ("fc", !volume.fc.is_null()),
        ("cephfs", !volume.cephfs.is_null()),
        ("rbd", !volume.rbd.is_null()),
        ("flexVolume", !volume.flex_volume.is_null()),
        ("flocker", !volume.flocker.is_null()),
        ("cinder", !volume.cinder.is_null()),
        ("glusterfs", !volume.glusterfs.is_null()),
        ("gitRepo", !volume.git_repo.is_null()),
        ("gcePersistentDisk", !volume.gce_persistent_disk.is_null()),
        ("awsElasticBlockStore", !volume.aws_elastic_block_store.is_null()),
        ("azureDisk", !volume.azure_disk.is_null()),
        ("azureFile", !volume.azure_file.is_null()),
        ("vsphereVolume", !volume.vsphere_volume.is_null()),
        ("quobyte", !volume.quobyte.is_null()),
        ("photonPersistentDisk", !volume.photon_persistent_disk.is_null()),
        ("portworxVolume", !volume.portworx_volume.is_null()),
        ("scaleIO", !volume.scale_io.is_null()),
        ("storageos", !volume.storageos.is_null()),
    ];
    kinds.into_iter().find(|(_, there)| *there).map(|(kind, _)| kind)
}

/// Returns the error for a directory on the agent's machine that a Docker daemon on another machine
/// cannot mount.
fn remote_directory_error(volume: &Volume, source: &Path) -> BuildError {
    let source = source.display();
    let message = match is_in_container() {
        true => format!(
            "the directory \"{source}\" is on the agent's machine, but the Docker daemon cannot \
             access it; if Tenon runs in a container of this daemon, start the container with \
             `docker run -v {source}:{source}`; otherwise, use an emptyDir, and fetch the files in \
             a step"
        ),
        false => format!(
            "the directory \"{source}\" is on the agent's machine, but the Docker daemon runs on \
             another machine; use an emptyDir or a volumeClaimTemplate, and fetch the files in a \
             step"
        ),
    };
    missing(volume, &message)
}

/// Returns whether the agent runs in a container of Docker, Podman or Kubernetes.
#[expect(clippy::disallowed_methods, reason = "files of the container engine")]
fn is_in_container() -> bool {
    ["/.dockerenv", "/run/.containerenv", "/var/run/secrets/kubernetes.io"]
        .iter()
        .any(|path| Path::new(path).exists())
}

fn absolute(volume: &Volume, host: &HostPathVolumeSource) -> Result<PathBuf, BuildError> {
    let path = PathBuf::from(&host.path);
    if path.is_absolute() {
        // Return the same path that the policy has checked, without `..`. After a symbolic link,
        // `..` could lead elsewhere.
        return Ok(PathBuf::from(paths::clean(&host.path)));
    }
    Err(missing(volume, &format!("hostPath \"{}\" is not an absolute path", host.path)))
}

/// Returns the path of a `hostPath` volume for a Docker daemon whose files the agent cannot
/// examine. Fails for a path inside a workspace, where a step could have created a link.
fn daemon_host_path(
    policy: &Policy,
    volume: &Volume,
    host: &HostPathVolumeSource,
) -> Result<PathBuf, BuildError> {
    let path = absolute(volume, host)?;
    if policy.enclosing_workspace(&path).is_none() {
        return Ok(path);
    }
    let message = format!(
        "hostPath \"{}\" belongs to a workspace, and cannot be checked on the machine of the Docker \
         daemon; mount the workspace instead, or allow all paths with --allow-host-path /",
        host.path
    );
    Err(missing(volume, &message))
}

/// Resolves the symbolic links in a `hostPath` volume's path. This ensures that the permission
/// check and the mount use the same path.
fn host_path(
    policy: &Policy,
    volume: &Volume,
    host: &HostPathVolumeSource,
) -> Result<PathBuf, BuildError> {
    let path = absolute(volume, host)?;
    let kind = host.r#type.as_deref().unwrap_or_default();
    let refuse = |problem: &str| missing(volume, &format!("hostPath \"{}\" {problem}", host.path));
    let path = real(&path).map_err(|_| refuse("contains a broken symbolic link"))?;
    policy.check_path(&format!("the volume \"{}\"", volume.name), &path)?;
    let root = policy.outermost_parent(&path).unwrap_or_else(|| PathBuf::from("/"));
    let rest = path.strip_prefix(&root).map_err(io::Error::other)?;
    let root = ConfinedDir::open(&root)?;
    let found = match root.find(rest) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match kind {
            "" | "DirectoryOrCreate" => root.find_or_create(rest),
            "FileOrCreate" => root.create_new(rest, 0o644).and_then(|_| root.find(rest)),
            _ => return Err(refuse("does not exist")),
        },
        found => found,
    };
    let found = found.map_err(|error| path_error(&host.path, error))?.metadata;
    let fits = match kind {
        "Directory" | "DirectoryOrCreate" => found.is_dir(),
        "File" | "FileOrCreate" => found.is_file(),
        _ => true,
    };
    if !fits {
        return Err(refuse(&format!("is not a {kind}")));
    }
    Ok(path)
}

/// Resolves all symbolic links in a path. Trailing path components do not need to exist.
#[expect(clippy::disallowed_methods, reason = "the policy checks the result before it is used")]
fn real(path: &Path) -> io::Result<PathBuf> {
    let clean = PathBuf::from(paths::clean(&path.to_string_lossy()));
    let there =
        clean.ancestors().find(|it| it.symlink_metadata().is_ok()).unwrap_or(Path::new("/"));
    let rest = clean.strip_prefix(there).unwrap_or(Path::new(""));
    let there = there.canonicalize()?;
    // Joining an empty path would add a slash.
    Ok(if rest.as_os_str().is_empty() { there } else { there.join(rest) })
}
