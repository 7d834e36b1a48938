//! Saves the selected files of a directory in place, for a Tenon cluster or for Kubernetes.
//!
//! Each `.git` is replaced, because it can contain credentials and can depend on other directories. For a
//! workspace with `tenon.dev/clean-copy`, the files of a clean copy are saved, because an agent would lack
//! the user's ignore rules. With the index of the last upload, only changed files are read.

use std::io;
use std::path::{Path, PathBuf};

use tenon_blobs::{
    ChunkStore, Error, IndexDirectory, Options, SaveResult, Scan, ScanKind, SnapshotIndex,
    save_scan,
};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tenon_worktree::{CleanRules, Scope, select_repository, tracked_list};
use tokio_util::sync::CancellationToken;

use super::SecretFiles;
use super::reachable_objects::PackedRepository;
use super::secret_check::SecretCheck;
use super::upload_selection::{IGNORE_FILE, OmittedFiles, Selection, SelectionRules, select_files};
use crate::codes;
use crate::store::indexes;

/// A directory that the user has bound to a workspace.
pub struct UploadRequest {
    pub workspace: String,
    /// The absolute path of the directory, without links.
    pub source: PathBuf,
    /// Whether tasks get clean copies of the workspace.
    pub is_clean: bool,
    pub secrets: SecretFiles,
    /// The directory that keeps the index. It is not uploaded.
    pub state_dir: PathBuf,
}

/// The files that are saved in place of a directory.
pub struct CleanUpload {
    source: PathBuf,
    scan: Scan,
    repositories: Vec<PackedRepository>,
    check: SecretCheck,
    indexes: IndexDirectory,
    index: SnapshotIndex,
    pub omitted: OmittedFiles,
}

impl CleanUpload {
    pub async fn create(
        request: UploadRequest,
        signals: &mut Signals,
    ) -> Result<CleanUpload, Failure> {
        let cancel = CancellationToken::new();
        let token = cancel.clone();
        let mut work = tokio::task::spawn_blocking(move || {
            CleanUpload::create_blocking(&request, &|| token.is_cancelled())
        });
        let copied = tokio::select! {
            copied = &mut work => copied,
            _ = signals.next() => {
                cancel.cancel();
                drop(work.await);
                terminal::note("cancelled; no run was submitted");
                return Err(Failure::silent(Exit::Cancelled));
            }
        };
        copied.map_err(|error| Failure::new(Exit::Internal, error.to_string()))?
    }

