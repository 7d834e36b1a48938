//! Selects the lines of a log that most likely show why a step has failed.
//!
//! The web page, the summary of `tenon run`, `tenon runs explain`, commit statuses and chat messages
//! show these lines. If the step has marked a line as an error, for example with `::error::`, the
//! excerpt shows the first such line. Otherwise, it searches the last [`SEARCHED_LINES`] lines for
//! the first error message of a known compiler or test runner, and then for the first line with a
//! word such as `ERROR` or `FAIL`. If no line looks like an error, it shows the last lines. The rows
//! of coverage tables are never shown.
//!
//! The location of an error and the values of a failed assertion are added if they follow soon.

#![forbid(unsafe_code)]

mod line_kind;
mod test_location;

use std::collections::VecDeque;
use std::ops::ControlFlow;

use line_kind::{Confidence, Role};
pub use line_kind::{LineKind, remove_escape_sequences};
pub use test_location::{locate_failure, to_repository_path};

/// The number of lines at the end of a log that are searched for errors. The coverage table of a
/// large project follows the failures, and has thousands of rows.
pub const SEARCHED_LINES: usize = 10_000;
/// The length in lines of a log excerpt around an error. The excerpt starts one line before the
/// error.
pub const LINES_WITH_ERROR: usize = 5;
/// The maximum distance in lines between an error message and the line that names its location.
const MAX_LOCATION_DISTANCE: usize = 60;
/// The maximum distance in lines between an error message and the values of its assertion.
const MAX_COMPARISON_DISTANCE: usize = 20;
/// The maximum distance in lines between the heading of a failed test and its exception.
const MAX_HEADING_DISTANCE: usize = 8;
/// The maximum distance in lines between two values of one assertion.
const MAX_COMPARISON_GAP: usize = 3;
/// The length in lines from which an excerpt gets no further values of an assertion.
const LINES_WITH_COMPARISON: usize = 9;
/// The number of lines taken from the end of the log if no line looks like an error.
const LAST_LINES: usize = 10;
/// The maximum length of a line in an excerpt, in characters.
pub const MAX_LINE_CHARS: usize = 400;

/// The lines that most likely show why a step has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excerpt<L> {
    /// The selected log lines in their original order. The line that gives the error's source
    /// location may come from elsewhere in the log. Empty if the step printed nothing.
    pub lines: Vec<L>,
    /// The index of the error in `lines`, or `None` if no line looks like an error.
    pub error: Option<usize>,
}

impl<L> Default for Excerpt<L> {
    fn default() -> Excerpt<L> {
        Excerpt { lines: Vec::new(), error: None }
    }
}

impl<L> Excerpt<L> {
    /// Returns the line with the error, or `None` if no line looks like an error.
    pub fn error_line(&self) -> Option<&L> {
        self.lines.get(self.error?)
    }
}

/// Selects the lines of an [`Excerpt`] while a log is read.
#[derive(Clone, Debug)]
pub struct ExcerptFinder<L> {
    /// The most recent lines of the log.
    recent: VecDeque<(LineKind, L)>,
    /// The number of lines that were processed.
    count: usize,
    /// The latest Python traceback frame that points to the user's code, as its position in the log
    /// and its first two lines.
    frame: Option<(usize, Vec<L>)>,
    /// The position in the log of the latest heading of a failed test.
    heading: Option<usize>,
    /// The most likely error found so far.
    best: Option<Candidate<L>>,
}

/// A candidate error for the excerpt. It is used unless a more likely error appears later in the
/// log.
#[derive(Clone, Debug)]
struct Candidate<L> {
    excerpt: Excerpt<L>,
    confidence: Confidence,
    /// The position of the error in the log.
    position: usize,
    /// Whether one of the selected lines names a file and a line number.
    has_location: bool,
    /// The last position in the log at which a value of the error's assertion can follow.
    comparison_end: usize,
}

impl<L> Default for ExcerptFinder<L> {
    fn default() -> ExcerptFinder<L> {
        ExcerptFinder { recent: VecDeque::new(), count: 0, frame: None, heading: None, best: None }
    }
}

