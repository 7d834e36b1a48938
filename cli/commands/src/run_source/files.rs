//! The workspaces of a run, and requests for their files.

use std::path::{Path, PathBuf};

use serde::Serialize;
use tenon_blobs::{ChunkStore, Options, SnapshotId, list, restore_into};
use tenon_process::exit::Failure;
use tenon_protect::{Destination, WorkspaceFiles};
use tenon_proto::control::v1::{Run, RunWorkspace};

#[derive(Serialize)]
pub struct Workspace {
    #[serde(flatten)]
    pub known: RunWorkspace,
    /// The local directory that is used as the workspace, or `None` if its files are in the
    /// cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
}

/// Selects files of a workspace, and whether they are listed or downloaded.
pub struct FilesRequest<'a> {
    pub run: &'a Run,
    pub workspace: &'a Workspace,
    /// The path of the selected file or directory in the workspace. Empty to select all files.
    pub only: &'a Path,
    /// The new directory into which the files are copied. `None` to only list them.
    pub to: Option<&'a Destination>,
    pub quiet: bool,
}

/// Returns a function that reads a stored snapshot of a workspace. It copies the files to the new
/// directory `to`, or lists them if `to` is `None`.
pub fn read_snapshot(
    snapshot: SnapshotId,
    to: Option<&Destination>,
) -> Result<
    impl FnOnce(&dyn ChunkStore, &Options) -> tenon_blobs::Result<WorkspaceFiles>
    + Send
    + 'static
    + use<>,
    Failure,
> {
    let to = to.map(|to| to.create().map(|opened| (opened, to.path().to_owned()))).transpose()?;
    Ok(move |store: &dyn ChunkStore, options: &Options| {
        let Some((opened, path)) = to else {
            return list(snapshot, store, options).map(WorkspaceFiles::Listed);
        };
        let got = restore_into(snapshot, &opened, &path, store, None, options)?;
        let (fetched, skipped) = (got.fetched_bytes, got.skipped);
        Ok(WorkspaceFiles::Fetched { files: got.files, bytes: got.bytes, fetched, skipped })
    })
}
