//! Creates spans with the attributes of their run, task and attempt.
//!
//! The names follow OpenTelemetry's semantic conventions for CI/CD and version control. Names that
//! begin with `tenon.` have no counterpart there.

use std::collections::BTreeMap;

use tenon_engine::event::{EventOrigin, Status};
use tenon_engine::{Event, Kind, RunId};

use super::span::{Interval, Span, SpanKind, Value};

/// The maximum number of a run's labels that become attributes. Many backends keep at most 128
/// attributes of a span.
const MAX_LABELS: usize = 64;

/// The values that the spans of one run have in common.
#[derive(Debug)]
pub(super) struct RunContext {
    pub id: RunId,
    /// The name that all runs of the pipeline share.
    pub pipeline: Option<String>,
    pub origin: Option<Box<EventOrigin>>,
    trace_id: String,
    trace_state: Option<String>,
    namespace: Option<String>,
    /// The URL of the run's web page.
    url: Option<String>,
    number: Option<u64>,
    labels: BTreeMap<String, String>,
}

impl RunContext {
    /// Returns `None` if `event` is not part of a trace.
    pub fn new(event: &Event, public_url: Option<&str>) -> Option<RunContext> {
        let id = event.run_id?;
        Some(RunContext {
            id,
            pipeline: event.pipeline_name().map(str::to_owned),
            origin: None,
            trace_id: event.trace_id.clone()?,
            trace_state: event.trace_state.clone(),
            namespace: event.namespace.clone(),
            url: public_url.map(|base| format!("{}/runs/{id}", base.trim_end_matches('/'))),
            number: None,
            labels: BTreeMap::new(),
        })
    }

    /// Takes the values from an event about the run itself, such as `run-start`. The events of
    /// older releases have only some of them.
    pub fn update(&mut self, event: &Event) {
        let pipeline = event.history_name.as_deref().or(event.pipeline_name());
        self.pipeline = pipeline.map(str::to_owned);
        self.origin = event.origin.clone().or(self.origin.take());
        self.url = event.url.clone().or(self.url.take());
        self.number = event.run_number.or(self.number);
        if let Some(labels) = &event.labels {
            let labels = labels.iter().take(MAX_LABELS);
            self.labels = labels.map(|(key, value)| (key.clone(), value.clone())).collect();
        }
    }

    /// Creates a span without a parent, with the attributes that all spans have.
    pub fn span(&self, span_id: String, name: &str, interval: Interval) -> Span {
        let mut span = Span {
            trace_id: self.trace_id.clone(),
            trace_state: self.trace_state.clone(),
            span_id,
            parent: None,
            parent_is_remote: false,
            follows: None,
            kind: SpanKind::Internal,
            name: String::new(),
            start: interval.start,
            end: interval.end,
            attributes: Vec::new(),
            error: None,
        };
        span.set_name(name);
        span.add_text("cicd.pipeline.name", self.pipeline.as_ref());
        span.add_text("cicd.pipeline.run.id", Some(self.id));
        span.add_text("tenon.namespace", self.namespace.as_ref());
        span
    }

    /// Creates a span for a part of `parent` that has no event of its own, such as a wait. It has
    /// the task and the worker of its parent.
    pub fn part(&self, parent: &Span, name: &str, interval: Interval) -> Span {
        let key = format!("{}:{name}:{}:{}", parent.span_id, interval.start.0, interval.end.0);
        self.part_with_key(parent, name, interval, &key)
    }

    /// Like [`RunContext::part`], for parts that can have the same name and time. `key` must be
    /// unique in the run.
    pub fn part_with_key(&self, parent: &Span, name: &str, interval: Interval, key: &str) -> Span {
        // The colon keeps the ID apart from those of tasks, whose names cannot contain one.
        let span_id = self.id.task_span_id(&format!(":{key}"));
        let mut span = self.span(span_id, name, interval.limit_to(parent.interval()));
        span.parent = Some(parent.span_id.clone());
        let is_inherited = |name: &str| {
            matches!(name, "cicd.pipeline.task.name" | "cicd.pipeline.task.run.id")
                || name.starts_with("cicd.worker.")
        };
        let inherited = parent.attributes.iter().filter(|(name, _)| is_inherited(name));
        span.attributes.extend(inherited.cloned());
        span
    }

    /// Adds the URL, the origin and the labels of the run.
    pub fn add_details(&self, span: &mut Span) {
        span.add_text("cicd.pipeline.run.url.full", self.url.as_ref());
        span.add_number("tenon.run_number", self.number);
        if let Some(origin) = &self.origin {
            add_origin(span, origin);
        }
        for (key, value) in &self.labels {
            span.add_text(&format!("tenon.label.{key}"), Some(value));
        }
    }

    /// Returns the URL of a task's web page, which selects the default step.
    pub fn task_url(&self, task_run: &str) -> Option<String> {
        // The name of a task in a child pipeline is a path.
        Some(format!("{}/{}/-", self.url.as_ref()?, task_run.replace('/', "%2F")))
    }
}

