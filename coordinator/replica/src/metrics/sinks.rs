//! Metrics of the delivery to each sink, which only the leader reports.

use std::sync::{Arc, Mutex};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};

use super::lock;
use super::names::MAX_NAMED_SERIES;

/// The delivery to one sink at the time of a measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkSample {
    pub name: String,
    /// The number of event log records that have not been processed for the sink.
    pub backlog: u64,
    /// Whether the sink has not accepted the last message.
    pub is_failing: bool,
    /// The number of rejected events, and of records that were deleted before they were sent.
    pub lost: u64,
}

type GaugeDefinition = (&'static str, &'static str, fn(&SinkSample) -> u64);

const GAUGES: [GaugeDefinition; 3] = [
    (
        "tenon_sink_backlog_records",
        "Event log records that wait for a sink; only on the leader",
        |it| it.backlog,
    ),
    (
        "tenon_sink_failing",
        "1 if a sink did not accept the last message; only on the leader",
        |it| it.is_failing.into(),
    ),
    (
        "tenon_sink_lost_records",
        "Events that a sink has rejected, and records deleted before they were sent to it; only \
         on the leader",
        |it| it.lost,
    ),
];

/// The latest measurement of all sinks.
#[derive(Clone, Default)]
pub struct SinkGauges(Arc<Mutex<Vec<SinkSample>>>);

impl SinkGauges {
    pub(super) fn new(meter: &Meter) -> SinkGauges {
        let gauges = SinkGauges::default();
        for (name, help, value) in GAUGES {
            let sinks = Arc::clone(&gauges.0);
            let observe = move |gauge: &dyn AsyncInstrument<u64>| {
                for sink in lock(&sinks).iter() {
                    gauge.observe(value(sink), &[KeyValue::new("sink", sink.name.clone())]);
                }
            };
            meter.u64_observable_gauge(name).with_description(help).with_callback(observe).build();
        }
        gauges
    }

    /// Replaces the measurement. If there are too many sinks, failing ones are preferred.
    pub fn set(&self, mut sinks: Vec<SinkSample>) {
        sinks.sort_by_key(|sink| !sink.is_failing);
        sinks.truncate(MAX_NAMED_SERIES);
        *lock(&self.0) = sinks;
    }
}
