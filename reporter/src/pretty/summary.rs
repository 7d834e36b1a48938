//! The summary at the end of a run: a table of all tasks, the results, a line with the status, and
//! the error of each failed step and sidecar.

use std::collections::BTreeSet;

use tenon_engine::event::{Event, Status};
use tenon_engine::wording::{MissingSecret, describe};

use super::escape::TerminalText;
use super::hints::{PROXY_HINT, shows_missing_network};
use super::style::{Paint, Style, status_words};
use super::tasks::{Failure, TaskRow, Tasks};
use super::text::{duration, first_line, pad, remove_control_characters, truncate, width, wrap};

/// Widths of the table columns between the name of the task and the reason.
const STATUS_WIDTH: usize = 13;
const DURATION_WIDTH: usize = 8;
const ATTEMPTS_WIDTH: usize = 8;
/// Minimum terminal width for showing all columns of the table.
const MIN_WIDTH_FOR_ALL_COLUMNS: usize = 60;

/// Appends the summary of the run `name` to `out`, limited to a width of `columns`.
///
/// The status line is only wrapped if `wraps` is true. Leaving it on one line lets scripts find it
/// in a log file.
pub fn write(
    tasks: &Tasks,
    end: &Event,
    name: &str,
    style: Style,
    columns: usize,
    wraps: bool,
    out: &mut TerminalText,
) {
    if !tasks.rows().is_empty() {
        write_table(tasks.rows(), false, style, columns, out);
    }
    for (result, value) in end.results.iter().flatten() {
        let value = value_text(value);
        let room = columns.saturating_sub(result.len() + 5);
        let value = truncate(first_line(&value), room).into_owned();
        out.push_str(&format!("  {} = {value}\n", style.paint(Paint::BOLD, result)));
    }
    if end.results.as_ref().is_some_and(|results| !results.is_empty()) {
        out.push_str("\n");
    }
    let (sign, word, paint) = status_words(end.status.unwrap_or(Status::Failed));
    let took =
        end.duration_ms.map(|millis| format!(" in {}", duration(millis))).unwrap_or_default();
    let head = format!("{sign} {name} {word}{took}");
    // For a TaskRun without a Pipeline, the message is shown below.
    let is_told = |row: &TaskRow| row.explains_itself() && row.message == end.message;
    let message = end.message.as_deref().filter(|_| !tasks.rows().iter().any(is_told));
    let why = describe(end.reason.as_deref().unwrap_or_default(), message.unwrap_or_default());
    let why = add_cancellation(why, end);
    let has_cause = !why.is_empty() && end.status != Some(Status::Succeeded);
    let line = if has_cause { format!("{head}: {why}") } else { head.clone() };
    let text = match wraps {
        true => wrap(&line, columns.saturating_sub(2)).join("\n  "),
        false => line,
    };
    match text.strip_prefix(&head) {
        Some(rest) => out.push_str(&(style.paint(paint, &head) + rest)),
        None => out.push_str(&text),
    }
    out.push_str("\n");
    // The errors come last, so that they stay visible however long the table is.
    for row in tasks.rows() {
        write_failure(row, style, out);
    }
}

/// Adds who or what has cancelled the run to `why`, the description of Tekton's message. A
/// description that says nothing more is replaced.
fn add_cancellation(why: String, end: &Event) -> String {
    let Some(cancellation) = &end.cancellation else { return why };
    let text = cancellation.to_string().replace(['\r', '\n'], " ");
    let text = remove_control_characters(&text, false);
    if end.status != Some(Status::Cancelled) {
        let separator = if why.is_empty() { "" } else { "; " };
        format!("{why}{separator}also cancelled: {text}")
    } else if why.is_empty() || why.ends_with("was cancelled") || why == cancellation.reason() {
        text.into_owned()
    } else {
        format!("{why}; {text}")
    }
}

