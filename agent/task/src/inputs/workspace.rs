//! The workspaces to which the inputs of a task apply, and their mounts in its containers.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_blobs::compare_paths;
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{InputsRequest, TaskInvocation};
use tenon_tekton::k8s::Volume;
use tenon_tekton::pod::Pod;

use super::listing::Entry;
use super::node::{Node, Tree};
use crate::pod::paths::clean;
use crate::pod::{Bind, ContainerPlan, PodPlan};

/// A directory of this machine that the containers mount completely or in parts. Volumes that refer
/// to the same files are one workspace, so that they also share their view.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Workspace {
    /// The part of the directory's path that tasks cannot replace.
    #[prost(bytes = "vec", tag = "1")]
    pub base: Vec<u8>,
    /// The rest of the directory's path.
    #[prost(bytes = "vec", tag = "2")]
    pub rest: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub mounts: Vec<Mount>,
    /// The entries without which the containers cannot start, such as working directories. They
    /// belong in the view, but their content does not.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub required: Vec<Vec<u8>>,
    /// The paths at which other volumes are mounted.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub mount_points: Vec<Vec<u8>>,
    /// Whether the directory can contain files that the user has written.
    #[prost(bool, tag = "6")]
    pub has_user_data: bool,
    /// Whether [`crate::lending`] manages the owners of the files.
    #[prost(bool, tag = "7")]
    pub is_lent: bool,
    /// The inputs, sorted by their paths. As soon as there is a view, these are its copies before the
    /// first step.
    #[prost(message, repeated, tag = "8")]
    pub inputs: Vec<Entry>,
    /// Whether the directory can contain files of earlier runs.
    #[prost(bool, tag = "9")]
    pub outlives_runs: bool,
    /// Whether the directory is deleted with the attempt, as a clean copy is. Changes to it are
    /// neither applied nor cached.
    #[prost(bool, tag = "10")]
    pub is_discarded: bool,
    /// The other entries of the view, sorted by their paths: earlier outputs of the task, and the
    /// files that it is known to remove or replace.
    #[prost(message, repeated, tag = "11")]
    pub outputs: Vec<Entry>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Mount {
    /// The path in the containers.
    #[prost(string, tag = "1")]
    pub target: String,
    /// The mounted file or directory, relative to the workspace.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
}

pub fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

pub fn to_bytes(path: &Path) -> Vec<u8> {
    path.iter().map(OsStr::as_bytes).collect::<Vec<_>>().join(&b'/')
}

fn find_sorted<'a>(entries: &'a [Entry], path: &Path) -> Option<&'a Entry> {
    entries.get(entries.binary_search_by(|entry| compare_paths(entry.path(), path)).ok()?)
}

impl Workspace {
    /// Returns the path of the directory. It must not be opened by this path.
    pub fn directory(&self) -> PathBuf {
        as_path(&self.base).iter().chain(as_path(&self.rest)).collect()
    }

    /// Returns whether the view has more than the directories without which containers cannot start.
    pub fn has_inputs(&self) -> bool {
        let is_required = |path| self.required.iter().any(|other| as_path(other).starts_with(path));
        self.inputs.iter().any(|entry| !entry.is_directory() || !is_required(entry.path()))
    }

    /// Returns the entries of the view. A directory comes before its content.
    pub fn visible(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.inputs.iter().chain(&self.outputs)
    }

    /// Returns the entry of the view with this path.
    pub fn find(&self, path: &Path) -> Option<&Entry> {
        find_sorted(&self.outputs, path).or_else(|| find_sorted(&self.inputs, path))
    }

    pub fn is_output(&self, path: &Path) -> bool {
        find_sorted(&self.outputs, path).is_some()
    }

    /// Opens the real directory.
    pub fn open(&self) -> io::Result<Tree> {
        let found = ConfinedDir::open(as_path(&self.base))?.find_without_links(as_path(&self.rest));
        Node::of(found?.into_directory()?).map(Tree::new)
    }

    /// Returns the path in this workspace that a container mounts, or `None` for another volume.
    fn mounted_path(&self, bind: &Bind) -> Option<&Path> {
        let path = bind.source.strip_prefix(self.directory()).ok().filter(|_| !bind.on_host)?;
        let is_same = |mount: &&Mount| mount.target == bind.target && as_path(&mount.path) == path;
        self.mounts.iter().find(is_same).map(|mount| as_path(&mount.path))
    }

