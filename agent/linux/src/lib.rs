//! The backends `host` and `containers`, which run attempts without a container engine.
//!
//! Each step and sidecar is a process tree with its own mount, PID, IPC and UTS namespaces. If the
//! agent does not run as root, it also has its own user namespace. The launcher, which is part of
//! the embedded entrypoint program, creates these namespaces.
//!
//! On the backend `containers`, steps run in their images, with the isolation that [`runtime`] adds.
//!
//! On the host backend, steps see the files of the machine read-only.
//! `/tekton` and `/workspace` belong to the attempt.
//! `/tmp`, `/var/tmp`, `/dev/shm` and the home directory are private and initially empty. Steps can
//! create other top-level paths, which nobody else sees. The network is that of the machine: steps
//! reach sidecars on localhost, but two attempts cannot use the same port at the same time. Images
//! and resource limits are ignored.
//!
//! In a cluster, containers continue to run if the agent dies. The launchers are recorded in files,
//! and a restarted agent continues the attempts. With `tenon run`, a launcher kills its container
//! as soon as the `tenon` process ends, which it notices through a closed pipe.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests control their own files"))]

mod attempt;
pub mod codes;
mod freeze;
mod launch_request;
mod launcher;
mod launcher_files;
mod oom_kills;
mod runtime;
mod shell;
mod sidecar;

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};

use tenon_task::backend::{Backend, BackendOptions, Sink};
use tenon_task::cache_support::CacheSupport;
use tenon_task::cancel::Cancel;
use tenon_task::clean_copy;
use tenon_task::directories::{check_mount_options, make_dir, remove_tree, remove_tree_async};
use tenon_task::entrypoint_binary;
use tenon_task::error::BackendError;
use tenon_task::health::Health;
use tenon_task::housekeeping::orphans::Orphans;
use tenon_task::housekeeping::{DataInUse, claims as claims_of};
use tenon_task::image_check::ImageUnavailable;
use tenon_task::owner::{disown_directory, own_directory};
use tenon_task::pod::{PodDir, RecoveredWork, attempt_key, claims, runs_dir};
use tenon_task::record::Mark;
use tenon_task::runner::{self, open_shell, shell_options};
use tenon_task::self_check::test_options;
use tenon_task::shell::{ShellRequest, Streams};
use tenon_task::views::{OverlaySupport, Views};

use attempt::HostContainers;
use futures_util::future::BoxFuture;
use rustix::process::geteuid;
use tenon_entrypoint::{Launch, ShiftedHost};
use tenon_proto::agent::v1::{AttemptId, RunSpec, TaskInvocation, ended};

pub use freeze::freeze_all;
use runtime::Runtime;
pub use runtime::checks::{checks as check_containers, probe as probe_containers};

/// The note for the first task of the host backend.
pub const IMAGES_IGNORED_NOTE: &str =
    "host backend: images are ignored, and steps use the programs of this machine";

/// The backend that runs attempts as processes of this machine.
pub struct HostBackend {
    options: BackendOptions,
    entrypoint_dir: PathBuf,
    /// Whether the user was already told that this backend ignores the images of steps.
    has_warned: AtomicBool,
    /// Whether each task gets a warning that its images are ignored.
    warns_each_task: bool,
    orphans: Mutex<Orphans>,
    /// The runtime that runs steps in their images, or `None` on the host backend.
    runtime: Option<Runtime>,
    /// Whether steps on the host run in a user namespace that has no rights on the machine.
    shifts_ids: bool,
    health: Health,
}

impl HostBackend {
    /// Creates the host backend, and prepares the agent's directory. Does not check whether the
    /// kernel allows containers. [`probe`] makes this check.
    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    pub fn new(mut options: BackendOptions) -> Result<HostBackend, BackendError> {
        let fail = |error: std::io::Error| BackendError {
            code: codes::AGENT_DATA_DIR,
            message: format!(
                "cannot write to the agent's directory {}: {error}",
                options.data_dir.display()
            ),
        };
        let entrypoint_dir = entrypoint_binary::place(&options.data_dir).map_err(fail)?;
        options.data_dir = fs::canonicalize(&options.data_dir).map_err(fail)?;
        check_mount_options(&entrypoint_dir)?;
        options.views =
            Views::new(&options.data_dir, &options.owner, options.keep, OverlaySupport::Always);
        Ok(HostBackend {
            options,
            entrypoint_dir,
            has_warned: AtomicBool::new(false),
            warns_each_task: false,
            orphans: Mutex::default(),
            runtime: None,
            shifts_ids: false,
            health: Health::default(),
        })
    }

    /// Makes each task warn that its images are ignored. Use this if `--host-fallback` has
    /// selected the host backend for an agent.
    pub fn warning_each_task(self) -> HostBackend {
        HostBackend { warns_each_task: true, ..self }
    }

