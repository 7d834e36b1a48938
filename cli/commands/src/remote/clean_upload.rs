//! Creates the clean copy that is uploaded in place of a directory (`tenon.dev/clean-copy`).
//!
//! An agent could not create it from the directory alone. It lacks the user's ignore rules, and the
//! repository of a linked worktree or a subdirectory.

use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tenon_blobs::{Ignore, SearchCost};
use tenon_engine::declared_paths::CLEAN_COPY;
use tenon_proto::control::v1::GetRunObjectsRequest;
use tenon_worktree::{CleanCopy, Copier, CopyLimits, Scope};
use tokio_util::sync::CancellationToken;

use super::Remote;
use crate::exit::{Exit, Failure};
use crate::pipelines_as_code::git_copy::create_temporary_directory;
use crate::signals::Signals;
use crate::terminal;

/// A temporary clean copy.
pub struct CleanUpload {
    pub files: PathBuf,
    _directory: TempDir,
}

impl CleanUpload {
    /// Copies the directory of a workspace, except for the files in `ignore`.
    pub async fn create(
        workspace: &str,
        source: PathBuf,
        ignore: Ignore,
        signals: &mut Signals,
    ) -> Result<CleanUpload, Failure> {
        let cancel = CancellationToken::new();
        let workspace = workspace.to_owned();
        let token = cancel.clone();
        let mut work = tokio::task::spawn_blocking(move || {
            CleanUpload::create_blocking(&workspace, &source, &ignore, &|| token.is_cancelled())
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
        workspace: &str,
        source: &Path,
        ignore: &Ignore,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<CleanUpload, Failure> {
        copy(source, ignore, is_cancelled).map_err(|error| {
            let message = format!("cannot create a clean copy of workspace {workspace}: {error}");
            Failure::new(Exit::Environment, message).code(tenon_task::codes::WORKSPACE_CLEAN_COPY)
        })
    }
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
    ignore: &Ignore,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<CleanUpload> {
    let directory = create_temporary_directory()?;
    let files = directory.path().canonicalize()?.join("files");
    let mut cost = SearchCost::default();
    let is_excluded = &mut |path: &Path, is_directory: bool| {
        cost.check().is_err() || ignore.decide(path, is_directory, &mut cost) == Some(true)
    };
    let request = CleanCopy { source, target: &files, scope: Scope::Machine, is_excluded };
    let copied = request.create(Copier::new(CopyLimits::default(), is_cancelled))?;
    cost.check().map_err(io::Error::other)?;
    copied.mark_as_tracked(&files)?;
    for warning in copied.warnings {
        terminal::remark(&format!("warning: {}: {warning}", source.display()));
    }
    Ok(CleanUpload { files, _directory: directory })
}
