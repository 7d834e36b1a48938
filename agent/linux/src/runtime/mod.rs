//! The container runtime of the backend `containers`. It adds images, user IDs, seccomp filters,
//! control groups and networks to the launchers of the host backend.
//!
//! Each attempt has a [`sandbox`] process, which holds the namespaces that its containers share.
//! The root file system of each container is an overlay of layers from the image store.

mod caches;
pub(super) mod checks;
mod connection;
pub(super) mod control_groups;
mod delegation;
mod images;
#[allow(clippy::disallowed_methods, reason = "steps cannot replace the files for names")]
mod network;
mod other_hierarchies;
mod request;
pub(super) mod sandbox;
mod seccomp;
mod system_calls;
pub(super) mod task;

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tenon_task::backend::{BackendOptions, Sink};
use tenon_task::directories::{make_dir, user};
use tenon_task::error::BackendError;
use tenon_task::lending::{LentDirectories, OwnershipHelper};
use tenon_task::pod::GroupedVolumes;

use connection::Connection;
use control_groups::Hierarchies;
use tenon_entrypoint::TaskUsers;
use tenon_images::{ImageStore, Ownership, StoreOptions, SubordinateIds, UserNamespace};

use crate::codes;

/// The ID that the kernel shows for a user who has no ID in the current user namespace.
const UNMAPPED_ID: u32 = 65_534;

/// The state that all attempts of the backend `containers` share.
pub struct Runtime {
    data_dir: PathBuf,
    launcher: PathBuf,
    store: ImageStore,
    ownership: Ownership,
    /// The user namespace with the subordinate IDs of the current user, if the user has such IDs.
    user_namespace: Option<UserNamespace>,
    control_groups: Hierarchies,
    pub(super) connection: Arc<Connection>,
    /// Whether the user was already told that the resource limits of a task have no effect.
    has_warned_of_limits: AtomicBool,
    pub(super) lending: LentDirectories,
}

/// A feature that this machine lacks, and how the user can add it.
#[derive(Clone, Debug)]
struct Limitation {
    /// The name of the feature, such as `network`.
    feature: &'static str,
    problem: String,
    remedy: String,
}

impl Runtime {
    /// Opens the image store, and detects the features of this machine. `launcher` is the path of
    /// the entrypoint program.
    pub fn open(options: &BackendOptions, launcher: PathBuf) -> Result<Runtime, BackendError> {
        let (ownership, user_namespace) = detect_ownership();
        let directory = options.images_dir.clone();
        let directory = directory.unwrap_or_else(|| options.data_dir.join("images"));
        let store = StoreOptions::from_environment()
            .and_then(|settings| ImageStore::open(&directory, ownership.clone(), settings))
            .map_err(|error| BackendError {
                code: error.code(),
                message: tenon_task::image_failure::describe_store_error(&error),
            })?;
        let control_groups = Hierarchies::detect();
        if let Some(limits) = control_groups.limitation().filter(|_| options.owner.is_agent()) {
            tracing::warn!("{}; {}", limits.problem, limits.remedy);
        }
        Ok(Runtime {
            data_dir: options.data_dir.clone(),
            launcher,
            store,
            ownership,
            user_namespace,
            control_groups,
            connection: Arc::new(Connection::detect(&options.data_dir)),
            has_warned_of_limits: AtomicBool::new(false),
            lending: LentDirectories::new(options),
        })
    }

    /// Returns whether steps can create files that belong to other users than the agent's.
    pub fn has_other_users(&self) -> bool {
        self.ownership != Ownership::SingleId
    }

    /// Returns the kind of user namespace for a task, depending on whether it needs its own.
    #[expect(clippy::disallowed_methods, reason = "a file of the kernel")]
    fn task_users(&self, has_own_users: bool) -> TaskUsers {
        // This directory belongs to the machine's root user, whatever ID that user has in the
        // agent's user namespace.
        let root_id = || std::fs::metadata("/proc/sys/kernel").map_or(0, |found| found.uid());
        // The root user of a namespace can switch to each ID that the namespace maps.
        let can_become = |id: u32| id == user() || user() == 0 && id != UNMAPPED_ID;
        if !has_own_users {
            TaskUsers::OfAgent
        } else if can_become(root_id()) {
            // With `TaskUsers::Nested`, root in the task could become the machine's root user, and
            // write to `/proc/sys`.
            TaskUsers::Shifted
        } else {
            TaskUsers::Nested
        }
    }

