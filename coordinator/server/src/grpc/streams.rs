//! The methods of derived gRPC services whose response is a stream.

use futures_util::{StreamExt, stream};
use tenon_proto::control::v1::{BackupChunk, BackupRequest, SearchLogsRequest, SearchLogsResponse};
use tonic::{Request, Response, Status};

use super::{ResponseStream, Service, request_context};
use crate::fault::to_status;

pub async fn backup(
    service: &Service,
    request: Request<BackupRequest>,
) -> Result<Response<ResponseStream<BackupChunk>>, Status> {
    let answer = async { service.api.backup(request_context(&request)?).await };
    let parts = service.with_metrics("cluster_backup", answer).await?;
    let chunks = parts.map(|part| part.map(|data| BackupChunk { data }).map_err(to_status));
    Ok(Response::new(Box::pin(chunks)))
}

pub async fn search_logs(
    service: &Service,
    request: Request<SearchLogsRequest>,
) -> Result<Response<ResponseStream<SearchLogsResponse>>, Status> {
    let context = request_context(&request).map_err(to_status)?;
    context.caller.add_audit_detail(format!("run {}", request.get_ref().run));
    let answer = service.api.search_logs(request.into_inner(), context);
    let searching = service.with_metrics("search_logs", answer).await?;
    let found = stream::unfold(Some((searching, Vec::new().into_iter())), |state| async {
        let (mut searching, mut found) = state?;
        loop {
            if let Some(one) = found.next() {
                return Some((Ok(one), Some((searching, found))));
            }
            match searching.next().await {
                Ok(more) => found = more?.into_iter(),
                Err(fault) => return Some((Err(to_status(fault)), None)),
            }
        }
    });
    Ok(Response::new(Box::pin(found)))
}
