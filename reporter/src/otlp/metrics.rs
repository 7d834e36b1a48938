//! Sends the metrics of a coordinator to a backend.

use std::time::Duration;

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_sdk::metrics::data::ResourceMetrics;

use super::{Client, Destination, ExportError};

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
    client: Client,
}

impl MetricsExporter {
    /// Creates an exporter, which connects when it first sends data. Must be called within a Tokio
    /// runtime.
    pub fn new(destination: Destination) -> Result<MetricsExporter, ExportError> {
        Ok(MetricsExporter { client: Client::new(destination)? })
    }

    /// Exports the current values of all metrics. Counters are cumulative, so the next export makes
    /// up for a failed one. The export also fails if the backend rejects a part of it.
    pub async fn export(&self, figures: &ResourceMetrics) -> Result<(), ExportError> {
        let count = figures.scope_metrics().flat_map(|scope| scope.metrics()).count();
        let request = ExportMetricsServiceRequest::from(figures);
        let rejection = self.client.export(&request, count as u64).await?;
        rejection.map_or(Ok(()), |rejection| Err(rejection.error))
    }
}
