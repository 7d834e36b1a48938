//! Creates the responses with the files of the page, including the headers for security and
//! caching.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

use crate::files::{Content, Files, INDEX};

/// Headers of all responses.
const SECURITY_HEADERS: [(HeaderName, &str); 3] = [
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::VARY, "accept-encoding"),
];

/// Builds the Content-Security-Policy header. It permits only the page's own scripts and
/// same-origin requests. It also forbids framing the page and injecting strings as HTML.
fn policy(files: &Files) -> [(HeaderName, String); 1] {
    let styles = files.styles();
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src {styles}; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         trusted-types 'none'"
    );
    [(header::CONTENT_SECURITY_POLICY, policy)]
}

/// Serves the HTML document. Browsers must revalidate their cached copy on every use.
pub fn index(files: &Files, address: &Uri, headers: &HeaderMap) -> Response {
    let Some(content) = files.get(INDEX) else {
        return (StatusCode::NOT_FOUND, SECURITY_HEADERS, "the page has no index.html\n")
            .into_response();
    };
    let tag = format!("W/\"{}\"", files.version());
    let is_unchanged =
        headers.get(header::IF_NONE_MATCH).is_some_and(|it| it.as_bytes() == tag.as_bytes());
    let caching = [(header::CACHE_CONTROL, "no-cache".to_owned()), (header::ETAG, tag)];
    let about = (SECURITY_HEADERS, policy(files), caching);
    // The version of a directory does not depend on its content.
    let mut response = match is_unchanged && !files.can_change() {
        true => (StatusCode::NOT_MODIFIED, about).into_response(),
        false => (about, body(INDEX, content, headers)).into_response(),
    };
    let link = first_request(address).and_then(|path| {
        HeaderValue::try_from(format!("<{path}>; rel=preload; as=fetch; crossorigin")).ok()
    });
    if let Some(link) = link {
        response.headers_mut().insert(header::LINK, link);
    }
    response
}

/// Returns the URL of the first API request for a route, so that the browser can preload it. It
/// must exactly match the URL used by the script, or the request is sent twice.
fn first_request(address: &Uri) -> Option<String> {
    let mut parts = address.path().split('/').skip(1);
    match (parts.next()?, parts.next(), address.query()) {
        ("" | "repositories", None, None) => Some("/v1/repository-summaries".to_owned()),
        ("repositories", Some(name), None) => {
            let is_name =
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
            let shows_runs = is_name && parts.next().is_none();
            shows_runs.then(|| format!("/v1/runs?repository={name}&pageSize=100"))
        }
        ("runs", None, None) => Some("/v1/runs?pageSize=100".to_owned()),
        ("runs", Some(run), _) => {
            let is_id = run.len() == 26 && run.bytes().all(|byte| byte.is_ascii_alphanumeric());
            is_id.then(|| format!("/v1/runs/{run}/tasks"))
        }
        (page @ ("queue" | "agents"), None, _) => Some(format!("/v1/{page}")),
        ("wall", None, None) => Some("/v1/pipelines".to_owned()),
        _ => None,
    }
}

/// Serves a static file of the web UI other than the HTML document.
pub fn file(files: &Files, version: &str, name: &str, headers: &HeaderMap) -> Response {
    let Some(content) = files.get(name) else {
        return (StatusCode::NOT_FOUND, SECURITY_HEADERS, "the page has no such file\n")
            .into_response();
    };
    // The HTML document can come from a coordinator with another version of Tenon. In this case,
    // the browser must not cache the file from here.
    let can_be_cached = version == files.version() && !files.can_change();
    let cache_control =
        if can_be_cached { "public, max-age=31536000, immutable" } else { "no-store" };
    let caching = [(header::CACHE_CONTROL, cache_control)];
    (SECURITY_HEADERS, policy(files), caching, body(name, content, headers)).into_response()
}

/// The body of a response, compressed if the browser supports it.
fn body(name: &str, content: Content, headers: &HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
    let gzipped = content.gzipped.filter(|_| accepted.is_some_and(|it| it.contains("gzip")));
    let kind = [(header::CONTENT_TYPE, content_type(name))];
    match gzipped {
        Some(gzipped) => {
            (kind, [(header::CONTENT_ENCODING, "gzip")], Body::from(gzipped)).into_response()
        }
        None => (kind, Body::from(content.plain)).into_response(),
    }
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("html") => "text/html; charset=utf-8",
        _ => "text/plain; charset=utf-8",
    }
}
