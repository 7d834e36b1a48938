//! Output for people: log lines with their task and step, a progress display on terminals, and a
//! summary at the end of the run.
//!
//! This module only converts events and the given time to text. It does not read the clock or write
//! to the terminal.

mod cache_lines;
mod escape;
mod event_lines;
mod hints;
mod partial_lines;
mod progress;
mod pull_lines;
mod recent_output;
mod recorded_hosts;
mod style;
mod summary;
mod tasks;
mod text;

use tenon_engine::Time;
use tenon_engine::event::{Event, Kind};
use tenon_journal::output;

pub use cache_lines::{directory_lines, miss_line};
pub use escape::{TerminalText, escape_controls, is_terminal_control};
pub use progress::Size;
pub use style::{Paint, Style, status_words, task_paint};
pub use summary::value_text;
pub use tasks::{label, slow_pulls};
pub use tenon_journal::output::format_size;
pub use text::{duration, first_line, pad, remove_control_characters, truncate, width, wrap};

use partial_lines::{IncompleteLine, PartialLines};
use progress::ProgressDisplay;
use pull_lines::PullLines;
use recorded_hosts::RecordedHosts;
use tasks::Tasks;

/// Width in columns for terminals whose width is unknown.
pub const DEFAULT_COLUMNS: usize = 80;

/// The options for displaying a run as text.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The colours to use.
    pub style: Style,
    /// Whether to show a progress display below the log lines. Requires a terminal.
    pub live: bool,
    /// Whether to show only errors and the summary.
    pub quiet: bool,
    /// Whether to show only log lines and warnings, without messages and without the summary.
    pub logs_only: bool,
    /// Whether to start each line with its time.
    pub timestamps: bool,
    /// Whether to omit the warnings in `run-start`, and the error of a run that is rejected before
    /// its first task. `tenon run` prints both itself.
    pub refusals_told: bool,
    /// Whether to omit the warnings of agents, because the caller prints them.
    pub omits_warnings: bool,
    /// Whether the run gets the Secrets that a cluster stores for its namespace. If so, the summary
    /// says how to store a missing one.
    pub uses_stored_secrets: bool,
}

impl Options {
    /// Returns the options for showing everything without a progress display.
    pub fn new(style: Style) -> Options {
        Options {
            style,
            live: false,
            quiet: false,
            logs_only: false,
            timestamps: false,
            refusals_told: false,
            omits_warnings: false,
            uses_stored_secrets: false,
        }
    }
}

/// Converts the events of a run to text.
#[derive(Debug)]
pub struct Pretty {
    options: Options,
    tasks: Tasks,
    block: ProgressDisplay,
    pulls: PullLines,
    recorded_hosts: RecordedHosts,
    name: String,
    note: String,
    started: Option<Time>,
    partial_lines: PartialLines,
    /// Buffered text to be written by the next call to `frame`, `hide` or `close`.
    pending: TerminalText,
    ended: bool,
}

impl Pretty {
    /// Creates a converter for the events of a run.
    pub fn new(options: Options) -> Pretty {
        Pretty {
            options,
            tasks: Tasks::default(),
            block: ProgressDisplay::default(),
            pulls: PullLines::default(),
            recorded_hosts: RecordedHosts::default(),
            name: String::new(),
            note: String::new(),
            started: None,
            partial_lines: PartialLines::default(),
            pending: TerminalText::new(options.style),
            ended: false,
        }
    }

    /// Processes an event and its compressed output `chunk`.
    ///
    /// Only lines after sequence number `since` are shown. If `since` is `None`, nothing is shown,
    /// but the task's status is still updated.
    pub fn event(
        &mut self,
        event: &Event,
        chunk: &[u8],
        since: Option<u64>,
        size: Size,
    ) -> Result<(), String> {
        self.tasks.set_columns(size.columns);
        for line in self.partial_lines.take_ended(event) {
            self.print_incomplete(&line);
        }
        self.tasks.observe(event);
        self.recorded_hosts.observe(event);
        if self.started.is_none() {
            self.started = Some(event.time);
        }
        if event.kind == Kind::RunStart {
            self.name = run_name(event);
        }
        if !chunk.is_empty() {
            return self.output(event, chunk, since);
        }
        let shown = since.is_some();
        // The reason why a reference cannot be resolved is also the reason why the run is rejected.
        let is_told = self.options.refusals_told && event.kind == Kind::ResolverEnd;
        let is_warning = !event.warning_lines().is_empty();
        let is_told = is_told || event.is_agent_warning() && self.options.omits_warnings;
        let quiet = is_told || self.options.quiet && event.kind != Kind::RunEnd;
        if shown && !quiet {
            let mut told = String::new();
            if !self.options.refusals_told {
                event_lines::write_run_warnings(event, self.options.style, &mut told);
            }
            if is_warning || !self.options.logs_only {
                event_lines::write_event_line(event, &self.tasks, self.options.style, &mut told);
            }
            if self.options.timestamps && !told.is_empty() {
                self.stamp(event.time.0);
            }
            self.pending.push_str(&told);
        }
        if event.kind == Kind::RunEnd {
            self.ended = true;
            if shown && !self.options.logs_only {
                if self.name.is_empty() {
                    self.name = run_name(event);
                }
                self.pending.push_str("\n");
                let style = self.options.style;
                let mut end = event.clone();
                if self.options.refusals_told && self.tasks.rows().is_empty() {
                    (end.reason, end.message) = (None, None);
                }
                summary::write(
                    &self.tasks,
                    &end,
                    &self.name,
                    style,
                    size.columns,
                    self.options.live,
                    &mut self.pending,
                );
                if self.options.uses_stored_secrets {
                    summary::write_secret_hints(&self.tasks, &end, style, &mut self.pending);
                }
                self.pending.push_str(&self.recorded_hosts.describe(&end));
            }
        }
        Ok(())
    }

