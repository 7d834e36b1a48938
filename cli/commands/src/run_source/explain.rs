//! Explains what each task of a run is doing or waiting for, or how it ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use tenon_engine::directory_cache::DirectoryCacheUse;
use tenon_engine::event::{MatrixCell, Status};
use tenon_engine::plan::QUOTA_REASON_PREFIX;
use tenon_engine::run_warnings::RunWarning;
use tenon_engine::wording::describe;
use tenon_engine::{Event, Kind};
use tenon_process::exit::Failure;
use tenon_process::terminal;
use tenon_proto::control::v1::{LogLine, LogMarksRequest, Run, TaskExplanation};
use tenon_reporter::critical_path::{CriticalPath, PathSegment};
use tenon_reporter::filter::Filter;
use tenon_reporter::pretty::{
    directory_lines, label, miss_line, remove_control_characters, slow_pulls, status_words,
};
use tenon_tekton::graph::Graph;
use tenon_tekton::v1::PipelineSpec;

use super::{EventQuery, RunSource};
use crate::output::format_table;
use crate::task_names::TASK_EVENT_KINDS;

/// The maximum number of failed tasks for which the output includes lines of their log.
const MAX_EXCERPTS: usize = 10;

/// Explains what a run and each of its tasks are doing or waiting for, or how they ended.
pub struct RunExplanation {
    pub run: Run,
    pub why: String,
    /// Whether the run waits until a user releases it. Other pending runs start automatically.
    pub needs_release: bool,
    /// The tasks of the run. A task with a matrix has one entry for each of its rows.
    pub tasks: Vec<TaskState>,
    /// The segments of the run's critical path. Empty until the run has ended.
    pub critical_path: Vec<PathSegment>,
}

/// Explains what a task is doing or waiting for, or how it ended.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TaskState {
    /// The part of the explanation that the control API also returns.
    #[serde(flatten)]
    pub explanation: TaskExplanation,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matrix: Option<MatrixCell>,
    /// The name of the step that caused the task's latest attempt to fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_step: Option<String>,
    /// Details about the end of the failed step, such as the signal that has killed it.
    #[serde(skip)]
    pub step_message: Option<String>,
    /// The lines of the failed step's log that most likely show why it has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excerpt: Vec<LogLine>,
    /// The warnings about all attempts of the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    #[serde(flatten)]
    pub caches: TaskCaches,
    /// `explanation.why` in Tenon's words, if the events of the task explain its current state.
    #[serde(skip)]
    described_why: Option<String>,
}

impl TaskState {
    /// Returns the explanation for people.
    pub fn shown_why(&self) -> &str {
        self.described_why.as_deref().unwrap_or(&self.explanation.why)
    }

    fn warning_lines(&self) -> impl Iterator<Item = String> {
        self.warnings.iter().map(|text| remove_control_characters(text, false).into_owned())
    }
}

/// How the last attempt of a finished task has used the caches.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskCaches {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    directory_caches: Vec<DirectoryCacheUse>,
    #[serde(skip_serializing_if = "Option::is_none")]
    directory_caches_saved_ms: Option<i64>,
    /// The reasons why the task has not used a cached result, and why its own is not cached.
    #[serde(skip)]
    result_lines: Vec<String>,
    #[serde(skip)]
    directory_lines: Vec<String>,
}

impl TaskCaches {
    /// Reads the event `task-end`.
    fn from_event(event: &Event) -> TaskCaches {
        let why = event.cache.as_ref().and_then(|cache| cache.message.as_ref());
        let uncached =
            why.map(|why| format!("not cached: {}", remove_control_characters(why, false)));
        TaskCaches {
            directory_caches: event.directory_caches.clone(),
            directory_caches_saved_ms: event.directory_caches_saved_ms,
            result_lines: miss_line(event).into_iter().chain(uncached).collect(),
            directory_lines: directory_lines(event),
        }
    }
}

