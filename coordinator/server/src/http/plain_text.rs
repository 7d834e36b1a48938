//! Labels text responses as `text/plain` for clients that accept nothing else. Many generators of
//! OpenAPI clients can only read a text if it has this media type.

use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;

/// Returns whether a media type of the API is a text, although its name does not say so.
pub fn is_text(media_type: &str) -> bool {
    ["application/openmetrics-text", "application/x-ndjson", "application/yaml", "image/svg+xml"]
        .contains(&media_type)
}

/// Returns whether the client accepts only `text/plain`.
pub fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).is_some_and(|accepted| accepted == "text/plain")
}

/// Changes the content type of a text response to `text/plain`. Other responses stay unchanged.
pub fn relabel(response: &mut Response) {
    let headers = response.headers_mut();
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if content_type.and_then(|value| value.split(';').next()).is_some_and(is_text) {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
}
