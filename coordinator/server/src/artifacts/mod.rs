//! API operations for artifacts, which are files that tasks have saved for later download.

mod content;
mod ticket;

use std::sync::Arc;

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_node::chunks::{ids_from_wire, to_wire};
use tenon_proto::agent::v1::Chunks;
use tenon_proto::control::v1::{
    ArtifactFile, ArtifactStorage, GetArtifactChunksRequest, GetArtifactRequest,
    GetArtifactResponse, GetArtifactStorageRequest, ListArtifactsRequest, ListArtifactsResponse,
    RemoveArtifactRequest, RemoveArtifactResponse, SetArtifactLimitsRequest,
};
use tenon_query::fields;
use tenon_replica::artifacts::{ArtifactFilter, ArtifactRecord, LimitChanges};
use tenon_replica::command::{ArtifactChange, ChangeArtifacts};
use tenon_service::blocking;

use crate::access::now;
use crate::api::{Api, RequestContext};
use crate::storage::files::MAX_LISTED_BYTES;
pub use content::{ManifestCache, find_file, write_archive};

/// The number of artifacts in a response if the request specifies no page size.
const DEFAULT_PAGE_SIZE: usize = 100;
/// The maximum number of artifacts or files in a response.
const MAX_PAGE_SIZE: usize = 10_000;
/// The maximum number of chunks in one download request.
const MAX_CHUNKS_PER_REQUEST: usize = 16;

impl Api {
    /// Returns one page of the artifacts that the caller may see, newest first.
    pub async fn list_artifacts(
        &self,
        request: ListArtifactsRequest,
        context: RequestContext,
    ) -> Result<ListArtifactsResponse> {
        let ListArtifactsRequest { namespace, run, name, page_size, page_token } = request;
        if !namespace.is_empty() {
            context.caller.check_namespace(fields::namespace(&namespace)?)?;
        }
        let before = parse_page_token(&page_token)?;
        let page_size = match page_size {
            0 => DEFAULT_PAGE_SIZE,
            size => MAX_PAGE_SIZE.min(size as usize),
        };
        let run = (!run.is_empty()).then(|| fields::run_id(&run)).transpose()?;
        match run {
            Some(run) => drop(self.read(&context, run, move |node| node.get_run(run)).await?),
            None => self.barrier(&context).await?,
        }
        self.node.wait_for_file_check().await;
        let (node, caller) = (self.node.clone(), context.caller.clone());
        let list = move || {
            let namespace = (!namespace.is_empty()).then_some(namespace.as_str());
            let accepts = |it: &ArtifactRecord| {
                it.saved.name.contains(&name) && caller.can_access(&it.namespace)
            };
            let filter = ArtifactFilter { namespace, run, before };
            Ok(to_page(&node.list_artifacts(filter, page_size + 1, &accepts)?, page_size))
        };
        self.before_deadline(&context, blocking(list)).await
    }

    /// Returns an artifact with the list of its files.
    pub async fn get_artifact(
        &self,
        request: GetArtifactRequest,
        context: RequestContext,
    ) -> Result<GetArtifactResponse> {
        let record = self.find_artifact(request.id, &context).await?;
        let mut response =
            GetArtifactResponse { artifact: Some(record.to_api()), files: Vec::new() };
        if record.saved.snapshot.is_some() && !record.lost {
            let files = self.before_deadline(&context, self.open_artifact(&record)).await?;
            let mut bytes = 0;
            let files = content::list_files(&files).take(MAX_PAGE_SIZE).take_while(|(path, _)| {
                bytes += path.as_os_str().len();
                bytes <= MAX_LISTED_BYTES
            });
            let files = files.map(|(path, bytes)| ArtifactFile {
                path: path.to_string_lossy().into_owned(),
                bytes,
            });
            response.files = files.collect();
        }
        Ok(response)
    }

    /// Returns chunks of an artifact. Fails if one of the chunks does not belong to the artifact.
    pub async fn get_artifact_chunks(
        &self,
        request: GetArtifactChunksRequest,
        context: RequestContext,
    ) -> Result<Chunks> {
        let ids = ids_from_wire(request.chunks.unwrap_or_default())?;
        if ids.len() > MAX_CHUNKS_PER_REQUEST {
            let message = format!("a request can ask for at most {MAX_CHUNKS_PER_REQUEST} chunks");
            return Err(Fault::new(codes::TOO_LARGE_CHUNKS, message).field("chunks"));
        }
        let record = self.find_artifact(request.id, &context).await?;
        let files = self.before_deadline(&context, self.open_artifact(&record)).await?;
        if let Some(id) = ids.iter().find(|id| !files.contains_chunk(id)) {
            let message = format!("chunk {id} does not belong to artifact {}", record.id);
            return Err(Fault::new(codes::NOT_FOUND_CHUNK, message));
        }
        drop(files);
        let snapshot = record.saved.snapshot.as_ref().and_then(|id| id.parse().ok());
        let chunks = self.before_deadline(&context, self.node.get_chunks_of(snapshot, ids)).await;
        self.explain_missing_chunk(&record, chunks).await.map(to_wire)
    }

