//! Creates HTTP responses with Kubernetes objects and lists, in the format that the client has
//! requested.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::{ResourceKind, table, write};

use super::read::{ListPage, to_api_version};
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

/// Creates an HTTP response with one page of a list of Kubernetes objects.
pub fn list_response(
    kind: &'static ResourceKind,
    page: &ListPage,
    format: ResponseFormat,
) -> Response {
    let mut metadata = json!({"resourceVersion": page.version.to_string()});
    if !page.next.is_empty() {
        metadata["continue"] = page.next.as_str().into();
    }
    let is_stored = std::ptr::eq(kind, kind.stored_version());
    let others: Vec<Value> = match is_stored {
        true => Vec::new(),
        false => page.items.iter().map(|shown| to_api_version(kind, &shown.value)).collect(),
    };
    let own =
        page.items.iter().map(|shown| &shown.value).take(if is_stored { usize::MAX } else { 0 });
    let items = own.chain(&others);
    let body = match format {
        ResponseFormat::Table(style) => {
            let version = page.version.to_string();
            let mut table = table::table(kind, items, &version, style, current_time());
            table["metadata"] = metadata;
            table.to_string().into_bytes()
        }
        ResponseFormat::Json => {
            let (api, name) = (kind.api_version(), format!("{}List", kind.kind));
            serialize_list(&name, &api, &metadata, items)
        }
        ResponseFormat::Metadata(version) => {
            let items: Vec<Value> = items.map(|it| table::metadata_only(it, version)).collect();
            let api = format!("meta.k8s.io/{version}");
            serialize_list("PartialObjectMetadataList", &api, &metadata, &items)
        }
    };
    json(StatusCode::OK, body)
}

/// Converts a list of Kubernetes objects to JSON text. The objects are converted one by one,
/// because a JSON value with the complete list would need much more memory.
fn serialize_list<'a>(
    kind: &str,
    api_version: &str,
    metadata: &Value,
    items: impl IntoIterator<Item = &'a Value>,
) -> Vec<u8> {
    let begin = json!({"kind": kind, "apiVersion": api_version, "metadata": metadata});
    let mut text = begin.to_string().into_bytes();
    text.pop();
    text.extend_from_slice(b",\"items\":[");
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            text.push(b',');
        }
        serde_json::to_writer(&mut text, item)
            .expect("a vector takes everything, and values are valid JSON");
    }
    text.extend_from_slice(b"]}");
    text
}
