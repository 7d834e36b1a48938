//! Finds out where the time of a finished run went.
//!
//! The critical path is the chain of tasks that determined the end of the run: the task that ended
//! last, its dependency that ended last, and so on. Its segments are the innermost spans of these
//! tasks and of the run's own waits, so they have the same names as in a trace. Each moment of the
//! run belongs to exactly one segment.

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use schemars::JsonSchema;
use serde::Serialize;
use tenon_engine::{Event, Kind, Time};

use crate::pretty::label;
use crate::spans::{RunTrace, SCHEDULE_TASKS, Span, SpanKind};

/// The maximum number of characters of a task's label, which each of its segments repeats.
const MAX_LABEL_CHARS: usize = 200;

/// A period of a run in which one activity delayed the end of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PathSegment {
    /// The name of the task, with the params of its matrix combination. Absent if the segment
    /// belongs to the run itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The number of the attempt, starting at 1. Absent if the task was not retried, and for the
    /// waits before and between its attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// `step NAME`, or the name of another span of the run's trace, such as `wait for agent`.
    pub activity: String,
    /// The time from the start of the first segment to the start of this one, in milliseconds.
    pub after_ms: i64,
    /// The duration of the segment, in milliseconds.
    pub duration_ms: i64,
}

/// The data of a span that the path needs.
struct Node {
    id: String,
    activity: String,
    start: Time,
    end: Time,
    /// Set for the parts of an attempt.
    attempt: Option<u32>,
    /// Set for the span of a task.
    task: Option<Task>,
}

struct Task {
    name: String,
    /// The name with the params of the matrix combination.
    label: String,
    after: Vec<String>,
    is_finally: bool,
    is_skipped: bool,
    is_retried: bool,
}

/// The start of an activity, which lasts until the next mark.
struct Mark<'a> {
    time: Time,
    task: Option<&'a Task>,
    attempt: Option<u32>,
    activity: &'a str,
}

/// Collects the events of one run, and computes its critical path.
#[derive(Default)]
pub struct CriticalPath {
    trace: RunTrace,
    /// Whether the events name the dependencies of tasks. Those of older releases do not.
    has_dependencies: bool,
    /// The span of the run, after it has ended.
    run: Option<Node>,
    /// The spans by the ID of their parent, in the order of their last events.
    children: HashMap<String, Vec<Node>>,
}

impl CriticalPath {
    /// Adds the next event of the run.
    pub fn add_event(&mut self, event: &Event) {
        self.has_dependencies |= event.history_name.is_some();
        // Sampling only concerns the export of spans.
        let unsampled = event.trace_flags.as_ref();
        let sampled = unsampled.map(|_| Event { trace_flags: None, ..event.clone() });
        let spans = self.trace.add(sampled.as_ref().unwrap_or(event));
        // Sidecars run beside the steps.
        if event.kind == Kind::SidecarEnd {
            return;
        }
        let task_span = find_task_span_id(event);
        for Span { span_id: id, parent, kind, name, start, end, .. } in spans {
            let activity = if event.kind == Kind::StepEnd { format!("step {name}") } else { name };
            let task = (Some(&id) == task_span.as_ref()).then(|| Task::from_end(event));
            // The last event of a task also completes the waits before its earlier attempts.
            let attempt = event.attempt.filter(|_| task.is_none() && parent != task_span);
            let node = Node { id, activity, start, end, attempt, task };
            match parent.filter(|_| kind != SpanKind::Server) {
                Some(parent) => self.children.entry(parent).or_default().push(node),
                None => self.run = Some(node),
            }
        }
    }

