//! The notes and warnings about declared inputs that users see.

use std::path::{Path, PathBuf};

use super::apply::Conflicts;
use super::backup::RETENTION_DAYS;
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

/// Returns the messages about the conflicts in one workspace. `backup` contains its replaced files.
pub fn describe_conflicts(conflicts: &Conflicts, backup: &Path) -> Vec<String> {
    let kept = name_paths(&conflicts.kept).map(|paths| {
        format!(
            "warning: {paths} changed in the workspace while the task was running; the task's own \
             changes to the same paths were discarded"
        )
    });
    let overwritten = name_paths(&conflicts.overwritten).map(|paths| {
        format!("warning: the task has overwritten the changes of another task to {paths}")
    });
    let backed_up = name_paths(&conflicts.backed_up).map(|paths| {
        format!(
            "the task has replaced {paths}, which it could not see; the previous content stays in \
             {} for {RETENTION_DAYS} days",
            backup.display()
        )
    });
    [kept, overwritten, backed_up].into_iter().flatten().collect()
}

fn name_paths(paths: &[PathBuf]) -> Option<String> {
    let first = paths.first()?.display();
    Some(match paths.len() - 1 {
        0 => first.to_string(),
        1 => format!("{first} and 1 more file"),
        more => format!("{first} and {more} more files"),
    })
}
