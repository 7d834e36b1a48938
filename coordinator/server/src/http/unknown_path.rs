//! The response to a path that has no route: a page for browsers, and an error for other clients.

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use tenon_fault::{Fault, codes};
use tower::Service;

use super::fault_response;
use crate::kubernetes::is_kubernetes_path;

/// Answers a request with an unknown path. `pages` has no routes if the web page is disabled.
pub async fn respond(mut pages: Router, request: Request) -> Response {
    let is_grpc = request
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    if is_grpc {
        return tonic::Status::unimplemented("unknown gRPC service").into_http();
    }
    if pages.has_routes() && asks_for_page(&request) {
        // All routes of the page return the same document, whose script reports the unknown path.
        let Ok(mut response) = pages.call(Request::new(Body::empty())).await;
        *response.status_mut() = StatusCode::NOT_FOUND;
        response.headers_mut().remove(header::LINK);
        return response;
    }
    let message = format!("unknown path {}", request.uri().path());
    fault_response(
        &Fault::new(codes::NOT_FOUND_PATH, message).hint("GET /openapi.json lists all paths"),
    )
}

/// Returns whether a browser opens a path outside of the APIs.
fn asks_for_page(request: &Request) -> bool {
    let path = request.uri().path();
    let accepted = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok());
    request.method() == Method::GET
        && accepted.is_some_and(|types| types.contains("text/html"))
        && !path.starts_with("/v1/")
        && !is_kubernetes_path(path)
}
