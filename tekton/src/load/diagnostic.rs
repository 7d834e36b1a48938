//! An error or warning with its source position. It is shown with the file, line and column, the
//! source line and a caret. The excerpt fits in 80 columns, and control characters of the source
//! never reach the terminal.

use std::fmt::Write as _;
use std::sync::Arc;

use super::decode::Finding;
use super::yaml::YamlFinding;
use super::{Document, Source, Span, likely_cause, secret};
use crate::codes;

/// Whether a diagnostic is an error or a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A problem that makes the document invalid.
    Error,
    /// A problem that does not make the document invalid.
    Warning,
}

impl Severity {
    /// Returns the severity as it is shown to the user: `error` or `warning`.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
        }
    }
}

/// An error or warning about a file, with its position in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// A code that identifies the type of problem, such as `decode/unknown-field`. It does not
    /// change between versions.
    pub code: &'static str,
    /// Whether the problem is an error or a warning.
    pub severity: Severity,
    /// The message for the user. If Tekton reports the same problem, its message is used.
    pub message: String,
    /// The path of the affected field, such as `spec.steps[0].image`, or an empty string.
    pub path: String,
    /// Additional lines below the message, which Tekton adds to some errors.
    pub details: String,
    /// The file that the error or warning is about.
    pub source: Arc<Source>,
    /// The position of the problem in the file.
    pub span: Span,
    /// How to fix the error, such as "did you mean `steps`?".
    pub help: Option<String>,
    /// Other positions that help to understand the problem, such as the first of two duplicate
    /// keys.
    pub related: Vec<RelatedPosition>,
    /// The kind and name of the Task, Pipeline or StepAction, if the problem is that no file
    /// defines it.
    pub missing: Option<(&'static str, String)>,
}

/// Another position that is shown below a diagnostic, such as the first definition of a duplicate
/// object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelatedPosition {
    /// The text that explains this position, such as "first defined here".
    pub message: String,
    /// The file that contains this position.
    pub source: Arc<Source>,
    /// The position in the file.
    pub span: Span,
}

impl Diagnostic {
    pub(super) fn from_yaml(finding: YamlFinding, source: &Arc<Source>) -> Self {
        let related = finding.first.map(|span| RelatedPosition {
            message: "first set here".to_owned(),
            source: Arc::clone(source),
            span,
        });
        let found = Finding {
            code: finding.code,
            message: finding.message,
            path: String::new(),
            span: finding.span,
            help: finding.help,
            aborts: false,
            warning: finding.warning,
        };
        let found = Diagnostic::from_decode(found, source);
        Diagnostic { related: related.into_iter().collect(), ..found }
    }

    /// Creates the error for a file whose bytes are not valid in its encoding, such as UTF-8.
    pub(super) fn invalid_encoding(source: Source, span: Span, message: String) -> Self {
        Diagnostic {
            code: codes::YAML_UTF_8,
            severity: Severity::Error,
            message,
            path: String::new(),
            details: String::new(),
            source: Arc::new(source),
            span,
            help: Some("save the file as UTF-8".to_owned()),
            related: Vec::new(),
            missing: None,
        }
    }

    pub(super) fn from_decode(mut found: Finding, source: &Arc<Source>) -> Self {
        if let Some(cause) = likely_cause::find(&source.text, &found) {
            if !cause.message.is_empty() {
                found.message = cause.message;
            }
            found.span = cause.span;
            found.help = Some(cause.help);
        }
        Diagnostic {
            code: found.code,
            severity: if found.warning { Severity::Warning } else { Severity::Error },
            message: shown_message(found.code, found.message, source, found.span),
            path: found.path,
            details: String::new(),
            source: Arc::clone(source),
            span: found.span,
            help: found.help,
            related: Vec::new(),
            missing: None,
        }
    }

    /// Creates the warning that two objects have the same kind and name. If a run uses the object,
    /// the warning becomes an error later.
    pub(super) fn duplicate(document: &Document, first: &Document) -> Self {
        const NAME: &str = "metadata.name";
        let (kind, name) = (document.object.kind(), document.name());
        let is_same = document.object == first.object;
        let code = if is_same { codes::DECODE_COPY } else { codes::DECODE_DUPLICATE };
        let same = if is_same { " with the same content" } else { "" };
        let message = format!("{kind} {name:?} is defined twice{same}");
        let mut found = document.diagnostic(code, message, NAME);
        found.severity = Severity::Warning;
        found.related.push(RelatedPosition {
            message: "first defined here".to_owned(),
            source: Arc::clone(&first.source),
            span: first.locate(NAME),
        });
        found
    }

    /// Returns the message for the user. Validation errors are followed by the field path and
    /// details, as in Tekton.
    pub fn text(&self) -> String {
        if !self.code.starts_with("validate/") {
            return self.message.clone();
        }
        let mut text = self.message.clone();
        if !self.path.is_empty() {
            text.push_str(": ");
            text.push_str(&self.path);
        }
        if !self.details.is_empty() {
            text.push('\n');
            text.push_str(&self.details);
        }
        text
    }

    /// Returns the position and the message, without the source line and the help text.
    pub fn located_text(&self) -> String {
        format!("{}: {}", format_position(&self.source, self.span), self.text())
    }