/// Appends the commands that store the Secrets without which tasks of a cluster could not start.
pub fn write_secret_hints(tasks: &Tasks, end: &Event, style: Style, out: &mut TerminalText) {
    let Some(namespace) = &end.namespace else { return };
    let fork = end.origin.as_ref().filter(|origin| origin.fork);
    let advise = |row: &TaskRow| {
        let description = describe("", row.message.as_deref()?);
        let secret = MissingSecret::find(&description)?;
        Some(match fork.and_then(|origin| origin.listener.as_ref()) {
            Some(listener) => secret.advice_for_fork(listener, namespace),
            None => secret.advice(namespace),
        })
    };
    let refused = tasks.rows().iter().filter(|row| row.explains_itself());
    for hint in refused.filter_map(advise).collect::<BTreeSet<_>>() {
        out.push_str(&format!("{} {hint}\n", style.paint(Paint::WARN, "hint:")));
    }
}

/// Appends a table of all tasks for a run that is still in progress.
pub fn write_so_far(tasks: &Tasks, style: Style, columns: usize, out: &mut TerminalText) {
    if !tasks.rows().is_empty() {
        out.push_str("\n");
        write_table(tasks.rows(), true, style, columns, out);
    }
}

/// Converts a value to a single line of text.
pub fn value_text(value: &(impl serde::Serialize + ?Sized)) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(text)) => text,
        Ok(other) => other.to_string(),
        Err(_) => String::new(),
    }
}

fn write_failure(row: &TaskRow, style: Style, out: &mut TerminalText) {
    // If the run times out, its tasks count as cancelled.
    let has_waited_in_vain = row.status == Some(Status::Cancelled) && row.start_warning.is_some();
    if !row.is_bad() && !has_waited_in_vain {
        return;
    }
    match &row.failure {
        Some(failure) => {
            if let Some(refusals) = &row.refused_hosts {
                let line =
                    format!("{} : {}", row.label, remove_control_characters(refusals, false));
                out.push_str(&format!("\n{}", style.paint(Paint::BAD, &line)));
            }
            write_excerpt(row, failure, style, out);
            if row.has_host_list
                && failure.excerpt.lines.iter().any(|line| shows_missing_network(line))
            {
                out.push_str(&format!("{} {PROXY_HINT}\n", style.paint(Paint::WARN, "hint:")));
            }
        }
        None => write_message(row, style, out),
    }
    // A failed sidecar is usually the reason why a step has failed, so it is printed last, where
    // the user looks first.
    for failure in &row.failed_sidecars {
        write_excerpt(row, failure, style, out);
    }
}

/// Appends how a step or sidecar has failed, and the relevant part of its output.
fn write_excerpt(row: &TaskRow, failure: &Failure, style: Style, out: &mut TerminalText) {
    let message = failure
        .message
        .as_ref()
        .map(|message| format!(" ({})", remove_control_characters(message, false)));
    let message = message.unwrap_or_default();
    let title = format!("{} : {} {}{message}", row.label, failure.step, failure.how);
    out.push_str("\n");
    out.push_str(&style.paint(Paint::BAD, &title));
    let excerpt = &failure.excerpt;
    out.push_str(&match (excerpt.error, excerpt.lines.len()) {
        (Some(_), _) => ", first error:".to_owned(),
        (None, 0) => ", no output".to_owned(),
        (None, 1) => ", last line:".to_owned(),
        (None, count) => format!(", last {count} lines:"),
    });
    out.push_str("\n");
    for (position, line) in excerpt.lines.iter().enumerate() {
        let line = remove_control_characters(line, style.has_color());
        out.push_str("  ");
        if excerpt.error == Some(position) {
            out.push_log_line(&style.paint(Paint::BOLD, &line));
        } else {
            out.push_log_line(&line);
        }
    }
    if let Some(hint) = failure.hint {
        out.push_str(&format!("{} {hint}\n", style.paint(Paint::WARN, "hint:")));
    }
}