impl fmt::Display for RunExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = if self.why == describe_end(&self.run) {
            describe(&self.run.reason, &self.run.message)
        } else {
            self.why.clone()
        };
        if !why.is_empty() {
            f.write_str(&terminal::indent_text(&why, 0))?;
        }
        if self.needs_release {
            writeln!(f, "tenon runs release {}", self.run.argument())?;
        }
        if self.tasks.is_empty() {
            return Ok(());
        }
        let rows: Vec<[String; 3]> = self.tasks.iter().map(|task| self.row(task)).collect();
        let table = format_table(&["TASK", "STATE", "AGENT"], &rows);
        let mut lines = table.lines();
        writeln!(f, "{}", lines.next().unwrap_or_default())?;
        for (line, task) in lines.zip(&self.tasks) {
            write!(f, "{line}\n{}", terminal::indent_text(task.shown_why(), 4))?;
            for line in task.warning_lines().chain(task.caches.directory_lines.iter().cloned()) {
                f.write_str(&terminal::indent_text(&line, 4))?;
            }
            if !task.excerpt.is_empty() {
                writeln!(
                    f,
                    "    log of step {}:",
                    task.failed_step.as_deref().unwrap_or_default()
                )?;
            }
            for line in &task.excerpt {
                writeln!(f, "      {}", remove_control_characters(&line.text, false))?;
            }
        }
        Ok(())
    }
}

impl RunExplanation {
    /// Adds lines from the logs of failed steps that show why they have failed.
    pub fn add_excerpts(&mut self, runs: &dyn RunSource) {
        let has_failed = |task: &&mut TaskState| {
            matches!(task.status, Some(Status::Failed | Status::Timeout | Status::InfraFailed))
        };
        for task in self.tasks.iter_mut().filter(has_failed).take(MAX_EXCERPTS) {
            let Some(step) = &task.failed_step else { continue };
            let request = LogMarksRequest {
                run: self.run.id.clone(),
                task: task.explanation.task_run.clone(),
                step: step.clone(),
                attempt: task.explanation.attempt,
                ..LogMarksRequest::default()
            };
            // The explanation is also useful without the log, which may already be deleted.
            task.excerpt = runs.mark_log(request).map(|marks| marks.excerpt).unwrap_or_default();
        }
    }

    fn row(&self, task: &TaskState) -> [String; 3] {
        let explanation = &task.explanation;
        // Before the rows of a matrix have started, only the names of their TaskRuns are known.
        let rows = self.tasks.iter().filter(|it| it.explanation.task == explanation.task).count();
        let name = match &task.matrix {
            None if rows > 1 => explanation.task_run.clone(),
            matrix => label(&explanation.task, matrix.as_ref(), terminal::size().columns),
        };
        let state = match task.status {
            Some(status) if explanation.state == "ended" => status_words(status).1,
            _ => &explanation.state,
        };
        [name, state.to_owned(), explanation.agent.clone()]
    }
}

/// The state of each task in a run, as far as the events of the run show it.
#[derive(Default)]
pub struct TaskHistory {
    tasks: Vec<TaskState>,
    by_name: BTreeMap<String, usize>,
    /// The reason in the latest `run-queued` event.
    pub queued_reason: Option<String>,
    pub critical_path: CriticalPath,
    /// The warnings in `run-start`.
    run_warnings: Vec<RunWarning>,
}

impl TaskHistory {
    /// Reads the existing events of a run, and returns the state of each task.
    pub fn load(runs: &dyn RunSource, run: &Run) -> Result<TaskHistory, Failure> {
        let kinds =
            [&TASK_EVENT_KINDS[..], &[Kind::RunQueued, Kind::RunStart, Kind::RunEnd]].concat();
        let filter = Filter { kinds, ..Filter::default() };
        let mut history = TaskHistory::default();
        runs.events(&EventQuery { filter, ..EventQuery::of(run) })?.each(|stored| {
            // Events from a newer release may be unreadable, and are ignored.
            let _ = stored.event().map(|event| history.add_event(&event));
        })?;
        Ok(history)
    }

