//! Gives steps write access to directories of the user, and restores the ownership afterwards.
//!
//! Steps can run as any user ID. The user who runs `tenon` is usually not root, and can neither
//! grant access to others nor change the owner of their files. A helper that runs as the root user
//! of containers does both ([`tenon_entrypoint::lent`]).
//!
//! For each directory, a file in the agent's `lent/` directory records the original state. It
//! exists from before the first step until the ownership is restored. If the process is killed, the
//! next one restores the ownership.

#![expect(clippy::disallowed_methods, reason = "no container of a task mounts the records")]

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenon_blobs::{AttributeChange, IndexDirectory};
use tenon_entrypoint::access_list::ATTRIBUTE;
use tenon_entrypoint::lent::{FilesOfOthers, LentDirectory, ListChange, log_path};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use crate::backend::{BackendOptions, Sink};
use crate::codes;
use crate::directories::{entries, make_dir, unique_number, user};
use crate::error::BackendError;
use crate::inputs::View;
use crate::owner::{Owner, is_dead};
use crate::pod::{Bind, ContainerPlan};
use crate::private_files::Readers;

/// The error message for the usual reason why the helper cannot change the ownership or permissions
/// of all files in a directory.
const UNSUPPORTED: &str = "the file system does not support all owners and access control lists";

const NO_ACCESS: &str = "warning: steps that do not run as root may be unable to write";

/// A backend that can run the entrypoint program as the root user of its containers.
pub trait OwnershipHelper: Sync {
    /// The code of errors that occur while the helper changes a directory.
    const ERROR_CODE: &'static str;

    /// Runs the helper subcommand `what` (`lend` or `take-back`) on the directory `path`. `record`
    /// is the file with the directory's original state. Returns whether the subcommand succeeded,
    /// or an error if it could not be started.
    fn run_helper(
        &self,
        what: &str,
        path: &Path,
        record: &Path,
    ) -> impl Future<Output = Result<bool, String>> + Send;
}

/// Runs the helper subcommand `what` outside of any container. `entrypoint` is the command that
/// starts the entrypoint program. Returns whether the subcommand has succeeded.
pub async fn run_directly(entrypoint: Command, what: &str, path: &Path, record: &Path) -> bool {
    let mut command = tokio::process::Command::from(entrypoint);
    let output = command.arg(what).arg(path).arg(record).stdin(Stdio::null()).output().await;
    output.is_ok_and(|output| output.status.success())
}

/// The directories of the user that steps can currently write to.
pub struct LentDirectories {
    records_dir: PathBuf,
    borrower: Owner,
    /// The path of each record file, and the original state of the directory that it describes.
    lent: Mutex<Vec<(PathBuf, LentDirectory)>>,
    /// The directories that are recorded before the next container is created.
    unrecorded: Mutex<Vec<PathBuf>>,
    indexes: IndexDirectory,
    pub(crate) readers: Mutex<Readers>,
}

impl LentDirectories {
    /// Creates an empty list of directories shared with steps.
    pub fn new(options: &BackendOptions) -> LentDirectories {
        let records_dir = options.data_dir.join("lent");
        let (lent, unrecorded, readers) = Default::default();
        let (borrower, indexes) =
            (options.owner.clone(), IndexDirectory::of_agent(&options.data_dir));
        LentDirectories { records_dir, borrower, lent, unrecorded, indexes, readers }
    }

    /// Returns the files in a directory that belonged to other users before the steps started.
    pub(crate) async fn files_of_others(&self, directory: &Path) -> FilesOfOthers {
        if let Err(error) = self.record_owners().await {
            tracing::warn!(cause = error.message, "cannot record the owners of files");
        }
        let all = self.lent.lock().await;
        let found = all.iter().find(|(_, lent)| directory.starts_with(&lent.path));
        found.map(|(_, lent)| lent.others.clone()).unwrap_or_default()
    }

    /// Runs the helper subcommand `what` on the files of steps in any directory, and logs a failure.
    pub(crate) async fn run_on_files_of_steps(
        &self,
        helper: &impl OwnershipHelper,
        what: &str,
        directory: &Path,
    ) {
        let (path, others) = (directory.to_owned(), self.files_of_others(directory).await);
        let mut files = LentDirectory { path, others, ..LentDirectory::default() };
        // With an extension, the file does not count as the record of a lent directory.
        let note = self.records_dir.join(unique_number()).with_extension("note");
        let helped = match make_dir(&self.records_dir, 0o700) {
            Ok(()) => run_pinned(helper, what, &mut files, &note).await,
            Err(error) => Err(error.to_string()),
        };
        let _ = fs::remove_file(&note);
        if helped != Ok(true) {
            let cause = helped.err().unwrap_or_else(|| UNSUPPORTED.to_owned());
            tracing::warn!(directory = %directory.display(), cause, "the helper {what} has failed");
        }
    }

