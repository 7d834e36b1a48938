//! The notes and errors about declared inputs that users see.

use std::path::{Path, PathBuf};

use super::patterns::OPTIONAL_PREFIX;
use super::state::State;
use crate::mask::Masker;
use crate::pod::PodPlan;

/// The maximum length of a message, in characters.
const MAX_MESSAGE_LENGTH: usize = 600;

/// Masks the Secrets in a message with names that steps can choose, and limits its length.
pub fn sanitize(plan: &PodPlan, message: &str) -> String {
    let secrets = plan.secrets.iter().chain(&plan.external_secrets);
    let masked = Masker::new(secrets.map(Vec::as_slice)).mask(message);
    masked.chars().take(MAX_MESSAGE_LENGTH).map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// Describes the first pattern that must match a path, but has not.
pub fn describe_unmatched(patterns: &[String], matched: &[bool]) -> Option<String> {
    let (pattern, _) = patterns.iter().zip(matched).find(|(pattern, is_matched)| {
        !**is_matched && !pattern.starts_with('!') && !pattern.starts_with(OPTIONAL_PREFIX)
    })?;
    Some(format!(
        "\"{pattern}\" matches no file (separate patterns with commas, write `**/` to match in all \
         directories, and `{OPTIONAL_PREFIX}` before files that may be absent)"
    ))
}

/// Describes an input that is a link to something that is not an input.
pub fn describe_hidden_target(link: &Path, target: &Path) -> String {
    format!(
        "the link {} leads to {}, which is not an input (list that path too, or exclude the link \
         with `!`)",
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

/// Returns the error message for paths that somebody else has changed too, or `None` if there are
/// none.
pub fn describe_conflict(paths: &[PathBuf]) -> Option<String> {
    Some(format!(
        "it has changed {}, and so has another task or a user while it was running; order the tasks \
         with runAfter, or give each task its own files",
        name_paths(paths)?
    ))
}

/// Returns the error message for a task that would replace or remove files outside of its inputs.
/// Returns `None` if `paths` is empty.
pub fn describe_unseen(paths: &[PathBuf]) -> Option<String> {
    Some(format!(
        "it would replace {}, which it could not see; add such files to tenon.dev/inputs, or delete \
         them if they are outdated outputs",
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
