//! HTTP routes for monitoring (`/healthz`, `/readyz` and `/metrics`), and the OpenAPI document.

use axum::response::Response;
use tenon_fault::{Fault, Result, codes};
use tenon_node::Readiness;

use super::{ApiCall, content};

pub async fn healthz(_: ApiCall) -> Result<Response> {
    Ok(content("text/plain; charset=utf-8", "ok\n"))
}

pub async fn readyz(call: ApiCall) -> Result<Response> {
    match call.api.readiness() {
        Readiness::Ready => Ok(content("text/plain; charset=utf-8", "ok\n")),
        Readiness::NotReady(why) => Err(Fault::new(codes::UNAVAILABLE_NOT_READY, why)),
    }
}

pub async fn metrics(call: ApiCall) -> Result<Response> {
    let text = call.api.metrics.text(&call.api.node.gauges());
    Ok(content("application/openmetrics-text; version=1.0.0; charset=utf-8", text))
}

pub async fn openapi(_: ApiCall) -> Result<Response> {
    Ok(content("application/json", include_str!("../../../../docs/openapi.json")))
}
