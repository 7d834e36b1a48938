//! The gauges for the limits and the usage of quotas.

use std::sync::{Arc, Mutex, PoisonError};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};
use tenon_engine::plan::quota::QuotaResource;

/// The limit and the usage of one resource in one namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaSample {
    pub namespace: String,
    pub resource: QuotaResource,
    /// The limit, in the unit of the resource.
    pub hard: u64,
    /// The current usage, in the unit of the resource.
    pub used: u64,
}

type GaugeDefinition = (&'static str, &'static str, fn(&QuotaSample) -> u64);

const GAUGES: [GaugeDefinition; 2] = [
    ("tenon_quota_hard", "Limit of a namespace for a resource; CPU in millicores", |it| it.hard),
    ("tenon_quota_used", "Usage of a limited resource by a namespace; CPU in millicores", |it| {
        it.used
    }),
];

/// The latest measurement of all quotas, which appears in the metrics.
#[derive(Clone, Default)]
pub struct QuotaGauges(Arc<Mutex<Vec<QuotaSample>>>);

impl QuotaGauges {
    /// Registers the gauges, which have one value for each namespace and limited resource.
    pub(super) fn new(meter: &Meter) -> QuotaGauges {
        let gauges = QuotaGauges::default();
        for (name, help, value) in GAUGES {
            let samples = Arc::clone(&gauges.0);
            let observe = move |gauge: &dyn AsyncInstrument<u64>| {
                for sample in samples.lock().unwrap_or_else(PoisonError::into_inner).iter() {
                    let namespace = KeyValue::new("namespace", sample.namespace.clone());
                    let resource = KeyValue::new("resource", sample.resource.key());
                    gauge.observe(value(sample), &[namespace, resource]);
                }
            };
            meter.u64_observable_gauge(name).with_description(help).with_callback(observe).build();
        }
        gauges
    }

    /// Stores a new measurement, and returns the previous one.
    pub fn replace(&self, samples: Vec<QuotaSample>) -> Vec<QuotaSample> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), samples)
    }
}
