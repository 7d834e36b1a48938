//! Saves the directories that the steps of a run may change, before the run starts. Users can
//! restore them later.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tenon_blobs::{Ignore, LocalStore, Options, Progress, SaveResult, restore, save};
use tenon_engine::{RunId, Submission};
use tenon_kubernetes_backend::check_directory_sizes;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tenon_reporter::pretty::format_size;
use tenon_task::backend::Backend;

use crate::clean_copy::create_clean_copy;
use crate::heartbeat::Heartbeat;
use crate::ownership::grant_access;
use crate::record::{Record, SavedDirectory};
use crate::save_filter::SaveFilter;
use crate::save_progress::run_save;
use crate::scan::{bound_directory_options, exclude_state_directory};
use crate::store::{ProtectionStore, create_private, indexes, io_failure, usable_limit};
use crate::upload::{CleanUpload, SecretFiles, UploadRequest};
use crate::workspaces::{Access, BoundDirectory, bind_workspace, bound_directories};

/// Whether directories are saved before a run, and the limits for their sizes in bytes.
#[derive(Clone, Copy)]
pub struct ProtectionSettings {
    pub is_enabled: bool,
    /// Whether a file that cannot be saved prevents the run.
    pub is_strict: bool,
    /// The maximum size of the saved files of one directory.
    pub max_directory_bytes: u64,
    /// The maximum size of the saved files of all runs.
    pub max_total_bytes: u64,
    /// The disk space that must stay free.
    pub min_free_bytes: u64,
}

/// The options of [`save_before`].
pub struct SaveOptions<'a> {
    pub state_dir: &'a Path,
    pub limits: ProtectionSettings,
    /// The names of the run's Secrets, and the file that contains each one.
    pub secrets: &'a BTreeMap<String, String>,
    pub quiet: bool,
}

/// The directory backups taken before a run, and the resources held until the run ends.
pub struct SavedState {
    pub(super) store: ProtectionStore,
    pub(super) run: RunId,
    pub(super) saved: Vec<(PathBuf, SaveResult)>,
    /// The workspaces that were copied for this run, as pairs of workspace name and path of the
    /// copy.
    pub(super) copies: Vec<(String, PathBuf)>,
    pub(super) limits: ProtectionSettings,
    /// The backend that executes the steps, and gives them access to the directories.
    pub(super) backend: Arc<dyn Backend>,
    /// The value of [`Backend::count_writing_attempts`] before the run.
    pub(super) writing_attempts: Option<u64>,
    /// The heartbeat that records when this process was last alive. `None` if no directories were
    /// backed up.
    pub(super) heartbeat: Option<Heartbeat>,
    /// The store for the contents of the backed-up files. It stays locked against other processes
    /// until the run has been persisted.
    packs: Option<LocalStore>,
}

/// Saves the directories that the steps of a run may change, and creates the workspace copies.
///
/// The saved files are on the disk when this function returns. If a signal cancels the save,
/// returns an error, and the run must not start.
pub async fn save_before(
    options: &SaveOptions<'_>,
    submission: &Submission,
    backend: Arc<dyn Backend>,
    signals: &mut Signals,
) -> Result<SavedState, Failure> {
    let SaveOptions { state_dir, limits, secrets, quiet } = *options;
    let store = ProtectionStore::new(state_dir);
    let run = submission.run_id;
    crate::check_bound_directories(submission)?;
    let (copied, mut written): (Vec<BoundDirectory>, Vec<BoundDirectory>) =
        bound_directories(submission).into_iter().partition(|it| it.is_copied);
    written.retain(|it| it.access == Access::Writes && it.path.is_dir());
    if !quiet {
        warn_about_state_directory(&written, state_dir);
    }
    let home = std::env::var_os("HOME").and_then(|home| Path::new(&home).canonicalize().ok());
    let too_much = written.iter().try_for_each(|it| reject_parent_of_home(it, home.as_deref()));
    let mut directories = outermost(written);
    if limits.is_enabled {
        too_much?;
        grant_access(&*backend, directories.clone()).await;
    } else if too_much.is_err() {
        // These directories contain too many files to change their owners after the run.
        directories.clear();
    } else {
        grant_access(&*backend, std::mem::take(&mut directories)).await;
    }
    if directories.is_empty() && copied.is_empty() {
        let (saved, copies) = (Vec::new(), Vec::new());
        let (writing_attempts, heartbeat, packs) = (None, None, None);
        return Ok(SavedState {
            store,
            run,
            saved,
            copies,
            limits,
            backend,
            writing_attempts,
            heartbeat,
            packs,
        });
    }
    let job = SaveJob {
        store,
        run,
        directories: directories.into_iter().map(|it| (it, Arc::default())).collect(),
        copied: copied.into_iter().map(|it| (it, Arc::default())).collect(),
        state_dir: state_dir.to_owned(),
        sent: submission
            .delegated
            .then(|| SecretFiles::update(state_dir, secrets.values().cloned()))
            .transpose()?,
        limits,
        backend,
        cancel: Arc::default(),
    };
    let before = run_save(job, quiet, signals).await?;
    grant_access(&*before.backend, before.copies.iter().map(|(_, copy)| copy.clone()).collect())
        .await;
    warn_about_gaps(&before)?;
    Ok(before)
}

