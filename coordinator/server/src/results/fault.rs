//! Errors in the format of the Tekton Results API, which contains the number of the gRPC status.

use axum::response::{IntoResponse, Response};
use serde_json::json;
use tenon_fault::{Fault, codes};

use crate::fault::http_status;
use crate::json_response::json;

/// The URL path prefix of all HTTP routes of the Tekton Results API.
pub const ROOT: &str = "/apis/results.tekton.dev/";

/// Converts an error to an HTTP response in the format of the Tekton Results API.
pub fn fault_response(fault: &Fault) -> Response {
    let code = tenon_proto::status::grpc_code(fault.code()) as i32;
    let body = json!({"code": code, "message": fault.0.message, "details": []});
    (http_status(fault), json(&body)).into_response()
}

/// Creates the error for requests that try to store or change results and records. Tenon creates
/// them from its own history, so clients can only read them.
pub fn read_only() -> Fault {
    let message = "results and records are read-only, because Tenon creates them from its runs";
    Fault::new(codes::UNSUPPORTED_READ_ONLY, message)
        .hint("only deleting a result is possible; this deletes its run")
}
