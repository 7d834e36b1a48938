//! Uploads and downloads files of workspaces, which the coordinators store. Shows the progress, and
//! stops after Ctrl-C.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, Options};
use tenon_client::{Client, Error as ClientError};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tenon_proto::agent::v1::{ChunkIds, Chunks, PackedChunk};
use tenon_proto::control::v1::GetArtifactChunksRequest;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use super::Remote;

/// The maximum number of chunk IDs in one request. A chunk is a part of a file.
const MAX_IDS_PER_REQUEST: usize = 4096;
/// The maximum size of a batch of chunks in one upload request, in bytes. It is small enough for
/// slow connections. A larger chunk is sent on its own.
const UPLOAD_REQUEST_BYTES: usize = 1 << 20;
/// The number of chunks that one request downloads. A chunk is a part of a file.
const CHUNKS_PER_DOWNLOAD: usize = 4;
/// The number of requests that upload or download chunks at the same time.
const CONCURRENT_REQUESTS: usize = 4;
/// Timeout for one coordinator to respond to an upload or download request. The client then tries
/// another coordinator, until `TOTAL_TIMEOUT` has passed.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(300);
/// The time after which the progress of a transfer is shown, and the interval between its updates.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The reason why an upload or a download failed.
pub enum TransferError {
    /// The user has cancelled the transfer, for example with Ctrl-C.
    Cancelled,
    /// The cluster has rejected a request, or is not available.
    Cluster(ClientError),
    /// A local file cannot be read or written, or the received data is invalid.
    Files(Error),
}

