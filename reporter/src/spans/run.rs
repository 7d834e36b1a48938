//! The trace of one run: its own span, its waits, and the state of its unfinished tasks.

use std::collections::BTreeMap;

use tenon_engine::{Event, Kind, Time};

use super::attributes::{RunContext, add_outcome, result_name, task_run_name};
use super::gaps::find_gaps;
use super::span::{Interval, Span, SpanKind};
use super::task::{SCHEDULE_TASKS, TaskTrace, Wait, wait_spans};

/// The action in the name of a run's span, as defined by the semantic conventions.
const ACTION: &str = "RUN";
/// The longest time between the last fetch of a remote reference and the first event of the run for
/// which the fetches count as part of the run, in milliseconds. The client reports these times.
const MAX_SUBMIT_MS: i64 = 60_000;

/// Creates the spans of one run from its events.
#[derive(Debug, Default)]
pub struct RunTrace {
    public_url: Option<String>,
    /// `None` until the first event arrives.
    context: Option<RunContext>,
    /// The reasons why the run could not start, in chronological order.
    waits: Vec<Wait>,
    /// The `resolver-end` events.
    fetches: Vec<Event>,
    /// The tasks that have not ended, by the name of their TaskRun.
    tasks: BTreeMap<String, TaskTrace>,
    /// The TaskRun names of the running child pipelines, by the name of their task.
    child_pipelines: BTreeMap<String, String>,
    /// The times of the ended tasks that are not part of a child pipeline.
    ended_tasks: Vec<Interval>,
}

impl RunTrace {
    /// `public_url` is the address of the cluster's web page, or `None` for a local run.
    pub fn new(public_url: Option<String>) -> RunTrace {
        RunTrace { public_url, ..RunTrace::default() }
    }

    /// Takes the next event of the run, and returns the spans that it completes. Log lines may be
    /// left out. The result is always empty if the submitter does not record the trace.
    pub fn add(&mut self, event: &Event) -> Vec<Span> {
        if event.trace_flags.is_some() {
            return Vec::new();
        }
        if self.context.is_none() {
            self.context = RunContext::new(event, self.public_url.as_deref());
        }
        let Some(context) = &mut self.context else { return Vec::new() };
        match event.kind {
            Kind::RunQueued => {
                context.update(event);
                self.waits.push(Wait::of(event));
            }
            Kind::RunStart => context.update(event),
            Kind::RunEnd => {
                context.update(event);
                return self.run_spans(event).unwrap_or_default();
            }
            Kind::ResolverEnd => self.fetches.push(event.clone()),
            Kind::StepLog | Kind::SidecarLog => {}
            _ => return self.add_task_event(event).unwrap_or_default(),
        }
        Vec::new()
    }

    fn add_task_event(&mut self, event: &Event) -> Option<Vec<Span>> {
        let context = self.context.as_ref()?;
        let (task, task_run) = (event.task.as_ref()?, task_run_name(event)?);
        let trace = self.tasks.entry(task_run.to_owned()).or_default();
        let mut spans = trace.add(context, event);
        if trace.is_child_pipeline() {
            self.child_pipelines.insert(task.clone(), task_run.to_owned());
        }
        if !matches!(event.kind, Kind::TaskEnd | Kind::TaskSkip) {
            return Some(spans);
        }

        let trace = self.tasks.remove(task_run)?;
        self.child_pipelines.remove(task);
        // The tasks of a child pipeline have names such as `parent/task`.
        let parent = task.rsplit_once('/').and_then(|(path, _)| self.child_pipelines.get(path));
        let parent_id = parent.map_or(context.id.span_id(), |name| context.id.task_span_id(name));
        let (span, parts) = trace.finish(context, event, task_run, parent_id);
        match parent.and_then(|name| self.tasks.get_mut(name)) {
            Some(parent) => parent.add_child(span.interval()),
            None => self.ended_tasks.push(span.interval()),
        }
        spans.push(span);
        spans.extend(parts);
        Some(spans)
    }

