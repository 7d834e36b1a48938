//! The summary and the annotations of a GitHub check run.
//!
//! Steps and pipeline files control most of this text. GitHub renders the summary as Markdown, so all
//! of it is escaped or put into a code block. Titles and annotations are plain text.

#[cfg(test)]
mod tests;

use serde_json::{Value, json};

use crate::status::truncate_text;

/// The maximum size in bytes of each part of a summary: the description, its excerpt, the tasks and
/// the failed tests. Together, they stay below GitHub's limit of 65,535.
const MAX_PART_BYTES: usize = 15_000;
/// The maximum number of characters of a line of text or a cell in a summary.
const MAX_LINE_CHARS: usize = 1_000;
/// The maximum number of annotations of a check run.
const MAX_ANNOTATIONS: usize = 200;
/// The number of annotations that GitHub accepts in one request.
pub(crate) const ANNOTATIONS_PER_REQUEST: usize = 50;
/// The largest line number that GitHub stores.
const MAX_LINE_NUMBER: u32 = i32::MAX.unsigned_abs();
/// GitHub's limit for the title of an annotation.
const MAX_TITLE_CHARS: usize = 255;
/// The results of the tasks that come last in the table.
const ORDINARY_RESULTS: [&str; 4] = ["succeeded", "reused", "skipped", "not-run"];

/// The tasks and the failed tests of a run that has ended.
#[derive(Clone, Debug, Default)]
pub struct RunDetails {
    pub tasks: Vec<TaskRow>,
    pub failed_tests: Vec<FailedTest>,
}

/// A row in the table of tasks.
#[derive(Clone, Debug, Default)]
pub struct TaskRow {
    pub name: String,
    /// The status of the task, such as `succeeded`.
    pub result: String,
    /// The formatted duration. Empty if the task has not run.
    pub duration: String,
}

/// A failed test, as its report describes it. Secrets must already be masked.
#[derive(Clone, Debug, Default)]
pub struct FailedTest {
    pub task: String,
    pub name: String,
    /// The path of the file, relative to the root of the repository.
    pub file: Option<String>,
    pub line: Option<u32>,
    pub message: String,
}

/// Returns the Markdown for a status description, which can end with a log excerpt between fences.
pub(crate) fn format_summary(text: &str, details: Option<&RunDetails>) -> String {
    let (description, excerpt) = text.split_once("\n\n```\n").unwrap_or((text, ""));
    let lines = description.lines().filter(|line| !line.trim().is_empty());
    let mut summary = join_limited(lines.map(|line| format!("{}\n\n", escape(line))), "lines");
    if !excerpt.is_empty() {
        summary += &format_code(excerpt.strip_suffix("\n```").unwrap_or(excerpt));
    }
    if let Some(RunDetails { tasks, failed_tests }) = details {
        summary += &format_tasks(tasks);
        summary += &format_tests(failed_tests);
    }
    summary.trim_end().to_owned()
}

fn format_tasks(tasks: &[TaskRow]) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    // The reason for a failure must be visible even if the table is cut.
    let (ordinary, notable): (Vec<_>, Vec<_>) =
        tasks.iter().partition(|task| ORDINARY_RESULTS.contains(&&*task.result));
    let rows = notable.into_iter().chain(ordinary).map(|task| {
        let cells = [&task.name, &task.result, &task.duration].map(|cell| escape(cell));
        format!("| {} |\n", cells.join(" | "))
    });
    format!("| Task | Result | Duration |\n|---|---|--:|\n{}\n", join_limited(rows, "tasks"))
}

fn format_tests(tests: &[FailedTest]) -> String {
    if tests.is_empty() {
        return String::new();
    }
    let item = |test: &FailedTest| format!("- {}: {}\n", escape(&test.task), escape(&test.name));
    format!("**Failed tests**\n\n{}", join_limited(tests.iter().map(item), "tests"))
}

/// Joins as many items as fit into one part of a summary, and says if others are missing.
fn join_limited(items: impl Iterator<Item = String>, noun: &str) -> String {
    let mut joined = String::new();
    for item in items {
        if joined.len() + item.len() > MAX_PART_BYTES {
            return format!("{joined}\nTenon shows further {noun}.\n\n");
        }
        joined += &item;
    }
    joined
}

/// Returns a code block. Its lines are indented, because a fence could be closed from inside.
fn format_code(code: &str) -> String {
    let indent = |line: &str| format!("    {}\n", truncate_text(line, MAX_LINE_CHARS));
    join_limited(code.split(['\n', '\r']).map(indent), "lines") + "\n"
}

/// Returns Markdown that shows a text literally on one line.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in truncate_text(text.trim(), MAX_LINE_CHARS).chars() {
        if character.is_ascii_punctuation() {
            escaped.push('\\');
        }
        escaped.push(if character.is_control() { ' ' } else { character });
        // GitHub finds mentions, e-mail addresses and issues after it has removed the backslashes.
        if matches!(character, '@' | '#') {
            escaped.push('\u{200b}');
        }
    }
    escaped
}

/// Returns an annotation for each failed test whose place in the repository is known.
pub(crate) fn create_annotations(tests: &[FailedTest]) -> Vec<Value> {
    let annotate = |test: &FailedTest| {
        let path = test.file.as_deref()?;
        let line = test.line.unwrap_or(1).clamp(1, MAX_LINE_NUMBER);
        let title = truncate_text(&format!("{}: {}", test.task, test.name), MAX_TITLE_CHARS);
        // GitHub rejects an empty message.
        let message = Some(test.message.trim()).filter(|message| !message.is_empty());
        Some(json!({
            "path": path, "start_line": line, "end_line": line, "annotation_level": "failure",
            "title": title, "message": message.unwrap_or("The test has failed."),
        }))
    };
    tests.iter().filter_map(annotate).take(MAX_ANNOTATIONS).collect()
}