    /// Like [`CleanUpload::create`], on the current thread.
    pub fn create_blocking(
        request: &UploadRequest,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<CleanUpload, Failure> {
        let UploadRequest { workspace, source, is_clean, secrets, state_dir } = request;
        let purpose = if *is_clean { "clean" } else { "upload" };
        let indexes = indexes(state_dir).for_purpose(purpose);
        let index = indexes.load(source);
        let failed = |error: io::Error| {
            copy_failure(workspace, &error).hint(format!(
                "to upload the directory without a repository, list .git in {IGNORE_FILE}"
            ))
        };
        let clean = is_clean.then(|| CleanRules::new(source, &Scope::Machine));
        let clean = clean.transpose().map_err(failed)?;
        let skipped = &state_dir.canonicalize().unwrap_or_else(|_| state_dir.clone());
        let rules = SelectionRules { secrets, skipped, clean: clean.as_ref() };
        let mut check = SecretCheck::new(&index);
        let Selection { mut scan, undecided, omitted } =
            select_files(source, &rules, &mut check, is_cancelled).map_err(|error| {
                let message = format!("-w {workspace}={}: {error}", source.display());
                Failure::new(Exit::Usage, message).code(codes::UPLOAD_FILES)
            })?;
        if !undecided.is_empty() {
            return Err(undecided_failure(workspace, &undecided));
        }
        let warnings = clean.map(|rules| rules.finish(&mut scan)).transpose().map_err(failed)?;
        let mut warnings = warnings.unwrap_or_default();
        let found = scan.entries.extract_if(.., |entry| entry.name() == ".git");
        let git_paths: Vec<PathBuf> = found.map(|entry| entry.path).collect();
        if !git_paths.is_empty() {
            set_modes_of_clone(&mut scan);
        }
        let (source, repositories) = (source.clone(), Vec::new());
        let mut upload = CleanUpload { source, scan, repositories, check, indexes, index, omitted };
        for path in &git_paths {
            warnings.extend(upload.add_repository(path, is_cancelled).map_err(failed)?);
        }
        upload.scan.sort();
        if *is_clean {
            report_differences(&upload.source, warnings);
            if let Some(list) = tracked_list(&upload.scan) {
                upload.scan.entries.push(list);
                upload.scan.sort();
            }
        }
        Ok(upload)
    }

    /// Appends the entries that replace the `.git` at `path`. Returns its differences from a clone.
    fn add_repository(
        &mut self,
        path: &Path,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Vec<&'static str>> {
        let files = select_repository(&self.source, path, &Scope::Machine, is_cancelled)?;
        if !files.selection.entries.is_empty() {
            let (packed, entries) = PackedRepository::create(files.selection, path, &self.index)?;
            self.repositories.push(packed);
            self.scan.entries.extend(entries);
        }
        Ok(files.warnings.into_iter().collect())
    }

    /// Saves the files for other users, and stores the index for the next upload.
    pub fn save(
        mut self,
        store: &dyn ChunkStore,
        options: &Options,
    ) -> tenon_blobs::Result<SaveResult> {
        let options = &Options { shared: true, ..options.clone() };
        let mut saved = match save_scan(&mut self.scan, store, Some(&self.index), options) {
            Err(Error::Missing { .. })
                if self.repositories.iter().any(PackedRepository::is_recalled) =>
            {
                self.pack_again(options)?;
                save_scan(&mut self.scan, store, Some(&self.index), options)
            }
            saved => saved,
        }?;
        let notes = self.repositories.into_iter().map(|packed| packed.into_note(&self.scan));
        saved.index.set_notes(notes.chain([self.check.into_note()]).collect());
        // Without the index, the next upload is only slower.
        let _ = self.indexes.store(&self.source, &saved.index);
        Ok(saved)
    }

    /// Packs all objects of the repositories, because the store lacks the packs of the last upload.
    fn pack_again(&mut self, options: &Options) -> tenon_blobs::Result<()> {
        self.index.set_notes(Default::default());
        let is_cancelled = || options.cancel.load(std::sync::atomic::Ordering::Relaxed);
        for PackedRepository { path, .. } in std::mem::take(&mut self.repositories) {
            self.scan.entries.retain(|entry| !entry.path.starts_with(&path));
            if let Err(source) = self.add_repository(&path, &is_cancelled) {
                return Err(Error::Io { action: "pack", path: self.source.join(path), source });
            }
        }
        self.scan.sort();
        Ok(())
    }
}

/// Gives the entries the permissions that they have in a new clone.
fn set_modes_of_clone(scan: &mut Scan) {
    for entry in &mut scan.entries {
        entry.meta.mode = match entry.kind {
            ScanKind::File if entry.meta.mode & 0o100 == 0 => 0o644,
            ScanKind::File | ScanKind::Directory => 0o755,
            _ => entry.meta.mode,
        };
        entry.links = 1;
    }
}

/// Tells the user how the clean copy of a directory differs from a clone.
pub fn report_differences(source: &Path, warnings: impl IntoIterator<Item = &'static str>) {
    for warning in warnings {
        terminal::remark(&format!("warning: {}: {warning}", source.display()));
    }
}

fn undecided_failure(workspace: &str, files: &[PathBuf]) -> Failure {
    let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
    let message = format!(
        "workspace {workspace}: these files contain Secrets or credentials, and other \
         users can download an upload: {}",
        names.join(", ")
    );
    Failure::new(Exit::Usage, message).code(codes::UPLOAD_FILES).hint(format!(
        "add a line for each file to {IGNORE_FILE}: `PATH` omits the file, and `!PATH` sends it"
    ))
}

pub fn copy_failure(workspace: &str, error: &io::Error) -> Failure {
    let message = format!("cannot create a clean copy of workspace {workspace}: {error}");
    Failure::new(Exit::Environment, message).code(tenon_task::codes::WORKSPACE_CLEAN_COPY)
}

#[cfg(test)]
mod tests;
