//! The HTTP route `/v1/listeners/{namespace}/{name}` for requests to EventListeners.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::{Fault, Result, codes};
use tenon_git::listeners::ListenerName;
use tenon_triggers::Request;

use super::{ApiCall, MAX_WEBHOOK_BYTES, body, json};

/// The ID of the route. It accepts any query, because triggers can read the request's URL.
pub const POST_OPERATION: &str = "postToListener";

/// Stores a request to a listener. The response only confirms this; the triggers run later.
pub async fn post(mut call: ApiCall) -> Result<Response> {
    let [namespace, name] =
        ["namespace", "name"].map(|part| call.path.remove(part).unwrap_or_default());
    let name = ListenerName { namespace, name };
    let mut url = name.url(&call.api.node.public_url());
    if let Some(query) = call.parts.uri.query() {
        url = format!("{url}?{query}");
    }
    let headers = call.parts.headers.iter().map(|(name, value)| {
        (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    });
    let headers = headers.collect();
    let body = std::mem::take(&mut call.body);
    let body = body::read(body, MAX_WEBHOOK_BYTES, call.context.deadline).await?;
    let body = String::from_utf8(body.into()).map_err(|_| {
        Fault::new(codes::INVALID_WEBHOOK, "the request body is not text in UTF-8")
            .hint("send a JSON object without compression")
    })?;
    let request = Request { url, headers, body };
    let receipt = call.api.post_to_listener(name, request, &call.context).await?;
    Ok((StatusCode::ACCEPTED, json(&receipt)).into_response())
}
