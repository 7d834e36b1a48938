//! Gives a task its own copy of a workspace, without the files that Git ignores
//! (`tenon.dev/clean-copy`).
//!
//! The copy replaces the volume before the containers are planned. Cached directories, inputs,
//! artifacts and test reports therefore only see the copy. If it cannot be created, the task fails.

mod access;

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::FILES_DIR;
use tenon_tekton::k8s::Volume;
use tenon_tekton::pod::Pod;
use tenon_tekton::pod::clean_copy::{CopiedWorkspace, all_mounts, find_workspace, requested_names};
use tenon_worktree::{CleanCopy, CopiedFiles, Copier, CopyLimits, Scope};

use crate::codes;
use crate::containers::Containers;
use crate::directories::{make_dir, remove_tree_async};
use crate::failure::Failure;
use crate::pod::{MachineContext, PodDir, PodPlan, RemoteCopy, VisibleFiles, find_stored_files};
use crate::running_attempt::Attempt;

/// The name of the subdirectory of an attempt that contains its copies.
const COPIES_DIR: &str = "copies";
/// The files for a remote Docker daemon pass through memory, each in one message.
const REMOTE_LIMITS: CopyLimits =
    CopyLimits { entries: 200_000, total_bytes: 1 << 30, file_bytes: 63 << 20 };
const REMOTE_CLAIM_NOTE: &str = "on a remote Docker daemon, a clean copy also contains the ignored \
                                 files that earlier tasks have written to the claim";

/// The clean copies of one attempt or shell.
#[derive(Default)]
pub struct CleanCopies(Vec<WorkspaceCopy>);

struct WorkspaceCopy {
    workspace: CopiedWorkspace,
    /// The name of the volume that replaces the one of the workspace.
    volume: String,
    files: PathBuf,
    /// False if a shell uses the copy of its task.
    is_new: bool,
    /// Set if the backend must fill the copy, because the agent has no access to the original.
    remote: Option<RemoteCopy>,
}

impl CleanCopies {
    /// Creates the copies that a Pod requests, adds them to `machine`, and makes their mounts in
    /// `pod` writable. For a shell, `earlier` is the directory of its task, whose copies it prefers.
    pub async fn create(
        attempt: &Attempt<'_>,
        machine: &mut MachineContext,
        pod: &mut Pod,
        earlier: Option<&PodDir>,
    ) -> Result<CleanCopies, Failure> {
        let mut copies = Vec::new();
        for (index, name) in requested_names(pod).into_iter().enumerate() {
            machine.policy.check(pod)?;
            let workspace = find_workspace(pod, name).map_err(|why| refusal(name, &why))?;
            let path_in = |dir: &PodDir| copies_dir(dir).join(index.to_string()).join(FILES_DIR);
            let kept = earlier.map(path_in).filter(|files| ConfinedDir::open(files).is_ok());
            let is_new = kept.is_none();
            let files = kept.unwrap_or_else(|| path_in(&attempt.dir));
            // Other volumes already belong to this attempt alone.
            let Some(root) = find_stored_files(machine, &workspace.volume)? else { continue };
            let mut remote = None;
            if is_remote_claim(machine, &workspace.volume) {
                make_dir(&files, 0o777)?;
                let sub_path = workspace.sub_path.clone();
                remote = Some(RemoteCopy { claim: root, sub_path, target: files.clone() });
                attempt.sink.note(REMOTE_CLAIM_NOTE).await;
            } else if is_new {
                copy_workspace(attempt, machine, &workspace, root, &files).await?;
            }
            // Kubernetes allows no dots in the names of volumes.
            let volume = format!("clean-copy.{index}");
            machine.prepared_volumes.insert(volume.clone(), files.clone());
            copies.push(WorkspaceCopy { workspace, volume, files, is_new, remote });
        }
        for copy in &copies {
            copy.workspace.mounts(pod).for_each(|mount| mount.read_only = false);
        }
        Ok(CleanCopies(copies))
    }

