//! Streams the files of an artifact from the chunk store, either singly or as an archive.

use std::collections::VecDeque;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use tenon_blobs::{ChunkStore, ContentReader, SnapshotFile, SnapshotFiles, SnapshotId};
use tenon_fault::{Fault, Result, codes};
use tenon_node::{ClusterChunks, chunks};
use tenon_replica::artifacts::ArtifactRecord;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::Api;
use crate::storage::download_slots::DownloadSlots;

/// The number of artifacts whose lists of files are cached.
const CACHE_CAPACITY: usize = 8;
/// The maximum memory for all cached lists of files, in bytes. The newest list is always kept.
const MAX_CACHE_BYTES: usize = 128 << 20;
/// The size, in bytes, of the pieces in which a download is sent to the client.
const PIECE_BYTES: usize = 256 << 10;
/// The number of pieces of a download that are prepared before the client reads them.
const BUFFERED_PIECES: usize = 4;

/// The body of a download.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// A cache of the lists of files in recently opened artifacts. It saves reading the manifest again
/// for each image of a report and for each chunk of a download.
#[derive(Default)]
pub struct ManifestCache(Mutex<VecDeque<(SnapshotId, Arc<SnapshotFiles>)>>);

impl ManifestCache {
    fn get(&self, id: SnapshotId) -> Option<Arc<SnapshotFiles>> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.iter().find(|(cached, _)| *cached == id).map(|(_, files)| files.clone())
    }

    fn insert(&self, id: SnapshotId, files: Arc<SnapshotFiles>) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.push_front((id, files));
        let mut bytes = 0;
        let fitting = entries.iter().take_while(|(_, files)| {
            bytes += files.memory_bytes();
            bytes <= MAX_CACHE_BYTES
        });
        let count = fitting.count().clamp(1, CACHE_CAPACITY);
        entries.truncate(count);
    }
}

/// An artifact that is ready for download.
pub struct ArtifactContent {
    pub files: Arc<SnapshotFiles>,
    store: ClusterChunks,
    namespace: String,
    slots: Arc<DownloadSlots>,
    stall_timeout: Duration,
}

impl Api {
    /// Opens the files of an artifact. Fails if its files were never saved.
    pub(crate) async fn open_artifact(&self, record: &ArtifactRecord) -> Result<ArtifactContent> {
        let Some(snapshot) = record.saved.snapshot.as_ref().and_then(|id| id.parse().ok()) else {
            let problem = record.saved.problem.as_deref().unwrap_or("its snapshot is invalid");
            let message = format!("artifact {} was not saved: {problem}", record.saved.name);
            return Err(Fault::new(codes::NOT_FOUND_FILE, message));
        };
        let files = match self.artifact_manifests.get(snapshot) {
            Some(files) => files,
            None => self.load_artifact_files(snapshot).await?,
        };
        let store = ClusterChunks::new(&self.node);
        Ok(ArtifactContent {
            files,
            store,
            namespace: record.namespace.clone(),
            slots: self.download_slots.clone(),
            stall_timeout: self.limits.stall_timeout,
        })
    }

    /// Reads the list of files in a snapshot, and adds it to the cache.
    async fn load_artifact_files(&self, id: SnapshotId) -> Result<Arc<SnapshotFiles>> {
        let cache = self.artifact_manifests.clone();
        let load = move |store: &dyn ChunkStore| {
            // Another request may have read the list while this one has waited.
            if let Some(files) = cache.get(id) {
                return Ok(files);
            }
            let files = SnapshotFiles::open(id, store).map_err(|error| chunks::to_fault(&error))?;
            let files = Arc::new(files);
            cache.insert(id, files.clone());
            Ok(files)
        };
        self.node.read_manifest(load).await
    }
}

impl ArtifactContent {
    /// Returns the file with this path. Fails if the artifact has no such file.
    pub fn find(&self, path: &str) -> Result<SnapshotFile> {
        self.files.find(Path::new(path)).cloned().ok_or_else(|| {
            Fault::new(codes::NOT_FOUND_FILE, format!("the artifact has no file {path:?}"))
                .field("path")
        })
    }

    /// Streams the content of one file.
    pub fn stream_file(self, file: SnapshotFile) -> ByteStream {
        self.stream(move |_, reader, output| io::copy(&mut reader.read(&file), output).map(drop))
    }

    /// Streams all files as a tar archive that is compressed with gzip.
    pub fn stream_archive(self) -> ByteStream {
        self.stream(write_archive)
    }

    /// Waits for a download slot, calls `write` on a separate thread, and streams its output. An
    /// error aborts the stream, so that the client cannot mistake a partial download for a complete
    /// one.
    fn stream(
        self,
        write: impl FnOnce(&SnapshotFiles, &mut ContentReader<'_>, &mut dyn Write) -> io::Result<()>
        + Send
        + 'static,
    ) -> ByteStream {
        let (sender, receiver) = mpsc::channel(BUFFERED_PIECES + 1);
        // One slot of the channel is reserved for the error, which must arrive even if the client
        // has stalled.
        let error_slot = sender.clone().try_reserve_owned();
        let runtime = tokio::runtime::Handle::current();
        let output =
            ChannelWriter { sender, runtime, timeout: self.stall_timeout, is_closed: false };
        let start = async move {
            let slot = self.slots.acquire(&self.namespace).await;
            tokio::task::spawn_blocking(move || {
                let _slot = slot;
                let mut output = BufWriter::with_capacity(PIECE_BYTES, output);
                let written = write(&self.files, &mut ContentReader::new(&self.store), &mut output);
                if let (Err(error), Ok(slot)) = (written.and_then(|()| output.flush()), error_slot)
                {
                    tracing::debug!(%error, "the download of an artifact has failed");
                    slot.send(Err(error));
                }
            });
            ReceiverStream::new(receiver)
        };
        start.flatten_stream().boxed()
    }
}

fn write_archive(
    files: &SnapshotFiles,
    reader: &mut ContentReader<'_>,
    output: &mut dyn Write,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(output, Compression::fast()));
    for file in files.all() {
        let mut header = tar::Header::new_gnu();
        header.set_size(file.size);
        header.set_mode(if file.is_executable { 0o755 } else { 0o644 });
        header.set_mtime(u64::try_from(file.modified).unwrap_or(0));
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, &file.path, reader.read(file))?;
    }
    archive.into_inner()?.finish().map(drop)
}

/// Sends written bytes to the task that responds to the client.
struct ChannelWriter {
    sender: mpsc::Sender<io::Result<Bytes>>,
    runtime: tokio::runtime::Handle,
    /// The time after which a write fails if the client does not read.
    timeout: Duration,
    /// Whether a write has failed. All later writes then fail immediately.
    is_closed: bool,
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let send = || self.sender.send_timeout(Ok(Bytes::copy_from_slice(bytes)), self.timeout);
        self.is_closed = self.is_closed || self.runtime.block_on(send()).is_err();
        match self.is_closed {
            true => Err(io::Error::other("the client has stopped reading")),
            false => Ok(bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