/// Appends the error message of a task that failed without a failed step, for example because an
/// image pull failed.
fn write_message(row: &TaskRow, style: Style, out: &mut TerminalText) {
    let Some(message) = row.message.as_deref().map(|message| describe("", message)) else { return };
    let warning = row.start_warning.as_deref();
    let lines = message.lines().chain(row.slow_pulls.as_deref()).chain(warning);
    let lines: Vec<_> = lines.map(|line| remove_control_characters(line, false)).collect();
    out.push_str("\n");
    let verb = if row.is_bad() { "failed" } else { "was cancelled" };
    out.push_str(&style.paint(Paint::BAD, &format!("{} {verb}:", row.label)));
    out.push_str(&format!("\n  {}\n", lines.join("\n  ")));
}

fn write_table(
    rows: &[TaskRow],
    going_on: bool,
    style: Style,
    columns: usize,
    out: &mut TerminalText,
) {
    // On a narrow terminal, this column is only shown if a task has several attempts.
    let tells_attempts =
        columns >= MIN_WIDTH_FOR_ALL_COLUMNS || rows.iter().any(|row| row.attempt > 1);
    let attempts = |text: &str| match tells_attempts {
        true => format!(" {text:>ATTEMPTS_WIDTH$}"),
        false => String::new(),
    };
    let fixed = 2 + 1 + STATUS_WIDTH + 1 + DURATION_WIDTH + attempts("").len() + 2;
    let room = columns.saturating_sub(fixed).max(12);
    let longest_reason =
        rows.iter().map(|row| width(&displayed_reason(row))).max().unwrap_or(0).max(6);
    let longest_name = rows.iter().map(|row| width(&row.label)).max().unwrap_or(0).max(4);
    // The names have precedence, but the reasons get at least a third of the available width.
    let name = longest_name.min(room - (room / 3).min(longest_reason));
    let reason = room - name;
    let heading = format!(
        "  {} {} {:>DURATION_WIDTH$}{}  REASON",
        pad("TASK", name),
        pad("STATUS", STATUS_WIDTH),
        "DURATION",
        attempts("ATTEMPTS")
    );
    out.push_str(&style.paint(Paint::BOLD, &heading));
    out.push_str("\n");
    for row in rows {
        let (sign, word, paint) = match row.status {
            Some(status) => status_words(status),
            None if going_on && row.started.is_none() => ("…", "waiting", Paint::DIM),
            None if going_on => ("▸", "running", Paint::BOLD),
            None => ("?", "unknown", Paint::WARN),
        };
        let took = match row.started {
            Some(_) => row.duration_ms.map(duration).unwrap_or_default(),
            None => "-".to_owned(),
        };
        let attempts = match row.attempt {
            0 => attempts("-"),
            attempt => attempts(&attempt.to_string()),
        };
        let line = format!(
            "  {} {} {took:>DURATION_WIDTH$}{attempts}  {}",
            pad(&row.label, name),
            style.paint(paint, &pad(&format!("{sign} {word}"), STATUS_WIDTH)),
            truncate(&displayed_reason(row), reason),
        );
        out.push_str(line.trim_end());
        out.push_str("\n");
    }
    out.push_str("\n");
}

/// Returns the reason for the status of a task. Empty if the task has run and succeeded.
fn displayed_reason(row: &TaskRow) -> String {
    match (row.status, &row.reason, &row.message) {
        (Some(Status::Succeeded), _, _) => row.cache_hit.clone().unwrap_or_default(),
        (_, Some(reason), _) => first_line(&describe(reason, "")).to_owned(),
        (_, None, Some(message)) => first_line(&describe("", message)).to_owned(),
        (None, None, None) => match (&row.progress, &row.step) {
            (Some(progress), _) => progress.clone(),
            (None, Some((step, _))) => format!("step {step}"),
            (None, None) => String::new(),
        },
        _ => String::new(),
    }
}
