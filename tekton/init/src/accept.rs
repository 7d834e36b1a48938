//! Accepts gaps: removes them from the text of a pipeline, and describes them for the record.
//!
//! Users may have edited the pipeline, so it is not generated again. Only lines that `crate::gaps`
//! has written are removed.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use serde::Serialize;

use crate::gaps::{END_OF_LIST, NAME, START_OF_LIST, TASK_COMMENT};

/// The file that records the accepted differences, one in each line.
pub const ACCEPTED_PATH: &str = ".tekton/accepted-differences.txt";

/// A gap as a failing step lists it.
#[derive(Debug, Serialize)]
pub struct Difference {
    /// The task with the failing step.
    pub task: String,
    pub file: String,
    pub line: usize,
    pub message: String,
}

impl Difference {
    /// Parses a text of the form `FILE:LINE: MESSAGE`.
    pub(crate) fn parse(task: &str, text: &str) -> Option<Difference> {
        let text = text.trim();
        text.match_indices(": ").find_map(|(at, separator)| {
            let (file, line) = text[..at].rsplit_once(':')?;
            Some(Difference {
                line: line.parse().ok()?,
                task: task.to_owned(),
                file: file.to_owned(),
                message: text[at + separator.len()..].to_owned(),
            })
        })
    }

    /// Returns the line for [`ACCEPTED_PATH`]. It has no line number, so that it stays valid if other
    /// parts of the CI file change.
    pub fn record(&self) -> String {
        let Difference { task, file, message, .. } = self;
        let place = if task == NAME { file } else { &format!("{file}, task {task}") };
        // Rendering a script can insert this space.
        format!("{place}: {message}").replace("$( ", "$(")
    }

    /// Returns whether the task lacks a program, so that it can fail even without the failing step.
    pub fn is_missing_program(&self) -> bool {
        let ends = [" lacks", "no Docker daemon"];
        self.task != NAME && ends.iter().any(|end| self.message.ends_with(end))
    }

    /// Returns whether a selector of the form `all`, `FILE` or `FILE:LINE` matches. The selector can
    /// omit the directory of the file.
    pub fn matches(&self, selector: &str) -> bool {
        let end = format!("/{}", selector.trim_end_matches(':'));
        let file = format!("/{}", self.file);
        selector == "all" || file.ends_with(&end) || format!("{file}:{}", self.line).ends_with(&end)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}: {}", self.file, self.line, self.message)
    }
}

/// The result of [`accept`].
#[derive(Debug, Default)]
pub struct Acceptance {
    /// The pipeline file without the accepted differences.
    pub text: String,
    pub accepted: Vec<Difference>,
    pub remaining: Vec<Difference>,
}

/// Removes the selected differences from a pipeline file, and the steps and tasks that only listed
/// them. Returns `None` if the user has rewritten one of these steps.
pub fn accept(pipeline: &str, selectors: &[String]) -> Option<Acceptance> {
    let lines: Vec<&str> = pipeline.split_inclusive('\n').collect();
    let mut result = Acceptance::default();
    let mut removed = BTreeSet::new();
    for heading in (0..lines.len()).filter(|index| lines[*index].contains(START_OF_LIST[1])) {
        let step = enclosing_item(&lines, heading)?;
        let task = enclosing_item(&lines, step.start)?;
        let name = field(&lines[task.clone()], "name:")?;
        let has_lines = |range: Range<usize>, expected: &[&str]| {
            lines[range].iter().map(|line| line.trim()).eq(expected.iter().copied())
        };
        let list = heading + 1..step.end.checked_sub(END_OF_LIST.len())?;
        if !has_lines(heading.checked_sub(2)?..heading, &["script: |", START_OF_LIST[0]])
            || !has_lines(list.end..step.end, &END_OF_LIST)
        {
            return None;
        }
        let remaining_before = result.remaining.len();
        for index in list.filter(|index| indentation(lines[*index]) > indentation(lines[heading])) {
            let difference = Difference::parse(name, lines[index])?;
            if selectors.iter().any(|selector| difference.matches(selector)) {
                removed.insert(index);
                result.accepted.push(difference);
            } else {
                result.remaining.push(difference);
            }
        }
        if result.remaining.len() == remaining_before {
            removed.extend(removable_lines(&lines, step, task));
        }
    }
    let kept = lines.iter().enumerate().filter(|(index, _)| !removed.contains(index));
    result.text = kept.map(|(_, line)| *line).collect();
    Some(result)
}

/// Returns the lines of a step, or those of its task if the task has no other step.
fn removable_lines(lines: &[&str], step: Range<usize>, task: Range<usize>) -> Range<usize> {
    if lines[step.start - 1].trim() != "steps:" || step.end < task.end {
        return step;
    }
    let is_generated = |line: &&&str| line.trim().is_empty() || line.contains(TASK_COMMENT);
    task.start - lines[..task.start].iter().rev().take_while(is_generated).count()..task.end
}

/// Returns the lines of the innermost YAML list item that contains a line and starts before it.
fn enclosing_item(lines: &[&str], inner: usize) -> Option<Range<usize>> {
    let is_content = |index: &usize| lines[*index].trim_start().starts_with(|c| c != '#');
    let mut depth = indentation(lines[inner]);
    let start = (0..inner).rev().filter(is_content).find(|index| {
        let is_outer = indentation(lines[*index]) < depth;
        depth = depth.min(indentation(lines[*index]));
        is_outer && lines[*index].trim_start().starts_with("- ")
    })?;
    let rest = (inner..lines.len()).filter(is_content);
    let last = rest.take_while(|index| indentation(lines[*index]) > depth).last()?;
    Some(start..last + 1)
}

/// Returns the first word of a field of a YAML list item.
fn field<'a>(item: &[&'a str], key: &str) -> Option<&'a str> {
    let column = indentation(item.first()?) + "- ".len();
    let value = item.iter().find_map(|line| line.get(column..)?.strip_prefix(key))?;
    Some(value.split_whitespace().next()?.trim_matches(['"', '\'']))
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}
