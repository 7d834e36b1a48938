//! Stores chunks of workspace snapshots on the coordinators. Each request can go to any
//! coordinator. If one does not respond, the next one is used.

use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, Result};
use tenon_client::connect::{connect, random};
use tenon_client::route::Route;
use tenon_client::{Access, Error as ClientError};
use tenon_proto::agent::v1::blobs_client::BlobsClient;
use tenon_proto::agent::v1::{ChunkIds, Chunks, PackedChunk};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::codes;
use crate::serve_options::ServeOptions;

/// The maximum number of chunk IDs in one request to a coordinator.
const MAX_IDS_PER_REQUEST: usize = 4096;
/// The maximum total size of the chunks in one upload, in bytes. A single chunk can be larger.
const MAX_UPLOAD_BYTES: usize = 4 << 20;
/// The number of chunks that are downloaded with one request. Each chunk has at most 1 MiB.
const CHUNKS_PER_DOWNLOAD: usize = 8;
/// How long to wait for a coordinator's response before trying the next coordinator.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a coordinator's response, in bytes.
const MAX_RESPONSE_BYTES: usize = 20 << 20;

/// Stores the chunks of workspace snapshots on the coordinators of the cluster.
pub(crate) struct CoordinatorChunks {
    access: Access,
    runtime: Handle,
    route: Mutex<Route>,
    session_url: watch::Receiver<String>,
    /// The URL of the coordinator that has answered the last request, and the connection to it.
    client: Mutex<Option<(String, BlobsClient<Channel>)>>,
}

impl CoordinatorChunks {
    /// Creates a chunk store that uses the current Tokio runtime. Its methods block, so they must
    /// not be called from async threads.
    pub fn new(options: &ServeOptions) -> CoordinatorChunks {
        CoordinatorChunks {
            access: options.access.clone(),
            runtime: Handle::current(),
            route: Mutex::new(Route::new(options.servers.clone(), random())),
            session_url: options.session_url.subscribe(),
            client: Mutex::new(None),
        }
    }

    /// Sends a request to one coordinator after another, until one of them responds. If a chunk
    /// does not exist, the error names the chunk `wanted`.
    fn request<T>(
        &self,
        action: &'static str,
        wanted: Option<ChunkId>,
        ask: &impl AsyncFn(&mut BlobsClient<Channel>) -> std::result::Result<T, tonic::Status>,
    ) -> Result<T> {
        let remote = |reason: String| Error::Remote { action: action.to_owned(), reason };
        lock(&self.route).learn([self.session_url.borrow().clone()]);
        self.runtime.block_on(async {
            let tries = lock(&self.route).urls().len().max(1) + 1;
            let mut last = ClientError::NoServer;
            for _ in 0..tries {
                let (url, mut client) = match self.client().await {
                    Ok(found) => found,
                    Err(error) => {
                        last = error;
                        continue;
                    }
                };
                let status = match tokio::time::timeout(RESPONSE_TIMEOUT, ask(&mut client)).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(status)) => status,
                    Err(_) => {
                        tonic::Status::deadline_exceeded("the coordinator did not respond in time")
                    }
                };
                let error = ClientError::of_status(&url, &status);
                if let ClientError::Refused(refusal) = &error
                    && !refusal.code.starts_with("unavailable/")
                {
                    // Neither another coordinator nor a retry would give another result.
                    if let Some(id) = wanted.filter(|_| refusal.code == codes::NOT_FOUND_CHUNK) {
                        return Err(Error::Missing { id });
                    }
                    let said = format!("{} [{}]", refusal.message, refusal.code);
                    let path = PathBuf::from("the coordinators");
                    return Err(Error::Io { action, path, source: io::Error::other(said) });
                }
                lock(&self.client).take_if(|(known, _)| *known == url);
                lock(&self.route).failed(&url, None);
                last = error;
            }
            Err(remote(last.to_string()))
        })
    }

    async fn client(&self) -> std::result::Result<(String, BlobsClient<Channel>), ClientError> {
        if let Some(known) = lock(&self.client).clone() {
            return Ok(known);
        }
        let url = lock(&self.route).next_try().url;
        match connect(&url, &self.access).await {
            Ok(channel) => {
                lock(&self.route).worked(&url);
                let client =
                    BlobsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                *lock(&self.client) = Some((url.clone(), client.clone()));
                Ok((url, client))
            }
            Err(error) => {
                lock(&self.route).failed(&url, None);
                Err(error)
            }
        }
    }
}

