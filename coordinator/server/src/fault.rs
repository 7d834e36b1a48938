//! Converts API errors to gRPC and HTTP status codes.

use axum::http::StatusCode;
use tenon_fault::{Fault, codes};

/// Converts an API error to a gRPC status.
#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
pub fn to_status(fault: Fault) -> tonic::Status {
    tenon_proto::status::to_status(&fault.0)
}

/// Returns the HTTP status code for an API error.
pub fn http_status(fault: &Fault) -> StatusCode {
    let code = fault.code();
    match code.split('/').next().unwrap_or_default() {
        "invalid" if code == codes::INVALID_METHOD => StatusCode::METHOD_NOT_ALLOWED,
        "invalid" => StatusCode::BAD_REQUEST,
        "not-found" => StatusCode::NOT_FOUND,
        "conflict" => StatusCode::CONFLICT,
        "too-large" => StatusCode::PAYLOAD_TOO_LARGE,
        "overloaded" => StatusCode::TOO_MANY_REQUESTS,
        "gone" => StatusCode::GONE,
        "unavailable" => StatusCode::SERVICE_UNAVAILABLE,
        "deadline" => StatusCode::GATEWAY_TIMEOUT,
        "denied" => StatusCode::FORBIDDEN,
        "unauthenticated" => StatusCode::UNAUTHORIZED,
        "unsupported" if code == codes::UNSUPPORTED_MEDIA_TYPE => {
            StatusCode::UNSUPPORTED_MEDIA_TYPE
        }
        "unsupported" => StatusCode::NOT_IMPLEMENTED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
