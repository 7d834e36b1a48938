//! Keeps the claims of `tenon run` usable for an ordinary user who changes the backend.
//!
//! Each backend stores the files of steps with other IDs: root in a step is root in Docker, but the
//! user in Tenon's own containers. A hidden file next to each claim names the backend that used it
//! last. When the backend changes, the files are *shared*: they get the user as their owner, and
//! steps of all users get the owner's permissions. Otherwise the files stay as the steps left them,
//! because programs such as pip and PostgreSQL check the owners.

#![expect(clippy::disallowed_methods, reason = "no container mounts the parent of a claim")]

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::lent::walk;
use tenon_images::SubordinateIds;
use tenon_proto::agent::v1::TaskInvocation;
use tenon_task::backend::{Backend, Sink};
use tenon_task::directories::{make_dir, remove_tree, user};
use tenon_task::entrypoint_binary;
use tenon_task::error::BackendError;
use tenon_task::lending::{blocking, run_directly};

use crate::codes;

/// The name of the only backend whose steps create files with arbitrary IDs of the machine.
const DOCKER: &str = "docker";
/// The name of the backend whose steps do not run on this machine.
const KUBERNETES: &str = "cluster";

/// Makes the claims of a task usable for a backend. If this fails, warns the user, because the task
/// may work anyway.
pub(crate) async fn prepare(backend: &dyn Backend, task: &TaskInvocation, sink: &dyn Sink) {
    // If root runs the steps, all backends use the IDs of the machine.
    let is_needed = user() != 0 && backend.name() != KUBERNETES;
    let Some(data_dir) = backend.data_dir().filter(|_| is_needed) else { return };
    for (name, path) in &task.claims {
        if let Err(error) = switch_backend(data_dir, Path::new(path), backend.name()).await {
            let what = format!("steps may be unable to write to the claim {name}");
            sink.note(&format!("warning: {what}: {}", error.message)).await;
        }
    }
}

/// Removes the directory of a claim, whichever backend has written its files. `data_dir` is the
/// directory of the local agent.
pub async fn remove(data_dir: &Path, claim: &Path) -> Result<(), BackendError> {
    let claim = &claim.canonicalize().map_err(failed)?;
    match remove_tree(claim) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            open_marker(claim).map_err(failed)?;
            share(data_dir, claim).await?;
            remove_tree(claim).map_err(failed)?;
        }
        removed => removed.map_err(failed)?,
    }
    remove_tree(&marker_path(claim)).map_err(failed)
}

async fn switch_backend(
    data_dir: &Path,
    claim: &Path,
    backend: &'static str,
) -> Result<(), BackendError> {
    let path = claim.to_owned();
    // Other tasks that use the claim wait until this function has closed the marker.
    let (marker, previous, has_changed) = blocking(move || {
        let (mut marker, mut previous) = (open_marker(&path)?, String::new());
        marker.lock()?;
        marker.read_to_string(&mut previous)?;
        let has_changed = match previous.as_str() {
            // The claim is new, or a release without markers has used it.
            "" => backend != DOCKER && has_files_of_docker(&path)?,
            previous => previous != backend,
        };
        Ok((marker, previous, has_changed))
    })
    .await?;
    if has_changed {
        share(data_dir, claim).await?;
    }
    if previous != backend {
        marker
            .set_len(0)
            .and_then(|()| marker.write_all_at(backend.as_bytes(), 0))
            .map_err(failed)?;
    }
    Ok(())
}

/// Returns the path of the file that names the last backend of a claim. Names of claims never start
/// with a dot.
fn marker_path(claim: &Path) -> PathBuf {
    claim.with_file_name(format!(".{}", claim.file_name().unwrap_or_default().display()))
}

fn open_marker(claim: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(marker_path(claim))
}

/// Returns whether a claim contains files that belong neither to the user nor to one of the user's
/// subordinate IDs.
fn has_files_of_docker(claim: &Path) -> io::Result<bool> {
    let (user, range) = (user(), SubordinateIds::detect().ok().map(|ids| ids.uids));
    let is_subordinate = |uid: u32| {
        range.is_some_and(|range| uid.checked_sub(range.start).is_some_and(|id| id < range.count))
    };
    let is_foreign = |uid: u32| uid != user && !is_subordinate(uid);
    if is_foreign(fs::metadata(claim)?.uid()) {
        return Ok(true);
    }
    let found = AtomicBool::new(false);
    walk(claim, &|file| {
        if is_foreign(file.metadata.uid()) {
            found.store(true, Ordering::Relaxed);
        }
        !found.load(Ordering::Relaxed)
    })?;
    Ok(found.into_inner())
}

/// Shares the files of a claim, with the first identity that may change all of them: the user, root
/// in a user namespace with the subordinate IDs, or root in Docker.
async fn share(data_dir: &Path, claim: &Path) -> Result<(), BackendError> {
    ConfinedDir::open_without_links(claim).map_err(failed)?;
    // Other users of the machine must not reach the shared files.
    claim.parent().map_or(Ok(()), |parent| make_dir(parent, 0o700)).map_err(failed)?;
    let program = entrypoint_binary::place(data_dir).map_err(failed)?.join("entrypoint");
    let marker = marker_path(claim);
    if run_directly(Command::new(&program), "share", claim, &marker).await {
        return Ok(());
    }
    if let Ok(namespace) = SubordinateIds::detect().and_then(|ids| ids.create_namespace()) {
        let mut as_root = Command::new(&program);
        namespace.enter_on_spawn(&mut as_root);
        if run_directly(as_root, "share", claim, &marker).await {
            return Ok(());
        }
    }
    let data_dir = data_dir.canonicalize().map_err(failed)?;
    let reason = match tenon_docker_backend::share_directory(&data_dir, claim, &marker).await {
        Ok(true) => return Ok(()),
        Ok(false) => "Docker cannot change their owner".to_owned(),
        Err(error) => format!("Docker is needed to change their owner ({})", error.message),
    };
    Err(failed(format!(
        "some files belong to other users, and {reason}; run `sudo chown -hR $(id -u):$(id -g) {}`",
        claim.display()
    )))
}

fn failed(reason: impl std::fmt::Display) -> BackendError {
    BackendError { code: codes::AGENT_LENT_DIRECTORY, message: reason.to_string() }
}
