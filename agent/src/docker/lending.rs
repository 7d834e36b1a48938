//! Gives steps write access to directories of the user, and restores the ownership afterwards.
//!
//! Steps can run as any user ID. The user who runs `tenon` is usually not root, and can neither
//! grant access to others nor change the owner of their files. A helper container that runs as root
//! does both ([`tenon_entrypoint::lent`]).
//!
//! For each directory, a file in the agent's `lent/` directory records the original state. It
//! exists from before the first step until the ownership is restored. If the process is killed, the
//! next one restores the ownership.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, MountBindOptions};
use tenon_entrypoint::lent::{GROUP, GROUP_VARIABLE, LentDirectory};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::helper::{self, HelperTask};
use super::images::Image;
use super::remote::image;
use super::user_mapping::UserMapping;
use super::{DockerBackend, error};
use crate::backend::{BackendError, Sink};
use crate::owner::is_dead;
use crate::pod::{ContainerPlan, PodPlan, entries, make_dir, unique_number, user};

/// The path in the helper container of the directory whose owner it changes.
const DIRECTORY_MOUNT: &str = "/tekton/lent";
/// The path in the helper container of the file that records the original state of the directory.
const RECORD_MOUNT: &str = "/tekton/note";

/// The directories of the user that steps can currently write to, with the files that record their
/// original state.
#[derive(Default)]
pub struct LentDirectories(Mutex<Vec<(PathBuf, LentDirectory)>>);

impl DockerBackend {
    /// Records the owners of the files in the user's directories, before the steps of a run use the
    /// directories.
    pub(super) async fn record_directories(
        &self,
        directories: Vec<PathBuf>,
    ) -> Result<(), BackendError> {
        if directories.is_empty() || self.remote_files.is_some() {
            return Ok(());
        }
        self.restore_ownership(false).await?;
        let (records_dir, borrower) = (self.notes(), self.options.owner.name());
        let mut mine = self.lending.0.lock().await;
        let lent = blocking(move || {
            make_dir(&records_dir, 0o700)?;
            let _lock = lock_records(&records_dir)?;
            let mut lent = Vec::new();
            for directory in directories {
                let record_path = records_dir.join(unique_number());
                let known = LentDirectory::look(&directory, &borrower, user())?;
                write_record(&record_path, &known)?;
                lent.push((record_path, known));
            }
            Ok(lent)
        });
        mine.extend(lent.await?);
        Ok(())
    }

    /// Allows containers to write to the user's directories if they could not do so otherwise.
    /// Called before the containers are created. `bodies` contains the request for each container,
    /// in the order of the plan.
    pub(super) async fn grant_access<'a>(
        &self,
        plan: &PodPlan,
        images: &[Image],
        bodies: impl Iterator<Item = &'a mut ContainerCreateBody>,
        sink: &dyn Sink,
    ) {
        let mut lent = self.lending.0.lock().await;
        let mut wanted = HashSet::new();
        let uses_host_users = self.must_use_host_users(plan);
        let is_remapped = self.user_mapping.is_remapped() && !uses_host_users;
        let has_same_ids = self.user_mapping == UserMapping::Identical || uses_host_users;
        let group = if is_remapped { GROUP } else { self.user_mapping.daemon_group(GROUP) };
        for ((plan, image), body) in plan.containers().zip(images).zip(bodies) {
            let who = container_user(plan, image);
            if who == Some(0) && can_write_anywhere(plan) && !is_remapped
                || who == Some(user()) && has_same_ids
            {
                continue;
            }
            let written = plan.binds.iter().filter(|bind| !bind.read_only);
            let theirs = written.filter_map(|bind| {
                lent.iter().position(|(_, lent)| bind.source.starts_with(&lent.path))
            });
            let theirs: Vec<usize> = theirs.collect();
            if !theirs.is_empty() {
                let host = body.host_config.get_or_insert_default();
                host.group_add.get_or_insert_default().push(group.to_string());
            }
            wanted.extend(theirs);
        }
        for at in wanted {
            let (record_path, lent) = &mut lent[at];
            if lent.open {
                continue;
            }
            // The state is stored before the change, so that the next process can restore it after
            // a crash.
            lent.open = true;
            let opened = match write_record(record_path, lent) {
                Ok(()) => self
                    .run_helper("lend", &lent.path, record_path)
                    .await
                    .and_then(HelperResult::check),
                Err(error) => Err(failed(&lent.path, &error)),
            };
            if let Err(BackendError { message, .. }) = opened {
                let what = "warning: steps that do not run as root may be unable to write";
                sink.note(&format!("{what}: {message}")).await;
            }
        }
    }

    /// Makes the user the owner of all files that steps have created in the user's directories.
    /// This includes directories that dead processes have left behind, and those of this process if
    /// `is_over` is true. Directories that another process still uses are skipped.
    pub(super) async fn restore_ownership(&self, is_over: bool) -> Result<(), BackendError> {
        let records_dir = self.notes();
        if !records_dir.is_dir() {
            return Ok(());
        }
        let mut mine = self.lending.0.lock().await;
        if is_over {
            for (record_path, lent) in mine.drain(..) {
                let over = LentDirectory { borrower: String::new(), ..lent };
                write_record(&record_path, &over).map_err(|error| failed(&over.path, &error))?;
            }
        }
        // The lock is held until the end, so that other processes see the final state.
        let (_lock, all) =
            blocking(move || Ok((lock_records(&records_dir)?, read(&records_dir)?))).await?;
        let is_used = |lent: &LentDirectory| !lent.borrower.is_empty() && !is_dead(&lent.borrower);
        let (used, over): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, lent)| is_used(lent));
        let meets = |one: &Path, other: &Path| one.starts_with(other) || other.starts_with(one);
        let mut first_error = None;
        for (record_path, lent) in over {
            if used.iter().any(|(_, it)| meets(&it.path, &lent.path)) {
                continue;
            }
            let path = lent.path.clone();
            let has_left = blocking(move || match lent.has_left(user()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                has_left => has_left,
            });
            if has_left.await? {
                let helped = self.run_helper("take-back", &path, &record_path).await?;
                first_error = first_error.or(helped.check().err());
            }
            // If the helper has failed once, it would fail again.
            let _ = fs::remove_file(&record_path);
        }
        first_error.map_or(Ok(()), Err)
    }

    fn notes(&self) -> PathBuf {
        self.options.data_dir.join("lent")
    }

    /// Runs a helper container that changes the ownership of one directory.
    async fn run_helper(
        &self,
        what: &str,
        path: &Path,
        record_path: &Path,
    ) -> Result<HelperResult, BackendError> {
        let image = match self.tree_remover.image() {
            Some(image) => image,
            None => image::ensure(&self.docker).await?,
        };
        let mut directory = helper::bind(&self.file_access.map(path), DIRECTORY_MOUNT, false);
        // Do not change file systems that are mounted below the directory.
        directory.bind_options =
            Some(MountBindOptions { non_recursive: Some(true), ..MountBindOptions::default() });
        let record = helper::bind(&self.file_access.map(record_path), RECORD_MOUNT, true);
        let (args, mounts) = ([what, DIRECTORY_MOUNT, RECORD_MOUNT], vec![directory, record]);
        let env = vec![format!("{GROUP_VARIABLE}={}", self.user_mapping.daemon_group(GROUP))];
        let helper_task = HelperTask { image, args: &args, env, mounts, inside: None };
        let entrypoint_dir = self.file_access.map(&self.entrypoint_dir);
        let done =
            helper::run(&self.docker, &entrypoint_dir, &self.options.owner, helper_task).await;
        match done {
            Ok(code) => Ok(HelperResult { path: path.to_owned(), code }),
            Err(error) => Err(failed(path, &error::error_message(&error))),
        }
    }
}

