//! Gives a task its own copy of a workspace, without the files that Git ignores
//! (`tenon.dev/clean-copy`).
//!
//! The copy is a view, which replaces the volume before the containers are planned. Cached directories,
//! inputs, artifacts and test reports therefore only see the copy. If it cannot be created, the task fails.

mod access;
mod original;

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::FILES_DIR;
use tenon_proto::agent::v1::TaskInvocation;
use tenon_proto::agent::v1::claim_use::{From, Kind};
use tenon_tekton::k8s::Volume;
use tenon_tekton::pod::Pod;
use tenon_tekton::pod::clean_copy::{CopiedWorkspace, all_mounts, find_workspace, requested_names};
use tenon_worktree::CopyLimits;
use tokio::task::spawn_blocking;

use crate::backend::BackendOptions;
use crate::cache_support::CacheSupport;
use crate::containers::Containers;
use crate::directories::{entries, make_dir};
use crate::failure::Failure;
use crate::pod::{
    self, MachineContext, PodDir, PodPlan, RemoteCopy, VisibleFiles, attempt_key, find_stored_files,
};
use crate::running_attempt::Attempt;
use crate::{codes, views};
use access::CopyAccess;
use original::{CopyRequest, Original};

/// The name of the subdirectory of an attempt that contains its copies.
pub(crate) const COPIES_DIR: &str = "copies";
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
    /// The real path of the original volume.
    root: PathBuf,
    files: PathBuf,
    /// False if a shell uses the copy of its task.
    is_new: bool,
    /// Whether the backend must fill the copy, because the agent has no access to the original.
    is_remote: bool,
    access: CopyAccess,
}

impl CleanCopies {
    /// Creates the copies that a Pod requests, adds them to `machine`, and makes their mounts in
    /// `pod` writable. For a shell, `earlier` is the directory of its task, whose copies it prefers.
    pub async fn create(
        containers: &impl Containers,
        task: &TaskInvocation,
        machine: &mut MachineContext,
        pod: &mut Pod,
        earlier: Option<&PodDir>,
    ) -> Result<CleanCopies, Failure> {
        let attempt = containers.attempt();
        let mut copies = CleanCopies::plan(machine, pod, |index| {
            let path_in = |dir: &PodDir| copies_dir(dir).join(index.to_string()).join(FILES_DIR);
            let kept = earlier.map(path_in).filter(|files| ConfinedDir::open(files).is_ok());
            kept.map_or_else(|| (path_in(&attempt.dir), true), |kept| (kept, false))
        })?;
        if copies.0.is_empty() {
            return Ok(copies);
        }
        let replaced = copies.replace_volumes(pod).into_owned();
        // The complete plan has the same error, with the name of the container.
        let outline = pod::outline(task, &replaced).unwrap_or_default();
        for copy in &mut copies.0 {
            if copy.is_remote {
                make_dir(&copy.files, 0o777)?;
                attempt.sink.note(REMOTE_CLAIM_NOTE).await;
            } else if copy.is_new {
                copy.access = CopyAccess::find(containers, &outline, &copy.volume).await?;
                copy.fill(attempt, task, machine, &replaced).await?;
            }
            copy.workspace.mounts(pod).for_each(|mount| mount.read_only = false);
        }
        Ok(copies)
    }

    /// Like [`CleanCopies::create`], with empty directories in `dir`, on which containers can be planned.
    pub fn create_empty(
        dir: &Path,
        machine: &mut MachineContext,
        pod: &mut Pod,
    ) -> Result<CleanCopies, Failure> {
        let copies = CleanCopies::plan(machine, pod, |index| (dir.join(index.to_string()), true))?;
        for copy in &copies.0 {
            make_dir(&copy.files, 0o755)?;
            copy.workspace.mounts(pod).for_each(|mount| mount.read_only = false);
        }
        Ok(copies)
    }

    /// `place` returns the directory for the copy with an index, and whether it is new.
    fn plan(
        machine: &mut MachineContext,
        pod: &Pod,
        place: impl Fn(usize) -> (PathBuf, bool),
    ) -> Result<CleanCopies, Failure> {
        let mut copies = CleanCopies::default();
        for (index, name) in requested_names(pod).into_iter().enumerate() {
            machine.policy.check(pod)?;
            let workspace = find_workspace(pod, name).map_err(|why| refusal(name, &why))?;
            let (files, is_new) = place(index);
            // Other volumes already belong to this attempt alone.
            let Some(root) = find_stored_files(machine, &workspace.volume)? else { continue };
            // Kubernetes allows no dots in the names of volumes.
            let volume = format!("clean-copy.{index}");
            machine.prepared_volumes.insert(volume.clone(), files.clone());
            let is_remote = is_remote_claim(machine, &workspace.volume);
            let access = CopyAccess::default();
            copies.0.push(WorkspaceCopy {
                workspace,
                volume,
                root,
                files,
                is_new,
                is_remote,
                access,
            });
        }
        Ok(copies)
    }

