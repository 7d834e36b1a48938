//! The HTTP routes below `/v1/hooks/` for webhooks of Git servers.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tenon_fault::Result;

use super::{ApiCall, body, json};

/// Maximum size, in bytes, of the body of a webhook request. Git servers do not send larger ones.
pub const MAX_WEBHOOK_BYTES: usize = 26 << 20;

/// Handles a webhook request from a Git server, which must be signed with the secret of the
/// repository. The response only confirms that the delivery is stored. It is processed later.
pub async fn receive_webhook(mut call: ApiCall) -> Result<Response> {
    let (name, headers, body) = read_request(&mut call).await?;
    let delivery = call.api.take_delivery(&name, &headers, &body, &call.context).await?;
    // The connection test of Bitbucket Data Center has no ID, because it is not stored.
    let status = if delivery.id.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok((status, json(&delivery)).into_response())
}

/// Like [`receive_webhook`], for the webhook of an organisation or of its GitHub App.
pub async fn receive_connection_webhook(mut call: ApiCall) -> Result<Response> {
    let (name, headers, body) = read_request(&mut call).await?;
    let delivery = call.api.take_connection_delivery(&name, &headers, &body, &call.context).await?;
    Ok((StatusCode::ACCEPTED, json(&delivery)).into_response())
}

/// Returns the name in the path, the headers and the body of a webhook request.
async fn read_request(call: &mut ApiCall) -> Result<(String, BTreeMap<String, String>, Bytes)> {
    let name = call.path.remove("name").unwrap_or_default();
    let headers = call.parts.headers.iter();
    let headers = headers.filter_map(|(name, value)| {
        Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
    });
    let headers: BTreeMap<String, String> = headers.collect();
    let body = body::read(std::mem::take(&mut call.body), MAX_WEBHOOK_BYTES, call.context.deadline)
        .await?;
    Ok((name, headers, body))
}