impl SavedState {
    /// Changes a run so that its steps use the copies of workspaces instead of the original
    /// directories.
    pub fn bind_copies(&self, submission: &mut Submission) {
        self.copies.iter().for_each(|(name, path)| bind_workspace(submission, name, path));
    }

    /// Closes the store with the saved files, so that other processes can open it. Must be called
    /// after the run is stored.
    pub fn close_store(&mut self) {
        if let Some(packs) = self.packs.take() {
            // Closing the store can take a moment, and must not delay the run.
            std::thread::spawn(move || packs.close());
        }
    }
}

/// Prints a note if steps can write to the state directory, which stores the permissions of reruns.
fn warn_about_state_directory(written: &[BoundDirectory], state_dir: &Path) {
    let Ok(state_dir) = state_dir.canonicalize() else { return };
    if let Some(bound) = written.iter().find(|bound| state_dir.starts_with(&bound.path)) {
        terminal::note(&format!(
            "the state directory is inside {}, so steps can delete saved files and give later runs \
             access to this machine; --state-dir selects another directory",
            bound.path.display()
        ));
    }
}

/// Fails if a workspace is the whole file system, or a directory that contains the user's home
/// directory. This is probably a mistake, and steps could delete all files in it.
fn reject_parent_of_home(bound: &BoundDirectory, home: Option<&Path>) -> Result<(), Failure> {
    let what = match bound.path.as_path() {
        path if path.parent().is_none() => "the whole file system",
        path if home.is_some_and(|home| home != path && home.starts_with(path)) => {
            "a parent of your home directory"
        }
        _ => return Ok(()),
    };
    let message = format!(
        "-w {}={}: this is {what}, and steps could delete all of it",
        bound.name,
        bound.path.display()
    );
    Err(Failure::new(Exit::Usage, message)
        .hint("bind a directory inside it, or disable the protection with --protect no"))
}

/// Returns the paths of the given directories, omitting any that are nested inside another.
fn outermost(bound: Vec<BoundDirectory>) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = bound.into_iter().map(|it| it.path).collect();
    // A directory sorts immediately before its content.
    paths.sort();
    paths.dedup_by(|next, before| next.starts_with(before));
    paths
}

/// The inputs for backing up a run's directories. The backup blocks, so it runs on a separate
/// thread.
pub(super) struct SaveJob {
    store: ProtectionStore,
    run: RunId,
    pub directories: Vec<(PathBuf, Arc<Progress>)>,
    pub copied: Vec<(BoundDirectory, Arc<Progress>)>,
    state_dir: PathBuf,
    /// The files with Secrets to leave out of workspace copies that are sent to a Kubernetes
    /// cluster. `None` if the copies stay on this machine.
    sent: Option<SecretFiles>,
    limits: ProtectionSettings,
    backend: Arc<dyn Backend>,
    pub cancel: Arc<AtomicBool>,
}

impl SaveJob {
    pub fn run(mut self) -> Result<SavedState, Failure> {
        let packs = self.store.open_chunks(&self.cancel)?;
        let mut record = Record { run: self.run, directories: Vec::new() };
        let mut saved = Vec::new();
        for (path, progress) in std::mem::take(&mut self.directories) {
            let (directory, of_directory) = self.save_directory(&packs, &path, progress)?;
            record.directories.push(directory);
            saved.push((path, of_directory));
        }
        let mut heartbeat = None;
        if !saved.is_empty() {
            self.store.write_record(&record)?;
            heartbeat = Heartbeat::start(self.store.heartbeat(self.run));
        }
        let mut copies = Vec::new();
        for (bound, progress) in std::mem::take(&mut self.copied) {
            copies.push((bound.name.clone(), self.copy_directory(&packs, &bound, progress)?));
        }
        if self.sent.is_some() {
            let all: Vec<PathBuf> = copies.iter().map(|(_, copy)| copy.clone()).collect();
            check_directory_sizes(&all).map_err(|error| {
                Failure::new(Exit::Usage, error.message)
                    .hint("exclude files with .tenonignore, or download them in a task")
            })?;
        }
        Ok(SavedState {
            store: self.store,
            run: self.run,
            saved,
            copies,
            limits: self.limits,
            writing_attempts: self.backend.count_writing_attempts(),
            backend: self.backend,
            heartbeat,
            packs: Some(packs),
        })
    }

    fn save_directory(
        &self,
        packs: &LocalStore,
        path: &Path,
        progress: Arc<Progress>,
    ) -> Result<(SavedDirectory, SaveResult), Failure> {
        let filter = SaveFilter::new(path);
        let options = Options {
            ignore: exclude_state_directory(Ignore::default(), &self.state_dir, path),
            filter: filter.to_filter(),
            max_bytes: self
                .limits
                .max_directory_bytes
                .min(usable_limit(self.limits.max_total_bytes)),
            max_read_bytes: packs.free()?.saturating_sub(self.limits.min_free_bytes),
            progress,
            cancel: self.cancel.clone(),
            ..bound_directory_options()
        };
        let saved = self.save(packs, path, &options)?;
        let (mut left_out, ignored) = filter.choices();
        let too_large = saved.too_large.iter().map(|(path, _)| path);
        too_large.chain(&saved.unreadable).for_each(|path| left_out.insert(path));
        let directory = SavedDirectory {
            path: path.to_owned(),
            snapshot: saved.id.to_string(),
            ignored,
            left_out,
            changes: None,
            end: None,
            restores: Vec::new(),
        };
        Ok((directory, saved))
    }

