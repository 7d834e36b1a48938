//! The progress display below the log lines of a terminal. It shows the running tasks, their
//! duration, and what they are waiting for.
//!
//! Each update is a single write: it moves the cursor to the beginning of the old display, writes
//! new log lines, and draws the new display below them. The lines of the display are never wrapped.
//! However, if the terminal has become narrower, it has wrapped the old lines, so their new number
//! is calculated.

use std::fmt::Write;

use tenon_engine::Time;
use tenon_engine::event::Status;

use super::style::{Paint, Style, task_paint};
use super::tasks::{TaskRow, Tasks};
use super::text::{duration, truncate, width};

const SPINNER: [&str; 10] = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];
/// The time between two frames of the spinner animation.
const SPINNER_INTERVAL_MS: i64 = 100;
/// Maximum number of tasks in the progress display.
const MAX_TASKS: usize = 8;

/// The size of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// The number of columns.
    pub columns: usize,
    /// The number of rows.
    pub rows: usize,
}

/// The progress display as it was last written to the terminal.
#[derive(Clone, Debug, Default)]
pub struct ProgressDisplay {
    drawn: Vec<DrawnLine>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct DrawnLine {
    text: String,
    columns: usize,
}

impl ProgressDisplay {
    /// Appends the terminal output for one frame: erases the old progress display, prints `logs`,
    /// and draws `lines` as the new display.
    ///
    /// Each entry of `lines` includes its width. If `lines` is empty, the display disappears.
    pub fn frame(&mut self, logs: &str, lines: &[(String, usize)], size: Size, out: &mut String) {
        let unchanged = self.drawn.len() == lines.len()
            && self.drawn.iter().zip(lines).all(|(drawn, line)| drawn.text == line.0);
        if logs.is_empty() && unchanged {
            return;
        }
        // Terminals that support this sequence show the update at once. Others ignore it.
        out.push_str("\x1b[?2026h");
        let up: usize =
            self.drawn.iter().map(|line| line.columns.div_ceil(size.columns.max(1)).max(1)).sum();
        if up > 0 {
            let _ = write!(out, "\r\x1b[{up}A");
        }
        if up > 0 && !logs.is_empty() {
            out.push_str("\x1b[J");
        }
        out.push_str(logs);
        for (text, _) in lines {
            out.push_str(text);
            // Overwriting a line and clearing its rest causes less flicker than clearing it first.
            out.push_str("\x1b[K\n");
        }
        if logs.is_empty() && lines.len() < up {
            out.push_str("\x1b[J");
        }
        out.push_str("\x1b[?2026l");
        self.drawn = lines
            .iter()
            .map(|(text, columns)| DrawnLine { text: text.clone(), columns: *columns })
            .collect();
    }
}

/// Returns the lines of the progress display with their widths. `name` is the name of the run.
pub fn progress_lines(
    tasks: &Tasks,
    name: &str,
    started: Time,
    now: Time,
    style: Style,
    size: Size,
) -> Vec<(String, usize)> {
    // The last column stays empty, because some terminals wrap a line when it is used.
    let columns = size.columns.saturating_sub(1);
    let spinner = SPINNER[(now.0.max(0) / SPINNER_INTERVAL_MS % 10) as usize];
    let running: Vec<&TaskRow> = tasks.rows().iter().filter(|row| row.status.is_none()).collect();
    let count = |wanted: &[Status]| {
        let is = |row: &&TaskRow| row.status.is_some_and(|status| wanted.contains(&status));
        tasks.rows().iter().filter(is).count()
    };
    let done = count(&[Status::Succeeded]);
    let bad = count(&[Status::Failed, Status::Timeout, Status::InfraFailed]);
    let cancelled = count(&[Status::Cancelled]);
    let mut head =
        format!("{} · {} running · {done} done", duration(now.0 - started.0), running.len());
    for (count, word) in [(bad, "failed"), (cancelled, "cancelled")] {
        if count > 0 {
            let _ = write!(head, " · {count} {word}");
        }
    }
    let mut line = StyledLine::new(columns);
    line.add(style, Paint::GOOD, spinner);
    line.add(style, Paint::BOLD, &format!(" {name} "));
    line.add(style, Paint::DIM, &head);
    let mut lines = vec![line.done()];
    let room = MAX_TASKS.min(size.rows.saturating_sub(3));
    let shown = match running.len() <= room {
        true => running.len(),
        false => room.saturating_sub(1),
    };
    let label = running.iter().take(shown).map(|row| width(&row.label)).max().unwrap_or(0);
    for row in running.iter().take(shown) {
        let (what, since) = match (&row.progress, &row.step) {
            (Some(progress), _) => (progress.as_str(), row.started),
            (None, Some((step, since))) => (step.as_str(), Some(*since)),
            (None, None) => ("preparing", row.started),
        };
        let mut line = StyledLine::new(columns);
        line.add(style, task_paint(&row.task), &format!("  {}", row.label));
        line.add(style, Paint::DIM, &" ".repeat(label - width(&row.label) + 2));
        let since = since.map(|since| duration(now.0 - since.0)).unwrap_or_default();
        let room = columns.saturating_sub(label + 4 + since.len() + 2);
        line.add(style, Paint::BOLD, &truncate(what, room.max(8)));
        line.add(style, Paint::DIM, &format!("  {since}"));
        lines.push(line.done());
    }
    if shown < running.len() {
        let mut line = StyledLine::new(columns);
        line.add(style, Paint::DIM, &format!("  … and {} more", running.len() - shown));
        lines.push(line.done());
    }
    lines
}

/// A coloured line of limited width.
struct StyledLine {
    text: String,
    used: usize,
    room: usize,
}

impl StyledLine {
    fn new(room: usize) -> StyledLine {
        StyledLine { text: String::new(), used: 0, room }
    }

    fn add(&mut self, style: Style, paint: Paint, text: &str) {
        let text = truncate(text, self.room - self.used);
        self.used += width(&text);
        self.text.push_str(&style.paint(paint, &text));
    }

    fn done(self) -> (String, usize) {
        (self.text, self.used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: Size = Size { columns: 10, rows: 5 };

    fn frame(display: &mut ProgressDisplay, logs: &str, lines: &[&str], size: Size) -> String {
        let lines: Vec<(String, usize)> =
            lines.iter().map(|l| ((*l).to_owned(), width(l))).collect();
        let mut out = String::new();
        display.frame(logs, &lines, size, &mut out);
        out.replace("\x1b[?2026h", "<").replace("\x1b[?2026l", ">").replace('\x1b', "^")
    }

    #[test]
    fn frame_contains_expected_escape_sequences() {
        let mut display = ProgressDisplay::default();
        assert_eq!(frame(&mut display, "", &["a", "b"], SIZE), "<a^[K\nb^[K\n>");
        assert_eq!(frame(&mut display, "", &["a", "b"], SIZE), "", "nothing has changed");
        assert_eq!(frame(&mut display, "log\n", &["a", "b"], SIZE), "<\r^[2A^[Jlog\na^[K\nb^[K\n>");
        assert_eq!(frame(&mut display, "", &["a"], SIZE), "<\r^[2Aa^[K\n^[J>");
        assert_eq!(frame(&mut display, "", &[], SIZE), "<\r^[1A^[J>");
    }

    #[test]
    fn wrapped_rows_are_cleared_after_resize() {
        let mut display = ProgressDisplay::default();
        frame(&mut display, "", &["123456789"], SIZE);
        let narrow = Size { columns: 4, rows: 5 };
        assert_eq!(frame(&mut display, "", &["123"], narrow), "<\r^[3A123^[K\n^[J>");
    }
}
