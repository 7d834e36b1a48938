//! Streams files from the chunk store to a client, for artifacts and workspaces.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tenon_blobs::{ContentReader, SnapshotFile};
use tenon_fault::{Fault, Result};
use tenon_limits::Permit;
use tenon_node::{ClusterChunks, chunks};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::download_slots::DownloadSlots;
use crate::api::{Api, RequestContext};

/// The size, in bytes, of the pieces in which a download is sent to the client.
const PIECE_BYTES: usize = 256 << 10;
/// The number of pieces of a download that are prepared before the client reads them.
const BUFFERED_PIECES: usize = 4;

/// A download that has got its slot.
pub struct Download {
    slot: Permit,
    slots: Arc<DownloadSlots>,
    namespace: String,
    store: ClusterChunks,
    stall_timeout: Duration,
}

impl Api {
    /// Waits until a download of this namespace's files may start. The caller must only read the
    /// list of files afterwards, so that waiting downloads need no memory.
    pub(crate) async fn start_download(
        &self,
        namespace: &str,
        context: &RequestContext,
    ) -> Result<Download> {
        tenon_service::end_turn().await;
        let slot = async { Ok(self.download_slots.downloads.acquire(namespace).await) };
        Ok(Download {
            slot: self.before_deadline(context, slot).await?,
            slots: self.download_slots.clone(),
            namespace: namespace.to_owned(),
            store: ClusterChunks::new(&self.node),
            stall_timeout: self.limits.stall_timeout,
        })
    }
}

impl Download {
    /// Streams the content of one file.
    pub async fn stream_file(self, file: SnapshotFile) -> Result<Body> {
        let memory = file.memory_bytes();
        self.stream(memory, move |reader, output| {
            io::copy(&mut reader.read(&file), output).map(drop)
        })
        .await
    }

    /// Calls `write`, which holds `memory` bytes, on a separate thread, and streams its output. An
    /// error after the first piece aborts the stream, so that the client cannot mistake a partial
    /// download for a complete one.
    pub async fn stream(
        self,
        memory: usize,
        write: impl FnOnce(&mut ContentReader<'_>, &mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<Body> {
        let list_memory = self.slots.reserve_memory(&self.namespace, memory)?;
        let (sender, mut receiver) = mpsc::channel(BUFFERED_PIECES + 1);
        // One place in the channel is reserved for the error, which must arrive even if the client
        // has stalled.
        let error_place = sender.clone().try_reserve_owned();
        let runtime = tokio::runtime::Handle::current();
        let output =
            ChannelWriter { sender, runtime, timeout: self.stall_timeout, is_closed: false };
        tokio::task::spawn_blocking(move || {
            let _permits = (self.slot, list_memory);
            let mut output = BufWriter::with_capacity(PIECE_BYTES, output);
            let written = write(&mut ContentReader::new(&self.store), &mut output);
            if let (Err(error), Ok(place)) = (written.and_then(|()| output.flush()), error_place) {
                tracing::debug!(%error, "a download has failed");
                place.send(Err(error));
            }
        });
        let first = receiver.recv().await.transpose().map_err(|error| match error.downcast() {
            Ok(error) => chunks::to_fault(&error),
            Err(error) => Fault::internal(error),
        })?;
        Ok(Body::from_stream(stream::iter(first.map(Ok)).chain(ReceiverStream::new(receiver))))
    }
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
