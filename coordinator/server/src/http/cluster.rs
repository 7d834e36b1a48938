//! The HTTP routes below `/v1/cluster`, and `/v1/audit`.

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    AddMemberRequest, AuditRequest, InitRequest, RemoveMemberRequest, TransferRequest,
};

use super::{ApiCall, content, json};

pub async fn status(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.status().await))
}

pub async fn init(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<InitRequest>().await?;
    Ok(json(&call.api.init(request, call.context).await?))
}

pub async fn add(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<AddMemberRequest>().await?;
    Ok(json(&call.api.add(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let member = call.path.remove("member").unwrap_or_default();
    let force = call.query.flag("force")?.unwrap_or(false);
    let request = RemoveMemberRequest { member, force };
    Ok(json(&call.api.remove(request, call.context).await?))
}

pub async fn transfer(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<TransferRequest>().await?;
    Ok(json(&call.api.transfer(request, call.context).await?))
}

pub async fn audit(mut call: ApiCall) -> Result<Response> {
    let query = &mut call.query;
    let request = AuditRequest {
        since: query.text("since")?,
        until: query.text("until")?,
        who: query.text("who")?,
        what: query.text("what")?,
        refused: query.flag("refused")?.unwrap_or(false),
        limit: query.number("limit")?.unwrap_or(0),
        local: query.flag("local")?.unwrap_or(false),
        reads: query.flag("reads")?.unwrap_or(false),
        token_uses: false,
    };
    Ok(json(&call.api.audit(request, call.context).await?))
}

/// Streams a backup of the cluster. If an error occurs, the connection is aborted, so that the
/// client notices that the backup is incomplete.
pub async fn backup(call: ApiCall) -> Result<Response> {
    let parts = call.api.backup(call.context).await?;
    let parts = parts.map(|part| part.map_err(axum::Error::new));
    Ok(content("application/octet-stream", Body::from_stream(parts)))
}
