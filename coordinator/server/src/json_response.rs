//! HTTP responses with a JSON body.
//!
//! This replaces `axum::Json`, which enables the feature `raw_value` of `serde_json`. That feature
//! makes the parser treat the value of one special key as another JSON document. Input with this key
//! would bypass the limits on depth and memory, and could not be read again after it was stored.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tenon_fault::Fault;

use crate::http::fault_response;

/// Creates a response with the status 200 and this value as its body.
pub fn json(value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(body) => ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
        Err(error) => fault_response(&Fault::internal(error)),
    }
}