fn add_origin(span: &mut Span, origin: &EventOrigin) {
    span.add_text("tenon.trigger", Some(origin.trigger.as_str()));
    span.add_text("tenon.parent_run", origin.parent_run);
    span.add_text("tenon.rerun_of", origin.rerun_of);

    let url = origin.repository_url.as_deref().map(|url| url.trim_end_matches('/'));
    let url = url.map(|url| url.strip_suffix(".git").unwrap_or(url));
    let path = url.and_then(|url| url.split_once("://")?.1.split_once('/'));
    let owner_and_name = path.map(|(_, path)| path.rsplit_once('/').unwrap_or(("", path)));
    let name = owner_and_name.map(|(_, name)| name).or(origin.repository.as_deref());
    let owner = owner_and_name.map(|(owner, _)| owner).filter(|owner| !owner.is_empty());
    span.add_text("vcs.repository.url.full", url);
    span.add_text("vcs.repository.name", name);
    span.add_text("vcs.owner.name", owner);

    let tag = origin.tag.as_ref().map(|tag| (tag, "tag"));
    if let Some((name, kind)) = tag.or(origin.branch.as_ref().map(|branch| (branch, "branch"))) {
        span.add_text("vcs.ref.head.name", Some(name));
        span.add_text("vcs.ref.head.type", Some(kind));
        span.add_text("vcs.ref.type", Some(kind));
    }
    span.add_text("vcs.ref.head.revision", origin.commit.as_ref());
    span.add_text("vcs.change.id", origin.pull_request);
}

/// Adds the reason of the event that ends `span`, and marks the span as failed if necessary.
pub(super) fn add_outcome(span: &mut Span, event: &Event) {
    span.add_text("tenon.reason", event.reason.as_ref());
    if has_failed(event) {
        span.fail(event.reason.as_deref(), event.message.as_deref());
    }
}

pub(super) fn has_failed(event: &Event) -> bool {
    event.kind == Kind::TaskLost
        || matches!(
            event.status,
            Some(Status::Failed | Status::InfraFailed | Status::Timeout | Status::Cancelled)
        )
}

pub(super) fn add_task(span: &mut Span, event: &Event) {
    span.add_text("cicd.pipeline.task.name", event.task.as_ref());
    span.add_text("cicd.pipeline.task.run.id", task_run_name(event));
}

/// Returns the name of the event's TaskRun. A skipped task has none, so its own name is used.
pub(super) fn task_run_name(event: &Event) -> Option<&str> {
    event.task_run.as_deref().or(event.task.as_deref())
}

/// Adds the agent, the number and the resource usage of an attempt or one of its containers.
pub(super) fn add_attempt(span: &mut Span, event: &Event) {
    // The name of an agent is unique in its cluster.
    span.add_text("cicd.worker.id", event.agent.as_ref());
    span.add_text("cicd.worker.name", event.agent.as_ref());
    span.add_number("tenon.attempt", event.attempt);
    span.add_number("tenon.placement", event.placement);
    let Some(usage) = &event.usage else { return };
    if let Some(micros) = usage.cpu_micros {
        let seconds = Value::Decimal(micros as f64 / 1e6);
        span.attributes.push(("tenon.usage.cpu_seconds".to_owned(), seconds));
    }
    span.add_number("tenon.usage.memory_peak_bytes", usage.memory_peak_bytes);
    span.add_number("tenon.usage.io_read_bytes", usage.io_read_bytes);
    span.add_number("tenon.usage.io_write_bytes", usage.io_write_bytes);
}

pub(super) fn add_test_counts(span: &mut Span, event: &Event) {
    let Some(tests) = &event.tests else { return };
    span.add_number("tenon.tests.passed", Some(tests.passed));
    span.add_number("tenon.tests.failed", Some(tests.failed));
    span.add_number("tenon.tests.skipped", Some(tests.skipped));
}

/// Adds the hosts that an attempt has tried to reach, each list separated by commas.
pub(super) fn add_hosts(span: &mut Span, event: &Event) {
    let Some(hosts) = &event.hosts else { return };
    let refused: Vec<&str> = hosts.refused.iter().map(|refused| refused.host.as_str()).collect();
    for (name, list) in [("contacted", hosts.contacted.join(",")), ("refused", refused.join(","))] {
        span.add_text(&format!("tenon.hosts.{name}"), Some(list).filter(|list| !list.is_empty()));
    }
}

/// Returns the name of a status in OpenTelemetry's semantic conventions.
pub(super) fn result_name(status: Status) -> &'static str {
    match status {
        Status::Succeeded => "success",
        Status::Failed => "failure",
        Status::InfraFailed => "error",
        Status::Skipped | Status::NotRun => "skip",
        Status::Timeout => "timeout",
        Status::Cancelled => "cancellation",
    }
}
