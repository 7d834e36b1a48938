//! Prepares a directory for an upload to a Tenon cluster or to Kubernetes.
//!
//! A directory with a repository is copied first, because `.git` can contain credentials and can
//! depend on other directories. The same applies to a workspace with `tenon.dev/clean-copy`, for which
//! an agent would lack the user's ignore rules.

use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tenon_blobs::Filter;
use tenon_engine::declared_paths::CLEAN_COPY;
use tenon_proto::control::v1::GetRunObjectsRequest;
use tenon_worktree::{CleanCopy, Copier, CopyLimits, Scope};
use tokio_util::sync::CancellationToken;

use super::reachable_objects::remove_unreachable_objects;
use super::upload_selection::{IGNORE_FILE, OmittedFiles, Selection, select_files};
use super::{Remote, SecretFiles};
use crate::exit::{Exit, Failure};
use crate::pipelines_as_code::git_copy::create_temporary_directory;
use crate::signals::Signals;
use crate::{codes, terminal};

/// A directory that the user has bound to a workspace.
pub struct UploadRequest {
    pub workspace: String,
    /// The absolute path of the directory, without links.
    pub source: PathBuf,
    /// Whether tasks get clean copies of the workspace.
    pub is_clean: bool,
    pub secrets: SecretFiles,
    /// The absolute path of a further directory to leave out.
    pub skipped: Option<PathBuf>,
}

/// The files that are saved in place of a directory.
pub struct CleanUpload {
    /// The original directory, or a temporary copy.
    pub files: PathBuf,
    /// Selects the entries of `files`.
    pub filter: Filter,
    pub omitted: OmittedFiles,
    _directory: Option<TempDir>,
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
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<CleanUpload, Failure> {
        let UploadRequest { workspace, source, is_clean, secrets, skipped } = request;
        let selection = select_files(source, secrets, skipped.as_deref(), is_cancelled);
        let Selection { included, repositories, undecided, omitted } =
            selection.map_err(|error| {
                let message = format!("-w {workspace}={}: {error}", source.display());
                Failure::new(Exit::Usage, message).code(codes::UPLOAD_FILES)
            })?;
        if !undecided.is_empty() {
            return Err(undecided_failure(workspace, &undecided));
        }
        if repositories.is_empty() && !is_clean {
            let filter = Filter::new(move |entry| included.contains(entry.path));
            return Ok(CleanUpload { files: source.clone(), filter, omitted, _directory: None });
        }
        let is_excluded = &mut |path: &Path, _: bool| !included.contains(path);
        let copy = copy(source, *is_clean, is_excluded, is_cancelled).and_then(|copy| {
            let copies = repositories.iter().map(|path| copy.files.join(path));
            for git_dir in copies.filter(|git_dir| git_dir.is_dir()) {
                if is_cancelled() {
                    return Err(io::Error::other("the upload was cancelled"));
                }
                remove_unreachable_objects(&git_dir)?;
            }
            Ok(copy)
        });
        let copy = copy.map_err(|error| {
            copy_failure(workspace, &error).hint(format!(
                "to upload the directory without a repository, list .git in {IGNORE_FILE}"
            ))
        })?;
        Ok(CleanUpload { omitted, ..copy })
    }

    /// Creates a clean copy that stays on this machine. It lacks the directory `skipped`.
    pub fn create_local(
        workspace: &str,
        source: &Path,
        skipped: &Path,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<CleanUpload, Failure> {
        let skipped = skipped.strip_prefix(source).ok();
        copy(source, true, &mut |path, _| skipped == Some(path), is_cancelled)
            .map_err(|error| copy_failure(workspace, &error))
    }

    /// Tells the user which files with Secrets are missing in the workspace.
    pub fn report_secret_files(&self, workspace: &str) {
        for file in &self.omitted.with_secrets {
            terminal::note(&format!(
                "workspace {workspace}: {} defines Secrets, so it is not sent with the other files",
                file.display()
            ));
        }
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

fn copy_failure(workspace: &str, error: &io::Error) -> Failure {
    let message = format!("cannot create a clean copy of workspace {workspace}: {error}");
    Failure::new(Exit::Environment, message).code(tenon_task::codes::WORKSPACE_CLEAN_COPY)
}

/// Returns the workspaces that the annotations of an earlier run name.
pub async fn find_clean_copies(remote: &Remote, run: &str) -> Result<Vec<String>, Failure> {
    let request = GetRunObjectsRequest { id: run.to_owned() };
    let yaml = remote.client.get_run_objects(request).await?.yaml;
    let values =
        yaml.lines().filter_map(|line| line.trim().strip_prefix(CLEAN_COPY)?.strip_prefix(':'));
    let names = values.flat_map(|value| value.split(','));
    Ok(names.map(|name| name.trim_matches([' ', '"', '\'']).to_owned()).collect())
}

fn copy(
    source: &Path,
    is_clean: bool,
    is_excluded: &mut dyn FnMut(&Path, bool) -> bool,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<CleanUpload> {
    let directory = create_temporary_directory()?;
    let files = directory.path().canonicalize()?.join("files");
    let request = CleanCopy { source, target: &files, scope: Scope::Machine, is_excluded };
    let copier = Copier::new(CopyLimits::default(), is_cancelled);
    if is_clean {
        let copied = request.create(copier)?;
        copied.mark_as_tracked(&files)?;
        for warning in copied.warnings {
            terminal::remark(&format!("warning: {}: {warning}", source.display()));
        }
    } else {
        request.create_with_selected_files(copier)?;
    }
    Ok(CleanUpload {
        files,
        filter: Filter::default(),
        omitted: OmittedFiles::default(),
        _directory: Some(directory),
    })
}