    /// Copies the directory of a workspace that the user has bound with `-w NAME=DIR:copy`, so that
    /// the steps do not change the original.
    fn copy_directory(
        &self,
        packs: &LocalStore,
        bound: &BoundDirectory,
        progress: Arc<Progress>,
    ) -> Result<PathBuf, Failure> {
        let copies = self.store.copies(self.run);
        create_private(&copies).map_err(|error| io_failure("create", &copies, &error))?;
        // The path of a workspace must not contain links.
        let copies = copies.canonicalize().map_err(|error| io_failure("read", &copies, &error))?;
        let copy = copies.join(&bound.name);
        let is_cancelled = || self.cancel.load(std::sync::atomic::Ordering::Relaxed);
        let options = Options {
            ignore: exclude_state_directory(Ignore::default(), &self.state_dir, &bound.path),
            progress,
            cancel: self.cancel.clone(),
            ..bound_directory_options()
        };
        let saved = match &self.sent {
            Some(secrets) => {
                let request = UploadRequest {
                    workspace: bound.name.clone(),
                    source: bound.path.clone(),
                    is_clean: bound.has_clean_copies,
                    secrets: secrets.clone(),
                    state_dir: self.state_dir.clone(),
                };
                let upload = CleanUpload::create_blocking(&request, &is_cancelled)?;
                upload.omitted.report_secret_files(&bound.name);
                upload.save(packs, &options)?
            }
            None if bound.has_clean_copies => {
                create_clean_copy(bound, &self.state_dir, &copy, &is_cancelled)?;
                return Ok(copy);
            }
            None => self.save(packs, &bound.path, &options)?,
        };
        if let Some(first) = saved.unreadable.first() {
            let path = bound.path.join(first);
            let message =
                format!("cannot read {}, so the workspace cannot be copied", path.display());
            return Err(Failure::new(Exit::Environment, message));
        }
        restore(saved.id, &copy, packs, None, &options)?;
        Ok(copy)
    }

    fn save(
        &self,
        packs: &LocalStore,
        path: &Path,
        options: &Options,
    ) -> Result<SaveResult, Failure> {
        let indexes = indexes(&self.state_dir);
        let saved = save(path, packs, Some(&indexes.load(path)), options)?;
        // Without this index, the next save is only slower.
        let _ = indexes.store(path, &saved.index);
        Ok(saved)
    }
}

/// Tells the user which files could not be saved before the run. With `--protect strict`, this is
/// an error.
fn warn_about_gaps(before: &SavedState) -> Result<(), Failure> {
    let limits = &before.limits;
    let mut gaps = Vec::new();
    for (path, saved) in &before.saved {
        let place = path.display();
        if let Some((largest, size)) = saved.too_large.first() {
            let all: u64 = saved.too_large.iter().map(|(_, size)| size).sum();
            let [most, total, free] =
                [limits.max_directory_bytes, limits.max_total_bytes, limits.min_free_bytes];
            let why = match all + saved.bytes {
                size if size > most => format!("--protect-most is {}", format_size(most)),
                size if size > usable_limit(total) => {
                    format!("--protect-total is {}", format_size(total))
                }
                _ => format!("--protect-free leaves {} of the disk free", format_size(free)),
            };
            gaps.push(format!(
                "{place}: {} too large to be saved ({why}), the largest is {} with {}",
                counted(saved.too_large.len(), "file is", "files are"),
                largest.display(),
                format_size(*size)
            ));
        }
        if let Some(first) = saved.unreadable.first() {
            gaps.push(format!(
                "{place}: {} unreadable and therefore not saved, the first is {}",
                counted(saved.unreadable.len(), "entry is", "entries are"),
                first.display()
            ));
        }
    }
    if limits.is_strict && !gaps.is_empty() {
        return Err(Failure::new(Exit::Environment, gaps.join("; "))
            .hint("--protect yes starts the run anyway, but these files cannot be restored"));
    }
    for gap in gaps {
        terminal::note(&format!("{gap}; changes to these files cannot be undone"));
    }
    Ok(())
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_of_the_home_directory_is_rejected() {
        // The paths are only compared, so they do not need to exist.
        let is_refused = |path: &str| {
            let bound = BoundDirectory {
                name: "w".to_owned(),
                path: path.into(),
                access: Access::Writes,
                is_copied: false,
                has_clean_copies: false,
            };
            reject_parent_of_home(&bound, Some(Path::new("/home/me"))).is_err()
        };
        assert!(["/", "/home"].into_iter().all(is_refused));
        assert!(!["/home/me", "/home/me/project", "/srv"].into_iter().any(is_refused));
    }
}