    /// Formats the diagnostic for a terminal: position, message, the source line with a caret below
    /// the error, and the help text.
    pub fn render(&self, color: bool) -> String {
        let paint = Paint { color };
        let severity = match self.severity {
            Severity::Error => paint.red("error"),
            Severity::Warning => paint.yellow("warning"),
        };
        let mut out = format!(
            "{}: {severity}: {}",
            format_position(&self.source, self.span),
            replace_control_characters(&self.text())
        );
        out.push_str(&excerpt(&self.source.text, self.span, paint));
        for related in &self.related {
            let _ = write!(
                out,
                "\n{}: {}",
                format_position(&related.source, related.span),
                replace_control_characters(&related.message)
            );
            out.push_str(&excerpt(&related.source.text, related.span, paint));
        }
        if let Some(help) = &self.help {
            let _ = write!(out, "\n  {} {}", paint.cyan("help:"), replace_control_characters(help));
        }
        out
    }
}

/// Puts the error that Tekton would report first, and sorts the other findings by position.
pub(super) fn sort_findings(mut found: Vec<Finding>) -> impl Iterator<Item = Finding> {
    let aborting = found.iter().position(|found| found.aborts);
    let first = aborting.or_else(|| found.iter().position(|found| !found.warning));
    let first = first.map(|at| found.remove(at));
    found.sort_by_key(|found| found.span.start);
    first.into_iter().chain(found)
}

fn format_position(source: &Source, span: Span) -> String {
    let name = replace_control_characters(&source.name);
    match span.line {
        0 => name,
        line => format!("{name}:{line}:{}", span.column),
    }
}

/// Removes quoted text from an error message about a Secret, because the text could be a secret
/// value.
fn shown_message(code: &str, message: String, source: &Source, span: Span) -> String {
    if code.starts_with("yaml/") && secret::is_secret(&source.text, span.start as usize) {
        return secret::without_quotes(&message);
    }
    message
}

/// Replaces control characters, so that text from a file cannot change the terminal.
fn replace_control_characters(text: &str) -> String {
    let replace = |c: char| match c {
        '\n' => c,
        c if c.is_control() => '\u{fffd}',
        c => c,
    };
    text.chars().map(replace).collect()
}

const WIDTH: usize = 80;

/// Returns the source line of an error with carets below the wrong part. The result is empty if the
/// position is unknown.
fn excerpt(text: &str, span: Span, paint: Paint) -> String {
    if span.line == 0 {
        return String::new();
    }
    if secret::is_secret(text, span.start as usize) {
        let gutter = paint.blue(&format!("{} |", span.line));
        return format!("\n{gutter} (part of a Secret, not shown)");
    }
    let start = floor_boundary(text, span.start as usize);
    let line_start = text[..start].rfind('\n').map_or(0, |at| at + 1);
    let line_end = text[start..].find('\n').map_or(text.len(), |at| start + at);
    let shown = |part: &str| -> Vec<char> {
        part.chars()
            .filter(|c| *c != '\u{feff}')
            .map(|c| match c {
                '\t' => ' ',
                c if c.is_control() => '\u{fffd}',
                c => c,
            })
            .collect()
    };
    let gutter = span.line.to_string();
    let room = WIDTH - gutter.len() - 3;
    // In a very long line, only the part around the error is processed.
    let near_start = floor_boundary(text, start.saturating_sub(4 * WIDTH)).max(line_start);
    let near_end = floor_boundary(text, start + 4 * WIDTH).clamp(start, line_end);
    let caret_end = floor_boundary(text, span.end as usize).clamp(start, near_end);
    let caret_at = shown(&text[near_start..start]).len();
    let caret_width = shown(&text[start..caret_end]).len().max(1);
    let near = shown(text[near_start..near_end].trim_end());
    let (line, caret_at) = if near_start == line_start && near.len() <= room {
        (near, caret_at)
    } else {
        shorten_line(&near, caret_at, near_start > line_start, room)
    };
    let caret_width = caret_width.min(room.saturating_sub(caret_at)).max(1);
    let line: String = line.into_iter().collect();
    let margin = " ".repeat(gutter.len());
    format!(
        "\n{} {line}\n{} {}{}",
        paint.blue(&format!("{gutter} |")),
        paint.blue(&format!("{margin} |")),
        " ".repeat(caret_at),
        paint.red(&"^".repeat(caret_width)),
    )
}

/// Shortens a long source line to the part around the caret. The character `…` marks each end where
/// text was removed.
fn shorten_line(
    line: &[char],
    caret_at: usize,
    already_cut: bool,
    room: usize,
) -> (Vec<char>, usize) {
    let from = caret_at.saturating_sub(room / 2);
    let to = (from + room).min(line.len());
    let mut part: Vec<char> = line.get(from..to).unwrap_or_default().to_vec();
    if (from > 0 || already_cut)
        && caret_at > from
        && let Some(first) = part.first_mut()
    {
        *first = '…';
    }
    if to < line.len()
        && let Some(last) = part.last_mut()
    {
        *last = '…';
    }
    (part, caret_at - from)
}

fn floor_boundary(text: &str, at: usize) -> usize {
    let at = at.min(text.len());
    (0..=at).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

#[derive(Clone, Copy)]
struct Paint {
    color: bool,
}

impl Paint {
    fn with(self, code: &str, text: &str) -> String {
        if self.color { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }

    fn red(self, text: &str) -> String {
        self.with("1;31", text)
    }

    fn yellow(self, text: &str) -> String {
        self.with("1;33", text)
    }

    fn blue(self, text: &str) -> String {
        self.with("34", text)
    }

    fn cyan(self, text: &str) -> String {
        self.with("36", text)
    }
}
