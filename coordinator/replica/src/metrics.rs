//! The metrics of a coordinator, for Prometheus and for OpenTelemetry backends. Their names must
//! not change, and `docs/reference/metrics.md` lists them.
//!
//! Counters and histograms are updated through [`Metrics`] when something happens. Gauges are read
//! from the coordinator only when metrics are requested.

pub(crate) mod conventions;
mod fleet;
mod gauges;
mod machine;
pub(crate) mod names;
mod page;
mod pools;
mod quotas;
pub(crate) mod recent_results;
mod sinks;

use std::borrow::Cow;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use opentelemetry::metrics::{Counter, Gauge, Histogram, Meter, MeterProvider as _};
use opentelemetry::{KeyValue, StringValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::reader::MetricReader;
use opentelemetry_sdk::metrics::{
    InstrumentKind, ManualReader, Pipeline, SdkMeterProvider, Temporality,
};

use crate::run_metrics::RunMetrics;

pub use conventions::ConventionMetrics;
pub use fleet::{AgentSample, FleetGauges};
use gauges::GAUGES;
pub use gauges::Gauges;
pub use machine::{Machine, MachineMeasurement};
pub use pools::PoolMetrics;
pub use quotas::{QuotaGauges, QuotaSample};
pub use sinks::{SinkGauges, SinkSample};

/// The metrics of a coordinator. Counters and histograms are updated directly; the values of gauges
/// are passed in when the metrics are read.
pub struct Metrics {
    /// Duration of each `fsync` of the Raft log in seconds.
    pub log_sync: Histogram<f64>,
    /// Duration of applying each batch of committed entries in seconds.
    pub apply: Histogram<f64>,
    /// Duration of each write of the replicated state to the disk in seconds.
    pub persist: Histogram<f64>,
    /// Number of commands that this coordinator has proposed for the Raft log.
    pub proposals: Counter<u64>,
    /// Number of this coordinator's proposals that timed out before they were applied.
    pub proposals_failed: Counter<u64>,
    /// Number of events that were created by applied commands.
    pub events: Counter<u64>,
    /// Number of Raft elections that this coordinator has started.
    pub elections: Counter<u64>,
    /// Number of tracing spans that the tracing backend has accepted.
    pub spans: Counter<u64>,
    /// Number of lost tracing spans. Counts spans that the backend rejected, plus event log records
    /// deleted before their spans were exported.
    pub spans_lost: Counter<u64>,
    /// Number of failed requests to the tracing backend.
    pub span_failures: Counter<u64>,
    /// Number of event log records whose spans have not been sent yet.
    pub span_backlog: Gauge<u64>,
    /// Number of log lines that the OpenTelemetry backend has accepted.
    pub lines: Counter<u64>,
    /// Number of lost log lines. Counts lines that the OpenTelemetry backend rejected, plus event
    /// log records deleted before their lines were exported.
    pub lines_lost: Counter<u64>,
    /// Number of failed requests to send log lines to the OpenTelemetry backend.
    pub line_failures: Counter<u64>,
    /// Number of event log records whose log lines have not been sent yet.
    pub line_backlog: Gauge<u64>,
    /// Number of Git pushes that the cluster had to detect by itself, because no webhook arrived.
    pub missed_webhooks: Counter<u64>,
    /// Metrics about finished runs and tasks.
    pub runs: RunMetrics,
    /// Metrics that are measured at regular intervals, such as free disk space.
    pub machine: Machine,
    /// Metrics about the demand for the agents of each pool.
    pub pools: PoolMetrics,
    /// The limits and the usage of quotas.
    pub quotas: QuotaGauges,
    /// The state and the load of the agents.
    pub fleet: FleetGauges,
    /// The state of the delivery to each sink.
    pub sinks: SinkGauges,
    /// The metrics that OpenTelemetry defines for CI/CD systems.
    pub conventions: ConventionMetrics,
    commit_statuses: Counter<u64>,
    snapshots: Counter<u64>,
    sink_messages: Counter<u64>,
    pushes: Counter<u64>,
    requests: Counter<u64>,
    request_duration: Histogram<f64>,
    subscribers: Arc<AtomicI64>,
    /// The values of all gauges at the latest read.
    gauges: Arc<Mutex<Gauges>>,
    reader: MetricsReader,
    /// The meter provider that feeds the metrics reader. It is only held to keep it alive as long
    /// as the reader.
    _provider: SdkMeterProvider,
}

/// The names and help texts of the histograms without labels. They appear in the output even before
/// the first measurement.
const HISTOGRAMS: [(&str, &str); 3] = [
    ("tenon_log_sync_seconds", "Duration of each fsync of the Raft log"),
    ("tenon_apply_seconds", "Duration of applying a batch of committed entries"),
    ("tenon_persist_seconds", "Duration of persist points"),
];

/// A metrics reader that collects the current values only when they are requested.
#[derive(Clone, Debug, Default)]
struct MetricsReader(Arc<ManualReader>);

impl MetricReader for MetricsReader {
    fn register_pipeline(&self, pipeline: Weak<Pipeline>) {
        self.0.register_pipeline(pipeline);
    }

    fn collect(&self, figures: &mut ResourceMetrics) -> OTelSdkResult {
        self.0.collect(figures)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.0.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn temporality(&self, kind: InstrumentKind) -> Temporality {
        self.0.temporality(kind)
    }
}

/// Creates a counter initialised to 0. Without this initial sample, Prometheus would miss the first
/// increment.
fn counter(meter: &Meter, name: &'static str, help: &'static str) -> Counter<u64> {
    let counter = meter.u64_counter(name).with_description(help).build();
    counter.add(0, &[]);
    counter
}

/// Creates a gauge initialised to 0.
fn zero_gauge(meter: &Meter, name: &'static str, help: &'static str) -> Gauge<u64> {
    let gauge = meter.u64_gauge(name).with_description(help).build();
    gauge.record(0, &[]);
    gauge
}

/// Creates a counter with the label `outcome`, and sets it to 0 for each outcome.
fn outcome_counter(
    meter: &Meter,
    name: &'static str,
    help: &'static str,
    outcomes: &[&'static str],
) -> Counter<u64> {
    let counter = meter.u64_counter(name).with_description(help).build();
    outcomes.iter().copied().for_each(|outcome| counter.add(0, &[outcome_label(outcome)]));
    counter
}

fn outcome_label(outcome: &'static str) -> KeyValue {
    KeyValue::new("outcome", outcome)
}

/// Returns the bucket limits for histograms of durations: from 0.1 ms to 3.3 s, each twice the
/// previous one.
fn bucket_limits() -> impl Iterator<Item = f64> {
    (0..16).map(|power| 0.0001 * f64::from(1 << power))
}

fn duration_histogram(meter: &Meter, (name, help): (&'static str, &'static str)) -> Histogram<f64> {
    let histogram = meter.f64_histogram(name).with_unit("s").with_description(help);
    histogram.with_boundaries(bucket_limits().collect()).build()
}

impl Metrics {
    /// Creates the metrics with all values at zero.
    pub fn new() -> Metrics {
        Metrics::of(Resource::builder_empty().build())
    }

    /// Creates the metrics with all values at zero. `node` contains attributes that identify this
    /// coordinator in an OpenTelemetry backend.
    pub fn of(node: Resource) -> Metrics {
        let reader = MetricsReader::default();
        let provider = SdkMeterProvider::builder().with_resource(node).with_reader(reader.clone());
        let provider = provider.build();
        let it = &provider.meter("tenon");
        let gauges = Arc::new(Mutex::new(Gauges::default()));
        for (name, help, value) in GAUGES {
            let gauges = gauges.clone();
            let gauge = it.u64_observable_gauge(name).with_description(help);
            gauge.with_callback(move |seen| seen.observe(value(&lock(&gauges)), &[])).build();
        }
        let shown = gauges.clone();
        let tasks = it.u64_observable_gauge("tenon_tasks");
        let tasks = tasks.with_description("Tasks of active runs by state");
        let by_state = move |seen: &dyn opentelemetry::metrics::AsyncInstrument<u64>| {
            for (state, count) in &lock(&shown).tasks {
                seen.observe(*count, &[KeyValue::new("state", state.clone())]);
            }
        };
        tasks.with_callback(by_state).build();
        let subscribers = Arc::<AtomicI64>::default();
        let open = subscribers.clone();
        let streams = it.i64_observable_gauge("tenon_subscribers");
        let streams = streams.with_description("Open event streams");
        streams.with_callback(move |seen| seen.observe(open.load(Ordering::Relaxed), &[])).build();
        let [log_sync, apply, persist] =
            HISTOGRAMS.map(|histogram| duration_histogram(it, histogram));
        let fleet = FleetGauges::new(it);
        let conventions = ConventionMetrics::new(it, fleet.clone());
        Metrics {
            runs: RunMetrics::new(it, conventions.clone()),
            fleet,
            sinks: SinkGauges::new(it),
            conventions,
            machine: Machine::new(it),
            pools: PoolMetrics::new(it),
            quotas: QuotaGauges::new(it),
            log_sync,
            apply,
            persist,
            proposals: counter(it, "tenon_proposals_total", "Proposals by this coordinator"),
            proposals_failed: counter(
                it,
                "tenon_proposals_failed_total",
                "Proposals by this coordinator that were not applied before their deadline",
            ),
            events: counter(it, "tenon_events_total", "Events from applied commands"),
            elections: counter(
                it,
                "tenon_elections_total",
                "Elections that this coordinator has started",
            ),
            spans: counter(it, "tenon_spans_total", "Spans that the tracing backend has accepted"),
            spans_lost: counter(
                it,
                "tenon_spans_lost_total",
                "Event log records deleted before their spans were sent, and spans that the \
                 backend has rejected",
            ),
            span_failures: counter(
                it,
                "tenon_span_failures_total",
                "Failed requests to the tracing backend",
            ),
            span_backlog: zero_gauge(
                it,
                "tenon_span_backlog_records",
                "Event log records that wait for the tracing backend; only on the leader",
            ),
            line_backlog: zero_gauge(
                it,
                "tenon_line_backlog_records",
                "Event log records that wait for the logging backend; only on the leader",
            ),
            lines: counter(
                it,
                "tenon_lines_total",
                "Log lines that the OpenTelemetry backend has accepted",
            ),
            lines_lost: counter(
                it,
                "tenon_lines_lost_total",
                "Event log records deleted before their log lines were sent, and log lines that \
                 the backend has rejected",
            ),
            line_failures: counter(
                it,
                "tenon_line_failures_total",
                "Failed requests with log lines",
            ),
            missed_webhooks: counter(
                it,
                "tenon_webhooks_missed_total",
                "Git pushes without a webhook, found by comparing branches",
            ),
            commit_statuses: outcome_counter(
                it,
                "tenon_commit_statuses_total",
                "Attempts to send a commit status by outcome: accepted, rejected, postponed",
                &["accepted", "rejected", "postponed"],
            ),
            snapshots: outcome_counter(
                it,
                "tenon_snapshots_total",
                "Raft snapshots by outcome: made, installed, failed",
                &["made", "installed", "failed"],
            ),
            sink_messages: outcome_counter(
                it,
                "tenon_sink_messages_total",
                "Messages to sinks by outcome: taken, failed",
                &["taken", "failed"],
            ),
            pushes: outcome_counter(
                it,
                "tenon_metric_pushes_total",
                "Exports of these metrics with OTLP by outcome: taken, failed",
                &["taken", "failed"],
            ),
            requests: it
                .u64_counter("tenon_requests_total")
                .with_description("Requests by protocol, operation and code")
                .build(),
            request_duration: duration_histogram(
                it,
                ("tenon_request_duration_seconds", "Duration of requests by operation"),
            ),
            subscribers,
            gauges,
            reader,
            _provider: provider,
        }
    }

    /// Increments the counter of Raft snapshots. `outcome` is `made`, `installed` or `failed`.
    pub fn snapshot(&self, outcome: &'static str) {
        self.count_outcome(&self.snapshots, outcome, "raft-snapshot");
    }

    /// Counts an attempt to send a commit status.
    pub fn commit_status(&self, outcome: &'static str) {
        self.commit_statuses.add(1, &[outcome_label(outcome)]);
    }

    /// Counts a message that was sent to a sink. `outcome` is `taken` if the sink accepted the
    /// message, or else `failed`.
    pub fn sink_message(&self, outcome: &'static str) {
        self.count_outcome(&self.sink_messages, outcome, "sink-delivery");
    }

    /// Counts an export of all metrics to an OpenTelemetry backend. `outcome` is `taken` if the
    /// backend accepted them, or else `failed`.
    pub fn push(&self, outcome: &'static str) {
        self.count_outcome(&self.pushes, outcome, "metric-export");
    }

    /// Increments a counter with the label `outcome`. A failure is also a system error of the type
    /// `error_type`.
    fn count_outcome(&self, counter: &Counter<u64>, outcome: &'static str, error_type: &str) {
        counter.add(1, &[outcome_label(outcome)]);
        if outcome == "failed" {
            self.conventions.count_coordinator_error(error_type);
        }
    }

    /// Counts an API request that was answered, and records its duration.
    pub fn request(
        &self,
        protocol: &'static str,
        operation: &'static str,
        code: Cow<'static, str>,
        took: Duration,
    ) {
        let operation = KeyValue::new("operation", operation);
        self.request_duration.record(took.as_secs_f64(), std::slice::from_ref(&operation));
        let code = KeyValue::new("code", StringValue::from(code));
        self.requests.add(1, &[code, operation, KeyValue::new("protocol", protocol)]);
    }

    /// Returns the number of event streams that clients currently have open.
    pub fn subscribers(&self) -> i64 {
        self.subscribers.load(Ordering::Relaxed)
    }

    /// Returns the current values of all metrics. The caller provides the values of the gauges.
    pub fn read(&self, gauges: &Gauges) -> ResourceMetrics {
        let mut known = lock(&self.gauges);
        let mut gone = std::mem::replace(&mut *known, gauges.clone()).tasks;
        gone.retain(|state, _| !gauges.tasks.contains_key(state));
        // If no task has a certain state any more, report zero for it. Otherwise, its last value
        // would remain.
        known.tasks.extend(gone.into_keys().map(|state| (state, 0)));
        drop(known);
        let mut figures = ResourceMetrics::default();
        // Collecting only fails after the provider was shut down, which happens together with
        // `self`.
        let _ = self.reader.collect(&mut figures);
        figures
    }

    /// Returns the current values of all metrics in the text format of Prometheus.
    pub fn text(&self, gauges: &Gauges) -> String {
        page::format_metrics(self.read(gauges))
    }
}

fn lock<T>(values: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    values.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Counts an open event stream in the metric `tenon_subscribers` until this value is dropped.
pub struct OpenStreamGuard(Arc<Metrics>);

impl OpenStreamGuard {
    /// Adds an open event stream to the metric `tenon_subscribers` until the returned value is
    /// dropped.
    pub fn new(metrics: Arc<Metrics>) -> OpenStreamGuard {
        metrics.subscribers.fetch_add(1, Ordering::Relaxed);
        OpenStreamGuard(metrics)
    }
}

impl Drop for OpenStreamGuard {
    fn drop(&mut self) {
        self.0.subscribers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_values_are_in_the_output() {
        let metrics = Metrics::new();
        metrics.log_sync.record(0.002, &[]);
        metrics.snapshot("made");
        let mut gauges = Gauges { term: 7, is_leader: true, ..Gauges::default() };
        gauges.tasks.insert("running".to_owned(), 3);
        let text = metrics.text(&gauges);
        for line in [
            "tenon_raft_term 7",
            "tenon_raft_is_leader 1",
            "tenon_tasks{state=\"running\"} 3",
            "tenon_log_sync_seconds_count 1",
            "tenon_log_sync_seconds_bucket{le=\"0.0016\"} 0",
            "tenon_log_sync_seconds_bucket{le=\"0.0032\"} 1",
            "tenon_log_sync_seconds_bucket{le=\"+Inf\"} 1",
            "tenon_proposals_total 0",
            "tenon_apply_seconds_bucket{le=\"+Inf\"} 0",
            "tenon_snapshots_total{outcome=\"made\"} 1",
            "# TYPE tenon_certificate_expiry_timestamp_seconds gauge",
            "# EOF",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
        gauges.tasks.clear();
        let text = metrics.text(&gauges);
        assert!(text.contains("tenon_tasks{state=\"running\"} 0"), "{text}");
    }
}