    /// Records the owners of the files in the user's directories, before the steps of a run use the
    /// directories. A local run only does this for its first container, because it may need none.
    pub async fn record_directories(
        &self,
        helper: &impl OwnershipHelper,
        directories: Vec<PathBuf>,
    ) -> Result<(), BackendError> {
        if directories.is_empty() {
            return Ok(());
        }
        self.restore_ownership(helper, false).await?;
        self.unrecorded.lock().await.extend(directories);
        if self.borrower.is_agent() { self.record_owners().await } else { Ok(()) }
    }

    /// Completes [`Self::record_directories`]. Must end before a container of a task is created.
    pub async fn before_containers(&self, sink: &dyn Sink) {
        if let Err(BackendError { message, .. }) = self.record_owners().await {
            let note =
                format!("warning: files that steps create may belong to another user: {message}");
            sink.note(&note).await;
        }
    }

    async fn record_owners(&self) -> Result<(), BackendError> {
        // The lock makes other tasks wait. The list stays if this task is cancelled meanwhile.
        let mut unrecorded = self.unrecorded.lock().await;
        if unrecorded.is_empty() {
            return Ok(());
        }
        let directories = unrecorded.clone();
        let (records_dir, borrower) = (self.records_dir.clone(), self.borrower.name());
        let mut mine = self.lent.lock().await;
        let found = blocking(move || {
            make_dir(&records_dir, 0o700)?;
            let lock = lock_records(&records_dir)?;
            let found = directories.iter().map(|it| LentDirectory::look(it, &borrower, user()));
            Ok((lock, found.collect::<io::Result<Vec<_>>>()?))
        });
        let found = found.await;
        unrecorded.clear();
        let (_lock, found) = found?;
        for lent in found {
            let record_path = self.records_dir.join(unique_number());
            write_record(&record_path, &lent).map_err(|error| check_failed(&error))?;
            mine.push((record_path, lent));
        }
        Ok(())
    }

    /// Returns whether a container mounts a writable part of one of the user's directories.
    pub async fn is_mounted_by(&self, plan: &ContainerPlan) -> bool {
        let all = self.lent.lock().await;
        let mut writable = plan.binds.iter().filter(|bind| !bind.read_only);
        writable.any(|bind| {
            all.iter().any(|(_, lent)| bind.source.starts_with(&lent.path))
                || self.find_view(bind).is_some()
        })
    }

    /// Returns the view that a container mounts instead of one of the user's directories.
    fn find_view(&self, bind: &Bind) -> Option<View> {
        View::find_lent(self.records_dir.parent()?, &bind.source)
    }

    /// Grants a container that runs as another user write access to the user directories it mounts.
    /// Returns true if it mounts any. The container must then be added to the group
    /// [`tenon_entrypoint::lent::GROUP`].
    pub async fn grant_access(
        &self,
        helper: &impl OwnershipHelper,
        plan: &ContainerPlan,
        sink: &dyn Sink,
    ) -> bool {
        let mut all = self.lent.lock().await;
        let mut needs_group = false;
        for bind in plan.binds.iter().filter(|bind| !bind.read_only) {
            if let Some(view) = self.find_view(bind) {
                needs_group = true;
                if view.begin_lending()
                    && helper.run_helper("lend", &view.files(), &view.note()).await != Ok(true)
                {
                    sink.note(&format!("{NO_ACCESS}: {}: {UNSUPPORTED}", bind.target)).await;
                }
                continue;
            }
            let found = all.iter_mut().find(|(_, lent)| bind.source.starts_with(&lent.path));
            let Some((record_path, lent)) = found else { continue };
            needs_group = true;
            // The state is stored before the change, so that the next process can restore it after
            // a crash.
            if std::mem::replace(&mut lent.open, true) {
                continue;
            }
            let opened = self.change_access(helper, "lend", lent, record_path).await;
            if opened != Ok(true) {
                let why = opened.err().unwrap_or_else(|| UNSUPPORTED.to_owned());
                sink.note(&format!("{NO_ACCESS}: {}: {why}", lent.path.display())).await;
            }
        }
        needs_group
    }

    /// Transfers the files that steps created in one directory back to the user, even if an earlier
    /// process of this agent has lent it.
    pub async fn restore_directory<H: OwnershipHelper>(
        &self,
        helper: &H,
        directory: &Path,
    ) -> Result<(), BackendError> {
        self.unrecorded.lock().await.retain(|path| path != directory);
        let (records_dir, directory) = (self.records_dir.clone(), directory.to_owned());
        if !records_dir.is_dir() {
            return Ok(());
        }
        self.lent.lock().await.retain(|(_, lent)| lent.path != directory);
        blocking(move || {
            let _lock = lock_records(&records_dir)?;
            let mut records =
                read(&records_dir)?.into_iter().filter(|(_, lent)| lent.path == directory);
            records.try_for_each(|(record_path, lent)| {
                write_record(&record_path, &LentDirectory { borrower: String::new(), ..lent })
            })
        })
        .await?;
        self.restore_ownership(helper, false).await
    }

