//! Finds the lines that a step has marked with log commands: groups and errors.

use super::Line;

/// Maximum number of line groups that are stored for each step.
const MAX_GROUPS: usize = 10_000;
/// Maximum number of marked errors that are stored for each step.
const MAX_ERRORS: usize = 1000;
/// Maximum number of characters that are stored of a group title or error message.
const MAX_TEXT_LENGTH: usize = 200;
/// Maximum memory, in bytes, for the groups and errors of all steps of a run.
pub(super) const MAX_RUN_MARKER_BYTES: usize = 32 << 20;
/// Estimated memory, in bytes, of a group or error without its text.
const MARKER_BYTES: usize = 48;

/// A group of output lines, marked by the step with a command such as `::group::`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The title of the group.
    pub title: String,
    /// The number of the line that starts the group.
    pub first: u64,
    /// The number of the line that ends the group, or 0 if there is none.
    pub last: u64,
}

/// An output line that the step has marked as an error with a command such as `::error::`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorLine {
    /// The number of the output line that contains the error.
    pub number: u64,
    pub text: String,
}

/// The line groups and errors that a step has marked in its output with commands such as
/// `::group::`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogMarkers {
    /// The groups, sorted by their first line.
    pub groups: Vec<Group>,
    /// The errors, sorted by line.
    pub errors: Vec<ErrorLine>,
    /// Whether some groups or errors were not stored because of the limits.
    pub cut: bool,
    /// The stack of open groups, innermost last. An entry is `None` if the group was not stored.
    open: Vec<Option<usize>>,
}

impl LogMarkers {
    /// Records a group or error if the line contains a log command such as `::group::` or
    /// `::error::`. Subtracts its memory from `free_bytes`, and stores nothing if that is 0.
    pub fn process_line(&mut self, line: &Line<'_>, free_bytes: &mut usize) {
        let Some((command, text)) = parse_command(&line.text) else { return };
        let is_full = *free_bytes == 0;
        let mut text = || {
            let text: String = text.chars().take(MAX_TEXT_LENGTH).collect();
            *free_bytes = free_bytes.saturating_sub(MARKER_BYTES + text.len());
            text
        };
        match command {
            "group" if !is_full && self.groups.len() < MAX_GROUPS => {
                self.open.push(Some(self.groups.len()));
                self.groups.push(Group { title: text(), first: line.number, last: 0 });
            }
            "group" => {
                self.cut = true;
                // The end of this group must not end another one. The exact depth beyond the limit
                // is not important.
                if self.open.len() < MAX_GROUPS {
                    self.open.push(None);
                }
            }
            "endgroup" => {
                if let Some(group) = self.open.pop().flatten() {
                    self.groups[group].last = line.number;
                }
            }
            "error" if !is_full && self.errors.len() < MAX_ERRORS => {
                self.errors.push(ErrorLine { number: line.number, text: text() });
            }
            "error" => self.cut = true,
            _ => {}
        }
    }

    /// Returns the approximate memory use of the groups and errors in bytes.
    pub fn size(&self) -> usize {
        let texts = self.groups.iter().map(|it| it.title.len()).sum::<usize>()
            + self.errors.iter().map(|it| it.text.len()).sum::<usize>();
        texts + MARKER_BYTES * (self.groups.len() + self.errors.len()) + 16 * self.open.len()
    }
}

/// Returns whether the step has marked a line as an error with a log command.
pub fn is_marked_error(line: &str) -> bool {
    matches!(parse_command(line), Some(("error", _)))
}

/// Returns the command and the text of a line with a log command, such as `::group::TITLE`,
/// `::error file=a.rs,line=1::TEXT` or `##[group]TITLE`.
fn parse_command(line: &str) -> Option<(&str, &str)> {
    let line = line.trim_start_matches(' ');
    let (command, text) = match line.strip_prefix("::") {
        Some(rest) => rest.split_once("::")?,
        None => line.strip_prefix("##[")?.split_once(']')?,
    };
    Some((command.split(' ').next().unwrap_or_default(), text.trim()))
}