    /// Removes an artifact. The next garbage collection deletes its chunks.
    pub async fn remove_artifact(
        &self,
        request: RemoveArtifactRequest,
        context: RequestContext,
    ) -> Result<RemoveArtifactResponse> {
        let record = self.find_artifact(request.id, &context).await?;
        self.change_artifacts(ArtifactChange::Remove(vec![record.id]), &context).await?;
        Ok(RemoveArtifactResponse {})
    }

    /// Returns the limits for artifacts, and the storage in use in the namespaces of the caller.
    pub async fn get_artifact_storage(
        &self,
        _: GetArtifactStorageRequest,
        context: RequestContext,
    ) -> Result<ArtifactStorage> {
        self.barrier(&context).await?;
        let limits = self.before_deadline(&context, self.node.artifact_limits()).await?;
        let mut namespaces = self.node.artifacts()?.usage();
        namespaces.retain(|usage| context.caller.can_access(&usage.namespace));
        Ok(ArtifactStorage {
            max_artifact_bytes: limits.max_artifact_bytes,
            max_namespace_bytes: limits.max_namespace_bytes,
            max_cluster_bytes: limits.max_cluster_bytes,
            default_retention_days: limits.default_retention_days,
            max_retention_days: limits.max_retention_days,
            namespaces,
        })
    }

    /// Changes the limits for new artifacts.
    pub async fn set_artifact_limits(
        &self,
        request: SetArtifactLimitsRequest,
        context: RequestContext,
    ) -> Result<ArtifactStorage> {
        if [request.default_retention_days, request.max_retention_days].contains(&Some(0)) {
            let message = "the retention of artifacts must be at least 1 day";
            return Err(Fault::new(codes::INVALID_RETENTION, message));
        }
        let changes = LimitChanges {
            max_artifact_bytes: request.max_artifact_bytes,
            max_namespace_bytes: request.max_namespace_bytes,
            max_cluster_bytes: request.max_cluster_bytes,
            default_retention_days: request.default_retention_days,
            max_retention_days: request.max_retention_days,
        };
        self.change_artifacts(ArtifactChange::Limits(changes), &context).await?;
        self.get_artifact_storage(GetArtifactStorageRequest {}, context).await
    }

    /// Returns the record of an artifact. If the caller has no access to its namespace, the error
    /// does not reveal that the artifact exists.
    pub(crate) async fn find_artifact(
        &self,
        id: u64,
        context: &RequestContext,
    ) -> Result<Arc<ArtifactRecord>> {
        context.caller.add_audit_detail(format!("artifact {id}"));
        self.barrier(context).await?;
        let record = self.node.artifacts()?.get(id);
        record.filter(|it| context.caller.can_access(&it.namespace)).ok_or_else(|| {
            Fault::new(codes::NOT_FOUND_ARTIFACT, format!("artifact {id} does not exist"))
                .hint("the artifact may have expired; `tenon artifacts list` shows all artifacts")
        })
    }

    async fn change_artifacts(
        &self,
        change: ArtifactChange,
        context: &RequestContext,
    ) -> Result<()> {
        self.perform(ChangeArtifacts { time: Time(now()), change }, context).await
    }
}

/// Creates a response from the first `page_size` records. If there are more records, the response
/// has a page token, which is the ID of its last artifact.
fn to_page(records: &[Arc<ArtifactRecord>], page_size: usize) -> ListArtifactsResponse {
    let artifacts: Vec<_> = records.iter().take(page_size).map(|it| it.to_api()).collect();
    let last = artifacts.last().filter(|_| records.len() > page_size);
    let next_page_token = last.map(|last| last.id.to_string()).unwrap_or_default();
    ListArtifactsResponse { artifacts, next_page_token }
}

fn parse_page_token(token: &str) -> Result<Option<u64>> {
    (!token.is_empty()).then(|| token.parse()).transpose().map_err(|_| {
        Fault::new(
            codes::INVALID_PAGE_TOKEN,
            format!("{token:?} is not a page token for artifacts"),
        )
        .hint("use the nextPageToken of the previous response")
        .field("pageToken")
    })
}