    /// Returns a command that runs the entrypoint program as the root user of the containers.
    fn command_as_root(&self) -> Command {
        let mut command = Command::new(&self.launcher);
        if let Some(namespace) = &self.user_namespace {
            namespace.enter_on_spawn(&mut command);
        }
        command
    }

    /// Deletes the content of a directory in which steps have created files with subordinate IDs.
    pub fn purge(&self, directory: &Path) -> io::Result<()> {
        if self.user_namespace.is_some() {
            // The caller notices if some files could not be removed.
            self.command_as_root().arg("purge").arg(directory).stdin(Stdio::null()).output()?;
        }
        Ok(())
    }

    /// Changes the group of a Pod's volumes to its `fsGroup`, as mapped in the containers' user
    /// namespace. This is only needed if the agent is not root. Warns the user if the volumes
    /// cannot be changed.
    async fn apply_fs_group(&self, grouped: &GroupedVolumes, sink: &dyn Sink) -> io::Result<()> {
        let group = match self.ownership {
            Ownership::Root => return Ok(()),
            Ownership::Subordinate(_) => grouped.group,
            Ownership::SingleId => rustix::process::getegid().as_raw(),
        };
        for (directory, read_only) in &grouped.volumes {
            let mut command = tokio::process::Command::from(self.command_as_root());
            command.arg("fs-group").arg(group.to_string()).arg(directory);
            let output = command.args(read_only.then_some("read-only")).output().await?;
            if !output.status.success() {
                let (group, why) = (grouped.group, String::from_utf8_lossy(&output.stderr));
                sink.note(&format!("warning: cannot apply fsGroup {group}: {}", why.trim())).await;
            }
        }
        Ok(())
    }

    /// Removes the control groups that killed launchers have left behind. Returns their number.
    pub fn remove_abandoned_control_groups(&self) -> usize {
        self.control_groups.remove_abandoned()
    }

    /// Tells the user about a feature that this machine lacks. A file in the agent's directory
    /// records the message, so that later runs do not repeat it.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    async fn notify_once(&self, limitation: &Limitation, sink: &dyn Sink) {
        let directory = self.data_dir.join("notices");
        let path = directory.join(limitation.feature);
        if path.exists() || make_dir(&directory, 0o700).and(File::create_new(path)).is_err() {
            return;
        }
        let message = format!("{}; {}", limitation.problem, limitation.remedy);
        tracing::info!("{message}");
        sink.note(&message).await;
    }
}

impl OwnershipHelper for Runtime {
    const ERROR_CODE: &'static str = codes::CONTAINERS_LENT_DIRECTORY;

    async fn run_helper(&self, what: &str, path: &Path, record: &Path) -> Result<bool, String> {
        let mut command = tokio::process::Command::from(self.command_as_root());
        let output = command.arg(what).arg(path).arg(record).stdin(Stdio::null()).output().await;
        output.map(|output| output.status.success()).map_err(|error| error.to_string())
    }
}

/// Determines which user IDs containers can use. Also returns the user namespace with the
/// subordinate IDs, if the current user has such IDs.
fn detect_ownership() -> (Ownership, Option<UserNamespace>) {
    if user() == 0 {
        return (Ownership::detect(), None);
    }
    match open_subordinate_ids() {
        Ok((ids, namespace)) => (Ownership::Subordinate(ids), Some(namespace)),
        Err(_) => (Ownership::SingleId, None),
    }
}

fn open_subordinate_ids() -> tenon_images::Result<(SubordinateIds, UserNamespace)> {
    let ids = SubordinateIds::detect()?;
    let namespace = ids.create_namespace()?;
    Ok((ids, namespace))
}
