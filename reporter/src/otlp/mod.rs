//! Sends spans, the output of steps and the metrics of a coordinator to an observability backend
//! with OTLP.
//!
//! The environment variables of OpenTelemetry or the user's options determine the backend for each
//! of the three. This module has no queue: the caller reads the stored data, and continues at the
//! position that the backend has confirmed.

mod certificates;
mod destination;
mod lines;
mod metrics;
mod resource;
mod spans;

pub use destination::{Destination, Signal};
pub use lines::{ExportProgress, LineExporter};
pub use metrics::{MetricsExporter, interval};
pub use resource::node_resource;
pub use spans::SpanExporter;

/// The gRPC error codes for which an export must not be retried. `ResourceExhausted` is not
/// included, because it usually indicates temporary overload. See
/// <https://opentelemetry.io/docs/specs/otlp/#failures>.
const PERMANENT_GRPC_ERRORS: [&str; 9] = [
    "Unknown",
    "InvalidArgument",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "FailedPrecondition",
    "Unimplemented",
    "Internal",
    "Unauthenticated",
];
const TEMPORARY_HTTP_ERRORS: [u16; 4] = [429, 502, 503, 504];

/// An error from exporting telemetry to a backend. The export can be retried unless the backend
/// rejected the data.
#[derive(Debug, thiserror::Error)]
#[error("cannot send {what} to {endpoint}: {why}")]
pub struct ExportError {
    /// The kind of data, such as "spans".
    pub what: &'static str,
    /// The address of the backend.
    pub endpoint: String,
    /// The reason for the failure.
    pub why: String,
}

impl ExportError {
    /// Returns whether the backend has permanently rejected the data.
    fn is_refusal(&self) -> bool {
        // The library reports the code only as a part of its message. All other messages count as
        // temporary failures, and so do codes with an additional reason, which no known backend
        // sends.
        let after = |text: &str| Some(self.why.split_once(text)?.1.trim());
        let code = after("failed with gRPC code:");
        let status = after("failed with status code:").and_then(|status| status.parse().ok());
        code.is_some_and(|code| PERMANENT_GRPC_ERRORS.contains(&code))
            || status.is_some_and(|status: u16| !TEMPORARY_HTTP_ERRORS.contains(&status))
    }

    /// Turns a permanent rejection into `Ok(Some(error))`, so that the caller drops the data and
    /// moves on. Retryable errors are returned as `Err`.
    fn unless_refused(self) -> Result<Option<ExportError>, ExportError> {
        if self.is_refusal() { Ok(Some(self)) } else { Err(self) }
    }
}
