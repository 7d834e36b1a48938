//! API operations for the files in the workspaces of a run: listing and downloading.

use std::fs::File;
use std::io::Read;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use futures_util::{Stream, stream};
use schemars::JsonSchema;
use serde::Serialize;
use tenon_blobs::{
    ChunkId, ChunkStore, EncodedChunk, Entry, Error, Options, SnapshotId, list, restore,
};
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result};
use tenon_node::chunks::SingleSnapshot;
use tenon_node::{Handle, blocking, chunks};
use tenon_query::fields;

use crate::api::{Api, RequestContext};

/// Maximum number of files that the list of a workspace contains.
const MAX_LISTED_FILES: usize = 10_000;
/// Maximum size, in bytes, of a file that can be downloaded through the HTTP API. The coordinator
/// must restore the complete file before it sends the first byte. `tenon runs files` has no such
/// limit.
const MAX_DOWNLOAD_BYTES: u64 = 1 << 30;
/// Number of chunks that are requested from the cluster at once when a file is restored.
const CHUNKS_PER_REQUEST: usize = 4;
/// Size, in bytes, of the pieces in which a file is sent to the client.
const PIECE_BYTES: usize = 256 << 10;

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

/// Reads the chunks of snapshots from the cluster. The methods block the thread, and must
/// not be called on an async worker thread.
pub struct ClusterChunks {
    node: Handle,
    runtime: tokio::runtime::Handle,
}

impl ClusterChunks {
    /// Creates a store that reads through this coordinator. Must be called in an async runtime.
    pub fn new(node: &Handle) -> ClusterChunks {
        ClusterChunks { node: node.clone(), runtime: tokio::runtime::Handle::current() }
    }
}

impl ChunkStore for ClusterChunks {
    fn missing(&self, _: &[ChunkId]) -> tenon_blobs::Result<Vec<ChunkId>> {
        Ok(Vec::new())
    }

    fn put(&self, _: &[EncodedChunk]) -> tenon_blobs::Result<()> {
        Err(Error::Cancelled)
    }

    fn get(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<EncodedChunk>> {
        let mut found = Vec::with_capacity(ids.len());
        for ids in ids.chunks(CHUNKS_PER_REQUEST) {
            let got = self.runtime.block_on(self.node.get_chunks(ids.to_vec()));
            found.extend(got.map_err(|_| Error::Missing { id: ids[0] })?);
        }
        Ok(found)
    }
}

impl Api {
    /// Lists the files in a workspace of a run.
    pub async fn list_files(
        &self,
        run: &str,
        name: &str,
        context: RequestContext,
    ) -> Result<FilesView> {
        let (snapshot, store) = self.find_snapshot(run, name, &context).await?;
        let listing = blocking(move || {
            list(snapshot, &store, &Options::default()).map_err(|error| chunks::to_fault(&error))
        });
        let entries = self.before_deadline(&context, listing).await?;
        let more = entries.len() > MAX_LISTED_FILES;
        Ok(FilesView {
            files: entries.iter().take(MAX_LISTED_FILES).map(file_view).collect(),
            more,
        })
    }

    /// Streams the content of a file in a workspace of a run.
    pub async fn read_file(
        &self,
        run: &str,
        name: &str,
        path: &str,
        context: RequestContext,
    ) -> Result<impl Stream<Item = std::io::Result<Bytes>> + use<>> {
        let wanted = PathBuf::from(path);
        let is_inside = wanted.components().all(|part| matches!(part, Component::Normal(_)));
        if path.is_empty() || !is_inside {
            let message = format!("{path:?} is not a valid path in a workspace");
            return Err(Fault::new("invalid/path", message).field("path"));
        }
        let (snapshot, store) = self.find_snapshot(run, name, &context).await?;
        let made = blocking(move || restore_file(snapshot, &store, &wanted));
        let file = self.before_deadline(&context, made).await?;
        let next = |mut file: File| async move {
            let read = tokio::task::spawn_blocking(move || {
                let mut piece = vec![0; PIECE_BYTES];
                let length = file.read(&mut piece)?;
                piece.truncate(length);
                Ok::<_, std::io::Error>((file, piece))
            });
            match read.await.map_err(std::io::Error::other).flatten() {
                Ok((_, piece)) if piece.is_empty() => Ok(None),
                Ok((file, piece)) => Ok(Some((Bytes::from(piece), file))),
                Err(error) => Err(error),
            }
        };
        Ok(stream::try_unfold(file, next))
    }

    async fn find_snapshot(
        &self,
        run: &str,
        name: &str,
        context: &RequestContext,
    ) -> Result<(SnapshotId, SingleSnapshot<ClusterChunks>)> {
        let run: RunId = fields::run_id(run)?;
        let workspaces = self.read(context, run, move |node| node.workspaces(run)).await?;
        let known = workspaces.into_iter().find(|workspace| workspace.name == name);
        let none = |message: String| Err(Fault::new("not-found/workspace", message));
        let Some(workspace) = known else {
            return none(format!("run {run} has no workspace {name:?} with saved files"));
        };
        let Ok(snapshot) = workspace.snapshot.parse::<SnapshotId>() else {
            return none(format!("the files of workspace {name} were not saved yet"));
        };
        Ok((snapshot, SingleSnapshot { store: ClusterChunks::new(&self.node), id: snapshot }))
    }
}

/// Restores a file of a workspace snapshot in a temporary directory, and opens it. The directory is
/// deleted before the function returns. The operating system therefore frees the disk space when
/// the file is closed.
fn restore_file(snapshot: SnapshotId, store: &dyn ChunkStore, path: &Path) -> Result<File> {
    let options = Options { only: path.to_owned(), umask: Some(0o077), ..Options::default() };
    let failed = |error: Error| match error {
        Error::NoSuchPath { .. } => Fault::new("not-found/file", error.to_string()),
        error => chunks::to_fault(&error),
    };
    let entries = list(snapshot, store, &options).map_err(failed)?;
    let [Entry { path: found, size, target: None, .. }] = &entries[..] else {
        let message = format!("{} is not a regular file", path.display());
        return Err(Fault::new("invalid/path", message).field("path"));
    };
    if found != path || *size > MAX_DOWNLOAD_BYTES {
        let message =
            format!("{} has {size} bytes, which is too large for this download", path.display());
        return Err(Fault::new("too-large/file", message)
            .hint("download the file with `tenon runs files --to`"));
    }
    let dir = tempfile::tempdir().map_err(Fault::internal)?;
    restore(snapshot, dir.path(), store, None, &options).map_err(failed)?;
    File::open(dir.path().join(path)).map_err(Fault::internal)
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
