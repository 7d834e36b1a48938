//! The span of a task, and the spans for its waits.

use tenon_engine::{Event, Kind, Time, codes};

use super::attempt::AttemptTrace;
use super::attributes::{RunContext, add_outcome, add_task, add_test_counts, result_name};
use super::gaps::find_gaps;
use super::span::{Interval, Span, shorten};

/// The name of the time between the tasks of a pipeline.
pub(crate) const SCHEDULE_TASKS: &str = "schedule tasks";
/// The maximum number of characters of a matrix value in the name of a span.
const MAX_MATRIX_VALUE_CHARS: usize = 40;
/// The maximum number of changes of the reason for waiting that are recorded for a task.
const MAX_WAITS: usize = 100;

/// The reason for which a run or a task waits from a certain time on.
#[derive(Debug)]
pub(super) struct Wait {
    pub since: Time,
    /// `None` if no event gives a reason.
    reason: Option<String>,
}

impl Wait {
    /// Reads a `run-queued` or `task-queued` event.
    pub fn of(event: &Event) -> Wait {
        Wait { since: event.time, reason: event.reason.clone() }
    }

    fn span_name(&self) -> Option<&'static str> {
        match self.reason.as_deref()? {
            "ConcurrencyLimit" => Some("wait for concurrency group"),
            "CoordinatorMemoryLimit" => Some("wait for memory"),
            codes::CACHE_EQUAL_TASK => Some("wait for identical task"),
            codes::INFRA_NO_STORE => Some("wait for storage"),
            reason if reason.starts_with("Resolving") => Some("wait for remote references"),
            reason if reason.starts_with("quota/") => Some("wait for quota"),
            _ => None,
        }
    }
}

/// Returns the spans for the waiting time `interval` of `parent`, with one span for each reason.
///
/// The first reason applies from the start of `interval`, because it is reported with a delay.
/// `default_name` is used for reasons that have no name of their own.
pub(super) fn wait_spans(
    context: &RunContext,
    parent: &Span,
    interval: Interval,
    waits: &[Wait],
    default_name: &str,
) -> Vec<Span> {
    let is_inside = |wait: &&Wait| (interval.start..interval.end).contains(&wait.since);
    let mut waits: Vec<&Wait> = waits.iter().filter(is_inside).collect();
    waits.dedup_by(|wait, previous| wait.reason == previous.reason);
    let ends = waits.iter().skip(1).map(|wait| wait.since).chain([interval.end]);
    let mut spans = Vec::new();
    let mut start = interval.start;
    for (index, end) in ends.enumerate() {
        if end > start {
            let wait = waits.get(index);
            let name = wait.and_then(|wait| wait.span_name()).unwrap_or(default_name);
            let mut span = context.part(parent, name, Interval { start, end });
            span.add_text("tenon.reason", wait.and_then(|wait| wait.reason.as_ref()));
            spans.push(span);
            start = end;
        }
    }
    spans
}

/// The data about an unfinished task that its spans need.
#[derive(Debug, Default)]
pub(super) struct TaskTrace {
    /// The reasons why the task waited, in chronological order.
    waits: Vec<Wait>,
    /// The times of the ended attempts, or of the ended tasks of a child pipeline.
    children: Vec<Interval>,
    attempt: AttemptTrace,
    is_child_pipeline: bool,
}

impl TaskTrace {
    /// Takes the next event of the task, and returns the spans of steps and attempts that it
    /// completes.
    pub fn add(&mut self, context: &RunContext, event: &Event) -> Vec<Span> {
        // A child pipeline has no attempts, so its events refer to the span of the task.
        if event.placement.is_none()
            && let Some(task_run) = &event.task_run
            && event.span_id == Some(context.id.task_span_id(task_run))
        {
            self.is_child_pipeline = true;
            return Vec::new();
        }
        match event.kind {
            Kind::TaskRetry | Kind::TaskLost | Kind::TaskEnd => {
                let spans = std::mem::take(&mut self.attempt).finish(context, event);
                self.children.extend(spans.first().map(Span::interval));
                spans
            }
            // A custom task waits for its executor during its attempt.
            Kind::TaskQueued if event.placement.is_some() => {
                let is_known = self.waits.last().is_some_and(|last| {
                    let is_current =
                        self.children.last().is_none_or(|ended| ended.end <= last.since);
                    is_current && last.reason == event.reason
                });
                if !is_known && self.waits.len() < MAX_WAITS {
                    self.waits.push(Wait::of(event));
                }
                Vec::new()
            }
            _ => self.attempt.add(context, event).into_iter().collect(),
        }
    }

