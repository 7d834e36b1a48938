//! The state of all tasks that is necessary for the output: their names, status, times, and the
//! recent output of each step. It must be updated with all events, including hidden ones.

use std::collections::BTreeMap;

use tenon_engine::Time;
use tenon_engine::event::{Event, Kind, MatrixCell, Status};
use tenon_engine::preparation::Pull;
use tenon_excerpt::Excerpt;
use tenon_journal::output::Chunk;

use super::escape::escape_controls;
use super::recent_output::RecentOutput;
use super::summary::value_text;
use super::text::{duration, truncate};

/// Maximum width of a task's displayed name on a terminal, in columns.
const MAX_LABEL_WIDTH: usize = 48;

/// Returns the reason in the display name of a skipped task, such as `Skipped: it needs Windows`.
pub fn stated_skip_reason(event: &Event) -> Option<String> {
    let name = event.display_name.as_ref().filter(|_| event.kind == Kind::TaskSkip)?;
    Some(escape_controls(name.strip_prefix("Skipped: ")?).into())
}

/// A row in the task display. It represents either a TaskRun or a task for which no TaskRun was
/// created.
#[derive(Clone, Debug)]
pub struct TaskRow {
    /// The name with matrix parameters, such as `build(os=linux,v=1)`.
    pub label: String,
    /// The name of the PipelineTask. It determines the colour in which `label` is displayed.
    pub task: String,
    /// The time when the first attempt started.
    pub started: Option<Time>,
    /// The final status, or `None` if the task has not ended.
    pub status: Option<Status>,
    /// The duration in milliseconds.
    pub duration_ms: Option<i64>,
    /// The number of the latest attempt.
    pub attempt: u32,
    /// The reason for the status.
    pub reason: Option<String>,
    /// The status message of the task, for display to users.
    pub message: Option<String>,
    /// The image pulls that contributed to a timeout of the task, with their durations.
    pub slow_pulls: Option<String>,
    /// The description of the hosts that the last attempt was not allowed to reach.
    pub refused_hosts: Option<String>,
    /// Whether the last attempt had no network besides the proxy of its agent.
    pub has_host_list: bool,
    /// The agent's latest warning, until a step starts. It can explain why no step has started.
    pub start_warning: Option<String>,
    /// The description of a cache hit, such as `from the cache, saved 3.0s`.
    pub cache_hit: Option<String>,
    /// The running step and its start time.
    pub step: Option<(String, Time)>,
    /// The current activity before the first step, such as `pulling busybox 40% of 30.0 MB`.
    pub progress: Option<String>,
    /// The step that has failed last.
    pub failure: Option<Failure>,
    /// The sidecars that have failed in the latest attempt.
    pub failed_sidecars: Vec<Failure>,
    outputs: BTreeMap<String, RecentOutput>,
    sidecar_outputs: BTreeMap<String, RecentOutput>,
}

impl TaskRow {
    /// Returns whether the task has failed, including timeouts and infrastructure failures.
    pub fn is_bad(&self) -> bool {
        matches!(self.status, Some(Status::Failed | Status::Timeout | Status::InfraFailed))
    }

    /// Returns whether the task failed with its own error message rather than through a failed
    /// step. The summary prints that message separately, so other places show only the short
    /// reason.
    pub fn explains_itself(&self) -> bool {
        self.is_bad() && self.failure.is_none() && self.reason.is_some() && self.message.is_some()
    }

    /// Updates the list of failed sidecars with the next event of the task.
    fn observe_sidecars(&mut self, event: &Event) {
        match event.kind {
            Kind::TaskRetry | Kind::TaskLost | Kind::TaskEnd => {
                self.sidecar_outputs.clear();
                // A new attempt starts without failed sidecars. After an infrastructure failure,
                // the sidecars are not reported either, because they did not cause the failure.
                if event.kind != Kind::TaskEnd || event.status == Some(Status::InfraFailed) {
                    self.failed_sidecars.clear();
                }
            }
            Kind::SidecarEnd => {
                let name = event.step.as_deref().unwrap_or_default();
                let output = self.sidecar_outputs.remove(name).unwrap_or_default();
                if event.status == Some(Status::Failed) {
                    self.failed_sidecars.push(Failure {
                        step: format!("sidecar {name}"),
                        how: format!("ended with exit code {}", event.exit_code.unwrap_or(0)),
                        message: event.reason.clone(),
                        excerpt: output.excerpt(),
                        hint: output.hint(),
                    });
                }
            }
            _ => {}
        }
    }
}

