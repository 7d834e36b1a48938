//! Converts events to OpenTelemetry spans. The span of a run contains those of its tasks, which
//! contain those of the attempts and steps.
//!
//! An event that ends something contains all data for its span, such as the duration and the IDs. A
//! span therefore only depends on a single event. Every reader of the event log creates the same
//! spans with the same IDs, also after a failover. The names of the attributes follow
//! OpenTelemetry's semantic conventions for CI/CD where possible.

use tenon_engine::event::Status;
use tenon_engine::{AttemptId, Event, Kind, Time};

/// A span in the trace of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    /// The ID of the trace, with 32 hexadecimal digits.
    pub trace_id: String,
    /// The ID of the span, with 16 hexadecimal digits.
    pub span_id: String,
    /// The ID of the parent span.
    pub parent: Option<String>,
    /// Whether the parent span belongs to another program.
    pub parent_is_remote: bool,
    /// The span ID of the previous execution of this attempt, if that execution was lost with its
    /// agent.
    pub follows: Option<String>,
    /// The name that is displayed in the trace.
    pub name: String,
    pub start: Time,
    pub end: Time,
    /// The attributes with their names.
    pub attributes: Vec<(String, Value)>,
    /// The error message, or `None` if there was no error.
    pub error: Option<String>,
}

/// The value of a span attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Text(String),
    /// A whole number.
    Number(i64),
    /// A number with decimal places.
    Decimal(f64),
}

/// Returns the trace spans that `event` completes. The result is empty if there are none or if the
/// submitter disabled recording for the trace.
pub fn spans_of_event(event: &Event) -> Vec<Span> {
    if event.trace_flags.is_some() {
        return Vec::new();
    }
    let span = match event.kind {
        Kind::RunEnd => run_span(event),
        Kind::TaskEnd | Kind::TaskRetry => {
            let task = task_span(event).filter(|_| event.kind == Kind::TaskEnd);
            return task
                .into_iter()
                .chain(attempt_span(event))
                .chain(preparation_spans(event))
                .collect();
        }
        Kind::TaskLost => attempt_span(event),
        Kind::TaskSkip => skipped_task_span(event),
        Kind::StepEnd if event.status != Some(Status::NotRun) => container_span(event, "step"),
        Kind::SidecarEnd => container_span(event, "sidecar"),
        _ => None,
    };
    span.into_iter().collect()
}

fn run_span(event: &Event) -> Option<Span> {
    let name = pipeline_name(event);
    let mut span = Span::new(event, event.span_id.clone()?, event.duration_ms)?;
    span.name = name.cloned().unwrap_or_else(|| "run".to_owned());
    span.parent = event.parent_span_id.clone();
    span.parent_is_remote = span.parent.is_some();
    span.add_text("cicd.pipeline.name", name);
    span.add_text("tenon.pipeline_run", event.pipeline_run.as_ref());
    span.add_text("cicd.pipeline.result", event.status.map(result_name));
    Some(span)
}

/// Returns the name of the Pipeline, or of the run if the Pipeline is embedded. For a TaskRun,
/// returns the name of the Task.
pub(crate) fn pipeline_name(event: &Event) -> Option<&String> {
    event.pipeline.as_ref().or(event.pipeline_run.as_ref()).or(event.task.as_ref())
}

fn task_span(event: &Event) -> Option<Span> {
    let run = event.run_id?;
    let task_run = event.task_run.as_ref()?;
    let duration = event.task_duration_ms.or(event.duration_ms);
    let mut span = Span::new(event, run.task_span_id(task_run), duration)?;
    span.name = event.task.clone().unwrap_or_else(|| task_run.clone());
    span.parent = Some(run.span_id());
    span.add_task(event);
    span.add_text("cicd.pipeline.task.run.result", event.status.map(result_name));
    span.add_matrix_params(event);
    Some(span)
}

fn attempt_span(event: &Event) -> Option<Span> {
    let id = attempt_id(event)?;
    // An attempt that was never assigned to an agent has no duration.
    event.agent.as_ref()?;
    let mut span = Span::new(event, id.span_id(), event.duration_ms)?;
    span.name = format!("attempt {}", id.attempt);
    span.parent = Some(id.run.task_span_id(&id.task_run));
    span.follows = (id.placement > 1)
        .then(|| AttemptId { placement: id.placement - 1, ..id.clone() }.span_id());
    span.add_task(event);
    span.add_attempt(event);
    if event.kind != Kind::TaskEnd && span.error.is_none() {
        span.error = Some(event.message.clone().unwrap_or_default());
    }
    Some(span)
}

/// Returns a span for the preparation before the first step, and a child span for each pulled
/// image.
fn preparation_spans(event: &Event) -> Vec<Span> {
    let (Some(prepared), Some(id)) = (&event.prepared, attempt_id(event)) else {
        return Vec::new();
    };
    let began = event.time.plus_millis(-event.duration_ms.unwrap_or(0));
    let part = |name: &str, after_ms: i64, duration_ms: i64| {
        let mut span = Span::new(event, id.container_span_id(name), None)?;
        span.attributes.retain(|(name, _)| name != "tenon.reason" && name != "error.type");
        (span.name, span.error) = (name.to_owned(), None);
        // The clocks of the agent and the coordinator can differ. No part may exceed the time of
        // the attempt.
        span.start = event.time.min(began.plus_millis(after_ms));
        span.end = event.time.min(span.start.plus_millis(duration_ms));
        span.add_task(event);
        span.add_text("cicd.worker.name", event.agent.as_ref());
        Some(span)
    };
    let whole = part("prepare", 0, prepared.duration_ms).map(|mut span| {
        span.parent = Some(id.span_id());
        span
    });
    let pulls = prepared.pulls.iter().filter_map(|pull| {
        let mut span = part(&format!("pull {}", pull.image), pull.after_ms, pull.duration_ms)?;
        span.parent = Some(id.container_span_id("prepare"));
        span.add_text("container.image.name", Some(&pull.image));
        Some(span)
    });
    whole.into_iter().chain(pulls).collect()
}