    /// Returns a Pod that mounts the copies instead of the originals.
    pub fn replace_volumes<'a>(&self, pod: &'a Pod) -> Cow<'a, Pod> {
        let mut replaced = Cow::Borrowed(pod);
        for WorkspaceCopy { workspace, volume, .. } in &self.0 {
            let pod = replaced.to_mut();
            for mount in workspace.mounts(pod) {
                mount.name.clone_from(volume);
                mount.sub_path.clear();
            }
            if all_mounts(pod).all(|mount| mount.name != workspace.volume.name) {
                pod.volumes.retain(|other| other.name != workspace.volume.name);
            }
            pod.volumes.push(Volume { name: volume.clone(), ..Volume::default() });
        }
        replaced
    }

    /// Adds the copies to the plan, and lets the steps write to them. The agent may be unable to change
    /// them afterwards.
    pub async fn grant_access(
        &self,
        containers: &impl Containers,
        plan: &mut PodPlan,
    ) -> Result<(), Failure> {
        for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
            container.spec.others_files |= !self.0.is_empty();
        }
        for copy in self.0.iter().filter(|copy| copy.is_new) {
            plan.remote_copies.extend(copy.remote.clone());
            access::grant(containers, plan, &copy.files).await?;
        }
        Ok(())
    }

    /// Returns a note for each workspace in which a shell lacks the changes of its task.
    pub fn describe_for_shell(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|copy| copy.is_new).map(|copy| {
            format!(
                "workspace {} is a new clean copy, without the files that the steps wrote; local \
                 runs keep them with --keep or --on-failure shell",
                copy.workspace.name
            )
        })
    }
}

fn copies_dir(dir: &PodDir) -> PathBuf {
    dir.root().join(COPIES_DIR)
}

/// Removes the copies of an attempt without blocking other attempts. The backend reports errors when
/// it removes the rest.
pub async fn remove(dir: &PodDir) {
    let dir = copies_dir(dir);
    if ConfinedDir::open(&dir).is_ok() {
        let _ = remove_tree_async(&dir).await;
    }
}

fn is_remote_claim(machine: &MachineContext, volume: &Volume) -> bool {
    let claim = volume.persistent_volume_claim.as_ref();
    machine.visible_files == VisibleFiles::Copies
        && claim.is_some_and(|claim| !machine.claims.is_user_directory(&claim.claim_name))
}

async fn copy_workspace(
    attempt: &Attempt<'_>,
    machine: &MachineContext,
    workspace: &CopiedWorkspace,
    root: PathBuf,
    target: &Path,
) -> Result<(), Failure> {
    let CopiedWorkspace { name, sub_path, .. } = workspace;
    let is_remote = machine.visible_files == VisibleFiles::Copies;
    let job = CopyJob {
        is_user_directory: machine.policy.workspace_directories.contains(&root),
        root,
        sub_path: sub_path.into(),
        target: target.to_owned(),
        data_dir: attempt.options.data_dir.clone(),
    };
    let limits = if is_remote { REMOTE_LIMITS } else { CopyLimits::default() };
    let stop = attempt.cancel.stop.clone();
    attempt.sink.progress("copying the workspace", 0, 0);
    let copy = move || job.run(Copier::new(limits, &|| stop.is_cancelled()));
    let copied = tokio::task::spawn_blocking(copy).await.map_err(io::Error::other)?;
    attempt.sink.progress("", 0, 0);
    let copied = copied.map_err(|error| match error.kind() {
        _ if attempt.cancel.stop.is_cancelled() => Failure::Stopped,
        ErrorKind::StorageFull => Failure::disk_full(),
        _ => refusal(name, &error),
    })?;
    for warning in copied.warnings {
        attempt.sink.note(&format!("warning: workspace {name}: {warning}")).await;
    }
    Ok(())
}

struct CopyJob {
    /// The real path of the volume.
    root: PathBuf,
    sub_path: PathBuf,
    /// Whether the user of a local run has bound the volume. Its repository may then be outside.
    is_user_directory: bool,
    target: PathBuf,
    data_dir: PathBuf,
}

impl CopyJob {
    fn run(&self, copier: Copier<'_>) -> io::Result<CopiedFiles> {
        let CopyJob { root, target, data_dir, .. } = self;
        make_dir(target.parent().unwrap_or(target), 0o755)?;
        let found = ConfinedDir::open_without_links(root).and_then(|top| top.find(&self.sub_path));
        let source: &PathBuf = &match found {
            // No task has written to this claim or subdirectory yet.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return make_dir(target, 0o755).map(|()| CopiedFiles::default());
            }
            found => root.iter().chain(&found?.path).collect(),
        };
        let scope =
            if self.is_user_directory { Scope::Machine } else { Scope::Directory(root.clone()) };
        // Tenon's state directory, which contains the agent's, can be inside the project.
        let own = data_dir.ancestors().take(2).filter_map(|path| path.strip_prefix(source).ok());
        let own: Vec<&Path> = own.collect();
        let is_excluded = &mut |path: &Path, _: bool| own.contains(&path);
        CleanCopy { source, target, scope, is_excluded }.create(copier)
    }
}

fn refusal(workspace: &str, why: &dyn Display) -> Failure {
    let code = codes::WORKSPACE_CLEAN_COPY;
    Failure::Refused {
        reason: "CleanCopyFailed".to_owned(),
        message: format!("cannot create a clean copy of workspace {workspace:?}: {why} [{code}]"),
    }
}
