//! The HTTP routes of `/v1/cached-tasks`.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{ClearCachedTasksRequest, ListCachedTasksRequest};

use super::{ApiCall, json};

pub async fn list(mut call: ApiCall) -> Result<Response> {
    let request = ListCachedTasksRequest { namespace: call.query.text("namespace")? };
    Ok(json(&call.api.list_cached_tasks(request, call.context).await?))
}

pub async fn clear(mut call: ApiCall) -> Result<Response> {
    let namespace = call.query.text("namespace")?;
    let unused_since = call.query.text("unusedSince")?;
    let request = ClearCachedTasksRequest { namespace, unused_since };
    Ok(json(&call.api.clear_cached_tasks(request, call.context).await?))
}
