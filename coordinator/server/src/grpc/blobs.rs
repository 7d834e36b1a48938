//! The gRPC services `tenon.agent.v1.Blobs` and `tenon.control.v1.Files`: upload and download of
//! chunks for agents and for users.

use tenon_fault::Result;
use tenon_node::chunks::{check_limit, from_wire, ids_from_wire, to_wire, verify_chunks};
use tenon_proto::agent::v1::blobs_server::Blobs;
use tenon_proto::agent::v1::{
    ChunkIds, Chunks, CommitSnapshotRequest, CreatePacksRequest, GrantPacksRequest, Kept,
    OpenSnapshotRequest, OpenSnapshotResponse, PackContent, PackGrants, ReadPackRequest,
    WritePackRequest,
};
use tenon_proto::control::v1::files_server::Files;
use tenon_service::blocking;
use tonic::{Request, Response, Status};

use super::{Service, request_context};

/// Maximum number of chunk IDs in one query for missing chunks.
const MAX_IDS_PER_REQUEST: usize = 4096;
/// Maximum total size, in bytes, of the chunks in one upload request.
const MAX_UPLOAD_BYTES: usize = 16 << 20;
/// Maximum number of chunks in one download request.
const MAX_CHUNKS_PER_DOWNLOAD: usize = 16;

impl Service {
    async fn find_missing_chunks(
        &self,
        request: Request<ChunkIds>,
    ) -> Result<Response<ChunkIds>, Status> {
        let missing = async {
            let context = request_context(&request)?;
            let ids = ids_from_wire(request.into_inner())?;
            check_limit(ids.len(), MAX_IDS_PER_REQUEST)?;
            self.api.find_missing_chunks(ids, &context).await
        };
        let missing = self.with_metrics("chunks_missing", missing).await?;
        Ok(Response::new(ChunkIds { ids: missing.iter().map(|id| id.0.to_vec()).collect() }))
    }

    async fn store_chunks(&self, request: Request<Chunks>) -> Result<Response<Kept>, Status> {
        let put = async {
            let context = request_context(&request)?;
            let chunks = from_wire(request.into_inner())?;
            check_limit(chunks.iter().map(|chunk| chunk.bytes.len()).sum(), MAX_UPLOAD_BYTES)?;
            self.api.upload_chunks(blocking(move || verify_chunks(chunks)).await?, &context).await
        };
        self.with_metrics("chunks_put", put).await?;
        Ok(Response::new(Kept {}))
    }

    async fn load_chunks(&self, request: Request<ChunkIds>) -> Result<Response<Chunks>, Status> {
        let get = async {
            let context = request_context(&request)?;
            let ids = ids_from_wire(request.into_inner())?;
            check_limit(ids.len(), MAX_CHUNKS_PER_DOWNLOAD)?;
            self.api.download_chunks(ids, &context).await
        };
        Ok(Response::new(to_wire(self.with_metrics("chunks_get", get).await?)))
    }
}

#[tonic::async_trait]
impl Blobs for Service {
    async fn missing(&self, request: Request<ChunkIds>) -> Result<Response<ChunkIds>, Status> {
        self.find_missing_chunks(request).await
    }

    async fn put(&self, request: Request<Chunks>) -> Result<Response<Kept>, Status> {
        self.store_chunks(request).await
    }

    async fn get(&self, request: Request<ChunkIds>) -> Result<Response<Chunks>, Status> {
        self.load_chunks(request).await
    }

    async fn open_snapshot(
        &self,
        request: Request<OpenSnapshotRequest>,
    ) -> Result<Response<OpenSnapshotResponse>, Status> {
        let work = async {
            let context = request_context(&request)?;
            self.api
                .before_deadline(&context, self.api.open_snapshot(request.into_inner(), &context))
                .await
        };
        self.with_metrics("snapshot_open", work).await.map(Response::new)
    }

    async fn grant_packs(
        &self,
        request: Request<GrantPacksRequest>,
    ) -> Result<Response<PackGrants>, Status> {
        let work = async {
            let context = request_context(&request)?;
            self.api
                .before_deadline(&context, self.api.grant_packs(request.into_inner(), &context))
                .await
        };
        self.with_metrics("packs_grant", work).await.map(Response::new)
    }

    async fn create_packs(
        &self,
        request: Request<CreatePacksRequest>,
    ) -> Result<Response<PackGrants>, Status> {
        let work = async {
            let context = request_context(&request)?;
            self.api
                .before_deadline(&context, self.api.create_packs(request.into_inner(), &context))
                .await
        };
        self.with_metrics("packs_create", work).await.map(Response::new)
    }

    async fn read_pack(
        &self,
        request: Request<ReadPackRequest>,
    ) -> Result<Response<PackContent>, Status> {
        let work = async {
            let context = request_context(&request)?;
            self.api
                .before_deadline(&context, self.api.read_pack(request.into_inner(), &context))
                .await
        };
        self.with_metrics("packs_read", work).await.map(Response::new)
    }

    async fn write_pack(
        &self,
        request: Request<WritePackRequest>,
    ) -> Result<Response<Kept>, Status> {
        let work = async {
            let context = request_context(&request)?;
            self.api
                .before_deadline(&context, self.api.write_pack(request.into_inner(), &context))
                .await
        };
        self.with_metrics("packs_write", work).await.map(Response::new)
    }

    async fn commit_snapshot(
        &self,
        request: Request<CommitSnapshotRequest>,
    ) -> Result<Response<Kept>, Status> {
        let work = async {
            let context = request_context(&request)?;
            self.api
                .before_deadline(&context, self.api.commit_snapshot(request.into_inner(), &context))
                .await
        };
        self.with_metrics("snapshot_commit", work).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl Files for Service {
    async fn missing_chunks(
        &self,
        request: Request<ChunkIds>,
    ) -> Result<Response<ChunkIds>, Status> {
        self.find_missing_chunks(request).await
    }

    async fn put_chunks(&self, request: Request<Chunks>) -> Result<Response<Kept>, Status> {
        self.store_chunks(request).await
    }

    async fn get_chunks(&self, request: Request<ChunkIds>) -> Result<Response<Chunks>, Status> {
        self.load_chunks(request).await
    }
}
