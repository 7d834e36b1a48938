//! Exchanges single chunks with the coordinators.

use tenon_blobs::{ChunkId, EncodedChunk, Error, Result};
use tenon_proto::agent::v1::{ChunkIds, Chunks, PackedChunk};

use super::Requests;
use crate::codes;

/// The maximum number of chunk IDs in one request to a coordinator.
const MAX_IDS_PER_REQUEST: usize = 4096;
/// The maximum total size of the chunks in one upload, in bytes. A single chunk can be larger.
const MAX_UPLOAD_BYTES: usize = 4 << 20;
/// The number of chunks that are downloaded with one request. Each chunk has at most 1 MiB.
const CHUNKS_PER_DOWNLOAD: usize = 8;

/// Returns the IDs of the chunks that the coordinators do not have.
pub(super) fn find_missing(requests: &Requests, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
    let mut missing = Vec::new();
    for ids in ids.chunks(MAX_IDS_PER_REQUEST) {
        let action = "check which chunks the coordinators have";
        let response = requests
            .send(action, &to_wire(ids), async |client, request| client.missing(request).await)?;
        missing.extend(response.ids.iter().filter_map(|id| ChunkId::from_bytes(id)));
    }
    Ok(missing)
}

pub(super) fn put(requests: &Requests, chunks: &[EncodedChunk]) -> Result<()> {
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
        requests.send("store chunks on the coordinators", &batch, async |client, request| {
            client.put(request).await
        })?;
    }
    Ok(())
}

/// Returns the chunks with these IDs, in the same order.
pub(super) fn get(requests: &Requests, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
    let mut chunks = Vec::with_capacity(ids.len());
    for ids in ids.chunks(CHUNKS_PER_DOWNLOAD) {
        let action = "get chunks from the coordinators";
        let response =
            requests.send(action, &to_wire(ids), async |client, request| client.get(request).await);
        if response.as_ref().is_err_and(|failure| failure.code() == codes::NOT_FOUND_CHUNK) {
            if let [id] = ids {
                return Err(Error::Missing { id: *id });
            }
            // Only requests for single chunks show which chunk is missing.
            for id in ids {
                chunks.extend(get(requests, &[*id])?);
            }
            continue;
        }
        let packed = |chunk: PackedChunk| {
            let id = ChunkId::from_bytes(&chunk.id)?;
            Some(EncodedChunk { id, bytes: chunk.packed })
        };
        let before = chunks.len();
        chunks.extend(response?.chunks.into_iter().filter_map(packed));
        if !chunks[before..].iter().map(|chunk| chunk.id).eq(ids.iter().copied()) {
            let reason = "the response contains other chunks than requested".to_owned();
            return Err(Error::Remote { action: action.to_owned(), reason });
        }
    }
    Ok(chunks)
}

fn to_wire(ids: &[ChunkId]) -> ChunkIds {
    ChunkIds { ids: ids.iter().map(|id| id.0.to_vec()).collect() }
}

#[cfg(test)]
mod tests {
    use tenon_proto::agent::v1::blobs_server::{Blobs, BlobsServer};
    use tenon_proto::agent::v1::{
        CommitSnapshotRequest, CreatePacksRequest, GrantPacksRequest, Kept, OpenSnapshotRequest,
        OpenSnapshotResponse, PackContent, PackGrants, ReadPackRequest, WritePackRequest,
    };
    use tenon_proto::control::v1::Error as ApiError;
    use tenon_proto::status::to_status;
    use tenon_task::transfers::{Patience, Purpose};
    use tonic::transport::server::{Server, TcpIncoming};
    use tonic::{Request, Response, Status};

    use super::*;
    use crate::{Coordinators, ServeOptions};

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

        async fn open_snapshot(
            &self,
            _: Request<OpenSnapshotRequest>,
        ) -> Reply<OpenSnapshotResponse> {
            Err(Status::unimplemented("no packs"))
        }

        async fn grant_packs(&self, _: Request<GrantPacksRequest>) -> Reply<PackGrants> {
            Err(Status::unimplemented("no packs"))
        }

        async fn create_packs(&self, _: Request<CreatePacksRequest>) -> Reply<PackGrants> {
            Err(Status::unimplemented("no packs"))
        }

        async fn read_pack(&self, _: Request<ReadPackRequest>) -> Reply<PackContent> {
            Err(Status::unimplemented("no packs"))
        }

        async fn write_pack(&self, _: Request<WritePackRequest>) -> Reply<Kept> {
            Err(Status::unimplemented("no packs"))
        }

        async fn commit_snapshot(&self, _: Request<CommitSnapshotRequest>) -> Reply<Kept> {
            Err(Status::unimplemented("no packs"))
        }
    }

    #[tokio::test]
    async fn a_chunk_that_no_coordinator_has_is_reported_as_missing() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![format!("http://{}", listener.local_addr().unwrap())];
        let server = Server::builder().add_service(BlobsServer::new(Coordinator));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let coordinators = Coordinators::new(servers);
        let store =
            super::super::connect(&ServeOptions { coordinators, ..ServeOptions::default() })(
                &Patience::new(Purpose::Save, &Default::default()),
            );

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