/// A failed step or sidecar with the relevant part of its output.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of the failed step. For a failed sidecar, the word `sidecar` precedes its name.
    pub step: String,
    /// How the step has ended, such as `ended with exit code 1`.
    pub how: String,
    /// An explanation that is not part of the output, such as the signal that killed the step.
    pub message: Option<String>,
    /// The lines that most likely show why the step has failed.
    pub excerpt: Excerpt<String>,
    /// Advice for a known problem in the output.
    pub hint: Option<&'static str>,
}

/// All tasks of a run, in the order in which they appeared.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    rows: Vec<TaskRow>,
    by_name: BTreeMap<String, usize>,
    /// The width of the output in columns. `usize::MAX` if it is unlimited.
    columns: usize,
}

impl Tasks {
    /// Sets the output width, which limits the label length of tasks added later.
    pub fn set_columns(&mut self, columns: usize) {
        self.columns = columns;
    }

    /// Returns all tasks.
    pub fn rows(&self) -> &[TaskRow] {
        &self.rows
    }

    /// Returns the task to which an event belongs.
    pub fn row(&self, event: &Event) -> Option<&TaskRow> {
        self.by_name.get(task_key(event)?).map(|index| &self.rows[*index])
    }

    /// Sets the current activity of a TaskRun, such as pulling an image.
    pub fn set_progress(&mut self, task_run: &str, progress: Option<String>) {
        if let Some(index) = self.by_name.get(task_run) {
            self.rows[*index].progress = progress;
        }
    }

    /// Remembers the output of a step or sidecar, so that an excerpt can be shown if it fails.
    /// `packed` is the compressed form of `chunk`.
    pub fn output(&mut self, event: &Event, packed: &[u8], chunk: &Chunk) {
        let (Some(name), Some(row)) = (event.step.clone(), self.row_mut(event)) else { return };
        let outputs = match event.kind {
            Kind::StepLog => &mut row.outputs,
            Kind::SidecarLog => &mut row.sidecar_outputs,
            _ => return,
        };
        outputs.entry(name).or_default().add(packed, chunk);
    }

    /// Updates the tasks with the next event of the run.
    pub fn observe(&mut self, event: &Event) {
        // For a TaskRun without a Pipeline, these events also name a task.
        if matches!(event.kind, Kind::RunQueued | Kind::RunStart | Kind::RunEnd) {
            return;
        }
        let columns = self.columns;
        let Some(row) = self.row_mut(event) else {
            return;
        };
        // Only some events contain the parameters of a matrix.
        if event.matrix.is_some() {
            row.label = label(&row.task, event.matrix.as_ref(), columns);
        }
        // If the infrastructure has failed, a step that it has stopped is not the cause.
        let has_infra_failed =
            event.kind == Kind::TaskEnd && event.status == Some(Status::InfraFailed);
        if has_infra_failed || event.kind == Kind::TaskLost {
            row.failure = None;
        }
        row.observe_sidecars(event);
        match event.kind {
            Kind::TaskQueued => {
                let subject = match event.reason.as_deref().unwrap_or_default() {
                    reason if reason.starts_with("quota/") => "the quota of the namespace",
                    tenon_engine::codes::INFRA_NO_STORE => "the cluster's file store",
                    _ => "an agent",
                };
                row.progress = Some(format!("waiting for {subject}"));
            }
            Kind::TaskMessage if event.is_agent_warning() => {
                row.start_warning.clone_from(&event.message);
            }
            Kind::TaskMessage if event.warning().is_some() => {}
            Kind::TaskMessage => row.progress.clone_from(&event.message),
            Kind::TaskStart => {
                row.progress = None;
                row.attempt = event.attempt.unwrap_or(1);
                row.started.get_or_insert(event.time);
                row.status = None;
            }
            Kind::TaskRetry | Kind::TaskLost => {
                row.start_warning = None;
                row.step = None;
                row.outputs.clear();
                row.reason.clone_from(&event.reason);
            }
            Kind::TaskEnd | Kind::TaskSkip => {
                row.attempt = event.attempt.unwrap_or(row.attempt);
                row.status = Some(event.status.unwrap_or(Status::Skipped));
                row.duration_ms = match row.started {
                    Some(started) => Some(event.time.0 - started.0),
                    None => event.duration_ms,
                };
                row.reason = stated_skip_reason(event).or_else(|| event.reason.clone());
                row.message.clone_from(&event.message);
                row.slow_pulls = slow_pulls(event);
                row.has_host_list = event.hosts.is_some();
                row.refused_hosts =
                    event.hosts.as_ref().and_then(|hosts| hosts.describe_refusals());
                row.cache_hit = super::cache_lines::describe_hit(event);
                row.step = None;
                row.progress = None;
                row.outputs.clear();
            }
            Kind::StepStart => {
                row.start_warning = None;
                row.progress = None;
                row.step = event.step.clone().map(|step| (step, event.time));
            }
            Kind::StepEnd => {
                let step = event.step.clone().unwrap_or_default();
                let output = row.outputs.remove(&step);
                let ran = row.step.as_ref().is_some_and(|(name, _)| *name == step);
                if ran {
                    row.step = None;
                }
                let failed = matches!(event.status, Some(Status::Failed | Status::Timeout));
                let how = match (event.status, event.exit_code) {
                    (Some(Status::Timeout), _) => "timed out".to_owned(),
                    (_, Some(code)) => format!("ended with exit code {code}"),
                    (_, None) => "failed".to_owned(),
                };
                if failed && (ran || output.is_some()) {
                    let output = output.unwrap_or_default();
                    // If the command could not be started, the message is also the last line.
                    let is_new = |message: &String| message != output.last_line();
                    let message = event.message.clone().filter(is_new);
                    let (excerpt, hint) = (output.excerpt(), output.hint());
                    row.failure = Some(Failure { step, how, message, excerpt, hint });
                }
            }
            _ => {}
        }
    }

