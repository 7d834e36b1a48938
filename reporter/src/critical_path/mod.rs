//! Finds out where the time of a finished run went.
//!
//! The critical path is the chain of tasks that determined the end of the run: the task that ended
//! last, its dependency that ended last, and so on. Each moment of the run belongs to exactly one
//! segment of this path, so the durations of the segments add up to that of the run.

mod task_timeline;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use task_timeline::TaskTimeline;
use tenon_engine::{Event, Kind, Time};

/// A period of a run in which one activity delayed the end of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PathSegment {
    /// The name of the task, with the params of its matrix combination. Absent if the segment
    /// belongs to the run itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    pub activity: Activity,
    /// The name of the step or image, or the kind of the custom task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A description of the activity for people, such as `step compile`.
    pub description: String,
    /// The time from the first event of the run to the start of the segment, in milliseconds.
    pub after_ms: i64,
    /// The duration of the segment, in milliseconds.
    pub duration_ms: i64,
}

/// The activity of a run during a segment of its critical path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Activity {
    /// The run waited for its concurrency group, or to be released.
    RunQueue,
    /// No task of the path was waiting or running.
    Scheduling,
    /// The task waited for an agent, a quota or an executor.
    TaskQueue,
    /// The agent created the directories and containers of the task.
    Preparation,
    ImagePull,
    WorkspaceRestore,
    Step,
    /// An executor carried out a custom task, such as an approval.
    CustomTask,
    WorkspaceSave,
    ArtifactUpload,
    /// The agent stopped the sidecars and reported the result.
    Completion,
}

impl Activity {
    /// Describes the activity for people. `name` is that of [`PathSegment::name`].
    pub fn describe(self, name: Option<&str>) -> String {
        let text = match self {
            Activity::RunQueue => "wait for the start of the run",
            Activity::Scheduling => "scheduling",
            Activity::TaskQueue => "wait in the queue",
            Activity::Preparation => "prepare the containers",
            Activity::ImagePull => "pull image",
            Activity::WorkspaceRestore => "restore workspaces",
            Activity::Step => "step",
            Activity::CustomTask => "custom task",
            Activity::WorkspaceSave => "save workspaces",
            Activity::ArtifactUpload => "upload artifacts",
            Activity::Completion => "finish the task",
        };
        name.map_or_else(|| text.to_owned(), |name| format!("{text} {name}"))
    }
}

/// The start of an activity, which lasts until the next mark.
#[derive(Clone, Debug)]
struct Mark {
    time: Time,
    activity: Activity,
    name: Option<String>,
}

impl Mark {
    fn new(time: Time, activity: Activity) -> Mark {
        Mark { time, activity, name: None }
    }
}

/// Collects the events of one run, and computes its critical path.
#[derive(Default)]
pub struct CriticalPath {
    run_marks: Vec<Mark>,
    end: Option<Time>,
    /// Whether the events name the dependencies of tasks. Those of older releases do not.
    has_dependencies: bool,
    /// The tasks that have not ended, by the name of their TaskRun.
    running: BTreeMap<String, TaskTimeline>,
    /// The tasks that have ended or were skipped, in the order of their last events.
    ended: Vec<TaskTimeline>,
}

impl CriticalPath {
    /// Adds the next event of the run.
    pub fn add_event(&mut self, event: &Event) {
        match event.kind {
            Kind::RunQueued => self.run_marks.push(Mark::new(event.time, Activity::RunQueue)),
            Kind::RunStart => {
                self.has_dependencies = event.history_name.is_some();
                self.run_marks.push(Mark::new(event.time, Activity::Scheduling));
            }
            Kind::RunEnd => self.end = Some(event.time),
            _ => {
                let Some(key) = event.task_run.as_ref().or(event.task.as_ref()) else { return };
                self.running.entry(key.clone()).or_default().add_event(event);
                if matches!(event.kind, Kind::TaskEnd | Kind::TaskSkip) {
                    self.ended.extend(self.running.remove(key));
                }
            }
        }
    }

    /// Returns the segments of the critical path in chronological order, or none if the run has not
    /// ended.
    pub fn segments(&self) -> Vec<PathSegment> {
        let (Some(first), Some(end)) = (self.run_marks.first(), self.end) else {
            return Vec::new();
        };
        let mut marks: Vec<(Option<&str>, &Mark)> =
            self.run_marks.iter().map(|mark| (None, mark)).collect();
        for task in self.find_path().into_iter().rev() {
            let label =
                |mark: &Mark| (mark.activity != Activity::Scheduling).then_some(&*task.label);
            marks.extend(task.marks.iter().map(|mark| (label(mark), mark)));
        }
        let mut segments: Vec<PathSegment> = Vec::new();
        let mut position = first.time;
        for (index, (task, mark)) in marks.iter().enumerate() {
            // The clocks of agents and coordinators can differ, so marks can be out of order.
            let next = marks.get(index + 1).map_or(end, |(_, next)| next.time.min(end));
            let duration_ms = next.0.saturating_sub(position.0);
            if duration_ms <= 0 {
                continue;
            }
            match segments.last_mut() {
                Some(last)
                    if last.task.as_deref() == *task
                        && last.activity == mark.activity
                        && last.name == mark.name =>
                {
                    last.duration_ms += duration_ms;
                }
                _ => segments.push(PathSegment {
                    task: task.map(str::to_owned),
                    activity: mark.activity,
                    name: mark.name.clone(),
                    description: mark.activity.describe(mark.name.as_deref()),
                    after_ms: position.0.saturating_sub(first.time.0),
                    duration_ms,
                }),
            }
            position = next;
        }
        segments
    }

    /// Returns the tasks of the critical path, beginning with the last one.
    fn find_path(&self) -> Vec<&TaskTimeline> {
        let mut path: Vec<&TaskTimeline> = Vec::new();
        for task in self.ended.iter().rev() {
            let is_on_path = match path.last() {
                // Tasks that never ran get their event at the end of the run, but did not delay it.
                _ if task.marks.is_empty() && (path.is_empty() || !self.has_dependencies) => false,
                None => true,
                Some(next) if !self.has_dependencies => task.end() <= next.start(),
                Some(next) if next.is_finally => !task.is_finally && !task.marks.is_empty(),
                Some(next) => next.after.contains(&task.name),
            };
            if is_on_path {
                path.push(task);
            }
        }
        path
    }
}
