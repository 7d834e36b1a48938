//! Connects attempts with the agent's pool of trees: which trees an attempt may reuse, and whether its
//! views can be overlays.
//!
//! Without an overlay, a view is a tree that the pool has lent, so `false` is always a safe answer.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tenon_blobs::SnapshotIndex;
use tenon_confined::{SelectedContent, SelectedEntry, Selection};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_tekton::k8s::SecurityContext;
use tenon_tekton::pod::clean_copy::all_mounts;
use tenon_tekton::pod::{HostPermission, Pod, capability};
use tenon_views::{Access, Pool, Request, Source};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

use crate::directories::{unique_number, user};
use crate::owner::Owner;
use crate::pod::{PodDir, runs_dir};

/// The name of the pool's directory in the data directory of an agent.
const POOL_DIR: &str = "views";
const REPOSITORY_LABEL: &str = "pipelinesascode.tekton.dev/repository";
const PROBE_NAME: &str = "probe";

/// The ability of a backend's containers to use the overlays that the agent mounts.
#[derive(Clone, Debug, Default)]
pub enum OverlaySupport {
    #[default]
    Never,
    Always,
    /// Another process creates the containers, and may have other mounts than the agent. It gets a
    /// single file as a hard link, which cannot leave an overlay.
    IfVisible(Arc<dyn FileCheck>),
}

/// Checks whether the process that creates containers finds a file.
pub trait FileCheck: Debug + Send + Sync {
    fn is_visible<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, bool>;
}

/// The views of one backend. Clones share the result of the probe.
#[derive(Clone, Debug, Default)]
pub struct Views {
    data_dir: PathBuf,
    keeps_files: bool,
    support: OverlaySupport,
    is_visible: Arc<OnceCell<bool>>,
}

impl Views {
    pub fn new(
        data_dir: &Path,
        owner: &Owner,
        keeps_files: bool,
        support: OverlaySupport,
    ) -> Views {
        let can_mount =
            user() == 0 && !keeps_files && (!owner.is_agent() || mounts_outlive_process());
        let support = if can_mount { support } else { OverlaySupport::Never };
        Views { data_dir: data_dir.to_owned(), keeps_files, support, is_visible: Arc::default() }
    }

    pub fn pool(&self) -> Pool {
        pool(&self.data_dir)
    }

    /// Returns whether the directories of attempts stay for inspection.
    pub fn keeps_files(&self) -> bool {
        self.keeps_files
    }

    /// Returns whether the steps of a Pod work on an overlay as on an ordinary directory. The pool
    /// checks the kernel and the file system itself.
    pub async fn allows_overlay(&self, pod: &Pod) -> bool {
        match &self.support {
            _ if needs_plain_directories(pod) => false,
            OverlaySupport::Never => false,
            OverlaySupport::Always => true,
            OverlaySupport::IfVisible(_) if mounts_part_of_workspace(pod) => false,
            OverlaySupport::IfVisible(check) => {
                let probed = self.is_visible.get_or_try_init(|| self.probe(&**check)).await;
                probed
                    .inspect_err(|error| tracing::debug!(%error, "cannot test overlays"))
                    .is_ok_and(|is| *is)
            }
        }
    }

    /// Deletes the trees that exceed the limits of the pool, and the files that steps have left.
    pub async fn clean_up(&self) {
        let pool = self.pool();
        if let Ok(Err(error)) = spawn_blocking(move || pool.clean_up()).await {
            tracing::warn!(%error, "cannot delete the unused files of workspaces");
        }
    }

    /// Mounts an overlay, and asks for a file in it.
    async fn probe(&self, check: &dyn FileCheck) -> io::Result<bool> {
        // If this process is killed, the next one removes the directory like that of an attempt.
        let key = format!("{PROBE_NAME}-{}-{}", std::process::id(), unique_number());
        let dir = PodDir::create(&self.data_dir, &key, &Owner::Process)?;
        let view = dir.root().join(PROBE_NAME);
        let (pool, target) = (self.pool(), view.clone());
        let is_overlay = spawn_blocking(move || provide_probe(&pool, &target)).await;
        let is_overlay = is_overlay.map_err(io::Error::other).flatten();
        let is_visible =
            matches!(is_overlay, Ok(true)) && check.is_visible(&view.join(PROBE_NAME)).await;
        self.pool().release(&view).map_err(io::Error::other)?;
        dir.remove()?;
        is_overlay.map(|_| is_visible)
    }
}

/// Returns the pool in the data directory of an agent or of local runs.
pub fn pool(data_dir: &Path) -> Pool {
    Pool::new(data_dir.join(POOL_DIR))
}

/// Returns the family of the trees that an attempt may reuse. Namespaces and origins share no trees,
/// because a step can change a file without a trace through a memory map, or keep it open. `kind`
/// separates trees with unrelated files, such as those of two local directories.
pub fn family(task: &TaskInvocation, pod: &Pod, kind: &str) -> String {
    let repository = pod.labels.get(REPOSITORY_LABEL);
    // Coordinators of generation 17 send no `tree_scope`, and only tell forks from other runs.
    let scopes = [&task.tree_scope, &task.git_mirror_scope];
    serde_json::json!([pod.namespace, scopes, repository, kind]).to_string()
}