    /// Transfers the files that steps created in the user's directories back to the user.
    /// This covers directories left behind by dead processes, and this process's directories if
    /// `is_over` is true. Directories that another process still uses are skipped.
    pub async fn restore_ownership<H: OwnershipHelper>(
        &self,
        helper: &H,
        is_over: bool,
    ) -> Result<(), BackendError> {
        if is_over {
            self.unrecorded.lock().await.clear();
        }
        let records_dir = self.records_dir.clone();
        if !records_dir.is_dir() {
            return Ok(());
        }
        let mut mine = self.lent.lock().await;
        if is_over {
            for (record_path, lent) in mine.drain(..) {
                let over = LentDirectory { borrower: String::new(), ..lent };
                write_record(&record_path, &over)
                    .map_err(|error| failed::<H>(&over.path, &error))?;
            }
        }
        // The lock is held until the end, so that other processes see the final state.
        let (_lock, all) =
            blocking(move || Ok((lock_records(&records_dir)?, read(&records_dir)?))).await?;
        let is_used = |lent: &LentDirectory| !lent.borrower.is_empty() && !is_dead(&lent.borrower);
        let (used, over): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, lent)| is_used(lent));
        let meets = |one: &Path, other: &Path| one.starts_with(other) || other.starts_with(one);
        let mut first_error = None;
        for (record_path, mut lent) in over {
            if used.iter().any(|(_, it)| meets(&it.path, &lent.path)) {
                continue;
            }
            let (path, recorded) = (lent.path.clone(), lent.clone());
            let has_left = blocking(move || match recorded.has_left(user()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                // A step has removed the user's access to the directory, but the helper runs as root.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(true),
                has_left => has_left,
            });
            if has_left.await? {
                let helped = self.change_access(helper, "take-back", &mut lent, &record_path).await;
                if !helped.map_err(|why| failed::<H>(&path, &why))? {
                    first_error.get_or_insert(failed::<H>(&path, &UNSUPPORTED));
                }
            }
            // If the helper has failed once, it would fail again.
            let _ = fs::remove_file(&record_path);
            let _ = fs::remove_file(log_path(&record_path));
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Runs `lend` or `take-back`. The indexes of the directory keep the files that only it has changed.
    async fn change_access(
        &self,
        helper: &impl OwnershipHelper,
        what: &str,
        lent: &mut LentDirectory,
        record_path: &Path,
    ) -> Result<bool, String> {
        let log = log_path(record_path);
        // Without the log, the files are only read again.
        let _ = fs::write(&log, "");
        let helped = run_pinned(helper, what, lent, record_path).await;
        let (indexes, directory) = (self.indexes.clone(), lent.path.clone());
        let _ = blocking(move || {
            let bytes = fs::read(&log)?;
            fs::remove_file(&log)?;
            let changes = ListChange::decode_all(&bytes).map(|change| {
                let ListChange { inode, before, after, list } = change;
                AttributeChange { inode, before, after, name: ATTRIBUTE.to_bytes(), value: list }
            });
            indexes.accept(&directory, &Vec::from_iter(changes)).map_err(io::Error::other)
        })
        .await;
        helped
    }
}

/// Stores the record, and runs a helper subcommand that only accepts the directory that is at the
/// recorded path now. A step with access to a parent could otherwise redirect it with a link.
async fn run_pinned(
    helper: &impl OwnershipHelper,
    what: &str,
    lent: &mut LentDirectory,
    record_path: &Path,
) -> Result<bool, String> {
    let _directory = lent.pin().map_err(|error| error.to_string())?;
    write_record(record_path, lent).map_err(|error| error.to_string())?;
    helper.run_helper(what, &lent.path, record_path).await
}

fn failed<H: OwnershipHelper>(path: &Path, error: &dyn std::fmt::Display) -> BackendError {
    BackendError { code: H::ERROR_CODE, message: format!("{}: {error}", path.display()) }
}

/// Runs file operations on a separate thread, because they can take long if there are many files.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, BackendError> {
    let done = spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    done.map_err(|error| check_failed(&error))
}

fn check_failed(error: &io::Error) -> BackendError {
    let message = format!("cannot check the ownership of files: {error}");
    BackendError { code: codes::AGENT_LENT_DIRECTORY, message }
}

/// Locks the files that record the directories' original state against changes by other processes.
/// Closing the returned file releases the lock.
fn lock_records(records_dir: &Path) -> io::Result<File> {
    let lock = File::create(records_dir.join("lock"))?;
    lock.lock()?;
    Ok(lock)
}

/// Atomically replaces the record of a directory's original state.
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