    fn add_event(&mut self, event: &Event) {
        self.critical_path.add_event(event);
        match event.kind {
            Kind::RunQueued => return self.queued_reason.clone_from(&event.reason),
            Kind::RunStart => return self.run_warnings.clone_from(&event.warnings),
            Kind::RunEnd => return,
            _ => {}
        }
        let Some(task) = event.task.clone() else { return };
        let task_run = event.task_run.clone().unwrap_or_default();
        let key = if task_run.is_empty() { task.clone() } else { task_run.clone() };
        let index = *self.by_name.entry(key).or_insert_with(|| {
            let explanation = TaskExplanation { task, task_run, ..TaskExplanation::default() };
            self.tasks.push(TaskState { explanation, ..TaskState::default() });
            self.tasks.len() - 1
        });
        let task = &mut self.tasks[index];
        // A warning does not change the state, and can follow the end of its task.
        if let Some(warning) = event.warning_lines().pop() {
            if !task.warnings.contains(&warning) {
                task.warnings.push(warning);
            }
            return;
        }
        task.status = event.status.filter(|_| matches!(event.kind, Kind::TaskEnd | Kind::TaskSkip));
        if event.matrix.is_some() {
            task.matrix.clone_from(&event.matrix);
        }
        match event.kind {
            Kind::StepEnd if is_fatal(event) && task.failed_step.is_none() => {
                task.failed_step.clone_from(&event.step);
                task.step_message.clone_from(&event.message);
            }
            Kind::TaskStart => (task.failed_step, task.step_message) = (None, None),
            Kind::TaskEnd => task.caches = TaskCaches::from_event(event),
            _ => {}
        }
        let explained = &mut task.explanation;
        explained.attempt = event.attempt.unwrap_or(explained.attempt);
        explained.placement = event.placement.unwrap_or(explained.placement);
        if let Some(agent) = &event.agent {
            explained.agent.clone_from(agent);
        }
        let said = [event.reason.as_deref(), event.message.as_deref()];
        let said = said.into_iter().flatten().collect::<Vec<_>>().join(": ");
        let step_message = task.step_message.as_deref();
        let Some((state, why)) = explain_event(event, said, step_message) else { return };
        (explained.state, explained.why) = (state.to_owned(), why);
        let reason = event.reason.as_deref().unwrap_or_default();
        let described = describe(reason, event.message.as_deref().unwrap_or_default());
        task.described_why = explain_event(event, described, step_message).map(|(_, why)| why);
    }

    /// Adds the tasks of the Pipeline that have no events yet, because they wait for other tasks or
    /// for the end of the run.
    pub fn add_waiting(&mut self, spec: &PipelineSpec) {
        let Ok(graph) = Graph::build(&spec.tasks) else { return };
        let names = |tasks: &mut dyn Iterator<Item = &TaskState>| -> BTreeSet<String> {
            tasks.map(|it| it.explanation.task.clone()).collect()
        };
        let on = names(&mut self.tasks.iter().filter(|it| it.status.is_none()));
        let seen = names(&mut self.tasks.iter());
        let waiting = |task: String, why: String| {
            let state = "waiting".to_owned();
            let explanation = TaskExplanation { task, why, state, ..TaskExplanation::default() };
            TaskState { explanation, ..TaskState::default() }
        };
        for task in graph.topological_order() {
            let name = graph.name(task);
            if seen.contains(name) {
                continue;
            }
            let before = graph.predecessors(task).iter().map(|before| graph.name(*before));
            let before: Vec<&str> =
                before.filter(|name| on.contains(*name) || !seen.contains(*name)).collect();
            let why = match before.is_empty() {
                true => "waits for its turn".to_owned(),
                false => format!("waits for {}", before.join(", ")),
            };
            self.tasks.push(waiting(name.to_owned(), why));
        }
        for task in spec.finally.iter().filter(|task| !seen.contains(&task.name)) {
            let why = "waits until all other tasks are done".to_owned();
            self.tasks.push(waiting(task.name.clone(), why));
        }
    }

