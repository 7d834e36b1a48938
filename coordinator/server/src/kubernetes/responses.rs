//! Creates HTTP responses with Kubernetes objects, in the format that the client has requested.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::{ResourceKind, table, write};

use super::read::to_api_version;
use crate::access::now;

/// Returns the current time. Tables of objects need it to show the age of each object.
pub fn current_time() -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(now()).unwrap_or(jiff::Timestamp::UNIX_EPOCH)
}

/// Creates a JSON response.
pub fn json(status: StatusCode, body: impl Into<Body>) -> Response {
    content(status, "application/json", body)
}

/// Creates a response with the given content type.
pub fn content(status: StatusCode, kind: &'static str, body: impl Into<Body>) -> Response {
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-cache, private")];
    let body: Body = body.into();
    (status, headers, body).into_response()
}

/// Creates an HTTP response with one Kubernetes object.
pub fn object_response(
    status: StatusCode,
    kind: &'static ResourceKind,
    value: &Value,
    format: ResponseFormat,
) -> Response {
    let value = to_api_version(kind, value);
    let value = match format {
        ResponseFormat::Json => value,
        ResponseFormat::Metadata(version) => table::metadata_only(&value, version),
        ResponseFormat::Table(style) => {
            let version = value["metadata"]["resourceVersion"].as_str().unwrap_or_default();
            table::table(kind, [&value], version, style, current_time())
        }
    };
    json(status, value.to_string())
}

/// Adds warnings to the headers of an HTTP response. `kubectl` shows them to the user.
pub fn add_warnings(mut response: Response, warnings: &[String]) -> Response {
    for text in warnings {
        if let Ok(value) = HeaderValue::from_str(&write::warning(text)) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
    response
}
