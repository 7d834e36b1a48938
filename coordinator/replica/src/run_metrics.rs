//! Prometheus metrics about finished runs and tasks. They have the names of Tekton's own metrics
//! where these exist, so that Tekton dashboards and alerts work. Only the leader counts, so that
//! each run is counted once.

use std::sync::{Mutex, PoisonError};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};
use tenon_engine::event::Status;
use tenon_engine::{Event, Kind, VerifiedOrigin};

use crate::metrics::conventions::{ConventionMetrics, Outcome};
use crate::metrics::names::SeriesNames;
use crate::metrics::recent_results::RecentResults;

/// The result of a finished run, task or attempt, which is counted in the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedRunResult {
    tekton: Option<Box<TektonResult>>,
    conventions: Option<Box<Outcome>>,
}

impl FinishedRunResult {
    /// Extracts the outcome from an event. Returns `None` if the event changes no metric. `origin`
    /// is only needed for the event that ends a run.
    pub fn of(event: &Event, origin: Option<&VerifiedOrigin>) -> Option<FinishedRunResult> {
        let tekton = TektonResult::of(event, origin).map(Box::new);
        let conventions = Outcome::of(event).map(Box::new);
        let is_counted = tekton.is_some() || conventions.is_some();
        is_counted.then_some(FinishedRunResult { tekton, conventions })
    }
}

/// Returns the time in milliseconds between the submission and the start of a run. `end` is the
/// event that ends the run.
pub(crate) fn run_wait_ms(end: &Event) -> Option<i64> {
    let accepted = i64::try_from(end.run_id?.0.timestamp_ms()).ok()?;
    Some((end.time.0 - end.duration_ms.unwrap_or(0) - accepted).max(0))
}

/// The result of a finished run or task, as Tekton's metrics describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TektonResult {
    namespace: String,
    /// The name of the pipeline. Empty for a TaskRun that does not belong to a PipelineRun.
    pipeline: String,
    /// The name of the task. Empty for a PipelineRun.
    task: String,
    /// The result of the run or task, as in the `status` label of Tekton's metrics. An example is
    /// `success`.
    status: &'static str,
    took_ms: i64,
    /// The time in milliseconds between the submission and the start of the run or task.
    waited_ms: Option<i64>,
    /// `None` if the run does not count for alerts.
    alert_labels: Option<AlertLabels>,
}

/// The labels of the metrics for alerts, besides the namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AlertLabels {
    /// Empty for a manual run.
    repository: String,
    pipeline: String,
}

impl AlertLabels {
    /// Returns `None` unless the run is a manual run, or a representative run of a main branch or tag.
    fn of(end: &Event, origin: &VerifiedOrigin) -> Option<AlertLabels> {
        let name = origin.pipeline_name(end.pipeline_name().unwrap_or_default());
        let pipeline = if origin.git_ref.starts_with("refs/tags/") {
            // The success of a tag must not hide the failures of the main branch.
            format!("{name} (tags)")
        } else {
            origin.is_reported_by_default().then_some(name)?
        };
        let repository = origin.repository.clone();
        origin.is_representative().then_some(AlertLabels { repository, pipeline })
    }
}

impl TektonResult {
    /// Extracts the outcome from an event that ends a run or task. Returns `None` for all other
    /// events.
    fn of(event: &Event, origin: Option<&VerifiedOrigin>) -> Option<TektonResult> {
        let (is_run, is_part) = (event.kind == Kind::RunEnd, event.pipeline_run.is_some());
        if !is_run && event.kind != Kind::TaskEnd {
            return None;
        }
        let took_ms = event.duration_ms.unwrap_or(0);
        let waited_ms = match is_run {
            true => run_wait_ms(event),
            false => {
                let is_first = event.attempt == Some(1) && event.placement == Some(1);
                event.task_duration_ms.filter(|_| is_first).map(|whole| whole - took_ms)
            }
        };
        let name = |name: Option<&str>| name.unwrap_or_default().to_owned();
        Some(TektonResult {
            alert_labels: origin.and_then(|origin| AlertLabels::of(event, origin)),
            namespace: name(event.namespace.as_deref()),
            pipeline: if is_part { name(event.pipeline_name()) } else { String::new() },
            task: match (is_run, is_part) {
                (true, true) => String::new(),
                // A single TaskRun is already counted by its `task-end` event.
                (true, false) => return None,
                (false, true) => name(event.task.as_deref()),
                (false, false) => name(event.pipeline_name()),
            },
            status: match event.status {
                Some(Status::Succeeded | Status::Skipped) => "success",
                Some(Status::Cancelled) => "cancelled",
                _ => "failed",
            },
            took_ms,
            waited_ms: waited_ms.map(|waited| waited.max(0)),
        })
    }
}