/// Returns the index from the last save or restore of a claim's directory, or `None` for any other
/// directory.
pub(crate) fn load_index_of_claim(data_dir: &Path, directory: &Path) -> Option<SnapshotIndex> {
    let run = directory.parent()?.parent()?;
    // Steps can write to the parents of a directory inside of a claim.
    if run.parent()? != runs_dir(data_dir) {
        return None;
    }
    let view = pool(data_dir).open(directory).ok().flatten();
    let name = format!("{}.index", directory.file_name()?.to_str()?);
    view.map_or_else(|| SnapshotIndex::load(&run.join("workspaces").join(name)), |it| it.index())
}

/// Creates a view with one file, and returns whether it is an overlay.
fn provide_probe(pool: &Pool, target: &Path) -> io::Result<bool> {
    let content = SelectedContent::Generated(Vec::new());
    let file =
        SelectedEntry { mode: 0o644, content, ..SelectedEntry::directory(PROBE_NAME.into()) };
    let selection = Selection { root: PathBuf::from("/"), entries: vec![file] };
    let request = Request {
        family: PROBE_NAME,
        source: Source::Selection(&selection),
        access: Access::default(),
        allows_overlay: true,
        options: &tenon_blobs::Options { sync: false, ..Default::default() },
    };
    Ok(pool.provide(&request, target).map_err(io::Error::other)?.is_overlay())
}

/// An overlay cannot be mounted with other IDs, and cannot hold the layers of another overlay, such as
/// those of an image builder. `fsGroup` changes every file, which would copy them all.
fn needs_plain_directories(pod: &Pod) -> bool {
    let may_mount = |permission: &HostPermission| {
        use HostPermission::{Capability, Privileged, Unconfined};
        matches!(permission, Privileged | Unconfined | Capability(_))
    };
    let builds_images = |context: &SecurityContext| {
        context.capabilities.iter().flat_map(|it| &it.add).any(|name| capability(name) == "SETFCAP")
    };
    let of_steps = pod.steps.iter().map(|step| step.security_context.as_ref());
    let of_sidecars = pod.sidecars.iter().map(|sidecar| sidecar.security_context.as_ref());
    pod.own_users
        || pod.security_context.as_ref().is_some_and(|context| context.fs_group.is_some())
        || pod.required_permissions().iter().any(may_mount)
        || of_steps.chain(of_sidecars).flatten().any(builds_images)
}

/// Returns whether a container mounts a `subPath` of a claim or a directory, which can be a file.
fn mounts_part_of_workspace(pod: &Pod) -> bool {
    let workspaces =
        pod.volumes.iter().filter(|it| it.persistent_volume_claim.is_some() || it.csi.is_some());
    let names: Vec<&String> = workspaces.map(|volume| &volume.name).collect();
    all_mounts(pod).any(|mount| {
        !(mount.sub_path.is_empty() && mount.sub_path_expr.is_empty())
            && names.contains(&&mount.name)
    })
}

/// Returns whether a restarted agent would find the mounts of this one. systemd gives each process of a
/// service with settings such as `ProtectSystem=` its own mount namespace.
#[expect(clippy::disallowed_methods, reason = "files of the kernel")]
fn mounts_outlive_process() -> bool {
    let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    // The first process of a container has no parent, and its steps end with it.
    rustix::process::getppid()
        .is_none_or(|parent| namespace(&parent.as_raw_nonzero().to_string()) == namespace("self"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tasks_that_mount_or_change_all_owners_get_no_overlay() {
        let step = |context| json!({"steps": [{"name": "s", "securityContext": context}]});
        for (pod, expected) in [
            (step(json!({"runAsUser": 1000, "capabilities": {"add": ["CHOWN"]}})), false),
            (json!({"hostNetwork": true}), false),
            (step(json!({"privileged": true})), true),
            (step(json!({"capabilities": {"add": ["SYS_ADMIN"]}})), true),
            (step(json!({"capabilities": {"add": ["CAP_SETFCAP"]}})), true),
            (step(json!({"seccompProfile": {"type": "Unconfined"}})), true),
            (json!({"sidecars": [{"name": "s", "securityContext": {"privileged": true}}]}), true),
            (json!({"securityContext": {"fsGroup": 2000}}), true),
            (json!({"ownUsers": true}), true),
        ] {
            let parsed: Pod = serde_json::from_value(pod.clone()).unwrap();
            assert_eq!(needs_plain_directories(&parsed), expected, "{pod}");
        }
    }

    #[test]
    fn namespaces_and_origins_have_their_own_families() {
        let of = |namespace: &str, scope: &str| {
            let task = TaskInvocation { tree_scope: scope.to_owned(), ..Default::default() };
            family(&task, &Pod { namespace: namespace.to_owned(), ..Pod::default() }, "kind")
        };
        assert_eq!(of("a", "main"), of("a", "main"));
        assert!(of("a", "main") != of("b", "main") && of("a", "main") != of("a", "topic"));
    }
}