    /// Returns the span of the run, and spans for the times in which none of its tasks existed.
    fn run_spans(&self, event: &Event) -> Option<Vec<Span>> {
        let context = self.context.as_ref()?;
        let executed = Interval::ending_at(event.time, event.duration_ms.unwrap_or(0));
        let accepted = self.waits.first().map_or(executed.start, |wait| wait.since);
        let accepted = accepted.min(executed.start);
        let fetches = self.own_fetches(context, accepted);
        let start = fetches.iter().map(|(interval, _)| interval.start).fold(accepted, Time::min);

        let name =
            context.pipeline.as_ref().map_or(ACTION.to_owned(), |name| format!("{ACTION} {name}"));
        let mut run = context.span(context.id.span_id(), &name, Interval { start, ..executed });
        run.kind = SpanKind::Server;
        run.parent.clone_from(&event.parent_span_id);
        let is_nested = context.origin.as_ref().is_some_and(|origin| origin.parent_run.is_some());
        run.parent_is_remote = run.parent.is_some() && !is_nested;
        run.add_text("cicd.pipeline.action.name", Some(ACTION));
        run.add_text("cicd.pipeline.result", event.status.map(result_name));
        run.add_text("tenon.pipeline_run", event.pipeline_run.as_ref());
        run.add_text("tenon.display_name", event.display_name.as_ref());
        add_outcome(&mut run, event);
        if let Some(cancellation) = &event.cancellation {
            run.add_text("tenon.cancellation.cause", Some(cancellation.cause.as_str()));
            run.add_text("tenon.cancellation.by", cancellation.by.as_ref());
            run.add_text("tenon.cancellation.message", Some(cancellation.reason()));
            run.add_text("tenon.cancellation.replaced_by", cancellation.replaced_by);
        }
        context.add_details(&mut run);

        let mut parts = Vec::new();
        for (interval, fetch) in &fetches {
            let key = format!("fetch:{}", parts.len());
            let mut span = context.part_with_key(&run, "fetch reference", *interval, &key);
            add_outcome(&mut span, fetch);
            // The message of a failed fetch is its error.
            let reference = fetch.message.as_ref().filter(|_| span.error.is_none());
            span.add_text("tenon.reference", reference);
            parts.push(span);
        }
        let submitted = Interval { start, end: accepted };
        for gap in find_gaps(submitted, fetches.iter().map(|(interval, _)| *interval)) {
            parts.push(context.part(&run, "submit", gap));
        }
        let queued = Interval { start: accepted, end: executed.start };
        parts.extend(wait_spans(context, &run, queued, &self.waits, "wait for start"));
        for gap in find_gaps(executed, self.ended_tasks.iter().copied()) {
            parts.push(context.part(&run, SCHEDULE_TASKS, gap));
        }
        parts.insert(0, run);
        Some(parts)
    }

    /// Returns the fetches of remote references that were made for this run. A rerun or a nested
    /// run also repeats the events of the fetches that it has inherited.
    fn own_fetches(&self, context: &RunContext, accepted: Time) -> Vec<(Interval, &Event)> {
        let inherits = context
            .origin
            .as_ref()
            .is_some_and(|origin| origin.rerun_of.is_some() || origin.parent_run.is_some());
        let interval =
            |fetch: &Event| Interval::ending_at(fetch.time, fetch.duration_ms.unwrap_or(0));
        let mut fetches: Vec<_> =
            self.fetches.iter().map(|fetch| (interval(fetch), fetch)).collect();
        let is_recent = |time: Time| time >= accepted.plus_millis(-MAX_SUBMIT_MS);
        if inherits || !self.fetches.iter().any(|fetch| is_recent(fetch.time)) {
            fetches.retain(|(interval, _)| interval.start >= accepted);
        }
        fetches
    }
}