impl ChunkStore for CoordinatorChunks {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        let mut missing = Vec::new();
        for ids in ids.chunks(MAX_IDS_PER_REQUEST) {
            let asked = to_wire(ids);
            let answer =
                self.request("check which chunks the coordinators have", None, &async |client| {
                    Ok(client.missing(asked.clone()).await?.into_inner())
                })?;
            missing.extend(answer.ids.iter().filter_map(|id| ChunkId::from_bytes(id)));
        }
        Ok(missing)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        let mut rest = chunks;
        while !rest.is_empty() {
            let mut bytes = 0;
            let count = rest.iter().take_while(|chunk| {
                bytes += chunk.bytes.len();
                bytes <= MAX_UPLOAD_BYTES
            });
            let (batch, left) = rest.split_at(count.count().max(1));
            rest = left;
            let batch = batch.iter().map(|chunk| PackedChunk {
                id: chunk.id.0.to_vec().into(),
                packed: chunk.bytes.clone(),
            });
            let batch = Chunks { chunks: batch.collect() };
            self.request("store chunks on the coordinators", None, &async |client| {
                client.put(batch.clone()).await.map(|_| ())
            })?;
        }
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let mut chunks = Vec::with_capacity(ids.len());
        for ids in ids.chunks(CHUNKS_PER_DOWNLOAD) {
            let asked = to_wire(ids);
            let action = "get chunks from the coordinators";
            let answer = self.request(action, ids.first().copied(), &async |client| {
                Ok(client.get(asked.clone()).await?.into_inner())
            });
            if matches!(answer, Err(Error::Missing { .. })) && ids.len() > 1 {
                // Only requests for single chunks show which chunk is missing.
                for id in ids {
                    chunks.extend(self.get(&[*id])?);
                }
                continue;
            }
            let packed = |chunk: PackedChunk| {
                let id = ChunkId::from_bytes(&chunk.id)?;
                Some(EncodedChunk { id, bytes: chunk.packed })
            };
            let before = chunks.len();
            chunks.extend(answer?.chunks.into_iter().filter_map(packed));
            if !chunks[before..].iter().map(|chunk| chunk.id).eq(ids.iter().copied()) {
                let reason = "the response contains other chunks than requested".to_owned();
                return Err(Error::Remote { action: action.to_owned(), reason });
            }
        }
        Ok(chunks)
    }
}

fn to_wire(ids: &[ChunkId]) -> ChunkIds {
    ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tenon_proto::agent::v1::Kept;
    use tenon_proto::agent::v1::blobs_server::{Blobs, BlobsServer};
    use tenon_proto::control::v1::Error as ApiError;
    use tenon_proto::status::to_status;
    use tonic::transport::server::{Server, TcpIncoming};
    use tonic::{Request, Response, Status};

    use super::*;

    const STORED: ChunkId = ChunkId([1; 32]);
    const LOST: ChunkId = ChunkId([2; 32]);

    type Reply<T> = std::result::Result<Response<T>, Status>;

    /// A coordinator that has only the chunk [`STORED`].
    struct Coordinator;

    #[tonic::async_trait]
    impl Blobs for Coordinator {
        async fn missing(&self, _: Request<ChunkIds>) -> Reply<ChunkIds> {
            Err(Status::unimplemented("only downloads"))
        }

        async fn put(&self, _: Request<Chunks>) -> Reply<Kept> {
            Err(Status::unimplemented("only downloads"))
        }

        async fn get(&self, request: Request<ChunkIds>) -> Reply<Chunks> {
            if request.into_inner() != to_wire(&[STORED]) {
                let code = "not-found/chunk".to_owned();
                return Err(to_status(&ApiError { code, ..ApiError::default() }));
            }
            let chunk = PackedChunk { id: STORED.0.to_vec().into(), ..PackedChunk::default() };
            Ok(Response::new(Chunks { chunks: vec![chunk] }))
        }
    }

    #[tokio::test]
    async fn a_chunk_that_no_coordinator_has_is_reported_as_missing() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![format!("http://{}", listener.local_addr().unwrap())];
        let server = Server::builder().add_service(BlobsServer::new(Coordinator));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let store = CoordinatorChunks::new(&ServeOptions { servers, ..ServeOptions::default() });

        let download = tokio::task::spawn_blocking(move || {
            assert_eq!(store.get(&[STORED]).unwrap().len(), 1);
            for ids in [&[LOST][..], &[STORED, LOST]] {
                let error = store.get(ids).unwrap_err();
                assert_eq!(error.code(), "blobs/missing-chunk", "{error}");
                assert!(matches!(error, Error::Missing { id: LOST }), "{error}");
            }
        });
        download.await.unwrap();
    }
}
