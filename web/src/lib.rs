//! The web page of a coordinator. It serves the files in `page/`.
//!
//! The page consists of plain JavaScript and needs no build step. All files except the HTML
//! document are in a folder whose name is derived from their content. Browsers can therefore cache
//! them, and only request the HTML document again.

#![forbid(unsafe_code)]

mod files;
mod respond;

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri};
use axum::routing::get;

use files::Files;

/// The routes of the single-page web UI. They all serve the same HTML document, and JavaScript
/// renders the matching view.
const PAGE_ROUTES: [&str; 31] = [
    "/",
    "/agents",
    "/agents/{name}",
    "/artifacts",
    "/audit",
    "/caches",
    "/cluster",
    "/compare",
    "/connect",
    "/connections",
    "/inbox",
    "/people",
    "/queue",
    "/quotas",
    "/repositories",
    "/repositories/{name}",
    "/repositories/{name}/{tab}",
    "/repositories/{name}/commits/{commit}",
    "/repositories/{name}/pulls/{number}",
    "/runs",
    "/runs/{run}",
    "/runs/{run}/{task}/{step}",
    "/schedules",
    "/secrets",
    "/signin",
    "/tests",
    "/tokens",
    "/trends",
    "/triggers",
    "/waiting",
    "/wall",
];

/// Creates the router for the web UI. If `dir` is set, files are re-read from that directory on
/// every request, which is useful during development.
pub fn router(dir: Option<PathBuf>) -> Router {
    let files = Arc::new(Files::new(dir));
    let mut router = Router::new();
    for page in PAGE_ROUTES {
        router = router.route(page, get(index));
    }
    router.route("/page/{version}/{*file}", get(file)).with_state(files)
}

async fn index(
    State(files): State<Arc<Files>>,
    address: Uri,
    headers: HeaderMap,
) -> axum::response::Response {
    respond::index(&files, &address, &headers)
}

async fn file(
    State(files): State<Arc<Files>>,
    Path((version, name)): Path<(String, String)>,
    headers: HeaderMap,
) -> axum::response::Response {
    respond::file(&files, &version, &name, &headers)
}

#[cfg(test)]
mod tests;
