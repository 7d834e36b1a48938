//! The metrics of OpenTelemetry's semantic conventions for CI/CD. They are only sent with OTLP.
//!
//! <https://opentelemetry.io/docs/specs/semconv/cicd/cicd-metrics/>

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Counter, Histogram, Meter};
use tenon_engine::event::Status;
use tenon_engine::{Event, Kind};

use super::names::SeriesNames;
use super::{FleetGauges, lock};
use crate::run_metrics::{DURATION_BUCKETS, run_wait_ms, seconds};

/// The prefix of the names of these metrics.
pub(super) const PREFIX: &str = "cicd.";
const PIPELINE_NAME: &str = "cicd.pipeline.name";
const RUN_STATE: &str = "cicd.pipeline.run.state";
const ERROR_TYPE: &str = "error.type";
/// The value of `error.type` for an error without a known type.
const OTHER_ERROR: &str = "_OTHER";
/// Maximum length of a pipeline name or error type in bytes.
const MAX_VALUE_BYTES: usize = 253;

/// The end of a run or of an attempt, as far as it affects these metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    namespace: String,
    pipeline: String,
    reason: Option<String>,
    /// Set if a run has ended.
    run: Option<RunOutcome>,
    is_run_error: bool,
    is_agent_error: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct RunOutcome {
    status: Status,
    pending_ms: Option<i64>,
    executing_ms: i64,
}

impl Outcome {
    /// Returns `None` if the event does not affect these metrics.
    pub fn of(event: &Event) -> Option<Outcome> {
        let has_failed = event.status.is_some_and(is_failure);
        let (run, is_run_error, is_agent_error) = match event.kind {
            Kind::RunEnd => {
                let run = RunOutcome {
                    status: event.status?,
                    pending_ms: run_wait_ms(event),
                    executing_ms: event.duration_ms.unwrap_or(0),
                };
                // With the reason `Failed`, and in a single TaskRun, a task has counted the error.
                let has_own_error =
                    event.pipeline_run.is_some() && event.reason.as_deref() != Some("Failed");
                (Some(run), has_failed && has_own_error, false)
            }
            Kind::TaskEnd | Kind::TaskRetry if has_failed => {
                (None, true, event.status == Some(Status::InfraFailed))
            }
            Kind::TaskLost => (None, false, true),
            _ => return None,
        };
        Some(Outcome {
            namespace: event.namespace.clone().unwrap_or_default(),
            pipeline: event.pipeline_name().unwrap_or_default().to_owned(),
            reason: event.reason.clone(),
            run,
            is_run_error,
            is_agent_error,
        })
    }
}

fn is_failure(status: Status) -> bool {
    matches!(status, Status::Failed | Status::InfraFailed | Status::Timeout)
}

/// Returns the value of `cicd.pipeline.result` for a run.
fn result_name(status: Status) -> &'static str {
    match status {
        Status::Succeeded => "success",
        Status::Failed => "failure",
        Status::InfraFailed => "error",
        Status::Skipped | Status::NotRun => "skip",
        Status::Timeout => "timeout",
        Status::Cancelled => "cancellation",
    }
}

/// The values that an attribute has had. Users choose them, and each one creates time series.
#[derive(Default)]
struct KnownValues(Mutex<SeriesNames>);

impl KnownValues {
    /// Returns `value`, or `fallback` if the namespace has no room for a new value.
    fn limit(&self, namespace: &str, value: &str, fallback: &str) -> String {
        let is_known = value.len() <= MAX_VALUE_BYTES && lock(&self.0).admit(namespace, value);
        if is_known { value.to_owned() } else { fallback.to_owned() }
    }
}

/// The numbers of pending and of executing runs, by pipeline.
type ActiveRuns = BTreeMap<String, [i64; 2]>;

/// The metrics of the semantic conventions. Clones share their values.
#[derive(Clone)]
pub struct ConventionMetrics {
    run_duration: Histogram<f64>,
    run_errors: Counter<u64>,
    system_errors: Counter<u64>,
    active_runs: Arc<Mutex<ActiveRuns>>,
    pipelines: Arc<KnownValues>,
    error_types: Arc<KnownValues>,
}

impl ConventionMetrics {
    pub(super) fn new(meter: &Meter, fleet: FleetGauges) -> ConventionMetrics {
        let active_runs = Arc::<Mutex<ActiveRuns>>::default();
        let observed = Arc::clone(&active_runs);
        meter
            .i64_observable_up_down_counter("cicd.pipeline.run.active")
            .with_unit("{run}")
            .with_description("Runs in progress by pipeline and state")
            .with_callback(move |counter: &dyn AsyncInstrument<i64>| {
                for (pipeline, counts) in lock(&observed).iter() {
                    for (state, count) in ["pending", "executing"].into_iter().zip(counts) {
                        let name = KeyValue::new(PIPELINE_NAME, pipeline.clone());
                        counter.observe(*count, &[name, KeyValue::new(RUN_STATE, state)]);
                    }
                }
            })
            .build();
        meter
            .i64_observable_up_down_counter("cicd.worker.count")
            .with_unit("{count}")
            .with_description("Agents by state")
            .with_callback(move |counter: &dyn AsyncInstrument<i64>| {
                for (state, count) in fleet.count_by_state() {
                    let state = KeyValue::new("cicd.worker.state", state);
                    counter.observe(count.cast_signed(), &[state]);
                }
            })
            .build();
        let errors = |name: &'static str, help: &'static str| {
            meter.u64_counter(name).with_unit("{error}").with_description(help).build()
        };
        ConventionMetrics {
            run_duration: meter
                .f64_histogram("cicd.pipeline.run.duration")
                .with_unit("s")
                .with_description("Time that finished runs have spent in each state")
                .with_boundaries(DURATION_BUCKETS.to_vec())
                .build(),
            run_errors: errors("cicd.pipeline.run.errors", "Failed attempts, and errors of runs"),
            system_errors: errors("cicd.system.errors", "Errors of agents and coordinators"),
            active_runs,
            pipelines: Arc::default(),
            error_types: Arc::default(),
        }
    }

