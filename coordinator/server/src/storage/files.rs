//! API operations for the files in the workspaces of a run: listing and downloading.

use std::path::{Component, Path, PathBuf};

use axum::body::Body;
use schemars::JsonSchema;
use serde::Serialize;
use tenon_blobs::{ChunkStore, Entry, Error, Options, SnapshotFile, SnapshotId, list_first};
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_limits::Limit;
use tenon_node::chunks;
use tenon_query::fields;

use crate::api::{Api, RequestContext};

/// Maximum number of files that the list of a workspace contains.
const MAX_LISTED_FILES: usize = 10_000;
/// Maximum total size, in bytes, of the paths and link targets in a list of files.
pub(crate) const MAX_LISTED_BYTES: usize = 8 << 20;
/// Maximum size of a file that can be downloaded through the HTTP API.
/// `tenon runs files` has no such limit.
const MAX_DOWNLOAD: Limit = Limit::bytes("this download", 1 << 30);

/// The files of a workspace, after the last task that could change them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FilesView {
    /// The files, sorted by path.
    pub files: Vec<FileView>,
    /// Whether the workspace contains more files than the list.
    pub more: bool,
}

/// A file or a symbolic link, but not a directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FileView {
    /// The path relative to the workspace.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    /// The time of the last change (RFC 3339).
    pub modified: String,
    /// The target of a symbolic link. Empty for a regular file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
}

impl Api {
    /// Lists the files in a workspace of a run.
    pub async fn list_files(
        &self,
        run: &str,
        name: &str,
        context: RequestContext,
    ) -> Result<FilesView> {
        let snapshot = self.find_snapshot(fields::run_id(run)?, name, &context).await?;
        let listing = self.node.read_manifest(move |store| {
            list_first(snapshot, store, &Options::default(), MAX_LISTED_FILES, MAX_LISTED_BYTES)
                .map_err(|error| chunks::to_fault(&error))
        });
        let listing = self.before_deadline(&context, listing).await;
        let listing = self.node.suspect_if_missing(snapshot, listing).await?;
        Ok(FilesView {
            files: listing.entries.iter().map(file_view).collect(),
            more: listing.has_more,
        })
    }

    /// Streams the content of a file in a workspace of a run.
    pub async fn read_file(
        &self,
        run: &str,
        name: &str,
        path: &str,
        context: RequestContext,
    ) -> Result<Body> {
        let wanted = PathBuf::from(path);
        let is_inside = wanted.components().all(|part| matches!(part, Component::Normal(_)));
        if path.is_empty() || !is_inside {
            let message = format!("{path:?} is not a valid path in a workspace");
            return Err(Fault::new(codes::INVALID_PATH, message).field("path"));
        }
        let run = fields::run_id(run)?;
        let snapshot = self.find_snapshot(run, name, &context).await?;
        let namespace = self.read(&context, run, move |node| node.get_run(run)).await?.namespace;
        let download = self.start_download(&namespace, &context).await?;
        let found = self.node.read_manifest(move |store| find_file(snapshot, store, &wanted));
        let found = self.before_deadline(&context, found).await;
        download.stream_file(self.node.suspect_if_missing(snapshot, found).await?).await
    }

    async fn find_snapshot(
        &self,
        run: RunId,
        name: &str,
        context: &RequestContext,
    ) -> Result<SnapshotId> {
        let workspaces = self.read(context, run, move |node| node.workspaces(run)).await?;
        let known = workspaces.into_iter().find(|workspace| workspace.name == name);
        let none = |message: String| Err(Fault::new(codes::NOT_FOUND_WORKSPACE, message));
        let Some(workspace) = known else {
            return none(format!("run {run} has no workspace {name:?} with saved files"));
        };
        let Ok(snapshot) = workspace.snapshot.parse::<SnapshotId>() else {
            return none(format!("the files of workspace {name} were not saved yet"));
        };
        Ok(snapshot)
    }
}

/// Finds a regular file in a workspace snapshot. Fails if it is too large for a download.
fn find_file(snapshot: SnapshotId, store: &dyn ChunkStore, path: &Path) -> Result<SnapshotFile> {
    let found = SnapshotFile::open(snapshot, store, path).map_err(|error| match error {
        Error::NoSuchPath { .. } => Fault::new(codes::NOT_FOUND_FILE, error.to_string()),
        error => chunks::to_fault(&error),
    })?;
    let Some(file) = found else {
        let message = format!("{} is not a regular file", path.display());
        return Err(Fault::new(codes::INVALID_PATH, message).field("path"));
    };
    if let Err(exceeded) = MAX_DOWNLOAD.check(file.size) {
        let (path, size) = (path.display(), file.size);
        let message = format!("{path} has {size} bytes, so {exceeded}");
        return Err(Fault::new(codes::TOO_LARGE_FILE, message)
            .hint("download the file with `tenon runs files --to`"));
    }
    Ok(file)
}

fn file_view(entry: &Entry) -> FileView {
    FileView {
        path: entry.path.to_string_lossy().into_owned(),
        size: entry.size,
        modified: Time(entry.modified_ms).clamp_to_valid().to_string(),
        target: entry
            .target
            .as_ref()
            .map(|it| it.to_string_lossy().into_owned())
            .unwrap_or_default(),
    }
}