    pub fn is_child_pipeline(&self) -> bool {
        self.is_child_pipeline
    }

    /// Records the time of an ended task of this child pipeline.
    pub fn add_child(&mut self, interval: Interval) {
        self.children.push(interval);
    }

    /// Returns the span of the task and the spans for its waits. `event` is the task's `task-end`
    /// or `task-skip`.
    pub fn finish(
        mut self,
        context: &RunContext,
        event: &Event,
        task_run: &str,
        parent_id: String,
    ) -> (Span, Vec<Span>) {
        let duration_ms = event.task_duration_ms.or(event.duration_ms).unwrap_or(0);
        let mut interval = Interval::ending_at(event.time, duration_ms);
        // The duration in the event does not include the wait for an identical task.
        if let Some(first) = self.waits.first().map(|wait| wait.since)
            && first < interval.start
        {
            let index = self.waits.partition_point(|wait| wait.since < interval.start);
            if self.waits[index - 1].reason.as_deref() == Some(codes::CACHE_EQUAL_TASK) {
                self.waits.insert(index, Wait { since: interval.start, reason: None });
            }
            interval.start = first;
        }

        let name = span_name(event, task_run);
        let mut span = context.span(context.id.task_span_id(task_run), &name, interval);
        span.parent = Some(parent_id);
        add_task(&mut span, event);
        span.add_text("cicd.pipeline.task.run.result", event.status.map(result_name));
        span.add_text("cicd.pipeline.task.run.url.full", context.task_url(task_run));
        add_outcome(&mut span, event);
        for (name, value) in matrix_values(event) {
            span.add_text(&format!("tenon.matrix.{name}"), Some(value));
        }
        if let Some(cache) = &event.cache {
            span.add_text("tenon.cache.status", Some(cache.status.as_str()));
            span.add_text("tenon.cache.key", cache.key.as_ref());
            span.add_text("tenon.cache.source_run", cache.source_run);
            span.add_text("tenon.cache.miss", cache.miss.as_ref());
            span.add_number("tenon.cache.saved_ms", cache.saved_ms);
        }
        span.add_number("tenon.cache.directories_saved_ms", event.directory_caches_saved_ms);
        add_test_counts(&mut span, event);
        context.add_details(&mut span);

        let gap_name = if self.is_child_pipeline { SCHEDULE_TASKS } else { "wait for agent" };
        let parts = find_gaps(interval, self.children)
            .into_iter()
            .flat_map(|gap| wait_spans(context, &span, gap, &self.waits, gap_name))
            .collect();
        (span, parts)
    }
}

/// Returns the display name or the name of a task. For a matrix, it is followed by the values of
/// the combination, unless the display name already contains them.
fn span_name(event: &Event, task_run: &str) -> String {
    let name = event.display_name.as_deref().or(event.task.as_deref()).unwrap_or(task_run);
    let Some(cell) = &event.matrix else { return name.to_owned() };
    let values: Vec<String> = matrix_values(event).map(|(_, value)| value).collect();
    let is_shown = |value: &String| name.contains(value.as_str());
    let is_long = |value: &String| shorten(value, MAX_MATRIX_VALUE_CHARS) != value;
    if event.display_name.is_some() && !values.is_empty() && values.iter().all(is_shown) {
        name.to_owned()
    } else if values.is_empty() || values.iter().any(is_long) {
        format!("{name} ({} of {})", cell.index + 1, cell.of)
    } else {
        format!("{name} ({})", values.join(", "))
    }
}

/// Returns the params of a matrix combination. Arrays and objects are formatted as JSON.
fn matrix_values(event: &Event) -> impl Iterator<Item = (&String, String)> {
    event.matrix.iter().flat_map(|cell| &cell.params).filter_map(|(name, value)| {
        match serde_json::to_value(value).ok()? {
            serde_json::Value::String(text) => Some((name, text)),
            other => Some((name, other.to_string())),
        }
    })
}