/// The exit code of a helper container, and the directory that it should change.
struct HelperResult {
    path: PathBuf,
    code: i64,
}

impl HelperResult {
    fn check(self) -> Result<(), BackendError> {
        match self.code {
            0 => Ok(()),
            _ => Err(failed(
                &self.path,
                &"the file system does not support all owners and access control lists",
            )),
        }
    }
}

/// Returns the ID of the user that runs a container, or `None` if the image specifies the user by
/// name.
fn container_user(plan: &ContainerPlan, image: &Image) -> Option<u32> {
    match (plan.identity.user, image.user.split(':').next()) {
        (Some(user), _) => u32::try_from(user).ok(),
        (None, None | Some("" | "root")) => Some(0),
        (None, Some(user)) => user.parse().ok(),
    }
}

/// Returns whether the processes in this container can write to any directory if they run as root.
fn can_write_anywhere(plan: &ContainerPlan) -> bool {
    plan.rights.privileged || plan.rights.capabilities.has("DAC_OVERRIDE")
}

fn failed(path: &Path, error: &dyn std::fmt::Display) -> BackendError {
    let message = format!("{}: {error}", path.display());
    BackendError { code: "docker/lent-directory", message }
}

/// Runs file operations on a separate thread, because they can take long if there are many files.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, BackendError> {
    let done = spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    done.map_err(|error| BackendError {
        code: "agent/lent-directory",
        message: format!("cannot check the ownership of files: {error}"),
    })
}

/// Locks the records of the original state of directories, so that no other process changes them.
/// The lock ends when the returned file is closed.
fn lock_records(records_dir: &Path) -> io::Result<File> {
    let lock = File::create(records_dir.join("lock"))?;
    lock.lock()?;
    Ok(lock)
}

/// Replaces the record of a directory's original state. If the process is killed, either the old or
/// the new record exists.
fn write_record(record_path: &Path, lent: &LentDirectory) -> io::Result<()> {
    let draft = record_path.with_extension("draft");
    fs::write(&draft, lent.encode())?;
    fs::rename(&draft, record_path)
}

fn read(records_dir: &Path) -> io::Result<Vec<(PathBuf, LentDirectory)>> {
    let mut all = Vec::new();
    for entry in entries(records_dir)? {
        let path = entry.path();
        if path.extension().is_some() || path.ends_with("lock") {
            continue;
        }
        match LentDirectory::decode(&fs::read(&path)?) {
            Ok(lent) => all.push((path, lent)),
            // The record has the format of another release.
            Err(_) => fs::remove_file(&path)?,
        }
    }
    Ok(all)
}