    /// Creates a host backend whose steps have only the rights of an unprivileged user on the
    /// machine. The agent must be root. Fails if the kernel or the file system does not support this.
    pub fn unprivileged(options: BackendOptions) -> Result<HostBackend, BackendError> {
        let mut backend = HostBackend::new(options)?;
        let BackendOptions { data_dir, owner, keep, views, .. } = &mut backend.options;
        // These steps get their volumes as ID-mapped mounts, which an overlay does not support.
        *views = Views::new(data_dir, owner, *keep, OverlaySupport::Never);
        make_dir(data_dir, 0o700).map_err(|error| BackendError {
            code: codes::AGENT_DATA_DIR,
            message: format!("cannot make {} private: {error}", data_dir.display()),
        })?;
        try_container(data_dir, codes::HOST_FORBIDDEN, None, |launch| {
            launch.shifted_host = Some(ShiftedHost::default());
            launch.mounts.push(launch_request::bind("/workspace", launch.root.clone(), false));
            Ok(())
        })?;
        Ok(HostBackend { shifts_ids: true, ..backend })
    }

    /// Creates the backend `containers`, which runs steps in their images. Does not check whether
    /// the kernel allows this. [`probe_containers`] makes this check.
    pub fn with_images(options: BackendOptions) -> Result<HostBackend, BackendError> {
        let mut backend = HostBackend::new(options)?;
        let runtime = Runtime::open(&backend.options, backend.launcher())?;
        backend.options.connection_check = Some(runtime.connection.clone());
        Ok(HostBackend { runtime: Some(runtime), ..backend })
    }

    /// Removes a directory tree, even if steps have created files in it as other users.
    async fn remove_tree(&self, path: &Path) -> io::Result<()> {
        match (remove_tree_async(path).await, self.cache_support()) {
            (Err(error), Some(support)) if error.kind() == io::ErrorKind::PermissionDenied => {
                support.remove_tree(path).await
            }
            (removed, _) => removed,
        }
    }

    /// Like [`HostBackend::remove_tree`], but blocks the thread.
    fn remove_tree_blocking(&self, path: &Path) -> io::Result<()> {
        match (remove_tree(path), &self.runtime) {
            (Err(error), Some(runtime)) if error.kind() == io::ErrorKind::PermissionDenied => {
                runtime.purge(path).and_then(|()| remove_tree(path))
            }
            (removed, _) => removed,
        }
    }

    /// Removes the directories of an attempt. The one on the disk is removed last, because it
    /// records that the attempt was started here.
    async fn remove_attempt(&self, dir: &PodDir) -> io::Result<()> {
        self.remove_tree(dir.private()).await?;
        self.remove_tree(dir.root()).await
    }

    /// Returns the container runtime, but only if its steps can create files owned by users other
    /// than the agent's user.
    fn runtime_with_users(&self) -> Option<&Runtime> {
        self.runtime.as_ref().filter(|runtime| runtime.has_other_users())
    }

    fn runs_dir(&self) -> PathBuf {
        runs_dir(&self.options.data_dir)
    }

    fn run_dir(&self, run_id: &str) -> PathBuf {
        self.runs_dir().join(run_id)
    }

    fn launcher(&self) -> PathBuf {
        self.entrypoint_dir.join("entrypoint")
    }
}

/// Checks whether the current user can run steps without a container engine, by starting an empty
/// container. The error contains the reason and a suggestion.
pub fn probe(data_dir: &Path) -> Result<(), BackendError> {
    try_container(data_dir, codes::HOST_FORBIDDEN, None, |_| Ok(()))
}

