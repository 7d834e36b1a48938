//! The Prometheus format of the metrics. An OpenTelemetry backend gets the same data, and also the
//! metrics of the semantic conventions.

use std::fmt::Error;

use opentelemetry::KeyValue;
use opentelemetry_sdk::metrics::data::{
    AggregatedMetrics, HistogramDataPoint, Metric, MetricData, ResourceMetrics,
};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};

use super::machine::CERTIFICATE_GAUGE;
use super::{HISTOGRAMS, bucket_limits, conventions};

/// Formats the metrics of a coordinator in the `OpenMetrics` text format, which Prometheus reads.
pub(super) fn format_metrics(figures: ResourceMetrics) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(MetricsCollector(figures)));
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = encode(&mut text, &registry);
    text
}

#[derive(Debug)]
struct MetricsCollector(ResourceMetrics);

impl Collector for MetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), Error> {
        let metrics = || self.0.scope_metrics().flat_map(|scope| scope.metrics());
        let mut shown = metrics().filter(|metric| !metric.name().starts_with(conventions::PREFIX));
        shown.try_for_each(|metric| write_metric(&mut encoder, metric))?;
        // The SDK omits histograms without measurements, so they are added with zeros.
        let missing = HISTOGRAMS.iter().filter(|(name, _)| metrics().all(|it| it.name() != *name));
        for (name, help) in missing {
            let buckets: Vec<(f64, u64)> =
                bucket_limits().chain([f64::INFINITY]).map(|bound| (bound, 0)).collect();
            write_histogram(&mut encoder, name, help, |it| {
                it.encode_histogram::<NoLabelSet>(0.0, 0, &buckets, None)
            })?;
        }
        // A cluster without TLS has no certificates, but alerts need to find the name of this
        // metric.
        let (name, help) = CERTIFICATE_GAUGE;
        if metrics().all(|it| it.name() != name) {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        }
        Ok(())
    }
}

/// Writes all time series of one metric. The encoder adds suffixes for the type and the unit to the
/// metric's name.
fn write_metric(encoder: &mut DescriptorEncoder, metric: &Metric) -> Result<(), Error> {
    let (name, help) = (metric.name(), metric.description());
    match metric.data() {
        AggregatedMetrics::U64(MetricData::Sum(sum)) => {
            let name = name.strip_suffix("_total").unwrap_or(name);
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            sum.data_points().try_for_each(|point| {
                write_series(&mut family, point.attributes(), |it| {
                    it.encode_counter::<NoLabelSet, u64, u64>(&point.value(), None)
                })
            })
        }
        AggregatedMetrics::U64(MetricData::Gauge(gauge)) => {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            gauge.data_points().try_for_each(|point| {
                write_series(&mut family, point.attributes(), |it| it.encode_gauge(&point.value()))
            })
        }
        AggregatedMetrics::I64(MetricData::Gauge(gauge)) => {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            gauge.data_points().try_for_each(|point| {
                write_series(&mut family, point.attributes(), |it| it.encode_gauge(&point.value()))
            })
        }
        AggregatedMetrics::F64(MetricData::Histogram(times)) => {
            write_histogram(encoder, name, help, |family| {
                times.data_points().try_for_each(|point| {
                    let (sum, count, buckets) = (point.sum(), point.count(), count_buckets(point));
                    write_series(family, point.attributes(), |it| {
                        it.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
                    })
                })
            })
        }
        // Tenon has no other kinds of metrics.
        _ => Ok(()),
    }
}

/// Writes a histogram. All histograms contain durations in seconds.
fn write_histogram(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    all: impl FnOnce(&mut MetricEncoder) -> Result<(), Error>,
) -> Result<(), Error> {
    let name = name.strip_suffix("_seconds").unwrap_or(name);
    let (unit, kind) = (Unit::Seconds, MetricType::Histogram);
    all(&mut encoder.encode_descriptor(name, help, Some(&unit), kind)?)
}

/// Writes one time series with its labels in alphabetical order.
fn write_series<'a>(
    family: &mut MetricEncoder,
    labels: impl Iterator<Item = &'a KeyValue>,
    value: impl FnOnce(&mut MetricEncoder) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut labels: Vec<(String, String)> = labels
        .map(|label| (label.key.as_str().replace('.', "_"), label.value.to_string()))
        .collect();
    labels.sort();
    match labels.is_empty() {
        true => value(family),
        false => value(&mut family.encode_family(&labels)?),
    }
}

/// Returns the upper limit of each histogram bucket and the number of measurements in it.
fn count_buckets(point: &HistogramDataPoint<f64>) -> Vec<(f64, u64)> {
    point.bounds().chain([f64::INFINITY]).zip(point.bucket_counts()).collect()
}