    /// Lists the warnings of the run, and the warnings, the cache misses, the uncached results and
    /// the cached directories of its tasks.
    pub fn format_notes(&self) -> String {
        let mut text = String::new();
        for warning in &self.run_warnings {
            let message = remove_control_characters(&warning.message, false);
            text.push_str(&terminal::indent_text(&format!("warning: {message}"), 0));
        }
        for task @ TaskState { explanation, matrix, caches, .. } in &self.tasks {
            let name = label(&explanation.task, matrix.as_ref(), terminal::size().columns);
            let of_caches = caches.result_lines.iter().chain(&caches.directory_lines).cloned();
            for line in task.warning_lines().chain(of_caches) {
                text.push_str(&terminal::indent_text(&format!("[{name}] {line}"), 0));
            }
        }
        text
    }

    pub fn tasks(self) -> Vec<TaskState> {
        self.tasks
    }

    /// Enriches the coordinator's task explanations with details from the run's events, such as the
    /// status and the matrix row.
    pub fn add_details(&self, tasks: Vec<TaskExplanation>) -> Vec<TaskState> {
        let complete = |explanation: TaskExplanation| {
            let known = self.by_name.get(&explanation.task_run).map(|index| &self.tasks[*index]);
            let known = known.cloned().unwrap_or_default();
            // The coordinator knows more about a task in progress than its events show.
            let has_ended = known.status.is_some() && known.explanation.state == explanation.state;
            let described_why = known.described_why.filter(|_| has_ended);
            TaskState { explanation, described_why, ..known }
        };
        tasks.into_iter().map(complete).collect()
    }
}

/// Returns the state of a task after an event and its explanation, or `None` if the event changes
/// neither. `cause` is the text for the event's reason and message.
fn explain_event(
    event: &Event,
    cause: String,
    step_message: Option<&str>,
) -> Option<(&'static str, String)> {
    let reason = event.reason.as_deref().unwrap_or_default();
    Some(match event.kind {
        Kind::TaskQueued if reason == tenon_engine::codes::CACHE_EQUAL_TASK => {
            ("queued", event.message.clone().unwrap_or_default())
        }
        Kind::TaskQueued if reason == tenon_engine::codes::INFRA_NO_STORE => ("unplaced", cause),
        Kind::TaskQueued if reason.starts_with(QUOTA_REASON_PREFIX) => ("unplaced", cause),
        Kind::TaskQueued => ("unplaced", format!("waits for an agent: {cause}")),
        Kind::TaskRetry => ("queued", format!("failed and is retried: {cause}")),
        Kind::TaskLost => ("unplaced", format!("is assigned to another agent: {cause}")),
        Kind::TaskMessage => ("running", event.message.clone().unwrap_or_default()),
        Kind::TaskStart => ("running", "prepares its steps".to_owned()),
        Kind::StepEnd => ("running", "is between its steps".to_owned()),
        Kind::StepStart => {
            ("running", format!("runs step {}", event.step.as_deref().unwrap_or_default()))
        }
        Kind::TaskEnd => {
            let cache = event.cache.as_ref().map(tenon_engine::task_cache::CacheUse::explain);
            let pulls = slow_pulls(event).map(|pulls| format!("; {pulls}"));
            let step = step_message.filter(|message| !cause.contains(*message));
            let more =
                [step.map(|message| format!("; {message}")), cache, pulls].into_iter().flatten();
            ("ended", cause + &more.collect::<String>())
        }
        Kind::TaskSkip => ("skipped", cause),
        _ => return None,
    })
}

/// Returns whether the end of a step makes its task fail. `event` is the `step-end` event.
fn is_fatal(event: &Event) -> bool {
    matches!(event.status, Some(Status::Failed | Status::Timeout | Status::InfraFailed))
        && event.reason.as_deref() != Some("Continued")
}

/// Returns Tekton's reason and message for the end of a run in one line.
pub fn describe_end(run: &Run) -> String {
    let parts = [run.reason.as_str(), run.message.as_str()].into_iter().filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join(": ")
}
