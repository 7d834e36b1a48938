//! Metrics of the demand for agents, with one time series for each agent pool.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};
use tenon_proto::control::v1::Demand;

type GaugeDefinition = (&'static str, &'static str, fn(&Demand) -> u64);

const GAUGES: [GaugeDefinition; 7] = [
    ("tenon_pool_wanted_agents", "Agents that the pool's tasks need", |it| it.wanted.into()),
    ("tenon_pool_busy_agents", "Agents of the pool that run tasks", |it| it.busy_agents.into()),
    ("tenon_pool_idle_agents", "Agents of the pool without tasks", |it| it.idle_agents.into()),
    ("tenon_pool_waiting_tasks", "Waiting tasks that the pool can run", |it| {
        it.waiting_tasks.into()
    }),
    ("tenon_pool_waiting_cpu_millis", "CPU request of the waiting tasks in millicores", |it| {
        it.waiting_cpu_millis
    }),
    ("tenon_pool_waiting_memory_bytes", "Memory request of the waiting tasks", |it| {
        it.waiting_memory_bytes
    }),
    ("tenon_pool_longest_wait_seconds", "Waiting time of the oldest waiting task", |it| {
        it.longest_wait_seconds
    }),
];

/// The gauges that report the latest demand of each agent pool.
#[derive(Clone, Default)]
pub struct PoolMetrics(Arc<Mutex<BTreeMap<String, Demand>>>);

impl PoolMetrics {
    pub(super) fn new(meter: &Meter) -> PoolMetrics {
        let metrics = PoolMetrics::default();
        for (name, help, value) in GAUGES {
            let metrics = metrics.clone();
            let observe = move |gauge: &dyn AsyncInstrument<u64>| {
                for (pool, demand) in &*metrics.lock() {
                    gauge.observe(value(demand), &[KeyValue::new("pool", pool.clone())]);
                }
            };
            meter.u64_observable_gauge(name).with_description(help).with_callback(observe).build();
        }
        metrics
    }

    /// Replaces the reported demand of all pools. The keys are the names of the pools.
    pub fn set(&self, demand: BTreeMap<String, Demand>) {
        *self.lock() = demand;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Demand>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
