//! The notes and warnings about declared inputs that users see.

use std::path::{Path, PathBuf};

use super::apply::Conflicts;
use super::files::State;
use crate::mask::Masker;
use crate::pod::PodPlan;

/// The maximum length of a message, in characters.
const MAX_MESSAGE_LENGTH: usize = 600;
/// The maximum number of warnings about patterns that match nothing.
const MAX_PATTERN_WARNINGS: usize = 10;

/// Masks the Secrets in a message with names that steps can choose, and limits its length.
pub fn sanitize(plan: &PodPlan, message: &str) -> String {
    let secrets = plan.secrets.iter().chain(&plan.external_secrets);
    let masked = Masker::new(secrets.map(Vec::as_slice)).mask(message);
    masked.chars().take(MAX_MESSAGE_LENGTH).map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// Returns a warning for each including pattern that has matched no path.
pub fn describe_unmatched(patterns: &[String], matched: &[bool]) -> Vec<String> {
    let all = patterns.iter().zip(matched);
    let unmatched = all.filter(|(pattern, is_matched)| !**is_matched && !pattern.starts_with('!'));
    let warnings = unmatched.take(MAX_PATTERN_WARNINGS).map(|(pattern, _)| {
        format!("warning: tenon.dev/inputs: \"{pattern}\" matches no file in the task's workspaces")
    });
    warnings.collect()
}

/// Returns the warning for an input that is a link to something that is not an input.
pub fn describe_hidden_target(link: &Path, target: &Path) -> String {
    format!(
        "warning: tenon.dev/inputs: the link {} leads to {}, which is not an input, so the task can \
         miss files and their changes; list that path too, or exclude the link with `!`",
        link.display(),
        target.display()
    )
}

/// Returns the note for a failed task.
pub fn describe_hidden_files(state: &State) -> String {
    let files = match state.inputs().filter(|entry| !entry.is_directory()).count() {
        1 => "1 file".to_owned(),
        count => format!("{count} files"),
    };
    format!(
        "this task only saw its inputs ({files}); if it needs another file, add that file to the \
         annotation tenon.dev/inputs"
    )
}

/// Returns the messages about the conflicts in one workspace.
pub fn describe_conflicts(conflicts: &Conflicts) -> Vec<String> {
    let kept = name_paths(&conflicts.kept).map(|paths| {
        format!(
            "warning: {paths} changed in the workspace while the task was running; the task's own \
             changes to the same paths were discarded"
        )
    });
    let overwritten = name_paths(&conflicts.overwritten).map(|paths| {
        format!("warning: the task has overwritten the changes of another task to {paths}")
    });
    let outdated = name_paths(&conflicts.outdated).map(|paths| {
        format!(
            "warning: the workspace still has outputs that this task no longer creates: {paths}; the \
             task cannot see them, so delete them in an earlier task or by hand"
        )
    });
    [kept, overwritten, outdated].into_iter().flatten().collect()
}

/// Returns the error message for files that a task would replace without having seen them, or `None`
/// if there are none.
pub fn describe_unseen(paths: &[PathBuf]) -> Option<String> {
    Some(format!(
        "it would replace {}, which it could not see and has not written before; add such files to \
         tenon.dev/inputs, or delete them if they are outdated outputs",
        name_paths(paths)?
    ))
}

fn name_paths(paths: &[PathBuf]) -> Option<String> {
    let first = paths.first()?.display();
    Some(match paths.len() - 1 {
        0 => first.to_string(),
        1 => format!("{first} and 1 more file"),
        more => format!("{first} and {more} more files"),
    })
}