/// The metrics about finished runs and tasks.
pub struct RunMetrics {
    pipeline_runs: Counter<u64>,
    task_runs: Counter<u64>,
    pipeline_run_times: Histogram<f64>,
    task_of_pipeline_times: Histogram<f64>,
    task_run_times: Histogram<f64>,
    run_waits: Histogram<f64>,
    task_waits: Histogram<f64>,
    named: Mutex<[SeriesNames; 2]>,
    recent: RecentResults,
    conventions: ConventionMetrics,
}

/// The histogram bucket boundaries for durations, in seconds, from one second to one day. They
/// include all of Tekton's boundaries, plus extra ones for short runs.
pub(crate) const DURATION_BUCKETS: [f64; 14] = [
    1.0, 3.0, 10.0, 30.0, 60.0, 300.0, 900.0, 1800.0, 3600.0, 5400.0, 10_800.0, 21_600.0, 43_200.0,
    86_400.0,
];

fn duration_histogram(meter: &Meter, name: &'static str, help: &'static str) -> Histogram<f64> {
    let histogram = meter.f64_histogram(name).with_unit("s").with_description(help);
    histogram.with_boundaries(DURATION_BUCKETS.to_vec()).build()
}

pub(crate) fn seconds(millis: i64) -> f64 {
    millis as f64 / 1000.0
}

impl RunMetrics {
    /// Creates the metrics about runs and tasks, with all values at zero.
    pub fn new(meter: &Meter, conventions: ConventionMetrics) -> RunMetrics {
        let ends = |name, help| meter.u64_counter(name).with_description(help).build();
        RunMetrics {
            pipeline_runs: ends(
                "tekton_pipelines_controller_pipelinerun_total",
                "PipelineRuns by outcome",
            ),
            task_runs: ends("tekton_pipelines_controller_taskrun_total", "TaskRuns by outcome"),
            pipeline_run_times: duration_histogram(
                meter,
                "tekton_pipelines_controller_pipelinerun_duration_seconds",
                "Duration of PipelineRuns",
            ),
            task_of_pipeline_times: duration_histogram(
                meter,
                "tekton_pipelines_controller_pipelinerun_taskrun_duration_seconds",
                "Duration of TaskRuns that belong to a PipelineRun",
            ),
            task_run_times: duration_histogram(
                meter,
                "tekton_pipelines_controller_taskrun_duration_seconds",
                "Duration of TaskRuns that do not belong to a PipelineRun",
            ),
            run_waits: duration_histogram(
                meter,
                "tenon_run_wait_seconds",
                "Time from the submission of a run to its start",
            ),
            task_waits: duration_histogram(
                meter,
                "tenon_task_wait_seconds",
                "Time for which tasks waited for an agent",
            ),
            named: Mutex::default(),
            recent: RecentResults::new(meter),
            conventions,
        }
    }

    /// Adds the result of a finished run, task or attempt to the metrics.
    pub fn count(&self, result: FinishedRunResult) {
        if let Some(outcome) = result.conventions {
            self.conventions.count(&outcome);
        }
        if let Some(result) = result.tekton {
            self.count_for_tekton(*result);
        }
    }

