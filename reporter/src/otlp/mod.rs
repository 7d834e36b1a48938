//! Sends spans, the output of steps and the metrics of a coordinator to an observability backend
//! with OTLP.
//!
//! The environment variables of OpenTelemetry or the user's options determine the backend for each
//! of the three. This module has no queue: the caller reads the stored data, and continues at the
//! position that the backend has confirmed.

mod certificates;
mod client;
mod destination;
mod lines;
mod metrics;
mod request_options;
mod resource;
mod spans;

pub use client::Client;
pub use destination::{Destination, Signal};
pub use lines::{ExportProgress, LineExporter};
pub use metrics::{MetricsExporter, interval};
pub use resource::node_resource;
pub use spans::SpanExporter;

/// An error from exporting telemetry to a backend.
#[derive(Debug, thiserror::Error)]
#[error("cannot send {what} to {endpoint}: {why}")]
pub struct ExportError {
    /// The kind of data, such as "spans".
    pub what: &'static str,
    /// The address of the backend.
    pub endpoint: String,
    /// The reason for the failure.
    pub why: String,
    /// The delay that the backend has requested before the next request.
    pub retry_after: Option<std::time::Duration>,
}

/// The part of a request that a backend has rejected permanently. It must not be sent again.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Rejection {
    /// The number of rejected spans, log records or metrics.
    pub count: u64,
    /// The response of the backend.
    pub error: ExportError,
}