    /// Adds the end of a run or of an attempt to the metrics.
    pub(crate) fn count(&self, outcome: &Outcome) {
        let namespace = &outcome.namespace;
        let pipeline = self.pipelines.limit(namespace, &outcome.pipeline, "other");
        let pipeline = KeyValue::new(PIPELINE_NAME, pipeline);
        let reason = outcome.reason.as_deref().unwrap_or(OTHER_ERROR);
        let error_type =
            || KeyValue::new(ERROR_TYPE, self.error_types.limit(namespace, reason, OTHER_ERROR));
        if outcome.is_run_error {
            self.run_errors.add(1, &[pipeline.clone(), error_type()]);
        }
        if outcome.is_agent_error {
            self.count_system_error("agent", reason);
        }
        let Some(run) = &outcome.run else { return };
        if let Some(millis) = run.pending_ms {
            let attributes = [pipeline.clone(), KeyValue::new(RUN_STATE, "pending")];
            self.run_duration.record(seconds(millis), &attributes);
        }
        let result = KeyValue::new("cicd.pipeline.result", result_name(run.status));
        let mut attributes = vec![pipeline, KeyValue::new(RUN_STATE, "executing"), result];
        attributes.extend(is_failure(run.status).then(error_type));
        self.run_duration.record(seconds(run.executing_ms), &attributes);
    }

    /// Counts an error of this coordinator.
    pub fn count_coordinator_error(&self, error_type: &str) {
        self.count_system_error("coordinator", error_type);
    }

    fn count_system_error(&self, component: &'static str, error_type: &str) {
        let component = KeyValue::new("cicd.system.component", component);
        // These errors belong to no namespace, and share one reserve.
        let error_type = self.error_types.limit("", error_type, OTHER_ERROR);
        let error_type = KeyValue::new(ERROR_TYPE, error_type);
        self.system_errors.add(1, &[component, error_type]);
    }

    /// Replaces the active runs. Each run is given as its namespace, its pipeline, and whether it has
    /// started.
    pub fn set_active_runs(&self, runs: impl IntoIterator<Item = (String, String, bool)>) {
        let mut active = lock(&self.active_runs);
        // Backends keep showing the last value of a series that ends, so it continues with 0.
        active.values_mut().for_each(|counts| *counts = [0; 2]);
        for (namespace, pipeline, has_started) in runs {
            let pipeline = self.pipelines.limit(&namespace, &pipeline, "other");
            let counts = active.entry(pipeline).or_default();
            counts[usize::from(has_started)] += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;

    use super::*;
    use crate::metrics::names::MAX_NAMED_SERIES;

    #[test]
    fn each_error_is_counted_once_and_for_its_cause() {
        let errors = |kind, status, reason: &str| {
            let mut event = Event::new(kind, Time(0));
            event.pipeline_run = Some("run".to_owned());
            (event.status, event.reason) = (status, Some(reason.to_owned()));
            Outcome::of(&event).map(|outcome| (outcome.is_run_error, outcome.is_agent_error))
        };
        let failed = Some(Status::Failed);
        assert_eq!(errors(Kind::TaskRetry, failed, "Failed"), Some((true, false)));
        assert_eq!(errors(Kind::TaskEnd, failed, "Failed"), Some((true, false)));
        assert_eq!(errors(Kind::RunEnd, failed, "Failed"), Some((false, false)));
        assert_eq!(errors(Kind::RunEnd, failed, "CouldntGetTask"), Some((true, false)));
        assert_eq!(errors(Kind::TaskLost, None, "infra/agent-lost"), Some((false, true)));
        assert_eq!(errors(Kind::TaskEnd, Some(Status::Cancelled), "Cancelled"), None);
    }

    #[test]
    fn the_values_of_an_attribute_are_limited() {
        let values = KnownValues::default();
        assert_eq!(values.limit("web", &"x".repeat(MAX_VALUE_BYTES + 1), "other"), "other");
        for number in 0..MAX_NAMED_SERIES {
            assert_eq!(values.limit("web", &number.to_string(), "other"), number.to_string());
        }
        let limit = |namespace, value| values.limit(namespace, value, "other");
        assert_eq!([limit("web", "new"), limit("web", "7")], ["other", "7"]);
        assert_eq!(limit("shop", "new"), "new");
    }
}