    /// Returns each copied workspace with the directory of its copy.
    pub fn originals(&self) -> impl Iterator<Item = (&CopiedWorkspace, &Path)> {
        self.0.iter().map(|copy| (&copy.workspace, &*copy.files))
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
            plan.remote_copies.extend(copy.is_remote.then(|| RemoteCopy {
                claim: copy.root.clone(),
                sub_path: copy.workspace.sub_path.clone(),
                target: copy.files.clone(),
            }));
            copy.access.change_owner(containers, plan, &copy.files).await?;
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

impl WorkspaceCopy {
    async fn fill(
        &self,
        attempt: &Attempt<'_>,
        task: &TaskInvocation,
        machine: &MachineContext,
        pod: &Pod,
    ) -> Result<(), Failure> {
        let CopiedWorkspace { name, sub_path, volume, .. } = &self.workspace;
        let is_remote = machine.visible_files == VisibleFiles::Copies;
        let original = Original {
            root: self.root.clone(),
            sub_path: sub_path.into(),
            is_user_directory: machine.policy.workspace_directories.contains(&self.root),
            snapshot: find_snapshot(attempt, task, volume),
            data_dir: attempt.options.data_dir.clone(),
            limits: if is_remote { REMOTE_LIMITS } else { CopyLimits::default() },
        };
        // The path of a claim differs in each run.
        let project = original.is_user_directory.then_some(&self.root);
        let views = &attempt.options.views;
        let request = CopyRequest {
            pool: views.pool(),
            family: views::family(task, pod, &format!("clean copy {project:?} {sub_path}")),
            access: self.access.of_view,
            allows_overlay: views.allows_overlay(pod).await,
            options: tenon_blobs::Options { sync: false, ..Default::default() },
            target: self.files.clone(),
        };
        let (stop, cancel) = (&attempt.cancel.stop, request.options.cancel.clone());
        attempt.sink.progress("copying the workspace", 0, 0);
        let mut work = spawn_blocking(move || original.provide(&request));
        let provided = match stop.run_until_cancelled(&mut work).await {
            Some(provided) => provided,
            None => {
                cancel.store(true, Ordering::Relaxed);
                work.await
            }
        };
        attempt.sink.progress("", 0, 0);
        let warnings = provided.map_err(io::Error::other)?.map_err(|error| match error.kind() {
            _ if stop.is_cancelled() => Failure::Stopped,
            ErrorKind::StorageFull => Failure::disk_full(),
            _ => refusal(name, &error),
        })?;
        for warning in warnings {
            attempt.sink.note(&format!("warning: workspace {name}: {warning}")).await;
        }
        Ok(())
    }
}

/// Returns the snapshot of which a volume is a read-only copy.
fn find_snapshot(attempt: &Attempt<'_>, task: &TaskInvocation, volume: &Volume) -> Option<String> {
    // A shell can have other files than its task had.
    let is_task = attempt.key == attempt_key(&attempt.id);
    let claim = &volume.persistent_volume_claim.as_ref().filter(|_| is_task)?.claim_name;
    let used = task.claim_uses.iter().find(|used| used.name == *claim)?;
    match &used.from {
        Some(From::Snapshot(id)) if used.kind() == Kind::Copy && !used.save => Some(id.clone()),
        _ => None,
    }
}

fn copies_dir(dir: &PodDir) -> PathBuf {
    dir.root().join(COPIES_DIR)
}

/// Returns the parent of the files of each copy in an attempt's directory.
fn list_copies(dir: &PodDir) -> Vec<PathBuf> {
    entries(&copies_dir(dir)).unwrap_or_default().iter().map(|entry| entry.path()).collect()
}

/// Fails if a restarted agent no longer sees the files that the steps of an attempt have written.
pub fn check_after_restart(attempt: &Attempt<'_>) -> Result<(), Failure> {
    let pool = attempt.options.views.pool();
    if list_copies(&attempt.dir).iter().any(|copy| pool.open(&copy.join(FILES_DIR)).is_err()) {
        return Err(Failure::lost_after_restart("its clean copy is no longer mounted"));
    }
    Ok(())
}

/// Returns the copies of an attempt to the pool. The backend removes the rest with the attempt's
/// directory, and reports errors then.
pub async fn release(options: &BackendOptions, backend: Option<&dyn CacheSupport>, dir: &PodDir) {
    for copy in list_copies(dir) {
        let release = async || {
            let (pool, files) = (options.views.pool(), copy.join(FILES_DIR));
            matches!(spawn_blocking(move || pool.release(&files)).await, Ok(Ok(())))
        };
        if !release().await
            && let Some(backend) = backend
            && access::take_back(backend, &options.data_dir, &copy).await
        {
            release().await;
        }
    }
}

fn is_remote_claim(machine: &MachineContext, volume: &Volume) -> bool {
    let claim = volume.persistent_volume_claim.as_ref();
    machine.visible_files == VisibleFiles::Copies
        && claim.is_some_and(|claim| !machine.claims.is_user_directory(&claim.claim_name))
}

fn refusal(workspace: &str, why: &dyn Display) -> Failure {
    let code = codes::WORKSPACE_CLEAN_COPY;
    Failure::Refused {
        reason: "CleanCopyFailed".to_owned(),
        message: format!("cannot create a clean copy of workspace {workspace:?}: {why} [{code}]"),
    }
}