impl<L: Clone> ExcerptFinder<L> {
    /// Processes the next line. Returns `Break` if later lines cannot change the excerpt.
    pub fn add(&mut self, kind: LineKind, line: L) -> ControlFlow<()> {
        if kind.role == Role::Coverage {
            return ControlFlow::Continue(());
        }
        self.count += 1;
        let frame = self.update_frame(kind, &line);
        let has_heading = self.update_heading(kind);
        let confidence =
            if frame.is_some() || has_heading { Confidence::Diagnostic } else { kind.confidence };
        match &mut self.best {
            Some(best) if best.confidence >= confidence => best.extend(kind, &line, self.count),
            None if confidence == Confidence::None => {}
            _ => {
                // An empty line can separate the name of a test from its exception.
                let mut before = self.recent.iter().rev().take(if has_heading { 2 } else { 1 });
                let previous = before.find(|(kind, _)| kind.role != Role::Blank);
                let has_location = frame.is_some()
                    || kind.role == Role::Location
                    || previous.is_some_and(|(kind, _)| kind.role == Role::Location);
                let previous = || previous.iter().map(|(_, line)| line.clone()).collect();
                let mut lines: Vec<L> = frame.unwrap_or_else(previous);
                let error = Some(lines.len());
                lines.push(line.clone());
                let (excerpt, position) = (Excerpt { lines, error }, self.count);
                let comparison_end = position + MAX_COMPARISON_DISTANCE;
                self.best =
                    Some(Candidate { excerpt, confidence, position, has_location, comparison_end });
            }
        }
        if self.recent.len() == LAST_LINES {
            self.recent.pop_front();
        }
        self.recent.push_back((kind, line));
        match self.best.as_ref().is_some_and(|best| best.is_final(self.count)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    /// Tracks the headings of failed tests. Returns whether this line is the exception below such a
    /// heading. Elsewhere, a successful test may have logged the exception.
    fn update_heading(&mut self, kind: LineKind) -> bool {
        if kind.role == Role::FailedTest {
            self.heading = Some(self.count);
        }
        kind.names_exception
            && self.heading.take().is_some_and(|at| self.count - at <= MAX_HEADING_DISTANCE)
    }

    /// Tracks the frames of Python tracebacks, where the location precedes the error. When `line`
    /// ends a traceback, returns the lines of the last frame in the user's code.
    fn update_frame(&mut self, kind: LineKind, line: &L) -> Option<Vec<L>> {
        match (kind.role, &mut self.frame) {
            (Role::PythonFrame, frame) => *frame = Some((self.count, vec![line.clone()])),
            (Role::Exception, frame) => {
                let (position, lines) = frame.take()?;
                return (self.count - position <= MAX_LOCATION_DISTANCE).then_some(lines);
            }
            (_, Some((position, lines))) if self.count == *position + 1 => lines.push(line.clone()),
            _ => {}
        }
        None
    }

    /// Returns the selected lines.
    pub fn finish(self) -> Excerpt<L> {
        match self.best {
            Some(best) => best.excerpt,
            None => {
                let lines = self.recent.into_iter().map(|(_, line)| line).collect();
                Excerpt { lines, error: None }
            }
        }
    }
}

impl<L: Clone> Candidate<L> {
    /// Adds a line after the error to the excerpt, if there is room or if the error's source
    /// location or the values of its assertion are still missing.
    fn extend(&mut self, kind: LineKind, line: &L, position: usize) {
        if kind.role == Role::RustLocation && position == self.position + 1 {
            self.confidence = self.confidence.max(Confidence::Diagnostic);
        }
        let is_location = matches!(kind.role, Role::Location | Role::RustLocation);
        let has_room = self.excerpt.lines.len() < LINES_WITH_ERROR && kind.role != Role::Blank;
        let is_comparison = kind.role == Role::Comparison && self.needs_comparison(position);
        if is_comparison {
            self.comparison_end = position + MAX_COMPARISON_GAP;
        } else if kind.confidence == Confidence::Diagnostic {
            // Later values belong to another error.
            self.comparison_end = 0;
        }
        if has_room || is_comparison || is_location && self.needs_location(position) {
            self.excerpt.lines.push(line.clone());
            self.has_location |= is_location;
        }
    }

    fn needs_location(&self, position: usize) -> bool {
        self.confidence == Confidence::Diagnostic
            && !self.has_location
            && position - self.position <= MAX_LOCATION_DISTANCE
    }

    fn needs_comparison(&self, position: usize) -> bool {
        self.confidence == Confidence::Diagnostic
            && self.excerpt.lines.len() < LINES_WITH_COMPARISON
            && position <= self.comparison_end
    }

    fn is_final(&self, position: usize) -> bool {
        self.confidence > Confidence::Keyword
            && self.excerpt.lines.len() >= LINES_WITH_ERROR
            && !self.needs_location(position)
            && !self.needs_comparison(position)
    }
}

/// The reason why a run has failed, for commit statuses and chat messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureCause {
    /// A description in one line: the task, the step, and the error.
    pub title: String,
    /// The lines of the log that contain the error, without escape sequences. Empty if no step has
    /// failed.
    pub excerpt: Vec<String>,
}

/// Selects the lines of a text that most likely describe the problem, for example from the error
/// message of a test.
pub fn find_in_text(text: &str) -> Excerpt<&str> {
    let mut finder = ExcerptFinder::default();
    for line in text.lines() {
        if finder.add(LineKind::from_text(line), line).is_break() {
            break;
        }
    }
    finder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_shows_the_first_error_with_its_context() {
        let log = "one\ntwo\npanicked at src/basket.rs:42\nleft: 1\nright: 2\nat 3\nerror: more";
        let excerpt = find_in_text(log);
        assert_eq!(
            excerpt.lines,
            ["two", "panicked at src/basket.rs:42", "left: 1", "right: 2", "at 3"]
        );
        assert_eq!(excerpt.error_line(), Some(&"panicked at src/basket.rs:42"));
        let first = find_in_text("error: a\nb");
        assert_eq!((first.lines, first.error), (vec!["error: a", "b"], Some(0)));
    }

    #[test]
    fn excerpt_without_an_error_shows_the_last_lines() {
        let log: Vec<String> = (0..20).map(|number| number.to_string()).collect();
        let excerpt = find_in_text(&log.join("\n")).lines.join(" ");
        assert_eq!(excerpt, "10 11 12 13 14 15 16 17 18 19");
        assert_eq!(find_in_text(""), Excerpt::default());
    }
}
