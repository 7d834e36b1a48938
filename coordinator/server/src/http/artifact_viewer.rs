//! Serves the files of artifacts for display in a browser, such as HTML reports.
//!
//! A task controls these files, so they must not be able to act for the user. Every response has a
//! Content Security Policy with `sandbox`, which gives the document an opaque origin. Its scripts
//! can then neither use the session cookie nor read responses of the API.
//!
//! These routes are not in the table of API routes, because the ticket in the path replaces
//! authentication, and because reports append arbitrary query strings to their addresses.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tenon_fault::Result;
use tokio::time::{Duration, Instant};

use super::fault_response;
use super::pages::percent_encode;
use crate::access::Caller;
use crate::api::{Api, RequestContext};
use crate::artifacts::find_file;

const PATH_PREFIX: &str = "/v1/artifact-viewer";
/// The file that is shown for the address of a directory.
const INDEX_FILE: &str = "index.html";
/// The timeout for finding the requested file.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The headers of all responses with a file.
const SECURITY_HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "sandbox allow-scripts allow-popups allow-downloads; \
         default-src 'self' 'unsafe-inline' 'unsafe-eval' data: blob:; \
         form-action 'none'; frame-ancestors 'self'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // Links to other sites must not reveal the ticket.
    (header::REFERRER_POLICY, "no-referrer"),
    // For a document with an opaque origin, its own fonts, modules and data are cross-origin.
    (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    (header::CACHE_CONTROL, "private, max-age=600"),
];

/// Returns the routes that serve the files of artifacts to holders of a ticket.
pub fn router(api: &Api) -> Router {
    let route = format!("{PATH_PREFIX}/{{ticket}}/{{*path}}");
    Router::new().route(&route, get(handle_request)).with_state(api.clone())
}

/// Returns the address of a file in the artifact that a ticket permits to read. Without a path,
/// returns the address of its index file.
pub fn address(ticket: &str, path: Option<&str>) -> String {
    let path = path.filter(|path| !path.is_empty()).unwrap_or(INDEX_FILE);
    // Browsers resolve `..`, which would redirect the user to an address outside of the artifact.
    let names = path.split('/').filter(|name| *name != "..").map(percent_encode);
    format!("{PATH_PREFIX}/{ticket}/{}", names.collect::<Vec<_>>().join("/"))
}

async fn handle_request(
    State(api): State<Api>,
    Path((ticket, path)): Path<(String, String)>,
) -> Response {
    let response = api.with_metrics("http", "showArtifactFile", serve(&api, &ticket, path)).await;
    response.unwrap_or_else(|fault| fault_response(&fault))
}

async fn serve(api: &Api, ticket: &str, mut path: String) -> Result<Response> {
    let id = api.redeem_ticket(ticket)?;
    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    let context = RequestContext { deadline, stale: false, caller: Caller::unrestricted() };
    let record = api.find_artifact(id, &context).await?;
    let download = api.start_download(&record.namespace, &context).await?;
    let files = api.before_deadline(&context, api.open_artifact(&record)).await?;
    if path.ends_with('/') {
        path.push_str(INDEX_FILE);
    }
    let file = find_file(&files, &path)?;
    drop(files);
    let description = [
        (header::CONTENT_TYPE, media_type(&path).to_owned()),
        (header::CONTENT_LENGTH, file.size.to_string()),
    ];
    let body = download.stream_file(file).await?;
    Ok((SECURITY_HEADERS, description, body).into_response())
}

/// Returns the media type of a file. Browsers download files of unknown types.
fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "html" | "htm" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "json" | "map" => "application/json",
        "txt" | "log" | "md" | "csv" | "xml" | "yaml" | "yml" | "info" | "lcov" | "tap" => {
            "text/plain; charset=utf-8"
        }
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "jpg" | "jpeg" => "image/jpeg",
        "gif" => "image/gif",
        "webp" => "image/webp",
        "ico" => "image/x-icon",
        "webm" => "video/webm",
        "mp4" => "video/mp4",
        "woff" => "font/woff",
        "woff2" => "font/woff2",
        "ttf" => "font/ttf",
        "wasm" => "application/wasm",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_stays_inside_its_artifact() {
        assert_eq!(address("t", None), "/v1/artifact-viewer/t/index.html");
        assert_eq!(address("t", Some("../../a b/?#\\")), "/v1/artifact-viewer/t/a%20b/%3F%23%5C");
    }
}