/// Executes `work`, which uploads or downloads files, in a separate thread, and shows the progress.
/// `text` formats the progress from the number of transferred bytes.
pub async fn transfer<T: Send + 'static>(
    remote: &Remote,
    quiet: bool,
    signals: &mut Signals,
    options: Options,
    work: impl FnOnce(&dyn ChunkStore, &Options) -> tenon_blobs::Result<T> + Send + 'static,
    text: impl Fn(u64) -> String,
) -> Result<T, TransferError> {
    let store = Arc::new(RemoteChunkStore::new(remote));
    let options = Options { threads: CONCURRENT_REQUESTS, ..options };
    let stop = options.cancel.clone();
    let (done, mut ended) = oneshot::channel();
    let chunks = store.clone();
    // The receiver is closed if the caller was cancelled.
    std::thread::spawn(move || drop(done.send(work(&*chunks, &options))));
    let mut line = (!quiet).then(|| ProgressLine::new(remote)).flatten();
    let mut ticks = interval_at(Instant::now() + PROGRESS_DELAY, PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let done = loop {
        tokio::select! {
            done = &mut ended => break done,
            _ = ticks.tick(), if line.is_some() => {
                let text = text(store.moved.load(Ordering::Relaxed));
                line.iter_mut().for_each(|line| line.show(&text));
            }
            _ = signals.next() => {
                stop.store(true, Ordering::Relaxed);
                store.cancel.cancel();
            }
        }
    };
    drop(line);
    let failure = store.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
    // If the channel is closed, the thread has panicked and printed a message.
    let done = done.map_err(|_| TransferError::Files(Error::Cancelled))?;
    done.map_err(|error| match (error, failure) {
        (Error::Cancelled, _) => TransferError::Cancelled,
        (_, Some(error)) => TransferError::Cluster(error),
        (error, None) => TransferError::Files(error),
    })
}

impl TransferError {
    /// Converts the transfer error to a user-facing failure. `what` describes the affected
    /// workspace.
    pub fn into_failure(self, what: &str) -> Failure {
        match self {
            TransferError::Cancelled => Failure::silent(Exit::Cancelled),
            TransferError::Cluster(error) => {
                let failure = Failure::from(error);
                let message = format!("{what}: {}", failure.message);
                Failure { message, ..failure }
            }
            TransferError::Files(error) => {
                Failure::new(Exit::Usage, format!("{what}: {error} [{}]", error.code()))
            }
        }
    }
}

/// Stores and loads parts of files (chunks) with requests to the coordinators of a cluster.
struct RemoteChunkStore {
    client: Client,
    artifact: Option<u64>,
    runtime: Handle,
    cancel: CancellationToken,
    /// The first error that a request to the cluster has returned, or `None`.
    failure: Mutex<Option<ClientError>>,
    /// The number of bytes that have been uploaded or downloaded so far.
    moved: AtomicU64,
}

impl RemoteChunkStore {
    fn new(remote: &Remote) -> RemoteChunkStore {
        RemoteChunkStore {
            client: remote.client.with_time(ATTEMPT_TIMEOUT, TOTAL_TIMEOUT),
            artifact: remote.artifact,
            runtime: Handle::current(),
            cancel: CancellationToken::new(),
            failure: Mutex::default(),
            moved: AtomicU64::new(0),
        }
    }

    fn request<T>(
        &self,
        action: &str,
        answer: impl Future<Output = tenon_client::Result<T>>,
    ) -> tenon_blobs::Result<T> {
        let answer = self.runtime.block_on(self.cancel.run_until_cancelled(answer));
        answer.ok_or(Error::Cancelled)?.map_err(|error| {
            let reason = error.to_string();
            self.failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
            Error::Remote { action: action.to_owned(), reason }
        })
    }
}

impl ChunkStore for RemoteChunkStore {
    fn missing(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<ChunkId>> {
        let mut missing = Vec::new();
        for ids in ids.chunks(MAX_IDS_PER_REQUEST) {
            let ids = ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() };
            let answer = self.request("send files", self.client.missing_chunks(ids))?;
            missing.extend(answer.ids.iter().filter_map(|id| ChunkId::from_bytes(id)));
        }
        Ok(missing)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> tenon_blobs::Result<()> {
        let mut rest = chunks;
        while !rest.is_empty() {
            let mut size = 0;
            let count = rest.iter().take_while(|chunk| {
                size += chunk.bytes.len();
                size <= UPLOAD_REQUEST_BYTES
            });
            let (batch, left) = rest.split_at(count.count().max(1));
            rest = left;
            let size: usize = batch.iter().map(|chunk| chunk.bytes.len()).sum();
            let batch = batch.iter().map(|chunk| PackedChunk {
                id: chunk.id.0.to_vec().into(),
                packed: chunk.bytes.clone(),
            });
            self.request("send files", self.client.put_chunks(Chunks { chunks: batch.collect() }))?;
            self.moved.fetch_add(size as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<EncodedChunk>> {
        let mut chunks = Vec::with_capacity(ids.len());
        for ids in ids.chunks(CHUNKS_PER_DOWNLOAD) {
            let wanted = ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() };
            let answer = match self.artifact {
                None => self.request("fetch files", self.client.get_chunks(wanted))?,
                Some(id) => {
                    let wanted = GetArtifactChunksRequest { id, chunks: Some(wanted) };
                    self.request("fetch files", self.client.get_artifact_chunks(wanted))?
                }
            };
            // A wrong chunk is detected later by its hash.
            for (id, chunk) in ids.iter().zip(answer.chunks) {
                self.moved.fetch_add(chunk.packed.len() as u64, Ordering::Relaxed);
                chunks.push(EncodedChunk { id: *id, bytes: chunk.packed });
            }
        }
        match ids.get(chunks.len()) {
            Some(id) => Err(Error::Missing { id: *id }),
            None => Ok(chunks),
        }
    }
}

/// A line on the terminal that shows how many bytes have been uploaded or downloaded.
struct ProgressLine<'a> {
    remote: &'a Remote,
    note: Arc<Mutex<String>>,
    shown: bool,
}

impl ProgressLine<'_> {
    /// Creates the progress line. Returns `None` if stderr is not a terminal that can update a
    /// line.
    fn new(remote: &Remote) -> Option<ProgressLine<'_>> {
        terminal::stderr_is_live().then(|| ProgressLine {
            remote,
            note: Arc::default(),
            shown: false,
        })
    }

    fn show(&mut self, text: &str) {
        if !std::mem::replace(&mut self.shown, true) {
            self.remote.notices.redirect_to(Some(self.note.clone()));
        }
        let note = self.note.lock().unwrap_or_else(PoisonError::into_inner);
        let text = if note.is_empty() { text.to_owned() } else { format!("{text} ({note})") };
        terminal::show_progress(&text);
    }
}

impl Drop for ProgressLine<'_> {
    fn drop(&mut self) {
        if self.shown {
            self.remote.notices.redirect_to(None);
            terminal::show_progress("");
        }
    }
}