    fn row_mut(&mut self, event: &Event) -> Option<&mut TaskRow> {
        let key = task_key(event)?;
        let index = match self.by_name.get(key) {
            Some(index) => *index,
            None => {
                let task = event.task.clone().unwrap_or_else(|| key.to_owned());
                let label = label(&task, event.matrix.as_ref(), self.columns);
                self.by_name.insert(key.to_owned(), self.rows.len());
                self.rows.push(TaskRow {
                    label,
                    task,
                    started: None,
                    status: None,
                    duration_ms: None,
                    attempt: 0,
                    reason: None,
                    message: None,
                    slow_pulls: None,
                    refused_hosts: None,
                    has_host_list: false,
                    start_warning: None,
                    cache_hit: None,
                    step: None,
                    progress: None,
                    failure: None,
                    failed_sidecars: Vec::new(),
                    outputs: BTreeMap::new(),
                    sidecar_outputs: BTreeMap::new(),
                });
                self.rows.len() - 1
            }
        };
        Some(&mut self.rows[index])
    }
}

/// Returns the key of a task: the name of its TaskRun, or of the PipelineTask if there is no
/// TaskRun.
fn task_key(event: &Event) -> Option<&str> {
    event.task_run.as_deref().or(event.task.as_deref())
}

/// Describes the image pulls that may have caused a task to time out. Returns `None` if there were
/// none.
pub fn slow_pulls(event: &Event) -> Option<String> {
    let prepared = event.prepared.as_ref().filter(|_| event.status == Some(Status::Timeout))?;
    let pull = |pull: &Pull| format!("{} took {}", pull.image, duration(pull.duration_ms));
    let pulls: Vec<String> = prepared.pulls.iter().map(pull).collect();
    (!pulls.is_empty()).then(|| format!("pulling the image {}", pulls.join(", and pulling ")))
}

/// Returns the displayed name of a task. For a matrix, it includes the parameters. On a terminal, it
/// is truncated. `columns` is the width of the output, or `usize::MAX` if it is unlimited.
pub fn label(task: &str, matrix: Option<&MatrixCell>, columns: usize) -> String {
    let longest = if columns == usize::MAX { usize::MAX } else { MAX_LABEL_WIDTH };
    let Some(cell) = matrix else {
        return truncate(task, longest).into_owned();
    };
    // The `echo` of many shells would turn `\n` back into a line break.
    let param = |(name, value)| {
        format!("{name}={}", escape_controls(&value_text(value).replace('\n', "↵")))
    };
    let params: Vec<String> = cell.params.iter().map(param).collect();
    let room = longest.saturating_sub(task.len() + 2).max(8);
    let mut params = params.join(",");
    // The names must be unique within a matrix, even if the parameters are too long to be shown.
    if params.is_empty() || super::text::width(&params) > room {
        let number = format!("#{}", cell.index);
        let room = room.saturating_sub(number.len() + 1);
        params = match params.is_empty() {
            true => number,
            false => format!("{number} {}", truncate(&params, room)),
        };
    }
    format!("{task}({params})")
}