/// Starts a container that does nothing. `configure` can change its request. If the container
/// fails, the error has the given code and the message of the launcher. The container joins the
/// namespaces of `sandbox`, which has the form `PID:START_TIME`.
#[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
fn try_container(
    data_dir: &Path,
    code: &'static str,
    sandbox: Option<&str>,
    configure: impl FnOnce(&mut Launch) -> io::Result<()>,
) -> Result<(), BackendError> {
    let fail = |message: String| BackendError { code, message };
    let io = |error: io::Error| fail(format!("cannot start a test container: {error}"));
    let entrypoint_dir = entrypoint_binary::place(data_dir).map_err(io)?;
    check_mount_options(&entrypoint_dir)?;
    let root =
        fs::canonicalize(data_dir).map_err(io)?.join(format!("probe-{}", std::process::id()));
    make_dir(&root, 0o700).map_err(io)?;
    let result = try_launch(&entrypoint_dir, &root.join("root"), sandbox, configure);
    let _ = remove_tree(&root);
    let output = result.map_err(io)?;
    if output.status.success() {
        return Ok(());
    }
    Err(fail(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

fn try_launch(
    entrypoint_dir: &Path,
    root: &Path,
    sandbox: Option<&str>,
    configure: impl FnOnce(&mut Launch) -> io::Result<()>,
) -> io::Result<std::process::Output> {
    make_dir(root, 0o700)?;
    let bin = launch_request::path_to_text(entrypoint_dir)?;
    let mut launch = Launch {
        user_namespace: !geteuid().is_root(),
        root: launch_request::path_to_text(root)?,
        mounts: vec![launch_request::bind("/tekton/bin", bin, true)],
        argv: vec![tenon_task::pod::ENTRYPOINT.to_owned(), "purge".to_owned(), "/tmp".to_owned()],
        ..Launch::default()
    };
    configure(&mut launch)?;
    let mut child = Command::new(entrypoint_dir.join("entrypoint"))
        .arg("launch")
        .args(sandbox)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // The pipe stays open until the launcher has ended, because closing it kills the container.
    let mut stdin = child.stdin.take();
    if let Some(stdin) = &mut stdin {
        stdin.write_all(&launch.encode())?;
    }
    child.wait_with_output()
}

impl Backend for HostBackend {
    fn name(&self) -> &'static str {
        if self.runtime.is_some() { "containers" } else { "host" }
    }

    fn data_dir(&self) -> Option<&Path> {
        Some(&self.options.data_dir)
    }

    fn views(&self) -> Option<&Views> {
        Some(&self.options.views)
    }

    fn cache_support(&self) -> Option<&dyn CacheSupport> {
        self.runtime.as_ref().map(|runtime| runtime as &dyn CacheSupport)
    }

    fn can_limit_hosts(&self) -> bool {
        self.runtime.is_some()
    }

    fn prepare<'a>(&'a self, run: &'a RunSpec) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move { own_directory(&self.run_dir(&run.run_id), &self.options.owner) })
    }

    fn run_task<'a>(
        &'a self,
        task: &'a TaskInvocation,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, ended::Outcome> {
        let make = |attempt| HostContainers::new(self, attempt);
        Box::pin(async move {
            let outcome = runner::run(&self.options, task, sink, cancel, make).await;
            self.health.observe(&outcome);
            outcome
        })
    }

    fn run_test_task<'a>(
        &'a self,
        task: &'a TaskInvocation,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> Option<BoxFuture<'a, ended::Outcome>> {
        let attempt = task.attempt.as_ref()?;
        Some(Box::pin(async move {
            let options = test_options(&self.options);
            let make = |attempt| HostContainers::new(self, attempt);
            let outcome = runner::run(&options, task, sink, cancel, make).await;
            let removal = async {
                self.remove_attempt(&PodDir::of(&options.data_dir, &attempt_key(attempt))?).await?;
                self.remove_tree(&self.run_dir(&attempt.run_id)).await
            };
            if let Err(error) = removal.await {
                tracing::warn!(%error, "cannot remove the files of the self-check");
            }
            outcome
        }))
    }

    fn health(&self) -> Health {
        self.health.clone()
    }

    fn shell<'a>(
        &'a self,
        task: &'a TaskInvocation,
        order: &'a ShellRequest,
        streams: Streams,
        sink: &'a dyn Sink,
    ) -> BoxFuture<'a, Result<i32, BackendError>> {
        Box::pin(async move {
            let options = shell_options(&self.options);
            let make = |attempt| HostContainers::new(self, attempt);
            let (again, code) = open_shell(&options, task, order, streams, sink, make).await?;
            clean_copy::release(&self.options, self.cache_support(), &again.dir).await;
            let claims = match again.claims.as_deref() {
                Some(claims) => self.remove_tree(claims).await,
                None => Ok(()),
            };
            if let Err(error) = self.remove_attempt(&again.dir).await.and(claims) {
                tracing::warn!(%error, "cannot remove the directory of a shell");
            }
            code
        })
    }

    fn recovered_work(&self) -> BoxFuture<'_, Result<RecoveredWork, BackendError>> {
        Box::pin(async move { PodDir::left(&self.options.data_dir, &self.options.owner) })
    }

    fn adopt<'a>(
        &'a self,
        attempt: &'a AttemptId,
        marks: &'a BTreeMap<u32, Mark>,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, ended::Outcome> {
        let make = |attempt| HostContainers::new(self, attempt);
        Box::pin(runner::adopt(&self.options, attempt, marks, sink, cancel, make))
    }

    fn count_writing_attempts(&self) -> Option<u64> {
        Some(self.options.writing_attempts.count())
    }

    fn lend(&self, directories: Vec<PathBuf>) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let Some(runtime) = self.runtime_with_users() else { return Ok(()) };
            runtime.lending.record_directories(runtime, directories).await
        })
    }

    fn take_back(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let Some(runtime) = self.runtime_with_users() else { return Ok(()) };
            runtime.lending.restore_ownership(runtime, true).await
        })
    }

    fn take_back_directory<'a>(
        &'a self,
        directory: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let Some(runtime) = self.runtime_with_users() else { return Ok(()) };
            runtime.lending.restore_directory(runtime, directory).await
        })
    }

    fn images(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move { self.runtime.as_ref().map(Runtime::image_names).unwrap_or_default() })
    }

    fn fetch_image<'a>(
        &'a self,
        image: &'a str,
        pull_configs: &'a [Vec<u8>],
        sink: &'a dyn Sink,
    ) -> BoxFuture<'a, Result<(), ImageUnavailable>> {
        Box::pin(async move {
            let Some(runtime) = &self.runtime else { return Ok(()) };
            runtime.fetch_image(&self.options, image, pull_configs, sink).await
        })
    }

    fn thaw<'a>(&'a self, attempt: &'a AttemptId) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            if let Ok(dir) = PodDir::of(&self.options.data_dir, &attempt_key(attempt)) {
                freeze::thaw(dir.root());
            }
            Ok(())
        })
    }

    fn forget<'a>(&'a self, attempt: &'a AttemptId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let dir = match PodDir::of(&self.options.data_dir, &attempt_key(attempt)) {
                Ok(dir) => dir,
                Err(error) => {
                    return tracing::warn!(%error, "cannot access the directory of an attempt");
                }
            };
            // Containers can still be running if the agent has failed during the attempt.
            launcher_files::kill_all(dir.root()).await;
            if self.options.keep {
                return;
            }
            tenon_task::inputs::remove_views(&self.options, &dir).await;
            clean_copy::release(&self.options, self.cache_support(), &dir).await;
            if let Err(error) = self.remove_attempt(&dir).await {
                tracing::warn!(%error, "cannot remove the directory of an attempt");
            }
        })
    }

    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    fn cleanup<'a>(
        &'a self,
        run_id: &'a str,
        keep_claims: bool,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            self.options.views.clean_up().await;
            let dir = self.run_dir(run_id);
            if self.options.keep || keep_claims && claims::of_run(&dir).is_dir() {
                disown_directory(&dir);
                return Ok(());
            }
            self.remove_tree(&dir).await.map_err(|error| BackendError {
                code: codes::INFRA_AGENT_FILES,
                message: format!("cannot remove {}: {error}", dir.display()),
            })
        })
    }

    fn run_housekeeping<'a>(&'a self, needed: &'a DataInUse) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let mut done = Vec::new();
            let keys = PodDir::keys(&self.options.data_dir, &self.options.owner);
            let orphans = {
                let mut orphans = self.orphans.lock().unwrap_or_else(PoisonError::into_inner);
                orphans.find(keys, &needed.attempts)
            };
            for key in orphans {
                let dir = PodDir::of(&self.options.data_dir, &key);
                // If containers are still running, they are killed now, and the directory is
                // removed in the next pass.
                let gone = match dir {
                    Ok(dir) if launcher_files::kill(dir.root()) => self.remove_attempt(&dir).await,
                    other => other.map(drop),
                };
                match gone {
                    Ok(()) => done.push(format!("removed the files of the unknown attempt {key}")),
                    Err(error) => {
                        tracing::warn!(
                            %key, %error,
                            "cannot remove the files of an unknown attempt"
                        );
                    }
                }
            }
            if let Some(runtime) = &self.runtime {
                runtime.remove_abandoned_control_groups();
            }
            let keep = self.options.house.keep_claims;
            for dir in claims_of::removable_claims(self.runs_dir(), needed, keep).await {
                match self.remove_tree(&dir).await {
                    Ok(()) => {
                        done.push(format!("removed unused claims: {}", dir.display()));
                    }
                    Err(error) => {
                        tracing::warn!(
                            path = %dir.display(), %error,
                            "cannot remove unused claims"
                        );
                    }
                }
            }
            done
        })
    }

    fn disk_paths(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        Box::pin(async move { vec![self.options.data_dir.clone()] })
    }

    fn reap(&self) -> BoxFuture<'_, Result<usize, BackendError>> {
        Box::pin(async move {
            let (data_dir, me) = (&self.options.data_dir, &self.options.owner);
            for root in PodDir::abandoned(data_dir, me) {
                launcher_files::kill_all(&root).await;
            }
            let groups = self.runtime.as_ref().map_or(0, Runtime::remove_abandoned_control_groups);
            Ok(groups + PodDir::reap_with(data_dir, me, &|path| self.remove_tree_blocking(path)))
        })
    }
}