    fn count_for_tekton(&self, fared: TektonResult) {
        let is_run = fared.task.is_empty();
        if let Some(AlertLabels { repository, pipeline }) = &fared.alert_labels
            && is_run
            && fared.status != "cancelled"
        {
            let owner = (fared.namespace.clone(), repository.clone());
            self.recent.add(owner, pipeline, fared.status == "success");
        }
        let TektonResult { namespace, pipeline, task, status, took_ms, waited_ms, .. } =
            self.limit_names(fared);
        let namespace = KeyValue::new("namespace", namespace);
        let status = KeyValue::new("status", status);
        let total = if is_run { &self.pipeline_runs } else { &self.task_runs };
        total.add(1, std::slice::from_ref(&status));
        let waits = if is_run { &self.run_waits } else { &self.task_waits };
        if let Some(waited) = waited_ms {
            waits.record(seconds(waited), std::slice::from_ref(&namespace));
        }
        let times = match (is_run, pipeline.is_empty()) {
            (true, _) => &self.pipeline_run_times,
            (false, true) => &self.task_run_times,
            (false, false) => &self.task_of_pipeline_times,
        };
        let names = [("pipeline", pipeline), ("task", task)].into_iter();
        let names = names.filter(|(_, name)| !name.is_empty());
        let names = names.map(|(label, name)| KeyValue::new(label, name));
        let labels: Vec<KeyValue> = [namespace].into_iter().chain(names).chain([status]).collect();
        times.record(seconds(took_ms), &labels);
    }