    /// Makes a container mount the view instead of this workspace.
    pub fn redirect(&self, container: &mut ContainerPlan, view: &Path) -> io::Result<()> {
        for bind in &mut container.binds {
            let Some(path) = self.mounted_path(bind) else { continue };
            *bind = Bind::new(view.to_owned(), &bind.target, bind.read_only);
            if !path.as_os_str().is_empty() {
                bind.confine(view, path)?;
            }
        }
        Ok(())
    }

    /// Records the working directory and the mount points that a container has in this workspace.
    fn add_required_paths(&mut self, container: &ContainerPlan) {
        for bind in &container.binds {
            let Some(mounted) = self.mounted_path(bind).map(Path::to_owned) else { continue };
            let in_workspace = |path: &str| {
                let rest = Path::new(path).strip_prefix(&bind.target).ok()?;
                Some(to_bytes(&mounted.join(rest)))
            };
            let others = container.binds.iter().filter(|other| other.target != bind.target);
            self.mount_points.extend(others.filter_map(|other| in_workspace(&other.target)));
            self.required.extend(container.working_dir.as_deref().and_then(in_workspace));
            self.required.push(to_bytes(&mounted));
        }
        self.required.extend(self.mount_points.iter().cloned());
        for paths in [&mut self.required, &mut self.mount_points] {
            paths.sort_unstable();
            paths.dedup();
        }
    }
}

/// Returns the workspaces for the volumes of a request, in an order that only depends on the task.
pub fn find_workspaces(
    request: &InputsRequest,
    task: &TaskInvocation,
    pod: &Pod,
    plan: &PodPlan,
) -> Vec<Workspace> {
    let binds = find_binds(&request.volumes, pod, plan);
    let mut workspaces: Vec<Workspace> = Vec::new();
    for (volume, bind) in &binds {
        let directories = binds.iter().map(|(_, other)| (*other, mounted_directory(other)));
        let parents = directories.filter(|(_, directory)| bind.source.starts_with(directory));
        let outermost = parents.min_by_key(|(_, directory)| directory.as_os_str().len());
        let Some((outer, directory)) = outermost else { continue };
        let known = workspaces.iter().position(|it| it.directory() == directory);
        let index = known.unwrap_or_else(|| {
            let base = outer.split_at_project().0;
            workspaces.push(Workspace {
                base: base.as_os_str().as_bytes().to_vec(),
                rest: directory.strip_prefix(base).map(to_bytes).unwrap_or_default(),
                ..Workspace::default()
            });
            workspaces.len() - 1
        });
        let workspace = &mut workspaces[index];
        let claim = volume.persistent_volume_claim.as_ref();
        workspace.is_lent |= claim.is_none();
        workspace.has_user_data |= claim.is_none_or(|it| task.claims.contains_key(&it.claim_name));
        let is_shared = claim.is_some_and(|it| request.shared_claims.contains(&it.claim_name));
        workspace.outlives_runs |= is_shared || workspace.has_user_data;
        let path = bind.source.strip_prefix(directory).map(to_bytes).unwrap_or_default();
        let mount = Mount { target: bind.target.clone(), path };
        if !workspace.mounts.contains(&mount) {
            workspace.mounts.push(mount);
        }
    }
    for workspace in &mut workspaces {
        plan.containers().for_each(|container| workspace.add_required_paths(container));
    }
    workspaces
}

/// Returns all mounts of the volumes with these names.
fn find_binds<'a>(
    volumes: &[String],
    pod: &'a Pod,
    plan: &'a PodPlan,
) -> Vec<(&'a Volume, &'a Bind)> {
    let of_steps = pod.steps.iter().map(|step| &step.volume_mounts);
    let declared = of_steps.chain(pod.sidecars.iter().map(|sidecar| &sidecar.volume_mounts));
    let mut binds = Vec::new();
    for (mounts, container) in declared.zip(plan.containers()) {
        for bind in container.binds.iter().filter(|bind| !bind.on_host) {
            // Of several mounts with the same path, the plan contains the last one.
            let mount = mounts.iter().rfind(|mount| clean(&mount.mount_path) == bind.target);
            let Some(mount) = mount.filter(|mount| volumes.contains(&mount.name)) else { continue };
            let volume = pod.volumes.iter().find(|volume| volume.name == mount.name);
            binds.extend(volume.map(|volume| (volume, bind)));
        }
    }
    binds
}

/// Returns the mounted directory, or the parent of a mounted file.
fn mounted_directory(bind: &Bind) -> &Path {
    let is_file = bind.confinement.as_ref().is_some_and(|it| !it.is_directory);
    bind.source.parent().filter(|_| is_file).unwrap_or(&bind.source)
}