    fn output(&mut self, event: &Event, packed: &[u8], since: Option<u64>) -> Result<(), String> {
        if since.is_none() && self.options.logs_only {
            // The output is not needed for a summary either.
            return Ok(());
        }
        let chunk = output::unpack(packed).map_err(|error| error.to_string())?;
        let style = self.options.style;
        let label = self.tasks.row(event).map_or("", |row| &row.label);
        let prefix = event_lines::prefix(event, label, style);
        if !self.options.logs_only {
            self.tasks.output(event, packed, &chunk);
        }
        if self.options.quiet {
            return Ok(());
        }
        for (position, line) in chunk.lines().enumerate() {
            let is_new = since.is_some_and(|since| event.seq + position as u64 > since);
            if is_new && let Some((time_ms, text)) = self.partial_lines.add(event, &prefix, line) {
                self.print_line(&prefix, time_ms, &text);
            }
        }
        Ok(())
    }

    fn print_line(&mut self, prefix: &str, time_ms: i64, text: &str) {
        if self.options.timestamps {
            self.stamp(time_ms);
        }
        self.pending.push_str(prefix);
        self.pending.push_log_line(text);
    }

    fn print_incomplete(&mut self, line: &IncompleteLine) {
        self.print_line(&line.prefix, line.time_ms, &line.text);
    }

    /// Starts a line with the time `time_ms`.
    fn stamp(&mut self, time_ms: i64) {
        let time = Time(time_ms).to_string();
        self.pending.push_str(&self.options.style.paint(Paint::DIM, &time));
        self.pending.push_str(" ");
    }

    /// Updates the progress of the activity for which a TaskRun is waiting, such as pulling an
    /// image. `total` is 0 if the total amount is unknown.
    pub fn progress(&mut self, task_run: &str, what: &str, done: u64, total: u64) {
        let progress = match (done, total) {
            _ if what.is_empty() => None,
            (0, 0) => Some(what.to_owned()),
            (done, 0) => Some(format!("{what} {}", format_size(done))),
            (done, total) => {
                Some(format!("{what} {}% of {}", done.min(total) * 100 / total, format_size(total)))
            }
        };
        self.tasks.set_progress(task_run, progress);
    }

    /// Adds a notice for the user as a separate line. Ignores a notice that is equal to the
    /// previous one.
    pub fn note(&mut self, note: &str) {
        if note == self.note || note.is_empty() {
            return;
        }
        note.clone_into(&mut self.note);
        let text = self.options.style.paint(Paint::WARN, note);
        self.pending.push_str(&text);
        self.pending.push_str("\n");
    }

    /// Returns the size of the text that is waiting to be displayed, in bytes.
    pub fn pending(&self) -> usize {
        self.pending.as_str().len()
    }

    /// Appends the new text and the progress display for the time `now` to `out`.
    pub fn frame(&mut self, now: Time, size: Size, out: &mut String) {
        if !self.options.live {
            if !self.options.quiet && !self.options.logs_only && !self.ended {
                self.pulls.write(&self.tasks, now, self.options.style, &mut self.pending);
            }
            out.push_str(self.pending.as_str());
            self.pending.clear();
            return;
        }
        let lines = match self.started {
            Some(started) if !self.ended => {
                let style = self.options.style;
                progress::progress_lines(&self.tasks, &self.name, started, now, style, size)
            }
            _ => Vec::new(),
        };
        self.block.frame(self.pending.as_str(), &lines, size, out);
        self.pending.clear();
    }

    /// Appends the new text and removes the progress display. The next frame shows it again.
    pub fn hide(&mut self, size: Size, out: &mut String) {
        match self.options.live {
            true => self.block.frame(self.pending.as_str(), &[], size, out),
            false => out.push_str(self.pending.as_str()),
        }
        self.pending.clear();
    }

    /// Closes the display of a run that has not ended, removing the progress display. In quiet
    /// mode, also appends a summary of the tasks so far.
    pub fn close(&mut self, size: Size, out: &mut String) {
        for line in self.partial_lines.take_all() {
            self.print_incomplete(&line);
        }
        if !self.ended && self.options.quiet && !self.options.logs_only {
            let (style, columns) = (self.options.style, size.columns);
            summary::write_so_far(&self.tasks, style, columns, &mut self.pending);
        }
        self.ended = true;
        self.frame(Time(0), size, out);
    }
}

/// Returns the name of the run to which an event belongs.
fn run_name(event: &Event) -> String {
    let name = event.pipeline_run.as_ref().or(event.task_run.as_ref());
    name.cloned().unwrap_or_else(|| run_id(event))
}

/// Returns the ID of the run to which an event belongs, or an empty text if there is none.
fn run_id(event: &Event) -> String {
    event.run_id.map(|run| run.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