    /// Limits label cardinality by replacing pipeline and task names with `other` once there are
    /// too many. The names are user-defined, and each one creates a new time series.
    fn limit_names(&self, mut fared: TektonResult) -> TektonResult {
        let is_run = fared.task.is_empty();
        let known =
            &mut self.named.lock().unwrap_or_else(PoisonError::into_inner)[usize::from(is_run)];
        let key = format!("{}/{}/{}", fared.namespace, fared.pipeline, fared.task);
        if !known.admit(&fared.namespace, &key) {
            let names = [&mut fared.namespace, &mut fared.pipeline, &mut fared.task];
            for name in names.into_iter().filter(|name| !name.is_empty()) {
                "other".clone_into(name);
            }
        }
        fared
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::{RunId, Time};

    use super::*;
    use crate::metrics::names::MAX_NAMED_SERIES;
    use crate::metrics::{Gauges, Metrics};

    fn result_of(event: &Event) -> Option<FinishedRunResult> {
        FinishedRunResult::of(event, Some(&VerifiedOrigin::default()))
    }

    fn end(kind: Kind, pipeline: &str) -> Event {
        let mut event = Event::new(kind, Time(70_000));
        event.run_id = Some(RunId(ulid::Ulid::from_parts(1_000, 0)));
        event.namespace = Some("web".to_owned());
        event.pipeline = Some(pipeline.to_owned());
        event.pipeline_run = Some("run".to_owned());
        event.status = Some(Status::Failed);
        event.duration_ms = Some(64_000);
        event
    }

    #[test]
    fn results_have_the_metric_names_of_tekton() {
        let metrics = Metrics::new();
        metrics.runs.count(result_of(&end(Kind::RunEnd, "build")).unwrap());
        let mut task = end(Kind::TaskEnd, "build");
        (task.task, task.attempt, task.placement) = (Some("test".to_owned()), Some(1), Some(1));
        task.task_duration_ms = Some(66_000);
        metrics.runs.count(result_of(&task).unwrap());
        assert_eq!(result_of(&end(Kind::RunStart, "build")), None);
        let text = metrics.text(&Gauges::default());
        for line in [
            "tekton_pipelines_controller_pipelinerun_total{status=\"failed\"} 1",
            "tekton_pipelines_controller_taskrun_total{status=\"failed\"} 1",
            "tekton_pipelines_controller_pipelinerun_duration_seconds_sum{namespace=\"web\",pipeline=\"build\",status=\"failed\"} 64.0",
            "tekton_pipelines_controller_pipelinerun_taskrun_duration_seconds_count{namespace=\"web\",pipeline=\"build\",status=\"failed\",task=\"test\"} 1",
            "tenon_run_wait_seconds_sum{namespace=\"web\"} 5.0",
            "tenon_task_wait_seconds_sum{namespace=\"web\"} 2.0",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
    }

    #[test]
    fn other_origins_do_not_change_the_recent_results_of_a_main_branch() {
        let push = |git_ref: &str| VerifiedOrigin {
            repository: "app".to_owned(),
            git_ref: git_ref.to_owned(),
            is_main_branch: git_ref == "refs/heads/main",
            ..VerifiedOrigin::default()
        };
        let main = push("refs/heads/main");
        let metrics = Metrics::new();
        for origin in [
            push("refs/heads/feature"),
            VerifiedOrigin { pull_request: Some(7), ..push("") },
            VerifiedOrigin { has_params_of_submitter: true, ..main.clone() },
            VerifiedOrigin { is_outdated: true, ..main.clone() },
            VerifiedOrigin { repository: "other".to_owned(), ..main.clone() },
            VerifiedOrigin { from_fork: true, ..VerifiedOrigin::default() },
            VerifiedOrigin::default(),
            main,
        ] {
            let result = FinishedRunResult::of(&end(Kind::RunEnd, "build"), Some(&origin));
            metrics.runs.count(result.unwrap());
        }
        let text = metrics.text(&Gauges::default());
        for repository in ["", r#",repository="app""#, r#",repository="other""#] {
            let labels = format!(r#"namespace="web",pipeline="build"{repository}"#);
            let line = format!("tenon_pipeline_recent_failures{{{labels}}} 1");
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
    }

    #[test]
    fn runs_of_the_same_pipeline_object_have_separate_recent_results() {
        let main = |pipeline: &str| VerifiedOrigin {
            repository: "app".to_owned(),
            is_main_branch: true,
            pipeline: pipeline.to_owned(),
            ..VerifiedOrigin::default()
        };
        let tag = VerifiedOrigin { git_ref: "refs/tags/v1".to_owned(), ..main("deploy") };
        let nested = VerifiedOrigin { is_nested: true, ..main("deploy") };
        let metrics = Metrics::new();
        for origin in [main("deploy"), main("staging"), tag, nested] {
            let result = FinishedRunResult::of(&end(Kind::RunEnd, "deploy"), Some(&origin));
            metrics.runs.count(result.unwrap());
        }
        let text = metrics.text(&Gauges::default());
        for pipeline in ["deploy", "staging", "deploy (tags)", "deploy-nested"] {
            let labels = format!(r#"namespace="web",pipeline="{pipeline}",repository="app""#);
            let line = format!("tenon_pipeline_recent_failures{{{labels}}} 1");
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
    }

    #[test]
    fn the_number_of_time_series_is_limited() {
        let metrics = Metrics::new();
        for number in 0..MAX_NAMED_SERIES + 50 {
            metrics.runs.count(result_of(&end(Kind::RunEnd, &format!("p{number}"))).unwrap());
        }
        let text = metrics.text(&Gauges::default());
        let count = "tekton_pipelines_controller_pipelinerun_duration_seconds_count";
        assert_eq!(
            text.lines().filter(|line| line.starts_with(count)).count(),
            MAX_NAMED_SERIES + 1
        );
        let other =
            format!("{count}{{namespace=\"other\",pipeline=\"other\",status=\"failed\"}} 50");
        assert!(text.lines().any(|line| line == other));
    }

    #[test]
    fn a_namespace_with_many_pipelines_leaves_series_for_the_others() {
        let metrics = Metrics::new();
        for number in 0..1100 {
            let event = end(Kind::RunEnd, &format!("p{number}"));
            metrics.runs.count(result_of(&event).unwrap());
        }
        let event = Event { namespace: Some("shop".to_owned()), ..end(Kind::RunEnd, "build") };
        metrics.runs.count(result_of(&event).unwrap());
        let text = metrics.text(&Gauges::default());
        for expected in [
            r#"tenon_pipeline_recent_failures{namespace="shop",pipeline="build"} 1"#,
            r#"tekton_pipelines_controller_pipelinerun_duration_seconds_count{namespace="shop",pipeline="build",status="failed"} 1"#,
        ] {
            assert!(text.lines().any(|line| line == expected), "{expected}");
        }
    }
}
