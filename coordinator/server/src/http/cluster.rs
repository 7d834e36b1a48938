//! The HTTP route that downloads a backup of the cluster.

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt;
use tenon_fault::Result;

use super::{ApiCall, content};

/// Streams a backup of the cluster. If an error occurs, the connection is aborted, so that the
/// client notices that the backup is incomplete.
pub async fn backup(call: ApiCall) -> Result<Response> {
    let parts = call.api.backup(call.context).await?;
    let parts = parts.map(|part| part.map_err(axum::Error::new));
    Ok(content("application/octet-stream", Body::from_stream(parts)))
}
