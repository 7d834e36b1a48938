//! Sends the metrics of a coordinator, with the same names as on its Prometheus page.

use std::time::Duration;

use opentelemetry_otlp::MetricExporter;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter as _;

use super::destination::Protocol;
use super::{Destination, ExportError};

/// Default interval for sending metrics to a backend.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the interval for sending metrics to a backend.
pub fn interval() -> Duration {
    let said = std::env::var("OTEL_METRIC_EXPORT_INTERVAL").ok();
    let millis = said.and_then(|text| text.trim().parse().ok()).filter(|millis| *millis > 0);
    millis.map_or(DEFAULT_INTERVAL, Duration::from_millis)
}

/// Sends metrics to a backend.
pub struct MetricsExporter {
    destination: Destination,
    inner: MetricExporter,
}

impl MetricsExporter {
    /// Creates an exporter, which connects when it first sends data. Must be called within a Tokio
    /// runtime.
    pub fn new(destination: Destination) -> Result<MetricsExporter, ExportError> {
        let builder = MetricExporter::builder();
        let built = match destination.protocol {
            Protocol::Grpc => destination.by_grpc(builder.with_tonic())?.build(),
            Protocol::Http => destination.by_http(builder.with_http())?.build(),
        };
        let inner = built.map_err(|error| destination.failed(&error))?;
        Ok(MetricsExporter { destination, inner })
    }

    /// Exports the current values of all metrics. Counters are cumulative, so the next export makes
    /// up for a failed one.
    pub async fn export(&self, figures: &ResourceMetrics) -> Result<(), ExportError> {
        let sent = self.inner.export(figures).await;
        sent.map_err(|error| self.destination.failed(&error))
    }
}