/// Returns a span without duration for a skipped task, so that it is visible in the trace.
fn skipped_task_span(event: &Event) -> Option<Span> {
    let run = event.run_id?;
    let task = event.task.as_ref()?;
    let name = event.task_run.as_ref().unwrap_or(task);
    let mut span = Span::new(event, run.task_span_id(name), None)?;
    (span.name, span.parent) = (task.clone(), Some(run.span_id()));
    span.add_task(event);
    span.add_text("cicd.pipeline.task.run.result", event.status.map(result_name));
    span.add_matrix_params(event);
    Some(span)
}

fn container_span(event: &Event, kind: &str) -> Option<Span> {
    let id = attempt_id(event)?;
    let name = event.step.as_ref()?;
    let mut span = Span::new(event, event.span_id.clone()?, event.duration_ms)?;
    span.name.clone_from(name);
    span.parent = Some(id.span_id());
    span.add_task(event);
    span.add_attempt(event);
    span.add_text(&format!("tenon.{kind}"), Some(name));
    if let Some(code) = event.exit_code {
        span.attributes.push(("process.exit.code".to_owned(), Value::Number(code.into())));
    }
    Some(span)
}

fn attempt_id(event: &Event) -> Option<AttemptId> {
    Some(AttemptId {
        run: event.run_id?,
        task_run: event.task_run.clone()?,
        attempt: event.attempt?,
        placement: event.placement?,
    })
}

/// Returns the name of a status in OpenTelemetry's semantic conventions.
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

impl Span {
    fn new(event: &Event, span_id: String, duration_ms: Option<i64>) -> Option<Span> {
        let failed = matches!(
            event.status,
            Some(Status::Failed | Status::InfraFailed | Status::Timeout | Status::Cancelled)
        );
        let message = event.message.as_ref().or(event.reason.as_ref());
        let mut span = Span {
            trace_id: event.trace_id.clone()?,
            span_id,
            parent: None,
            parent_is_remote: false,
            follows: None,
            name: String::new(),
            start: event.time.plus_millis(-duration_ms.unwrap_or(0)),
            end: event.time,
            attributes: Vec::new(),
            error: failed.then(|| message.cloned().unwrap_or_default()),
        };
        span.add_text("cicd.pipeline.run.id", event.run_id);
        span.add_text("tenon.namespace", event.namespace.as_ref());
        span.add_text("tenon.reason", event.reason.as_ref());
        if failed || matches!(event.kind, Kind::TaskLost) {
            span.add_text("error.type", event.reason.as_ref());
        }
        Some(span)
    }

    fn add_task(&mut self, event: &Event) {
        self.add_text("cicd.pipeline.task.name", event.task.as_ref());
        self.add_text("cicd.pipeline.task.run.id", event.task_run.as_ref());
    }

    /// Adds the parameters of a matrix combination as attributes.
    fn add_matrix_params(&mut self, event: &Event) {
        for (name, value) in event.matrix.iter().flat_map(|cell| &cell.params) {
            let value = match serde_json::to_value(value) {
                Ok(serde_json::Value::String(text)) => text,
                Ok(other) => other.to_string(),
                Err(_) => continue,
            };
            self.add_text(&format!("tenon.matrix.{name}"), Some(value));
        }
    }

    fn add_attempt(&mut self, event: &Event) {
        self.add_text("cicd.worker.name", event.agent.as_ref());
        let numbers = [("tenon.attempt", event.attempt), ("tenon.placement", event.placement)];
        for (name, number) in numbers {
            let number = number.map(|number| (name.to_owned(), Value::Number(number.into())));
            self.attributes.extend(number);
        }
        let Some(usage) = &event.usage else { return };
        if let Some(micros) = usage.cpu_micros {
            let seconds = Value::Decimal(micros as f64 / 1e6);
            self.attributes.push(("tenon.usage.cpu_seconds".to_owned(), seconds));
        }
        let bytes = [
            ("tenon.usage.memory_peak_bytes", usage.memory_peak_bytes),
            ("tenon.usage.io_read_bytes", usage.io_read_bytes),
            ("tenon.usage.io_write_bytes", usage.io_write_bytes),
        ];
        for (name, bytes) in bytes {
            let bytes = bytes.and_then(|bytes| i64::try_from(bytes).ok());
            let known = bytes.map(|bytes| (name.to_owned(), Value::Number(bytes)));
            self.attributes.extend(known);
        }
    }

    fn add_text(&mut self, name: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.attributes.push((name.to_owned(), Value::Text(value.to_string())));
        }
    }
}

#[cfg(test)]
mod tests;