    /// Returns the segments of the critical path in chronological order, or none if the run has not
    /// ended.
    pub fn segments(&self) -> Vec<PathSegment> {
        let Some(run) = &self.run else { return Vec::new() };
        let mut marks = Vec::new();
        self.add_marks(run, None, (run.start, run.end), &mut marks);
        let ends = marks.iter().skip(1).map(|mark| mark.time).chain([run.end]);
        let mut segments: Vec<PathSegment> = Vec::new();
        let mut position = run.start;
        for (mark, end) in marks.iter().zip(ends) {
            // Spans can overlap, for example if images are pulled in parallel.
            if end <= position {
                continue;
            }
            let duration_ms = end.0 - position.0;
            let task = mark.task.map(|task| task.label.as_str());
            let attempt = mark.attempt.filter(|_| mark.task.is_some_and(|task| task.is_retried));
            match segments.last_mut() {
                Some(last)
                    if last.task.as_deref() == task
                        && last.attempt == attempt
                        && last.activity == mark.activity =>
                {
                    last.duration_ms += duration_ms;
                }
                _ => segments.push(PathSegment {
                    task: task.map(str::to_owned),
                    attempt,
                    activity: mark.activity.to_owned(),
                    after_ms: position.0 - run.start.0,
                    duration_ms,
                }),
            }
            position = end;
        }
        segments
    }

    /// Adds the marks for a span. `bounds` is the time of its parent, because the clocks of agents
    /// and coordinators can differ.
    fn add_marks<'a>(
        &'a self,
        node: &'a Node,
        task: Option<&'a Task>,
        bounds: (Time, Time),
        marks: &mut Vec<Mark<'a>>,
    ) {
        let [start, end] = [node.start, node.end].map(|time| time.max(bounds.0).min(bounds.1));
        let own_task = node.task.as_ref().or(task);
        let children = self.children.get(&node.id).map_or(&[][..], Vec::as_slice);
        let mut parts = self.find_path(children);
        parts.extend(children.iter().filter(|child| child.task.is_none()));
        parts.retain(|part| part.start < part.end);
        parts.sort_by_key(|part| part.start);
        if parts.is_empty() {
            marks.push(Mark {
                time: start,
                task: own_task,
                attempt: node.attempt,
                activity: &node.activity,
            });
        }
        for part in parts {
            self.add_marks(part, own_task, (start, end), marks);
        }
        if node.task.is_some() {
            marks.push(Mark { time: end, task, attempt: None, activity: SCHEDULE_TASKS });
        }
    }

    /// Returns the tasks among `nodes` that are on the critical path, beginning with the last one.
    fn find_path<'a>(&self, nodes: &'a [Node]) -> Vec<&'a Node> {
        let mut path: Vec<(&Node, &Task)> = Vec::new();
        for (node, task) in nodes.iter().rev().filter_map(|node| Some((node, node.task.as_ref()?)))
        {
            let is_on_path = match path.last() {
                // Tasks that never ran get their event at the end of the run, but did not delay it.
                None => !task.is_skipped,
                Some((next, _)) if !self.has_dependencies => {
                    !task.is_skipped && node.end <= next.start
                }
                Some((_, next)) if next.is_finally => !task.is_finally && !task.is_skipped,
                Some((_, next)) => next.after.contains(&task.name),
            };
            if is_on_path {
                path.push((node, task));
            }
        }
        path.into_iter().map(|(node, _)| node).collect()
    }
}

impl Task {
    /// Reads a `task-end` or `task-skip` event.
    fn from_end(event: &Event) -> Task {
        let name = event.task.clone().unwrap_or_default();
        let full_label = label(&name, event.matrix.as_ref(), usize::MAX);
        let label = match full_label.char_indices().nth(MAX_LABEL_CHARS) {
            Some((end, _)) => format!("{}…", &full_label[..end]),
            None => full_label,
        };
        Task {
            label,
            name,
            after: event.after.clone(),
            is_finally: event.finally,
            is_skipped: event.kind == Kind::TaskSkip,
            is_retried: event.attempt.is_some_and(|attempt| attempt > 1),
        }
    }
}

/// Returns the ID of the task's span if `event` ends or skips a task.
fn find_task_span_id(event: &Event) -> Option<String> {
    let name = event.task_run.as_ref().or(event.task.as_ref())?;
    let run = event.run_id.filter(|_| matches!(event.kind, Kind::TaskEnd | Kind::TaskSkip))?;
    Some(run.task_span_id(name))
}
